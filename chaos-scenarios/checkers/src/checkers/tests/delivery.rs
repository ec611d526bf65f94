use crate::checkers::Verdict;
use crate::checkers::acknowledged_drops::QUEUED_OR_REFUSED;
use crate::checkers::client::sessions::KEEP_UNTIL_EXPIRY;
use crate::checkers::delivery::{
    NO_ACKNOWLEDGED_LOSS, NO_SILENT_DROP, QOS1_NEW_AFTER_ACK, QOS2_NEW_AFTER_COMP, RESUBSCRIBE_NO_LOSS,
    RESUMED_SUBSCRIPTIONS_ACTIVE, SUBACK_EFFECTIVE,
};
use crate::checkers::history_builder::{HistoryBuilder, QOS0, QOS1, QOS2};
use crate::model::{DeliveryStatus, Model};
use broker_core::Durability;
use broker_core::event::{DropReason, Event};
use broker_core::ids::WriteId;
use sim::history::{ClientIndex, DownReason, EventKind, MessageId, Publish, Subscription};
use sim::scenario::{BrokerOption, FaultKind};

#[test]
fn a_message_lost_for_a_connected_subscriber_is_found() {
    let (mut builder, alice, _) = HistoryBuilder::with_subscriber("t", QOS1);
    let lost = builder.says(alice, "t", QOS1);
    builder.ends();
    assert_eq!(builder.violation(NO_ACKNOWLEDGED_LOSS).message, Some(lost));
    assert_eq!(builder.violation(SUBACK_EFFECTIVE).message, Some(lost));
    builder.holds(&[
        QOS2_NEW_AFTER_COMP,
        QOS1_NEW_AFTER_ACK,
        RESUMED_SUBSCRIPTIONS_ACTIVE,
        KEEP_UNTIL_EXPIRY,
        RESUBSCRIBE_NO_LOSS,
    ]);
}

#[test]
fn a_message_lost_in_a_crash_is_found() {
    let (mut builder, alice, bob) = HistoryBuilder::with_subscriber("t", QOS2);
    let lost = builder.says(alice, "t", QOS2);
    builder.goes_down(DownReason::PowerLost, &[alice, bob]);
    builder.starts();
    builder.join(alice);
    builder.join(bob);
    builder.ends();
    assert_eq!(builder.violation(NO_ACKNOWLEDGED_LOSS).message, Some(lost));
}

#[test]
fn with_writes_in_the_background_a_crash_excuses_everything() {
    let mut builder = HistoryBuilder::new();
    builder.scenario.topology.nodes[0].durability = Durability::Async;
    let (alice, bob) = builder.publisher_and_subscriber("t", QOS1);
    builder.says(alice, "t", QOS1);
    builder.goes_down(DownReason::PowerLost, &[alice, bob]);
    builder.starts();
    builder.join(bob);
    builder.ends();
    assert!(matches!(builder.verdict(NO_ACKNOWLEDGED_LOSS), Verdict::Unknown(_)));
}

#[test]
fn what_was_not_acknowledged_or_not_surely_wanted_may_be_missing() {
    let mut builder = HistoryBuilder::new();
    let (alice, bob, carol) = (builder.durable("alice"), builder.durable("bob"), builder.durable("carol"));
    builder.subscribes(bob, "t", QOS0);
    builder.publishes(alice, "t", QOS1, 3);
    builder.asks(carol, Subscription::plain("t", QOS1), None);
    builder.says(alice, "t", QOS1);
    builder.ends();
    builder.holds(&[
        NO_ACKNOWLEDGED_LOSS,
        QOS1_NEW_AFTER_ACK,
        RESUMED_SUBSCRIPTIONS_ACTIVE,
        KEEP_UNTIL_EXPIRY,
        RESUBSCRIBE_NO_LOSS,
    ]);
}

#[test]
fn what_is_queued_for_a_client_that_is_away_is_not_missing_yet() {
    let (mut builder, alice, bob) = HistoryBuilder::with_subscriber("t", QOS1);
    builder.leaves(bob, 0);
    builder.says(alice, "t", QOS1);
    builder.ends();
    builder.is_fine();
}

