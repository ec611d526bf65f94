//! A bridge against a scripted remote broker. The simulator covers bridges between two sites.

mod blocked;
mod copies;
mod origin_times;
mod qos0;
mod reconfigure;
mod retained;
mod state;

use broker_core::auth::Action;
use broker_core::codec::dialect;
use broker_core::codec::packet::{Ack, ConnAck, SubAck, WillProperties};
use broker_core::internal::bridge::{BridgeConfig, BridgeProtocol, BridgeState, Rule, SocketEvent};
use bytestring::ByteString;
use proptest::collection::vec;
use proptest::prelude::{any, proptest};
use quorate_testbed::bridge::RemoteBrokerEnd;
use quorate_testbed::prelude::*;

fn rule(filter: &str, source: &str, target: &str) -> Rule {
    Rule::new(filter, QOS2, source, target).expect("a valid rule")
}

fn config() -> BridgeConfig {
    BridgeConfig {
        outgoing: vec![rule("out/#", "", "site/")],
        incoming: vec![rule("in/#", "site/", "")],
        ..BridgeConfig::new("central".to_owned(), vec!["first".to_owned(), "second".to_owned()])
    }
}

/// Starts the nodes, and connects a client.
fn start(shape: ClusterSize, bridge: BridgeConfig) -> (Testbed, ConnId) {
    let mut bed = Testbed::with(shape, |config| config.bridges.push(bridge));
    let client = bed.connect("client", false);
    (bed, client)
}

fn outgoing_only() -> BridgeConfig {
    BridgeConfig { incoming: Vec::new(), ..config() }
}

fn connack(session_present: bool) -> ConnAck {
    ConnAck::new(session_present, ReasonCode::Success)
}

fn suback(number: u16, reason: ReasonCode) -> Packet {
    Packet::SubAck(SubAck { id: id(number), properties: Default::default(), reasons: vec![reason] })
}

fn publishes(bed: &mut Testbed, remote: RemoteBrokerEnd) -> Vec<Publish> {
    let packets = bed.remote_receive(remote).into_iter();
    packets
        .filter_map(|packet| if let Packet::Publish(publish) = packet { Some(publish) } else { None })
        .collect()
}

fn remote_payloads(bed: &mut Testbed, remote: RemoteBrokerEnd) -> Vec<String> {
    payloads(&publishes(bed, remote))
}

fn answer(publish: &Publish, reason: ReasonCode) -> Ack {
    Ack::new(publish.id.expect("QoS 1 or 2"), reason)
}

fn queued(bed: &Testbed) -> u64 {
    bed.bridge_statuses().iter().map(|status| status.queued_messages).sum()
}

#[test]
fn another_node_continues_the_open_exchanges() {
    let (mut bed, client) = start(THREE, config());
    ["received", "in flight"].into_iter().for_each(|text| bed.publish_qos2(client, message("out/a", text)));
    let first = bed.accept(connack(false));
    let sent = publishes(&mut bed, first);
    assert_eq!(sent[0].topic, "site/out/a");
    bed.remote_send(first, &Packet::PubRec(answer(&sent[0], ReasonCode::Success)));
    let release = Packet::PubRel(answer(&sent[0], ReasonCode::Success));
    assert!(bed.remote_receive(first).contains(&release));

    bed.kill(first.node);
    let second = bed.accept(connack(true));
    bed.advance(Duration::from_secs(3));
    assert_eq!(
        bed.remote_receive(second)[1..],
        [release, Packet::Publish(Publish { dup: true, ..sent[1].clone() })]
    );
}

#[test]
fn a_superseded_node_forwards_nothing() {
    let (mut bed, client) = start(THREE, config());
    bed.publish_qos2(client, message("out/a", "once"));
    let (stale, _) = bed.await_dial();
    bed.while_suspended(stale.node, |bed| {
        let current = bed.accept(connack(true));
        bed.advance(Duration::from_secs(2));
        assert_eq!(remote_payloads(bed, current), ["once"]);
    });
    assert!(bed.is_remote_open(stale));
    bed.remote_send(stale, &Packet::ConnAck(connack(true)));
    assert_eq!(bed.remote_receive(stale), []);
}

