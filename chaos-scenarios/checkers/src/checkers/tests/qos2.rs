use crate::checkers::expiry::NO_EXPIRY_INFLIGHT;
use crate::checkers::history_builder::{HistoryBuilder, QOS1, QOS2};
use crate::checkers::qos2::{NO_PUBLISH_AFTER_REL, PUBREL_RESENT, QOS2_NO_DUPLICATE};
use sim::history::{Ack, ClosedBy, Packet, Publish};

#[test]
fn a_replay_that_is_delivered_again_is_found() {
    let (mut builder, alice, bob) = HistoryBuilder::with_subscriber("t", QOS2);
    let message = builder.publishes(alice, "t", QOS2, 3);
    builder.takes(bob, message, 1);
    builder.reconnects(alice);
    builder.republishes(alice, message);
    builder.acknowledged(alice, message);
    builder.ends();
    builder.holds(&[QOS2_NO_DUPLICATE]);

    let mut twice = builder;
    twice.takes(bob, message, 2);
    assert_eq!(twice.violation(QOS2_NO_DUPLICATE).message, Some(message));
}

#[test]
fn a_message_by_a_group_and_by_an_own_subscription_is_no_duplicate() {
    let (mut builder, alice, bob) = HistoryBuilder::with_subscriber("t", QOS2);
    builder.subscribes(bob, "$share/g/t", QOS2);
    let message = builder.says(alice, "t", QOS2);
    builder.takes(bob, message, 1);
    builder.takes(bob, message, 2);
    builder.ends();
    builder.holds(&[QOS2_NO_DUPLICATE]);
}

#[test]
fn a_replay_on_a_new_session_of_the_publisher_is_a_new_message() {
    let mut builder = HistoryBuilder::new();
    let (alice, bob) = (builder.clean("alice"), builder.durable("bob"));
    builder.subscribes(bob, "t", QOS2);
    let message = builder.publishes(alice, "t", QOS2, 3);
    builder.takes(bob, message, 1);
    builder.reconnects(alice);
    builder.republishes(alice, message);
    builder.takes(bob, message, 2);
    builder.ends();
    builder.holds(&[QOS2_NO_DUPLICATE]);
}

#[test]
fn a_publish_after_its_pubrel_is_found() {
    let (mut builder, alice, bob) = HistoryBuilder::with_subscriber("t", QOS2);
    let message = builder.says(alice, "t", QOS2);
    builder.hears(bob, message, 1);
    builder.sends(bob, Packet::PubRec(Ack::ok(1)));
    builder.got(bob, Packet::PubRel(Ack::ok(1)));
    builder.reconnects(bob);
    builder.holds(&[NO_PUBLISH_AFTER_REL]);
    let again = Publish { dup: true, ..builder.copy(message, 1) };
    builder.got(bob, Packet::Publish(again));
    assert_eq!(builder.violation(NO_PUBLISH_AFTER_REL).message, Some(message));
}

#[test]
fn a_pubrel_that_never_comes_is_found() {
    let (mut builder, alice, bob) = HistoryBuilder::with_subscriber("t", QOS2);
    let message = builder.says(alice, "t", QOS2);
    builder.hears(bob, message, 1);
    builder.sends(bob, Packet::PubRec(Ack::ok(1)));
    builder.ends();
    assert_eq!(builder.violation(PUBREL_RESENT).message, Some(message));
}

#[test]
fn a_pubrel_that_is_not_sent_again_is_found() {
    for again in [true, false] {
        let (mut builder, alice, bob) = HistoryBuilder::with_subscriber("t", QOS2);
        let message = builder.says(alice, "t", QOS2);
        builder.hears(bob, message, 1);
        builder.sends(bob, Packet::PubRec(Ack::ok(1)));
        builder.got(bob, Packet::PubRel(Ack::ok(1)));
        builder.fault(sim::scenario::FaultKind::Reset { client: bob }, 0);
        builder.reconnects(bob);
        if again {
            builder.got(bob, Packet::PubRel(Ack::ok(1)));
            builder.sends(bob, Packet::PubComp(Ack::ok(1)));
        }
        builder.ends();
        match again {
            true => builder.is_fine(),
            false => assert_eq!(builder.violation(PUBREL_RESENT).message, Some(message)),
        }
    }
}

#[test]
fn a_begun_handshake_is_finished_even_if_its_message_expires() {
    let (mut builder, alice, bob) = HistoryBuilder::with_subscriber("t", QOS2);
    let short = Publish { topic: "t".into(), qos: QOS2, id: 3, expiry_s: Some(1), ..Publish::default() };
    let message = builder.publishes_with(alice, short);
    builder.acknowledged(alice, message);
    builder.hears(bob, message, 1);
    builder.sends(bob, Packet::PubRec(Ack::ok(1)));
    builder.wait_ms(2_000);
    builder.ends();
    assert_eq!(builder.violation(NO_EXPIRY_INFLIGHT).message, Some(message));

    let (mut builder, alice, bob) = HistoryBuilder::with_subscriber("t", QOS1);
    let short = Publish { topic: "t".into(), qos: QOS1, id: 3, expiry_s: Some(1), ..Publish::default() };
    let message = builder.publishes_with(alice, short);
    builder.acknowledged(alice, message);
    builder.hears(bob, message, 1);
    builder.closes(bob, ClosedBy::Network);
    builder.wait_ms(2_000);
    builder.join(bob);
    builder.ends();
    assert_eq!(builder.violation(NO_EXPIRY_INFLIGHT).message, Some(message));
}
