use super::{
    DeliveryKind, DeliveryStatus, ExpectedSessionPresent, Model, NoSessionReason, SessionStart, TAKEN_OVER,
};
use crate::checkers::history_builder::{HistoryBuilder, QOS0, QOS1, QOS2};
use broker_core::event::DropReason;
use sim::history::{Ack, ClosedBy, ConnAck, Connect, Disconnect, DownReason, Packet, Publish};
use sim::scenario::FaultKind;

fn model(builder: &HistoryBuilder) -> Model<'_> {
    Model::new(&builder.scenario, &builder.history)
}

#[test]
fn a_session_lives_on_over_connections_until_one_begins_anew() {
    let mut builder = HistoryBuilder::new();
    let alice = builder.durable("alice");
    builder.reconnects(alice);
    builder.closes(alice, ClosedBy::Network);
    builder.join_clean(alice);
    builder.ends();
    let model = model(&builder);
    let lifetimes: Vec<_> = model
        .lifetimes
        .iter()
        .map(|lifetime| (lifetime.conns.len(), lifetime.began, lifetime.at_rest))
        .collect();
    assert_eq!(lifetimes, [(2, SessionStart::Anew, false), (1, SessionStart::Anew, true)]);
    assert!(model.lifetimes[0].may_end.is_some());
    assert_eq!(model.lifetimes[1].may_end, None);
}

#[test]
fn after_an_unanswered_clean_start_nobody_knows_whose_session_is_resumed() {
    let mut builder = HistoryBuilder::new();
    let alice = builder.durable("alice");
    builder.subscribes(alice, "t", QOS1);
    builder.closes(alice, ClosedBy::Network);
    let clean = Connect { clean_start: true, ..builder.connect_of(alice) };
    builder.call(alice, clean);
    builder.reconnects(alice);
    let model = model(&builder);
    assert_eq!(model.lifetimes[1].began, SessionStart::Perhaps);
    // The inherited subscription may exist, but no delivery to it is required.
    assert!(model.subs[1].iter().all(|sub| sub.carried));
    let last = &model.conns[&builder.conn(alice)];
    assert_eq!(model.expectation(last), ExpectedSessionPresent::Either);
}

#[test]
fn what_session_present_must_be_follows_from_what_came_before() {
    let mut builder = HistoryBuilder::new();
    let alice = builder.durable("alice");
    let first = builder.conn(alice);
    builder.closes(alice, ClosedBy::Network);
    let second = builder.join(alice);
    let third = builder.join_clean(alice);
    let model = model(&builder);
    let expected = |conn| model.expectation(&model.conns[&conn]);
    assert_eq!(expected(first), ExpectedSessionPresent::Gone(NoSessionReason::NeverWas));
    assert_eq!(expected(second), ExpectedSessionPresent::Held { by: first });
    assert_eq!(expected(third), ExpectedSessionPresent::Gone(NoSessionReason::CleanStart));
}

#[test]
fn a_session_that_was_taken_over_is_there_and_one_whose_connection_was_only_silent_may_not_be() {
    let expected = |told: bool| {
        let mut builder = HistoryBuilder::new();
        let alice = builder.durable("alice");
        builder.closes(alice, ClosedBy::Network);
        let short = Connect { session_expiry_s: 2, ..builder.connect_of(alice) };
        let first = builder.join_as(alice, short.clone(), true);
        builder.wait_ms(10);
        let second = builder.call(alice, short);
        if told {
            let taken_over = Disconnect { reason: TAKEN_OVER, session_expiry_s: None };
            builder.got_on(alice, first, Packet::Disconnect(taken_over));
            builder.closes_conn(alice, first, ClosedBy::Broker);
        }
        builder.wait_ms(3_000);
        builder.got(alice, Packet::ConnAck(ConnAck::bare(0)));
        let model = model(&builder);
        (model.expectation(&model.conns[&second]), first)
    };
    let (told, first) = expected(true);
    assert_eq!(told, ExpectedSessionPresent::Held { by: first });
    assert_eq!(expected(false).0, ExpectedSessionPresent::Either);
}

#[test]
fn a_dead_link_keeps_the_end_of_a_connection_from_the_broker() {
    let mut builder = HistoryBuilder::new();
    let alice = builder.durable("alice");
    let heard = builder.conn(alice);
    builder.closes(alice, ClosedBy::Client);
    builder.wait_ms(1_000);
    let unheard = builder.join(alice);
    builder.fault(FaultKind::HalfOpen { client: alice }, 50);
    builder.closes(alice, ClosedBy::Client);
    let before = model(&builder);
    assert!(before.conns[&heard].settled_at(&before.faults).is_some());
    assert_eq!(before.conns[&unheard].settled_at(&before.faults), None);
    // A node that goes down has no connections any more.
    builder.goes_down(DownReason::Killed, &[]);
    let after = model(&builder);
    assert!(after.conns[&unheard].settled_at(&after.faults).is_some());
}

