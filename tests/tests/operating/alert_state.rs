//! An alert is active while its cause lasts, whatever restarts and whichever other alerts are active.

use std::fs;
use tests::installed::are_installed;
use tests::{Client, Cluster, Process, SERVE, Workdir, eventually, free_address, poll_until, succeed, v3};

#[test]
fn a_restart_resolves_only_the_alerts_whose_cause_has_ended() {
    let dir = Workdir::new();
    let config = format!("backup.directory = '{}/saved-{{node}}'", dir.root().display());
    (1..=3).for_each(|node| dir.write(&format!("saved-{node}/.quorate-failed"), ""));
    let mut nodes = Cluster::builder(3).dir(&dir).shards(2).config(&config).start();
    dir.succeed(&format!("bridges set up --address {} --out lab/# --config 1.toml", free_address()));
    let history = |alert: &str| dir.json(&format!("alerts history --search {alert} --config 1.toml"));
    let reporter = poll_until(|| history("bridge_down")["items"][0]["node"].as_u64(), Option::is_some);
    let reporter = u8::try_from(reporter.expect("the poll has found the alert")).expect("a node ID");
    let is_saved = |text: String| text.contains("bridge_down") && text.contains("backup_failed");
    eventually(|| fs::read_to_string(dir.path(&format!("{reporter}/alert-history"))).is_ok_and(is_saved));

    // The bridge moves to another member, and still has no remote broker.
    nodes.stop(reporter);
    dir.remove(&format!("saved-{reporter}/.quorate-failed"));
    nodes.start_nodes(&[reporter]);
    nodes.process(reporter).expect_log("resolved: the latest backup into");
    let records = poll_until(|| history("bridge_down"), |list| list["is_complete"] == true).to_string();
    assert!(records.contains("bridge up") && !records.contains("resolved"), "{records}");
}

#[test]
fn a_silent_topic_beyond_the_limit_of_alerts_is_named() {
    let dir = Workdir::new();
    let (mut node, address) = dir.serve("data = 'data'");
    dir.succeed("topics watch lab/+ --after 1s --config q.toml");
    let mut sensor = Client::connect(address, v3("sensor"));
    (0..101).for_each(|number| sensor.publish(&format!("lab/retired-{number}"), "0"));
    node.expect_log("many_topics_silent");
    sensor.publish("lab/freezer", "-80");
    node.expect_log("the latest are \"lab/freezer\"");
}

/// A preloaded library that delays each sync of the log.
const SLOW_SYNC: &str = "#include <unistd.h>\nint fdatasync(int fd) { usleep(510000); return fsync(fd); }\n";

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs LD_PRELOAD")]
fn slow_syncs_raise_an_alert() {
    if !are_installed(&["cc"]) {
        return;
    }
    let dir = Workdir::new();
    dir.write("slow.c", SLOW_SYNC);
    succeed(&mut dir.program("cc", "-shared -fPIC -o slow.so slow.c"));
    dir.write("q.toml", "");
    let mut node = Process::start(dir.command(SERVE).env("LD_PRELOAD", dir.path("slow.so")));
    let mut sensor = Client::connect(node.address(), v3("sensor"));
    (0..21).for_each(|number| sensor.publish_retained("lab/1", &number.to_string()));
    node.expect_log("disk_slow");
}
