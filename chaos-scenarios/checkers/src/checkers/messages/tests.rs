//! Tests of the exact-delivery checkers and of when retained publishes count as committed, on hand-built
//! histories.

use super::{NO_EXTRA_DELIVERY, NO_GAP};
use crate::checkers::history_builder::{HistoryBuilder, QOS0, QOS1};
use crate::checkers::retained::RETAINED_LATEST;
use broker_core::event::{DropReason, Event};
use broker_core::ids::{NodeId, WriteId};
use sim::history::{ClientIndex, ClosedBy, Disconnect, EventKind, MessageId, Packet, Publish, QoS};
use sim::scenario::FaultKind;

/// A history of this broker in the simulator, with a publisher and a durable subscriber.
fn history() -> (HistoryBuilder, ClientIndex, ClientIndex) {
    let mut builder = HistoryBuilder::new();
    builder.emits(Event::Durable { write: WriteId(1) });
    builder.push(EventKind::ExactTiming);
    let (publisher, subscriber) = (builder.durable("publisher"), builder.durable("subscriber"));
    (builder, publisher, subscriber)
}

/// Publishes two messages, of which the subscriber receives only the second. Returns the first.
fn skip_one(
    qos: QoS,
    between: impl FnOnce(&mut HistoryBuilder, ClientIndex, MessageId),
) -> (HistoryBuilder, MessageId) {
    let (mut builder, publisher, subscriber) = history();
    builder.subscribes(subscriber, "t", QOS1);
    let skipped = builder.says(publisher, "t", qos);
    between(&mut builder, subscriber, skipped);
    let later = builder.says(publisher, "t", qos);
    builder.takes(subscriber, later, u16::from(qos != QOS0));
    (builder, skipped)
}

fn retain_qos0(builder: &mut HistoryBuilder, client: ClientIndex) -> MessageId {
    builder.publishes_with(client, Publish { topic: "t".into(), retain: true, ..Publish::default() })
}

fn reads(builder: &mut HistoryBuilder, name: &str, tag: MessageId) {
    let reader = builder.clean(name);
    builder.subscribes(reader, "t", QOS1);
    builder.takes_as(reader, Publish { retain: true, ..builder.copy(tag, 1) });
}

#[test]
fn the_end_of_a_session_does_not_excuse_an_earlier_gap() {
    let (mut builder, skipped) = skip_one(QOS1, |_, _, _| {});
    builder.drops(ClientIndex(1), skipped, DropReason::SessionEnded);
    assert_eq!(builder.violation(NO_GAP).message, Some(skipped));
}

#[test]
fn a_gap_is_found_although_the_session_unsubscribes_and_never_comes_to_rest() {
    for qos in [QOS0, QOS1] {
        let (mut builder, skipped) = skip_one(qos, |_, _, _| {});
        builder.unsubscribes(ClientIndex(1), "t");
        builder.closes(ClientIndex(1), ClosedBy::Client);
        assert_eq!(builder.violation(NO_GAP).message, Some(skipped));
    }
}

#[test]
fn a_recorded_reason_or_a_changed_subscription_explains_a_gap() {
    let (builder, _) =
        skip_one(QOS1, |builder, client, tag| builder.drops(client, tag, DropReason::QueueFull));
    builder.holds(&[NO_GAP]);
    let (builder, _) = skip_one(QOS1, |builder, client, _| {
        builder.unsubscribes(client, "t");
        builder.subscribes(client, "t", QOS1);
    });
    builder.holds(&[NO_GAP]);
}

#[test]
fn a_node_fault_explains_a_gap_only_for_qos0() {
    let pause = |builder: &mut HistoryBuilder, _, _| builder.fault(FaultKind::Pause { node: NodeId(1) }, 100);
    skip_one(QOS0, pause).0.holds(&[NO_GAP]);
    let (builder, skipped) = skip_one(QOS1, pause);
    assert_eq!(builder.violation(NO_GAP).message, Some(skipped));
}

#[test]
fn only_messages_that_share_the_reconnect_buffer_explain_a_qos0_gap() {
    let flood = |builder: &mut HistoryBuilder, topic| {
        for _ in 0..200 {
            builder.says(ClientIndex(0), topic, QOS0);
        }
    };
    let (mut builder, publisher, subscriber) = history();
    builder.subscribes(subscriber, "+", QOS1);
    builder.says(publisher, "t", QOS0);
    flood(&mut builder, "u");
    let later = builder.says(publisher, "t", QOS0);
    builder.takes(subscriber, later, 0);
    builder.holds(&[NO_GAP]);

    let (builder, skipped) = skip_one(QOS0, |builder, _, _| flood(builder, "u"));
    assert_eq!(builder.violation(NO_GAP).message, Some(skipped), "the session is not subscribed");
    let (mut builder, skipped) = skip_one(QOS0, |_, _, _| {});
    flood(&mut builder, "t");
    assert_eq!(builder.violation(NO_GAP).message, Some(skipped), "the burst comes after the delivery");
}

