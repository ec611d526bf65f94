//! The file that records how each seeded bug was detected, with one line of JSON per bug.
//! A test in `chaos-scenarios` derives `bug`, `description`, `judge` and `regression` from the files. The tasks
//! write only `measurement`, which is `"unmeasured"` until then. It has these fields:
//!
//! - `commit`: the measured commit; `-dirty` marks uncommitted changes.
//! - `detected_by`: any of `campaign`, `judge` and `regression`. A search can be short, so an empty list does not
//!   mean that a longer search fails.
//! - `campaigns`: for each `engine`, the `seeds` until the first failure (0 for a regression seed), its `family`,
//!   and the `violated` invariants (`crash` for a panic).

use crate::campaign::FailedSeed;
use crate::error::{Error, Result};
use crate::process::CommandExt;
use crate::{files, sample};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::path::Path;
use std::process::Command;

pub(crate) const FILE: &str = "chaos-scenarios/seeded-bugs/results.jsonl";

/// The JSON rows of the results file, keyed by the name of the seeded bug.
#[derive(Default)]
pub(crate) struct SeededBugResults(BTreeMap<String, Value>);

impl SeededBugResults {
    pub(crate) fn read(path: &Path) -> Result<Self> {
        let row = |(line, number): (&str, usize)| {
            let row: Option<Value> = serde_json::from_str(line).ok();
            row.and_then(|row| Some((row["bug"].as_str()?.to_owned(), row))).ok_or_else(|| {
                Error::Usage(format!("{}:{number}: expected a row of JSON, as in {FILE}", path.display()))
            })
        };
        files::read(path)?.lines().zip(1..).map(row).collect::<Result<_>>().map(SeededBugResults)
    }

    pub(crate) fn write(&self, path: &Path) -> Result<()> {
        files::write(path, self.0.values().map(|row| format!("{row}\n")).collect::<String>())
    }

    /// How many seeds it took to catch `bug` when it was last measured, and which scenario family caught it.
    pub(crate) fn detection(&self, bug: &str) -> Option<(u64, &str)> {
        let campaign = &self.0.get(bug)?["measurement"]["campaigns"][0];
        Some((campaign["seeds"].as_u64()?, campaign["family"].as_str()?))
    }

    /// Replaces the recorded detection results of `bug`. Each element of `campaigns` comes from [`campaign`].
    pub(crate) fn record(&mut self, bug: &str, campaigns: &[Value], detected_by: &[&str], commit: &str) {
        let row = self.0.entry(bug.to_owned()).or_insert_with(|| json!({ "bug": bug }));
        row["measurement"] = json!({ "campaigns": campaigns, "commit": commit, "detected_by": detected_by });
    }
}

/// The JSON record of a campaign that ran `seeds` seeds on the simulation engine `engine`.
pub(crate) fn campaign(engine: &str, seeds: u64, failure: Option<&FailedSeed>) -> Value {
    let family = failure.map(|failure| &failure.scenario);
    let violated: Vec<&str> =
        failure.iter().flat_map(|failure| failure.violated.split_terminator(", ")).collect();
    json!({ "engine": engine, "family": family, "seeds": seeds, "violated": violated })
}

/// The hash of the current commit, with `-dirty` appended if a tracked file other than the results file has
/// uncommitted changes.
pub(crate) fn commit() -> Result<String> {
    let changes = Command::new("git").args(["diff", "--name-only", "HEAD"]).read()?;
    Ok(sample::commit()? + if changes.lines().all(|path| path == FILE) { "" } else { "-dirty" })
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    /// Results in which each bug was caught after the given number of seeds, by the given scenario family.
    pub(crate) fn caught(bugs: &[(&str, u64, &str)]) -> SeededBugResults {
        let mut results = SeededBugResults::default();
        for &(bug, seeds, family) in bugs {
            let failure = FailedSeed { scenario: family.into(), seed: 0, violated: "PublishOrder".into() };
            results.record(bug, &[campaign("des", seeds, Some(&failure))], &["campaign"], "abc");
        }
        results
    }

    #[test]
    fn a_file_of_another_format_is_a_usage_error() {
        SeededBugResults::read(&files::in_repository(FILE)).unwrap();
        assert_eq!(SeededBugResults::read(&files::in_repository("README.md")).err().unwrap().exit_code(), 2);
    }
}
