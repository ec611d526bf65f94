use crate::checkers::history_builder::{HistoryBuilder, QOS0, QOS1, QOS2};
use crate::checkers::order::PUBLISH_ORDER;
use crate::checkers::resend::{DUP_NOT_PROPAGATED, FIRST_SEND_DUP0, NO_OTHER_RESEND, RESEND_UNACKED};
use sim::history::{Ack, ClientIndex, DownReason, EventKind, MessageId, Packet, Publish, Subscription};

/// Bob has not acknowledged two messages. He loses his connection and reconnects.
fn bob_is_back() -> (HistoryBuilder, ClientIndex, [MessageId; 2]) {
    let (mut builder, alice, bob) = HistoryBuilder::with_subscriber("t", QOS2);
    let messages = [builder.says(alice, "t", QOS1), builder.says(alice, "t", QOS1)];
    builder.hears(bob, messages[0], 1);
    builder.hears(bob, messages[1], 2);
    builder.fault(sim::scenario::FaultKind::Reset { client: bob }, 0);
    builder.reconnects(bob);
    (builder, bob, messages)
}

fn again(builder: &mut HistoryBuilder, bob: ClientIndex, tag: MessageId, id: u16) {
    let publish = Publish { dup: true, ..builder.copy(tag, id) };
    builder.takes_as(bob, publish);
}

#[test]
fn what_was_not_answered_comes_again_in_order() {
    let (mut builder, bob, [first, second]) = bob_is_back();
    again(&mut builder, bob, first, 1);
    again(&mut builder, bob, second, 2);
    builder.ends();
    builder.is_fine();
}

#[test]
fn a_resend_that_never_comes_is_found() {
    let (mut builder, bob, [first, second]) = bob_is_back();
    again(&mut builder, bob, first, 1);
    builder.ends();
    assert_eq!(builder.violation(RESEND_UNACKED).message, Some(second));
}

#[test]
fn a_resend_without_dup_is_found() {
    let (mut builder, bob, [first, _]) = bob_is_back();
    builder.takes(bob, first, 1);
    assert_eq!(builder.violation(RESEND_UNACKED).message, Some(first));
}

#[test]
fn a_resend_with_another_identifier_is_found() {
    let (mut builder, bob, [first, _]) = bob_is_back();
    again(&mut builder, bob, first, 9);
    // With a new packet identifier this is a further copy, so the first copy is never resent.
    builder.ends();
    assert_eq!(builder.violation(RESEND_UNACKED).message, Some(first));
}

#[test]
fn resends_out_of_order_are_found() {
    let (mut builder, bob, [first, second]) = bob_is_back();
    again(&mut builder, bob, second, 2);
    again(&mut builder, bob, first, 1);
    assert_eq!(builder.violation(RESEND_UNACKED).message, Some(first));
}

#[test]
fn a_resend_on_the_same_connection_is_found() {
    let (mut builder, alice, bob) = HistoryBuilder::with_subscriber("t", QOS2);
    let message = builder.says(alice, "t", QOS1);
    builder.hears(bob, message, 1);
    builder.holds(&[NO_OTHER_RESEND]);
    let publish = Publish { dup: true, ..builder.copy(message, 1) };
    builder.got(bob, Packet::Publish(publish));
    assert_eq!(builder.violation(NO_OTHER_RESEND).message, Some(message));
}

#[test]
fn a_second_pubrel_on_the_same_connection_is_found() {
    let (mut builder, alice, bob) = HistoryBuilder::with_subscriber("t", QOS2);
    let message = builder.says(alice, "t", QOS2);
    builder.takes(bob, message, 1);
    builder.holds(&[NO_OTHER_RESEND]);
    builder.got(bob, Packet::PubRel(Ack::ok(1)));
    assert_eq!(builder.violation(NO_OTHER_RESEND).message, Some(message));
}

#[test]
fn a_dup_flag_that_passes_through_is_found() {
    let (mut builder, alice, bob) = HistoryBuilder::with_subscriber("t", QOS1);
    let message = builder.publishes(alice, "t", QOS1, 3);
    builder.reconnects(alice);
    builder.republishes(alice, message);
    let publish = Publish { dup: true, ..builder.copy(message, 1) };
    builder.takes_as(bob, publish);
    assert_eq!(builder.violation(DUP_NOT_PROPAGATED).message, Some(message));
    assert_eq!(builder.violation(FIRST_SEND_DUP0).message, Some(message));
}

