//! Judges whether a client still does its work, whichever packets and identifiers it uses.
//!
//! A run without faults yields the [`Baseline`]. Every other run continues after its last fault until the
//! client's activity matches the baseline again, or until a deadline. A run that ends earlier is not judged.

mod activity;
mod baseline;
mod comparison;
mod readings;
mod recovery;
pub(crate) mod remedies;
mod status;
pub(crate) mod storage;
#[cfg(test)]
mod tests;

pub(crate) use baseline::Baseline;

use crate::checks::{Check, Results};
use crate::history::{Event, Record, Timeouts, quote};
use crate::schedule::Side;
use activity::ClientActivity;
use broker_core::codec::Packet;
use readings::ReadingChecker;
use recovery::RecoveryChecker;
use std::time::Duration;

/// This many takeovers without a fault between them are not the end of an abandoned connection.
const TAKEOVERS_MIN: usize = 3;
/// The wait for a displaced client to come back.
const TAKEOVER_WAIT: Duration = Duration::from_secs(6);
/// The time between two comparisons with the baseline, whose cost grows with the history.
const COMPARISON_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Default)]
pub(crate) struct OutcomeChecker {
    timeout: Duration,
    activity: ClientActivity,
    readings: ReadingChecker,
    /// `None` in a run without a baseline.
    recovery: Option<RecoveryChecker>,
    has_faults: bool,
    /// Whether the broker has announced a limit with which the client may be unable to work.
    is_restricted: bool,
    /// The time since which a sequence has a gap. A resend or a backlog may still fill it.
    gap_since: Option<Duration>,
    next_comparison: Duration,
}

impl OutcomeChecker {
    /// `sequence` names the field with the sequence number in the client's payloads.
    pub(crate) fn new(baseline: Option<Baseline>, sequence: Option<String>, timing: Timeouts) -> Self {
        let recovery = baseline.map(|baseline| RecoveryChecker::new(baseline, timing.timeout));
        let timeout = recovery.as_ref().map_or(timing.timeout, |it| it.timeout);
        OutcomeChecker {
            timeout,
            readings: ReadingChecker::new(sequence),
            recovery,
            ..OutcomeChecker::default()
        }
    }

    /// The client's work until `now`.
    pub(crate) fn baseline(&self, now: Duration) -> Baseline {
        Baseline::of(&self.activity, now)
    }

    /// Whether a run without faults should go on, because it is shorter than `duration_min`, or because a
    /// topic may still recur.
    pub(crate) fn is_learning(&self, now: Duration, duration_min: Duration, timing: Timeouts) -> bool {
        let ClientActivity { started_at: Some(started_at), topics, will_topics, .. } = &self.activity else {
            return false;
        };
        if now < *started_at + duration_min {
            return true;
        }
        let Baseline { duration, periodic, filters, .. } = self.baseline(now);
        let unknown =
            || topics.iter().filter(|it| !periodic.contains_key(it.0) && !will_topics.contains(it.0));
        let may_be_slow =
            periodic.is_empty() && (filters.is_empty() || unknown().any(|it| !it.1.is_retained));
        may_be_slow && duration < timing.long_timeout
            || unknown().next().is_some() && duration < timing.timeout
    }

    /// Whether a longer run could decide an outcome.
    pub(crate) fn is_undecided(&self, history: &[Record], now: Duration) -> bool {
        let takeovers = &self.activity.takeovers;
        let takeover = takeovers.last().filter(|_| takeovers.len() < TAKEOVERS_MIN);
        let deadlines = [
            self.recovery.as_ref().and_then(RecoveryChecker::deadline),
            self.gap_since.map(|since| since + self.timeout),
            takeover.map(|index| history[*index].at + TAKEOVER_WAIT),
        ];
        !self.is_restricted && deadlines.into_iter().flatten().any(|deadline| now < deadline)
    }

    /// Compares the activity so far with the baseline.
    pub(crate) fn advance(&mut self, history: &[Record], now: Duration, results: &mut Results) {
        if now < self.next_comparison {
            return;
        }
        self.next_comparison = now + COMPARISON_INTERVAL;
        self.gap_since = self.readings.gaps().map(|_| self.gap_since.unwrap_or(now));
        self.check_stall(history, now, results);
        if let Some(recovery) = &mut self.recovery {
            recovery.advance(now, &self.activity, results);
        }
    }

