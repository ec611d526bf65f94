//! Basic MQTT behavior: publish, delivery, retained messages, shared subscriptions, session
//! resumption and expiry.

use super::harness::Harness;
use insta::assert_snapshot;
use quorate_testbed::prelude::*;

#[test]
fn nothing_is_acknowledged_before_it_is_on_disk() {
    let mut harness = Harness::new();
    harness.connect_subscriber("sub", durable_for("s", 600), "t", QOS1);
    harness.connect("pub", clean("p"));
    harness.stall_disk();
    harness.send("pub", publish("t", "1", QOS1, 10));
    harness.send("pub", publish("other", "waits its turn", QOS1, 11));
    let before = harness.timeline();
    assert!(!before.contains("PUBACK"), "{before}");
    harness.sync();
    assert_snapshot!(harness.timeline());
}

#[test]
fn qos_2_is_delivered_exactly_once_across_a_power_loss() {
    let mut harness = Harness::new();
    harness.connect_subscriber("sub", durable_for("s", 600), "t", QOS2);
    harness.connect("pub", durable_for("p", 600));
    harness.send("pub", publish("t", "once", QOS2, 1));
    harness.power_loss(Duration::from_secs(3));
    harness.connect("pub", durable_for("p", 600));
    harness.send("pub", publish("t", "once", QOS2, 1));
    harness.send("pub", Packet::PubRel(ack(1)));
    harness.connect("sub", durable_for("s", 600));
    harness.send("sub", Packet::PubRec(ack(32_768)));
    harness.power_loss(Duration::from_secs(3));
    harness.connect("sub", durable_for("s", 600));
    harness.send("sub", Packet::PubComp(ack(32_768)));
    harness.connect("pub", durable_for("p", 600));
    harness.send("pub", publish("t", "another with the same identifier", QOS2, 1));
    assert_snapshot!(harness.timeline());
}

#[test]
fn offline_messages_are_kept_in_order_and_resent_with_dup() {
    let mut harness = Harness::new();
    harness.connect_subscriber("sub", durable_for("s", 600), "t/#", QOS1);
    harness.connect("pub", clean("p"));
    harness.send("pub", publish("t/1", "a", QOS1, 1));
    harness.drop_connection("sub");
    harness.send("pub", publish("t/2", "b", QOS1, 2));
    harness.connect("sub", durable_for("s", 600));
    harness.send("sub", Packet::PubAck(ack(32_769)));
    harness.drop_connection("sub");
    harness.connect("sub", durable_for("s", 600));
    assert_snapshot!(harness.timeline());
}

#[test]
fn takeover_evicts_the_old_connection_and_resumes() {
    let mut harness = Harness::new();
    harness.connect_subscriber("old", durable_for("c", 600), "t", QOS1);
    harness.connect("pub", clean("p"));
    harness.send("pub", publish("t", "a", QOS1, 1));
    harness.connect("new", durable_for("c", 600));
    harness.send("new", Packet::PubAck(ack(32_768)));
    harness.send("pub", publish("t", "b", QOS1, 2));
    assert_snapshot!(harness.timeline());
}

#[test]
fn a_will_is_sent_after_a_loss_and_not_after_disconnect() {
    let mut harness = Harness::new();
    harness.connect_subscriber("watcher", clean("w"), "will", QOS1);
    harness.connect("a", with_will(will("will", "gone", 0), clean("a")));
    harness.drop_connection("a");
    harness.connect("b", with_will(will("will", "gone", 0), clean("b")));
    harness.send("b", disconnect());
    harness.connect("c", with_will(will("will", "gone", 5), durable_for("c", 600)));
    harness.drop_connection("c");
    harness.advance(Duration::from_secs(4));
    harness.connect("c", with_will(will("will", "gone", 5), durable_for("c", 600)));
    harness.drop_connection("c");
    harness.advance(Duration::from_secs(6));
    assert_snapshot!(harness.timeline());
}

#[test]
fn a_will_is_sent_once_although_the_node_died_with_the_client() {
    let mut harness = Harness::new();
    harness.connect_subscriber("watcher", durable_for("w", 600), "will", QOS1);
    harness.connect("a", with_will(will("will", "gone", 0), clean("a")));
    harness.power_loss(Duration::from_secs(1));
    harness.power_loss(Duration::from_secs(1));
    harness.connect("watcher", durable_for("w", 600));
    assert_snapshot!(harness.timeline());
}

#[test]
fn retained_messages_survive_and_are_replaced_and_deleted() {
    let mut harness = Harness::new();
    harness.connect("pub", clean("p"));
    harness.send("pub", retain("r/1", "old", QOS1, 1));
    harness.send("pub", retain("r/1", "new", QOS1, 2));
    harness.send("pub", retain("r/2", "gone", QOS1, 3));
    harness.send("pub", retain("r/2", "", QOS1, 4));
    harness.power_loss(Duration::from_secs(1));
    harness.connect_subscriber("sub", clean("s"), "r/+", QOS1);
    harness.connect_subscriber("durable", durable_for("d", 60), "r/#", QOS2);
    assert_snapshot!(harness.timeline());
}