#[test]
fn any_member_with_the_configuration_runs_the_bridge() {
    for configured in 1..=3 {
        let mut bed = Testbed::stopped(Config::new(THREE));
        for node in 1..=3 {
            bed.config.bridges = (node == configured).then(config).into_iter().collect();
            bed.start(node);
        }
        assert_eq!(bed.await_dial().0.node, configured);
    }
}

#[test]
fn a_reused_incoming_identifier_is_a_duplicate_only_in_a_retransmission() {
    for shape in [SINGLE, THREE] {
        let (mut bed, _) = start(shape, config());
        bed.add_absent_subscriber("logger", "in/#");
        for (is_present, dup, text) in [
            (false, false, "first"),
            (true, true, "retransmission"),
            (false, true, "new session"),
            (true, false, "rolled back"),
        ] {
            let remote = bed.accept(connack(is_present));
            bed.remote_send(remote, &with_qos(Publish { dup, ..message("site/in/a", text) }, QOS2, 1));
            assert!(matches!(bed.remote_receive(remote)[..], [Packet::Subscribe(_), Packet::PubRec(_)]));
            bed.remote_close(remote);
        }
        assert_eq!(bed.payloads_of("logger"), ["first", "new session", "rolled back"]);
    }
}

#[test]
fn only_a_permanent_refusal_drops_a_message() {
    let (mut bed, client) = start(SINGLE, config());
    bed.publish(client, message("out/a\n", "malformed for mosquitto"));
    ["forbidden", "postponed"].into_iter().for_each(|text| bed.publish(client, message("out/a", text)));
    let remote = bed.accept(connack(false));
    let sent = publishes(&mut bed, remote);
    bed.remote_send(remote, &Packet::PubAck(answer(&sent[0], ReasonCode::NotAuthorized)));
    bed.remote_send(remote, &Packet::PubAck(answer(&sent[1], ReasonCode::QuotaExceeded)));
    bed.publish(client, message("out/a", "later"));
    bed.remote_send(remote, &publish("site/in/a", "the other direction continues", QOS2, 1));
    assert!(matches!(bed.remote_receive(remote)[..], [Packet::PubRec(_)]));
    let status = &bed.bridge_statuses()[0];
    assert_eq!((status.state, status.counters.dropped), (BridgeState::Degraded, 2));

    let remote = bed.accept(connack(true));
    assert_eq!(remote_payloads(&mut bed, remote), ["postponed", "later"]);
}

#[test]
fn the_limits_in_connack_are_respected() {
    let (mut bed, client) = start(SINGLE, config());
    bed.publish_qos2(client, message("out/a", &"large".repeat(100)));
    bed.publish_qos2(client, message("out/a", "downgraded"));
    bed.publish(client, retained("out/a", "retained"));
    let mut limited = connack(false);
    limited.properties.qos_max = Some(QOS1);
    limited.properties.retain_available = Some(false);
    limited.properties.receive_max = 1.try_into().ok();
    limited.properties.packet_bytes_max = 100.try_into().ok();
    let remote = bed.accept(limited);
    for expected in ["downgraded", "retained"] {
        let [Packet::Publish(sent)] = &bed.remote_receive(remote)[usize::from(expected == "downgraded")..]
        else {
            panic!("expected only {expected}");
        };
        assert_eq!((&*payload(sent), sent.qos, sent.retain), (expected, QOS1, false));
        bed.remote_send(remote, &Packet::PubAck(answer(sent, ReasonCode::Success)));
    }
    assert_eq!(bed.remote_receive(remote), []);
    assert_eq!((queued(&bed), bed.bridge_statuses()[0].counters.dropped), (0, 1));
}

#[test]
fn reconnects_do_not_accumulate_open_exchanges_at_the_remote_broker() {
    let (mut bed, client) = start(THREE, BridgeConfig { protocol: BridgeProtocol::V311, ..config() });
    let mut open = std::collections::BTreeSet::new();
    for topic in 0..8 {
        (0..6).for_each(|_| bed.publish_qos2(client, message(&format!("out/{topic}"), "unanswered")));
        let remote = bed.accept(connack(true));
        open.extend(publishes(&mut bed, remote).iter().map(|publish| publish.id));
        bed.remote_close(remote);
        bed.advance(Duration::from_secs(1));
    }
    assert_eq!(open.len(), 6);
}

