use crate::architectures;
use crate::checkers::client::wills::{WILL_SENT, WILL_SUPPRESSED};
use crate::checkers::history_builder::{HistoryBuilder, QOS0, QOS1};
use broker_core::event::{DropReason, Event, SessionEnd};
use broker_core::ids::{NodeId, WriteId};
use broker_core::time::Duration;
use sim::history::{ClientIndex, ClosedBy, ConnAck, Connect, DownReason, EventKind, MessageId, Packet};
use sim::scenario::{AccessAction, FaultKind};

/// Bob subscribes to the will topic, and Alice connects with a will message.
fn alice_has_a_will(delay_s: u32) -> (HistoryBuilder, ClientIndex, ClientIndex, MessageId) {
    let mut builder = HistoryBuilder::new();
    builder.starts();
    let (alice, bob) = builder.publisher_and_subscriber("w", QOS1);
    builder.leaves(alice, 0);
    let tag = builder.resumes_with_will(alice, "w", delay_s);
    (builder, alice, bob, tag)
}

#[test]
fn a_will_that_is_never_sent_is_found() {
    for close in [ClosedBy::Network, ClosedBy::Client, ClosedBy::Broker] {
        let (mut builder, alice, _, will) = alice_has_a_will(0);
        builder.closes(alice, close);
        builder.ends();
        assert_eq!(builder.violation(WILL_SENT).message, Some(will));
    }
    let (mut builder, alice, _, will) = alice_has_a_will(0);
    builder.leaves(alice, 4);
    builder.ends();
    assert_eq!(builder.violation(WILL_SENT).message, Some(will));
}

#[test]
fn a_will_that_its_subscriber_may_not_read_needs_a_drop_record() {
    let (mut builder, alice, _, will) = alice_has_a_will(0);
    builder.emits(Event::Durable { write: WriteId(1) });
    builder.push(EventKind::ExactTiming);
    let from = builder.history.records.last().unwrap().at;
    builder.denies_all(AccessAction::Subscribe, "w", from);
    builder.closes(alice, ClosedBy::Client);
    builder.ends();
    assert_eq!(builder.violation(WILL_SENT).message, Some(will));
    let (client_id, reason) = (Some("bob".into()), DropReason::NotAuthorized);
    builder.emits(Event::Dropped { client_id, topic: "w".into(), payload: will.payload(0), reason });
    builder.holds(&[WILL_SENT]);
}

#[test]
fn a_qos0_will_is_owed_only_to_a_connected_subscriber() {
    for is_connected in [true, false] {
        let mut builder = HistoryBuilder::new();
        builder.starts();
        let (alice, bob) = builder.publisher_and_subscriber("w", QOS0);
        builder.leaves(alice, 0);
        builder.wait_ms(5_000);
        builder.resumes_with_will(alice, "w", 0);
        if !is_connected {
            builder.leaves(bob, 0);
        }
        builder.leaves(alice, 4);
        builder.wait_ms(10_000);
        if !is_connected {
            builder.join(bob);
        }
        builder.ends();
        assert_eq!(builder.violates(WILL_SENT), is_connected);
    }
}

#[test]
fn a_will_that_a_crash_of_the_node_calls_for_is_sent_once() {
    for copies in [0, 1, 2] {
        let (mut builder, alice, bob, will) = alice_has_a_will(0);
        builder.goes_down(DownReason::PowerLost, &[alice, bob]);
        builder.starts();
        builder.join(bob);
        for copy in 0..copies {
            builder.takes(bob, will, copy + 1);
        }
        builder.ends();
        match copies {
            1 => builder.is_fine(),
            _ => assert_eq!(builder.violation(WILL_SENT).message, Some(will), "{copies} copies"),
        }
    }
}

#[test]
fn a_will_is_not_sent_after_an_orderly_goodbye() {
    let (mut builder, alice, bob, will) = alice_has_a_will(0);
    builder.leaves(alice, 0);
    builder.wait_ms(3_000);
    builder.holds(&[WILL_SENT, WILL_SUPPRESSED]);
    builder.takes(bob, will, 1);
    assert_eq!(builder.violation(WILL_SUPPRESSED).message, Some(will));
}

