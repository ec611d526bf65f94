//! Chooses the scenarios and seeds that run against each seeded bug.

use super::SearchSettings;
use crate::error::{Error, Result};
use crate::regression::RegressionFile;
use crate::results::SeededBugResults;
use crate::search::SearchStage;
use crate::seeded_bug::{BugArea, SeededBug};
use std::time::Duration;

/// With `--sample`, a seeded bug must be caught again if it was last caught within this many seeds. The value
/// is a tenth of the default for cluster bugs.
const SAMPLED_SEEDS_MAX: u64 = 500;
/// With `--sample`, the CPU time spent searching for a seeded bug whose miss does not fail the task.
const SHORT_SEARCH: Duration = Duration::from_secs(20);
/// With `--sample`, the seed limit for a seeded bug is at least this factor times the number of seeds that it
/// last took to catch the bug.
const SAMPLED_SEEDS_FACTOR: u64 = 10;
/// With `--sample`, the scenario family that last caught a bug runs this many seeds before the whole
/// campaign.
const FAMILY_SEEDS: u64 = 500;
/// An upper bound on the seeds that a campaign runs per second of CPU time.
const SEEDS_PER_SECOND_MAX: u64 = 1_000;
/// Randomized (swarm) scenario families take turns, with this many seeds each.
const ROUND_SEEDS: u64 = 10;

/// Whether a family draws its scenarios from the general generator, rather than aiming at one kind of bug.
pub(super) fn is_general(family: &str) -> bool {
    family.contains("swarm")
}

pub(super) struct SearchPlan<'a> {
    pub(super) settings: &'a SearchSettings,
    pub(super) recorded: &'a SeededBugResults,
    /// The names of the single-node and cluster scenario families that `chaos list` prints.
    pub(super) families: Vec<String>,
}

/// The seed ranges and the CPU budget with which to search for one seeded bug.
#[derive(Debug, PartialEq)]
pub(super) struct BugSearch {
    pub(super) stages: Vec<SearchStage>,
    pub(super) cpu_budget: Option<Duration>,
    /// Whether the task fails if the search does not catch the seeded bug.
    pub(super) is_required: bool,
}

