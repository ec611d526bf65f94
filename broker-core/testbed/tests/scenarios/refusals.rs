//! Refused requests, and how each protocol version reports the refusal.

use super::harness::Harness;
use broker_core::Broker as _;
use broker_core::auth::{Action, ClientIdPolicy};
use broker_core::codec::PACKET_BYTES_MAX;
use broker_core::codec::packet::{PayloadFormat, WillProperties};
use bytes::Bytes;
use insta::assert_snapshot;
use quorate_testbed::prelude::*;

fn without_problem_information(mut connect: Connect) -> Connect {
    connect.properties.request_problem_information = Some(false);
    connect
}

fn subscribe_all(filters: &[&str]) -> Packet {
    Packet::Subscribe(subscription(filters, SubscriptionOptions { qos: QOS1, ..Default::default() }))
}

#[test]
fn subscribe_refuses_filters_individually() {
    let mut harness =
        Harness::with_limits(Limits { subscriptions_max: 2, topic_levels_max: 3, ..Limits::default() });
    harness.records_events = true;
    harness.bed.permissions = denying(Action::Subscribe, &["secret/#"]);
    for (name, connect) in [
        ("clean", clean("a")),
        ("durable", durable_for("b", 60)),
        ("silent", without_problem_information(clean("c"))),
        ("old", v3(clean("d"))),
    ] {
        harness.connect(name, connect);
        harness.send(
            name,
            subscribe_all(&["ok", "too/deep/by/far", "secret/1", "secret/#", "#", "one/too/many"]),
        );
    }
    harness.send("clean", publish("secret/2", "not seen by who asked for everything", QOS1, 7));
    harness.send("clean", publish("ok", "seen", QOS1, 8));
    assert_snapshot!(harness.timeline());
}

#[test]
fn shared_and_other_subscriptions_of_a_clean_session_share_one_quota() {
    for filters in [["$share/g/a", "b"], ["b", "$share/g/a"]] {
        let mut harness = Harness::with_limits(Limits { subscriptions_max: 1, ..Limits::default() });
        harness.records_events = true;
        harness.connect("clean", clean("a"));
        for filter in [filters[0], filters[0], filters[1]] {
            harness.send("clean", subscribe(filter, QOS1));
            harness.sync();
        }
        let timeline = harness.timeline();
        assert_eq!(timeline.matches("reaches subscriptions_max").count(), 1, "{timeline}");
    }
}

fn of_user(user: &'static str, mut connect: Connect) -> Connect {
    connect.user_name = Some(user.into());
    connect
}

#[test]
fn client_identifier_of_another_user_is_refused_in_each_version() {
    let mut harness = Harness::new();
    harness.records_events = true;
    harness.node().bind_client_ids(ClientIdPolicy::Prefixed(vec!["%u:".to_owned()]));
    harness.connect("alice", of_user("alice", durable_for("alice:1", 60)));
    harness.connect("bob", of_user("bob", clean("alice:1")));
    harness.connect("old bob", v3(of_user("bob", clean("alice:1"))));
    harness.connect("nobody", clean("alice:1"));
    harness.connect("bob leaves it to the broker", of_user("bob", clean("")));
    harness.drop_connection("bob leaves it to the broker");
    harness.node().bind_client_ids(ClientIdPolicy::UserName);
    harness.connect("bob takes what he gets", of_user("bob", clean("alice:1")));
    harness.drop_connection("bob takes what he gets");
    harness.connect("nobody again", clean("c"));
    assert!(harness.is_open("alice"));
    assert_snapshot!(harness.timeline());
}

#[test]
fn certificate_user_overrides_connect_user_name() {
    let mut harness = Harness::new();
    harness.node().bind_client_ids(ClientIdPolicy::Prefixed(vec!["%u:".to_owned()]));
    for (name, client_id, user) in
        [("own", "lamp:1", None), ("other", "alice:1", Some("alice")), ("named", "lamp:2", Some("alice"))]
    {
        let connect = Connect { user_name: user.map(Into::into), ..clean(client_id) };
        harness.open(name, connect.version);
        let conn = harness.conn(name);
        harness.node().prove_user(conn, "lamp");
        harness.send(name, Packet::Connect(Box::new(connect)));
    }
    assert!(harness.is_open("own") && harness.is_open("named") && !harness.is_open("other"));
}

