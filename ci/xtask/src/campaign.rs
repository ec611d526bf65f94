//! Runs `chaos run` and parses its summary line.

use crate::cpu_time;
use crate::error::{Error, Result};
use crate::process::CommandExt;
use std::path::Path;
use std::process::Command;

/// The last line of `chaos run --until-failure`.
#[derive(Debug, PartialEq)]
pub(crate) struct Summary {
    /// The number of seeds that ran.
    pub(crate) seeds: u64,
    pub(crate) failure: Option<FailedSeed>,
}

/// The first seed that failed.
#[derive(Debug, PartialEq)]
pub(crate) struct FailedSeed {
    pub(crate) scenario: String,
    pub(crate) seed: u64,
    /// The violated invariants, separated by commas.
    pub(crate) violated: String,
}

impl FailedSeed {
    /// The scenario and the seed, as `chaos replay` takes them.
    pub(crate) fn run(&self) -> String {
        format!("{} {}", self.scenario, self.seed)
    }

    /// Whether the failure is a latency bound violated across all runs of the campaign, rather than in one
    /// run. The `seed` field then holds the number of runs, so there is no seed to replay.
    pub(crate) fn is_campaign_wide(&self) -> bool {
        self.scenario == "campaign"
    }
}

impl Summary {
    pub(crate) fn parse(line: &str) -> Option<Self> {
        let (seeds, counts) = line.split_once(" seeds, ")?;
        let failure = match counts.split_once("; first: ") {
            None => None,
            Some((_, first)) => {
                let (run, violated) = first.split_once(": ")?;
                let (scenario, seed) = run.split_once(' ')?;
                Some(FailedSeed {
                    scenario: scenario.to_owned(),
                    seed: seed.parse().ok()?,
                    violated: violated.to_owned(),
                })
            }
        };
        Some(Summary { seeds: seeds.parse().ok()?, failure })
    }

    /// The number of failed runs in the last line of `chaos run` without `--until-failure`.
    pub(crate) fn count_failures(line: &str) -> Option<u64> {
        let counts = line.split_once(" seeds, ")?.1.split(", ");
        counts.map(|count| count.split_once(' ')?.0.parse::<u64>().ok()).sum()
    }
}

/// The names of the single-node and cluster scenario families that `chaos list` prints.
pub(crate) fn families(chaos: &Path) -> Result<Vec<String>> {
    let listing = Command::new(chaos).arg("list").read()?;
    let names: Vec<_> = listing.lines().filter_map(|line| Some(line.split_once(' ')?.0.to_owned())).collect();
    if names.is_empty() { Err(Error::format("chaos list", "no scenarios")) } else { Ok(names) }
}

/// Runs a campaign until a seed fails, and stores its output in `LOG.out` and `LOG.err`.
///
/// Returns [`Error::Format`] if the campaign ends without a summary.
pub(crate) fn until_failure(chaos: &Path, options: &[&str], log: &Path) -> Result<Summary> {
    let (run, _) =
        cpu_time::run(Command::new(chaos).args(["run", "--until-failure"]).args(options), None, log)?;
    Summary::parse(run.last_line()).ok_or_else(|| {
        let problem = format!("the campaign ended ({}) without a summary", run.status);
        Error::format(log.with_added_extension("err").display(), problem)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn summaries_are_parsed() {
        let passed = "2 seeds, 0 violations, 0 liveness failures, 0 crashes";
        assert_eq!(Summary::parse(passed), Some(Summary { seeds: 2, failure: None }));

        let failed = "7 seeds, 1 violations, 0 liveness failures, 0 crashes; first: tree/swarm 6: NoAcknowledgedLoss, PublishOrder";
        let failure = FailedSeed {
            scenario: "tree/swarm".into(),
            seed: 6,
            violated: "NoAcknowledgedLoss, PublishOrder".into(),
        };
        assert_eq!(Summary::parse(failed), Some(Summary { seeds: 7, failure: Some(failure) }));
    }

    #[test]
    fn failures_of_all_kinds_are_counted() {
        assert_eq!(Summary::count_failures("9 seeds, 1 violations, 2 liveness failures, 3 crashes"), Some(6));
        assert_eq!(Summary::count_failures("13 s simulated, 2477 messages"), None);
    }

    #[test]
    fn other_lines_are_not_summaries() {
        for line in
            ["", "13 s simulated, 2477 messages", "no seeds, sorry", "7 seeds, 1 violations; first: swarm"]
        {
            assert_eq!(Summary::parse(line), None, "{line}");
        }
    }
}
