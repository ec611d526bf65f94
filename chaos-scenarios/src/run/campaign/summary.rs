//! The results of a campaign.

use crate::check::pairs;
use crate::check::trial::{TrialOutcome, TrialResult};
use broker_core::internal::base::collect::CollectBTree as _;
use chaos_checkers::coverage::Coverage;
use chaos_checkers::coverage_points;
use chaos_checkers::latency::LatencyDistribution;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The statistics of many runs, and the failed runs.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(bound(deserialize = "'de: 'static"))]
pub struct Summary {
    /// The number of runs, without the known regression seeds.
    pub seeds: u64,
    /// The number of known regression seeds, which ran first.
    pub regressions: u64,
    /// Runs in which an invariant was violated.
    pub violations: u64,
    /// Runs that violated no safety invariant, but did not converge.
    pub liveness_failures: u64,
    /// Runs in which the program under test panicked.
    pub crashes: u64,
    /// Simulated time in milliseconds.
    pub simulated_ms: u64,
    /// PUBLISH packets that clients sent and received.
    pub messages: u64,
    /// PUBLISH packets that clients sent.
    pub published: u64,
    /// Connections that clients opened.
    pub connections: u64,
    /// How often each fault happened, by name.
    pub faults: BTreeMap<&'static str, u64>,
    /// For each family, the number of runs and the number of runs that failed.
    #[serde(rename = "stories")]
    pub families: BTreeMap<&'static str, (u64, u64)>,
    /// For each invariant, the number of runs that violated it.
    pub broken: BTreeMap<&'static str, u64>,
    /// For each coverage point, the number of runs that reached it.
    #[serde(rename = "situations")]
    pub coverage_points: BTreeMap<&'static str, u64>,
    /// The packets and fault phases that the runs covered.
    pub coverage: Coverage,
    /// The failed runs, in the order of the tasks.
    pub failures: Vec<TrialResult>,
}

impl Summary {
    /// Counts a run, either as a requested seed or as a regression.
    pub(super) fn count(&mut self, trial: TrialResult, regression: bool) {
        match regression {
            true => self.regressions += 1,
            false => self.seeds += 1,
        }
        self.add(trial);
    }

    fn add(&mut self, trial: TrialResult) {
        self.simulated_ms += trial.simulated_ms;
        self.messages += trial.messages;
        self.published += trial.published;
        self.connections += trial.connections;
        for (name, times) in &trial.faults {
            *self.faults.entry(name).or_default() += times;
        }
        for name in trial.coverage_points.keys() {
            *self.coverage_points.entry(name).or_default() += 1;
        }
        self.coverage.join(&trial.coverage);
        pairs::count(&trial.coverage, &mut self.coverage);
        let family = self.families.entry(trial.family).or_default();
        family.0 += 1;
        match trial.ending() {
            TrialOutcome::Holds => return,
            TrialOutcome::Violation => self.violations += 1,
            TrialOutcome::Liveness => self.liveness_failures += 1,
            TrialOutcome::Crash => self.crashes += 1,
        }
        family.1 += 1;
        for broken in &trial.broken {
            *self.broken.entry(broken.name).or_default() += 1;
        }
        self.failures.push(trial);
    }

    /// The most severe outcome of all runs. A latency percentile above its bound is a liveness failure.
    pub fn ending(&self) -> TrialOutcome {
        let latency = self.latency_violation().map(|_| TrialOutcome::Liveness);
        self.failures.iter().map(TrialResult::ending).chain(latency).min().unwrap_or(TrialOutcome::Holds)
    }

    /// Describes the first latency percentile that exceeds its bound.
    pub fn latency_violation(&self) -> Option<String> {
        LatencyDistribution::all(&self.coverage).iter().find_map(LatencyDistribution::violation)
    }