#[test]
fn a_message_has_its_sendings_and_its_answers() {
    let mut builder = HistoryBuilder::new();
    let alice = builder.durable("alice");
    let message = builder.publishes(alice, "t", QOS2, 3);
    builder.reconnects(alice);
    builder.republishes(alice, message);
    builder.acknowledged(alice, message);
    let again = builder.publishes(alice, "t", QOS2, 3);
    builder.got(alice, Packet::PubRec(Ack { id: 3, reason: 0x97 }));
    let model = model(&builder);
    let first = &model.published[&message];
    assert_eq!((first.sent.len(), first.was_resent(), first.reuses_id_of), (2, true, None));
    assert!(first.acknowledged < first.completed && first.acknowledged.is_some());
    assert!(model.sent_in_one_session(first));
    let second = &model.published[&again];
    assert_eq!((second.reuses_id_of, second.acknowledged), (Some(message), None));
    assert_eq!(second.refused.map(|(_, reason)| reason), Some(0x97));
}

#[test]
fn copies_are_told_from_resends() {
    let (mut builder, alice, bob) = HistoryBuilder::with_subscriber("t", QOS1);
    let message = builder.says(alice, "t", QOS1);
    let first = builder.hears(bob, message, 1);
    builder.reconnects(bob);
    let again = Publish { dup: true, ..builder.copy(message, 1) };
    builder.takes_as(bob, again);
    builder.takes(bob, message, 2);
    let model = model(&builder);
    let copies: Vec<DeliveryKind> = model.deliveries.iter().flatten().map(|delivery| delivery.copy).collect();
    assert_eq!(
        copies,
        [DeliveryKind::First, DeliveryKind::Resend { of: first }, DeliveryKind::Further { of: first }]
    );
}

#[test]
fn a_subscription_binds_from_its_answer_until_it_may_be_given_up() {
    let mut builder = HistoryBuilder::new();
    let (alice, bob) = (builder.durable("alice"), builder.durable("bob"));
    let early = builder.says(alice, "t", QOS1);
    builder.subscribes(bob, "t", QOS1);
    let bound = builder.says(alice, "t", QOS1);
    let unreliable = builder.says(alice, "t", QOS0);
    builder.ends();
    let before = model(&builder);
    let expected: Vec<_> = before.expected.iter().map(|expected| (expected.tag, expected.missing)).collect();
    assert_eq!(expected, [(bound, DeliveryStatus::Silently)]);
    assert!(before.published.contains_key(&early) && before.published.contains_key(&unreliable));

    let (mut builder, alice, bob) = HistoryBuilder::with_subscriber("t", QOS1);
    builder.says(alice, "t", QOS1);
    builder.unsubscribes(bob, "t");
    builder.ends();
    assert!(model(&builder).expected.is_empty());
}

#[test]
fn a_recorded_reason_excuses_the_session_it_names() {
    let mut builder = HistoryBuilder::new();
    let (alice, bob, carol) = (builder.durable("alice"), builder.durable("bob"), builder.durable("carol"));
    builder.subscribes(bob, "t", QOS1);
    builder.subscribes(carol, "t", QOS1);
    let message = builder.says(alice, "t", QOS1);
    builder.drops(bob, message, DropReason::QueueFull);
    builder.ends();
    let model = model(&builder);
    let excused =
        model.expected.iter().filter(|expected| matches!(expected.missing, DeliveryStatus::Excused(..)));
    assert_eq!(excused.count(), 1);
    assert_eq!(
        model.expected.iter().filter(|expected| expected.missing == DeliveryStatus::Silently).count(),
        1
    );
}

#[test]
fn writes_on_one_connection_are_in_order_and_others_only_if_one_was_answered_first() {
    let mut builder = HistoryBuilder::new();
    let (alice, bob) = (builder.durable("alice"), builder.durable("bob"));
    let retained = |id| Publish { topic: "t".into(), qos: QOS1, id, retain: true, ..Publish::default() };
    let one = builder.publishes_with(alice, retained(1));
    let two = builder.publishes_with(alice, retained(2));
    let three = builder.publishes_with(bob, retained(1));
    builder.acknowledged(alice, two);
    let four = builder.publishes_with(bob, retained(2));
    let model = model(&builder);
    let write = |tag| model.writes["t"].iter().find(|write| write.tag == Some(tag)).expect("a write");
    assert!(write(one).surely_before(write(two)) && !write(two).surely_before(write(one)));
    assert!(!write(two).surely_before(write(three)) && !write(three).surely_before(write(two)));
    assert!(write(two).surely_before(write(four)) && !write(one).surely_before(write(four)));
}

#[test]
fn a_pubcomp_before_the_pubrec_does_not_end_a_publish() {
    let mut builder = HistoryBuilder::new();
    let alice = builder.durable("alice");
    let message = builder.publishes(alice, "t", QOS2, 1);
    builder.got(alice, Packet::PubComp(Ack { id: 1, reason: 0x92 }));
    let pubrec = builder.got(alice, Packet::PubRec(Ack { id: 1, reason: 0 }));
    let model = model(&builder);
    let message = &model.published[&message];
    assert_eq!((message.acknowledged, message.completed), (Some(pubrec), None));
}
