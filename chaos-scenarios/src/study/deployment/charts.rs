//! The questions that a user has about a deployment.

use super::{ComparisonResults, ResultRow};
use crate::study::experiment::{
    ComparedArchitecture, EstimatedRow, Metric, MetricDescription, Table, estimates,
};

const QUESTIONS: [MetricDescription; 12] = [
    (
        Metric::LostPercent,
        "How many acknowledged messages are lost?",
        "Percent of the deliveries that were owed with QoS 1 or 2.",
    ),
    (
        Metric::LostQos0Percent,
        "How many QoS 0 messages are lost?",
        "Percent of the deliveries that were owed with QoS 0, which has no delivery guarantee.",
    ),
    (
        Metric::UnacceptedPercent,
        "How many readings are never accepted?",
        "Neither acknowledged nor delivered. A publisher without a session drops its messages in flight when \
         it reconnects.",
    ),
    (
        Metric::DuplicatedOrReorderedPercent,
        "How many messages are duplicated or reordered?",
        "Percent of the deliveries. A copy for a second member of a shared subscription counts.",
    ),
    (
        Metric::P50Ms,
        "How long does a message take to its subscriber?",
        "The median. A node has one core, and a sync takes 0.5 to 3 ms.",
    ),
    (
        Metric::P99Ms,
        "What is the tail latency?",
        "The 99th percentile. It includes the time for which a subscriber is offline.",
    ),
    (
        Metric::LocalP50Ms,
        "How long does a message take within a site?",
        "The median, with publisher and subscriber at the same site.",
    ),
    (
        Metric::ReconnectMs,
        "How long do clients take to reconnect?",
        "The 99th percentile, from the detection of a lost connection to the next one or the end of the run.",
    ),
    (
        Metric::BusiestCpuPercent,
        "How much CPU does the busiest node use?",
        "The mean, in percent of a core. It grows more slowly than the load, because batches grow.",
    ),
    (
        Metric::PeakPacketsPerS,
        "What is the peak load of the busiest node?",
        "Its client packets in its busiest second. This does not measure capacity.",
    ),
    (
        Metric::FramesPerMessage,
        "How many messages do nodes send each other for one publish?",
        "Frames, with idle traffic and without packets on bridges.",
    ),
    (
        Metric::FrameKbPerS,
        "How much traffic do nodes exchange?",
        "Kilobytes a second, of all nodes together.",
    ),
];

impl ComparisonResults {
    /// All tables that the results can fill.
    pub(crate) fn tables(&self) -> Vec<Table> {
        tables(&self.0.iter().map(|entry| &entry.estimated).collect::<Vec<_>>())
    }
}

fn tables(rows: &[&EstimatedRow<ResultRow>]) -> Vec<Table> {
    let mut cases: Vec<(String, String)> = Vec::new();
    for case in rows.iter().map(|one| one.row.case()) {
        if cases.iter().all(|(known, _)| *known != case) {
            cases.push((case.clone(), case));
        }
    }
    let find = |variant: ComparedArchitecture, case: &String| {
        let found =
            rows.iter().find(|one| one.row.architecture == variant.name() && one.row.case() == *case)?;
        if found.runs == 0 {
            return Some(estimates(&[found.row.figures.sample()]));
        }
        // The released JSON format has 0 if no client reconnected.
        let mut measured = found.estimates.clone();
        if measured.get(&Metric::ReconnectMs).is_some_and(|estimate| estimate.mean == 0.0) {
            measured.remove(&Metric::ReconnectMs);
        }
        Some(measured)
    };
    let table = |(metric, question, about): MetricDescription| {
        // Results of older versions have no estimates, and count the losses of all QoS levels together.
        let is_combined = metric == Metric::LostPercent && rows.iter().any(|one| one.runs == 0);
        let about = if is_combined { "Percent of the owed deliveries, including QoS 0." } else { about };
        Table::new((metric, question, about), &cases, find)
    };
    QUESTIONS.into_iter().filter_map(table).collect()
}