#[test]
fn addresses_are_tried_in_turn_and_a_silent_connection_is_replaced() {
    let (mut bed, _) = start(SINGLE, config());
    for expected in [0, 1, 0] {
        assert_eq!(bed.accept(ConnAck::new(false, ReasonCode::BadUserNameOrPassword)).address, expected);
    }
    assert!(bed.bridge_statuses()[0].error.as_ref().is_some_and(|error| error.contains("`password_file`")));
    let remote = bed.accept(connack(false));
    bed.advance(Duration::from_secs(44));
    assert!(bed.is_remote_open(remote));
    assert_eq!((remote.address, bed.await_dial().0.address), (1, 0));
}

#[test]
fn a_refused_bridge_flag_is_omitted() {
    let (mut bed, _) = start(SINGLE, BridgeConfig { protocol: BridgeProtocol::V31, ..config() });
    for is_bridge in [true, false] {
        let (remote, connect) = bed.await_dial();
        assert_eq!((dialect(&connect).level, dialect(&connect).is_bridge), (3, is_bridge));
        bed.remote_send(
            remote,
            &Packet::ConnAck(ConnAck::new(false, ReasonCode::UnsupportedProtocolVersion)),
        );
    }
}

#[test]
fn a_refused_subscription_is_reported_and_repeated() {
    let (mut bed, _) = start(SINGLE, config());
    let remote = bed.accept(connack(false));
    for (reason, state) in [
        (ReasonCode::NotAuthorized, BridgeState::Degraded),
        (ReasonCode::GrantedQoS2, BridgeState::Connected),
    ] {
        let [Packet::Subscribe(request)] = &bed.remote_receive(remote)[..] else {
            panic!("expected SUBSCRIBE")
        };
        assert_eq!(request.filters[0].filter, "site/in/#");
        bed.remote_send(remote, &suback(request.id.get(), reason));
        assert_eq!(bed.bridge_statuses()[0].state, state);
        bed.advance(config().backoff_max);
    }
}

#[test]
fn only_the_latest_retained_qos0_message_waits() {
    let (mut bed, client) = start(SINGLE, config());
    for (text, retain) in [("old", true), ("new", true), ("volatile", false)] {
        bed.send(client, Packet::Publish(Publish { retain, ..message("out/a", text) }));
    }
    let remote = bed.accept(connack(false));
    assert_eq!(publishes(&mut bed, remote), [retained("site/out/a", "new")]);
}

#[test]
fn the_session_follows_the_configuration() {
    let (mut bed, _) = start(THREE, config());
    bed.config.bridges[0].outgoing = vec![rule("new/#", "", "")];
    bed.restart();
    let client = bed.connect("client", true);
    ["out/a", "out/b", "new/a"].into_iter().for_each(|topic| bed.publish(client, message(topic, "text")));
    assert_eq!(queued(&bed), 1);

    bed.config.bridges.clear();
    bed.restart();
    // Wait out the lease of the node that last ran the bridge. Each new shard leader restarts that lease.
    bed.advance(Duration::from_secs(30));
    assert!(bed.bridge_statuses().iter().any(|status| status.state == BridgeState::Stopped));
    assert_eq!(bed.try_connect(durable("$bridge/central")).reason, ReasonCode::ClientIdentifierNotValid);
    assert_eq!(queued(&bed), 1);
}

fn site(name: &str) -> (ByteString, ByteString) {
    ("quorate-site".into(), name.into())
}

fn other_bridge() -> Connect {
    let mut connect = durable("other bridge");
    connect.properties.user.push(site("third"));
    connect
}

#[test]
fn only_a_bridge_can_keep_a_message_off_a_bridge() {
    let (mut bed, client) = start(SINGLE, config());
    let mut quorate = connack(false);
    quorate.properties.user.push(site("remote"));
    let remote = bed.accept(quorate);
    let mut marked = message("out/a", "published");
    marked.properties.user.push(site("remote"));
    bed.publish(client, marked);
    let properties = WillProperties { user: vec![site("remote")], ..WillProperties::default() };
    let dying =
        bed.connect_with(with_will(Will { properties, ..will("out/a", "will", 0) }, durable("dying")));
    bed.drop_connection(dying);
    assert_eq!(remote_payloads(&mut bed, remote), ["published", "will"]);

    bed.permissions = denying(Action::Publish, &["$bridge"]);
    assert_eq!(bed.try_connect(other_bridge()).reason, ReasonCode::NotAuthorized);
}

