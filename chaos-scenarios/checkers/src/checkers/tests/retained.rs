use crate::checkers::Verdict;
use crate::checkers::history_builder::{HistoryBuilder, QOS0, QOS1, QOS2};
use crate::checkers::order::PUBLISH_ORDER;
use crate::checkers::retained::{RETAIN_HANDLING, RETAINED_LATEST};
use broker_core::event::DropReason;
use broker_core::time::Duration;
use sim::history::{AckReasons, ClientIndex, ClosedBy, MessageId, Packet, Publish, Subscribe, Subscription};
use sim::scenario::{AccessAction, AccessList, AccessRule};

fn given(builder: &mut HistoryBuilder, client: ClientIndex, tag: MessageId, id: u16) {
    let publish = Publish { retain: true, ..builder.copy(tag, id) };
    builder.takes_as(client, publish);
}

fn clears(builder: &mut HistoryBuilder, client: ClientIndex, topic: &str) {
    let publish = Publish { topic: topic.into(), qos: QOS1, id: 9, retain: true, ..Publish::default() };
    builder.sends(client, Packet::Publish(publish));
    builder.got(client, Packet::PubAck(sim::history::Ack::ok(9)));
}

fn with_handling(handling: u8) -> Subscription {
    Subscription { retain_handling: handling, ..Subscription::plain("t", QOS1) }
}

#[test]
fn the_last_retained_message_is_given_and_an_older_one_is_found() {
    let mut builder = HistoryBuilder::new();
    let (alice, bob) = (builder.durable("alice"), builder.durable("bob"));
    let old = builder.retains(alice, "t");
    let new = builder.retains(alice, "t");
    builder.subscribes(bob, "t", QOS1);
    given(&mut builder, bob, new, 1);
    builder.holds(&[RETAINED_LATEST, RETAIN_HANDLING]);
    given(&mut builder, bob, old, 2);
    assert_eq!(builder.violation(RETAINED_LATEST).message, Some(old));
}

#[test]
fn a_write_that_is_resent_after_its_right_was_revoked_replaces_nothing() {
    for is_revoked in [true, false] {
        let mut builder = HistoryBuilder::new();
        let (alice, bob) = (builder.durable("alice"), builder.durable("bob"));
        let old = builder.retains(bob, "t");
        let retained = Publish { topic: "t".into(), qos: QOS1, id: 3, retain: true, ..Publish::default() };
        let new = builder.publishes_with(alice, retained);
        builder.closes(alice, ClosedBy::Network);
        let from = builder.history.records.last().unwrap().at + Duration::from_millis(500);
        let (client, filter) = (Some(alice), "t".to_owned());
        let rule = AccessRule { client, allow: !is_revoked, action: AccessAction::Publish, filter };
        builder.scenario.acl.push(AccessList { from, rules: vec![rule], otherwise: true });
        builder.wait_ms(1_000);
        builder.join(alice);
        builder.republishes(alice, new);
        // MQTT 3.1.1 acknowledges a denied publish.
        builder.acknowledged(alice, new);
        builder.subscribes(bob, "t", QOS1);
        given(&mut builder, bob, old, 1);
        match is_revoked {
            true => builder.holds(&[RETAINED_LATEST]),
            false => assert_eq!(builder.violation(RETAINED_LATEST).message, Some(old)),
        }
    }
}

#[test]
fn what_another_connection_of_a_session_sends_again_replaces_nothing() {
    let mut builder = HistoryBuilder::new();
    let (alice, bob) = (builder.durable("alice"), builder.durable("bob"));
    let retained = |id, qos| Publish { topic: "t".into(), qos, id, retain: true, ..Publish::default() };
    let old = builder.publishes_with(alice, retained(11, QOS2));
    builder.closes(alice, ClosedBy::Network);
    let new = builder.publishes_with(bob, retained(8, QOS1));
    builder.acknowledged(bob, new);
    let other_alice = builder.durable("alice");
    builder.republishes(other_alice, old);
    builder.acknowledged(other_alice, old);
    builder.subscribes(bob, "t", QOS1);
    given(&mut builder, bob, new, 1);
    builder.holds(&[RETAINED_LATEST]);
}

