//! Shared subscriptions across the nodes of the `routes` architecture.

use crate::testbed::{THREE, Testbed, ack, durable, id, message, payload};
use broker_core::auth::{Action, Permissions, Rule};
use broker_core::codec::packet::{Connect, Publish, QoS, Unsubscribe, Will};
use broker_core::codec::{Packet, ReasonCode, Version};
use broker_core::event::Event;
use broker_core::ids::ConnId;
use broker_core::time::Duration;
use broker_core::{Federation, Forward, RoutingPolicy, TopicFilter, TopicName};
use bytes::Bytes;

const GROUP: &str = "$share/g/jobs/+";
const TOPIC: &str = "jobs/a";
const ALL_QOS: [QoS; 3] = [QoS::AtMostOnce, QoS::AtLeastOnce, QoS::ExactlyOnce];

fn stopped(policy: RoutingPolicy, forward: Forward) -> Testbed {
    let mut bed = Testbed::stopped(THREE);
    bed.federation = Some(Federation { policy, forward, ..Federation::default() });
    bed
}

fn routes() -> Testbed {
    stopped(RoutingPolicy::Routes, Forward::Durable).started()
}

fn connect(bed: &mut Testbed, node: u32, client_id: &str) -> ConnId {
    let (conn, reason, _) = bed.connect_at(node, durable(client_id));
    assert_eq!(reason, ReasonCode::Success);
    conn
}

fn subscriber(bed: &mut Testbed, node: u32, client_id: &str, filter: &str) -> ConnId {
    let conn = connect(bed, node, client_id);
    bed.subscribe(conn, filter);
    conn
}

fn member(bed: &mut Testbed, node: u32) -> ConnId {
    subscriber(bed, node, &format!("m{node}"), GROUP)
}

/// Publishes the numbers below `count`.
fn publish(bed: &mut Testbed, conn: ConnId, count: usize, qos: QoS, retain: bool) {
    for number in 0..count {
        let packet = Publish { qos, retain, ..message(TOPIC, &number.to_string()) };
        match qos {
            QoS::AtMostOnce => bed.send(conn, Packet::Publish(packet)),
            QoS::AtLeastOnce => bed.publish(conn, packet),
            QoS::ExactlyOnce => {
                bed.send(conn, Packet::Publish(Publish { id: Some(id(1)), ..packet }));
                assert!(matches!(bed.next(conn), Some(Packet::PubRec(_))));
                bed.send(conn, Packet::PubRel(ack(id(1))));
                assert!(matches!(bed.next(conn), Some(Packet::PubComp(_))));
            }
        }
    }
}

/// The number of messages that each client receives. Asserts that none is repeated or has a property.
#[track_caller]
fn shares<const N: usize>(bed: &mut Testbed, conns: [ConnId; N]) -> [usize; N] {
    let received = conns.map(|conn| bed.drain(conn));
    let mut numbers: Vec<usize> =
        received.iter().flatten().map(|packet| payload(packet).parse().expect("a number")).collect();
    numbers.sort_unstable();
    assert_eq!(numbers, Vec::from_iter(0..numbers.len()));
    assert!(received.iter().flatten().all(|packet| packet.properties == Default::default()));
    assert!(!bed.events.iter().any(|event| matches!(event, Event::PeerFrameRefused { .. })));
    bed.check();
    received.map(|packets| packets.len())
}

#[test]
fn overlapping_groups_and_subscribers_each_get_a_message_once() {
    for forward in [Forward::Durable, Forward::Memory] {
        let bed = &mut stopped(RoutingPolicy::Routes, forward).started();
        let first = [member(bed, 1), subscriber(bed, 1, "n1", GROUP), member(bed, 2), member(bed, 3)];
        let second = [2, 3].map(|node| subscriber(bed, node, &format!("o{node}"), "$share/ä, 1/#"));
        let plain = ["jobs/+", "#"].map(|filter| subscriber(bed, 2, filter, filter));
        let publisher = connect(bed, 1, "p");
        for (qos, retain) in ALL_QOS.into_iter().flat_map(|qos| [(qos, false), (qos, true)]) {
            publish(bed, publisher, 30, qos, retain);
            assert_eq!(shares(bed, first), [5, 5, 10, 10], "{forward:?} {qos:?} {retain}");
            assert_eq!(shares(bed, second), [15, 15]);
            assert_eq!(plain.map(|conn| shares(bed, [conn])), [[30]; 2]);
        }
        for node in 1..=3 {
            let late = subscriber(bed, node, &format!("late{node}"), TOPIC);
            assert_eq!(bed.drain(late).iter().map(payload).collect::<Vec<_>>(), ["29"]);
        }
    }
}

