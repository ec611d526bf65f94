//! Predicts the capacity of each architecture, its latency up to saturation, and the error against real nodes.

use super::pairs::{CalibrationResults, PubSubPairWorkload, PublishPacing};
use crate::study::experiment::{EstimatedRow, Metric, RunSample, run_seeds};
use serde::Serialize;
use sim::measure::PerCpuOperation;

const ARCHITECTURES: [&str; 5] = ["flooding", "routes", "tree", "single-log", "ownership"];
const SIZES: [u32; 4] = [3, 6, 9, 15];
/// The offered loads of a latency curve, relative to the capacity.
const LOADS_PERCENT: [u32; 5] = [10, 40, 70, 100, 130];
/// The sizes and architectures whose latency curves the report shows.
const CURVE_SIZES: [u32; 3] = [1, 3, 9];
const CURVE_ARCHITECTURES: [&str; 4] = ["centralized", "routes", "single-log", "ownership"];

#[derive(Clone, Copy, Serialize)]
#[serde(rename_all = "snake_case")]
enum CapacitySource {
    /// Real nodes in a closed loop.
    Real,
    /// The same workload, simulated.
    Model,
    /// Simulated at a fixed rate.
    Curve,
}

#[derive(Serialize)]
pub(super) struct CapacityPoint {
    source: CapacitySource,
    #[serde(flatten)]
    pairs: PubSubPairWorkload,
    /// The deviation of the predicted capacity from the measured one.
    #[serde(skip_serializing_if = "Option::is_none")]
    error_percent: Option<f64>,
}

pub(super) fn measure(
    real: &CalibrationResults,
    costs_us: PerCpuOperation,
    seeds: u64,
    jobs: usize,
    done: &mut dyn FnMut(),
) -> Result<Vec<EstimatedRow<CapacityPoint>>, String> {
    let point = |source, pairs, samples: Vec<RunSample>| {
        EstimatedRow::new(CapacityPoint { source, pairs, error_percent: None }, &samples)
    };
    let capacity = |point: &EstimatedRow<CapacityPoint>| point.estimates[&Metric::DeliveredPerS].mean;
    let mut simulate = |source, cases: Vec<PubSubPairWorkload>| {
        let run = |pairs: &PubSubPairWorkload, seed| Ok(pairs.simulate(&real.host, costs_us, seed)?.0);
        let samples = run_seeds(&cases, 0..seeds, jobs, run, done)?;
        Ok::<Vec<_>, String>(
            cases.into_iter().zip(samples).map(|(pairs, samples)| point(source, pairs, samples)).collect(),
        )
    };
    let mut measured = Vec::new();
    for case in real.cases.iter().filter(|case| case.is_validation) {
        let samples = case.per_second.iter().map(|rate| RunSample::from([(Metric::DeliveredPerS, *rate)]));
        measured.push(point(CapacitySource::Real, case.pairs.clone(), samples.collect()));
    }
    let clusters = SIZES.into_iter().flat_map(|nodes| ARCHITECTURES.map(|name| (name, nodes)));
    let workload = |(name, nodes): (&str, u32)| PubSubPairWorkload {
        architecture: name.to_owned(),
        nodes,
        ..measured[0].row.pairs.clone()
    };
    let mut predicted = simulate(
        CapacitySource::Model,
        std::iter::once(("centralized", 1)).chain(clusters).map(workload).collect(),
    )?;
    let mut loads = Vec::new();
    for model in &mut predicted {
        let real = measured.iter().find(|real| real.row.pairs == model.row.pairs);
        model.row.error_percent = real.map(|real| (capacity(model) * 100.0 / capacity(real)).round() - 100.0);
        let PubSubPairWorkload { architecture, nodes, .. } = &model.row.pairs;
        if !CURVE_SIZES.contains(nodes) || !CURVE_ARCHITECTURES.contains(&architecture.as_str()) {
            continue;
        }
        let speeds = LOADS_PERCENT.map(|percent| PublishPacing::Rate(capacity(model) as u32 * percent / 100));
        loads.extend(speeds.map(|speed| PubSubPairWorkload { speed, ..model.row.pairs.clone() }));
    }
    Ok(measured.into_iter().chain(predicted).chain(simulate(CapacitySource::Curve, loads)?).collect())
}