#[test]
fn wide_subscription_delivers_only_authorized_topics() {
    let mut harness = Harness::new();
    harness.node().accept_wide_subscriptions(true);
    harness.connect("pub", clean("p"));
    harness.send("pub", retain("secret/kept", "no", QOS1, 1));
    harness.bed.permissions = denying(Action::Subscribe, &["secret/#"]);
    harness.connect_subscriber("sub", clean("s"), "#", QOS2);
    harness.send("sub", subscribe("secret/#", QOS2));
    harness.send("sub", subscribe("$share/group/secret/#", QOS2));
    for (qos, id) in [(QOS0, 0), (QOS1, 1), (QOS2, 2)] {
        harness.send("pub", publish("secret/1", "no", qos, id));
        harness.send("pub", publish("open", "yes", qos, id + 10 * u16::from(id > 0)));
    }
    assert_snapshot!(harness.timeline());
}

#[test]
fn permissions_of_connected_clients_can_be_revoked() {
    let mut harness = Harness::new();
    harness.connect("pub", clean("p"));
    for (name, client_id) in
        [("clean", clean("a")), ("durable", durable_for("b", 60)), ("gone", durable_for("c", 60))]
    {
        harness.connect_subscriber(name, client_id, "#", QOS1);
    }
    harness.send("pub", publish("secret/1", "yes", QOS0, 0));
    harness.bed.permissions = denying(Action::Subscribe, &["secret/#"]);
    harness.update_permissions(&["gone"]);
    harness.send("pub", publish("secret/1", "no", QOS0, 0));
    harness.send("pub", publish("secret/1", "no", QOS1, 1));
    harness.send("pub", publish("open", "yes", QOS1, 2));
    harness.bed.permissions = denying(Action::Publish, &["secret/#"]);
    harness.update_permissions(&[]);
    harness.send("pub", publish("secret/1", "no", QOS1, 3));
    assert_snapshot!(harness.timeline());
}

#[test]
fn unauthorized_publish_is_refused_in_each_version() {
    let mut harness = Harness::new();
    harness.records_events = true;
    harness.bed.permissions = denying(Action::Publish, &["t"]);
    harness.connect("new", clean("n"));
    harness.connect("old", v3(clean("o")));
    for name in ["new", "old"] {
        harness.send(name, publish("t", "0", QOS0, 0));
        harness.send(name, publish("t", "1", QOS1, 1));
        harness.send(name, publish("t", "2", QOS2, 2));
        harness.send(name, Packet::PubRel(ack(2)));
    }
    harness.send("new", publish("$SYS/x", "the broker's own", QOS1, 3));
    assert_snapshot!(harness.timeline());
}

#[test]
fn qos_2_resend_after_revocation_is_acknowledged_as_a_duplicate() {
    let mut harness = Harness::new();
    harness.connect_subscriber("sub", durable_for("s", 600), "#", QOS2);
    harness.connect("pub", durable_for("p", 600));
    harness.send("pub", publish("t", "taken", QOS2, 1));
    harness.drop_connection("pub");
    harness.bed.permissions = denying(Action::Publish, &["t"]);
    harness.connect("pub", durable_for("p", 600));
    harness.send("pub", publish("t", "taken", QOS2, 1));
    harness.send("pub", publish("t", "refused", QOS2, 2));
    harness.send("pub", Packet::PubRel(ack(1)));
    harness.send("pub", publish("u", "a new one with its identifier", QOS2, 1));
    assert_snapshot!(harness.timeline());
}

#[test]
fn retained_message_is_refused_when_the_store_is_full() {
    let mut harness = Harness::with_limits(Limits { retained_messages_max: 1, ..Limits::default() });
    harness.records_events = true;
    harness.connect("pub", clean("p"));
    harness.connect("old", v3(clean("o")));
    harness.send("pub", retain("r/1", "kept", QOS1, 1));
    harness.send("pub", retain("r/2", "refused", QOS1, 2));
    harness.send("pub", retain("r/3", "dropped", QOS0, 0));
    harness.send("old", retain("r/4", "acknowledged, as 3.1.1 has no other answer", QOS1, 4));
    harness.send("pub", retain("r/1", "replaced", QOS1, 5));
    assert_snapshot!(harness.timeline());
}

