//! Node limits: connections, sessions, connect timeout, pipelined packets, rates, memory and
//! shutdown.

use super::harness::Harness;
use broker_core::{Broker as _, MemoryPressure, RateLimits};
use insta::assert_snapshot;
use quorate_testbed::prelude::*;

#[test]
fn an_acknowledged_qos_2_resend_does_not_block_later_publishes() {
    for (is_resend, is_outcome_pending) in [(true, false), (true, true), (false, false), (false, true)] {
        let mut harness = Harness::new();
        harness.connect("pub", durable_for("p", 600));
        if is_resend {
            harness.send("pub", publish("t", "first", QOS2, 1));
        }
        harness.drop_connection("pub");
        harness.connect("pub", durable_for("p", 600));
        // Stall the sync of another publish, so that the PUBREC of the refused publish has to wait behind it.
        if is_outcome_pending {
            harness.stall_disk();
        }
        harness.send("pub", publish("u", "other", QOS2, 2));
        harness.set_memory(MemoryPressure::Full);
        harness.send("pub", publish("t", "first", QOS2, 1));
        harness.set_memory(MemoryPressure::Ample);
        harness.send("pub", publish("t", "second", QOS2, 3));
        harness.resume_disk();
        let (is_open, timeline) = (harness.is_open("pub"), harness.timeline());
        assert_eq!((is_open, timeline.contains("PUBREC id=3")), (is_resend, is_resend), "{timeline}");
    }
}

#[test]
fn connection_and_session_limits_refuse_with_a_reason_code() {
    let limits = Limits { connections_max: 2, sessions_max: 2, ..Limits::default() };
    let mut harness = Harness::with_limits(limits);
    harness.records_events = true;
    harness.connect("a", durable_for("a", 600));
    harness.connect("b", clean("b"));
    harness.connect("c", clean("c"));
    harness.connect("d", v3(clean("d")));
    harness.drop_connection("a");
    harness.connect("e", clean("e"));
    harness.connect("a", durable_for("a", 600));
    assert_snapshot!(harness.timeline());
}

#[test]
fn lowering_a_limit_keeps_acknowledged_data() {
    let mut harness = Harness::new();
    harness.connect_subscriber("sub", durable_for("s", 600), "t", QOS1);
    harness.drop_connection("sub");
    harness.connect("pub", clean("p"));
    for payload in ["1", "2", "3"] {
        harness.send("pub", publish("t", payload, QOS1, 1));
    }
    harness.bed.config.limits.queue_messages_max = 1;
    harness.power_loss(Duration::from_secs(1));
    harness.connect("sub", durable_for("s", 600));
    assert_snapshot!(harness.timeline());
}

#[test]
fn connect_timeout_distinguishes_a_slow_client_from_a_slow_broker() {
    let mut harness = Harness::new();
    harness.open("mute", Version::V5);
    harness.stall_disk();
    harness.connect("waits", durable_for("w", 60));
    harness.advance(Duration::from_secs(11));
    harness.sync();
    assert_snapshot!(harness.timeline());
}

#[test]
fn pipelined_packets_wait_for_connack() {
    let mut harness = Harness::new();
    harness.stall_disk();
    harness.open("c", Version::V5);
    let connect = Packet::Connect(Box::new(durable_for("c", 60)));
    harness.send_all("c", &[connect, subscribe("t", QOS1), publish("t", "x", QOS1, 1), Packet::PingReq]);
    let before = harness.timeline();
    harness.sync();
    assert!(!before.contains('<'), "{before}");
    assert_snapshot!(harness.timeline());
}

#[test]
fn flooding_before_connack_pauses_reading() {
    let mut harness = Harness::new();
    harness.stall_disk();
    harness.connect("c", durable_for("c", 60));

    harness.send("c", publish("t", &"x".repeat(100_000), QOS1, 1));
    harness.timeline();
    harness.send("c", Packet::PingReq);
    harness.sync();
    assert_snapshot!(harness.timeline());
}

