//! The presence events below `$SYS`, read by the rule in `docs/guide/devices.md`.

use broker_core::internal::activity::Diagnostics;
use broker_core::internal::admin::AdminCommand;
use broker_core::time::WallTime;
use quorate_testbed::START;
use quorate_testbed::prelude::*;
use std::collections::BTreeMap;

const DEVICES: usize = 8;

fn enable(bed: &mut Testbed, is_enabled: bool) {
    for node in bed.running() {
        Diagnostics::of(bed.node_mut(node)).expect("a node has diagnostics").publish_presence(is_enabled);
    }
}

/// Starts the nodes, with an absent watcher of the events.
fn watched(shape: ClusterSize, configure: impl FnOnce(&mut Config)) -> Testbed {
    let mut bed = Testbed::with(shape, configure);
    bed.add_absent_subscriber("watcher", "$SYS/brokers/+/clients/+/+");
    enable(&mut bed, true);
    bed
}

/// Connects the devices with these numbers. Every second one has a durable session.
fn connect(bed: &mut Testbed, node: u32, devices: std::ops::Range<usize>) -> Vec<ConnId> {
    let kinds = [clean, durable];
    devices.map(|device| bed.connect_at(node, kinds[device % 2](&format!("device-{device}")))).collect()
}

/// The value of a field that has no comma, without its quotes.
fn field(json: &str, name: &str) -> Option<String> {
    let (_, rest) = json.split_once(&format!("\"{name}\":"))?;
    Some(rest.split([',', '}']).next()?.trim_matches('"').to_owned())
}

/// The state of each device: `online`, or the reason of its disconnect.
fn states(bed: &mut Testbed) -> Vec<String> {
    bed.check();
    let mut latest: BTreeMap<String, (u64, Option<String>)> = BTreeMap::new();
    for json in bed.resume("watcher") {
        let connected_at = field(&json, "connected_at").and_then(|at| at.parse().ok()).expect("a time");
        let known = latest.entry(field(&json, "clientid").expect("an identifier")).or_default();
        *known = known.clone().max((connected_at, field(&json, "reason")));
    }
    latest.remove("watcher");
    latest.into_values().map(|(_, reason)| reason.unwrap_or_else(|| "online".to_owned())).collect()
}

fn half_online() -> Vec<&'static str> {
    [["online"; DEVICES / 2], ["node_down"; DEVICES / 2]].concat()
}

#[test]
fn devices_that_die_with_their_node_go_offline_whether_or_not_it_returns() {
    for (shape, restarts) in [(THREE, false), (THREE, true), (FIVE, false)] {
        let mut bed = watched(shape, |_| {});
        connect(&mut bed, 1, 0..DEVICES);
        bed.kill(1);
        bed.advance(Duration::from_secs(3));
        if restarts {
            bed.start(1);
        }
        connect(&mut bed, 2, 0..DEVICES / 2);
        bed.advance(Duration::from_secs(20));
        assert_eq!(states(&mut bed), half_online());
    }
}

#[test]
fn devices_that_die_in_a_power_cut_go_offline_also_after_a_snapshot() {
    for shape in [SINGLE, THREE] {
        let mut bed = watched(shape, |config| config.snapshot_log_bytes = 1 << 10);
        let conn = connect(&mut bed, 1, 0..DEVICES)[0];
        (0..50).for_each(|number| bed.publish(conn, retained(&format!("filler/{number}"), &"x".repeat(500))));
        bed.advance(Duration::from_secs(5));
        assert!(bed.has_event(|event| matches!(event, Event::Snapshot { .. })));
        bed.restart();
        enable(&mut bed, true);
        connect(&mut bed, 1, 0..DEVICES / 2);
        bed.advance(Duration::from_secs(20));
        assert_eq!(states(&mut bed), half_online());
    }
}

#[test]
fn devices_that_have_left_a_frozen_node_stay_online_when_it_wakes() {
    let mut bed = watched(THREE, |_| {});
    connect(&mut bed, 1, 0..DEVICES);
    bed.while_suspended(1, |bed| {
        bed.isolate(1);
        bed.advance(Duration::from_secs(14));
        connect(bed, 2, 0..DEVICES);
    });
    bed.rejoin(1);
    bed.advance(Duration::from_secs(20));
    assert_eq!(states(&mut bed), ["online"; DEVICES]);
}

#[test]
fn a_later_connection_wins_within_one_millisecond_and_after_the_clock_is_set_back() {
    for shape in [SINGLE, THREE] {
        let mut bed = watched(shape, |config| config.messages = Some(Default::default()));
        let last = *shape.nodes().end();
        let first = connect(&mut bed, 1, 0..4);
        bed.drop_connection(first[0]);
        connect(&mut bed, last, 0..2);
        bed.config.wall_at_zero = WallTime::from_millis(START.as_millis() - 7_200_000);
        bed.advance(Duration::from_secs(5));
        bed.send(first[2], disconnect());
        connect(&mut bed, last, 2..4);
        assert_eq!(states(&mut bed), ["online"; 4]);
    }
}

#[test]
fn each_announced_connection_is_closed_with_its_reason() {
    for shape in [SINGLE, THREE] {
        let mut bed = watched(shape, |_| {});
        let devices = connect(&mut bed, 1, 0..4);
        bed.send(devices[0], disconnect());
        bed.execute(AdminCommand::DeleteSession { client_id: "device-1".into() })
            .expect("the session exists");
        enable(&mut bed, false);
        bed.drop_connection(devices[2]);
        connect(&mut bed, 1, 3..5);
        assert_eq!(states(&mut bed), ["normal", "kicked", "tcp_closed", "takenover"]);
    }
}

#[test]
fn control_characters_of_an_identifier_are_encoded_in_the_topic() {
    let mut bed = watched(SINGLE, |_| {});
    bed.connect_at(1, clean("ä\n\u{85}\u{fffe}"));
    let watcher = bed.connect("watcher", true);
    assert_eq!(bed.drain(watcher)[0].topic, "$SYS/brokers/1/clients/ä%0A%C2%85%EF%BF%BE/connected");
}
