use crate::checkers::delivery::NO_SILENT_DROP;
use crate::checkers::history_builder::{HistoryBuilder, QOS1};
use crate::checkers::locked_backlog::BACKLOG_SURVIVES_REVOCATION;
use broker_core::event::{DropReason, Event};
use broker_core::time::Duration;
use sim::history::{ClientIndex, EventKind, MessageId};
use sim::scenario::{AccessAction, AccessList, AccessRule};

fn set_access(builder: &mut HistoryBuilder, client: ClientIndex, allow: bool) {
    let from = builder.history.records.last().unwrap().at + Duration::from_millis(500);
    let rule =
        AccessRule { client: Some(client), allow, action: AccessAction::Subscribe, filter: "t".to_owned() };
    builder.scenario.acl.push(AccessList { from, rules: vec![rule], otherwise: true });
    builder.wait_ms(1_000);
}

/// Bob loses access while he is away, before or after a message is queued for him, and then reconnects.
fn withdrawal(is_standing: bool) -> (HistoryBuilder, ClientIndex, MessageId) {
    let mut builder = HistoryBuilder::new();
    builder.push(EventKind::ExactTiming);
    builder.starts();
    let (alice, bob) = builder.publisher_and_subscriber("t", QOS1);
    builder.leaves(bob, 0);
    set_access(&mut builder, bob, !is_standing);
    let message = builder.says(alice, "t", QOS1);
    set_access(&mut builder, bob, false);
    builder.join(bob);
    (builder, bob, message)
}

#[test]
fn a_locked_message_must_arrive_after_the_undo() {
    let (mut builder, bob, message) = withdrawal(false);
    set_access(&mut builder, bob, true);
    builder.takes(bob, message, 1);
    builder.ends();
    builder.holds(&[BACKLOG_SURVIVES_REVOCATION]);

    let (mut builder, bob, message) = withdrawal(false);
    builder.drops(bob, message, DropReason::NotAuthorized);
    set_access(&mut builder, bob, true);
    builder.ends();
    assert_eq!(builder.violation(BACKLOG_SURVIVES_REVOCATION).message, Some(message));
}

#[test]
fn a_message_under_a_standing_denial_may_be_skipped() {
    let (mut builder, bob, message) = withdrawal(true);
    builder.drops(bob, message, DropReason::NotAuthorized);
    set_access(&mut builder, bob, true);
    builder.ends();
    builder.holds(&[BACKLOG_SURVIVES_REVOCATION]);
}

#[test]
fn a_message_may_stay_locked_if_the_broker_reports_that() {
    let (mut builder, _, message) = withdrawal(false);
    let (client_id, topic, payload) = ("bob".into(), "t".into(), message.payload(0));
    builder.emits(Event::Locked { client_id, topic, payload });
    builder.ends();
    builder.holds(&[BACKLOG_SURVIVES_REVOCATION, NO_SILENT_DROP]);
}
