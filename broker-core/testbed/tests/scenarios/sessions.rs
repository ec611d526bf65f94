//! Session lifecycle: takeover, resumption, expiry changes and termination, and the effect on
//! wills.

use super::harness::Harness;
use broker_core::codec::packet::Disconnect;
use insta::assert_snapshot;
use quorate_testbed::prelude::*;

/// Adds a will whose payload is the client identifier.
fn with_named_will(delay_s: u32, connect: Connect) -> Connect {
    with_will(will("will", &connect.client_id, delay_s), connect)
}

fn starting_clean(connect: Connect) -> Connect {
    Connect { clean_start: true, ..connect }
}

fn disconnect_with(reason: ReasonCode, expiry_s: Option<u32>) -> Packet {
    let mut disconnect = Disconnect::new(reason);
    disconnect.properties.session_expiry_s = expiry_s;
    Packet::Disconnect(disconnect)
}

#[test]
fn takeover_publishes_the_will_unless_it_is_delayed_and_the_session_resumes() {
    let mut harness = Harness::new();
    harness.connect_subscriber("watcher", clean("w"), "will", QOS1);
    harness.connect("1", with_named_will(0, durable_for("no delay", 60)));
    harness.connect("1 again", durable_for("no delay", 60));
    harness.connect("2", with_named_will(5, durable_for("delay", 60)));
    harness.connect("2 again", durable_for("delay", 60));
    harness.connect("3", with_named_will(5, durable_for("delay, clean start", 60)));
    harness.connect("3 again", starting_clean(durable_for("delay, clean start", 60)));
    harness.connect("4", with_named_will(5, clean("delay, ends with its connection")));
    harness.connect("4 again", durable_for("delay, ends with its connection", 60));
    harness.connect("5", with_named_will(30, durable_for("delay, session ends first", 10)));
    harness.drop_connection("5");
    harness.advance(Duration::from_secs(11));
    assert_snapshot!(harness.timeline());
}

#[test]
fn two_takeovers_in_flight_leave_the_last_one() {
    let mut harness = Harness::new();
    harness.connect("pub", clean("p"));
    harness.connect_subscriber("first", durable_for("c", 600), "t", QOS1);
    harness.send("pub", publish("t", "before", QOS1, 1));
    harness.stall_disk();
    harness.connect("second", durable_for("c", 600));
    harness.send("first", publish("t", "from a frozen connection", QOS1, 9));
    harness.connect("third", durable_for("c", 600));
    harness.send("third", Packet::PingReq);
    harness.resume_disk();
    harness.send("pub", publish("t", "after", QOS1, 2));
    harness.drop_connection("third");
    harness.connect("fourth", durable_for("c", 600));
    // "third" has acknowledged no retransmission, so "fourth" starts with one message at a time.
    harness.advance(Duration::from_secs(1));
    assert_snapshot!(harness.timeline());
}

#[test]
fn a_connection_lost_before_its_attach_is_on_disk_leaves_a_detached_session() {
    let mut harness = Harness::new();
    harness.records_events = true;
    harness.connect_subscriber("watcher", clean("w"), "will", QOS1);
    harness.stall_disk();
    harness.connect("a", with_named_will(0, durable_for("a", 10)));
    harness.drop_connection("a");
    harness.resume_disk();
    harness.advance(Duration::from_secs(11));
    harness.connect("a", durable_for("a", 10));
    assert_snapshot!(harness.timeline());
}

#[test]
fn disconnect_may_shorten_but_not_introduce_a_session_expiry() {
    let mut harness = Harness::new();
    harness.records_events = true;
    harness.connect("a", durable_for("a", 600));
    harness.send("a", disconnect_with(ReasonCode::NORMAL_DISCONNECTION, Some(0)));
    harness.connect("a", durable_for("a", 600));
    harness.send("a", disconnect_with(ReasonCode::NORMAL_DISCONNECTION, Some(5)));
    harness.advance(Duration::from_secs(6));
    harness.connect("b", clean("b"));
    harness.send("b", disconnect_with(ReasonCode::NORMAL_DISCONNECTION, Some(5)));
    harness.connect("c", with_named_will(0, clean("c")));
    harness.connect_subscriber("watcher", clean("w"), "will", QOS1);
    harness.send("c", disconnect_with(ReasonCode::DisconnectWithWill, None));
    assert_snapshot!(harness.timeline());
}

