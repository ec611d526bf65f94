//! Unusual but real behavior of devices, bridges and monitoring clients.

use super::harness::Harness;
use bytes::Bytes;
use quorate_testbed::prelude::*;

/// Counts the timeline lines that start with `prefix` and contain `part`.
fn count_lines(timeline: &str, prefix: &str, part: &str) -> usize {
    timeline.lines().filter(|line| line.starts_with(prefix) && line.contains(part)).count()
}

/// Encodes a CONNECT with any protocol name and level (MQTT 3.1, bridges), which the codec cannot
/// produce.
fn connect(name: &str, level: u8, client_id: &str) -> Bytes {
    let text =
        |text: &str| [&u16::try_from(text.len()).expect("short").to_be_bytes(), text.as_bytes()].concat();
    let body = [&text(name)[..], &[level, 2, 0, 0], &text(client_id)].concat();
    [&[0x10, u8::try_from(body.len()).expect("short")], &body[..]].concat().into()
}

#[test]
fn pipelined_publishes_before_close_are_delivered() {
    for is_durable in [false, true] {
        let mut harness = Harness::new();
        harness.connect_subscriber("listener", clean("listener"), "readings/#", QOS1);
        // The disk is slow, so the device disconnects before any write is durable.
        harness.stall_disk();
        let connect = if is_durable { durable_for("modem", 60) } else { clean("modem") };
        let readings = [publish("readings/1", "a", QOS0, 0), publish("readings/2", "b", QOS1, 7)];
        harness.open("modem", Version::V5);
        harness.send_all(
            "modem",
            &[&[Packet::Connect(Box::new(connect))], &readings[..], &[disconnect()]].concat(),
        );
        harness.drop_connection("modem");
        harness.resume_disk();
        let timeline = harness.timeline();
        assert_eq!(count_lines(&timeline, "listener < PUBLISH readings/", ""), 2, "{timeline}");
        // A clean session gets its responses without waiting for the disk, before the node sees the
        // close.
        let answers = if is_durable { 0 } else { 2 };
        assert_eq!(count_lines(&timeline, "modem <", ""), answers, "{timeline}");
        harness.check();
    }
}

#[test]
fn bridges_and_clients_of_3_1_are_served() {
    let mut harness = Harness::new();
    harness.connect("sensor", clean("sensor"));
    for (name, connect) in [
        ("bridge", connect("MQTT", 0x84, "site.central")),
        ("old", connect("MQIsdp", 3, "old")),
        ("nameless", connect("MQIsdp", 3, "")),
        ("long", connect("MQIsdp", 3, "a name of 24 characters!")),
    ] {
        harness.open(name, Version::V3);
        harness.send_bytes(name, connect);
    }
    harness.send("bridge", subscribe("t", QOS1));
    harness.send("old", subscribe("t", QOS1));
    harness.send("sensor", retain("t", "with RETAIN as published", QOS1, 7));
    harness.send("bridge", publish("t", "of the bridge", QOS1, 8));
    harness.send("bridge", retain("$SYS/broker/connection/site.central/state", "1", QOS1, 9));
    let timeline = harness.timeline();
    for (line, count) in [
        ("bridge < CONNACK 0x00", 1),
        ("old < CONNACK 0x00", 1),
        ("nameless < CONNACK 0x85", 1),
        ("long < CONNACK 0x00", 1),
        ("bridge < PUBLISH t=with RETAIN as published q1 id=1 RETAIN", 1),
        ("old < PUBLISH t=with RETAIN as published q1 id=1", 1),
        ("bridge < PUBLISH t=of the bridge", 0),
        ("old < PUBLISH t=of the bridge", 1),
        ("bridge < PUBACK id=9 0x00", 1),
    ] {
        assert_eq!(count_lines(&timeline, line, ""), count, "{line}\n{timeline}");
    }
    assert_eq!(count_lines(&timeline, "old < PUBLISH", "id=1 RETAIN"), 0);
}

