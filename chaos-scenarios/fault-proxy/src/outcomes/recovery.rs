//! Follows the faults of a run, and judges whether the client's work resumes after them.

use super::activity::ClientActivity;
use super::baseline::{Baseline, SPAN_MIN, seconds};
use super::comparison::BaselineComparison;
use super::remedies;
use crate::checks::{Check, Results};
use crate::history::{Event, Record};
use crate::schedule::{FaultKind, OUTAGE};
use broker_core::codec::Packet;
use quorate_common::noun::counted;
use sim::history::ClosedBy;
use std::time::Duration;

/// A one-shot program gets this many timeouts to exit, because it may wait for a timeout of its own.
const ONE_SHOT_TIMEOUTS: u32 = 4;

pub(super) struct RecoveryChecker {
    pub(super) baseline: Baseline,
    pub(super) timeout: Duration,
    /// The last fault, until the client has recovered from it.
    pending: Option<Disruption>,
    /// The start of the current outage.
    outage_since: Option<Duration>,
    /// The client's longest delay before a connection attempt. Its next delay may be twice as long.
    backoff: Duration,
    has_recovered: bool,
}

#[derive(Clone, Copy)]
struct Disruption {
    index: usize,
    ended_at: Duration,
    /// The client's connections since then, and the time of the first.
    attempts: u64,
    attempted_at: Option<Duration>,
}

impl RecoveryChecker {
    pub(super) fn new(baseline: Baseline, timeout: Duration) -> Self {
        let timeout = baseline.timeout(timeout) * if baseline.is_one_shot() { ONE_SHOT_TIMEOUTS } else { 1 };
        RecoveryChecker {
            baseline,
            timeout,
            pending: None,
            outage_since: None,
            backoff: Duration::ZERO,
            has_recovered: false,
        }
    }

    /// The time by which the client must have recovered. `None` if it has.
    pub(super) fn deadline(&self) -> Option<Duration> {
        self.pending.map(|it| it.attempted_at.unwrap_or(it.ended_at) + self.backoff * 2 + self.timeout)
    }

    /// Follows the record with `index`, which `activity` has not seen yet.
    pub(super) fn observe(&mut self, index: usize, record: &Record, activity: &ClientActivity) {
        let ended_at = match &record.event {
            Event::Fault(fault) => {
                if fault.kind.breaks_connection() {
                    self.outage_since.get_or_insert(record.at);
                }
                // The proxy does not see the attempts during an outage.
                let duration = if fault.kind.stops_listening() { OUTAGE } else { Duration::ZERO };
                self.backoff = self.backoff.max(duration / 2);
                // A killed program gets another timeout to start, as it did at the beginning of the run.
                if fault.kind == FaultKind::Kill {
                    self.backoff = self.backoff.max(self.timeout / 2);
                }
                record.at + duration
            }
            Event::Closed(by)
                if *by == ClosedBy::Network || activity.silenced().any(|it| it == record.conn) =>
            {
                record.at
            }
            Event::Opened { .. } => {
                let Some(pending) = &mut self.pending else { return };
                pending.attempts += 1;
                let first = *pending.attempted_at.get_or_insert(record.at);
                if activity.silenced().next().is_none() {
                    self.backoff = self.backoff.max(first.saturating_sub(pending.ended_at));
                }
                return;
            }
            _ => return,
        };
        let ended_at = self.pending.map_or(ended_at, |it| it.ended_at.max(ended_at));
        self.pending = Some(Disruption { index, ended_at, attempts: 0, attempted_at: None });
    }

    /// Notes the end of an outage, and a recovery.
    pub(super) fn advance(&mut self, now: Duration, activity: &ClientActivity, results: &mut Results) {
        let Some(pending) = self.pending.filter(|_| !self.baseline.is_one_shot()) else { return };
        let comparison =
            BaselineComparison { baseline: &self.baseline, activity, since: pending.ended_at, now };
        if let Some(since) = self.outage_since.take_if(|_| comparison.has_resumed()) {
            results.outage_max = results.outage_max.max(Some(now - since));
        }
        if comparison.has_recovered() {
            (self.pending, self.has_recovered) = (None, true);
        }
    }