#[test]
fn disconnect_expiry_above_limit_is_capped() {
    for (max_s, lasts_s) in [(0, 0), (10, 10)] {
        let mut harness = Harness::with_limits(Limits { session_expiry_max_s: max_s, ..Limits::default() });
        harness.records_events = true;
        harness.connect_subscriber("watcher", clean("w"), "will", QOS1);
        harness.connect("a", with_named_will(0, durable_for("a", 600)));
        harness.send("a", disconnect_with(ReasonCode::NORMAL_DISCONNECTION, Some(3_600)));
        let mut timeline = harness.timeline();
        if lasts_s > 0 {
            harness.advance(Duration::from_secs(lasts_s - 1));
            timeline += &harness.timeline();
            assert!(!timeline.contains("the session of a ends"), "it is granted {max_s} s:\n{timeline}");
            harness.advance(Duration::from_secs(2));
            timeline += &harness.timeline();
        }
        assert!(timeline.contains("the session of a ends"), "{timeline}");
        let refused = timeline.contains("a < DISCONNECT") || timeline.contains("PUBLISH will");
        assert!(!refused, "the client has done nothing wrong:\n{timeline}");
    }
}

#[test]
fn a_session_resumed_with_expiry_0_ends_with_that_connection() {
    let mut harness = Harness::new();
    harness.records_events = true;
    harness.connect_subscriber("a", durable_for("a", 600), "t", QOS1);
    harness.drop_connection("a");
    harness.connect("pub", clean("p"));
    harness.send("pub", publish("t", "1", QOS1, 1));
    harness.connect("a", durable_for("a", 0));
    harness.send("pub", publish("t", "2", QOS1, 2));
    harness.drop_connection("a");
    harness.connect("a", durable_for("a", 600));
    assert_snapshot!(harness.timeline());
}

#[test]
fn lower_receive_maximum_applies_to_retransmissions() {
    let mut harness = Harness::new();
    harness.connect("pub", clean("p"));
    harness.connect_subscriber("s", durable_for("s", 600), "t", QOS2);
    for payload in ["1", "2", "3"] {
        harness.send("pub", publish("t", payload, QOS2, 1));
        harness.send("pub", Packet::PubRel(ack(1)));
    }
    harness.send("s", Packet::PubRec(ack(32_768)));
    harness.drop_connection("s");
    harness.timeline();
    harness.connect("s", with_receive_max(1, durable_for("s", 600)));
    harness.send("s", Packet::PubComp(ack(32_768)));
    harness.send("s", Packet::PubRec(ack(32_769)));
    harness.send("s", Packet::PubComp(ack(32_769)));
    assert_snapshot!(harness.timeline());
}

#[test]
fn qos_2_exchanges_of_a_clean_session_complete_in_both_directions() {
    let mut harness = Harness::new();
    harness.connect_subscriber("s", clean("s"), "t", QOS2);
    harness.send("s", publish("t", "x", QOS2, 7));
    harness.send("s", publish("t", "x", QOS2, 7));
    harness.send("s", Packet::PubRel(ack(7)));
    harness.send("s", Packet::PubRel(ack(7)));
    harness.send("s", publish("t", "a new one", QOS2, 7));
    harness.send("s", Packet::PubRec(ack(1)));
    harness.send("s", Packet::PubRec(ack(1)));
    harness.send("s", Packet::PubComp(ack(1)));
    harness.send("s", Packet::PubRec(ack(1)));
    assert_snapshot!(harness.timeline());
}

