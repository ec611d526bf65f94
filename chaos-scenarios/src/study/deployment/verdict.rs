//! Searches for the cheapest design that meets a deployment's targets in simulation.
//! `docs/reference/verdicts.md` describes the search.

mod design;
mod text;
mod trial;

pub(super) use trial::SearchBudget;

use super::file::Deployment;
use crate::study::experiment::{CpuCosts, Metric, MetricEstimates, estimates};
use design::{ClientTuning, Design};
use serde::{Deserialize, Serialize};
use trial::{DesignEvaluator, DesignTrial, ServiceTarget};

/// A design that the search has simulated.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct CandidateDesign {
    pub(super) design: String,
    pub(super) nodes: u32,
    pub(super) meets_targets: bool,
    /// The missed target and its condition, for display.
    pub(super) outcome: String,
    /// The figures of the run that missed a target, or else the worst of all runs. They have no margin.
    pub(super) estimates: MetricEstimates,
    /// Further runs whose figures the verdict quotes, each with its description.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) quoted_runs: Vec<(String, MetricEstimates)>,
}

/// The text of the verdict, and the candidates in the order of the search.
pub(super) fn verdict(
    model: &Deployment,
    costs_us: CpuCosts,
    effort: SearchBudget,
) -> (String, Vec<CandidateDesign>) {
    let mut trials = Vec::new();
    let text = DesignEvaluator::new(model, effort).and_then(|evaluator| {
        search(&evaluator, costs_us, &mut trials)?;
        Ok(text::verdict(&evaluator, &trials))
    });
    let candidate = |trial: &DesignTrial| CandidateDesign {
        design: trial.design.label(),
        nodes: trial.design.layout.nodes(),
        meets_targets: trial.miss.is_none(),
        outcome: text::outcome(trial),
        estimates: estimates(&[trial.figures()]),
        quoted_runs: text::quoted_runs(trial),
    };
    // A large candidate may not fit in memory. The results up to there remain valid.
    (text.unwrap_or_else(|error| format!("No verdict: {error}.")), trials.iter().map(candidate).collect())
}

/// Appends to `trials` until a design meets the targets, or none is left.
fn search(
    evaluator: &DesignEvaluator<'_>,
    costs_us: CpuCosts,
    trials: &mut Vec<DesignTrial>,
) -> Result<(), String> {
    let mut abandoned = Vec::new();
    for design in Design::all(evaluator.deployment, &evaluator.failures, costs_us)? {
        if abandoned.contains(&design.variant) {
            continue;
        }
        if let Some(smaller) = trials.iter().rfind(|trial| trial.design.variant == design.variant)
            && !evaluator.could_scale(smaller)?
        {
            abandoned.push(design.variant);
            continue;
        }
        let mut next = Some(design.tuning);
        while let Some(tuning) = next {
            let trial = evaluator.trial(Design { tuning, ..design })?;
            let has_passed = trial.miss.is_none();
            next = retune(evaluator, &trial);
            trials.push(trial);
            if has_passed {
                return Ok(());
            }
        }
    }
    Ok(())
}

/// The next change to the clients that could remedy the miss of `trial`.
fn retune(evaluator: &DesignEvaluator<'_>, trial: &DesignTrial) -> Option<ClientTuning> {
    let tuning = trial.design.tuning;
    let has = |metric| trial.last().sample.get(&metric).is_some_and(|value| *value > 0.0);
    let mut remedies = Vec::new();
    match trial.miss?.target {
        ServiceTarget::Loss => {
            if has(Metric::LostPercent) {
                remedies.push(ClientTuning { durable_subscribers: true, ..tuning });
            }
            // Other settings can reduce the loss of an unreplicated queue, but not to zero.
            let lost_queue = has(Metric::LostPercent) && trial.design.replicas().is_none();
            if !lost_queue || evaluator.targets.loss_percent > 0.0 {
                if has(Metric::UnacceptedPercent) {
                    remedies.push(ClientTuning { durable_publishers: true, ..tuning });
                }
                remedies.extend(tuning.shorter_keep_alives());
            }
        }
        ServiceTarget::Qos0Loss | ServiceTarget::Delay => remedies.extend(tuning.shorter_keep_alives()),
        ServiceTarget::Throughput
        | ServiceTarget::SharedSubscriptions
        | ServiceTarget::Latency
        | ServiceTarget::LocalLatency => {}
    }
    let current = tuning.apply(evaluator.deployment);
    remedies.into_iter().find(|remedy| remedy.apply(evaluator.deployment) != current)
}

#[cfg(test)]
mod tests;