#[test]
fn a_message_lost_while_its_session_was_away_is_found() {
    let (mut builder, alice, bob) = HistoryBuilder::with_subscriber("t", QOS1);
    builder.leaves(bob, 0);
    let lost = builder.says(alice, "t", QOS1);
    builder.join(bob);
    builder.ends();
    assert_eq!(builder.violation(KEEP_UNTIL_EXPIRY).message, Some(lost));
    builder.holds(&[RESUMED_SUBSCRIPTIONS_ACTIVE, SUBACK_EFFECTIVE]);
}

#[test]
fn a_resumed_session_that_hears_nothing_is_found() {
    let (mut builder, alice, bob) = HistoryBuilder::with_subscriber("t", QOS1);
    builder.reconnects(bob);
    let lost = builder.says(alice, "t", QOS1);
    builder.ends();
    assert_eq!(builder.violation(RESUMED_SUBSCRIPTIONS_ACTIVE).message, Some(lost));
    builder.holds(&[KEEP_UNTIL_EXPIRY, SUBACK_EFFECTIVE]);
}

#[test]
fn qos_0_is_owed_while_nothing_is_at_fault() {
    for resumed in [false, true] {
        let (mut builder, alice, bob) = HistoryBuilder::with_subscriber("t", QOS0);
        if resumed {
            builder.reconnects(bob);
        }
        let lost = builder.says(alice, "t", QOS0);
        builder.ends();
        let (sees, does_not) = if resumed {
            (RESUMED_SUBSCRIPTIONS_ACTIVE, SUBACK_EFFECTIVE)
        } else {
            (SUBACK_EFFECTIVE, RESUMED_SUBSCRIPTIONS_ACTIVE)
        };
        assert_eq!(builder.violation(sees).message, Some(lost));
        builder.holds(&[NO_ACKNOWLEDGED_LOSS, does_not]);
    }
}

#[test]
fn a_new_message_swallowed_because_its_identifier_was_used_before_is_found() {
    for (qos, violated, other) in
        [(QOS1, QOS1_NEW_AFTER_ACK, QOS2_NEW_AFTER_COMP), (QOS2, QOS2_NEW_AFTER_COMP, QOS1_NEW_AFTER_ACK)]
    {
        let (mut builder, alice, bob) = HistoryBuilder::with_subscriber("t", QOS2);
        let first = builder.says(alice, "t", qos);
        builder.takes(bob, first, 1);
        let second = builder.says(alice, "t", qos);
        builder.ends();
        assert_eq!(builder.violation(violated).message, Some(second));
        builder.holds(&[other]);
    }
}

#[test]
fn a_message_lost_while_its_subscription_was_replaced_is_found() {
    let (mut builder, alice, bob) = HistoryBuilder::with_subscriber("t", QOS1);
    let lost = builder.publishes(alice, "t", QOS1, 3);
    builder.subscribes(bob, "t", QOS2);
    builder.acknowledged(alice, lost);
    builder.ends();
    assert_eq!(builder.violation(RESUBSCRIBE_NO_LOSS).message, Some(lost));
}

#[test]
fn a_replacement_with_qos_0_excuses_what_was_under_way() {
    let (mut builder, alice, bob) = HistoryBuilder::with_subscriber("t", QOS1);
    let lost = builder.publishes(alice, "t", QOS1, 3);
    builder.subscribes(bob, "t", QOS0);
    builder.acknowledged(alice, lost);
    builder.ends();
    builder.holds(&[NO_ACKNOWLEDGED_LOSS, RESUBSCRIBE_NO_LOSS]);
}

#[test]
fn a_true_reason_excuses_and_a_false_one_does_not() {
    let mut builder = HistoryBuilder::new();
    builder.scenario.topology.nodes[0].limits.queue_messages_max = 2;
    let (alice, bob) = builder.publisher_and_subscriber("t", QOS1);
    builder.leaves(bob, 0);
    let kept = [builder.says(alice, "t", QOS1), builder.says(alice, "t", QOS1)];
    let over = builder.says(alice, "t", QOS1);
    builder.drops(bob, over, DropReason::QueueFull);
    builder.join(bob);
    builder.takes(bob, kept[0], 1);
    builder.takes(bob, kept[1], 2);
    builder.ends();
    builder.holds(&[NO_ACKNOWLEDGED_LOSS, NO_SILENT_DROP]);
    builder.scenario.topology.nodes[0].limits.queue_messages_max = 1_000;
    assert_eq!(builder.violation(NO_SILENT_DROP).message, Some(over));
}

