//! Fits the CPU time of each operation to real nodes.
//!
//! The simulator counts the operations per message of each workload, and the real nodes give the CPU time per
//! message. The counts depend on batching, which depends on the costs, so the fit is iterated.

use super::pairs::{CalibrationCase, CalibrationResults, PubSubPairWorkload, PublishPacing};
use crate::study::experiment::{CpuCosts, run_seeds, significant};
use quorate_common::table::{Column, Table};
use serde::Serialize;
use sim::measure::PerCpuOperation;

/// The CPU costs from which the iterative fit starts, in microseconds.
const INITIAL_COSTS: PerCpuOperation = PerCpuOperation {
    turns: 30.0,
    socket_calls: 10.0,
    packets: 0.5,
    frames: 3.0,
    entries: 2.0,
    syncs: 100.0,
    queues: 10.0,
    forwards: 1.0,
};
const ITERATIONS: u64 = 2;
const SOLVER_SWEEPS: usize = 20_000;

/// The measured and the modelled CPU time per message of a workload, on all nodes together.
#[derive(Serialize)]
pub(super) struct CpuModelResidual {
    #[serde(flatten)]
    pairs: PubSubPairWorkload,
    real_us: f64,
    model_us: f64,
    operations: PerCpuOperation,
}

/// Returns the costs in microseconds, and how well they fit.
pub(super) fn fit(
    real: &CalibrationResults,
    jobs: usize,
    done: &mut dyn FnMut(),
) -> Result<(CpuCosts, Vec<CpuModelResidual>), String> {
    let cases: Vec<&CalibrationCase> = real.cases.iter().filter(|case| !case.is_validation).collect();
    let mut residuals = |costs_us, seed| {
        let run = |case: &&CalibrationCase, seed| {
            let (_, operations) = case.pairs.simulate(&real.host, costs_us, seed)?;
            let [real_us, model_us] =
                [median_us(case), operations.cost_us(costs_us)].map(|us| significant(us, 3));
            Ok(CpuModelResidual {
                pairs: case.pairs.clone(),
                real_us,
                model_us,
                operations: rounded(operations.to_array()),
            })
        };
        run_seeds(&cases, seed..seed + 1, jobs, run, done)
            .map(|runs| Vec::from_iter(runs.into_iter().flatten()))
    };
    let mut costs_us = INITIAL_COSTS;
    for seed in 0..ITERATIONS {
        // Dividing each equation by its measurement minimizes relative errors.
        let relative = |one: &CpuModelResidual| one.operations.to_array().map(|count| count / one.real_us);
        let equations: Vec<_> = residuals(costs_us, seed)?.iter().map(relative).collect();
        costs_us = rounded(non_negative_least_squares(&equations));
    }
    Ok((real.host.costs(costs_us), residuals(costs_us, ITERATIONS)?))
}

/// A table of the measured and the modelled CPU time of each workload.
pub(super) fn table(residuals: &[CpuModelResidual]) -> String {
    let row = |CpuModelResidual { pairs, real_us, model_us, .. }: &CpuModelResidual| {
        let sessions = if pairs.is_durable { "durable" } else { "clean" };
        let speed = match pairs.speed {
            PublishPacing::Window(window) => format!("{window} in flight"),
            PublishPacing::Rate(rate) => format!("{rate} a second"),
        };
        let workload = format!("{}, {sessions}, {speed}", pairs.architecture);
        let error = format!("{:+} %", (model_us * 100.0 / real_us).round() - 100.0);
        [workload, real_us.to_string(), model_us.to_string(), error]
    };
    let header = ["CPU time of a message, µs", "real", "model", "error"].map(str::to_owned);
    Table::new(&[Column::LEFT, Column::RIGHT], std::iter::once(header).chain(residuals.iter().map(row)))
        .text()
}

/// The median CPU time of a message. A ratio of totals would give the fastest round the most weight.
fn median_us(case: &CalibrationCase) -> f64 {
    let rounds = case.cpu_percent.iter().zip(&case.per_second);
    let mut times_us: Vec<f64> = rounds.map(|(percent, rate)| percent * 1e4 / rate).collect();
    times_us.sort_by(f64::total_cmp);
    times_us[(times_us.len() - 1) / 2].midpoint(times_us[times_us.len() / 2])
}

fn rounded(values: [f64; PerCpuOperation::KINDS]) -> PerCpuOperation {
    PerCpuOperation::from_array(values.map(|value| significant(value, 3)))
}

/// Minimizes the sum of `(row · x - 1)²` for `x ≥ 0`, by coordinate descent.
fn non_negative_least_squares<const N: usize>(rows: &[[f64; N]]) -> [f64; N] {
    let mut x = [0.0; N];
    for column in (0..N).cycle().take(N * SOLVER_SWEEPS) {
        let residual = |row: &[f64; N]| 1.0 - row.iter().zip(x).map(|(a, x)| a * x).sum::<f64>();
        let gradient: f64 = rows.iter().map(|row| row[column] * residual(row)).sum();
        let norm: f64 = rows.iter().map(|row| row[column] * row[column]).sum();
        if norm > 0.0 {
            x[column] = (x[column] + gradient / norm).max(0.0);
        }
    }
    x
}

#[cfg(test)]
mod tests {
    use super::{median_us, non_negative_least_squares, significant};

    #[test]
    fn one_fast_round_does_not_lower_the_cost() {
        let case = serde_json::json!({
            "architecture": "centralized", "nodes": 1, "pairs_per_node": 1, "is_durable": true,
            "speed": { "window": 1 }, "is_validation": false,
            "per_second": [2_000, 9_000, 2_000], "cpu_percent": [10, 10, 10],
        });
        assert_eq!(median_us(&serde_json::from_value(case).expect("it is valid")), 50.0);
    }

    #[test]
    fn the_solver_finds_exact_costs_and_no_negative_ones() {
        let solve = |rows: &[[f64; 2]]| non_negative_least_squares(rows).map(|x| significant(x, 6));
        assert_eq!(solve(&[[0.5, 0.0], [0.25, 0.1], [0.1, 0.16]]), [2.0, 5.0]);
        // The unconstrained solution is (1, -1).
        assert_eq!(solve(&[[1.0, 0.0], [2.0, 1.0]]), [0.6, 0.0]);
    }
}
