//! Shared subscriptions across the nodes of the `routes` architecture.

use broker_core::auth::{Action, Permissions};
use broker_core::{Federation, ForwardPolicy, RoutingPolicy};
use bytes::Bytes;
use quorate_testbed::prelude::*;

const GROUP: &str = "$share/g/jobs/+";
const TOPIC: &str = "jobs/a";
const ALL_QOS: [QoS; 3] = [QOS0, QOS1, QOS2];

fn federated(policy: RoutingPolicy, forward: ForwardPolicy) -> Testbed {
    let federation = Some(Federation { policy, forward, ..Federation::default() });
    Testbed::with(THREE, |config| config.federation = federation)
}

fn routes() -> Testbed {
    federated(RoutingPolicy::Routes, ForwardPolicy::Durable)
}

fn connect(bed: &mut Testbed, node: u32, client_id: &str) -> ConnId {
    bed.connect_at(node, durable(client_id))
}

fn subscriber(bed: &mut Testbed, node: u32, client_id: &str, filter: &str) -> ConnId {
    bed.subscriber_at(node, durable(client_id), filter)
}

fn member(bed: &mut Testbed, node: u32) -> ConnId {
    subscriber(bed, node, &format!("m{node}"), GROUP)
}

/// Publishes the numbers below `count`.
fn publish(bed: &mut Testbed, conn: ConnId, count: usize, qos: QoS, retain: bool) {
    for number in 0..count {
        bed.publish_with(conn, Publish { retain, ..message(TOPIC, &number.to_string()) }, qos);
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
    assert!(!bed.has_event(|event| matches!(event, Event::PeerFrameRefused { .. })));
    bed.check();
    received.map(|packets| packets.len())
}

#[test]
fn overlapping_groups_and_subscribers_each_get_a_message_once() {
    for forward in [ForwardPolicy::Durable, ForwardPolicy::Memory] {
        let bed = &mut federated(RoutingPolicy::Routes, forward);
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
            assert_eq!(bed.drain_payloads(late), ["29"]);
        }
    }
}

#[test]
fn flooding_and_tree_deliver_once_per_node() {
    for policy in [RoutingPolicy::Flooding, RoutingPolicy::Tree] {
        let bed = &mut federated(policy, ForwardPolicy::Durable);
        let (members, publisher) = ([1, 2, 3].map(|node| member(bed, node)), connect(bed, 1, "p"));
        publish(bed, publisher, 3, QOS1, false);
        assert_eq!(members.map(|conn| shares(bed, [conn])), [[3]; 3]);
    }
}

#[test]
fn a_will_goes_to_one_member() {
    let bed = &mut routes();
    let members = [1, 2, 3].map(|node| member(bed, node));
    for number in 0..3 {
        let will = Will { retain: true, ..will(TOPIC, &number.to_string(), 0) };
        let conn = bed.connect_at(1, with_will(will, durable("p")));
        bed.drop_connection(conn);
    }
    assert_eq!(shares(bed, members), [1, 1, 1]);
}

#[test]
fn connected_members_and_reachable_nodes_are_preferred() {
    let bed = &mut routes();
    let ([one, two, three], publisher) = ([1, 2, 3].map(|node| member(bed, node)), connect(bed, 1, "p"));
    bed.drop_connection(one);
    bed.drop_connection(two);
    publish(bed, publisher, 6, QOS1, false);
    assert_eq!(shares(bed, [three]), [6]);
    bed.kill(3);
    publish(bed, publisher, 6, QOS1, false);
    let resumed = [connect(bed, 1, "m1"), connect(bed, 2, "m2")];
    assert_eq!(shares(bed, resumed), [3, 3]);
}

#[test]
fn resends_after_a_restart_reach_one_member() {
    for (snapshot_log_bytes, delayed) in [(1, (1, 2)), (1 << 20, (1, 2)), (1, (2, 1)), (1 << 20, (2, 1))] {
        let bed = &mut Testbed::with(THREE, |config| {
            config.federation = Some(Federation { policy: RoutingPolicy::Routes, ..Federation::default() });
            config.snapshot_log_bytes = snapshot_log_bytes;
        });
        let (_, publisher) = ([1, 2, 3].map(|node| member(bed, node)), connect(bed, 1, "p"));
        bed.network.delayed = Some(delayed);
        publish(bed, publisher, 30, QOS2, false);
        bed.network.delayed = None;
        bed.restart();
        let members = [1, 2, 3].map(|node| connect(bed, node, &format!("m{node}")));
        // A node may forward an offline group member's messages to another node, so check only the sum.
        assert_eq!(shares(bed, members).iter().sum::<usize>(), 30);
        let publisher = connect(bed, 1, "p");
        publish(bed, publisher, 30, QOS1, false);
        assert_eq!(shares(bed, members), [10, 10, 10]);
    }
}