#[test]
fn flooding_and_tree_deliver_once_per_node() {
    for policy in [RoutingPolicy::Flooding, RoutingPolicy::Tree] {
        let bed = &mut stopped(policy, Forward::Durable).started();
        let (members, publisher) = ([1, 2, 3].map(|node| member(bed, node)), connect(bed, 1, "p"));
        publish(bed, publisher, 3, QoS::AtLeastOnce, false);
        assert_eq!(members.map(|conn| shares(bed, [conn])), [[3]; 3]);
    }
}

#[test]
fn a_will_goes_to_one_member() {
    let bed = &mut routes();
    let members = [1, 2, 3].map(|node| member(bed, node));
    for number in 0..3 {
        let will = Will {
            topic: TopicName::parse(TOPIC.into()).expect("valid"),
            payload: number.to_string().into(),
            qos: QoS::AtLeastOnce,
            retain: true,
            properties: Default::default(),
        };
        let (conn, ..) = bed.connect_at(1, Connect { will: Some(will), ..durable("p") });
        bed.hang_up(conn);
    }
    assert_eq!(shares(bed, members), [1, 1, 1]);
}

#[test]
fn connected_members_and_reachable_nodes_are_preferred() {
    let bed = &mut routes();
    let ([one, two, three], publisher) = ([1, 2, 3].map(|node| member(bed, node)), connect(bed, 1, "p"));
    bed.hang_up(one);
    bed.hang_up(two);
    publish(bed, publisher, 6, QoS::AtLeastOnce, false);
    assert_eq!(shares(bed, [three]), [6]);
    bed.kill(3);
    publish(bed, publisher, 6, QoS::AtLeastOnce, false);
    let resumed = [connect(bed, 1, "m1"), connect(bed, 2, "m2")];
    assert_eq!(shares(bed, resumed), [3, 3]);
}

#[test]
fn resends_after_a_restart_reach_one_member() {
    for (snapshot_log_bytes, delayed) in [(1, (1, 2)), (1 << 20, (1, 2)), (1, (2, 1)), (1 << 20, (2, 1))] {
        let mut bed = stopped(RoutingPolicy::Routes, Forward::Durable);
        bed.snapshot_log_bytes = snapshot_log_bytes;
        let bed = &mut bed.started();
        let (_, publisher) = ([1, 2, 3].map(|node| member(bed, node)), connect(bed, 1, "p"));
        bed.delayed = Some(delayed);
        publish(bed, publisher, 30, QoS::ExactlyOnce, false);
        bed.delayed = None;
        bed.restart();
        let members = [1, 2, 3].map(|node| connect(bed, node, &format!("m{node}")));
        // A node whose member is disconnected may pass its share on.
        assert_eq!(shares(bed, members).iter().sum::<usize>(), 30);
        let publisher = connect(bed, 1, "p");
        publish(bed, publisher, 30, QoS::AtLeastOnce, false);
        assert_eq!(shares(bed, members), [10, 10, 10]);
    }
}

#[test]
fn messages_in_transit_are_passed_on_when_the_member_leaves() {
    for qos in ALL_QOS {
        let bed = &mut routes();
        let (members, publisher) = ([1, 2].map(|node| member(bed, node)), connect(bed, 1, "p"));
        bed.delayed = Some((1, 2));
        publish(bed, publisher, 6, qos, false);
        let request = Unsubscribe { id: id(1), user: Default::default(), filters: vec![GROUP.into()] };
        bed.send(members[1], Packet::Unsubscribe(request));
        assert!(matches!(bed.next(members[1]), Some(Packet::UnsubAck(_))));
        bed.delayed = None;
        assert_eq!(shares(bed, members), [6, 0]);
    }
}

#[test]
fn messages_in_transit_follow_a_migrating_member() {
    for qos in ALL_QOS {
        let bed = &mut routes();
        let (_, publisher) = (member(bed, 2), connect(bed, 1, "p"));
        bed.delayed = Some((1, 2));
        publish(bed, publisher, 6, qos, false);
        let moved = connect(bed, 3, "m2");
        bed.delayed = None;
        assert_eq!(shares(bed, [moved]), [6]);
    }
}

