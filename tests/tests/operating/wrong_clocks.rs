//! Real nodes whose wall clocks are wrong or stepped. libfaketime shifts the clock of each process.

use std::fs;
use tests::installed::are_installed;
use tests::{Client, Cluster, Process, Workdir, eventually, qos1, v3, v5};

/// Sets the error of a node's wall clock, such as `+2h`.
fn set_clock(dir: &Workdir, node: u8, error: &str) {
    dir.write("clock.new", format!("{error}\n"));
    fs::rename(dir.path("clock.new"), dir.path(&format!("{node}.clock"))).expect("the directory is writable");
}

fn boot(dir: &Workdir, node: u8, error: &str) -> Process {
    set_clock(dir, node, error);
    let mut command = dir.command(&format!("serve --config {node}.toml"));
    command
        .env("LD_PRELOAD", "/usr/$LIB/faketime/libfaketimeMT.so.1")
        .env("FAKETIME_DONT_FAKE_MONOTONIC", "1");
    command.env("FAKETIME_TIMESTAMP_FILE", dir.path(&format!("{node}.clock")));
    Process::start(command.env("FAKETIME_CACHE_DURATION", "1"))
}

/// Publishes to a topic that may pause for half an hour, and to one that may pause for a second. Only the
/// latter must be reported after `disturb`.
fn assert_only_real_silence_alerts(dir: &Workdir, sensor: &mut Client, disturb: impl FnOnce()) {
    dir.succeed("topics watch slow/+ --after 30m --config 1.toml");
    sensor.publish("slow/sensor", "21");
    sensor.publish("dead/sensor", "21");
    disturb();
    dir.succeed("topics watch dead/+ --after 1s --config 1.toml");
    let watched = || dir.json("topics watched --config 1.toml").to_string();
    eventually(|| watched().contains("dead/sensor"));
    assert!(!watched().contains("slow/sensor"), "{}", watched());
}

#[test]
fn a_member_with_a_wrong_clock_is_named_and_does_no_harm() {
    if !are_installed(&["faketime"]) {
        return;
    }
    let mut nodes = Cluster::builder(3).shards(2).build();
    let mut wrong = boot(&nodes, 3, "+2h");
    nodes.start_nodes(&[1, 2]);
    nodes.succeed("bans add intruder --duration 1h --yes --config 1.toml");
    wrong.await_output("stepped the time of device records");
    let mut sensor = Client::when_available(nodes.address(3), &v3("sensor"));
    assert_only_real_silence_alerts(&nodes, &mut sensor, || {});
    assert!(!tests::is_admitted(nodes.address(3), "intruder"));
    let alert = nodes.process(1).await_output("the clock of node 3 is");
    assert!(alert.contains("ahead of the other members"), "{alert}");
    set_clock(&nodes, 3, "+0");
    nodes.process(1).await_output("resolved: the clock of node 3");
}

#[test]
fn a_correction_after_a_power_cut_expires_old_commands_and_raises_no_false_alert() {
    if !are_installed(&["faketime"]) {
        return;
    }
    let dir = Workdir::new();
    dir.write("1.toml", "data = 'data'\nlisten = ['127.0.0.1:0']");
    let command = |address, payload| {
        let mut message = qos1("valve/set", payload);
        message.properties.message_expiry_s = Some(600);
        Client::connect(address, v5("control")).publish_message(message);
    };
    let mut connect = v3("valve");
    connect.clean_start = false;
    let mut node = boot(&dir, 1, "-8h");
    let address = node.address();
    let mut valve = Client::connect(address, connect.clone());
    valve.subscribe("valve/set");
    valve.disconnect();
    command(address, "stale");
    node.kill();

    let mut node = boot(&dir, 1, "-8h");
    let address = node.address();
    command(address, "fresh");
    assert_only_real_silence_alerts(&dir, &mut Client::connect(address, v3("sensor")), || {
        set_clock(&dir, 1, "+0");
        node.await_output("stepped the time of device records");
    });
    assert_eq!(Client::connect(address, connect).next_payload("valve/set"), "fresh");
}