impl SearchPlan<'_> {
    /// Plans the search for `bug`. CI samples different bugs for each commit, so with `--sample` a miss fails
    /// the task only for bugs that are known to be caught quickly.
    pub(super) fn trial(&self, bug: &SeededBug, regression: Option<RegressionFile>) -> Result<BugSearch> {
        let SearchSettings { cpu_budget, general, ref sample, .. } = *self.settings;
        let is_quick =
            self.recorded.detection(&bug.name).is_some_and(|(seeds, _)| seeds <= SAMPLED_SEEDS_MAX);
        let (stages, cpu_budget, is_required) = match regression {
            _ if sample.is_none() || is_quick => (self.stages(bug)?, cpu_budget, true),
            Some(regression) if !general => (vec![regression.stage()], cpu_budget, true),
            // Search only briefly, and tolerate a miss: the tests that the bug's patch names would need a
            // separate build, and a whole campaign takes minutes.
            _ => (self.stages(bug)?, cpu_budget.or(Some(SHORT_SEARCH)), false),
        };
        Ok(BugSearch { stages, cpu_budget, is_required })
    }

    fn stages(&self, bug: &SeededBug) -> Result<Vec<SearchStage>> {
        let SearchSettings { options, cpu_budget, general, sample, .. } = self.settings;
        let recorded = self.recorded.detection(&bug.name).filter(|_| sample.is_some());
        let default = match (cpu_budget, recorded) {
            (Some(budget), _) => budget.as_secs().saturating_mul(SEEDS_PER_SECOND_MAX),
            (None, Some((seeds, _))) => bug.kind.campaign_seeds().max(SAMPLED_SEEDS_FACTOR * seeds),
            (None, None) => bug.kind.campaign_seeds(),
        };
        let seeds = options.seeds.unwrap_or(default);
        if *general {
            return self.general_stages(bug.kind, seeds);
        }
        let family = recorded.map(|(_, family)| SearchStage::of_family(family, 0..FAMILY_SEEDS.min(seeds)));
        Ok(family.into_iter().chain([SearchStage::new(&bug.kind.campaign_options(), 0..seeds)]).collect())
    }

    fn general_stages(&self, kind: BugArea, seeds: u64) -> Result<Vec<SearchStage>> {
        let belongs =
            |family: &&String| is_general(family) && family.contains("cluster") == (kind == BugArea::Cluster);
        let families: Vec<String> = (self.families.iter().filter(belongs))
            .map(|family| match kind {
                BugArea::Federated(architecture) => format!("{architecture}/{family}"),
                BugArea::SingleNode | BugArea::Cluster | BugArea::Runtime => family.clone(),
            })
            .collect();
        let round = match families.len() {
            0 => return Err(Error::format("chaos list", format!("no swarm scenario family for {kind:?}"))),
            1 => seeds.max(1),
            _ => ROUND_SEEDS,
        };
        let stage = |(index, family): (u64, &String)| {
            SearchStage::of_family(family, index * round..seeds.min((index + 1) * round))
        };
        Ok((0..seeds.div_ceil(round)).zip(families.iter().cycle()).map(stage).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::settings;
    use super::*;
    use crate::results::tests::caught;
    use std::path::Path;

    const SAMPLE: &str = "--sample 1 --sample-key k";

    fn trial(line: &str, bug: &str, regression: Option<RegressionFile>) -> BugSearch {
        let families = ["swarm", "torn-tail", "cluster-swarm", "cluster-swarm-b"].map(str::to_owned).to_vec();
        let recorded = caught(&[("01-a", 400, "torn-tail"), ("02-b", 501, "swarm")]);
        let plan = SearchPlan { settings: &settings(line).unwrap(), recorded: &recorded, families };
        plan.trial(&SeededBug::parse(Path::new(bug), ""), regression).unwrap()
    }

    fn stages(line: &str, bug: &str) -> Vec<SearchStage> {
        trial(line, bug, None).stages
    }

    #[test]
    fn a_sample_requires_only_quickly_caught_bugs_and_regression_scenarios() {
        let terms = |line, bug| {
            let trial = trial(line, bug, None);
            (trial.cpu_budget, trial.is_required)
        };
        assert_eq!([terms(SAMPLE, "01-a"), terms("", "03-unmeasured")], [(None, true); 2]);
        assert_eq!([terms(SAMPLE, "02-b"), terms(SAMPLE, "03-unmeasured")], [(Some(SHORT_SEARCH), false); 2]);

        let regression = || RegressionFile::parse(Path::new("b.toml"), "# Seeded bug: 02-b");
        let expected =
            BugSearch { stages: vec![regression().unwrap().stage()], cpu_budget: None, is_required: true };
        assert_eq!(trial(SAMPLE, "02-b", regression()), expected);
    }

    #[test]
    fn a_sampled_bug_tries_its_family_and_then_ten_times_its_recorded_seeds() {
        let expected = [SearchStage::of_family("torn-tail", 0..500), SearchStage::new(&[], 0..4_000)];
        assert_eq!(stages(SAMPLE, "01-a"), expected);
        assert_eq!(stages("", "01-a"), [SearchStage::new(&[], 0..2_000)]);
    }

    #[test]
    fn general_families_take_turns() {
        assert_eq!(stages("--general", "tree-01"), [SearchStage::of_family("tree/swarm", 0..2_000)]);
        let expected = [("cluster-swarm", 0..10), ("cluster-swarm-b", 10..20), ("cluster-swarm", 20..24)];
        let expected = expected.map(|(family, seeds)| SearchStage::of_family(family, seeds));
        assert_eq!(stages("--general --seeds 24", "cluster-01"), expected);
    }
}