#[test]
fn will_is_delivered_even_if_retained_store_is_full() {
    for retained_messages_max in [0, 1] {
        let mut harness = Harness::with_limits(Limits { retained_messages_max, ..Limits::default() });
        harness.connect_subscriber("sub", clean("s"), "will", QOS1);
        harness.connect("c", with_will(Will { retain: true, ..will("will", "gone", 0) }, clean("c")));
        harness.drop_connection("c");
        harness.connect_subscriber("late", clean("l"), "will", QOS1);
        let timeline = harness.timeline();
        assert!(timeline.contains("sub < PUBLISH will=gone"), "{timeline}");
        assert_eq!(timeline.contains("late < PUBLISH will=gone"), retained_messages_max == 1, "{timeline}");
    }
}

#[test]
fn any_overlapping_retain_as_published_keeps_retain_flag() {
    for keeps in ["r/#", "r/1", "r/2"] {
        let mut harness = Harness::new();
        harness.connect("sub", durable_for("s", 60));
        for filter in ["r/#", "r/1"] {
            let options =
                SubscriptionOptions { qos: QOS1, retain_as_published: filter == keeps, ..Default::default() };
            harness.send("sub", Packet::Subscribe(subscription(&[filter], options)));
        }
        harness.connect("pub", clean("p"));
        harness.send("pub", retain("r/1", "x", QOS1, 1));
        let timeline = harness.timeline();
        let delivered = timeline
            .lines()
            .find(|line| line.starts_with("sub < PUBLISH"))
            .expect("the subscriber receives the message");
        assert_eq!(delivered.ends_with("RETAIN"), keeps != "r/2", "{keeps}: {delivered}");
    }
}

#[test]
fn a_shared_subscription_gives_each_message_to_one_member() {
    let mut harness = Harness::new();
    harness.connect_subscriber("a", clean("a"), "$share/g/t", QOS1);
    harness.connect_subscriber("b", durable_for("b", 600), "$share/g/t", QOS1);
    harness.connect("pub", clean("p"));
    harness.send("pub", publish("t", "1", QOS1, 1));
    harness.send("pub", publish("t", "2", QOS1, 2));
    harness.drop_connection("a");
    harness.send("pub", publish("t", "3", QOS1, 3));
    harness.send("pub", publish("t", "for b alone", QOS0, 0));
    assert_snapshot!(harness.timeline());
}

#[test]
fn a_session_expires_after_its_interval_and_a_crash_does_not_reset_it() {
    let mut harness = Harness::new();
    harness.connect_subscriber("s", durable_for("s", 20), "t", QOS1);
    harness.drop_connection("s");
    harness.advance(Duration::from_secs(12));
    harness.power_loss(Duration::from_secs(4));
    harness.advance(Duration::from_secs(3));
    harness.connect("s", durable_for("s", 20));
    harness.drop_connection("s");
    harness.advance(Duration::from_secs(16));
    harness.power_loss(Duration::from_secs(5));
    harness.connect("s", durable_for("s", 20));
    assert_snapshot!(harness.timeline());
}

#[test]
fn a_full_window_waits_and_a_full_queue_refuses() {
    let mut harness =
        Harness::with_limits(Limits { inflight_max: 1, queue_messages_max: 2, ..Limits::default() });
    harness.connect_subscriber("sub", durable_for("s", 600), "t", QOS1);
    harness.connect("pub", clean("p"));
    for (id, payload) in [(1, "1"), (2, "2"), (3, "one too many")] {
        harness.send("pub", publish("t", payload, QOS1, id));
    }
    harness.send("sub", Packet::PubAck(ack(32_768)));
    harness.send("sub", Packet::PubAck(ack(32_769)));
    harness.send("pub", publish("t", "room again", QOS1, 4));
    assert_snapshot!(harness.timeline());
}

#[test]
fn idle_client_is_closed_at_one_and_a_half_times_its_keep_alive() {
    let mut harness = Harness::new();
    harness.connect("c", Connect { keep_alive_s: 10, ..clean("c") });
    harness.advance(Duration::from_secs(9));
    harness.send("c", Packet::PingReq);
    harness.advance(Duration::from_secs(14));
    harness.send("c", Packet::PingReq);
    harness.advance(Duration::from_secs(16));
    assert_snapshot!(harness.timeline());
}

#[test]
fn v3_client_receives_only_v3_fields() {
    let mut harness = Harness::with_limits(Limits { topic_levels_max: 2, ..Limits::default() });
    harness.connect_subscriber("c", v3(clean("c")), "too/deep/by/far", QOS2);
    harness.send("c", subscribe("a/+", QOS2));
    harness.send("c", publish("a/b", "x", QOS2, 5));
    harness.send("c", Packet::PubRel(ack(5)));
    harness.send("c", Packet::PubRec(ack(1)));
    harness.send("c", Packet::PubComp(ack(1)));
    assert_snapshot!(harness.timeline());
}
