//! Latency distributions over a campaign, and their bounds.
//!
//! The deadline of a single run must allow for the slowest possible election. Bounds on percentiles over many
//! runs are tighter, so they reveal a slowdown that never misses that deadline.

use crate::coverage::Coverage;
use crate::model::availability::{
    Availability, ImpairmentKind, ImpairmentTarget, LeaderTerm, LeadershipHistory, RequiredShards, before,
};
use crate::model::requests::{self, RequestKind};
use crate::model::{Conn, Model};
use broker_core::time::{Duration, Instant};
use sim::scenario::FaultKind;
use std::fmt;

/// The fewest samples needed to check the median, and the 99th percentile, against their bounds.
const SAMPLES_MIN: [u64; 2] = [50, 1_000];
const PERCENTS: [u64; 2] = [50, 99];
/// The most response times of one kind that a run contributes, so that no run dominates.
const RESPONSES_PER_RUN: usize = 8;
/// Failover times are sampled only in runs whose Raft commits take at most this long, because the failover
/// bounds are fixed and do not grow with the commit latency.
const COMMIT_MAX: Duration = Duration::from_millis(150);
/// A response time counts as fault-free only if no node or link was impaired for this long before the
/// request.
const QUIET: Duration = Duration::from_secs(1);

/// A measured quantity.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Metric {
    name: &'static str,
    unit: &'static str,
    /// The bounds of the median and of the 99th percentile.
    bounds: [u64; 2],
}

const AFTER_EXIT: Metric = Metric { name: "failover after a process exit", unit: "ms", bounds: [700, 2_800] };
const AFTER_SILENCE: Metric = Metric { name: "failover after silence", unit: "ms", bounds: [1_800, 4_500] };
const TRANSFER: Metric = Metric { name: "leadership transfer", unit: "%", bounds: [250, 600] };
const ACKNOWLEDGEMENT: Metric = Metric { name: "healthy acknowledgement", unit: "%", bounds: [150, 400] };
const CONNACK: Metric = Metric { name: "healthy CONNACK", unit: "%", bounds: [250, 800] };
const METRICS: [Metric; 5] = [AFTER_EXIT, AFTER_SILENCE, TRANSFER, ACKNOWLEDGEMENT, CONNACK];

/// The response times that clients saw, faults included. They are only reported, so they have no bounds.
const CONNACK_TIME: Metric = Metric { name: "time to CONNACK", unit: "µs", bounds: [u64::MAX; 2] };
const ACK_TIME: Metric = Metric { name: "time to PUBACK or PUBREC", unit: "µs", bounds: [u64::MAX; 2] };

impl Metric {
    /// Counts a sample in the bucket of its value, rounded up to two significant digits.
    fn add(&self, coverage: &mut Coverage, value: u128) {
        let step = 10_u128.pow(value.max(10).ilog10() - 1);
        let bucket = value.next_multiple_of(step).to_string();
        *coverage.latencies.entry(self.name.to_owned()).or_default().entry(bucket).or_default() += 1;
    }
}

/// The distribution of one latency over a campaign.
///
/// A failover lasts from the leader's failure until its successor serves, in milliseconds. The other
/// latencies are percentages of the run's slowest single commit, including the client's round trip.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LatencyDistribution {
    metric: Metric,
    samples: u64,
    percentiles: [u64; 2],
}

impl LatencyDistribution {
    /// The distributions that have samples.
    pub fn all(coverage: &Coverage) -> Vec<Self> {
        METRICS.into_iter().filter_map(|metric| Self::of(metric, coverage)).collect()
    }

    fn of(metric: Metric, coverage: &Coverage) -> Option<Self> {
        let buckets = coverage.latencies.get(metric.name)?.iter();
        let mut buckets: Vec<(u64, u64)> =
            buckets.filter_map(|(value, count)| Some((value.parse().ok()?, *count))).collect();
        buckets.sort_unstable();
        let samples: u64 = buckets.iter().map(|(_, count)| count).sum();
        let percentiles = PERCENTS.map(|percent| {
            let mut missing = (samples * percent).div_ceil(100);
            let reached = buckets.iter().find(|(_, count)| {
                missing = missing.saturating_sub(*count);
                missing == 0
            });
            reached.map_or(0, |(value, _)| *value)
        });
        Some(LatencyDistribution { metric, samples, percentiles })
    }

