//! Node limits: connections, sessions, connect timeout, pipelined packets, rates, memory and
//! shutdown.

use super::bench::{Bench, ack, clean, durable, publish, retain, subscribe};
use broker_core::api::{MemoryPressure, RateLimits};
use broker_core::codec::packet::{Connect, Packet, QoS, Version};
use broker_core::limits::Limits;
use broker_core::time::Duration;
use insta::assert_snapshot;

const QOS1: QoS = QoS::AtLeastOnce;
const QOS2: QoS = QoS::ExactlyOnce;

#[test]
fn one_connection_and_one_session_too_many_are_told_so() {
    let limits = Limits { connections_max: 2, sessions_max: 2, ..Limits::default() };
    let mut bench = Bench::with_limits(limits);
    bench.tells_events = true;
    bench.connect("a", durable("a", 600));
    bench.connect("b", clean("b"));
    bench.connect("c", clean("c"));
    let mut old = clean("d");
    old.version = Version::V3;
    bench.connect("d", old);
    bench.lose("a");
    bench.connect("e", clean("e"));
    bench.connect("a", durable("a", 600));
    assert_snapshot!(bench.timeline());
}

#[test]
fn a_limit_that_is_lowered_takes_nothing_away_that_was_acknowledged() {
    let mut bench = Bench::new();
    bench.connect("sub", durable("s", 600));
    bench.send("sub", subscribe("t", QOS1));
    bench.lose("sub");
    bench.connect("pub", clean("p"));
    for payload in ["1", "2", "3"] {
        bench.send("pub", publish("t", payload, QOS1, 1));
    }
    bench.limits.queue_messages_max = 1;
    bench.power_loss(Duration::from_secs(1));
    bench.connect("sub", durable("s", 600));
    assert_snapshot!(bench.timeline());
}

#[test]
fn who_says_nothing_and_who_cannot_be_answered_are_told_apart() {
    let mut bench = Bench::new();
    bench.open("mute", Version::V5);
    bench.disk_is_fast = false;
    bench.connect("waits", durable("w", 60));
    bench.pass(Duration::from_secs(11));
    bench.sync();
    assert_snapshot!(bench.timeline());
}

#[test]
fn packets_behind_connect_wait_for_it() {
    let mut bench = Bench::new();
    bench.disk_is_fast = false;
    bench.open("c", Version::V5);
    let connect = Packet::Connect(Box::new(durable("c", 60)));
    bench.send_all("c", &[connect, subscribe("t", QOS1), publish("t", "x", QOS1, 1), Packet::PingReq]);
    let before = bench.timeline();
    bench.sync();
    assert!(!before.contains('<'), "{before}");
    assert_snapshot!(bench.timeline());
}

#[test]
fn who_does_not_wait_for_connack_is_not_read_from() {
    let mut bench = Bench::new();
    bench.disk_is_fast = false;
    bench.connect("c", durable("c", 60));
    let large: &'static str = Box::leak("x".repeat(100_000).into_boxed_str());
    bench.send("c", publish("t", large, QOS1, 1));
    bench.timeline();
    bench.send("c", Packet::PingReq);
    bench.sync();
    assert_snapshot!(bench.timeline());
}

#[test]
fn who_is_far_ahead_of_the_disk_is_not_read_from_and_not_taken_for_silent() {
    let mut bench = Bench::new();
    bench.connect("sub", durable("s", u32::MAX));
    bench.send("sub", subscribe("t", QOS1));
    let mut connect = Connect::new(Version::V3, "p");
    connect.keep_alive_s = 10;
    bench.connect("pub", connect);
    bench.timeline();
    bench.disk_is_fast = false;
    for round in 0..4_096_u16 {
        bench.send("pub", publish("t", "x", QOS1, round + 1));
    }
    let told = bench.timeline();
    assert!(told.ends_with("pub is not read\n"), "it ends with {}", &told[told.len() - 60..]);
    bench.pass(Duration::from_secs(60));
    assert_eq!(bench.timeline(), "--- 60000 ms\n");
    bench.sync();
    let told = bench.timeline();
    assert!(told.contains("pub is read again"));
    bench.pass(Duration::from_secs(14));
    bench.pass(Duration::from_secs(2));
    assert_snapshot!(bench.timeline());
}

#[test]
fn pubrel_flood_pauses_reading() {
    let mut bench = Bench::new();
    bench.connect("pub", durable("p", u32::MAX));
    bench.disk_is_fast = false;
    for _ in 0..4_096 {
        bench.send("pub", Packet::PubRel(ack(1)));
    }
    assert!(bench.timeline().ends_with("pub is not read\n"));
}