#[test]
fn a_retained_message_behind_a_later_one_is_found() {
    let mut builder = HistoryBuilder::new();
    let (alice, bob) = (builder.durable("alice"), builder.durable("bob"));
    let old = builder.retains(alice, "t");
    builder.subscribes(bob, "t", QOS1);
    let passing = builder.publishes(alice, "t", QOS1, 9);
    builder.acknowledged(alice, passing);
    builder.takes(bob, passing, 1);
    given(&mut builder, bob, old, 2);
    builder.holds(&[PUBLISH_ORDER]);
    let new = builder.retains(alice, "t");
    builder.takes(bob, new, 3);
    builder.holds(&[PUBLISH_ORDER]);
    builder.subscribes(bob, "t", QOS1);
    given(&mut builder, bob, new, 4);
    builder.holds(&[PUBLISH_ORDER]);
    let other = builder.retains(alice, "t");
    let newest = builder.retains(alice, "t");
    builder.takes(bob, newest, 5);
    given(&mut builder, bob, other, 6);
    assert_eq!(builder.violation(PUBLISH_ORDER).message, Some(other));
}

#[test]
fn in_the_simulator_a_retained_message_precedes_the_live_ones_of_its_only_subscription() {
    for subscriptions in [1, 2] {
        let mut builder = HistoryBuilder::new();
        builder.push(sim::history::EventKind::ExactTiming);
        let (alice, bob) = (builder.durable("alice"), builder.durable("bob"));
        let old = builder.retains(alice, "t");
        (0..subscriptions).for_each(|_| builder.subscribes(bob, "t", QOS1));
        let live = builder.says(alice, "t", QOS1);
        builder.takes(bob, live, 1);
        given(&mut builder, bob, old, 2);
        assert_eq!(builder.violates(PUBLISH_ORDER), subscriptions == 1);
    }
}

#[test]
fn a_retained_message_that_is_not_given_is_found() {
    for qos in [QOS1, QOS0] {
        let mut builder = HistoryBuilder::new();
        let (alice, bob) = (builder.durable("alice"), builder.durable("bob"));
        let message = builder.retains(alice, "t");
        builder.subscribes(bob, "t", qos);
        builder.ends();
        assert_eq!(builder.violation(RETAINED_LATEST).message, Some(message));
    }
}

#[test]
fn a_deleted_message_that_comes_back_is_found() {
    let mut builder = HistoryBuilder::new();
    let (alice, bob) = (builder.durable("alice"), builder.durable("bob"));
    let message = builder.retains(alice, "t");
    clears(&mut builder, alice, "t");
    builder.subscribes(bob, "t", QOS1);
    builder.ends();
    builder.holds(&[RETAINED_LATEST]);
    given(&mut builder, bob, message, 1);
    assert_eq!(builder.violation(RETAINED_LATEST).message, Some(message));
}

#[test]
fn a_delete_that_may_have_come_later_excuses_both() {
    let mut builder = HistoryBuilder::new();
    let (alice, bob) = (builder.durable("alice"), builder.durable("bob"));
    let carol = builder.durable("carol");
    builder.retains(alice, "t");
    let clear = Publish { topic: "t".into(), qos: QOS1, id: 9, retain: true, ..Publish::default() };
    builder.sends(carol, Packet::Publish(clear));
    builder.subscribes(bob, "t", QOS1);
    builder.ends();
    builder.holds(&[RETAINED_LATEST]);
}

#[test]
fn retain_handling_is_respected() {
    for (handling, again) in [(2, false), (1, true)] {
        let mut builder = HistoryBuilder::new();
        let (alice, bob) = (builder.durable("alice"), builder.durable("bob"));
        let message = builder.retains(alice, "t");
        builder.subscribes_with(bob, with_handling(handling), None);
        if again {
            given(&mut builder, bob, message, 1);
            builder.subscribes_with(bob, with_handling(handling), None);
        }
        builder.ends();
        builder.holds(&[RETAINED_LATEST, RETAIN_HANDLING]);
        given(&mut builder, bob, message, 2);
        assert_eq!(builder.violation(RETAIN_HANDLING).message, Some(message), "retain handling {handling}");
    }
}