#[test]
fn disk_backpressure_pauses_reading_and_suspends_keep_alive() {
    let mut harness = Harness::new();
    harness.connect_subscriber("sub", durable("s"), "t", QOS1);
    harness.connect("pub", Connect { keep_alive_s: 10, ..v3(clean("p")) });
    harness.timeline();
    harness.stall_disk();
    for round in 0..4_096_u16 {
        harness.send("pub", publish("t", "x", QOS1, round + 1));
    }
    let timeline = harness.timeline();
    assert!(timeline.ends_with("pub reading paused\n"), "it ends with {}", &timeline[timeline.len() - 60..]);
    harness.advance(Duration::from_secs(60));
    assert_eq!(harness.timeline(), "--- 60000 ms\n");
    harness.sync();
    let timeline = harness.timeline();
    assert!(timeline.contains("pub reading resumed"));
    harness.advance(Duration::from_secs(14));
    harness.advance(Duration::from_secs(2));
    assert_snapshot!(harness.timeline());
}

#[test]
fn keep_alive_does_not_expire_while_disconnect_waits_for_a_publish() {
    let mut harness = Harness::new();
    harness.connect_subscriber("sub", durable("s"), "t", QOS1);
    harness.connect("pub", Connect { keep_alive_s: 10, ..clean("p") });
    harness.stall_disk();
    harness.send("pub", publish("t", "x", QOS1, 1));
    harness.send("pub", disconnect());
    harness.advance(Duration::from_secs(16));
    assert!(harness.is_open("pub"), "{}", harness.timeline());
    harness.resume_disk();
    assert!(!harness.is_open("pub"), "{}", harness.timeline());
}

#[test]
fn pubrel_flood_pauses_reading() {
    let mut harness = Harness::new();
    harness.connect("pub", durable("p"));
    harness.stall_disk();
    for _ in 0..4_096 {
        harness.send("pub", Packet::PubRel(ack(1)));
    }
    assert!(harness.timeline().ends_with("pub reading paused\n"));
}

#[test]
fn shutdown_disconnects_clients_and_refuses_new_ones() {
    let mut harness = Harness::new();
    harness.connect("a", durable_for("a", 600));
    harness.send("a", publish("t", "x", QOS2, 1));
    harness.shut_down();
    harness.open("late", Version::V5);
    assert_snapshot!(harness.timeline());
}

#[test]
fn client_above_its_rate_limits_is_throttled() {
    let mut harness = Harness::new();
    harness.records_events = true;
    harness.node().set_rate_limits(RateLimits { publishes_per_s: 2, bytes_per_s: 0 });
    harness.connect_subscriber("sub", clean("s"), "t", QOS1);
    harness.connect("pub", clean("p"));
    let five = ["1", "2", "3", "4", "5"].map(|payload| publish("t", payload, QOS0, 0));
    harness.send_all("pub", &five);
    harness.advance(Duration::from_secs(2));
    harness.send_all("pub", &five[..2]);
    harness.node().set_rate_limits(RateLimits { publishes_per_s: 0, bytes_per_s: 100 });
    harness.connect("other", clean("o"));
    harness.send(
        "other",
        publish("t", "a run of bytes that is longer than what may come in one second, by some", QOS1, 1),
    );
    harness.send("other", publish("t", "and so this one has to wait, if it was not read already", QOS1, 2));
    harness.advance(Duration::from_secs(3));
    assert_snapshot!(harness.timeline());
}

