//! Gives the judge a flawless history, and then breaks it in one way at a time.

use super::{false_alerts, growth, outcomes, unreported_outages};
use crate::experiments::year::history::{
    NODES, NodeStatus, ProbedOperation, QueueOverflow, SoakHistory, StatusSample,
};
use quorate_ledger::{LossExemption, Reading, SubscriberLog};
use std::ops::Range;
use std::time::Duration;

const SECONDS: usize = 100;

fn at(second: usize) -> Duration {
    Duration::from_secs(second as u64)
}

/// Each second has a green sample, a delivered reading, and a success of each service.
fn flawless() -> SoakHistory {
    let (mut history, mut logger) = (SoakHistory::default(), SubscriberLog::durable("logger", "lab/#", 1));
    for second in 0..SECONDS {
        let nodes = [(); NODES].map(|()| Some(NodeStatus { is_ready: true, ..NodeStatus::default() }));
        history.samples.push(StatusSample { at: at(second), nodes });
        let (topics, sent_at) = (vec![(0, "lab/1".to_owned())], at(second));
        let reading = Reading { topics, qos: 1, sent_at, is_acknowledged: true, ..Reading::default() };
        history.readings.published.push(reading);
        logger.received.insert(second);
        for node in 0..NODES {
            for service in [
                ProbedOperation::Connect(node),
                ProbedOperation::Publish(node),
                ProbedOperation::Deliver(node),
            ] {
                history.successes.entry(service).or_default().push(at(second));
            }
        }
    }
    history.readings.consumers.push(logger);
    history
}

fn change_status(history: &mut SoakHistory, seconds: Range<usize>, change: impl Fn(&mut NodeStatus, u64)) {
    for sample in &mut history.samples[seconds] {
        change(sample.nodes[1].as_mut().expect("the node answers"), sample.at.as_secs());
    }
}

fn raise(history: &mut SoakHistory, seconds: Range<usize>, alert: &str) {
    change_status(history, seconds, |status, _| _ = status.alerts.insert(alert.to_owned()));
}

/// Asserts that the findings begin with the `expected` texts.
#[track_caller]
fn assert_finds(history: &SoakHistory, expected: &[&str]) {
    let end = at(SECONDS);
    let harms = [outcomes(history, end), unreported_outages(history, end)].concat();
    let found = [harms, false_alerts(history, &[]), growth(history, &(at(0)..end))].concat();
    let matches = found.iter().zip(expected).all(|(found, expected)| found.starts_with(expected));
    assert!(found.len() == expected.len() && matches, "{found:?}");
}

#[test]
fn a_missing_reading_needs_a_full_queue_and_its_alert() {
    let mut history = flawless();
    assert_finds(&history, &[]);
    history.readings.consumers[0].received.remove(&50);
    assert_finds(&history, &["missing deliveries: 1"]);
    history.overflow = Some(QueueOverflow { consumer: 0, readings: 40..60 });
    raise(&mut history, 40..80, "queue_nearly_full");
    raise(&mut history, 75..80, "messages_dropped");
    assert_finds(&history, &["drops without the alert"]);
    raise(&mut history, 55..80, "messages_dropped");
    assert_finds(&history, &[]);
    history.readings.consumers[0].received.remove(&60);
    assert_finds(&history, &["missing deliveries: 1"]);
}

#[test]
fn an_expired_message_must_not_arrive() {
    let mut history = flawless();
    history.readings.published[7].exception = Some(LossExemption::Expired);
    assert_finds(&history, &["deliveries of expired messages: 1"]);
    history.readings.consumers[0].received.remove(&7);
    assert_finds(&history, &[]);
}

#[test]
fn an_outage_must_show_for_as_long_as_it_lasts() {
    let mut history = flawless();
    history.successes.entry(ProbedOperation::Connect(2)).or_default().drain(20..80);
    assert_finds(&history, &["new clients at node 3 failed from 19s to 79s"]);
    raise(&mut history, 30..40, "memory_short");
    assert_finds(&history, &["new clients at node 3 failed from 40s"]);
    change_status(&mut history, 40..80, |status, _| status.is_ready = false);
    assert_finds(&history, &[]);
}

#[test]
fn a_service_that_never_works_is_an_outage() {
    let mut history = flawless();
    history.successes.remove(&ProbedOperation::Deliver(0));
    assert_finds(&history, &["deliveries at node 1 failed"]);
}

#[test]
fn a_quiet_period_must_be_green() {
    let mut history = flawless();
    history.quiet.push(at(50)..at(SECONDS));
    raise(&mut history, 10..50, "clock_differs");
    assert_finds(&history, &[]);
    raise(&mut history, 60..61, "backup_overdue");
    change_status(&mut history, 70..95, |status, _| status.is_ready = false);
    assert_finds(&history, &["a quiet period had a node", "a quiet period had the alert `backup_overdue`"]);
}

#[test]
fn a_leak_is_growth_but_a_cache_or_a_compacted_log_is_not() {
    let mut history = flawless();
    change_status(&mut history, 0..SECONDS, |status, second| {
        (status.memory_bytes, status.disk_bytes) = (second.min(40) << 20, (second % 30) << 20);
    });
    assert_finds(&history, &[]);
    change_status(&mut history, 0..SECONDS, |status, second| {
        (status.entries, status.memory_bytes, status.disk_bytes) = (3 * second, second << 17, second << 16);
    });
    assert_finds(&history, &["the sessions", "the memory bytes of node 2", "the disk bytes of node 2"]);
    history.samples.clear();
    assert_finds(&history, &["the nodes answered too rarely"]);
}
