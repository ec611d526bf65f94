//! Real nodes whose wall clocks are wrong or stepped. libfaketime shifts the clock of each process.

use quorate_process::{FakeClock, serve};
use tests::installed::are_installed;
use tests::{Client, Cluster, Process, Workdir, eventually, qos1, v3, v5};

/// Starts a node whose wall clock is wrong by `error_hours`.
fn boot(dir: &Workdir, node: u8, error_hours: i64) -> (Process, FakeClock) {
    let clock = FakeClock::new(dir.path(&format!("{node}.clock"))).expect("the directory is writable");
    clock.set_offset_ms(error_hours * 3_600_000).expect("the directory is writable");
    let mut command = serve(dir.command(""), format!("{node}.toml"));
    clock.attach(&mut command);
    (Process::spawn(&mut command), clock)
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
    let (mut wrong, clock) = boot(&nodes, 3, 2);
    nodes.start_nodes(&[1, 2]);
    nodes.succeed("bans add intruder --duration 1h --yes --config 1.toml");
    wrong.await_output("stepped the time of device records");
    let mut sensor = Client::when_available(nodes.address(3), &v3("sensor"));
    assert_only_real_silence_alerts(&nodes, &mut sensor, || {});
    assert!(!tests::is_admitted(nodes.address(3), "intruder"));
    let alert = nodes.process(1).await_output("the clock of node 3 is");
    assert!(alert.contains("ahead of the other members"), "{alert}");
    clock.set_offset_ms(0).expect("the directory is writable");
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
    let (mut node, _) = boot(&dir, 1, -8);
    let address = node.address();
    Client::connect(address, connect.clone()).subscribe_and_leave("valve/set");
    command(address, "stale");
    node.kill();

    let (mut node, clock) = boot(&dir, 1, -8);
    let address = node.address();
    command(address, "fresh");
    assert_only_real_silence_alerts(&dir, &mut Client::connect(address, v3("sensor")), || {
        clock.set_offset_ms(0).expect("the directory is writable");
        node.await_output("stepped the time of device records");
    });
    assert_eq!(Client::connect(address, connect).next_payload("valve/set"), "fresh");
}