#[test]
fn memory_pressure_sheds_load_in_order() {
    let mut harness = Harness::with_limits(Limits { outbox_bytes_max: 1 << 20, ..Limits::default() });
    harness.records_events = true;
    harness.connect_subscriber("sub", clean("s"), "t", QOS0);

    harness.connect("pub", clean("p"));
    harness.connect("old", v3(clean("o")));
    harness.set_memory(MemoryPressure::Short);
    harness.connect("new", clean("n"));
    harness.connect("old and new", v3(clean("on")));
    harness.send("sub", subscribe("u", QOS1));
    harness.send("pub", publish("t", "is kept", QOS1, 1));
    harness.set_memory(MemoryPressure::Full);
    harness.send("pub", publish("t", "passes", QOS0, 0));
    harness.send("pub", publish("t", "would be kept", QOS1, 2));
    harness.send("pub", publish("t", "would be kept", QOS2, 3));
    harness.send("pub", retain("t", "would be kept", QOS0, 0));
    harness.send("old", publish("t", "would be kept", QOS1, 4));
    harness.set_memory(MemoryPressure::Ample);
    harness.connect("old", v3(clean("o")));
    harness.send("old", publish("t", "is kept again", QOS1, 4));
    assert_snapshot!(harness.timeline());
}

#[test]
fn client_with_largest_backlog_is_closed_when_memory_is_full() {
    let mut harness = Harness::new();
    harness.bed.stall_sockets();
    for name in ["slow", "idle"] {
        harness.connect(name, clean(name));
    }
    harness.send("slow", subscribe("t", QOS0));
    harness.connect("pub", clean("p"));
    harness.send("pub", publish("t", &"x".repeat(70_000), QOS0, 0));
    harness.set_memory(MemoryPressure::Short);
    assert!(harness.is_open("slow"));
    harness.set_memory(MemoryPressure::Full);
    assert!(!harness.is_open("slow") && harness.is_open("idle") && harness.is_open("pub"));
}

#[test]
fn only_an_existing_session_is_admitted_when_memory_is_short() {
    for shape in [SINGLE, THREE] {
        let mut bed = Testbed::new(shape);
        bed.add_absent_subscriber("logger", "t");
        let now = bed.now;
        bed.node_mut(1).set_memory(now, MemoryPressure::Short);
        assert_eq!(bed.try_connect_at(1, durable("new")).1.reason, ReasonCode::ServerBusy, "{shape:?}");
        assert!(bed.try_connect_at(1, durable("logger")).1.session_present, "{shape:?}");
    }
}

#[test]
fn draining_session_stays_connected_when_memory_is_full_unless_it_hangs() {
    let mut harness = Harness::new();
    harness.connect_subscriber("logger", durable("l"), "t", QOS1);
    harness.drop_connection("logger");
    harness.connect("pub", clean("p"));
    harness.send("pub", publish("t", &"x".repeat(70_000), QOS1, 1));
    harness.bed.stall_sockets();
    harness.set_memory(MemoryPressure::Full);
    harness.connect("logger", durable("l"));
    harness.set_memory(MemoryPressure::Full);
    harness.advance(Duration::from_secs(11));
    assert!(harness.is_open("logger"));
    harness.set_memory(MemoryPressure::Full);
    assert!(!harness.is_open("logger"));
}

#[test]
fn rate_limited_packets_are_processed_after_close() {
    let mut harness = Harness::new();
    harness.node().set_rate_limits(RateLimits { publishes_per_s: 2, bytes_per_s: 0 });
    harness.connect_subscriber("sub", clean("s"), "t", QOS0);
    let five = ["1", "2", "3", "4", "5"].map(|payload| publish("t", payload, QOS0, 0));
    harness.connect("pub", clean("p"));
    harness.send_all("pub", &five);
    harness.drop_connection("pub");
    harness.advance(Duration::from_secs(4));
    let timeline = harness.timeline();
    assert_eq!(timeline.matches("sub < PUBLISH").count(), 5, "{timeline}");
    // Packets sent before CONNACK are rate-limited too.
    harness.stall_disk();
    harness.connect("early", clean("e"));
    harness.send_all("early", &five);
    harness.sync();
    harness.advance(Duration::from_secs(4));
    let timeline = harness.timeline();
    assert_eq!(timeline.matches("sub < PUBLISH").count(), 5, "{timeline}");
}