#[test]
fn messages_in_transit_are_passed_on_when_the_member_leaves() {
    for qos in ALL_QOS {
        let bed = &mut routes();
        let (members, publisher) = ([1, 2].map(|node| member(bed, node)), connect(bed, 1, "p"));
        bed.network.delayed = Some((1, 2));
        publish(bed, publisher, 6, qos, false);
        bed.send(members[1], unsubscribe(GROUP));
        assert!(matches!(bed.next(members[1]), Some(Packet::UnsubAck(_))));
        bed.network.delayed = None;
        assert_eq!(shares(bed, members), [6, 0]);
    }
}

#[test]
fn messages_in_transit_follow_a_migrating_member() {
    for qos in ALL_QOS {
        let bed = &mut routes();
        let (_, publisher) = (member(bed, 2), connect(bed, 1, "p"));
        bed.network.delayed = Some((1, 2));
        publish(bed, publisher, 6, qos, false);
        let moved = connect(bed, 3, "m2");
        bed.network.delayed = None;
        assert_eq!(shares(bed, [moved]), [6]);
    }
}

#[test]
fn the_queue_of_an_ended_session_goes_to_another_node() {
    let bed = &mut routes();
    let ([_, other], publisher) = ([2, 3].map(|node| member(bed, node)), connect(bed, 1, "p"));
    publish(bed, publisher, 6, QOS1, false);
    bed.connect_at(2, clean("m2"));
    assert_eq!(shares(bed, [other]), [6]);
}

#[test]
fn a_message_finds_the_only_reader_and_is_dropped_once_without_one() {
    let bed = &mut routes();
    bed.permissions = denying(Action::Subscribe, &[TOPIC]);
    let (denied, publisher) = ([1, 2, 3].map(|node| member(bed, node)), connect(bed, 1, "p"));
    publish(bed, publisher, 1, QOS1, false);
    assert_eq!(shares(bed, denied), [0; 3]);
    assert_eq!(bed.count_events(|event| matches!(event, Event::Dropped { .. })), 1);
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
    let name = "g".repeat(usize::from(bed.config.limits.topic_bytes_max) - "$share//#".len());
    let (member, publisher) = (subscriber(bed, 2, "m", &format!("$share/{name}/#")), connect(bed, 1, "p"));
    bed.publish(publisher, message("a", &"0".repeat(bed.config.limits.packet_bytes_max as usize - 10)));
    assert_eq!(shares(bed, [member]), [1]);
}

#[test]
fn the_longest_queue_filter_is_routed() {
    let bed = &mut routes();
    let topic = "a".repeat(usize::from(bed.config.limits.topic_bytes_max) - "$queue/".len());
    let (member, publisher) = (subscriber(bed, 2, "m", &format!("$queue/{topic}")), connect(bed, 1, "p"));
    bed.publish(publisher, message(&topic, "0"));
    assert_eq!(shares(bed, [member]), [1]);
}

/// Clears the feature bit of `Hello`, so that each node takes its peers for a release of feature level 2.
fn without_features(frame: Bytes) -> Bytes {
    match frame[..] {
        [32, 0, counter, ..] => [&[32, 0, counter & 0x7f], &frame[12..]].concat().into(),
        _ => frame,
    }
}

#[test]
fn an_older_peer_is_refused_and_its_messages_wait_for_its_upgrade() {
    let bed = &mut routes();
    member(bed, 2);
    bed.advance(Duration::from_secs(5));
    bed.network.rewrite = Some(without_features);
    bed.restart();
    assert_eq!(bed.count_events(|event| matches!(event, Event::PeerProgramTooOld { .. })), 6);
    let (two, publisher) = (connect(bed, 2, "m2"), connect(bed, 1, "p"));
    publish(bed, publisher, 6, QOS2, true);
    assert_eq!(shares(bed, [two]), [0]);

    bed.network.rewrite = None;
    bed.restart();
    let two = connect(bed, 2, "m2");
    assert_eq!(shares(bed, [two]), [6]);
}
