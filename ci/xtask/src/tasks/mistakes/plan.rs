//! Chooses the scenarios and seeds that run against each seeded bug.

use super::Settings;
use crate::error::{Error, Result};
use crate::markdown::{self, Page};
use crate::process::CommandExt;
use crate::search::Stage;
use crate::seeded_bug::{Kind, SeededBug};
use std::collections::BTreeMap;
use std::path::Path;
use std::process::Command;

/// A bug can be sampled if it was caught within this many seeds: a tenth of the cluster campaign.
const SAMPLED_SEEDS_MAX: u64 = 500;
/// The whole campaign of a sampled bug has at least this multiple of the recorded seeds.
const SAMPLED_SEEDS_FACTOR: u64 = 10;
/// The seeds of the recorded family that a sampled bug tries before the whole campaign.
const FAMILY_SEEDS: u64 = 500;
/// More seeds than any campaign runs in a second of CPU time.
const SEEDS_PER_SECOND_MAX: u64 = 1_000;
/// Several general families take turns, with this many seeds each.
const ROUND_SEEDS: u64 = 10;

/// The seeds and the scenario family that caught each bug, from the tables of the results page.
pub(super) struct Recorded(BTreeMap<String, (u64, String)>);

impl Recorded {
    pub(super) fn read(page: &Page) -> Result<Self> {
        let mut recorded = Recorded(BTreeMap::new());
        for section in ["single-node", "cluster", "federated"] {
            recorded.0.extend(Recorded::parse(page.section(section)?).0);
        }
        Ok(recorded)
    }

    pub(super) fn parse(table: &str) -> Self {
        let caught = table.lines().filter_map(|line| match &markdown::cells(line)[..] {
            [name, _, seeds, family, ..] => Some((name.clone(), (seeds.parse().ok()?, family.clone()))),
            _ => None,
        });
        Recorded(caught.collect())
    }

    pub(super) fn is_caught_quickly(&self, bug: &str) -> bool {
        self.0.get(bug).is_some_and(|(seeds, _)| *seeds <= SAMPLED_SEEDS_MAX)
    }

    pub(super) fn family(&self, bug: &str) -> Option<&str> {
        self.0.get(bug).map(|(_, family)| family.as_str())
    }
}

/// Whether a family draws its scenarios from the general generator, rather than aiming at one kind of bug.
pub(super) fn is_general(family: &str) -> bool {
    family.contains("swarm")
}

pub(super) struct Plan<'a> {
    settings: &'a Settings,
    recorded: &'a Recorded,
    /// The single-node and cluster families of `chaos list`.
    families: Vec<String>,
}

impl<'a> Plan<'a> {
    pub(super) fn new(settings: &'a Settings, recorded: &'a Recorded, chaos: &Path) -> Result<Self> {
        let listing = Command::new(chaos).arg("list").read()?;
        let families = listing.lines().filter_map(|line| line.split_whitespace().next());
        Ok(Plan { settings, recorded, families: families.map(str::to_owned).collect() })
    }

    pub(super) fn stages(&self, bug: &SeededBug) -> Result<Vec<Stage>> {
        let Settings { options, cpu_budget, general, sample, .. } = self.settings;
        let recorded = self.recorded.0.get(&bug.name).filter(|_| sample.is_some());
        let default = match (cpu_budget, recorded) {
            (Some(budget), _) => budget.as_secs().saturating_mul(SEEDS_PER_SECOND_MAX),
            (None, Some((seeds, _))) => bug.kind.campaign_seeds().max(SAMPLED_SEEDS_FACTOR * seeds),
            (None, None) => bug.kind.campaign_seeds(),
        };
        let seeds = options.seeds.unwrap_or(default);
        if *general {
            return self.general_stages(bug.kind, seeds);
        }
        let family = recorded.map(|(_, family)| Stage::of_family(family, 0..FAMILY_SEEDS.min(seeds)));
        Ok(family.into_iter().chain([Stage::new(&bug.kind.campaign_options(), 0..seeds)]).collect())
    }

    fn general_stages(&self, kind: Kind, seeds: u64) -> Result<Vec<Stage>> {
        let belongs =
            |family: &&String| is_general(family) && family.contains("cluster") == (kind == Kind::Cluster);
        let families: Vec<String> = (self.families.iter().filter(belongs))
            .map(|family| match kind {
                Kind::Federated(architecture) => format!("{architecture}/{family}"),
                Kind::SingleNode | Kind::Cluster | Kind::Runtime => family.clone(),
            })
            .collect();
        let round = match families.len() {
            0 => return Err(Error::format("chaos list", format!("no general family for {kind:?}"))),
            1 => seeds.max(1),
            _ => ROUND_SEEDS,
        };
        let stage = |(index, family): (u64, &String)| {
            Stage::of_family(family, index * round..seeds.min((index + 1) * round))
        };
        Ok((0..seeds.div_ceil(round)).zip(families.iter().cycle()).map(stage).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::settings;
    use super::*;

    const TABLE: &str = "| seeded bug | description | seeds | family |\n|---|---|---|---|\n\
                         | 01-a | A. | 400 | torn-tail |\n| 02-b | B. | 501 | swarm |\n| 03-c | C. | not in 9 |  |\n";

    fn stages(line: &str, bug: &str) -> Vec<Stage> {
        let families = ["swarm", "torn-tail", "cluster-swarm", "cluster-swarm-b"].map(str::to_owned).to_vec();
        let plan = Plan { settings: &settings(line).unwrap(), recorded: &Recorded::parse(TABLE), families };
        plan.stages(&SeededBug::parse(Path::new(bug), "")).unwrap()
    }

    #[test]
    fn rare_and_uncaught_bugs_are_not_sampled() {
        let recorded = Recorded::parse(TABLE);
        let sampled = ["01-a", "02-b", "03-c", "04-d"].map(|bug| recorded.is_caught_quickly(bug));
        assert_eq!(sampled, [true, false, false, false]);
    }

    #[test]
    fn a_sampled_bug_tries_its_family_and_then_ten_times_its_recorded_seeds() {
        let expected = [Stage::of_family("torn-tail", 0..500), Stage::new(&[], 0..4_000)];
        assert_eq!(stages("--sample 1", "01-a"), expected);
        assert_eq!(stages("", "01-a"), [Stage::new(&[], 0..2_000)]);
    }

    #[test]
    fn general_families_take_turns() {
        assert_eq!(stages("--general", "tree-01"), [Stage::of_family("tree/swarm", 0..2_000)]);
        let expected = [("cluster-swarm", 0..10), ("cluster-swarm-b", 10..20), ("cluster-swarm", 20..24)];
        let expected = expected.map(|(family, seeds)| Stage::of_family(family, seeds));
        assert_eq!(stages("--general --seeds 24", "cluster-01"), expected);
    }
}