    /// Judges a run whose program has not failed. The last record of `history` is its end.
    pub(super) fn judge(&self, history: &[Record], activity: &ClientActivity, results: &mut Results) {
        let (end, baseline) = (history.len() - 1, &self.baseline);
        let now = history[end].at;
        let Some(pending) = self.pending else {
            if self.has_recovered {
                self.pass(activity, results);
            }
            return;
        };
        let (evidence, started_at) = ([pending.index, end], activity.started_at.unwrap_or_default());
        if let Some((at, _)) = activity.exit.filter(|_| activity.live_connections(now, Duration::ZERO) == 0) {
            let elapsed = at.saturating_sub(started_at);
            let is_done = baseline.is_one_shot() || baseline.is_finite && elapsed >= baseline.duration / 2;
            let message = "the program exited with status 0 after a fault, but goes on without one";
            results.assumed_duration = Some(elapsed);
            return results.judge(Check::KeepWorking, &evidence, (!is_done).then(|| message.to_owned()));
        }
        // The run was ended early.
        if self.deadline().is_some_and(|deadline| now < deadline) || activity.silenced().next().is_some() {
            return;
        }
        if baseline.is_one_shot() {
            let waited = seconds(now - pending.ended_at);
            let message =
                format!("the program still ran {waited} after the last fault, but exits without one");
            let change = "give each wait a timeout, and then retry or exit with an error";
            return results.fail_with(Check::KeepWorking, &evidence, message, change);
        }
        let resumed_at = pending.attempted_at.unwrap_or(pending.ended_at);
        results.assumed_duration = Some(resumed_at.saturating_sub(started_at));
        // A client that only empties its queue has not resumed its work.
        let lately = BaselineComparison { baseline, activity, since: now - self.timeout / 2, now };
        if let Some(failure) = describe_failure(&lately, pending.attempts) {
            let outage = seconds(now - self.outage_since.unwrap_or(pending.ended_at));
            let message = format!("{failure}; the outage lasted {outage}, until the run ended");
            if lately.lacks_connection(SPAN_MIN) {
                results.fail(Check::Reconnect, &evidence, "the client got no lasting connection".to_owned());
            } else if let Some(filters) = lately.missing_filters() {
                let message = format!("the client did not subscribe to {filters} again");
                results.fail_with(Check::Resubscribe, &evidence, message, subscription_remedy(history));
            }
            return results.fail_with(
                Check::KeepWorking,
                &evidence,
                message,
                remedy(&lately, history, pending),
            );
        }
        self.pass(activity, results);
        let comparison = BaselineComparison { since: pending.ended_at, ..lately };
        let extra = comparison.extra_connections().map(|change| (change, false));
        if let Some((change, is_slower)) = extra.or_else(|| comparison.changed_rate()) {
            // A longer baseline could only show less work, so it cannot explain more.
            results.assumed_duration.take_if(|_| !is_slower);
            let remedy = if is_slower { remedies::SLOWER } else { Check::KeepRate.entry().change };
            results.fail_with(
                Check::KeepRate,
                &evidence,
                format!("after a fault, the client {change}"),
                remedy,
            );
        }
        if let Some(topics) = comparison.stale_statuses() {
            let message =
                format!("the client works again, but the retained message of {topics} is still its will");
            results.fail(Check::RestoreStatus, &evidence, message);
        }
    }

    fn pass(&self, activity: &ClientActivity, results: &mut Results) {
        if !self.baseline.has_work() {
            return;
        }
        results.pass(Check::KeepWorking);
        if !self.baseline.periodic.is_empty() {
            results.pass(Check::KeepRate);
        }
        if !activity.will_topics.is_disjoint(&self.baseline.topics) {
            results.pass(Check::RestoreStatus);
        }
    }
}

/// The work that has not resumed, although the client has connected `attempts` times.
fn describe_failure(comparison: &BaselineComparison<'_>, attempts: u64) -> Option<String> {
    let filters = comparison.missing_filters().map(|filters| format!("no longer receives {filters}"));
    let parts = [
        comparison.lacks_connection(SPAN_MIN).then(|| match attempts {
            0 => "did not reconnect".to_owned(),
            _ => format!("lacks a lasting connection after {}", counted(attempts, "attempt")),
        }),
        comparison.silent_topics().map(|topics| format!("no longer publishes {topics}")),
        filters.or_else(|| comparison.ignores_deliveries().then(|| "acknowledges no delivery".to_owned())),
    ];
    let parts: Vec<String> = parts.into_iter().flatten().collect();
    (!parts.is_empty()).then(|| format!("the client {}", parts.join(", and ")))
}

/// The remedy for the first step of the recovery that is missing.
fn remedy(comparison: &BaselineComparison<'_>, history: &[Record], last: Disruption) -> &'static str {
    if comparison.lacks_connection(SPAN_MIN) {
        let attempt = history.iter().rposition(|it| matches!(it.event, Event::Opened { .. })).unwrap_or(0);
        let has_failed_attempt = history[attempt..].iter().all(|it| !it.is_accepted(history));
        match last.attempts {
            _ if has_failed_attempt => remedies::GAVE_UP,
            0 => remedies::NO_ATTEMPT,
            _ => remedies::CLOSES_ITSELF,
        }
    } else if comparison.activity.unanswered().any(|index| history[index].at <= comparison.since) {
        remedies::BLOCKED_LOOP
    } else if comparison.missing_filters().is_some() {
        subscription_remedy(history)
    } else if comparison.silent_topics().is_some() {
        remedies::PUBLISHING_ENDED
    } else {
        remedies::NO_DELIVERY
    }
}

fn subscription_remedy(history: &[Record]) -> &'static str {
    let mut accepted = history.iter().filter(|it| it.is_accepted(history));
    let first = accepted.clone().next().map_or(0, |it| it.conn);
    let is_resumed = accepted
        .next_back()
        .and_then(|it| it.forwarded_to_client(history))
        .is_some_and(|(_, packet)| matches!(packet, Packet::ConnAck(connack) if connack.session_present));
    let is_subscribe =
        |it: &&Record| matches!(it.forwarded_to_broker(history), Some((_, Packet::Subscribe(_))));
    match history.iter().rfind(is_subscribe) {
        None if is_resumed => remedies::FIRST_SUBSCRIBE_LOST,
        Some(subscribe) if subscribe.conn > first => remedies::SUBSCRIBES_SOMETIMES,
        _ => remedies::SUBSCRIBE_AGAIN,
    }
}