#[test]
fn a_second_copy_needs_a_second_sending() {
    for is_resent in [false, true] {
        let (mut builder, publisher, subscriber) = history();
        builder.subscribes(subscriber, "t", QOS1);
        let message = builder.publishes(publisher, "t", QOS1, 7);
        if is_resent {
            builder.republishes(publisher, message);
        }
        builder.takes(subscriber, message, 1);
        builder.holds(&[NO_EXTRA_DELIVERY]);
        builder.takes(subscriber, message, 2);
        assert_eq!(builder.verdict(NO_EXTRA_DELIVERY).violation().is_none(), is_resent);
    }
}

#[test]
fn a_message_that_was_acknowledged_before_the_subscribe_is_not_live() {
    let (mut builder, publisher, subscriber) = history();
    let (old, concurrent) = (builder.says(publisher, "t", QOS1), builder.publishes(publisher, "t", QOS1, 8));
    builder.subscribes(subscriber, "t", QOS1);
    builder.acknowledged(publisher, concurrent);
    builder.takes(subscriber, concurrent, 1);
    builder.holds(&[NO_EXTRA_DELIVERY]);
    builder.takes(subscriber, old, 2);
    assert_eq!(builder.violation(NO_EXTRA_DELIVERY).message, Some(old));
}

#[test]
fn a_takeover_resends_a_message_only_if_its_puback_may_be_unread() {
    for is_read in [false, true] {
        let (mut builder, publisher, subscriber) = history();
        builder.subscribes(subscriber, "t", QOS1);
        let message = builder.says(publisher, "t", QOS1);
        builder.takes(subscriber, message, 1);
        if is_read {
            builder.sends(subscriber, Packet::PingReq);
            builder.got(subscriber, Packet::PingResp);
        }
        let old = builder.conn(subscriber);
        builder.join(subscriber);
        builder.got_on(
            subscriber,
            old,
            Packet::Disconnect(Disconnect { reason: 0x8e, session_expiry_s: None }),
        );
        builder.takes_as(subscriber, Publish { dup: true, ..builder.copy(message, 1) });
        assert_eq!(builder.violates(NO_EXTRA_DELIVERY), is_read);
    }
}

#[test]
fn a_retained_qos0_message_counts_once_it_was_delivered_or_a_later_publish_was_acknowledged() {
    for proof in ["none", "delivery", "acknowledgement"] {
        let (mut builder, publisher, subscriber) = history();
        let old = builder.retains(publisher, "t");
        let new = retain_qos0(&mut builder, publisher);
        match proof {
            "delivery" => drop(builder.hears(subscriber, new, 0)),
            "acknowledgement" => drop(builder.says(publisher, "t", QOS1)),
            _ => {}
        }
        reads(&mut builder, "reader", old);
        assert_eq!(builder.verdict(RETAINED_LATEST).violation().is_none(), proof == "none", "{proof}");
    }
}

#[test]
fn readers_agree_on_the_order_of_two_concurrent_writes() {
    let (mut builder, one, other) = history();
    let write = Publish { topic: "t".into(), qos: QOS1, id: 3, retain: true, ..Publish::default() };
    let (first, second) = (builder.publishes_with(one, write.clone()), builder.publishes_with(other, write));
    builder.acknowledged(one, first);
    builder.acknowledged(other, second);
    reads(&mut builder, "a", first);
    reads(&mut builder, "b", first);
    builder.holds(&[RETAINED_LATEST]);
    reads(&mut builder, "c", second);
    assert_eq!(builder.violation(RETAINED_LATEST).message, Some(second));
}

#[test]
fn the_later_message_of_another_publisher_reveals_a_gap() {
    let (mut builder, publisher, subscriber) = history();
    builder.subscribes(subscriber, "t", QOS1);
    let skipped = builder.says(publisher, "t", QOS1);
    let other = builder.durable("other");
    let later = builder.says(other, "t", QOS1);
    builder.takes(subscriber, later, 1);
    assert_eq!(builder.violation(NO_GAP).message, Some(skipped));
}

#[test]
fn a_dropped_message_does_not_hide_an_earlier_gap() {
    let (builder, skipped) = skip_one(QOS1, |builder, subscriber, skipped| {
        let dropped = builder.says(skipped.publisher, "t", QOS1);
        builder.drops(subscriber, dropped, DropReason::QueueFull);
    });
    assert_eq!(builder.violation(NO_GAP).message, Some(skipped));
}
