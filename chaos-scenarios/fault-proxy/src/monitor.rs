//! Feeds a growing history to the checks, and decides when a run is complete.

use crate::advice::AdviceCollector;
use crate::checks::Results;
use crate::history::{Conn, Event, Record, Timeouts};
use crate::invariants::InvariantChecker;
use crate::outcomes::OutcomeChecker;
use crate::plan::RunPlan;
use crate::proxy::Proxy;
use crate::schedule::FaultKind;
use broker_core::codec::Packet;
use sim::history::ClosedBy;
use std::time::Duration;

/// How long a run continues after its last fault and reconnect.
const SETTLE: Duration = Duration::from_secs(1);
/// The wait for a CONNECT that no fault has provoked.
const CONNECT_WAIT: Duration = Duration::from_secs(2);
/// A run without faults waits for this many messages, so that it shows which packets recur.
const MESSAGES_MIN: u64 = 3;

pub(crate) struct RunMonitor {
    pub(crate) results: Results,
    timing: Timeouts,
    observation: Duration,
    until_failure: bool,
    pub(crate) outcomes: OutcomeChecker,
    invariants: InvariantChecker,
    advice: AdviceCollector,
    /// The number of records that the checks have seen.
    observed: usize,
    has_faults: bool,
    has_exited: bool,
    messages: u64,
    /// Until this time, the run waits for a message that exceeds an injected limit.
    limit_watched_until: Duration,
    /// The last half-open connection, which the client may close itself.
    half_open: Option<Conn>,
    /// The time of the first accepted connection since the last broken one.
    connected_at: Option<Duration>,
}

impl RunMonitor {
    /// `sequence` names the field with the sequence number in the client's payloads.
    pub(crate) fn new(plan: &RunPlan, sequence: Option<String>) -> Self {
        let RunPlan { timing, observation, until_failure, .. } = *plan;
        RunMonitor {
            results: Results::default(),
            timing,
            observation,
            until_failure,
            outcomes: OutcomeChecker::new(plan.baseline.clone(), sequence, timing),
            invariants: InvariantChecker::new(timing),
            advice: AdviceCollector::default(),
            observed: 0,
            has_faults: false,
            has_exited: false,
            messages: 0,
            limit_watched_until: Duration::ZERO,
            half_open: None,
            connected_at: None,
        }
    }

    /// Checks the records that were added since the last call, and returns them.
    pub(crate) fn update<'a>(&mut self, history: &'a [Record]) -> &'a [Record] {
        let first = std::mem::replace(&mut self.observed, history.len());
        for (index, record) in history.iter().enumerate().skip(first) {
            self.invariants.observe(&history[..=index], &mut self.results);
            self.advice.observe(&history[..=index], self.timing, &mut self.results);
            self.outcomes.observe(&history[..=index], &mut self.results);
            match &record.event {
                Event::Sent { packet: Packet::Publish(_), .. } => self.messages += 1,
                Event::Fault(fault) => {
                    self.has_faults = true;
                    if fault.kind.restricts_messages() {
                        self.limit_watched_until = record.at + self.timing.patience;
                    }
                    self.half_open =
                        (fault.kind == FaultKind::HalfOpen).then_some(record.conn).or(self.half_open);
                }
                Event::Closed(by) if *by == ClosedBy::Network || self.half_open == Some(record.conn) => {
                    self.connected_at = None;
                }
                Event::Exited { .. } => self.has_exited = true,
                _ if record.is_accepted(history) => _ = self.connected_at.get_or_insert(record.at),
                _ => {}
            }
        }
        &history[first..]
    }

    pub(crate) fn is_over(&mut self, proxy: &Proxy, now: Duration) -> bool {
        self.outcomes.advance(&proxy.history, now, &mut self.results);
        let idle = now.saturating_sub(proxy.progress_at.max(self.connected_at.unwrap_or_default()));
        if self.has_exited && proxy.open_connections() == 0 {
            return true;
        }
        if proxy.is_injecting() {
            return false;
        }
        let is_baseline = !self.has_faults && proxy.next_fault().is_none();
        if is_baseline && self.results.has_violation() {
            return true;
        }
        let is_observing = is_baseline
            && (self.outcomes.is_learning(now, self.observation, self.timing)
                || idle < self.timing.long_timeout && self.invariants.awaits_first_ping(now));
        let needs_outcomes = !(self.until_failure && self.results.has_violation());
        if is_observing || needs_outcomes && self.outcomes.is_undecided(&proxy.history, now) {
            return false;
        }
        // The patience is added so that a verdict about the last packet can still fall within the run.
        if idle >= self.timing.timeout + self.timing.patience {
            return true;
        }
        let is_undecided = self.connected_at.is_none()
            || now < self.limit_watched_until && !self.results.has_violation()
            || self.invariants.is_undecided(now, is_baseline)
            || self.advice.is_undecided(&proxy.history, now, self.timing);
        !is_undecided
            && match proxy.next_fault() {
                Some(fault) => fault.at.is_handshake() && idle >= CONNECT_WAIT,
                None if is_baseline => self.messages >= MESSAGES_MIN,
                None => idle >= SETTLE,
            }
    }
}
