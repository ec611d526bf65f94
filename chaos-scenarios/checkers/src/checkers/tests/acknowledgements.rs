use crate::checkers::acknowledgements::{ACK_ID_MATCHES, NACK_FINAL, WELL_FORMED};
use crate::checkers::flow::PACKET_ID_UNIQUE;
use crate::checkers::history_builder::{HistoryBuilder, QOS1, QOS2};
use broker_core::event::DropReason;
use broker_core::ids::ConnId;
use sim::history::{Ack, AckReasons, ClientIndex, ClosedBy, EventKind, Packet, Publish, Subscription};

#[test]
fn a_pubrel_after_a_refusal_is_found() {
    let (mut builder, alice, bob) = HistoryBuilder::with_subscriber("t", QOS2);
    let message = builder.says(alice, "t", QOS2);
    builder.hears(bob, message, 1);
    builder.sends(bob, Packet::PubRec(Ack { id: 1, reason: 0x83 }));
    builder.holds(&[NACK_FINAL]);
    builder.got(bob, Packet::PubRel(Ack::ok(1)));
    assert_eq!(builder.violation(NACK_FINAL).client, Some(bob));
}

#[test]
fn a_pubrel_may_follow_a_lost_refusal_only_for_a_withheld_message() {
    for (reconnects, is_withheld) in [(true, true), (true, false), (false, true)] {
        let (mut builder, alice, bob) = HistoryBuilder::with_subscriber("t", QOS2);
        let message = builder.says(alice, "t", QOS2);
        builder.hears(bob, message, 1);
        builder.sends(bob, Packet::PubRec(Ack { id: 1, reason: 0x83 }));
        if reconnects {
            builder.closes(bob, ClosedBy::Network);
            builder.join_as(bob, builder.connect_of(bob), true);
        }
        if is_withheld {
            builder.drops(bob, message, DropReason::NotAuthorized);
        }
        builder.got(bob, Packet::PubRel(Ack::ok(1)));
        assert_eq!(builder.verdict(NACK_FINAL).violation().is_none(), reconnects && is_withheld);
    }
}

#[test]
fn an_identifier_that_was_refused_may_be_used_again() {
    let (mut builder, alice, bob) = HistoryBuilder::with_subscriber("t", QOS2);
    let message = builder.says(alice, "t", QOS2);
    builder.hears(bob, message, 1);
    builder.sends(bob, Packet::PubRec(Ack { id: 1, reason: 0x83 }));
    let message = builder.says(alice, "t", QOS2);
    builder.takes(bob, message, 1);
    builder.holds(&[NACK_FINAL, PACKET_ID_UNIQUE]);
}

#[test]
fn answers_to_nothing_are_found() {
    let answers = [
        Packet::PubAck(Ack::ok(3)),
        Packet::PubRec(Ack::ok(3)),
        Packet::PubComp(Ack::ok(3)),
        Packet::SubAck(AckReasons { id: 3, reasons: vec![0] }),
        Packet::UnsubAck(AckReasons { id: 3, reasons: vec![0] }),
    ];
    for answer in answers {
        let mut builder = HistoryBuilder::new();
        let alice = builder.durable("alice");
        builder.got(alice, answer);
        assert_eq!(builder.violation(ACK_ID_MATCHES).client, Some(alice));
    }
}

#[test]
fn an_answer_of_the_wrong_kind_or_a_second_one_is_found() {
    let mut builder = HistoryBuilder::new();
    let alice = builder.durable("alice");
    builder.publishes(alice, "t", QOS2, 3);
    builder.got(alice, Packet::PubAck(Ack::ok(3)));
    assert_eq!(builder.violation(ACK_ID_MATCHES).client, Some(alice));

    let mut builder = HistoryBuilder::new();
    let alice = builder.durable("alice");
    let message = builder.says(alice, "t", QOS1);
    builder.holds(&[ACK_ID_MATCHES]);
    builder.acknowledged(alice, message);
    assert_eq!(builder.violation(ACK_ID_MATCHES).client, Some(alice));
}

#[test]
fn a_suback_with_too_many_reasons_is_found() {
    let mut builder = HistoryBuilder::new();
    let alice = builder.durable("alice");
    builder.asks(alice, Subscription::plain("t", QOS1), None);
    builder.got(alice, Packet::SubAck(AckReasons { id: 900, reasons: vec![1, 1] }));
    assert_eq!(builder.violation(ACK_ID_MATCHES).client, Some(alice));
}

#[test]
fn bytes_that_are_no_packet_are_found() {
    let mut builder = HistoryBuilder::new();
    builder.durable("alice");
    builder.holds(&[WELL_FORMED]);
    builder.push(EventKind::Undecodable { client: ClientIndex(0), conn: ConnId(0), why: "flags".to_owned() });
    builder.violation(WELL_FORMED);
}

#[test]
fn an_alias_that_was_never_set_is_found() {
    let mut builder = HistoryBuilder::new();
    let alice = builder.durable("alice");
    builder.got(alice, Packet::Publish(Publish { alias: Some(2), ..Publish::default() }));
    builder.violation(WELL_FORMED);
}