#[test]
fn connect_with_an_unauthorized_will_is_refused() {
    let mut harness = Harness::new();
    harness.bed.permissions = denying(Action::Publish, &["secret"]);
    let with_text_will = |topic, payload: &'static [u8]| {
        let properties = WillProperties { payload_format: Some(PayloadFormat::Utf8), ..Default::default() };
        with_will(Will { payload: payload.into(), properties, ..will(topic, "", 0) }, clean("c"))
    };
    harness.connect("right", with_text_will("secret", b"x"));
    harness.connect("system", with_text_will("$SYS/x", b"x"));
    harness.connect("format", with_text_will("t", b"\xFF"));
    harness.connect("good", with_text_will("t", b"x"));
    assert_snapshot!(harness.timeline());
}

#[test]
fn maximum_packet_size_is_enforced_to_the_byte() {
    let mut harness = Harness::new();
    harness.records_events = true;
    harness.connect("pub", clean("p"));
    // A QoS 0 PUBLISH takes 2 bytes of fixed header, 3 of topic and 1 of property length, plus the
    // payload.
    let mut connect = with_packet_size_max(40, clean("s"));
    connect.properties.topic_alias_max = Some(5);
    harness.connect_subscriber("sub", connect, "#", QOS0);
    harness.timeline();
    harness.send("pub", publish("a", "34 bytes leave no room for alias..", QOS0, 0));
    harness.send("pub", publish("a", "35 bytes are one byte more than fit", QOS0, 0));
    harness.send("pub", publish("a", "31 bytes leave room for alias..", QOS0, 0));
    harness.send("pub", publish("a", "an alias saves one byte: 32 fit.", QOS0, 0));
    assert_snapshot!(harness.timeline());
}

#[test]
fn message_that_fits_only_without_its_established_alias_is_delivered() {
    let mut harness = Harness::new();
    harness.connect("pub", clean("p"));
    let mut connect = with_packet_size_max(40, clean("s"));
    connect.properties.topic_alias_max = Some(5);
    harness.connect_subscriber("sub", connect, "#", QOS0);
    harness.send("pub", publish("a", "introduces the alias", QOS0, 0));
    harness.send("pub", publish("a", "34 bytes leave no room for alias..", QOS0, 0));
    let timeline = harness.timeline();
    assert!(timeline.contains("sub < PUBLISH a=introduces the alias q0 alias=1"), "{timeline}");
    assert!(timeline.contains("sub < PUBLISH a=34 bytes leave no room for alias.. q0"), "{timeline}");
}

#[test]
fn client_is_closed_if_a_response_exceeds_its_maximum_packet_size() {
    let mut harness = Harness::with_limits(Limits { topic_levels_max: 2, ..Limits::default() });
    harness.connect("connack", with_packet_size_max(10, clean("a")));
    harness.connect("suback", with_packet_size_max(24, clean("b")));
    harness.send("suback", subscribe_all(&["a/b/c", "b", "c", "d", "e", "f", "g", "h"]));

    harness.send("suback", subscribe_all(&["x"; 25]));
    assert_snapshot!(harness.timeline());
}

#[test]
fn an_alias_of_a_topic_that_is_too_deep_is_not_kept() {
    let mut harness = Harness::with_limits(Limits { topic_levels_max: 2, ..Limits::default() });
    harness.records_events = true;
    harness.connect("pub", clean("p"));
    harness.send("pub", aliased("a/b", QOS1, 1));
    harness.send("pub", aliased("", QOS1, 2));
    harness.send("pub", aliased("a/b/c", QOS1, 3));
    harness.send("pub", aliased("", QOS1, 4));
    assert_snapshot!(harness.timeline());
}

#[test]
fn message_is_dropped_if_its_expanded_alias_exceeds_the_protocol_maximum() {
    let limits = Limits {
        packet_bytes_max: PACKET_BYTES_MAX,
        outbox_bytes_max: 2 * PACKET_BYTES_MAX,
        ..Limits::default()
    };
    let mut harness = Harness::with_limits(limits);
    harness.connect("pub", clean("p"));
    harness.connect_subscriber("sub", clean("s"), "#", QOS0);
    harness.send("pub", aliased("a/long/topic", QOS0, 0));
    // The largest possible packet: an empty topic, a 3-byte alias property, and payload for the
    // rest. The payload's memory pages are never touched.
    let mut largest = vec![0; PACKET_BYTES_MAX as usize];
    largest[..11].copy_from_slice(b"\x30\xFF\xFF\xFF\x7F\0\0\x03\x23\0\x01");
    harness.send_bytes("pub", Bytes::from(largest));
    harness.send("pub", publish("b", "both clients go on", QOS0, 0));
    assert_snapshot!(harness.timeline());
}
