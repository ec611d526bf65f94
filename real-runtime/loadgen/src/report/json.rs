//! Renders benchmark results as JSON, for scripts.

use crate::plan::PublishRate;
use crate::results::BrokerComparison;
use crate::results::RunResults;
use serde::Serialize;

/// The parameters and results of one workload.
#[derive(Serialize)]
struct WorkloadReport<'a> {
    workload: &'static str,
    publishers: u32,
    subscribers: u32,
    qos: u8,
    size: usize,
    rate: Option<u32>,
    window: Option<u32>,
    brokers: Vec<BrokerReport<'a>>,
}

#[derive(Serialize)]
struct BrokerReport<'a> {
    name: &'a str,
    rounds: &'a [RunResults],
}

/// Renders a JSON array of workloads, each with the results per broker and round.
pub(crate) fn text(comparisons: &[BrokerComparison]) -> serde_json::Result<String> {
    let reports: Vec<WorkloadReport<'_>> = comparisons.iter().map(WorkloadReport::from).collect();
    serde_json::to_string_pretty(&reports).map(|text| text + "\n")
}

impl<'a> From<&'a BrokerComparison> for WorkloadReport<'a> {
    fn from(comparison: &'a BrokerComparison) -> Self {
        let plan = &comparison.plan;
        let (rate, window) = match plan.speed {
            PublishRate::Rate(rate) => (Some(rate), None),
            PublishRate::Window(window) => (None, Some(window)),
        };
        let brokers = comparison.brokers.iter();
        WorkloadReport {
            workload: plan.workload.name(),
            publishers: plan.publishers,
            subscribers: plan.subscribers,
            qos: plan.qos as u8,
            size: plan.size,
            rate,
            window,
            brokers: brokers.map(|(name, rounds)| BrokerReport { name, rounds }).collect(),
        }
    }
}
