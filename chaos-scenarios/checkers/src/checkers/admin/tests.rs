//! Histories with administrative commands, for their own checkers and for those that the commands affect.

use crate::checkers::admin::{ADMIN_ANSWERED, ADMIN_EFFECTIVE, LISTING_ACCURATE};
use crate::checkers::causes::CLOSE_JUSTIFIED;
use crate::checkers::client::sessions::{SESSION_PRESENT_ACCURATE, SESSION_RESUMED};
use crate::checkers::client::wills::WILL_SENT;
use crate::checkers::delivery::NO_ACKNOWLEDGED_LOSS;
use crate::checkers::history_builder::{HistoryBuilder, QOS1};
use crate::checkers::messages::MESSAGE_INTEGRITY;
use crate::checkers::retained::RETAINED_LATEST;
use broker_core::ids::{NodeId, ShardId};
use broker_core::internal::admin::AdminError;
use sim::history::{AdminEvent, ClientIndex, Connect, EventKind, FaultId, MessageId, Publish};
use sim::scenario::OperatorCommand;

const FAULT: FaultId = FaultId(7);
const NODE: NodeId = NodeId(1);

/// A simulated single node with the durable clients `alice` and `bob`.
fn start() -> (HistoryBuilder, ClientIndex, ClientIndex) {
    let mut run = HistoryBuilder::new();
    run.push(EventKind::ExactTiming);
    run.starts();
    run.wait_ms(20_000);
    let (alice, bob) = (run.durable("alice"), run.durable("bob"));
    (run, alice, bob)
}

fn record(run: &mut HistoryBuilder, event: AdminEvent) {
    run.push(EventKind::Admin(Box::new(event)));
}

fn execute(run: &mut HistoryBuilder, command: OperatorCommand, result: Result<u64, AdminError>) {
    record(run, AdminEvent::Submitted { fault: FAULT, node: NODE, command });
    record(run, AdminEvent::Answered { fault: FAULT, result });
}

#[test]
fn a_deletion_ends_only_its_own_session_and_only_if_it_took_effect() {
    // The result, whether alice's session is the target and is resumed, and the checker that objects.
    let cases = [
        (Ok(1), true, false, None),
        (Ok(1), true, true, Some(SESSION_PRESENT_ACCURATE)),
        (Ok(0), true, true, Some(SESSION_PRESENT_ACCURATE)),
        (Ok(1), false, false, Some(SESSION_RESUMED)),
        (Err(AdminError::Undecided), true, false, None),
        (Err(AdminError::Undecided), true, true, None),
        (Err(AdminError::DiskFull), true, false, Some(SESSION_RESUMED)),
    ];
    for (result, is_target, is_resumed, violated) in cases {
        let (mut run, alice, bob) = start();
        run.leaves(alice, 0);
        execute(&mut run, OperatorCommand::DeleteSession(if is_target { alice } else { bob }), result);
        run.join_as(alice, run.connect_of(alice), is_resumed);
        match violated {
            Some(checker) => assert_eq!(run.violation(checker).client, Some(alice)),
            None => run.holds(&[SESSION_RESUMED, SESSION_PRESENT_ACCURATE]),
        }
    }
}

#[test]
fn a_deletion_closes_the_connection_and_publishes_a_delayed_will() {
    for is_correct in [true, false] {
        let (mut run, alice, bob) = start();
        run.subscribes(bob, "will", QOS1);
        run.leaves(alice, 0);
        let (tag, will) = run.will(alice, "will", 60);
        run.join_as(alice, Connect { will: Some(will), ..run.connect_of(alice) }, true);
        execute(&mut run, OperatorCommand::DeleteSession(alice), Ok(1));
        run.push(EventKind::End { restless: Vec::new() });
        assert!(run.violation(ADMIN_EFFECTIVE).what.contains("stayed open"));
        run.history.records.pop();
        run.gets_disconnect(alice, 0x8E);
        run.join_as(alice, run.connect_of(alice), false);
        if is_correct {
            run.takes(bob, tag, 1);
        }
        run.ends();
        run.holds(&[CLOSE_JUSTIFIED, ADMIN_EFFECTIVE]);
        assert_eq!(run.verdict(WILL_SENT).violation().is_none(), is_correct);
    }
}

#[test]
fn a_kick_closes_only_its_connection_with_its_reason_code() {
    let kick = || {
        let (mut run, alice, bob) = start();
        let conn = run.conn(alice);
        record(&mut run, AdminEvent::Closed { conn, reason: 0x98 });
        (run, alice, bob)
    };
    let (mut run, alice, bob) = kick();
    run.gets_disconnect(alice, 0x98);
    run.holds(&[CLOSE_JUSTIFIED, ADMIN_EFFECTIVE]);
    run.gets_disconnect(bob, 0x98);
    assert_eq!(run.violation(CLOSE_JUSTIFIED).client, Some(bob));

    let (mut run, alice, _) = kick();
    run.gets_disconnect(alice, 0x8E);
    assert!(run.violation(ADMIN_EFFECTIVE).what.contains("ended with 0x8E"));

    let (mut run, alice, _) = kick();
    run.says(alice, "a", QOS1);
    assert!(run.violation(ADMIN_EFFECTIVE).what.contains("answered a later request"));
    run.ends();
    assert!(run.violation(ADMIN_EFFECTIVE).what.contains("stayed open"));
}