#[test]
fn a_message_does_not_return_to_a_site_and_clients_see_no_sites() {
    let (mut bed, _) = start(SINGLE, config());
    bed.add_absent_subscriber("logger", "in/#");
    let client = bed.connect_with(other_bridge());
    let mut quorate = connack(false);
    quorate.properties.user.push(site("remote"));
    let remote = bed.accept(quorate);
    for origin in ["remote", "third"] {
        let mut publish = message("out/a", origin);
        publish.properties.user.push(site(origin));
        bed.publish(client, publish);
    }
    let [sent] = &publishes(&mut bed, remote)[..] else { panic!("expected one message") };
    assert_eq!((&*payload(sent), sent.properties.user.len()), ("third", 2));
    assert_eq!(bed.bridge_statuses()[0].counters.looped, 1);

    bed.remote_send(remote, &Packet::Publish(Publish { topic: "site/in/a".into(), ..sent.clone() }));
    bed.remote_send(remote, &publish("site/in/a", "new", QOS2, 1));
    let logger = bed.connect("logger", true);
    let [received] = &bed.drain(logger)[..] else { panic!("expected one message") };
    assert_eq!((&*payload(received), received.properties.user.len()), ("new", 0));
}

#[test]
fn invalid_packets_of_mosquitto_do_not_block_the_bridge() {
    let (mut bed, client) = start(SINGLE, config());
    bed.publish(client, message("out/a", "above message_size_limit"));
    let remote = bed.accept(connack(false));
    let refusal = answer(&publishes(&mut bed, remote)[0], ReasonCode::PacketTooLarge);
    bed.remote_send(remote, &Packet::PubAck(refusal));
    let wildcard_response_topic = b"\x32\x0a\0\x01a\0\x07\x04\x08\0\x01#";
    bed.socket_event(remote, SocketEvent::Received(wildcard_response_topic[..].into()));
    assert_eq!(bed.remote_receive(remote), [Packet::PubAck(ack(7))]);
    assert_eq!((queued(&bed), bed.bridge_statuses()[0].counters.dropped), (0, 2));
}

#[test]
fn a_slow_upload_is_no_timeout() {
    let (mut bed, client) = start(SINGLE, config());
    bed.publish(client, message("out/a", &"large".repeat(10_000)));
    let remote = bed.accept(connack(false));
    for _ in 0..4 {
        bed.advance(Duration::from_secs(30));
        bed.socket_event(remote, SocketEvent::Sent(10_000));
    }
    assert!(bed.is_remote_open(remote));
}

#[test]
fn mqtt_3_repeats_only_subscriptions_that_may_be_missing() {
    let (mut bed, _) = start(
        SINGLE,
        BridgeConfig { protocol: BridgeProtocol::V311, addresses: vec!["only".to_owned()], ..config() },
    );
    for (loses_connack, is_present, expected) in
        [(false, true, 1), (false, true, 0), (false, false, 1), (true, true, 1)]
    {
        if loses_connack {
            let (remote, _) = bed.await_dial();
            bed.remote_close(remote);
        }
        let remote = bed.accept(connack(is_present));
        assert_eq!(bed.remote_receive(remote).len(), expected);
        bed.remote_send(remote, &suback(1, ReasonCode::GrantedQoS2));
        bed.remote_close(remote);
    }
}

proptest! {
    #[test]
    fn arbitrary_packets_from_the_remote_broker_lose_no_message(frames in vec((any::<u8>(), vec(0..6u8, 0..8)), 1..6)) {
        let (mut bed, client) = start(SINGLE, config());
        bed.publish(client, message("out/a", "kept"));
        let remote = bed.accept(connack(false));
        for (first, body) in frames {
            bed.socket_event(remote, SocketEvent::Received([&[first, body.len() as u8], &body[..]].concat().into()));
        }
        bed.remote_close(remote);
        let remote = bed.accept(connack(true));
        assert_eq!(remote_payloads(&mut bed, remote), ["kept"]);
    }
}