#[test]
fn a_goodbye_that_may_not_have_arrived_excuses_both() {
    let (mut builder, alice, bob, will) = alice_has_a_will(0);
    builder.leaves(alice, 0);
    builder.goes_down(DownReason::PowerLost, &[bob]);
    builder.starts();
    builder.join(bob);
    builder.takes(bob, will, 1);
    builder.ends();
    builder.holds(&[WILL_SENT, WILL_SUPPRESSED]);
}

#[test]
fn a_will_is_not_sent_if_its_client_is_back_within_the_delay() {
    let (mut builder, alice, bob, will) = alice_has_a_will(5);
    builder.closes(alice, ClosedBy::Network);
    builder.wait_ms(1_000);
    builder.join(alice);
    builder.wait_ms(10_000);
    builder.holds(&[WILL_SENT, WILL_SUPPRESSED]);
    builder.takes(bob, will, 1);
    assert_eq!(builder.violation(WILL_SUPPRESSED).message, Some(will));
}

#[test]
fn a_client_that_is_back_too_late_has_its_will_sent() {
    let (mut builder, alice, bob, will) = alice_has_a_will(2);
    builder.closes(alice, ClosedBy::Network);
    builder.wait_ms(4_000);
    builder.takes(bob, will, 1);
    builder.join(alice);
    builder.ends();
    builder.is_fine();
}

#[test]
fn a_delayed_will_that_is_never_sent_is_found() {
    let (mut builder, alice, _, will) = alice_has_a_will(2);
    builder.closes(alice, ClosedBy::Network);
    builder.ends();
    assert_eq!(builder.violation(WILL_SENT).message, Some(will));
}

#[test]
fn the_session_that_goes_on_takes_the_will_back_also_in_a_takeover() {
    let (mut builder, alice, bob, will) = alice_has_a_will(5);
    builder.join(alice);
    builder.takes(bob, will, 1);
    assert_eq!(builder.violation(WILL_SUPPRESSED).message, Some(will));
}

#[test]
fn only_a_second_session_at_another_federated_node_lets_the_will_be_sent() {
    // The architecture, the node to which the client returns, whether its first node is down, and
    // whether the will may be sent.
    let cases = [
        ("routes", 2, true, true),
        ("routes", 2, false, false),
        ("routes", 1, true, false),
        ("routes-refusing", 2, true, false),
        ("ownership", 2, true, false),
    ];
    for (name, back_at, is_down, may_be_sent) in cases {
        let mut builder = HistoryBuilder::of_cluster();
        builder.scenario.architecture = architectures::find(name).expect("a known architecture").kind;
        builder.starts();
        builder.wait_ms(60_000);
        let (alice, bob) = builder.publisher_and_subscriber("w", QOS1);
        builder.leaves(alice, 0);
        let tag = builder.resumes_with_will(alice, "w", 60);
        if is_down {
            builder.goes_down(DownReason::PowerLost, &[alice, bob]);
            builder.starts();
            builder.join(bob);
        } else {
            builder.closes(alice, ClosedBy::Network);
        }
        let back = builder.join(alice);
        for record in &mut builder.history.records {
            if let EventKind::Opened { conn, node, .. } = &mut record.kind
                && *conn == back
            {
                *node = NodeId(back_at);
            }
        }
        builder.takes(bob, tag, 1);
        let holds = builder.verdict(WILL_SUPPRESSED).violation().is_none();
        assert_eq!(holds, may_be_sent, "{name}, back at node {back_at}, first node down: {is_down}");
    }
}

#[test]
fn a_will_that_comes_long_after_its_delay_is_found_unless_there_was_more_to_receive() {
    for (waits_ms, is_late) in [(4_000, false), (10_000, true)] {
        let (mut builder, alice, bob, will) = alice_has_a_will(2);
        builder.closes(alice, ClosedBy::Network);
        builder.wait_ms(waits_ms);
        builder.takes(bob, will, 1);
        builder.ends();
        match is_late {
            true => assert_eq!(builder.violation(WILL_SENT).message, Some(will)),
            false => builder.holds(&[WILL_SENT, WILL_SUPPRESSED]),
        }
    }
}