#[test]
fn a_first_send_with_dup_is_found_unless_an_earlier_connection_may_have_carried_it() {
    let (mut builder, alice, bob) = HistoryBuilder::with_subscriber("t", QOS1);
    let message = builder.says(alice, "t", QOS1);
    builder.goes_down(DownReason::Killed, &[alice, bob]);
    builder.starts();
    builder.join(alice);
    builder.join(bob);
    again(&mut builder, bob, message, 1);
    builder.holds(&[DUP_NOT_PROPAGATED, FIRST_SEND_DUP0]);
    let message = builder.says(alice, "t", QOS1);
    again(&mut builder, bob, message, 2);
    assert_eq!(builder.violation(FIRST_SEND_DUP0).message, Some(message));
    builder.holds(&[DUP_NOT_PROPAGATED]);
}

#[test]
fn dup_on_qos_0_is_found() {
    let (mut builder, alice, bob) = HistoryBuilder::with_subscriber("t", QOS1);
    let message = builder.says(alice, "t", QOS0);
    let publish = Publish { dup: true, ..builder.copy(message, 0) };
    builder.takes_as(bob, publish);
    assert_eq!(builder.violation(FIRST_SEND_DUP0).message, Some(message));
}

#[test]
fn order_is_kept_and_a_repeated_run_is_legal() {
    let (mut builder, alice, bob) = HistoryBuilder::with_subscriber("t", QOS1);
    let [one, two, three] = [(); 3].map(|()| builder.says(alice, "t", QOS1));
    builder.hears(bob, one, 1);
    builder.hears(bob, two, 2);
    builder.hears(bob, three, 3);
    builder.reconnects(bob);
    for (id, message) in [(1, one), (2, two), (3, three)] {
        again(&mut builder, bob, message, id);
    }
    builder.holds(&[PUBLISH_ORDER]);
}

#[test]
fn a_message_that_overtakes_another_is_found() {
    let (mut builder, alice, bob) = HistoryBuilder::with_subscriber("t", QOS1);
    let [one, two, three] = [(); 3].map(|()| builder.says(alice, "t", QOS1));
    builder.takes(bob, one, 1);
    builder.takes(bob, three, 3);
    builder.holds(&[PUBLISH_ORDER]);
    builder.takes(bob, two, 2);
    assert_eq!(builder.violation(PUBLISH_ORDER).message, Some(two));
}

#[test]
fn a_resend_does_not_excuse_being_overtaken_on_the_first_connection() {
    let (mut builder, alice, bob) = HistoryBuilder::with_subscriber("t", QOS1);
    let [one, two] = [1, 2].map(|id| builder.publishes(alice, "t", QOS1, id));
    builder.reconnects(alice);
    builder.republishes(alice, one);
    builder.takes(bob, two, 1);
    builder.takes(bob, one, 2);
    assert_eq!(builder.violation(PUBLISH_ORDER).message, Some(one));
}

#[test]
fn a_copy_with_retain_is_the_first_live_copy_only_under_retain_as_published() {
    for retain_as_published in [false, true] {
        let mut builder = HistoryBuilder::new();
        let (alice, bob) = (builder.durable("alice"), builder.durable("bob"));
        builder.subscribes_with(
            bob,
            Subscription { retain_as_published, ..Subscription::plain("t", QOS1) },
            None,
        );
        let retained = Publish { topic: "t".into(), qos: QOS1, id: 1, retain: true, ..Publish::default() };
        let (one, two) = (builder.publishes_with(alice, retained), builder.publishes(alice, "t", QOS1, 2));
        builder.subscribes(bob, "t", QOS1);
        builder.takes_as(bob, Publish { retain: true, ..builder.copy(one, 1) });
        builder.reconnects(alice);
        builder.republishes(alice, one);
        builder.takes(bob, two, 2);
        builder.takes(bob, one, 3);
        assert_eq!(builder.verdict(PUBLISH_ORDER).violation().is_none(), retain_as_published);
    }
}

#[test]
fn order_is_not_asked_of_what_was_sent_again_after_the_other() {
    let (mut builder, alice, bob) = HistoryBuilder::with_subscriber("t", QOS1);
    let one = builder.publishes(alice, "t", QOS1, 1);
    builder.reconnects(alice);
    let two = builder.publishes(alice, "t", QOS1, 2);
    builder.republishes(alice, one);
    builder.takes(bob, two, 1);
    builder.takes(bob, one, 2);
    builder.holds(&[PUBLISH_ORDER]);
}

#[test]
fn a_message_that_was_queued_for_an_offline_session_has_no_dup() {
    let mut builder = HistoryBuilder::new();
    builder.starts();
    builder.push(EventKind::ExactTiming);
    let (alice, bob) = builder.publisher_and_subscriber("t", QOS1);
    builder.leaves(bob, 0);
    builder.wait_ms(2_000);
    let message = builder.says(alice, "t", QOS1);
    builder.join(bob);
    again(&mut builder, bob, message, 1);
    assert_eq!(builder.violation(FIRST_SEND_DUP0).message, Some(message));
}
