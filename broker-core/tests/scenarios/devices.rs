//! Unusual but real behavior of devices, bridges and monitoring clients.

use super::bench::{Bench, ack, clean, durable, publish, retain, subscribe};
use broker_core::codec::packet::{Connect, Disconnect, Packet, QoS, Unsubscribe, Version};
use broker_core::codec::{self, ReasonCode};
use broker_core::ids::PacketId;
use broker_core::limits::Limits;
use broker_core::time::Duration;
use bytes::{Bytes, BytesMut};

const QOS0: QoS = QoS::AtMostOnce;
const QOS1: QoS = QoS::AtLeastOnce;
const QOS2: QoS = QoS::ExactlyOnce;

fn unsubscribe(filter: &'static str) -> Packet {
    let id = PacketId::new(2).expect("not 0");
    Packet::Unsubscribe(Unsubscribe { id, user: Default::default(), filters: vec![filter.into()] })
}

/// Counts the timeline lines that start with `who` and contain `what`.
fn seen(timeline: &str, who: &str, what: &str) -> usize {
    timeline.lines().filter(|line| line.starts_with(who) && line.contains(what)).count()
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
        let mut bench = Bench::new();
        bench.connect("listener", clean("listener"));
        bench.send("listener", subscribe("readings/#", QOS1));
        // The disk is slow, so the device disconnects before any write is durable.
        bench.disk_is_fast = false;
        let mut bytes = BytesMut::new();
        let hello = if is_durable { durable("modem", 60) } else { clean("modem") };
        let goodbye = Packet::Disconnect(Disconnect::new(ReasonCode::NORMAL_DISCONNECTION));
        let connect = Packet::Connect(Box::new(hello));
        for packet in
            [connect, publish("readings/1", "a", QOS0, 0), publish("readings/2", "b", QOS1, 7), goodbye]
        {
            codec::encode(Version::V5, &packet, &mut bytes);
        }
        bench.open("modem", Version::V5);
        bench.send_bytes("modem", bytes.freeze());
        bench.lose("modem");
        bench.disk_is_fast = true;
        bench.sync();
        let timeline = bench.timeline();
        assert_eq!(seen(&timeline, "listener < PUBLISH readings/", ""), 2, "{timeline}");
        // A clean session gets its responses without waiting for the disk, before the node sees the
        // close.
        let answers = if is_durable { 0 } else { 2 };
        assert_eq!(seen(&timeline, "modem <", ""), answers, "{timeline}");
        bench.check();
    }
}

#[test]
fn bridges_and_clients_of_3_1_are_served() {
    let mut bench = Bench::new();
    bench.connect("sensor", clean("sensor"));
    for (name, connect) in [
        ("bridge", connect("MQTT", 0x84, "site.central")),
        ("old", connect("MQIsdp", 3, "old")),
        ("nameless", connect("MQIsdp", 3, "")),
        ("long", connect("MQIsdp", 3, "a name of 24 characters!")),
    ] {
        bench.open(name, Version::V3);
        bench.send_bytes(name, connect);
    }
    bench.send("bridge", subscribe("t", QOS1));
    bench.send("old", subscribe("t", QOS1));
    bench.send("sensor", retain("t", "with RETAIN as published", QOS1, 7));
    bench.send("bridge", publish("t", "of the bridge", QOS1, 8));
    bench.send("bridge", retain("$SYS/broker/connection/site.central/state", "1", QOS1, 9));
    let timeline = bench.timeline();
    for (line, count) in [
        ("bridge < CONNACK 0x00", 1),
        ("old < CONNACK 0x00", 1),
        ("nameless < CONNACK 0x85", 1),
        ("long < CONNACK 0x85", 1),
        ("bridge < PUBLISH t=with RETAIN as published q1 id=1 RETAIN", 1),
        ("old < PUBLISH t=with RETAIN as published q1 id=1", 1),
        ("bridge < PUBLISH t=of the bridge", 0),
        ("old < PUBLISH t=of the bridge", 1),
        ("bridge < PUBACK id=9 0x00", 1),
    ] {
        assert_eq!(seen(&timeline, line, ""), count, "{line}\n{timeline}");
    }
    assert_eq!(seen(&timeline, "old < PUBLISH", "RETAIN\n"), 0);
}

