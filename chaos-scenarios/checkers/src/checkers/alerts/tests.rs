//! Histories of three connected members, of which the first observes a shared condition.

use super::{ALERT_STATE_SHOWN, ALERTS_HAVE_CAUSES};
use crate::checkers::history_builder::HistoryBuilder;
use broker_core::ids::NodeId;
use sim::history::{AlertEvent, AlertFact, AlertNotification, EventKind};
use sim::scenario::{AlertDestination, AlertSubject};

const NODES: [NodeId; 3] = [NodeId(1), NodeId(3), NodeId(5)];
const SUBJECT: AlertSubject = AlertSubject::Shared(0);
const CAUSE: AlertFact = AlertFact::Cause(NODES[0], SUBJECT);

struct AlertRun(HistoryBuilder);

impl AlertRun {
    fn new() -> Self {
        let mut run = AlertRun(HistoryBuilder::of_cluster());
        for node in NODES {
            run.set(AlertFact::Running(node), true);
            for other in NODES {
                run.set(AlertFact::Member(node, other), true).set(AlertFact::Link(node, other), true);
            }
        }
        run.wait_s(70).set(CAUSE, true);
        run
    }

    fn set(&mut self, fact: AlertFact, holds: bool) -> &mut Self {
        self.0.push(EventKind::Alert(AlertEvent::Changed(fact, holds)));
        self
    }

    fn wait_s(&mut self, seconds: u64) -> &mut Self {
        self.0.wait_ms(100 * seconds);
        self.0.push(EventKind::ExactTiming);
        self
    }

    fn notify(&mut self, node: NodeId, is_firing: bool) -> &mut Self {
        let (destination, began) = (AlertDestination::Common, self.0.history.records.last().unwrap().at);
        let notification =
            AlertNotification { node, destination, subject: SUBJECT, is_firing, occurrence: 1, began };
        self.0.push(EventKind::Alert(AlertEvent::Notified(notification)));
        self
    }
}

#[test]
fn both_states_must_be_shown_within_the_deadline() {
    for (seconds, is_late) in [(55, false), (65, true)] {
        let mut run = AlertRun::new();
        assert_eq!(run.wait_s(seconds).0.violates(ALERT_STATE_SHOWN), is_late);
        let mut run = AlertRun::new();
        run.notify(NODES[0], true).set(CAUSE, false).wait_s(seconds);
        assert_eq!(run.0.violates(ALERT_STATE_SHOWN), is_late);
    }
}

#[test]
fn a_resolution_just_before_a_crash_is_no_excuse() {
    let mut run = AlertRun::new();
    run.notify(NODES[0], true).notify(NODES[2], false).set(AlertFact::Running(NODES[2]), false).wait_s(65);
    assert!(run.0.violates(ALERT_STATE_SHOWN));
}

#[test]
fn the_notification_of_an_isolated_member_stands_only_until_it_returns() {
    let mut run = AlertRun::new();
    let links = [NODES[0], NODES[1]].map(|other| AlertFact::Link(NODES[2], other));
    run.set(CAUSE, false)
        .set(links[0], false)
        .set(links[1], false)
        .wait_s(10)
        .notify(NODES[2], true)
        .wait_s(100);
    assert!(!run.0.violates(ALERT_STATE_SHOWN));
    run.set(links[0], true).set(links[1], true).wait_s(65);
    assert!(run.0.violates(ALERT_STATE_SHOWN));
}

#[test]
fn only_a_fault_excuses_a_repetition() {
    for has_fault in [false, true] {
        let mut run = AlertRun::new();
        run.notify(NODES[0], true);
        if has_fault {
            run.set(AlertFact::Running(NODES[0]), false);
        }
        assert_eq!(run.notify(NODES[1], true).0.violates(ALERTS_HAVE_CAUSES), !has_fault);
    }
}
