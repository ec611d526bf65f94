use crate::checkers::client::subscriptions::{OVERLAPPING_SUBSCRIPTIONS, UNSUBSCRIBE_STOPS};
use crate::checkers::delivery::{NO_ACKNOWLEDGED_LOSS, SUBACK_EFFECTIVE};
use crate::checkers::history_builder::{HistoryBuilder, QOS0, QOS1, QOS2};
use sim::history::{AckReasons, Packet, Publish, Subscribe, Subscription};

#[test]
fn what_is_sent_after_unsuback_is_found_and_what_was_sent_before_is_not() {
    let (mut builder, alice, bob) = HistoryBuilder::with_subscriber("t", QOS1);
    let before = builder.says(alice, "t", QOS1);
    builder.unsubscribes(bob, "t");
    builder.takes(bob, before, 1);
    builder.holds(&[UNSUBSCRIBE_STOPS]);
    let after = builder.says(alice, "t", QOS1);
    builder.takes(bob, after, 2);
    assert_eq!(builder.violation(UNSUBSCRIBE_STOPS).message, Some(after));
}

#[test]
fn what_nobody_asked_for_is_found() {
    let (mut builder, alice, bob) = HistoryBuilder::with_subscriber("t", QOS1);
    let message = builder.says(alice, "u", QOS1);
    builder.takes(bob, message, 1);
    assert_eq!(builder.violation(UNSUBSCRIBE_STOPS).message, Some(message));
}

#[test]
fn an_invalid_filter_does_not_exempt_the_other_filters_of_its_packet() {
    let mut builder = HistoryBuilder::new();
    let (alice, bob) = (builder.durable("alice"), builder.durable("bob"));
    let filters = vec![Subscription::plain("t/#/u", QOS1), Subscription::plain("t", QOS1)];
    builder.sends(bob, Packet::Subscribe(Subscribe { id: 7, filters, subscription_id: None }));
    builder.got(bob, Packet::SubAck(AckReasons { id: 7, reasons: vec![0x8F, 1] }));
    let lost = builder.says(alice, "t", QOS1);
    builder.ends();
    assert_eq!(builder.violation(NO_ACKNOWLEDGED_LOSS).message, Some(lost));
}

#[test]
fn overlapping_subscriptions_give_the_highest_qos_and_all_identifiers() {
    let mut builder = HistoryBuilder::new();
    let (alice, bob) = (builder.durable("alice"), builder.durable("bob"));
    builder.subscribes_with(bob, Subscription::plain("t/+", QOS1), Some(4));
    builder.subscribes_with(bob, Subscription::plain("t/#", QOS2), Some(5));
    let message = builder.says(alice, "t/x", QOS2);
    let right = Publish { subscription_ids: vec![5, 4], ..builder.copy(message, 1) };
    builder.takes_as(bob, right);
    builder.holds(&[OVERLAPPING_SUBSCRIPTIONS]);

    let message = builder.says(alice, "t/x", QOS2);
    let low = Publish { qos: QOS1, subscription_ids: vec![4, 5], ..builder.copy(message, 2) };
    builder.takes_as(bob, low);
    assert_eq!(builder.violation(OVERLAPPING_SUBSCRIPTIONS).message, Some(message));
}

#[test]
fn a_missing_identifier_is_found() {
    let mut builder = HistoryBuilder::new();
    let (alice, bob) = (builder.durable("alice"), builder.durable("bob"));
    builder.subscribes_with(bob, Subscription::plain("t/+", QOS1), Some(4));
    builder.subscribes_with(bob, Subscription::plain("t/#", QOS2), Some(5));
    let message = builder.says(alice, "t/x", QOS1);
    let poor = Publish { subscription_ids: vec![5], ..builder.copy(message, 1) };
    builder.takes_as(bob, poor);
    assert_eq!(builder.violation(OVERLAPPING_SUBSCRIPTIONS).message, Some(message));
}

#[test]
fn a_message_that_comes_back_to_its_publisher_against_its_wish_is_found() {
    let mut builder = HistoryBuilder::new();
    let alice = builder.durable("alice");
    builder.subscribes_with(alice, Subscription { no_local: true, ..Subscription::plain("t", QOS1) }, None);
    let message = builder.says(alice, "t", QOS0);
    builder.holds(&[OVERLAPPING_SUBSCRIPTIONS, NO_ACKNOWLEDGED_LOSS, SUBACK_EFFECTIVE]);
    builder.takes(alice, message, 0);
    assert_eq!(builder.violation(OVERLAPPING_SUBSCRIPTIONS).message, Some(message));
}

#[test]
fn subscriptions_that_change_meanwhile_are_not_judged() {
    let (mut builder, alice, bob) = HistoryBuilder::with_subscriber("t", QOS2);
    let message = builder.publishes(alice, "t", QOS2, 3);
    builder.subscribes(bob, "t", QOS1);
    builder.acknowledged(alice, message);
    let low = Publish { qos: QOS1, ..builder.copy(message, 1) };
    builder.takes_as(bob, low);
    builder.holds(&[OVERLAPPING_SUBSCRIPTIONS]);
}