#[test]
fn with_handling_0_a_new_subscribe_asks_again() {
    let mut builder = HistoryBuilder::new();
    let (alice, bob) = (builder.durable("alice"), builder.durable("bob"));
    let message = builder.retains(alice, "t");
    for id in [1, 2] {
        builder.subscribes_with(bob, with_handling(0), None);
        given(&mut builder, bob, message, id);
    }
    builder.ends();
    builder.holds(&[RETAINED_LATEST, RETAIN_HANDLING]);
}

#[test]
fn a_group_is_given_no_retained_messages() {
    let mut builder = HistoryBuilder::new();
    let (alice, bob) = (builder.durable("alice"), builder.durable("bob"));
    let message = builder.retains(alice, "t");
    builder.subscribes(bob, "$share/g/t", QOS1);
    given(&mut builder, bob, message, 1);
    assert_eq!(builder.violation(RETAIN_HANDLING).message, Some(message));
}

#[test]
fn retain_set_on_what_was_published_without_is_found() {
    let (mut builder, alice, bob) = HistoryBuilder::with_subscriber("t", QOS1);
    let message = builder.says(alice, "t", QOS1);
    given(&mut builder, bob, message, 1);
    assert_eq!(builder.violation(RETAIN_HANDLING).message, Some(message));
}

#[test]
fn retain_stays_only_as_it_was_asked_for() {
    for as_published in [true, false] {
        let mut builder = HistoryBuilder::new();
        let (alice, bob) = (builder.durable("alice"), builder.durable("bob"));
        let options = Subscription { retain_as_published: as_published, ..with_handling(2) };
        builder.subscribes_with(bob, options, None);
        let message = builder.retains(alice, "t");
        given(&mut builder, bob, message, 1);
        match as_published {
            true => builder.holds(&[RETAIN_HANDLING]),
            false => assert_eq!(builder.violation(RETAIN_HANDLING).message, Some(message)),
        }
    }
}

/// Bob subscribes while Alice's retained message is on its way.
fn around_a_subscribe() -> (HistoryBuilder, ClientIndex, MessageId) {
    let mut builder = HistoryBuilder::new();
    let (alice, bob) = (builder.durable("alice"), builder.durable("bob"));
    let publish = Publish { topic: "t".into(), qos: QOS1, id: 8, retain: true, ..Publish::default() };
    let message = builder.publishes_with(alice, publish);
    builder.asks(bob, Subscription::plain("t", QOS1), None);
    builder.acknowledged(alice, message);
    builder.got(bob, Packet::SubAck(AckReasons { id: 900, reasons: vec![1] }));
    (builder, bob, message)
}

#[test]
fn what_no_local_keeps_back_by_the_time_it_takes_effect_need_not_come() {
    for (no_local, filter) in [(true, "t"), (false, "t"), (true, "+")] {
        let mut builder = HistoryBuilder::new();
        let alice = builder.durable("alice");
        let later = Subscription { no_local, ..Subscription::plain(filter, QOS1) };
        for (id, options) in [(1, Subscription::plain("t", QOS1)), (2, later)] {
            let subscribe = Subscribe { id, filters: vec![options], subscription_id: None };
            builder.sends(alice, Packet::Subscribe(subscribe));
        }
        let publish = Publish { topic: "t".into(), qos: QOS1, id: 8, retain: true, ..Publish::default() };
        let message = builder.publishes_with(alice, publish);
        for id in [1, 2] {
            builder.got(alice, Packet::SubAck(AckReasons { id, reasons: vec![1] }));
        }
        builder.acknowledged(alice, message);
        builder.ends();
        let may_be_kept_back = no_local && filter == "t";
        let verdict = builder.verdict(RETAIN_HANDLING);
        assert_eq!(verdict == Verdict::Holds, may_be_kept_back, "{verdict:?}");
    }
}