#[test]
fn packets_of_one_connection_take_effect_in_their_order() {
    for disk_is_fast in [true, false] {
        let mut harness = Harness::new();
        // A durable subscriber makes publishes wait for the disk.
        harness.connect_subscriber("keeper", durable_for("keeper", 60), "#", QOS1);
        harness.connect("a", clean("a"));
        if !disk_is_fast {
            harness.stall_disk();
        }
        harness.send_all(
            "a",
            &[
                retain("t", "old", QOS1, 5),
                retain("t", "new", QOS1, 6),
                subscribe("t", QOS1),
                publish("t", "own", QOS1, 7),
                unsubscribe("t"),
                publish("t", "too late", QOS1, 8),
            ],
        );
        harness.resume_disk();
        let timeline = harness.timeline();
        let received: Vec<&str> = timeline.lines().filter(|line| line.starts_with("a < PUBLISH")).collect();
        assert_eq!(received, ["a < PUBLISH t=new q1 id=1 RETAIN", "a < PUBLISH t=own q1 id=2"], "{timeline}");
        assert_eq!(count_lines(&timeline, "a < PUBACK", "success"), 4, "{timeline}");
    }
}

#[test]
fn legacy_queue_prefix_is_a_shared_subscription() {
    let mut harness = Harness::new();
    for name in ["one", "two"] {
        harness.connect_subscriber(name, clean(name), "$queue/jobs", QOS1);
    }
    harness.connect("boss", clean("boss"));
    for id in 1..=10 {
        harness.send("boss", publish("jobs", "work", QOS1, id));
    }
    let timeline = harness.timeline();
    let (one, two) =
        (count_lines(&timeline, "one < PUBLISH", ""), count_lines(&timeline, "two < PUBLISH", ""));
    assert!(one + two == 10 && one > 0 && two > 0, "{timeline}");
}

#[test]
fn protocol_violation_closes_connection() {
    let mut harness = Harness::new();
    for filter in ["a#", "a+/b", "", "$share/g"] {
        harness.connect("client", clean("client"));
        harness.send("client", subscribe(filter, QOS0));
        assert!(!harness.is_open("client"), "SUBSCRIBE {filter:?}: {}", harness.timeline());
    }
    for (qos, answer) in
        [(QOS1, Packet::PubRec(ack(1))), (QOS1, Packet::PubComp(ack(1))), (QOS2, Packet::PubAck(ack(1)))]
    {
        harness.connect_subscriber("client", clean("client"), "t", QOS2);
        harness.send("client", publish("t", "hello", qos, 7));
        harness.send("client", answer.clone());
        assert!(!harness.is_open("client"), "{answer:?} for {qos:?}: {}", harness.timeline());
    }
}

#[test]
fn qos_0_is_dropped_only_for_stalled_subscriber() {
    let limits = Limits { outbox_bytes_max: 4_000, ..Limits::default() };
    let mut harness = Harness::with_limits(limits);
    harness.records_events = true;
    harness.connect("writer", clean("writer"));
    harness.connect_subscriber("reader", clean("reader"), "#", QOS0);
    let burst = vec![publish("picture", &"x".repeat(1_000), QOS0, 0); 40];
    harness.bed.stall_sockets();
    harness.send_all("writer", &burst);
    harness.bed.resume_sockets();
    harness.wake();
    assert_eq!(count_lines(&harness.timeline(), "reader < PUBLISH picture=", ""), 40);

    harness.bed.stall_sockets();
    harness.send_all("writer", &burst);
    harness.advance(Duration::from_secs(11));
    harness.send("writer", publish("picture", "one more", QOS0, 0));
    harness.bed.resume_sockets();
    harness.wake();
    let timeline = harness.timeline();
    let (arrived, dropped) = (
        count_lines(&timeline, "reader < PUBLISH", ""),
        count_lines(&timeline, "! picture=", "SlowConsumer"),
    );
    assert_eq!((arrived + dropped, arrived < 10), (41, true), "{timeline}");
}

#[test]
fn qos_2_window_is_capped_for_v3_bridges() {
    for (version, at_once) in [(Version::V3, 20), (Version::V5, 30)] {
        let mut harness = Harness::new();
        harness.connect_subscriber("bridge", Connect { version, ..clean("bridge") }, "t", QOS2);
        harness.connect("sensor", clean("sensor"));
        for id in 1..=30 {
            harness.send("sensor", publish("t", "x", QOS2, id));
        }
        assert_eq!(count_lines(&harness.timeline(), "bridge < PUBLISH", ""), at_once);
        for id in 1..=10 {
            harness.send("bridge", Packet::PubRec(ack(id)));
            assert_eq!(
                count_lines(&harness.timeline(), "bridge < PUBLISH", ""),
                0,
                "a QoS 2 message occupies the window until PUBCOMP"
            );
            harness.send("bridge", Packet::PubComp(ack(id)));
            assert_eq!(
                count_lines(&harness.timeline(), "bridge < PUBLISH", ""),
                30usize.abs_diff(at_once).min(1)
            );
        }
        harness.check();
    }
}
