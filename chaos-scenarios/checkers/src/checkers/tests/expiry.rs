use crate::checkers::client::access::ACL_ENFORCED;
use crate::checkers::delivery::{NO_ACKNOWLEDGED_LOSS, SUBACK_EFFECTIVE};
use crate::checkers::expiry::MESSAGE_EXPIRY;
use crate::checkers::history_builder::{HistoryBuilder, QOS1};
use broker_core::time::Instant;
use sim::history::{ClientIndex, MessageId, Publish};
use sim::scenario::AccessAction;

/// Alice sends Bob a message that expires in 5 s while he is offline. Bob reconnects after `away_ms`.
fn bob_was_away(away_ms: u64) -> (HistoryBuilder, ClientIndex, MessageId) {
    let (mut builder, alice, bob) = HistoryBuilder::with_subscriber("t", QOS1);
    builder.leaves(bob, 0);
    builder.wait_ms(2_000);
    let publish = Publish { topic: "t".into(), qos: QOS1, id: 3, expiry_s: Some(5), ..Publish::default() };
    let message = builder.publishes_with(alice, publish);
    builder.acknowledged(alice, message);
    builder.wait_ms(away_ms);
    builder.join(bob);
    (builder, bob, message)
}

fn takes_with(builder: &mut HistoryBuilder, bob: ClientIndex, message: MessageId, left_s: Option<u32>) {
    let publish = Publish { expiry_s: left_s, ..builder.copy(message, 1) };
    builder.takes_as(bob, publish);
}

#[test]
fn the_interval_shrinks() {
    let (mut builder, bob, message) = bob_was_away(3_000);
    takes_with(&mut builder, bob, message, Some(2));
    builder.ends();
    builder.is_fine();
}

#[test]
fn an_interval_that_does_not_shrink_is_found() {
    let (mut builder, bob, message) = bob_was_away(3_000);
    takes_with(&mut builder, bob, message, Some(5));
    assert_eq!(builder.violation(MESSAGE_EXPIRY).message, Some(message));
}

#[test]
fn an_interval_that_shrinks_too_fast_is_found() {
    let (mut builder, bob, message) = bob_was_away(0);
    takes_with(&mut builder, bob, message, Some(1));
    assert_eq!(builder.violation(MESSAGE_EXPIRY).message, Some(message));
}

#[test]
fn an_interval_that_grows_or_is_lost_is_found() {
    for left_s in [Some(6), None] {
        let (mut builder, bob, message) = bob_was_away(0);
        takes_with(&mut builder, bob, message, left_s);
        assert_eq!(builder.violation(MESSAGE_EXPIRY).message, Some(message));
    }
}

#[test]
fn a_message_that_is_sent_after_its_expiry_is_found() {
    let (mut builder, bob, message) = bob_was_away(8_000);
    takes_with(&mut builder, bob, message, Some(0));
    assert_eq!(builder.violation(MESSAGE_EXPIRY).message, Some(message));
}

#[test]
fn what_may_have_been_sent_on_a_connection_without_an_answer_does_not_expire() {
    let (mut builder, bob, message) = bob_was_away(1_000);
    builder.leaves(bob, 0);
    let connect = builder.connect_of(bob);
    builder.call(bob, connect);
    builder.wait_ms(8_000);
    builder.reconnects(bob);
    let publish = Publish { expiry_s: Some(1), dup: true, ..builder.copy(message, 1) };
    builder.takes_as(bob, publish);
    builder.holds(&[MESSAGE_EXPIRY]);
}

#[test]
fn what_the_access_list_denies_is_found_on_both_sides() {
    for action in [AccessAction::Subscribe, AccessAction::Publish] {
        let mut builder = HistoryBuilder::new();
        builder.denies_all(action, "secret/#", Instant::ZERO);
        let (alice, bob) = builder.publisher_and_subscriber("#", QOS1);
        let fine = builder.says(alice, "public", QOS1);
        let secret = builder.says(alice, "secret/x", QOS1);
        builder.takes(bob, fine, 1);
        builder.holds(&[ACL_ENFORCED]);
        builder.takes(bob, secret, 2);
        assert_eq!(builder.violation(ACL_ENFORCED).message, Some(secret));
    }
}

#[test]
fn what_the_access_list_denies_is_not_owed() {
    let mut builder = HistoryBuilder::new();
    builder.denies_all(AccessAction::Publish, "secret/#", Instant::ZERO);
    let (alice, _) = builder.publisher_and_subscriber("#", QOS1);
    builder.says(alice, "secret/x", QOS1);
    builder.ends();
    builder.holds(&[NO_ACKNOWLEDGED_LOSS, SUBACK_EFFECTIVE]);
}
