//! Searches the variants of a site file for the cheapest design that meets its targets in simulation.
//! `docs/guide/experiments.md` describes the search.

mod design;
mod text;
mod trial;
mod tuning;

pub(crate) use trial::SearchBudget;

use crate::study::experiment::Metric;
use crate::study::sweep::{SweepPoint, Verdict};
use design::Design;
use trial::{DesignEvaluator, DesignTrial, ServiceTarget};
use tuning::ClientTuning;

/// The verdict for the site file of `point`.
pub(crate) fn verdict(point: &SweepPoint, budget: SearchBudget) -> Verdict {
    let mut trials = Vec::new();
    let text = DesignEvaluator::new(point, budget).and_then(|evaluator| {
        search(&evaluator, &mut trials)?;
        Ok(text::verdict(&evaluator, &trials))
    });
    // A large candidate may not fit in memory. The results up to there remain valid.
    let text = text.unwrap_or_else(|error| format!("No verdict: {error}."));
    Verdict { text, designs: trials.iter().flat_map(text::rows).collect() }
}

/// Appends to `trials` until a design meets the targets, or none is left. Then adds the designs that are always tried.
fn search(evaluator: &DesignEvaluator<'_>, trials: &mut Vec<DesignTrial>) -> Result<(), String> {
    let mut abandoned = Vec::new();
    for design in Design::all(evaluator.site, evaluator.point.parameter("clusters"), &evaluator.failures) {
        let has_choice = trials.iter().any(|trial| trial.miss.is_none());
        if abandoned.contains(&design.family) || has_choice && !design.is_always_tried {
            continue;
        }
        if let Some(smaller) = trials.iter().rfind(|trial| trial.design.family == design.family)
            && !evaluator.could_scale(smaller)?
        {
            abandoned.push(design.family);
            continue;
        }
        let mut next = Some(design.tuning);
        while let Some(tuning) = next {
            let trial = evaluator.trial(Design { tuning, ..design.clone() })?;
            next = retune(evaluator, &trial);
            trials.push(trial);
        }
    }
    Ok(())
}

/// The next change to the clients that could remedy the miss of `trial`.
fn retune(evaluator: &DesignEvaluator<'_>, trial: &DesignTrial) -> Option<ClientTuning> {
    let (tuning, deployment) = (trial.design.tuning, &evaluator.site.deployment);
    let has = |metric| trial.last().sample.get(&metric).is_some_and(|value| *value > 0.0);
    let mut remedies = Vec::new();
    match trial.miss?.target {
        ServiceTarget::Loss => {
            if has(Metric::LostPercent) {
                remedies.push(ClientTuning { durable_subscribers: true, ..tuning });
            }
            // Other settings can reduce the loss of an unreplicated queue, but not to zero.
            let lost_queue = has(Metric::LostPercent) && trial.design.replicas.is_none();
            if !lost_queue || deployment.targets.loss_percent > 0.0 {
                if has(Metric::UnacceptedPercent) {
                    remedies.push(ClientTuning { durable_publishers: true, ..tuning });
                }
                remedies.extend(tuning.shorter_keep_alives());
            }
        }
        ServiceTarget::Qos0Loss if deployment.targets.qos0_loss_percent.is_none() => {
            remedies.push(ClientTuning { raises_qos: true, ..tuning });
        }
        ServiceTarget::Qos0Loss | ServiceTarget::Delay => remedies.extend(tuning.shorter_keep_alives()),
        ServiceTarget::Throughput
        | ServiceTarget::SharedSubscriptions
        | ServiceTarget::Latency
        | ServiceTarget::LocalLatency => {}
    }
    remedies.into_iter().find(|remedy| remedy.values(deployment) != tuning.values(deployment))
}

#[cfg(test)]
mod tests;
