use crate::checkers::Verdict;
use crate::checkers::delivery::{NO_ACKNOWLEDGED_LOSS, SUBACK_EFFECTIVE};
use crate::checkers::history_builder::{HistoryBuilder, QOS1};
use crate::checkers::liveness::{CONVERGES_CHECKER, KEEP_ALIVE};
use broker_core::Durability;
use broker_core::event::{Event, SessionEnd};
use broker_core::ids::NodeId;
use broker_core::time::Instant;
use sim::history::{ClosedBy, ConnAck, Connect, Disconnect, DownReason, EventKind, Packet};
use sim::scenario::{AccessAction, AccessList, AccessRule, Direction, FaultKind};

#[test]
fn a_client_that_stays_restless_is_found() {
    let mut builder = HistoryBuilder::new();
    let alice = builder.durable("alice");
    builder.ends_with(&[alice]);
    assert_eq!(builder.violation(CONVERGES_CHECKER).client, Some(alice));
}

#[test]
fn an_exchange_that_may_be_forgotten_keeps_a_client_restless_for_good() {
    let mut builder = HistoryBuilder::new();
    builder.scenario.topology.nodes[0].durability = Durability::Async;
    builder.starts();
    let alice = builder.durable("alice");
    builder.goes_down(DownReason::Killed, &[alice]);
    builder.starts();
    builder.join(alice);
    builder.ends_with(&[alice]);
    assert!(matches!(builder.verdict(CONVERGES_CHECKER), Verdict::Unknown(_)));
}

#[test]
fn what_went_with_a_session_that_was_replaced_unseen_is_not_waited_for() {
    for seen in [false, true] {
        let mut builder = HistoryBuilder::new();
        builder.starts();
        let alice = builder.durable("alice");
        builder.closes(alice, ClosedBy::Client);
        let connect = Connect { clean_start: true, ..builder.connect_of(alice) };
        let conn = if seen { builder.join_as(alice, connect, false) } else { builder.call(alice, connect) };
        let event = Event::Connected { conn, client_id: "alice".into(), protocol: 5, session_present: false };
        builder.emits(event);
        builder.reconnects(alice);
        builder.ends_with(&[alice]);
        let verdict = builder.verdict(CONVERGES_CHECKER);
        assert_eq!(verdict == Verdict::Holds, !seen, "{verdict:?}");
    }
}

#[test]
fn a_session_that_was_replaced_unseen_stays_so_until_the_client_hears_of_it() {
    for told in [false, true] {
        let mut builder = HistoryBuilder::new();
        builder.starts();
        let alice = builder.durable("alice");
        builder.closes(alice, ClosedBy::Client);
        let conn = builder.call(alice, Connect { clean_start: true, ..builder.connect_of(alice) });
        let event = Event::Connected { conn, client_id: "alice".into(), protocol: 5, session_present: false };
        builder.emits(event);
        builder.reconnects(alice);
        builder.closes(alice, ClosedBy::Client);
        builder.join_as(alice, builder.connect_of(alice), !told);
        builder.ends_with(&[alice]);
        let verdict = builder.verdict(CONVERGES_CHECKER);
        assert_eq!(verdict == Verdict::Holds, !told, "{verdict:?}");
    }
}

#[test]
fn what_went_with_a_session_that_ended_and_was_begun_unseen_is_not_waited_for() {
    for (ended, asked_between) in [(true, true), (false, true), (true, false)] {
        let mut builder = HistoryBuilder::new();
        builder.starts();
        let alice = builder.durable("alice");
        builder.closes(alice, ClosedBy::Client);
        if asked_between {
            builder.call(alice, builder.connect_of(alice));
        }
        if ended {
            builder.emits(Event::SessionEnded { client_id: "alice".into(), why: SessionEnd::Expired });
        }
        if asked_between {
            builder.closes(alice, ClosedBy::Client);
        }
        builder.join(alice);
        builder.ends_with(&[alice]);
        let verdict = builder.verdict(CONVERGES_CHECKER);
        assert_eq!(verdict == Verdict::Holds, ended && asked_between, "{verdict:?}");
    }
}

#[test]
fn a_node_that_was_replaced_or_has_left_need_not_come_back() {
    for kind in [
        FaultKind::Replace { old: NodeId(1), new: NodeId(2), lost: true },
        FaultKind::Leave { node: NodeId(1) },
        FaultKind::Drain { node: NodeId(1) },
    ] {
        let mut builder = HistoryBuilder::new();
        builder.starts();
        builder.fault(kind.clone(), 10);
        builder.goes_down(DownReason::PowerLost, &[]);
        builder.ends();
        let drained = matches!(kind, FaultKind::Drain { .. });
        let verdict = builder.verdict(CONVERGES_CHECKER);
        assert_eq!(verdict == Verdict::Holds, !drained, "{kind:?}: {verdict:?}");
    }
}

#[test]
fn what_went_with_a_session_that_was_taken_over_unseen_is_not_waited_for() {
    for clean_start in [false, true] {
        let mut builder = HistoryBuilder::new();
        builder.starts();
        let alice = builder.durable("alice");
        let first = builder.conn(alice);
        builder.call(alice, Connect { clean_start, ..builder.connect_of(alice) });
        builder.got_on(
            alice,
            first,
            Packet::Disconnect(Disconnect { reason: 0x8e, ..Disconnect::default() }),
        );
        builder.join(alice);
        builder.ends_with(&[alice]);
        let verdict = builder.verdict(CONVERGES_CHECKER);
        assert_eq!(verdict == Verdict::Holds, clean_start, "{verdict:?}");
    }
}