#[test]
fn every_reason_can_be_caught_lying() {
    let reasons = [
        DropReason::Expired,
        DropReason::QueueFull,
        DropReason::SlowConsumer,
        DropReason::NotAuthorized,
        DropReason::PacketTooLarge,
        DropReason::RetainedFull,
    ];
    for reason in reasons {
        let (mut builder, alice, bob) = HistoryBuilder::with_subscriber("t", QOS1);
        let lost = builder.says(alice, "t", QOS1);
        builder.drops(bob, lost, reason);
        builder.ends();
        assert_eq!(builder.violation(NO_SILENT_DROP).message, Some(lost), "{reason:?}");
    }
    let (mut builder, alice, bob) = HistoryBuilder::with_subscriber("t", QOS1);
    let lost = builder.says(alice, "t", QOS1);
    builder.drops(bob, lost, DropReason::SessionEnded);
    builder.ends();
    assert_eq!(builder.violation(NO_SILENT_DROP).message, Some(lost), "an hour has not passed");
}

#[test]
fn a_message_that_may_expire_needs_a_reason_and_a_true_one() {
    let (mut builder, alice, bob) = HistoryBuilder::with_subscriber("t", QOS1);
    builder.leaves(bob, 0);
    let short = Publish { topic: "t".into(), qos: QOS1, id: 3, expiry_s: Some(2), ..Publish::default() };
    let lost = builder.publishes_with(alice, short);
    builder.acknowledged(alice, lost);
    builder.wait_ms(4_000);
    builder.drops(bob, lost, DropReason::Expired);
    builder.join(bob);
    builder.ends();
    builder.holds(&[NO_ACKNOWLEDGED_LOSS, NO_SILENT_DROP]);

    let (mut builder, alice, _) = HistoryBuilder::with_subscriber("t", QOS1);
    let long = Publish { topic: "t".into(), qos: QOS1, id: 3, expiry_s: Some(60), ..Publish::default() };
    let lost = builder.publishes_with(alice, long);
    builder.acknowledged(alice, lost);
    builder.emits(Event::Durable { write: WriteId(1) });
    builder.ends();
    assert_eq!(builder.violation(NO_ACKNOWLEDGED_LOSS).message, Some(lost));
    assert_eq!(builder.violation(NO_SILENT_DROP).message, Some(lost));
}

#[test]
fn without_the_brokers_own_account_reasons_are_unknown() {
    let mut builder = HistoryBuilder::new();
    builder.durable("alice");
    builder.ends();
    assert!(matches!(builder.verdict(NO_SILENT_DROP), Verdict::Unknown(_)));
}

/// A history of the simulator, in which the durable session of Bob has not received a message.
fn undelivered() -> (HistoryBuilder, ClientIndex, MessageId) {
    let mut builder = HistoryBuilder::new();
    builder.emits(Event::Durable { write: WriteId(1) });
    builder.push(EventKind::ExactTiming);
    let (alice, bob) = builder.publisher_and_subscriber("t", QOS1);
    let message = builder.says(alice, "t", QOS1);
    (builder, bob, message)
}

#[test]
fn a_full_durable_queue_drops_an_acknowledged_message_only_if_another_subscriber_takes_it() {
    for (has_taker, allows_drops) in [(false, false), (true, false), (false, true)] {
        let mut builder = HistoryBuilder::new();
        builder.push(EventKind::ExactTiming);
        builder.starts();
        if allows_drops {
            builder.fault(FaultKind::Configure { option: BrokerOption::DropNewest }, 1);
        }
        let (alice, bob, carol) = (builder.durable("alice"), builder.durable("bob"), builder.clean("carol"));
        builder.subscribes(bob, "t", QOS1);
        builder.subscribes(carol, if has_taker { "t" } else { "other" }, QOS1);
        let message = builder.says(alice, "t", QOS1);
        builder.drops(bob, message, DropReason::QueueFull);
        builder.ends();
        let lost = builder.reported_message(QUEUED_OR_REFUSED);
        assert_eq!(lost, (!has_taker && !allows_drops).then_some(message));
    }
}

