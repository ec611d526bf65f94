//! Judges the history of a year. Each function returns its findings as sentences.
//!
//! # Requirements
//!
//! The run reads each node's `/metrics` every second. The status is *green* if all nodes answer, are ready, and
//! have no alert.
//!
//! - The outcome ledger holds: each acknowledged reading arrives, unless its queue was full. In that case,
//!   `messages_dropped` must be active within 20 s.
//! - The status is never green for 20 s while a node fails to accept clients, acknowledge or deliver.
//! - The phases without faults have no alert.
//! - In the last phase, the lowest usage of the last quarter may exceed the highest of the second quarter by at
//!   most 2 MiB of memory and 1 MiB of disk on each node, and by 60 sessions and retained messages in all.
//!
//! Invariant 96 compares harm and status in simulated clusters.

#[cfg(test)]
mod tests;

use super::history::{NODES, NodeStatus, ProbedOperation, SoakHistory, StatusSample, TimeRange};
use quorate_ledger::{LossExemption, MissingDelivery};
use std::collections::BTreeMap;
use std::time::Duration;

/// The time within which a harm must show: the delay of an outage's alert (10 s), the interval between two
/// evaluations (5 s), and a margin.
pub(super) const LASTING: Duration = Duration::from_secs(20);
/// The growth that does not count as a trend: of a node's memory, of its data directory, and of the number
/// of sessions and retained messages.
const MEMORY_SLACK_BYTES: u64 = 2 << 20;
const DISK_SLACK_BYTES: u64 = 1 << 20;
const ENTRIES_SLACK: u64 = 60;

/// The missing deliveries of the readings that were sent before `cutoff`: first those that an overflow
/// explains, then the others.
pub(super) fn missing(
    history: &SoakHistory,
    cutoff: Duration,
) -> (Vec<MissingDelivery>, Vec<MissingDelivery>) {
    let losses = history.readings.balance().losses.into_iter();
    losses.filter(|loss| history.readings.published[loss.reading].sent_at < cutoff).partition(|loss| {
        history.overflow.iter().any(|it| it.consumer == loss.consumer && it.readings.contains(&loss.reading))
    })
}

/// The lost readings, the drops without an alert, and the deliveries of expired messages.
pub(super) fn outcomes(history: &SoakHistory, cutoff: Duration) -> Vec<String> {
    let (readings, (mut dropped, lost)) = (&history.readings, missing(history, cutoff));
    dropped.retain(|loss| {
        let sent_at = readings.published[loss.reading].sent_at;
        !history.alerts_in(&(sent_at..sent_at + LASTING)).contains("messages_dropped")
    });
    let describe =
        |losses: Vec<MissingDelivery>| losses.iter().map(|loss| readings.describe(loss)).collect::<Vec<_>>();
    let delivered = readings.consumers.iter().flat_map(|it| &it.received).map(|it| &readings.published[*it]);
    let expired = delivered.filter(|reading| reading.exception == Some(LossExemption::Expired));
    let groups = [
        ("missing deliveries", describe(lost)),
        ("drops without the alert `messages_dropped`", describe(dropped)),
        ("deliveries of expired messages", expired.map(|reading| reading.topics[0].1.clone()).collect()),
    ];
    let summaries = groups
        .iter()
        .filter_map(|(name, cases)| Some(format!("{name}: {}; the first: {}", cases.len(), cases.first()?)));
    summaries.collect()
}

/// The periods between two successes of a service, from the start of the run until `end`.
pub(super) fn outages(history: &SoakHistory, end: Duration) -> Vec<(ProbedOperation, TimeRange)> {
    let services = [ProbedOperation::Connect, ProbedOperation::Publish, ProbedOperation::Deliver];
    let mut outages = Vec::new();
    for service in services.into_iter().flat_map(|service| (0..NODES).map(service)) {
        let mut previous = Duration::ZERO;
        for &at in history.successes.get(&service).into_iter().flatten().filter(|at| **at < end).chain([&end])
        {
            outages.push((service, previous..at));
            previous = at;
        }
    }
    outages
}

/// The refusals and stalls during which the status was green for [`LASTING`].
pub(super) fn unreported_outages(history: &SoakHistory, end: Duration) -> Vec<String> {
    let unreported = |(service, period): (ProbedOperation, TimeRange)| {
        history.samples_in(&period).split(|sample| !sample.is_green()).find_map(|green| {
            let (from, until) = (green.first()?.at, green.last()?.at);
            (until - from >= LASTING)
                .then(|| format!("{service} failed from {from:.0?} to {until:.0?}, but the status was green"))
        })
    };
    outages(history, end).into_iter().filter_map(unreported).collect()
}

/// The alerts of the quiet periods, except for the `tolerated` ones, and their nodes that stayed unready.
pub(super) fn false_alerts(history: &SoakHistory, tolerated: &[&str]) -> Vec<String> {
    let mut first_seen = BTreeMap::new();
    for samples in history.quiet.iter().map(|period| history.samples_in(period)) {
        for sample in samples {
            for alert in sample.alerts().filter(|alert| !tolerated.contains(alert)) {
                first_seen.entry(format!("the alert `{alert}`")).or_insert(sample.at);
            }
        }
        for unready in samples.split(StatusSample::is_ready) {
            if let [first, .., last] = unready
                && last.at - first.at >= LASTING
            {
                first_seen.entry("a node that was not ready".to_owned()).or_insert(first.at);
            }
        }
    }
    first_seen.iter().map(|(cause, at)| format!("a quiet period had {cause}, first at {at:.0?}")).collect()
}

/// The resources that keep growing during `period`, in which no node may restart.
///
/// Usage rises and falls with each snapshot, and caches fill at first. So a resource grows if its lowest
/// value in the last quarter exceeds its highest value in the second quarter.
pub(super) fn growth(history: &SoakHistory, period: &TimeRange) -> Vec<String> {
    let complete = history
        .samples_in(period)
        .iter()
        .filter_map(|sample| sample.nodes.iter().map(Option::as_ref).collect::<Option<Vec<&NodeStatus>>>());
    let samples: Vec<_> = complete.collect();
    let quarter = samples.len() / 4;
    if quarter == 0 {
        return vec!["the nodes answered too rarely to show that memory and disk level off".to_owned()];
    }
    let check = |name: String, slack: u64, value: &dyn Fn(&[&NodeStatus]) -> u64| {
        let early = samples[quarter..2 * quarter].iter().map(|nodes| value(nodes)).max()?;
        let late = samples[samples.len() - quarter..].iter().map(|nodes| value(nodes)).min()?;
        (late > early + slack).then(|| format!("{name} grew from at most {early} to at least {late}"))
    };
    let entries = |nodes: &[&NodeStatus]| nodes.iter().map(|node| node.entries).sum();
    let mut findings = vec![check("the sessions and retained messages".to_owned(), ENTRIES_SLACK, &entries)];
    for node in 0..NODES {
        let name = |resource| format!("the {resource} bytes of node {}", node + 1);
        findings.push(check(name("memory"), MEMORY_SLACK_BYTES, &|nodes| nodes[node].memory_bytes));
        findings.push(check(name("disk"), DISK_SLACK_BYTES, &|nodes| nodes[node].disk_bytes));
    }
    findings.into_iter().flatten().collect()
}
