use crate::checkers::delivery::PROCESSED_BEFORE_DISCONNECT;
use crate::checkers::history_builder::{HistoryBuilder, QOS0, QOS1};
use crate::checkers::waiting::ANSWERED_IN_TIME;
use broker_core::event::Event;
use sim::history::{ClosedBy, ConnAck, Connect, EventKind, Packet, Version};
use sim::scenario::FaultKind;

#[test]
fn a_request_that_is_answered_late_or_never_is_found() {
    for answered in [false, true] {
        let mut builder = HistoryBuilder::new();
        builder.starts();
        let alice = builder.durable("alice");
        let message = builder.publishes(alice, "t", QOS1, 7);
        builder.wait_ms(3_100);
        if answered {
            builder.acknowledged(alice, message);
        }
        builder.ends();
        assert_eq!(builder.violation(ANSWERED_IN_TIME).client, Some(alice), "answered: {answered}");
    }
}

#[test]
fn whoever_waits_because_of_a_fault_or_leaves_has_nothing_to_complain_of() {
    let mut builder = HistoryBuilder::new();
    builder.starts();
    let alice = builder.durable("alice");
    let message = builder.publishes(alice, "t", QOS1, 7);
    builder.fault(FaultKind::ClientStall { client: alice }, 4_000);
    builder.acknowledged(alice, message);
    builder.publishes(alice, "t", QOS1, 8);
    builder.wait_ms(1_000);
    builder.leaves(alice, 0);
    builder.ends();
    builder.holds(&[ANSWERED_IN_TIME]);
}

#[test]
fn a_client_that_is_never_let_in_is_found() {
    for reason in [None, Some(0x88), Some(0x87)] {
        let mut builder = HistoryBuilder::new();
        builder.starts();
        let alice = builder.durable("alice");
        builder.leaves(alice, 0);
        for _ in 0..6 {
            builder.call(alice, builder.connect_of(alice));
            builder.wait_ms(1_000);
            if let Some(reason) = reason {
                builder.got(alice, Packet::ConnAck(ConnAck::bare(reason)));
            }
            builder.closes(alice, ClosedBy::Client);
        }
        builder.ends();
        match reason {
            Some(0x87) => builder.holds(&[ANSWERED_IN_TIME]),
            _ => assert_eq!(builder.violation(ANSWERED_IN_TIME).client, Some(alice), "{reason:?}"),
        }
    }
}

#[test]
fn the_recorded_reason_decides_whether_a_refusal_of_mqtt_3_is_an_answer() {
    for (code, is_answer) in [(0x97, true), (0x88, false)] {
        let mut builder = HistoryBuilder::new();
        builder.push(EventKind::ExactTiming);
        builder.starts();
        let alice = builder.durable("alice");
        builder.leaves(alice, 0);
        for _ in 0..6 {
            let conn = builder.call(alice, Connect { version: Version::V311, ..builder.connect_of(alice) });
            builder.wait_ms(1_000);
            builder.emits(Event::Refused { conn, peer: "alice".into(), code, why: String::new() });
            builder.got(alice, Packet::ConnAck(ConnAck::bare(0x88)));
            builder.closes(alice, ClosedBy::Client);
        }
        builder.ends();
        if is_answer {
            builder.holds(&[ANSWERED_IN_TIME]);
        } else {
            assert_eq!(builder.violation(ANSWERED_IN_TIME).client, Some(alice));
        }
    }
}

#[test]
fn what_was_sent_before_a_goodbye_must_arrive() {
    for (qos, id) in [(QOS0, 0), (QOS1, 7)] {
        for arrives in [false, true] {
            let mut builder = HistoryBuilder::new();
            builder.starts();
            let (alice, bob) = (builder.clean("alice"), builder.durable("bob"));
            builder.subscribes(bob, "t", QOS1);
            builder.leaves(alice, 0);
            builder.wait_ms(3_000);
            // Alice pipelines her packets without waiting for CONNACK.
            builder.call(alice, builder.connect_of(alice));
            let message = builder.publishes(alice, "t", qos, id);
            builder.leaves(alice, 0);
            if arrives {
                builder.takes(bob, message, 1);
            }
            builder.ends();
            match arrives {
                true => builder.holds(&[PROCESSED_BEFORE_DISCONNECT]),
                false => assert_eq!(builder.violation(PROCESSED_BEFORE_DISCONNECT).message, Some(message)),
            }
        }
    }
}

#[test]
fn whoever_asks_for_much_at_once_waits_for_each_answer_and_not_longer() {
    for last_ms in [2_000, 3_100] {
        let mut builder = HistoryBuilder::new();
        builder.starts();
        let alice = builder.durable("alice");
        let messages = [7, 8].map(|id| builder.publishes(alice, "t", QOS1, id));
        builder.wait_ms(2_000);
        builder.acknowledged(alice, messages[0]);
        builder.wait_ms(last_ms);
        builder.acknowledged(alice, messages[1]);
        builder.ends();
        match last_ms {
            2_000 => builder.holds(&[ANSWERED_IN_TIME]),
            _ => assert_eq!(builder.violation(ANSWERED_IN_TIME).client, Some(alice)),
        }
    }
}
