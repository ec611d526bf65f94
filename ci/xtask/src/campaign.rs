//! Runs `chaos run` and parses its summary line.

use crate::error::{Error, Result};
use crate::files;
use crate::process::CommandExt;
use std::path::Path;
use std::process::Command;

/// The last line of `chaos run --until-failure`.
#[derive(Debug, PartialEq)]
pub(crate) struct Summary {
    /// The number of seeds that ran.
    pub(crate) seeds: u64,
    pub(crate) failure: Option<Failure>,
}

/// The first seed that failed.
#[derive(Debug, PartialEq)]
pub(crate) struct Failure {
    pub(crate) scenario: String,
    pub(crate) seed: u64,
    /// The violated invariants, separated by commas.
    pub(crate) violated: String,
}

impl Failure {
    /// Whether the runs together violate a bound on latency. `seed` is then their number, and cannot be replayed.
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
                Some(Failure {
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

/// A campaign that stops at the first failing seed.
pub(crate) fn until_failure(chaos: &Path) -> Command {
    let mut command = Command::new(chaos);
    command.args(["run", "--until-failure"]);
    command
}

/// Runs a campaign, and stores its output in `LOG.out` and `LOG.err`.
///
/// Returns [`Error::Format`] if the campaign ends without a summary.
pub(crate) fn run(campaign: &mut Command, log: &Path) -> Result<Summary> {
    let output = campaign.capture()?;
    let stderr_log = log.with_added_extension("err");
    files::write(log.with_added_extension("out"), &output.stdout)?;
    files::write(&stderr_log, &output.stderr)?;
    Summary::parse(output.last_line()).ok_or_else(|| {
        let problem = format!(
            "the campaign ended ({}) with '{}' instead of a summary",
            output.status,
            output.last_line()
        );
        Error::format(stderr_log.display(), problem)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn summaries_are_parsed() {
        let passed = "2 seeds, 0 violations, 0 liveness failures, 0 crashes";
        assert_eq!(Summary::parse(passed), Some(Summary { seeds: 2, failure: None }));

        let failed =
            "7 seeds, 1 violations, 0 liveness failures, 0 crashes; first: tree/swarm 6: AckOwned, Order";
        let failure = Failure { scenario: "tree/swarm".into(), seed: 6, violated: "AckOwned, Order".into() };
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