    /// Describes the first percentile that has enough samples and exceeds its bound.
    pub fn violation(&self) -> Option<String> {
        let Metric { name, unit, bounds } = self.metric;
        let index = (0..2).find(|i| self.samples >= SAMPLES_MIN[*i] && self.percentiles[*i] > bounds[*i])?;
        let (percent, value, bound) = (PERCENTS[index], self.percentiles[index], bounds[index]);
        Some(format!("p{percent} of {name} is {value} {unit} instead of at most {bound} {unit}"))
    }

    /// The heading of a table whose rows are displayed distributions.
    pub fn heading() -> String {
        format!("{:<34}{:>8}{:>10}{:>10}{:>10}{:>10}", "latency", "samples", "p50", "bound", "p99", "bound")
    }
}

impl fmt::Display for LatencyDistribution {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Metric { name, unit, bounds } = self.metric;
        write!(f, "{name:<34}{:>8}", self.samples)?;
        let mut cells = self.percentiles.iter().zip(&bounds).flat_map(|(value, bound)| [value, bound]);
        cells.try_for_each(|value| write!(f, "{:>10}", format!("{value} {unit}")))
    }
}

/// Adds a run's failover, leadership transfer and fault-free response times to the histograms in `coverage`.
/// Only simulated runs provide samples.
pub fn sample(model: &Model<'_>, coverage: &mut Coverage) {
    let Some(availability) = model.availability() else { return };
    for leadership in &availability.shards {
        for pair in leadership.terms.windows(2).filter(|pair| pair[1].from < availability.reconfigured_at) {
            if let Some((metric, value)) = leader_change(model, availability, leadership, &pair[0], &pair[1])
            {
                metric.add(coverage, value);
            }
        }
    }
    let (mut connacks, mut acknowledgements) = (Vec::new(), Vec::new());
    for conn in model.conns.values() {
        let mut busy_until = Instant::ZERO;
        for request in requests::of(model, conn) {
            let Some(answered_at) = request.answered.map(|index| model.at(index)) else { break };
            let wait = (conn, model.at(request.sent), answered_at);
            match request.kind {
                RequestKind::Connect => connacks.push(wait),
                RequestKind::Publish(_) if busy_until <= wait.1 => acknowledgements.push(wait),
                _ => {}
            }
            busy_until = busy_until.max(answered_at);
        }
    }
    let budget = &availability.budget;
    let commit = budget.client_round_trip + budget.commit;
    for (metric, waits, unit) in
        [(CONNACK, connacks, commit + budget.authentication), (ACKNOWLEDGEMENT, acknowledgements, commit)]
    {
        let chosen = waits.iter().step_by(waits.len().div_ceil(RESPONSES_PER_RUN).max(1));
        for (_, from, until) in
            chosen.filter(|(conn, from, until)| is_healthy(model, availability, conn, *from, *until))
        {
            metric.add(coverage, percent(until.saturating_since(*from), unit));
        }
    }
}

/// Adds the response time of each CONNECT and PUBLISH of a run.
pub fn sample_times(model: &Model<'_>, coverage: &mut Coverage) {
    for request in model.conns.values().flat_map(|conn| requests::of(model, conn)) {
        let (metric, answered) = match (request.kind, request.answered) {
            (RequestKind::Connect, Some(answered)) => (CONNACK_TIME, answered),
            (RequestKind::Publish(_), Some(answered)) => (ACK_TIME, answered),
            _ => continue,
        };
        metric.add(coverage, model.at(answered).saturating_since(model.at(request.sent)).as_micros());
    }
}

/// One line for each response time and failover time that has samples, in milliseconds.
pub fn times(coverage: &Coverage) -> Vec<String> {
    let line = |(metric, units_per_ms): (Metric, f64)| {
        let LatencyDistribution { samples, percentiles, .. } = LatencyDistribution::of(metric, coverage)?;
        let [p50, p99] = percentiles.map(|value| value as f64 / units_per_ms);
        Some(format!("{}: p50 {p50} ms, p99 {p99} ms (n = {samples})", metric.name))
    };
    let metrics = [(CONNACK_TIME, 1e3), (ACK_TIME, 1e3), (AFTER_EXIT, 1.0), (AFTER_SILENCE, 1.0)];
    metrics.into_iter().filter_map(line).collect()
}

fn percent(time: Duration, unit: Duration) -> u128 {
    100 * time.as_nanos() / unit.as_nanos()
}

/// Whether no fault and no leader change can have delayed a response.
fn is_healthy(
    model: &Model<'_>,
    availability: &Availability,
    conn: &Conn<'_>,
    from: Instant,
    until: Instant,
) -> bool {
    let from = before(from, QUIET);
    let mut windows =
        model.faults.windows.iter().filter(|window| window.from <= until && from <= window.until);
    let outages = availability.outages(conn.node, RequiredShards::All, from);
    model.payload_bytes_max < 16 << 10
        && availability.queueing(until).is_zero()
        && windows.all(|window| window.kind.client().is_some_and(|client| client != conn.client))
        && availability.impaired(from, until).next().is_none()
        && outages.iter().all(|(began_at, _)| *began_at > until)
}

