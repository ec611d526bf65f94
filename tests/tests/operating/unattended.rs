//! Faults that come with time alone. Each must show in the node's status before it does harm.

use serde_json::json;
use std::fs;
use std::os::unix::fs::FileExt as _;
use tests::installed::{are_installed, report_skipped, runs};
use tests::sources::files_with_prefix;
use tests::{Client, Cluster, Process, Workdir, eventually, poll_until, quorate_binary, succeed, v3};

/// Runs `quorate certs` with a clock that is `days` behind.
fn issue_in_the_past(dir: &Workdir, days: u32, arguments: &str) {
    let mut faketime = dir.program("faketime", &format!("-f -{days}d"));
    succeed(faketime.arg(quorate_binary()).arg("certs").args(arguments.split(' ')));
}

#[test]
fn an_expired_certificate_makes_the_node_unready_until_its_file_is_renewed() {
    if !are_installed(&["faketime"]) {
        return;
    }
    let dir = Workdir::new();
    issue_in_the_past(&dir, 900, "certs broker,127.0.0.1");
    // A CA lasts 20 years, so this one has about a week left.
    issue_in_the_past(&dir, 7_297, "devices --days 1 lamp");
    dir.write(
        "q.toml",
        "listen = []\ndata = 'data'\n[tls]\nlisten = ['127.0.0.1:0']\ncertificate = 'certs/broker.crt'\n\
         key = 'certs/broker.key'\nclient_ca = 'devices/ca.crt'",
    );
    let mut node = dir.start("serve --config q.toml");
    let warning = node.await_output("and with it every certificate that it has issued");
    assert!(warning.contains("expires in") && warning.contains("devices/ca.crt"), "{warning}");
    dir.run("health --config q.toml").assert_error(1, "certs/broker.crt has expired");

    dir.succeed("certs certs broker");
    node.expect_log("reloaded the certificates");
    eventually(|| dir.run("health --config q.toml").status.success());
    assert_eq!(dir.json("health --config q.toml"), json!({ "is_ready": true, "reason": null }));
}

#[test]
fn members_names_an_expired_certificate_also_in_json() {
    if !are_installed(&["faketime"]) {
        return;
    }
    let nodes = Cluster::builder(1).shards(2).tls().start();
    let mut later = nodes.program("faketime", "-f +900d");
    let failed = tests::run(later.arg(quorate_binary()).args(["members", "--json", "--config", "1.toml"]));
    let output: serde_json::Value = serde_json::from_str(&failed.stdout).expect("the output is JSON");
    assert!(output["error"].to_string().contains("node-1.crt has expired"), "{failed:?}");
    assert_eq!(failed.status.code(), Some(1));
}

#[test]
fn the_expiry_of_a_bridges_certificate_is_announced() {
    let dir = Workdir::new();
    dir.succeed("certs certs --days 5 uplink");
    let (mut node, _) = dir.serve(&format!(
        "[[bridge]]\nname = 'up'\naddress = '{}'\nout = ['lab/#']\nca = 'certs/ca.crt'\n\
         certificate = 'certs/uplink.crt'\nkey = 'certs/uplink.key'",
        tests::free_address()
    ));
    node.await_output("the certificate of the bridge up expires in");
}

#[test]
fn a_listener_without_its_required_crl_is_not_ready() {
    let dir = Workdir::new();
    dir.succeed("certs certs broker,127.0.0.1");
    dir.write(
        "q.toml",
        "data = 'data'\n[[listener]]\nprotocol = 'mqtts'\nlisten = ['127.0.0.1:0']\nauthentication = 'certificate'\n\
         certificate = 'certs/broker.crt'\nkey = 'certs/broker.key'\nclient_ca = 'certs/ca.crt'\nrequire_crl = true",
    );
    let mut node = dir.start("serve --config q.toml");
    node.expect_log("there is no CRL in or beside");
    dir.run("health --config q.toml").assert_error(1, "certs/ca.crt has no current CRL");
}

