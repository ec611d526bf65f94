use crate::checkers::flow::{PACKET_ID_UNIQUE, RECEIVE_MAXIMUM};
use crate::checkers::history_builder::{HistoryBuilder, QOS1, QOS2};
use crate::checkers::memory::LIMITS_RESPECTED;
use sim::history::{Ack, ClosedBy, Packet, Subscription};

#[test]
fn an_identifier_used_for_two_messages_at_once_is_found() {
    let (mut builder, alice, bob) = HistoryBuilder::with_subscriber("t", QOS2);
    let [one, two, three] = [(); 3].map(|()| builder.says(alice, "t", QOS2));
    builder.takes(bob, one, 1);
    builder.hears(bob, two, 1);
    builder.holds(&[PACKET_ID_UNIQUE]);
    builder.sends(bob, Packet::PubRec(Ack::ok(1)));
    builder.hears(bob, three, 1);
    assert_eq!(builder.violation(PACKET_ID_UNIQUE).message, Some(three));
}

#[test]
fn an_identifier_in_flight_is_not_given_away_over_a_reconnect() {
    let (mut builder, alice, bob) = HistoryBuilder::with_subscriber("t", QOS2);
    let [one, two] = [(); 2].map(|()| builder.says(alice, "t", QOS1));
    builder.hears(bob, one, 1);
    builder.reconnects(bob);
    builder.hears(bob, two, 1);
    assert_eq!(builder.violation(PACKET_ID_UNIQUE).message, Some(two));
}

#[test]
fn more_in_flight_than_the_client_takes_is_found() {
    let mut builder = HistoryBuilder::new();
    let (alice, bob) = (builder.durable("alice"), builder.durable("bob"));
    builder.closes(bob, ClosedBy::Network);
    let narrow = sim::history::Connect { receive_max: 1, ..builder.connect_of(bob) };
    builder.join_as(bob, narrow, true);
    builder.subscribes(bob, "t", QOS2);
    let [one, two, three] = [(); 3].map(|()| builder.says(alice, "t", QOS1));
    builder.takes(bob, one, 1);
    builder.hears(bob, two, 2);
    builder.holds(&[RECEIVE_MAXIMUM]);
    builder.hears(bob, three, 3);
    assert_eq!(builder.violation(RECEIVE_MAXIMUM).message, Some(three));
}

#[test]
fn every_limit_that_a_client_can_see_is_held() {
    let mut builder = HistoryBuilder::new();
    builder.scenario.topology.nodes[0].limits.inflight_max = 1;
    let (alice, bob) = builder.publisher_and_subscriber("t", QOS2);
    let [one, two] = [(); 2].map(|()| builder.says(alice, "t", QOS1));
    builder.hears(bob, one, 1);
    builder.holds(&[LIMITS_RESPECTED]);
    builder.hears(bob, two, 2);
    assert_eq!(builder.violation(LIMITS_RESPECTED).client, Some(bob));

    let mut builder = HistoryBuilder::new();
    builder.scenario.topology.nodes[0].limits.subscriptions_max = 1;
    let bob = builder.durable("bob");
    builder.subscribes(bob, "t", QOS2);
    builder.holds(&[LIMITS_RESPECTED]);
    builder.subscribes_with(bob, Subscription::plain("u", QOS1), None);
    assert_eq!(builder.violation(LIMITS_RESPECTED).client, Some(bob));

    let mut builder = HistoryBuilder::new();
    builder.scenario.topology.nodes[0].limits.queue_messages_max = 1;
    let (alice, bob) = builder.publisher_and_subscriber("t", QOS2);
    builder.leaves(bob, 0);
    builder.wait_ms(2_000);
    let [one, two] = [(); 2].map(|()| builder.says(alice, "t", QOS1));
    builder.join(bob);
    builder.takes(bob, one, 1);
    builder.holds(&[LIMITS_RESPECTED]);
    builder.takes(bob, two, 2);
    assert_eq!(builder.violation(LIMITS_RESPECTED).client, Some(bob));

    let mut builder = HistoryBuilder::new();
    builder.scenario.topology.nodes[0].limits.connections_max = 1;
    let alice = builder.durable("alice");
    builder.holds(&[LIMITS_RESPECTED]);
    builder.durable("bob");
    builder.says(alice, "t", QOS1);
    builder.violation(LIMITS_RESPECTED);

    let mut builder = HistoryBuilder::new();
    let (alice, bob) = (builder.durable("alice"), builder.durable("bob"));
    builder.closes(bob, ClosedBy::Network);
    let small = sim::history::Connect { packet_bytes_max: Some(4), ..builder.connect_of(bob) };
    builder.join_as(bob, small, true);
    builder.subscribes(bob, "topic", QOS2);
    let large = builder.says(alice, "topic", QOS1);
    builder.hears(bob, large, 1);
    assert_eq!(builder.violation(LIMITS_RESPECTED).message, Some(large));
}