#[test]
fn the_limit_of_retained_messages_excuses_no_missing_delivery() {
    let mut builder = HistoryBuilder::new();
    builder.starts();
    builder.push(EventKind::ExactTiming);
    let (alice, _) = builder.publisher_and_subscriber("t", QOS1);
    let lost = builder.says(alice, "t", QOS1);
    let reason = DropReason::RetainedFull;
    builder.emits(Event::Dropped { client_id: None, topic: "t".into(), payload: lost.payload(0), reason });
    builder.ends();
    assert_eq!(builder.reported_message(NO_SILENT_DROP), Some(lost));
}

#[test]
fn a_durable_queue_outlives_its_subscription() {
    let (mut builder, bob, lost) = undelivered();
    builder.unsubscribes(bob, "t");
    builder.ends();
    assert_eq!(builder.violation(NO_SILENT_DROP).message, Some(lost));
}

#[test]
fn the_queue_of_an_ended_session_needs_a_drop_record() {
    let reason = DropReason::SessionEnded;
    for record in ["none", "message", "count"] {
        let (mut builder, bob, message) = undelivered();
        builder.leaves(bob, 0);
        builder.join_clean(bob);
        if record == "message" {
            builder.drops(bob, message, reason);
        } else if record == "count" {
            builder.emits(Event::BacklogDropped { client_id: "bob".into(), count: 1, reason });
        }
        builder.ends();
        let lost = builder.reported_message(NO_SILENT_DROP);
        assert_eq!(lost, (record != "message").then_some(message), "{record}");
    }
}

#[test]
fn only_a_drop_within_the_group_excuses_its_message() {
    for (filter, is_lost) in [("$share/g/u", false), ("$share/h/u", true), ("u", true)] {
        let (mut builder, bob, first) = undelivered();
        builder.takes(bob, first, 1);
        let carol = builder.durable("carol");
        builder.subscribes(bob, "$share/g/u", QOS1);
        builder.subscribes(carol, filter, QOS1);
        let message = builder.says(ClientIndex(0), "u", QOS1);
        builder.drops(carol, message, DropReason::QueueFull);
        builder.ends();
        let model = Model::new(&builder.scenario, &builder.history);
        assert_eq!(
            model.expected.iter().any(|expected| expected.missing == DeliveryStatus::Silently),
            is_lost,
            "{filter}"
        );
    }
}

#[test]
fn the_queue_of_an_ended_group_needs_a_drop_record() {
    let (mut builder, bob, first) = undelivered();
    builder.takes(bob, first, 1);
    builder.subscribes(bob, "$share/g/u", QOS1);
    let message = builder.says(ClientIndex(0), "u", QOS1);
    builder.unsubscribes(bob, "$share/g/u");
    builder.ends();
    assert_eq!(builder.violation(NO_SILENT_DROP).message, Some(message));
    let (client_id, topic) = (Some("$share/g/u".into()), "u".into());
    let event =
        Event::Dropped { client_id, topic, payload: message.payload(0), reason: DropReason::SessionEnded };
    builder.emits(event);
    builder.holds(&[NO_SILENT_DROP]);
}

#[test]
fn a_message_counts_once_for_a_session_and_is_exempt_while_it_may_be_queued() {
    for stays in [true, false] {
        let (mut builder, bob, first) = undelivered();
        builder.takes(bob, first, 1);
        builder.subscribes(bob, "t", QOS1);
        builder.subscribes(bob, "#", QOS1);
        let second = builder.says(ClientIndex(0), "t", QOS1);
        builder.takes(bob, second, 2);
        if !stays {
            builder.leaves(bob, 0);
        }
        builder.ends();
        let mut judged = Vec::new();
        let model = Model::new(&builder.scenario, &builder.history);
        model.for_each_claim(|claim| judged.push(claim.expected.is_ok()));
        assert_eq!(judged, [stays; 2]);
    }
}

#[test]
fn a_fault_of_another_client_does_not_excuse_a_lost_qos_0_message() {
    for stalled in 0..3 {
        let (mut builder, bob, first) = undelivered();
        builder.takes(bob, first, 1);
        builder.durable("carol");
        builder.says(ClientIndex(0), "t", QOS0);
        builder.fault(FaultKind::ClientStall { client: ClientIndex(stalled) }, 500);
        builder.ends();
        assert_eq!(builder.violates(SUBACK_EFFECTIVE), stalled == 2, "{stalled}");
    }
}