#[test]
fn a_history_without_an_end_cannot_be_judged() {
    let mut builder = HistoryBuilder::new();
    builder.durable("alice");
    assert!(matches!(builder.verdict(CONVERGES_CHECKER), Verdict::Unknown(_)));
}

#[test]
fn a_node_that_stays_down_or_refuses_its_disk_is_found() {
    let mut builder = HistoryBuilder::new();
    builder.starts();
    builder.goes_down(DownReason::DiskFailed("full".to_owned()), &[]);
    builder.ends();
    builder.violation(CONVERGES_CHECKER);

    let mut builder = HistoryBuilder::new();
    builder.push(EventKind::NodeRefused { node: NodeId(1), why: "damage at record 7".to_owned() });
    builder.ends();
    builder.violation(CONVERGES_CHECKER);
}

#[test]
fn a_node_that_refuses_a_rotten_disk_does_what_it_must() {
    let mut builder = HistoryBuilder::new();
    builder.fault(FaultKind::BitRot { node: NodeId(1), bits: 3 }, 10);
    builder.push(EventKind::NodeRefused { node: NodeId(1), why: "damage at record 7".to_owned() });
    builder.ends();
    assert!(matches!(builder.verdict(CONVERGES_CHECKER), Verdict::Unknown(_)));
}

fn with_keep_alive(keep_alive_s: u16) -> (HistoryBuilder, sim::history::ClientIndex) {
    let mut builder = HistoryBuilder::new();
    let alice = builder.durable("alice");
    builder.closes(alice, ClosedBy::Network);
    let connect = Connect { keep_alive_s, ..builder.connect_of(alice) };
    builder.join_as(alice, connect, true);
    (builder, alice)
}

#[test]
fn a_silent_client_that_is_kept_is_found() {
    let (mut builder, alice) = with_keep_alive(2);
    builder.wait_ms(3_100);
    builder.sends(alice, Packet::PingReq);
    builder.holds(&[KEEP_ALIVE]);
    builder.wait_ms(6_000);
    builder.closes(alice, ClosedBy::Broker);
    assert_eq!(builder.violation(KEEP_ALIVE).client, Some(alice));
}

#[test]
fn a_client_that_is_closed_in_time_is_no_finding() {
    let (mut builder, alice) = with_keep_alive(2);
    builder.wait_ms(3_000);
    builder.gets_disconnect(alice, 0x8d);
    builder.holds(&[KEEP_ALIVE]);
}

#[test]
fn a_client_that_is_closed_too_soon_is_found() {
    for keep_alive_s in [0, 4] {
        let (mut builder, alice) = with_keep_alive(keep_alive_s);
        builder.wait_ms(2_000);
        builder.gets_disconnect(alice, 0x8d);
        assert_eq!(builder.violation(KEEP_ALIVE).client, Some(alice));
    }
}

#[test]
fn a_queue_that_is_not_drained_in_time_is_found() {
    let (mut builder, alice, bob) = HistoryBuilder::with_subscriber("t", QOS1);
    let messages = [(); 3].map(|()| builder.says(alice, "t", QOS1));
    builder.push(EventKind::Healed);
    builder.wait_ms(10_000);
    builder.takes(bob, messages[0], 1);
    builder.push(EventKind::End { restless: Vec::new() });
    assert_eq!(builder.violation(CONVERGES_CHECKER).client, Some(bob));
    // The delivery checkers hold, because the missing messages may still arrive.
    builder.holds(&[NO_ACKNOWLEDGED_LOSS, SUBACK_EFFECTIVE]);
}

#[test]
fn a_client_that_may_not_leave_its_will_has_its_answer() {
    for denied in [true, false] {
        let mut builder = HistoryBuilder::new();
        let rules = vec![AccessRule {
            client: None,
            allow: false,
            action: AccessAction::Publish,
            filter: if denied { "w" } else { "v" }.to_owned(),
        }];
        builder.scenario.acl.push(AccessList { from: Instant::ZERO, rules, otherwise: true });
        let alice = builder.durable("alice");
        builder.leaves(alice, 0);
        let (_, will) = builder.will(alice, "w", 0);
        let connect = Connect { will: Some(will), ..builder.connect_of(alice) };
        builder.call(alice, connect);
        builder.got(alice, Packet::ConnAck(ConnAck::bare(0x87)));
        builder.closes(alice, ClosedBy::Broker);
        builder.ends_with(&[alice]);
        match denied {
            true => builder.holds(&[CONVERGES_CHECKER]),
            false => assert_eq!(builder.violation(CONVERGES_CHECKER).client, Some(alice)),
        }
    }
}

#[test]
fn a_client_that_stood_still_for_too_long_and_is_served_is_found() {
    for (still_ms, served) in [(6_000, true), (6_000, false), (2_000, true)] {
        let (mut builder, alice) = with_keep_alive(2);
        builder.says(alice, "t", QOS1);
        builder.fault(FaultKind::ClientStall { client: alice }, still_ms);
        if served {
            builder.says(alice, "t", QOS1);
        }
        builder.closes(alice, ClosedBy::Broker);
        match still_ms > 3_000 && served {
            true => assert_eq!(builder.violation(KEEP_ALIVE).client, Some(alice)),
            false => builder.holds(&[KEEP_ALIVE]),
        }
    }
}

#[test]
fn a_client_that_was_not_heard_for_too_long_and_is_served_is_found() {
    let (mut builder, alice) = with_keep_alive(2);
    builder.says(alice, "t", QOS1);
    builder.fault(FaultKind::Stall { client: alice, direction: Direction::ToBroker }, 6_000);
    builder.says(alice, "t", QOS1);
    assert_eq!(builder.violation(KEEP_ALIVE).client, Some(alice));
}
