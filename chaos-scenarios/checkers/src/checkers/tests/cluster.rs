//! Tests the checkers whose rules differ in a cluster.

use crate::checkers::client::sessions::{SESSION_PRESENT_ACCURATE, SESSION_RESUMED};
use crate::checkers::client::subscriptions::UNSUBSCRIBE_STOPS;
use crate::checkers::client::takeover::FENCING;
use crate::checkers::delivery::{NO_ACKNOWLEDGED_LOSS, SUBACK_EFFECTIVE};
use crate::checkers::history_builder::{HistoryBuilder, QOS0, QOS1, QOS2};
use crate::checkers::liveness::CONVERGES_CHECKER;
use crate::checkers::qos2::QOS2_NO_DUPLICATE;
use crate::checkers::resend::FIRST_SEND_DUP0;
use broker_core::event::Event;
use broker_core::ids::{NodeId, ShardId};
use sim::history::{AckReasons, ClosedBy, ConnAck, Connect, DownReason, EventKind, Packet, Subscription};
use sim::scenario::FaultKind;

const ELSEWHERE: NodeId = NodeId(3);

/// Longer than nodes need to elect a leader.
const PEACE_MS: u64 = 8_000;
/// Longer than a shard needs to expire the lease of a silent gateway.
const LONG_PEACE_MS: u64 = 13_000;

fn leads_elsewhere(builder: &mut HistoryBuilder) {
    let event = Event::Leading { shard: ShardId(0), term: 2 };
    builder.push(EventKind::Broker { node: ELSEWHERE, event });
}

#[test]
fn what_was_acknowledged_is_owed_to_a_connected_client_whatever_other_node_is_down() {
    let mut builder = HistoryBuilder::of_cluster();
    let (alice, bob) = (builder.durable("alice"), builder.clean("bob"));
    builder.subscribes(bob, "t", QOS1);
    builder.push(EventKind::NodeDown { node: ELSEWHERE, why: DownReason::PowerLost });
    let lost = builder.says(alice, "t", QOS1);
    builder.push(EventKind::NodeUp { node: ELSEWHERE });
    builder.ends();
    assert_eq!(builder.violation(NO_ACKNOWLEDGED_LOSS).message, Some(lost));
}

#[test]
fn a_clean_session_ends_with_its_own_node() {
    let mut builder = HistoryBuilder::of_cluster();
    let (alice, bob) = (builder.durable("alice"), builder.clean("bob"));
    builder.subscribes(bob, "t", QOS1);
    builder.goes_down(DownReason::Killed, &[alice, bob]);
    builder.starts();
    builder.join(alice);
    builder.says(alice, "t", QOS1);
    builder.join(bob);
    builder.ends();
    builder.holds(&[NO_ACKNOWLEDGED_LOSS, SUBACK_EFFECTIVE]);
}

#[test]
fn qos_0_is_owed_while_nodes_are_left_in_peace() {
    for (peace_ms, expected) in [(1_000, false), (PEACE_MS, true)] {
        let mut builder = HistoryBuilder::of_cluster();
        let (alice, _) = builder.publisher_and_subscriber("t", QOS0);
        leads_elsewhere(&mut builder);
        builder.wait_ms(peace_ms);
        builder.says(alice, "t", QOS0);
        builder.ends();
        assert_eq!(builder.violates(SUBACK_EFFECTIVE), expected, "after {peace_ms} ms without faults");
    }
}

#[test]
fn a_takeover_may_be_news_to_a_shard_for_a_moment_and_no_longer() {
    for (wait_ms, found) in [(100, false), (PEACE_MS, true)] {
        let mut builder = HistoryBuilder::of_cluster();
        let (alice, bob) = builder.publisher_and_subscriber("t", QOS1);
        let old = builder.conn(bob);
        builder.join(bob);
        builder.wait_ms(wait_ms);
        let message = builder.says(alice, "t", QOS1);
        let copy = builder.copy(message, 4);
        builder.got_on(bob, old, Packet::Publish(copy));
        builder.closes_conn(bob, old, ClosedBy::Broker);
        builder.ends();
        assert_eq!(builder.violates(FENCING), found, "{wait_ms} ms after the takeover");
    }
}

#[test]
fn no_partition_excuses_serving_an_old_connection_beyond_the_lease() {
    let cut = FaultKind::PeerBlock { from: NodeId(1), to: ELSEWHERE };
    let pause = FaultKind::Pause { node: ELSEWHERE };
    for (kind, lasts_ms, found) in [(&cut, 10_400, false), (&cut, 10_600, true), (&pause, 10_600, false)] {
        let mut builder = HistoryBuilder::of_cluster();
        let (alice, bob) = builder.publisher_and_subscriber("t", QOS1);
        let old = builder.conn(bob);
        builder.join(bob);
        builder.fault(kind.clone(), lasts_ms);
        let message = builder.says(alice, "t", QOS1);
        let copy = builder.copy(message, 4);
        builder.got_on(bob, old, Packet::Publish(copy));
        builder.closes_conn(bob, old, ClosedBy::Broker);
        builder.ends();
        assert_eq!(builder.violates(FENCING), found, "after {lasts_ms} ms of {kind:?}");
    }
}