#[test]
fn a_rotten_log_of_a_running_member_stops_a_rolling_restart_until_it_is_rewritten() {
    let mut nodes = Cluster::builder(3).shards(2).start();
    Client::when_available(nodes.address(1), &v3("sensor")).publish_retained("lab/1", "a reading");
    let path = nodes.path("3/wal-0000000000000001");
    let find = || fs::read(&path).expect("the log exists").windows(9).position(|bytes| bytes == b"a reading");
    let at = poll_until(find, Option::is_some).expect("the poll has found the reading");
    let file = fs::OpenOptions::new().write(true).open(&path).expect("the log exists");
    file.write_all_at(b"A", at as u64).expect("the log is writable");
    nodes.remove("3/member.toml");

    nodes.process(3).expect_log("the write-ahead log is damaged (");
    let listing = nodes.members(1, "");
    assert!(listing.stderr.contains("alert log_damaged (node 3): "), "{listing:?}");
    // Other reasons, such as a leader transfer, are transient.
    let ask = "members safe-to-stop 1 --json --config 1.toml";
    poll_until(
        || nodes.run(ask).stdout,
        |verdict| verdict.contains("node 3 would not return from a restart"),
    );

    nodes.process(3).expect_log("the write-ahead log is intact again");
    eventually(|| nodes.run(ask).status.success());
    nodes.kill(3);
    nodes.start_nodes(&[3]);
    poll_until(|| nodes.succeed("alerts history --config 1.toml"), |history| history.contains("log_damaged"));
}

#[test]
fn deleted_and_truncated_files_stop_a_rolling_restart_at_once() {
    let mut nodes = Cluster::builder(3).shards(2).start();
    let ask = |node: u32| format!("members safe-to-stop {node} --config 1.toml");
    eventually(|| nodes.run(&ask(3)).status.success());
    let truncate = |path| {
        let file = fs::OpenOptions::new().write(true).open(path).expect("the file exists");
        file.set_len(file.metadata().expect("the file is open").len() / 2).expect("the file is writable");
    };
    let spare_of = |node| {
        files_with_prefix(&nodes.path(node), "spare-").into_iter().next().expect("a log has a reserve file")
    };

    let short_spare = spare_of("3");
    truncate(short_spare.clone());
    truncate(nodes.path("3/wal-0000000000000001"));
    for node in [1, 3] {
        nodes.run(&ask(node)).assert_error(1, "node 3 would not return from a restart");
    }
    fs::remove_file(spare_of("2")).expect("the file exists");
    nodes.run(&ask(3)).assert_error(1, "node 2 would not return from a restart");
    nodes.remove("1/wal-0000000000000001");
    nodes.run(&ask(3)).assert_error(1, "wal-0000000000000001: the file is missing");

    eventually(|| nodes.run(&ask(3)).status.success());
    assert!(!short_spare.exists() && !nodes.path("3/wal-0000000000000001").exists());
    for node in 1..=3 {
        nodes.kill(node);
    }
    nodes.start_nodes(&[1, 2, 3]);
}

#[test]
fn a_single_node_rewrites_a_deleted_log_and_does_not_start_without_it() {
    let dir = Workdir::new();
    let (mut node, address) = dir.serve("data = 'data'");
    Client::connect(address, v3("sensor")).publish_retained("lab/1", "21.5");
    dir.remove("data/wal-0000000000000001");
    node.expect_log("the file is missing");
    node.expect_log("resolved: the write-ahead log is damaged");
    node.stop();
    let (node, _) = dir.serve("data = 'data'");
    assert_eq!(dir.json("retained show lab/1 --config q.toml")["text"], "21.5");
    let history = dir.json("alerts history --search log_damaged --config q.toml");
    assert_eq!(
        json!([history["items"][0]["state"], history["items"][1]["state"]]),
        json!(["over", "active"])
    );
    node.stop();

    let dir = Workdir::new();
    dir.serve("").0.stop();
    dir.remove("data/wal-0000000000000001");
    dir.run(tests::SERVE).assert_error(1, "the newest file of the log, is missing");
    dir.remove("data/last-segment-0000000000000001");
    dir.serve("").0.stop();
}

