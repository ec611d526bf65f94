//! Renders benchmark results as JSON, for scripts.

use crate::loadgen::plan::Speed;
use crate::loadgen::results::Comparison;
use crate::loadgen::results::RunResults;
use serde::Serialize;

/// The parameters and results of one workload.
#[derive(Serialize)]
struct Measured<'a> {
    workload: &'static str,
    publishers: u32,
    subscribers: u32,
    qos: u8,
    size: usize,
    rate: Option<u32>,
    window: Option<u32>,
    brokers: Vec<Broker<'a>>,
}

#[derive(Serialize)]
struct Broker<'a> {
    name: &'a str,
    rounds: &'a [RunResults],
}

/// Renders a JSON array of workloads, each with the results per broker and round.
pub(crate) fn text(comparisons: &[Comparison]) -> serde_json::Result<String> {
    let measured: Vec<Measured<'_>> = comparisons.iter().map(Measured::from).collect();
    serde_json::to_string_pretty(&measured).map(|text| text + "\n")
}

impl<'a> From<&'a Comparison> for Measured<'a> {
    fn from(comparison: &'a Comparison) -> Self {
        let plan = &comparison.plan;
        let (rate, window) = match plan.speed {
            Speed::Rate(rate) => (Some(rate), None),
            Speed::Window(window) => (None, Some(window)),
        };
        let brokers = comparison.brokers.iter();
        Measured {
            workload: plan.workload.name(),
            publishers: plan.publishers,
            subscribers: plan.subscribers,
            qos: plan.qos as u8,
            size: plan.size,
            rate,
            window,
            brokers: brokers.map(|(name, rounds)| Broker { name, rounds }).collect(),
        }
    }
}