#[test]
fn a_will_is_due_although_its_client_came_back_if_that_was_after_the_delay() {
    for (back_ms, is_due) in [(1_000, false), (8_000, true)] {
        let (mut builder, alice, _, will) = alice_has_a_will(2);
        builder.closes(alice, ClosedBy::Network);
        builder.wait_ms(back_ms);
        builder.join(alice);
        builder.ends();
        match is_due {
            true => assert_eq!(builder.violation(WILL_SENT).message, Some(will)),
            false => builder.holds(&[WILL_SENT, WILL_SUPPRESSED]),
        }
    }
}

#[test]
fn the_will_of_a_refused_connect_is_found() {
    for reason in [None, Some(0x87), Some(0x88), Some(0x9c)] {
        let mut builder = HistoryBuilder::of_cluster();
        let (alice, bob) = builder.publisher_and_subscriber("w", QOS1);
        builder.leaves(alice, 0);
        let (tag, will) = builder.will(alice, "w", 0);
        let connect = Connect { will: Some(will), ..builder.connect_of(alice) };
        builder.call(alice, connect);
        if let Some(reason) = reason {
            builder.got(alice, Packet::ConnAck(ConnAck::bare(reason)));
        }
        builder.closes(alice, ClosedBy::Broker);
        builder.takes(bob, tag, 1);
        assert_eq!(builder.violates(WILL_SUPPRESSED), reason.is_some(), "CONNACK {reason:?}");
    }
}

#[test]
fn a_will_is_not_due_if_its_right_is_revoked_before_the_gateway_closes_the_connection() {
    for (gateway_delay_ms, is_due) in [(100, true), (900, false)] {
        let (mut builder, alice, _, will) = alice_has_a_will(0);
        builder.closes(alice, ClosedBy::Client);
        let close = builder.history.records.last().unwrap();
        let (conn, from) = (close.kind.conn().unwrap(), close.at + Duration::from_millis(500));
        builder.denies_all(AccessAction::Publish, "w", from);
        builder.wait_ms(gateway_delay_ms);
        let event =
            Event::Disconnected { conn, client_id: Some("alice".into()), code: 0x80, why: String::new() };
        builder.emits(event);
        builder.ends();
        match is_due {
            true => assert_eq!(builder.violation(WILL_SENT).message, Some(will)),
            false => builder.holds(&[WILL_SENT]),
        }
    }
}

#[test]
fn a_later_connack_makes_a_will_due_unless_it_resumes_the_session_within_the_delay() {
    for (delay_s, resumes, is_due) in [(0, true, true), (60, false, true), (60, true, false)] {
        let (mut builder, alice, _, will) = alice_has_a_will(delay_s);
        builder.emits(Event::Durable { write: WriteId(1) });
        // The broker cannot notice this close.
        builder.fault(FaultKind::HalfOpen { client: alice }, 100);
        builder.closes(alice, ClosedBy::Client);
        builder.join_as(alice, Connect { clean_start: !resumes, ..builder.connect_of(alice) }, resumes);
        builder.ends();
        let missing = builder.reported_message(WILL_SENT);
        assert_eq!(missing, is_due.then_some(will), "{delay_s} {resumes}");
    }
}

#[test]
fn the_reported_end_of_a_session_makes_its_will_due() {
    for has_ended in [false, true] {
        let mut builder = HistoryBuilder::new();
        builder.starts();
        let (alice, _) = builder.publisher_and_subscriber("w", QOS1);
        builder.leaves(alice, 0);
        let (tag, will) = builder.will(alice, "w", 3_600);
        let connect = Connect { client_id: "once".into(), will: Some(will), ..builder.connect_of(alice) };
        builder.join_as(alice, connect, false);
        builder.closes(alice, ClosedBy::Network);
        if has_ended {
            builder.emits(Event::SessionEnded { client_id: "once".into(), why: SessionEnd::Expired });
        }
        builder.ends();
        let missing = builder.reported_message(WILL_SENT);
        assert_eq!(missing, has_ended.then_some(tag));
    }
}