#[test]
fn a_node_that_stops_tells_its_clients_and_takes_no_more() {
    let mut bench = Bench::new();
    bench.connect("a", durable("a", 600));
    bench.send("a", publish("t", "x", QOS2, 1));
    bench.stop();
    bench.open("late", Version::V5);
    assert_snapshot!(bench.timeline());
}

#[test]
fn a_client_that_sends_more_than_its_rates_is_read_more_slowly() {
    let mut bench = Bench::new();
    bench.tells_events = true;
    bench.limit_rates(RateLimits { publishes_per_s: 2, bytes_per_s: 0 });
    bench.connect("sub", clean("s"));
    bench.send("sub", subscribe("t", QOS1));
    bench.connect("pub", clean("p"));
    let five = ["1", "2", "3", "4", "5"].map(|payload| publish("t", payload, QoS::AtMostOnce, 0));
    bench.send_all("pub", &five);
    bench.pass(Duration::from_secs(2));
    bench.send_all("pub", &five[..2]);
    bench.limit_rates(RateLimits { publishes_per_s: 0, bytes_per_s: 100 });
    bench.connect("other", clean("o"));
    bench.send(
        "other",
        publish("t", "a run of bytes that is longer than what may come in one second, by some", QOS1, 1),
    );
    bench.send("other", publish("t", "and so this one has to wait, if it was not read already", QOS1, 2));
    bench.pass(Duration::from_secs(3));
    assert_snapshot!(bench.timeline());
}

#[test]
fn what_the_broker_gives_up_when_memory_runs_short_and_in_which_order() {
    let mut bench = Bench::with_limits(Limits { outbox_bytes_max: 1 << 20, ..Limits::default() });
    bench.tells_events = true;
    bench.connect("sub", clean("s"));
    bench.send("sub", subscribe("t", QoS::AtMostOnce));
    let old = |client_id| Connect { version: Version::V3, ..clean(client_id) };
    bench.connect("pub", clean("p"));
    bench.connect("old", old("o"));
    bench.set_memory(MemoryPressure::Short);
    bench.connect("new", clean("n"));
    bench.connect("old and new", old("on"));
    bench.send("sub", subscribe("u", QOS1));
    bench.send("pub", publish("t", "is kept", QOS1, 1));
    bench.set_memory(MemoryPressure::Full);
    bench.send("pub", publish("t", "passes", QoS::AtMostOnce, 0));
    bench.send("pub", publish("t", "would be kept", QOS1, 2));
    bench.send("pub", publish("t", "would be kept", QOS2, 3));
    bench.send("pub", retain("t", "would be kept", QoS::AtMostOnce, 0));
    bench.send("old", publish("t", "would be kept", QOS1, 4));
    bench.set_memory(MemoryPressure::Ample);
    bench.connect("old", old("o"));
    bench.send("old", publish("t", "is kept again", QOS1, 4));
    assert_snapshot!(bench.timeline());
}

#[test]
fn client_with_largest_backlog_is_closed_when_memory_is_full() {
    let mut bench = Bench::new();
    bench.takes_bytes = false;
    for name in ["slow", "idle"] {
        bench.connect(name, clean(name));
    }
    bench.send("slow", subscribe("t", QoS::AtMostOnce));
    bench.connect("pub", clean("p"));
    let payload: &'static str = Box::leak("x".repeat(70_000).into_boxed_str());
    bench.send("pub", publish("t", payload, QoS::AtMostOnce, 0));
    bench.set_memory(MemoryPressure::Short);
    assert!(bench.is_open("slow"));
    bench.set_memory(MemoryPressure::Full);
    assert!(!bench.is_open("slow") && bench.is_open("idle") && bench.is_open("pub"));
}

#[test]
fn rate_limited_packets_are_processed_after_close() {
    let mut bench = Bench::new();
    bench.limit_rates(RateLimits { publishes_per_s: 2, bytes_per_s: 0 });
    bench.connect("sub", clean("s"));
    bench.send("sub", subscribe("t", QoS::AtMostOnce));
    let five = ["1", "2", "3", "4", "5"].map(|payload| publish("t", payload, QoS::AtMostOnce, 0));
    bench.connect("pub", clean("p"));
    bench.send_all("pub", &five);
    bench.lose("pub");
    bench.pass(Duration::from_secs(4));
    let timeline = bench.timeline();
    assert_eq!(timeline.matches("sub < PUBLISH").count(), 5, "{timeline}");
    // Packets sent before CONNACK are rate-limited too.
    bench.disk_is_fast = false;
    bench.connect("early", clean("e"));
    bench.send_all("early", &five);
    bench.sync();
    bench.pass(Duration::from_secs(4));
    let timeline = bench.timeline();
    assert_eq!(timeline.matches("sub < PUBLISH").count(), 5, "{timeline}");
}