#[test]
fn a_rule_watches_a_topic_that_is_known_only_from_its_retained_message() {
    let dir = Workdir::new();
    let (node, address) = dir.serve("data = 'data'");
    Client::connect(address, v3("freezer")).publish_retained("lab/ตู้เย็น", "-80");
    node.stop();
    let (mut node, _) = dir.serve("data = 'data'");
    dir.succeed("topics watch lab/+ --after 1s --config q.toml");
    let alert = node.await_output("the time of the last one is not known");
    assert!(alert.contains("lab/ตู้เย็น"), "{alert}");
}

#[test]
fn forgetting_a_topic_shows_at_once_and_survives_a_crash() {
    let dir = Workdir::new();
    let (mut node, address) = dir.serve("data = 'data'");
    Client::connect(address, v3("freezer")).publish("lab/freezer", "-80");
    dir.succeed("topics watch lab/+ --after 1s --config q.toml");
    node.await_output("no message on");
    node.stop();
    let is_silent = || dir.json("topics watched --config q.toml").to_string().contains("lab/freezer");
    let (node, _) = dir.serve("data = 'data'");
    assert!(is_silent());
    dir.succeed("topics forget lab/freezer --config q.toml");
    assert!(!is_silent());
    node.kill();
    let _node = dir.serve("data = 'data'");
    assert!(!is_silent());
}

#[test]
fn a_terminal_asks_before_copies_are_destroyed_and_a_script_does_not() {
    if !are_installed(&["script"]) {
        return;
    }
    let nodes = Cluster::builder(3).shards(2).start();
    let replicas = || {
        let listing = nodes.json("members --config 1.toml");
        let members = listing["members"].as_array().expect("a list of members");
        members.iter().filter_map(|member| member["replicas"].as_u64()).sum::<u64>()
    };
    let before = replicas();
    for change in ["replicas 1", "leave 3"] {
        let mut terminal = nodes.program("script", "--quiet --return /dev/null --command");
        terminal.arg(format!("'{}' members {change} --config 1.toml", quorate_binary().display()));
        let declined = tests::run_with_input(&mut terminal, b"n\n");
        assert!(declined.stdout.contains("Continue? [y/N]") && !declined.status.success(), "{declined:?}");
    }
    assert_eq!(replicas(), before);
    assert_eq!(nodes.json("members replicas 1 --wait --config 1.toml")["is_settled"], true);
    assert!(replicas() < before);
}

#[test]
fn a_lost_address_has_an_alert_until_the_listener_follows_its_host_name() {
    if !are_installed(&["ip"]) {
        return;
    }
    if !runs("unshare", &["-rmn", "mount", "--bind", "/etc/hosts", "/etc/hosts"]) {
        return report_skipped("this system does not allow a network namespace");
    }
    let dir = Workdir::new();
    dir.write("hosts", "192.0.2.1 pi\n");
    dir.write("q.toml", "data = 'data'\nlisten = ['pi:1883']\nallow_anonymous = true");
    let setup = r#"PATH=$PATH:/usr/sbin; mount --bind hosts /etc/hosts && ip link set lo up &&
        ip address add 192.0.2.1/32 dev lo && exec "$0" serve --config q.toml"#;
    let mut node = Process::start(dir.program("unshare", "-rmn sh -c").arg(setup).arg(quorate_binary()));
    node.address();
    let enter = format!("--preserve-credentials --user --net --target {} bash -c", node.pid());
    let on_host =
        |script: &str| succeed(dir.program("nsenter", &enter).arg(format!("PATH=$PATH:/usr/sbin; {script}")));
    on_host("ip address del 192.0.2.1/32 dev lo && ip address add 192.0.2.9/32 dev lo");
    node.expect_log("address_lost");
    dir.run("health --config q.toml").assert_error(1, "192.0.2.1:1883, which its host no longer has");

    dir.write("hosts", "192.0.2.9 pi\n");
    eventually(|| dir.run("health --config q.toml").status.success());
    let connect = r"printf '\x10\x0c\0\4MQTT\4\2\0\0\0\0' >&3 && od -An -tx1 -N4 <&3";
    assert_eq!(
        on_host(&format!("exec 3<>/dev/tcp/192.0.2.9/1883 && {connect}")).stdout.trim(),
        "20 02 00 00"
    );
}