    /// Judges the last record of `history`. Call it once for each record, in order.
    pub(crate) fn observe(&mut self, history: &[Record], results: &mut Results) {
        let index = history.len() - 1;
        let record = &history[index];
        if let Some(recovery) = &mut self.recovery {
            recovery.observe(index, record, &self.activity);
        }
        self.activity.observe(history);
        self.readings.observe(history, &self.activity);
        match &record.event {
            Event::Fault(fault) => {
                (self.has_faults, self.gap_since) = (true, None);
                self.is_restricted |= fault.kind.restricts_messages();
                self.activity.takeovers.clear();
            }
            Event::Closed(_) => self.check_takeovers(history, results),
            // After a fault, a client may disconnect in order to try again.
            Event::Sent { by: Side::Client, packet: Packet::Disconnect(_), .. } if !self.has_faults => {
                let own = self.readings.unacknowledged().filter(|it| history[*it].conn == record.conn);
                self.check_acknowledged(history, own, "disconnected", results);
            }
            Event::Exited { is_success, status } if !self.is_restricted => {
                self.on_exit(history, *is_success, status, results);
            }
            Event::End if !self.is_restricted => self.on_end(history, results),
            _ => {}
        }
    }

    /// Fails if the client has stopped acknowledging on a working connection. That needs no baseline.
    fn check_stall(&self, history: &[Record], now: Duration, results: &mut Results) {
        let overdue = self.activity.unanswered().find(|index| history[*index].at + self.timeout <= now);
        let Some(delivery) = overdue.filter(|_| !self.is_restricted) else { return };
        if !results.findings.contains_key(&Check::KeepWorking) {
            let message = format!(
                "{}, the client acknowledged no delivery for {}, from {} on",
                if self.has_faults { "after a fault" } else { "even without a fault" },
                baseline::seconds(self.timeout),
                history[delivery].describe()
            );
            results.fail_with(
                Check::KeepWorking,
                &[delivery, history.len() - 1],
                message,
                remedies::BLOCKED_LOOP,
            );
        }
    }

    fn check_takeovers(&self, history: &[Record], results: &mut Results) {
        let takeovers = &self.activity.takeovers;
        if takeovers.len() == TAKEOVERS_MIN
            && let Some(Packet::Connect(connect)) = history[takeovers[0]].packet()
        {
            let id = quote(&connect.client_id);
            let message = format!("connections with the identifier {id} keep displacing each other");
            results.fail(Check::UniqueClientId, takeovers, message);
        }
    }

    fn check_acknowledged(
        &self,
        history: &[Record],
        pending: Option<usize>,
        verb: &str,
        results: &mut Results,
    ) {
        if let Some(sent) = pending {
            let message =
                format!("the program {verb} before the acknowledgement of {}", history[sent].describe());
            results.fail(Check::AwaitAcknowledgement, &[sent, history.len() - 1], message);
        } else if self.readings.has_acknowledgement {
            results.pass(Check::AwaitAcknowledgement);
        }
    }

    fn on_exit(&self, history: &[Record], is_success: bool, status: &str, results: &mut Results) {
        let evidence = [history.len() - 1];
        if is_success {
            self.check_acknowledged(history, self.readings.unacknowledged(), "exited with status 0", results);
        } else if self.has_faults && self.recovery.as_ref().is_some_and(|it| it.baseline.is_one_shot()) {
            // The program tells its caller of the failure, and the caller can run it again.
            results.withdraw(Check::Reconnect);
            results.pass(Check::KeepWorking);
        } else if self.activity.started_at.is_some() {
            let (when, change) = match self.has_faults {
                true => (
                    "after",
                    "handle the error that ended the program, and retry; with a supervisor, pass --restart",
                ),
                false => (
                    "even without",
                    "fix the error in the program's output; --deliver sets the payload that it gets",
                ),
            };
            let message = format!("the program ended with {status} {when} a fault");
            results.fail_with(Check::KeepWorking, &evidence, message, change);
        }
    }

    fn on_end(&self, history: &[Record], results: &mut Results) {
        let end = history.len() - 1;
        if self.activity.connections_max > 0 {
            results.pass(Check::UniqueClientId);
        }
        let has_failed = matches!(self.activity.exit, Some((_, false)));
        if let Some(recovery) = self.recovery.as_ref().filter(|_| !has_failed) {
            recovery.judge(history, &self.activity, results);
            status::judge(history, results);
        }
        let is_final = self.activity.exit.is_some()
            || self.gap_since.is_some_and(|since| history[end].at >= since + self.timeout);
        let gaps = self.readings.gaps();
        let is_decided = if gaps.is_some() { is_final } else { self.readings.has_series() };
        if is_decided {
            match gaps.or_else(|| self.readings.reset()) {
                Some((message, change)) => {
                    results.fail_with(Check::PublishEveryReading, &[end], message, change);
                }
                None => results.pass(Check::PublishEveryReading),
            }
        }
    }

    /// Whether a message had a sequence number.
    pub(crate) fn has_numbers(&self) -> bool {
        self.readings.has_numbers()
    }
}