#[test]
fn overlapping_subscriptions_deliver_once_with_the_highest_qos() {
    let mut harness = Harness::new();
    let request = |filter, qos, id, no_local| {
        let mut subscribe =
            subscription(&[filter], SubscriptionOptions { qos, no_local, ..Default::default() });
        subscribe.properties.subscription_id = Some(id);
        Packet::Subscribe(subscribe)
    };
    harness.connect("pub", clean("p"));
    for (name, connect) in [("clean", clean("c")), ("durable", durable_for("d", 60))] {
        harness.connect(name, connect);
        harness.send(name, request("t/+", QOS1, 1, false));
        harness.send(name, request("t/#", QOS2, 2, true));
        harness.send(name, request("$share/g/t/1", QOS1, 3, false));
        harness.send("pub", publish("t/1", "best of two, and the group's", QOS2, 5));
        harness.send("pub", Packet::PubRel(ack(5)));
        harness.send(name, publish("t/2", "its own, by the filter without No Local", QOS1, 6));
        harness.drop_connection(name);
    }
    assert_snapshot!(harness.timeline());
}

#[test]
fn no_local_withholds_only_the_clients_own_retained_messages() {
    for connect in [clean("c"), durable_for("d", 60)] {
        for no_local in [true, false] {
            let mut harness = Harness::new();
            harness.connect("other", clean("o"));
            harness.connect("client", connect.clone());
            harness.send("other", retain("t/theirs", "x", QOS1, 1));
            harness.send("client", retain("t/own", "x", QOS1, 1));
            harness.timeline();
            let options = SubscriptionOptions { qos: QOS1, no_local, ..Default::default() };
            harness.send("client", Packet::Subscribe(subscription(&["t/+"], options)));
            let timeline = harness.timeline();
            assert!(timeline.contains("t/theirs"), "{timeline}");
            assert_eq!(timeline.contains("t/own"), !no_local, "{timeline}");
        }
    }
}

#[test]
fn excessive_keep_alive_is_lowered_in_v5_and_refused_in_v3() {
    let mut harness = Harness::with_limits(Limits { keep_alive_max_s: 10, ..Limits::default() });
    harness.connect("new", clean("n"));
    harness.connect("old", Connect::new(Version::V3, "o"));
    harness.connect("old and brief", Connect { keep_alive_s: 10, ..Connect::new(Version::V3, "b") });
    harness.advance(Duration::from_secs(16));
    assert_snapshot!(harness.timeline());
}

#[test]
fn stalled_disk_closes_connections_whose_expiry_cannot_be_persisted() {
    let mut harness = Harness::new();
    harness.connect("short", durable_for("short", 20));
    harness.connect("long", durable_for("long", 100));
    harness.connect("for ever", durable("for ever"));
    harness.stall_disk();
    harness.advance(Duration::from_secs(60));
    harness.power_loss(Duration::from_secs(1));
    harness.resume_disk();
    harness.connect("short", durable_for("short", 20));
    harness.connect("long", durable_for("long", 100));
    harness.connect("for ever", durable("for ever"));
    assert_snapshot!(harness.timeline());
}

#[test]
fn assigned_client_identifiers_differ_after_a_restart() {
    let mut harness = Harness::new();
    let nameless = durable_for("", 600);
    harness.connect_subscriber("first", nameless.clone(), "private", QOS1);
    harness.power_loss(Duration::from_secs(1));
    harness.connect("second", nameless);
    assert_snapshot!(harness.timeline());
}

#[test]
fn queued_disconnect_discards_will_on_reconnect() {
    for returns_clean in [false, true] {
        let mut harness = Harness::new();
        harness.connect_subscriber("watcher", clean("w"), "#", QOS1);
        harness.connect("a", with_named_will(0, durable_for("a", 60)));
        harness.stall_disk();
        harness.send("a", subscribe("x", QOS1));
        harness.send("a", publish("t", "behind the SUBSCRIBE", QOS1, 8));
        harness.send("a", disconnect());
        let again = if returns_clean { starting_clean(durable_for("a", 60)) } else { durable_for("a", 60) };
        harness.connect("a again", again);
        harness.resume_disk();
        let timeline = harness.timeline();
        let received = |text: &str| {
            timeline.lines().filter(|line| line.starts_with("watcher <") && line.contains(text)).count()
        };
        assert_eq!((received("PUBLISH will"), received("behind the SUBSCRIBE")), (0, 1), "{timeline}");
        assert!(timeline.contains("a again < CONNACK 0x00"), "{timeline}");
        harness.check();
    }
}