#[test]
fn a_kick_publishes_the_will_but_a_ban_need_not() {
    for reason in [0x98, 0x87] {
        let (mut run, alice, bob) = start();
        run.subscribes(bob, "will", QOS1);
        run.leaves(alice, 0);
        let (_, will) = run.will(alice, "will", 0);
        let conn = run.join_as(alice, Connect { will: Some(will), ..run.connect_of(alice) }, true);
        record(&mut run, AdminEvent::Closed { conn, reason });
        run.gets_disconnect(alice, reason);
        run.ends();
        assert_eq!(run.violates(WILL_SENT), reason == 0x98);
    }
}

#[test]
fn a_redirect_waits_for_the_acknowledgements() {
    for is_acknowledged in [true, false] {
        let (mut run, alice, bob) = start();
        run.subscribes(bob, "a", QOS1);
        let (tag, conn) = (run.publishes(alice, "a", QOS1, 1), run.conn(alice));
        record(&mut run, AdminEvent::Closed { conn, reason: 0x9C });
        run.takes(bob, tag, 1);
        if is_acknowledged {
            run.acknowledged(alice, tag);
        }
        run.gets_disconnect(alice, 0x9C);
        assert_eq!(run.verdict(ADMIN_EFFECTIVE).violation().is_none(), is_acknowledged);
    }
}

#[test]
fn the_operators_message_arrives_once_unless_it_was_refused() {
    let refused = || Err(AdminError::DiskFull);
    for (result, copies, holds) in
        [(Ok(0), 1, true), (Ok(0), 0, false), (Ok(0), 2, false), (refused(), 0, true), (refused(), 1, false)]
    {
        let (mut run, alice, _) = start();
        run.subscribes(alice, "a", QOS1);
        execute(&mut run, OperatorCommand::Publish { topic: "a".into(), qos: QOS1, retain: false }, result);
        for id in 1..=copies {
            let payload = MessageId::of_operator(FAULT).payload(0);
            run.takes_as(alice, Publish { topic: "a".into(), payload, qos: QOS1, id, ..Publish::default() });
        }
        run.ends();
        run.holds(&[MESSAGE_INTEGRITY]);
        assert_eq!(run.verdict(ADMIN_EFFECTIVE).violation().is_none(), holds);
    }
}

#[test]
fn a_skipped_message_may_be_missing_and_must_not_reach_a_later_connection() {
    for is_delivered in [false, true] {
        let (mut run, alice, bob) = start();
        run.subscribes(alice, "a", QOS1);
        run.leaves(alice, 0);
        let message = run.says(bob, "a", QOS1);
        record(&mut run, AdminEvent::Skipping { fault: FAULT, client_id: "alice".into(), message });
        execute(&mut run, OperatorCommand::Skip(alice), Ok(0));
        run.join_as(alice, run.connect_of(alice), true);
        if is_delivered {
            run.takes(alice, message, 1);
        }
        run.ends();
        run.holds(&[NO_ACKNOWLEDGED_LOSS, SESSION_PRESENT_ACCURATE]);
        assert_eq!(run.violates(ADMIN_EFFECTIVE), is_delivered);
    }
}

#[test]
fn a_deleted_retained_message_is_not_sent_but_another_one_is() {
    for (deleted, is_sent) in [("a", true), ("a", false), ("b", true), ("b", false)] {
        let (mut run, alice, bob) = start();
        let tag = run.retains(alice, "a");
        execute(&mut run, OperatorCommand::DeleteRetained(deleted.into()), Ok(0));
        run.subscribes(bob, "a", QOS1);
        if is_sent {
            run.takes_as(bob, Publish { retain: true, ..run.copy(tag, 1) });
        }
        run.ends();
        assert_eq!(run.verdict(RETAINED_LATEST).violation().is_none(), is_sent == (deleted == "b"));
    }
}

#[test]
fn a_healthy_node_answers_at_once_and_without_an_error() {
    let (mut run, alice, _) = start();
    execute(&mut run, OperatorCommand::DeleteSession(alice), Ok(1));
    run.holds(&[ADMIN_ANSWERED]);
    run.history.records.pop();
    run.ends();
    assert!(run.violation(ADMIN_ANSWERED).what.contains("had no answer"));

    for error in [AdminError::Undecided, AdminError::DiskFull, AdminError::NotUpgraded] {
        let (mut run, alice, _) = start();
        execute(&mut run, OperatorCommand::DeleteSession(alice), Err(error));
        assert!(run.violation(ADMIN_ANSWERED).what.contains("without a cause"));
    }
}

#[test]
fn a_listing_has_exactly_the_established_state() {
    for wrong in ["", "open connection", "does not have", "the session of", "a session of", "as retained"] {
        let (mut run, alice, bob) = start();
        let tag = run.retains(alice, "a");
        execute(&mut run, OperatorCommand::DeleteSession(bob), Ok(1));
        run.gets_disconnect(bob, 0x8E);
        let clients = [(alice, "alice"), (bob, "bob")];
        let count = |missing, extra| 1 + usize::from(wrong == extra) - usize::from(wrong == missing);
        let conns = clients.iter().take(count("open connection", "does not have"));
        let conns = conns.map(|(client, id)| (run.conn(*client), (*id).into())).collect();
        let sessions = clients.iter().take(count("the session of", "a session of"));
        let sessions = sessions.map(|(_, id)| (*id).to_owned()).collect();
        let retained = (wrong != "as retained").then(|| ("a".to_owned(), tag)).into_iter().collect();
        record(
            &mut run,
            AdminEvent::Listed { node: NODE, shards: vec![ShardId(0)], conns, sessions, retained },
        );
        run.says(alice, "b", QOS1);
        match wrong {
            "" => run.holds(&[LISTING_ACCURATE]),
            _ => assert!(run.violation(LISTING_ACCURATE).what.contains(wrong), "{wrong}"),
        }
    }
}
