//! Simulates how uneven clients and topics limit the capacity of a cluster.

use super::pairs::{CalibrationResults, LoadSkew, PubSubPairWorkload};
use crate::study::experiment::{EstimatedRow, run_seeds};
use serde_json::{Value, json};
use sim::measure::PerCpuOperation;

const ARCHITECTURES: [&str; 3] = ["routes", "single-log", "ownership"];
/// More nodes than a shard has replicas, so that a hot shard leaves some of them out.
const NODES: u32 = 9;
const SKEWS: [(&str, LoadSkew); 3] =
    [("even", LoadSkew::Even), ("one-node", LoadSkew::OneNode), ("hot-key", LoadSkew::HotKey)];

pub(super) fn measure(
    real: &CalibrationResults,
    costs_us: PerCpuOperation,
    seeds: u64,
    jobs: usize,
    done: &mut dyn FnMut(),
) -> Result<Vec<EstimatedRow<Value>>, String> {
    let capacity = real.cases.iter().find(|case| case.is_validation).expect("the file was validated");
    let cases =
        ARCHITECTURES.map(|architecture| SKEWS.map(|(name, skew)| (architecture, name, skew))).concat();
    let run = |(architecture, _, skew): &(&str, &str, LoadSkew), seed| {
        let architecture = (*architecture).to_owned();
        let pairs = PubSubPairWorkload { architecture, nodes: NODES, skew: *skew, ..capacity.pairs.clone() };
        Ok(pairs.simulate(&real.host, costs_us, seed)?.0)
    };
    let samples = run_seeds(&cases, 0..seeds, jobs, run, done)?;
    let rows = cases.iter().zip(samples).map(|((architecture, skew, _), samples)| {
        EstimatedRow::new(json!({ "architecture": architecture, "nodes": NODES, "skew": skew }), &samples)
    });
    Ok(rows.collect())
}