#[test]
fn an_old_connection_is_closed_within_the_lease() {
    for (lasts_ms, found) in [(10_400, false), (11_500, true)] {
        let mut builder = HistoryBuilder::of_cluster();
        let bob = builder.durable("bob");
        let old = builder.conn(bob);
        builder.join(bob);
        builder.fault(FaultKind::Isolate { node: NodeId(1) }, lasts_ms);
        builder.closes_conn(bob, old, ClosedBy::Broker);
        assert_eq!(builder.violates(FENCING), found, "closed after {lasts_ms} ms");
    }
}

#[test]
fn a_first_copy_with_dup_is_excused_until_the_shard_knows_of_the_connection() {
    for (wait_ms, found) in [(100, false), (PEACE_MS, true)] {
        let mut builder = HistoryBuilder::of_cluster();
        let (alice, bob) = builder.publisher_and_subscriber("t", QOS1);
        builder.reconnects(bob);
        builder.wait_ms(wait_ms);
        let message = builder.says(alice, "t", QOS1);
        let mut copy = builder.copy(message, 4);
        copy.dup = true;
        builder.takes_as(bob, copy);
        builder.ends();
        assert_eq!(builder.violates(FIRST_SEND_DUP0), found, "{wait_ms} ms after CONNACK");
    }
}

#[test]
fn a_connect_that_was_put_off_may_still_be_carried_out() {
    for (reason, found) in [(0x88, false), (0x87, true)] {
        let mut builder = HistoryBuilder::of_cluster();
        let alice = builder.durable("alice");
        builder.closes(alice, ClosedBy::Network);
        let clean = Connect { clean_start: true, ..builder.connect_of(alice) };
        builder.call(alice, clean);
        builder.got(alice, Packet::ConnAck(ConnAck::bare(reason)));
        builder.closes(alice, ClosedBy::Broker);
        let resume = builder.connect_of(alice);
        builder.join_as(alice, resume, false);
        builder.ends();
        assert_eq!(builder.violates(SESSION_RESUMED), found, "refused with {reason:#x}");
    }
}

#[test]
fn a_subscription_that_was_refused_for_want_of_time_may_have_been_in_force() {
    for (reason, found) in [(0x83, false), (0x87, true)] {
        let mut builder = HistoryBuilder::of_cluster();
        let (alice, bob) = (builder.durable("alice"), builder.durable("bob"));
        builder.asks(bob, Subscription::plain("t", QOS1), None);
        builder.got(bob, Packet::SubAck(AckReasons { id: 900, reasons: vec![reason] }));
        let message = builder.says(alice, "t", QOS1);
        builder.takes(bob, message, 4);
        builder.ends();
        assert_eq!(builder.violates(UNSUBSCRIBE_STOPS), found, "refused with {reason:#x}");
    }
}

#[test]
fn a_session_has_ended_everywhere_when_nodes_were_left_in_peace_for_long() {
    for (peace_ms, found) in [(PEACE_MS, false), (LONG_PEACE_MS, true)] {
        let mut builder = HistoryBuilder::of_cluster();
        let alice = builder.clean("alice");
        builder.fault(FaultKind::Isolate { node: ELSEWHERE }, 10);
        builder.closes(alice, ClosedBy::Client);
        builder.wait_ms(peace_ms);
        let resume = Connect { clean_start: false, ..builder.connect_of(alice) };
        builder.join_as(alice, resume, true);
        builder.ends();
        assert_eq!(builder.violates(SESSION_PRESENT_ACCURATE), found, "after {peace_ms} ms without faults");
    }
}

#[test]
fn every_node_that_went_down_has_to_come_back() {
    let mut builder = HistoryBuilder::of_cluster();
    builder.durable("alice");
    builder.push(EventKind::NodeDown { node: ELSEWHERE, why: DownReason::Killed });
    builder.push(EventKind::NodeDown { node: NodeId(2), why: DownReason::Killed });
    builder.push(EventKind::NodeUp { node: NodeId(2) });
    builder.ends();
    assert!(builder.violation(CONVERGES_CHECKER).what.contains("node 3"));
}

#[test]
fn exactly_once_is_exactly_once_on_any_number_of_nodes() {
    let mut builder = HistoryBuilder::of_cluster();
    let (alice, bob) = builder.publisher_and_subscriber("t", QOS2);
    let message = builder.publishes(alice, "t", QOS2, 7);
    builder.reconnects(alice);
    builder.republishes(alice, message);
    builder.acknowledged(alice, message);
    builder.takes(bob, message, 4);
    builder.takes(bob, message, 5);
    builder.ends();
    assert_eq!(builder.violation(QOS2_NO_DUPLICATE).message, Some(message));
}
