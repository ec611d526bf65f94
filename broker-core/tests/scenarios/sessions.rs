//! Session lifecycle: takeover, resumption, expiry changes and termination, and the effect on
//! wills.

use super::harness::{Harness, ack, clean, durable, publish, retain, subscribe};
use broker_core::TopicName;
use broker_core::codec::ReasonCode;
use broker_core::codec::packet::{
    Connect, Disconnect, Packet, QoS, Subscribe, SubscribeFilter, Version, Will, WillProperties,
};
use broker_core::ids::PacketId;
use broker_core::limits::Limits;
use broker_core::time::Duration;
use bytes::Bytes;
use insta::assert_snapshot;
use std::num::NonZeroU16;

const QOS1: QoS = QoS::AtLeastOnce;
const QOS2: QoS = QoS::ExactlyOnce;

fn with_will(delay_s: u32, mut connect: Connect) -> Connect {
    connect.will = Some(Will {
        qos: QOS1,
        retain: false,
        topic: TopicName::parse("will".into()).expect("valid"),
        payload: Bytes::copy_from_slice(connect.client_id.as_bytes()),
        properties: WillProperties { delay_s: Some(delay_s), ..WillProperties::default() },
    });
    connect
}

fn starting_clean(mut connect: Connect) -> Connect {
    connect.clean_start = true;
    connect
}

fn disconnect(reason: ReasonCode, expiry_s: Option<u32>) -> Packet {
    let mut disconnect = Disconnect::new(reason);
    disconnect.properties.session_expiry_s = expiry_s;
    Packet::Disconnect(disconnect)
}

#[test]
fn takeover_publishes_the_will_unless_it_is_delayed_and_the_session_resumes() {
    let mut harness = Harness::new();
    harness.connect("watcher", clean("w"));
    harness.send("watcher", subscribe("will", QOS1));
    harness.connect("1", with_will(0, durable("no delay", 60)));
    harness.connect("1 again", durable("no delay", 60));
    harness.connect("2", with_will(5, durable("delay", 60)));
    harness.connect("2 again", durable("delay", 60));
    harness.connect("3", with_will(5, durable("delay, clean start", 60)));
    harness.connect("3 again", starting_clean(durable("delay, clean start", 60)));
    harness.connect("4", with_will(5, clean("delay, ends with its connection")));
    harness.connect("4 again", durable("delay, ends with its connection", 60));
    harness.connect("5", with_will(30, durable("delay, session ends first", 10)));
    harness.lose("5");
    harness.pass(Duration::from_secs(11));
    assert_snapshot!(harness.timeline());
}

#[test]
fn two_takeovers_in_flight_leave_the_last_one() {
    let mut harness = Harness::new();
    harness.connect("pub", clean("p"));
    harness.connect("first", durable("c", 600));
    harness.send("first", subscribe("t", QOS1));
    harness.send("pub", publish("t", "before", QOS1, 1));
    harness.disk_is_fast = false;
    harness.connect("second", durable("c", 600));
    harness.send("first", publish("t", "from a frozen connection", QOS1, 9));
    harness.connect("third", durable("c", 600));
    harness.send("third", Packet::PingReq);
    harness.sync();
    harness.disk_is_fast = true;
    harness.send("pub", publish("t", "after", QOS1, 2));
    harness.lose("third");
    harness.connect("fourth", durable("c", 600));
    assert_snapshot!(harness.timeline());
}

#[test]
fn a_connection_lost_before_its_attach_is_on_disk_leaves_a_detached_session() {
    let mut harness = Harness::new();
    harness.records_events = true;
    harness.connect("watcher", clean("w"));
    harness.send("watcher", subscribe("will", QOS1));
    harness.disk_is_fast = false;
    harness.connect("a", with_will(0, durable("a", 10)));
    harness.lose("a");
    harness.sync();
    harness.disk_is_fast = true;
    harness.pass(Duration::from_secs(11));
    harness.connect("a", durable("a", 10));
    assert_snapshot!(harness.timeline());
}