#[test]
fn around_suback_a_message_comes_once() {
    for retained in [true, false] {
        let (mut builder, bob, message) = around_a_subscribe();
        let publish = Publish { retain: retained, ..builder.copy(message, 1) };
        builder.takes_as(bob, publish);
        builder.ends();
        builder.holds(&[RETAINED_LATEST, RETAIN_HANDLING]);
    }
    let (mut builder, _, message) = around_a_subscribe();
    builder.ends();
    assert_eq!(builder.violation(RETAIN_HANDLING).message, Some(message));

    let (mut builder, bob, message) = around_a_subscribe();
    builder.takes(bob, message, 1);
    given(&mut builder, bob, message, 2);
    assert_eq!(builder.violation(RETAIN_HANDLING).message, Some(message));
}

#[test]
fn no_local_keeps_a_sessions_own_retained_message_from_it() {
    let mut builder = HistoryBuilder::new();
    let alice = builder.durable("alice");
    builder.asks(alice, Subscription { no_local: true, ..Subscription::plain("t", QOS1) }, None);
    builder.retains(alice, "t");
    builder.got(alice, Packet::SubAck(AckReasons { id: 900, reasons: vec![1] }));
    builder.ends();
    builder.holds(&[RETAINED_LATEST, RETAIN_HANDLING]);
}

#[test]
fn no_local_excuses_a_missing_message_if_an_own_write_may_be_the_latest() {
    for no_local in [true, false] {
        let mut builder = HistoryBuilder::new();
        let (alice, bob) = (builder.durable("alice"), builder.durable("bob"));
        builder.retains(bob, "t");
        let publish = Publish { topic: "t".into(), qos: QOS1, id: 8, retain: true, ..Publish::default() };
        let own = builder.publishes_with(alice, publish);
        builder.asks(alice, Subscription { no_local, ..Subscription::plain("t", QOS1) }, None);
        builder.acknowledged(alice, own);
        builder.got(alice, Packet::SubAck(AckReasons { id: 900, reasons: vec![1] }));
        builder.ends();
        assert_eq!(builder.verdict(RETAINED_LATEST).violation().is_none(), no_local);
    }
}

#[test]
fn an_own_retained_message_violates_no_local() {
    for no_local in [true, false] {
        let mut builder = HistoryBuilder::new();
        builder.starts();
        let (alice, bob) = (builder.durable("alice"), builder.durable("bob"));
        let own = builder.retains(alice, "t");
        // No Local is judged only in histories with broker events, so add an unrelated one.
        builder.drops(bob, own, DropReason::QueueFull);
        builder.subscribes_with(alice, Subscription { no_local, ..Subscription::plain("t", QOS1) }, None);
        given(&mut builder, alice, own, 1);
        assert_eq!(builder.violates(RETAINED_LATEST), no_local);
    }
}

#[test]
fn qos_0_that_may_be_the_retained_message_may_be_lost_with_the_connection() {
    for later in [QOS1, QOS0] {
        let mut builder = HistoryBuilder::new();
        let (alice, carol) = (builder.durable("alice"), builder.durable("carol"));
        let bob = builder.durable("bob");
        builder.retains(alice, "t");
        let id = if later == QOS0 { 0 } else { 7 };
        let publish = Publish { topic: "t".into(), qos: later, id, retain: true, ..Publish::default() };
        let tag = builder.publishes_with(carol, publish);
        if later == QOS1 {
            builder.acknowledged(carol, tag);
        }
        builder.subscribes(bob, "t", QOS1);
        builder.leaves(bob, 0);
        builder.join(bob);
        builder.ends();
        if later == QOS1 {
            builder.violation(RETAINED_LATEST);
        } else {
            builder.holds(&[RETAINED_LATEST]);
        }
    }
}

#[test]
fn a_queued_live_copy_does_not_replace_the_retained_message() {
    for is_given in [true, false] {
        let (mut builder, alice, bob) = HistoryBuilder::with_subscriber("t", QOS1);
        let tag = builder.retains(alice, "t");
        // The rule applies only to histories with the broker's events.
        builder.drops(alice, tag, DropReason::QueueFull);
        builder.subscribes(bob, "t", QOS1);
        builder.takes(bob, tag, 1);
        if is_given {
            given(&mut builder, bob, tag, 2);
        }
        builder.ends();
        assert_eq!(builder.verdict(RETAINED_LATEST).violation().is_none(), is_given);
    }
}
