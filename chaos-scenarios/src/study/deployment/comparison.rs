//! Compares architecture variants on deployments over several seeds, and adds a recommendation for each
//! deployment.

use super::verdict::{CandidateDesign, SearchBudget, verdict};
use super::{Deployment, DeploymentCase, ResultRow, simulate};
use crate::study::experiment::{
    ComparedArchitecture, CpuCosts, EstimatedRow, FaultClass, calibrated_costs, json_lines,
};
use serde::{Deserialize, Serialize};

/// The default number of seeds, for deployments whose runs need at most `SMALL_RUN_BYTES`. Others get one.
const DEFAULT_SEEDS: u64 = 5;
const SMALL_RUN_BYTES: f64 = 150e6;

/// The options of a comparison.
#[derive(Clone, Debug, Default)]
pub struct ComparisonOptions {
    /// The deployments.
    pub deployments: Vec<Deployment>,
    /// The architecture variants to compare. If empty, all that apply.
    pub variants: Vec<ComparedArchitecture>,
    /// The seed of the first run.
    pub first_seed: u64,
    /// The number of runs of each variant. The default depends on the size of the deployments.
    pub seeds: Option<u64>,
    /// Replaces the calibrated CPU costs.
    pub costs_us: Option<CpuCosts>,
    /// The maximum number of threads.
    pub jobs: usize,
}

/// The results of a comparison.
#[derive(Clone, Debug, Deserialize)]
pub struct ComparisonResults(pub(super) Vec<ComparisonEntry>);

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct ComparisonEntry {
    #[serde(flatten)]
    pub(super) estimated: EstimatedRow<ResultRow>,
    /// The number of machines. Result files of released versions lack this field and the next two.
    #[serde(default)]
    pub(super) nodes: Option<u32>,
    #[serde(default, rename = "fault", alias = "trouble")]
    pub(super) fault: Option<FaultClass>,
    /// The one-way latency between sites.
    #[serde(default)]
    #[serde(rename = "apart_ms")]
    pub(super) site_latency_ms: Option<u64>,
    /// The recommended architecture and size. Present only in the first row of each deployment.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) verdict: Option<String>,
    /// The designs that were simulated for the verdict.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) candidates: Vec<CandidateDesign>,
}

impl ComparisonOptions {
    /// Runs the comparison. `progress` receives the numbers of completed steps and of all steps.
    ///
    /// # Errors
    /// If a deployment does not fit in memory, or a run does not terminate.
    pub fn run(&self, progress: &mut dyn FnMut(u64, u64)) -> Result<ComparisonResults, String> {
        let costs_us = self.costs_us.unwrap_or_else(calibrated_costs);
        let (mut cases, mut first_rows) = (Vec::new(), Vec::new());
        for deployment in &self.deployments {
            if self.variants.contains(&ComparedArchitecture::BRIDGED) && !deployment.can_be_bridged() {
                return Err(format!(
                    "{}: `bridged` needs 2 to 33 sites; change nodes",
                    deployment.name.escape_debug()
                ));
            }
            let applies = |variant: &ComparedArchitecture| {
                *variant != ComparedArchitecture::BRIDGED
                    || deployment.can_be_bridged() && deployment.has_separate_sites()
            };
            let defaults =
                ComparedArchitecture::all().filter(|variant| self.variants.is_empty() && applies(variant));
            first_rows.push(cases.len());
            cases.extend(
                self.variants
                    .iter()
                    .copied()
                    .chain(defaults)
                    .map(|variant| DeploymentCase::new(deployment, variant, costs_us)),
            );
        }
        let is_small = |case: &DeploymentCase<'_>| case.run_bytes(SMALL_RUN_BYTES).is_ok();
        let seeds = self.seeds.unwrap_or_else(|| if cases.iter().all(is_small) { DEFAULT_SEEDS } else { 1 });
        let (mut completed, steps) = (0, cases.len() as u64 * seeds + self.deployments.len() as u64);
        progress(0, steps);
        let mut done = || {
            completed += 1;
            progress(completed, steps);
        };
        let rows = simulate(&cases, self.first_seed, seeds, self.jobs, &mut done)?;
        let entry = |(estimated, case): (_, &DeploymentCase<'_>)| ComparisonEntry {
            estimated,
            nodes: Some(case.layout.nodes()),
            fault: case.deployment.fault,
            site_latency_ms: Some(case.deployment.site_latency_ms),
            verdict: None,
            candidates: Vec::new(),
        };
        let mut entries: Vec<ComparisonEntry> = rows.into_iter().zip(&cases).map(entry).collect();
        let effort = SearchBudget { first_seed: self.first_seed, seeds, jobs: self.jobs };
        for (row, deployment) in first_rows.into_iter().zip(&self.deployments) {
            let (text, candidates) = verdict(deployment, costs_us, effort);
            (entries[row].verdict, entries[row].candidates) = (Some(text), candidates);
            done();
        }
        Ok(ComparisonResults(entries))
    }
}

impl ComparisonResults {
    /// The heading and the text of each verdict.
    pub(crate) fn verdicts(&self) -> Vec<(String, String)> {
        let verdict = |entry: &ComparisonEntry| {
            Some((format!("Verdict for {}", entry.estimated.row.case()), entry.verdict.clone()?))
        };
        self.0.iter().filter_map(verdict).collect()
    }

    /// The format of `chaos compare --json`.
    ///
    /// # Errors
    /// If a row cannot be serialized.
    pub(crate) fn to_json(&self) -> Result<String, String> {
        json_lines(&self.0)
    }
}