#[test]
fn packets_of_one_connection_take_effect_in_their_order() {
    for disk_is_fast in [true, false] {
        let mut bench = Bench::new();
        // A durable subscriber makes publishes wait for the disk.
        bench.connect("keeper", durable("keeper", 60));
        bench.send("keeper", subscribe("#", QOS1));
        bench.connect("a", clean("a"));
        bench.disk_is_fast = disk_is_fast;
        bench.send_all(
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
        bench.disk_is_fast = true;
        bench.sync();
        let timeline = bench.timeline();
        let heard: Vec<&str> = timeline.lines().filter(|line| line.starts_with("a < PUBLISH")).collect();
        assert_eq!(heard, ["a < PUBLISH t=new q1 id=1 RETAIN", "a < PUBLISH t=own q1 id=2"], "{timeline}");
        assert_eq!(seen(&timeline, "a < PUBACK", "success"), 4, "{timeline}");
    }
}

#[test]
fn legacy_queue_prefix_is_a_shared_subscription() {
    let mut bench = Bench::new();
    for name in ["one", "two"] {
        bench.connect(name, clean(name));
        bench.send(name, subscribe("$queue/jobs", QOS1));
    }
    bench.connect("boss", clean("boss"));
    for id in 1..=10 {
        bench.send("boss", publish("jobs", "work", QOS1, id));
    }
    let timeline = bench.timeline();
    let (one, two) = (seen(&timeline, "one < PUBLISH", ""), seen(&timeline, "two < PUBLISH", ""));
    assert!(one + two == 10 && one > 0 && two > 0, "{timeline}");
}

#[test]
fn protocol_violation_closes_connection() {
    let mut bench = Bench::new();
    for filter in ["a#", "a+/b", "", "$share/g"] {
        bench.connect("client", clean("client"));
        bench.send("client", subscribe(filter, QOS0));
        assert!(!bench.is_open("client"), "SUBSCRIBE {filter:?}: {}", bench.timeline());
    }
    for (qos, answer) in [
        (QOS1, Packet::PubRec(ack(1))),
        (QOS1, Packet::PubComp(ack(1))),
        (QoS::ExactlyOnce, Packet::PubAck(ack(1))),
    ] {
        bench.connect("client", clean("client"));
        bench.send("client", subscribe("t", QoS::ExactlyOnce));
        bench.send("client", publish("t", "hello", qos, 7));
        bench.send("client", &answer);
        assert!(!bench.is_open("client"), "{answer:?} for {qos:?}: {}", bench.timeline());
    }
}

#[test]
fn qos_0_is_dropped_only_for_stalled_subscriber() {
    let limits = Limits { outbox_bytes_max: 4_000, ..Limits::default() };
    let mut bench = Bench::with_limits(limits);
    bench.tells_events = true;
    bench.connect("writer", clean("writer"));
    bench.connect("reader", clean("reader"));
    bench.send("reader", subscribe("#", QOS0));
    let burst: Vec<Packet> = (0..40).map(|_| publish("picture", PICTURE, QOS0, 0)).collect();
    bench.takes_bytes = false;
    bench.send_all("writer", &burst);
    bench.unblock_sockets();
    assert_eq!(seen(&bench.timeline(), "reader < PUBLISH picture=", ""), 40);

    bench.takes_bytes = false;
    bench.send_all("writer", &burst);
    bench.pass(Duration::from_secs(11));
    bench.send("writer", publish("picture", "one more", QOS0, 0));
    bench.unblock_sockets();
    let timeline = bench.timeline();
    let (came, dropped) =
        (seen(&timeline, "reader < PUBLISH", ""), seen(&timeline, "! picture=", "SlowConsumer"));
    assert_eq!((came + dropped, came < 10), (41, true), "{timeline}");
}

/// A payload of 1,000 bytes.
const PICTURE: &str = const {
    const BYTES: [u8; 1_000] = [b'x'; 1_000];
    match std::str::from_utf8(&BYTES) {
        Ok(text) => text,
        Err(_) => unreachable!(),
    }
};

#[test]
fn qos_2_window_is_capped_for_v3_bridges() {
    for (version, at_once) in [(Version::V3, 20), (Version::V5, 30)] {
        let mut bench = Bench::new();
        bench.connect("bridge", Connect { version, ..clean("bridge") });
        bench.send("bridge", subscribe("t", QOS2));
        bench.connect("sensor", clean("sensor"));
        for id in 1..=30 {
            bench.send("sensor", publish("t", "x", QOS2, id));
        }
        assert_eq!(seen(&bench.timeline(), "bridge < PUBLISH", ""), at_once);
        for id in 1..=10 {
            bench.send("bridge", Packet::PubRec(ack(id)));
            assert_eq!(seen(&bench.timeline(), "bridge < PUBLISH", ""), 0, "it may still hold the message");
            bench.send("bridge", Packet::PubComp(ack(id)));
            assert_eq!(seen(&bench.timeline(), "bridge < PUBLISH", ""), 30usize.abs_diff(at_once).min(1));
        }
        bench.check();
    }
}