#[test]
fn the_queue_of_an_ended_session_goes_to_another_node() {
    let bed = &mut routes();
    let ([_, other], publisher) = ([2, 3].map(|node| member(bed, node)), connect(bed, 1, "p"));
    publish(bed, publisher, 6, QoS::AtLeastOnce, false);
    bed.connect_at(2, Connect::new(Version::V5, "m2"));
    assert_eq!(shares(bed, [other]), [6]);
}

#[test]
fn a_message_finds_the_only_reader_and_is_dropped_once_without_one() {
    let bed = &mut routes();
    let filter = TopicFilter::parse(&TOPIC.into()).expect("valid");
    bed.permissions.rules.push(Rule { allow: false, action: Action::Subscribe, filter });
    let (denied, publisher) = ([1, 2, 3].map(|node| member(bed, node)), connect(bed, 1, "p"));
    publish(bed, publisher, 1, QoS::AtLeastOnce, false);
    assert_eq!(shares(bed, denied), [0; 3]);
    assert_eq!(bed.events.iter().filter(|event| matches!(event, Event::Dropped { .. })).count(), 1);
    bed.permissions = Permissions::all();
    let reader = subscriber(bed, 3, "reader", GROUP);
    for qos in ALL_QOS {
        publish(bed, publisher, 6, qos, false);
        assert_eq!(shares(bed, [reader]), [6]);
    }
}

#[test]
fn a_client_cannot_name_an_audience() {
    let bed = &mut routes();
    let (member, publisher) = (member(bed, 2), connect(bed, 1, "p"));
    let mut packet = message(TOPIC, "0");
    packet.properties.subscription_ids = format!("\u{2} {GROUP}").chars().map(u32::from).collect();
    bed.send(publisher, Packet::Publish(packet));
    let answer = bed.next(publisher);
    assert!(matches!(answer, Some(Packet::Disconnect(it)) if it.reason == ReasonCode::ProtocolError));
    assert_eq!(shares(bed, [member]), [0]);
}

#[test]
fn the_largest_message_reaches_the_group_with_the_longest_name() {
    let bed = &mut routes();
    let name = "g".repeat(usize::from(bed.limits.topic_bytes_max) - "$share//#".len());
    let (member, publisher) = (subscriber(bed, 2, "m", &format!("$share/{name}/#")), connect(bed, 1, "p"));
    bed.publish(publisher, message("a", &"0".repeat(bed.limits.packet_bytes_max as usize - 10)));
    assert_eq!(shares(bed, [member]), [1]);
}

#[test]
fn the_longest_queue_filter_is_routed() {
    let bed = &mut routes();
    let topic = "a".repeat(usize::from(bed.limits.topic_bytes_max) - "$queue/".len());
    let (member, publisher) = (subscriber(bed, 2, "m", &format!("$queue/{topic}")), connect(bed, 1, "p"));
    bed.publish(publisher, message(&topic, "0"));
    assert_eq!(shares(bed, [member]), [1]);
}

/// Clears the feature bit of `Hello`, so that each node takes its peers for an older version.
fn as_released(frame: Bytes) -> Bytes {
    match frame[..] {
        [32, 0, counter, ..] => [&[32, 0, counter & 0x7f], &frame[12..]].concat().into(),
        [32, 12, ..] => panic!("an older peer cannot decode `Groups`"),
        _ => frame,
    }
}

#[test]
fn an_upgrade_keeps_queued_messages_and_ends_the_duplicates() {
    let mut bed = stopped(RoutingPolicy::Routes, Forward::Durable);
    bed.rewrite = as_released;
    let bed = &mut bed.started();
    let ([_, three], publisher) = ([2, 3].map(|node| member(bed, node)), connect(bed, 1, "p"));
    bed.delayed = Some((1, 2));
    publish(bed, publisher, 6, QoS::ExactlyOnce, true);
    assert_eq!(shares(bed, [three]), [6]);
    bed.advance(Duration::from_secs(5));

    (bed.delayed, bed.rewrite) = (None, |frame| frame);
    bed.restart();
    let (members, publisher) = ([connect(bed, 2, "m2"), connect(bed, 3, "m3")], connect(bed, 1, "p"));
    assert_eq!(shares(bed, members), [6, 0]);
    publish(bed, publisher, 6, QoS::ExactlyOnce, true);
    assert_eq!(shares(bed, members), [3, 3]);
}