/// The duration of a leader change, if a single failure or transfer caused it and no other fault interfered.
fn leader_change(
    model: &Model<'_>,
    availability: &Availability,
    leadership: &LeadershipHistory,
    old: &LeaderTerm,
    new: &LeaderTerm,
) -> Option<(Metric, u128)> {
    let commit = availability.budget.commit;
    if let Some(began_at) = old.transfers.last().map(|index| model.at(*index)) {
        let mut impairments = availability.impaired(before(began_at, QUIET), new.from);
        // A graceful shutdown of the old leader causes the transfer, and does not count as interference.
        let is_stopping = |target, effect| {
            target == ImpairmentTarget::Node(old.leader)
                && effect == ImpairmentKind::Slow
                && old.exited_at.is_some()
        };
        let is_alone = impairments.all(|one| one.from > began_at || is_stopping(one.target, one.effect));
        let windows =
            model.faults.windows.iter().filter(|window| window.from <= new.from && began_at <= window.until);
        let mut of_nodes = windows.filter(|window| window.kind.client().is_none());
        let is_orderly = of_nodes.all(|window| {
            window.from <= began_at
                && (matches!(window.kind, FaultKind::Stop { .. }) || window.kind.upgrades_from().is_some())
        });
        return (is_alone && is_orderly)
            .then(|| (TRANSFER, percent(new.from.saturating_since(began_at), commit)));
    }
    let vacancy = leadership.vacancies.iter().find(|vacancy| (old.from..new.from).contains(&vacancy.from))?;
    let mut new_faults = availability.impaired(vacancy.from, new.from).filter(|one| one.from > vacancy.from);
    let is_alone = new_faults.all(|one| match one.target {
        ImpairmentTarget::Node(_) => false,
        ImpairmentTarget::Link(a, b) => a == old.leader || b == old.leader,
    });
    let mut causes = availability.impaired(vacancy.from, vacancy.from);
    let has_exited = causes
        .any(|one| (one.target, one.effect) == (ImpairmentTarget::Node(old.leader), ImpairmentKind::Down));
    // A leader that was only unreachable may continue its term when it returns. A restarted one must be
    // reelected.
    let needs_election = vacancy.until == new.from || old.exited_at == Some(vacancy.from);
    let metric = if has_exited { AFTER_EXIT } else { AFTER_SILENCE };
    (vacancy.is_fresh && is_alone && needs_election && commit <= COMMIT_MAX)
        .then(|| (metric, new.from.saturating_since(vacancy.from).as_millis()))
}

#[cfg(test)]
mod tests {
    use super::{AFTER_EXIT, Coverage, LatencyDistribution};

    fn failovers(samples: &[(u128, u64)]) -> Coverage {
        let mut coverage = Coverage::default();
        for (ms, count) in samples {
            (0..*count).for_each(|_| AFTER_EXIT.add(&mut coverage, *ms));
        }
        coverage
    }

    fn violation(coverage: &Coverage) -> Option<String> {
        LatencyDistribution::all(coverage).iter().find_map(LatencyDistribution::violation)
    }

    #[test]
    fn percentiles_are_rounded_up_to_two_digits() {
        let all = LatencyDistribution::all(&failovers(&[(7, 49), (231, 1), (1_001, 49), (9_999, 1)]));
        assert_eq!((all.len(), all[0].samples, all[0].percentiles), (1, 100, [240, 1_100]));
    }

    #[test]
    fn a_percentile_is_judged_once_the_merged_parts_have_enough_samples() {
        let mut slow = failovers(&[(1_500, 25)]);
        assert_eq!(violation(&slow), None);
        assert!(
            !slow.clone().join(&failovers(&[(1_700, 1)])),
            "a new histogram bucket does not count as new coverage"
        );
        slow.join(&slow.clone());
        assert!(
            violation(&slow)
                .is_some_and(|text| text.starts_with("p50 of failover after a process exit is 1500 ms"))
        );
        assert_eq!(violation(&failovers(&[(200, 900), (9_000, 99)])), None);
        assert!(
            violation(&failovers(&[(200, 989), (9_000, 11)])).is_some_and(|text| text.starts_with("p99"))
        );
        assert_eq!(violation(&failovers(&[(200, 990), (9_000, 10)])), None);
    }
}
