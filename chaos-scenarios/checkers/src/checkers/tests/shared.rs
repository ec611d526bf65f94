use crate::checkers::delivery::{NO_ACKNOWLEDGED_LOSS, NO_SILENT_DROP};
use crate::checkers::history_builder::{HistoryBuilder, QOS1, QOS2};
use crate::checkers::shared::SHARED_DELIVERED_ONCE;
use broker_core::event::DropReason;
use broker_core::time::Instant;
use sim::history::{ClientIndex, ClosedBy, DownReason, QoS};
use sim::scenario::{AccessAction, AccessList, AccessRule};

const GROUP: &str = "$share/g/t";

fn a_group(qos: QoS) -> (HistoryBuilder, [ClientIndex; 3]) {
    let mut builder = HistoryBuilder::new();
    let (alice, bob, carol) = (builder.durable("alice"), builder.durable("bob"), builder.durable("carol"));
    builder.subscribes(bob, GROUP, qos);
    builder.subscribes(carol, GROUP, qos);
    (builder, [alice, bob, carol])
}

#[test]
fn one_member_is_enough_and_none_is_too_few() {
    let (mut builder, [alice, _, carol]) = a_group(QOS1);
    let one = builder.says(alice, "t", QOS1);
    builder.takes(carol, one, 1);
    let none = builder.says(alice, "t", QOS1);
    builder.ends();
    builder.holds(&[SHARED_DELIVERED_ONCE]);
    assert_eq!(builder.violation(NO_ACKNOWLEDGED_LOSS).message, Some(none));
}

#[test]
fn two_members_with_one_message_are_found() {
    let (mut builder, [alice, bob, carol]) = a_group(QOS2);
    let message = builder.says(alice, "t", QOS1);
    builder.takes(bob, message, 1);
    builder.holds(&[SHARED_DELIVERED_ONCE]);
    builder.takes(carol, message, 1);
    assert_eq!(builder.violation(SHARED_DELIVERED_ONCE).message, Some(message));
}

#[test]
fn what_a_member_that_ended_did_not_acknowledge_may_go_to_another() {
    for (qos, legal) in [(QOS1, true), (QOS2, false)] {
        let (mut builder, [alice, bob, carol]) = a_group(QOS2);
        let message = builder.says(alice, "t", qos);
        builder.hears(bob, message, 1);
        builder.closes(bob, ClosedBy::Network);
        builder.join_clean(bob);
        builder.takes(carol, message, 1);
        match legal {
            true => builder.holds(&[SHARED_DELIVERED_ONCE]),
            false => assert_eq!(builder.violation(SHARED_DELIVERED_ONCE).message, Some(message)),
        }
    }
}

#[test]
fn what_a_member_that_stays_has_not_acknowledged_yet_stays_with_it() {
    let (mut builder, [alice, bob, carol]) = a_group(QOS1);
    let message = builder.says(alice, "t", QOS1);
    builder.hears(bob, message, 1);
    builder.reconnects(bob);
    builder.takes(carol, message, 1);
    assert_eq!(builder.violation(SHARED_DELIVERED_ONCE).message, Some(message));
}

#[test]
fn what_a_member_acknowledged_is_not_given_away_when_it_leaves() {
    let (mut builder, [alice, bob, carol]) = a_group(QOS1);
    let message = builder.says(alice, "t", QOS1);
    builder.takes(bob, message, 1);
    builder.unsubscribes(bob, GROUP);
    builder.takes(carol, message, 1);
    assert_eq!(builder.violation(SHARED_DELIVERED_ONCE).message, Some(message));

    // In a crash the broker may forget the acknowledgement.
    builder.goes_down(DownReason::Killed, &[bob, carol]);
    builder.holds(&[SHARED_DELIVERED_ONCE]);
}

#[test]
fn a_member_that_stood_still_may_read_late_what_was_given_to_another() {
    let mut builder = HistoryBuilder::new();
    let (alice, bob, carol) = (builder.durable("alice"), builder.clean("bob"), builder.durable("carol"));
    builder.subscribes(bob, GROUP, QOS1);
    builder.subscribes(carol, GROUP, QOS1);
    let message = builder.says(alice, "t", QOS1);
    builder.takes(carol, message, 1);
    builder.hears(bob, message, 1);
    builder.closes(bob, ClosedBy::Broker);
    builder.holds(&[SHARED_DELIVERED_ONCE]);
}

#[test]
fn a_member_that_ended_excuses_the_loss_of_qos_2_only() {
    for (qos, excused) in [(QOS1, false), (QOS2, true)] {
        let (mut builder, [alice, bob, _]) = a_group(qos);
        let message = builder.says(alice, "t", qos);
        builder.hears(bob, message, 1);
        builder.closes(bob, ClosedBy::Network);
        builder.join_clean(bob);
        builder.drops(bob, message, DropReason::SessionEnded);
        builder.ends();
        match excused {
            true => builder.holds(&[NO_ACKNOWLEDGED_LOSS, NO_SILENT_DROP]),
            // A loss is not reported: the message reached one member of the group (Bob), although he did not
            // acknowledge it.
            false => builder.holds(&[NO_ACKNOWLEDGED_LOSS]),
        }
    }
    let (mut builder, [alice, bob, _]) = a_group(QOS1);
    let message = builder.says(alice, "t", QOS1);
    builder.closes(bob, ClosedBy::Network);
    builder.join_clean(bob);
    builder.drops(bob, message, DropReason::SessionEnded);
    builder.ends();
    assert_eq!(builder.violation(NO_ACKNOWLEDGED_LOSS).message, Some(message));
}

#[test]
fn an_unauthorized_member_does_not_excuse_a_loss() {
    let (mut builder, [alice, bob, _]) = a_group(QOS1);
    let (action, filter) = (AccessAction::Subscribe, "t".to_owned());
    let rules = vec![AccessRule { client: Some(bob), allow: false, action, filter }];
    builder.scenario.acl.push(AccessList { from: Instant::ZERO, rules, otherwise: true });
    let message = builder.says(alice, "t", QOS1);
    builder.drops(bob, message, DropReason::NotAuthorized);
    builder.ends();
    assert_eq!(builder.violation(NO_ACKNOWLEDGED_LOSS).message, Some(message));
}