    /// The coverage points that too few runs reached, each with its minimum. The minimums are meant for a
    /// campaign of all families and a thousand seeds or more.
    pub fn below_minimum(&self) -> BTreeMap<&'static str, u64> {
        let minimums =
            self.coverage_points.keys().map(|name| (*name, coverage_points::minimum_runs(name, self.seeds)));
        minimums.filter(|(name, minimum)| self.coverage_points[name] < *minimum).collect_btree()
    }

    /// Explains why a passing campaign of a scenario file has not checked the file's purpose, if so.
    pub(crate) fn unchecked(&self) -> Option<String> {
        let (purpose, _) = self.coverage.unreached.iter().find(|(_, runs)| **runs == self.seeds)?;
        Some(format!("the runs did not check this file: no seed {purpose}"))
            .filter(|_| self.failures.is_empty())
    }

    /// The line that ends a campaign.
    pub fn line(&self) -> String {
        format!(
            "{} seeds, {} violations, {} liveness failures, {} crashes",
            self.seeds, self.violations, self.liveness_failures, self.crashes
        )
    }

    /// The last line of a campaign that ends at the first failure. It also names the failed run and
    /// the invariants that this run violated, the root cause first.
    pub(crate) fn line_until_failure(&self) -> String {
        let Some(first) = self.failures.first() else {
            // The latency bound fails for the whole campaign, so print the number of runs in place of a seed.
            let latency =
                self.latency_violation().map(|_| format!("; first: campaign {}: Latency", self.seeds));
            return self.line() + &latency.unwrap_or_default();
        };
        let broken: Vec<&str> =
            first.ranked().iter().map(|cause| cause.map_or("crash", |cause| cause.name)).collect();
        format!("{}; first: {} {}: {}", self.line(), first.family, first.seed, broken.join(", "))
    }

    /// Adds the results of another part of the campaign. Returns whether they cover a new coverage point,
    /// packet or fault phase.
    pub fn join(&mut self, other: Summary) -> bool {
        let reached =
            |summary: &Summary| summary.coverage_points.values().filter(|count| **count > 0).count();
        let before = reached(self);
        self.seeds += other.seeds;
        self.regressions += other.regressions;
        self.violations += other.violations;
        self.liveness_failures += other.liveness_failures;
        self.crashes += other.crashes;
        self.simulated_ms += other.simulated_ms;
        self.messages += other.messages;
        self.published += other.published;
        self.connections += other.connections;
        for (name, times) in other.faults {
            *self.faults.entry(name).or_default() += times;
        }
        for (name, (runs, failed)) in other.families {
            let family = self.families.entry(name).or_default();
            *family = (family.0 + runs, family.1 + failed);
        }
        for (name, runs) in other.broken {
            *self.broken.entry(name).or_default() += runs;
        }
        for (name, runs) in other.coverage_points {
            *self.coverage_points.entry(name).or_default() += runs;
        }
        let is_new = self.coverage.join(&other.coverage);
        self.failures.extend(other.failures);
        is_new || reached(self) > before
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::check::trial::ViolatedInvariant;
    use crate::generate::families;
    use crate::run::campaign::{self, PlannedRun};
    use chaos_checkers::checkers::Violation;

    #[test]
    fn the_last_line_names_the_first_failure() {
        let mut summary = Summary { seeds: 7, ..Summary::default() };
        assert_eq!(summary.line_until_failure(), "7 seeds, 0 violations, 0 liveness failures, 0 crashes");
        let violation = Violation::new(Default::default(), "it did not come".to_owned());
        let broken = |number, name| ViolatedInvariant { number, name, violation: violation.clone() };
        let family = families::find("cluster-swarm").expect("the family exists");
        summary.add(TrialResult {
            broken: vec![broken(1, "NoAcknowledgedLoss"), broken(15, "PublishOrder")],
            crash: None,
            ..TrialResult::broken_off(family, 6, String::new())
        });
        assert_eq!(
            summary.line_until_failure(),
            "7 seeds, 1 violations, 0 liveness failures, 0 crashes; first: cluster-swarm 6: NoAcknowledgedLoss, PublishOrder"
        );
        summary.failures[0].crash = Some("it fell".to_owned());
        summary.failures[0].broken.truncate(1);
        assert!(summary.line_until_failure().ends_with("first: cluster-swarm 6: crash, NoAcknowledgedLoss"));
    }

    #[test]
    fn a_situation_needs_its_minimum_share_of_the_runs() {
        let reached =
            [("marker: will-sent", 19), ("marker: session-ended", 20), ("will sent", 1), ("other", 0)];
        let summary = Summary { seeds: 2_000, coverage_points: reached.into(), ..Summary::default() };
        assert_eq!(
            summary.below_minimum(),
            [("marker: will-sent", 20), ("will sent", 2), ("other", 1)].into()
        );
    }

    #[test]
    fn a_summary_lists_the_unreached_markers_of_its_architecture() {
        let tasks = campaign::unknown(campaign::tasks(0, 1, families::find("lost-pubrel")));
        let listed = campaign::run(&tasks, 1, |_| {}).coverage_points;
        let runs = |name| listed.get(name).copied();
        assert_eq!(runs("marker: qos2-publish-answered"), Some(1));
        assert_eq!(runs("buggify: early-snapshot"), Some(0));
        assert_eq!(runs("marker: vote-granted"), None);
    }

    #[test]
    fn parts_in_files_come_to_the_whole() {
        let tasks = campaign::unknown(campaign::tasks(0, 12, families::find("lost-pubrel")));
        let mut together = Summary::default();
        for part in 0..3 {
            let tasks: Vec<PlannedRun> = tasks.iter().copied().skip(part).step_by(3).collect();
            let text =
                serde_json::to_string(&campaign::run(&tasks, 1, |_| {})).expect("the file is writable");
            together.join(serde_json::from_str(text.leak()).expect("the text is a summary"));
        }
        let text = |summary: &Summary| serde_json::to_string(summary).expect("the file is writable");
        assert_eq!(text(&together), text(&campaign::run(&tasks, 1, |_| {})));
        assert_eq!(together.seeds, 12);
    }
}