#[test]
fn disconnect_may_shorten_but_not_introduce_a_session_expiry() {
    let mut harness = Harness::new();
    harness.records_events = true;
    harness.connect("a", durable("a", 600));
    harness.send("a", disconnect(ReasonCode::NORMAL_DISCONNECTION, Some(0)));
    harness.connect("a", durable("a", 600));
    harness.send("a", disconnect(ReasonCode::NORMAL_DISCONNECTION, Some(5)));
    harness.pass(Duration::from_secs(6));
    harness.connect("b", clean("b"));
    harness.send("b", disconnect(ReasonCode::NORMAL_DISCONNECTION, Some(5)));
    harness.connect("c", with_will(0, clean("c")));
    harness.connect("watcher", clean("w"));
    harness.send("watcher", subscribe("will", QOS1));
    harness.send("c", disconnect(ReasonCode::DisconnectWithWill, None));
    assert_snapshot!(harness.timeline());
}

#[test]
fn disconnect_expiry_above_limit_is_capped() {
    for (max_s, lasts_s) in [(0, 0), (10, 10)] {
        let mut harness = Harness::with_limits(Limits { session_expiry_max_s: max_s, ..Limits::default() });
        harness.records_events = true;
        harness.connect("watcher", clean("w"));
        harness.send("watcher", subscribe("will", QOS1));
        harness.connect("a", with_will(0, durable("a", 600)));
        harness.send("a", disconnect(ReasonCode::NORMAL_DISCONNECTION, Some(3_600)));
        let mut timeline = harness.timeline();
        if lasts_s > 0 {
            harness.pass(Duration::from_secs(lasts_s - 1));
            timeline += &harness.timeline();
            assert!(!timeline.contains("the session of a ends"), "it is granted {max_s} s:\n{timeline}");
            harness.pass(Duration::from_secs(2));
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
    harness.connect("a", durable("a", 600));
    harness.send("a", subscribe("t", QOS1));
    harness.lose("a");
    harness.connect("pub", clean("p"));
    harness.send("pub", publish("t", "1", QOS1, 1));
    harness.connect("a", durable("a", 0));
    harness.send("pub", publish("t", "2", QOS1, 2));
    harness.lose("a");
    harness.connect("a", durable("a", 600));
    assert_snapshot!(harness.timeline());
}

#[test]
fn lower_receive_maximum_applies_to_retransmissions() {
    let mut harness = Harness::new();
    harness.connect("pub", clean("p"));
    harness.connect("s", durable("s", 600));
    harness.send("s", subscribe("t", QOS2));
    for payload in ["1", "2", "3"] {
        harness.send("pub", publish("t", payload, QOS2, 1));
        harness.send("pub", Packet::PubRel(ack(1)));
    }
    harness.send("s", Packet::PubRec(ack(32_768)));
    harness.lose("s");
    harness.timeline();
    let mut connect = durable("s", 600);
    connect.properties.receive_max = NonZeroU16::new(1);
    harness.connect("s", connect);
    harness.send("s", Packet::PubComp(ack(32_768)));
    harness.send("s", Packet::PubRec(ack(32_769)));
    harness.send("s", Packet::PubComp(ack(32_769)));
    assert_snapshot!(harness.timeline());
}

#[test]
fn qos_2_exchanges_of_a_clean_session_complete_in_both_directions() {
    let mut harness = Harness::new();
    harness.connect("s", clean("s"));
    harness.send("s", subscribe("t", QOS2));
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
    let asked = |filter: &'static str, qos, id, no_local| {
        let mut asked = SubscribeFilter { filter: filter.into(), options: Default::default() };
        (asked.options.qos, asked.options.no_local) = (qos, no_local);
        let packet_id = PacketId::new(1).expect("not 0");
        let mut subscribe = Subscribe { id: packet_id, properties: Default::default(), filters: vec![asked] };
        subscribe.properties.subscription_id = Some(id);
        Packet::Subscribe(subscribe)
    };
    harness.connect("pub", clean("p"));
    for (name, connect) in [("clean", clean("c")), ("durable", durable("d", 60))] {
        harness.connect(name, connect);
        harness.send(name, asked("t/+", QOS1, 1, false));
        harness.send(name, asked("t/#", QOS2, 2, true));
        harness.send(name, asked("$share/g/t/1", QOS1, 3, false));
        harness.send("pub", publish("t/1", "best of two, and the group's", QOS2, 5));
        harness.send("pub", Packet::PubRel(ack(5)));
        harness.send(name, publish("t/2", "its own, by the filter without No Local", QOS1, 6));
        harness.lose(name);
    }
    assert_snapshot!(harness.timeline());
}

#[test]
fn no_local_withholds_only_the_clients_own_retained_messages() {
    for connect in [clean("c"), durable("d", 60)] {
        for no_local in [true, false] {
            let mut harness = Harness::new();
            harness.connect("other", clean("o"));
            harness.connect("client", connect.clone());
            harness.send("other", retain("t/theirs", "x", QOS1, 1));
            harness.send("client", retain("t/own", "x", QOS1, 1));
            harness.timeline();
            let Packet::Subscribe(mut request) = subscribe("t/+", QOS1) else { unreachable!("a SUBSCRIBE") };
            request.filters[0].options.no_local = no_local;
            harness.send("client", Packet::Subscribe(request));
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
    harness.pass(Duration::from_secs(16));
    assert_snapshot!(harness.timeline());
}

#[test]
fn stalled_disk_closes_connections_whose_expiry_cannot_be_persisted() {
    let mut harness = Harness::new();
    harness.connect("short", durable("short", 20));
    harness.connect("long", durable("long", 100));
    harness.connect("for ever", durable("for ever", u32::MAX));
    harness.disk_is_fast = false;
    harness.pass(Duration::from_secs(60));
    harness.power_loss(Duration::from_secs(1));
    harness.disk_is_fast = true;
    harness.sync();
    harness.connect("short", durable("short", 20));
    harness.connect("long", durable("long", 100));
    harness.connect("for ever", durable("for ever", u32::MAX));
    assert_snapshot!(harness.timeline());
}

#[test]
fn assigned_client_identifiers_differ_after_a_restart() {
    let mut harness = Harness::new();
    let mut nameless = durable("", 600);
    nameless.clean_start = false;
    harness.connect("first", nameless.clone());
    harness.send("first", subscribe("private", QOS1));
    harness.power_loss(Duration::from_secs(1));
    harness.connect("second", nameless);
    assert_snapshot!(harness.timeline());
}

#[test]
fn queued_disconnect_discards_will_on_reconnect() {
    for returns_clean in [false, true] {
        let mut harness = Harness::new();
        harness.connect("watcher", clean("w"));
        harness.send("watcher", subscribe("#", QOS1));
        harness.connect("a", with_will(0, durable("a", 60)));
        harness.disk_is_fast = false;
        harness.send("a", subscribe("x", QOS1));
        harness.send("a", publish("t", "behind the SUBSCRIBE", QOS1, 8));
        harness.send("a", disconnect(ReasonCode::NORMAL_DISCONNECTION, None));
        let again = if returns_clean { starting_clean(durable("a", 60)) } else { durable("a", 60) };
        harness.connect("a again", again);
        harness.disk_is_fast = true;
        harness.sync();
        let timeline = harness.timeline();
        let received = |text: &str| {
            timeline.lines().filter(|line| line.starts_with("watcher <") && line.contains(text)).count()
        };
        assert_eq!((received("PUBLISH will"), received("behind the SUBSCRIBE")), (0, 1), "{timeline}");
        assert!(timeline.contains("a again < CONNACK 0x00"), "{timeline}");
        harness.check();
    }
}
