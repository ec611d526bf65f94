//! Faults that come with time alone. Each must show in the node's status before it does harm.

use serde_json::json;
use std::fs;
use std::os::unix::fs::FileExt as _;
use tests::installed::are_installed;
use tests::{Client, Cluster, Workdir, eventually, poll_until, quorate_binary, succeed, v3};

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
fn a_rotten_log_of_a_running_member_stops_a_rolling_restart() {
    let mut nodes = Cluster::builder(3).shards(2).start();
    Client::when_available(nodes.address(1), &v3("sensor")).publish_retained("lab/1", "a reading");
    let path = nodes.path("3/wal-0000000000000001");
    let find = || fs::read(&path).expect("the log exists").windows(9).position(|bytes| bytes == b"a reading");
    let at = poll_until(find, Option::is_some).expect("the poll has found the reading");
    let file = fs::OpenOptions::new().write(true).open(&path).expect("the log exists");
    file.write_all_at(b"A", at as u64).expect("the log is writable");

    nodes.process(3).expect_log("the write-ahead log is damaged (wal-0000000000000001: record");
    // Other reasons, such as a leader transfer, are transient.
    let ask = |node| nodes.run(&format!("members safe-to-stop {node} --json --config 1.toml"));
    poll_until(|| ask(1).stdout, |verdict| verdict.contains("node 3 would not return from a restart"));
    eventually(|| ask(3).status.success());
}

#[test]
fn a_rule_watches_a_topic_that_is_known_only_from_its_retained_message() {
    let dir = Workdir::new();
    let (node, address) = dir.serve("data = 'data'");
    Client::connect(address, v3("freezer")).publish_retained("lab/ตู้เย็น", "-80");
    node.stop();
    let (mut node, _) = dir.serve("data = 'data'");
    dir.succeed("topics watch lab/+ --after 1s --config q.toml");
    let alert = node.await_output("the last one is the topic's retained message");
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
