//! Flow control: in-flight windows, queues and backpressure, and that delivery resumes afterwards.

use super::harness::Harness;
use insta::assert_snapshot;
use quorate_testbed::prelude::*;

#[test]
fn unacknowledged_message_blocks_only_its_own_subscriber() {
    let mut harness = Harness::new();
    harness.connect_subscriber("sub", with_receive_max(2, clean("s")), "t", QOS1);
    harness.connect("pub", clean("p"));
    for round in 0..33_000_u32 {
        harness.send("pub", publish("t", "x", QOS1, 1));
        let id = u16::try_from(round % 32_767 + 1).expect("the packet identifier is below 32768");
        if id > 1 {
            harness.send("sub", Packet::PubAck(ack(id)));
        }
    }
    harness.timeline();
    harness.send("pub", publish("t", "nothing more fits", QOS1, 1));
    harness.send("sub", Packet::PubAck(ack(1)));
    assert_snapshot!(harness.timeline());
}

#[test]
fn delivery_resumes_after_a_delayed_progress_write() {
    let mut harness = Harness::with_limits(Limits { inflight_max: 1, ..Limits::default() });
    harness.connect_subscriber("sub", durable_for("s", 600), "t", QOS1);
    harness.connect("pub", clean("p"));
    for _ in 0..20 {
        harness.send("pub", publish("t", "x", QOS1, 1));
    }
    harness.stall_disk();
    harness.timeline();
    for id in 32_768..32_768 + 18 {
        harness.send("sub", Packet::PubAck(ack(id)));
    }
    let held_back = harness.timeline();
    assert!(held_back.contains("id=32785"), "{held_back}");
    assert!(
        !held_back.contains("id=32786"),
        "this message must wait until the delivery progress is on disk:\n{held_back}"
    );
    harness.sync();
    assert_snapshot!(harness.timeline());
}

#[test]
fn one_window_serves_both_queues_of_a_clean_session() {
    let mut harness = Harness::new();
    harness.connect_subscriber("sub", with_receive_max(1, clean("s")), "$share/g/shared", QOS1);
    harness.send("sub", subscribe("own", QOS1));
    harness.connect("pub", clean("p"));
    harness.send("pub", publish("shared", "1", QOS1, 1));
    harness.send("pub", publish("own", "2", QOS1, 2));
    harness.send("pub", publish("shared", "3", QOS1, 3));
    harness.send("sub", Packet::PubAck(ack(32_768)));
    harness.send("sub", Packet::PubAck(ack(1)));
    harness.send("sub", Packet::PubAck(ack(32_769)));
    assert_snapshot!(harness.timeline());
}

#[test]
fn a_pubrec_for_the_earlier_connection_does_not_make_the_resend_a_new_message() {
    let mut harness = Harness::new();
    harness.connect_subscriber("sub", durable_for("s", 600), "t", QOS2);
    harness.connect("pub", clean("p"));
    harness.send("pub", publish("t", "1", QOS2, 1));
    harness.send("pub", publish("t", "2", QOS2, 2));
    harness.drop_connection("sub");
    harness.connect("sub", with_receive_max(1, durable_for("s", 600)));
    harness.send("sub", Packet::PubRec(ack(32_769)));
    harness.send("sub", Packet::PubRec(ack(32_768)));
    harness.send("sub", Packet::PubComp(ack(32_768)));
    harness.send("sub", Packet::PubRec(ack(32_769)));
    assert_snapshot!(harness.timeline());
}

#[test]
fn expiry_is_durable_before_later_messages_are_sent() {
    let mut harness = Harness::with_limits(Limits { inflight_max: 1, ..Limits::default() });
    harness.connect_subscriber("sub", durable_for("s", 600), "t", QOS1);
    harness.connect("pub", clean("p"));
    harness.send("pub", publish("t", "holds the window", QOS1, 1));
    for (payload, id) in [("short-lived", 2), ("as short-lived", 3)] {
        harness.send("pub", with_qos(expiring("t", payload, 2), QOS1, id));
    }
    harness.send("pub", publish("t", "lives on", QOS1, 4));
    harness.advance(Duration::from_secs(3));
    harness.stall_disk();
    harness.timeline();
    harness.send("sub", Packet::PubAck(ack(32_768)));
    let before = harness.timeline();
    assert!(!before.contains("lives on"), "{before}");
    harness.sync();
    let after = harness.timeline();
    assert!(after.contains("lives on") && !after.contains("short-lived"), "{after}");
}
