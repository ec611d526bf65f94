//! The seeded bugs: patches that each introduce one bug, to show that the simulator detects it.
//!
//! These bugs have no patch, because a second mechanism masks them:
//!
//! | bug | masked by |
//! |---|---|
//! | An attach is applied although the session changed since the query | the gateway, which finds its client gone |
//! | A shard accepts requests from a connection that lost its session | publisher fencing |
//! | A restarted node knows only the founders | the membership that peers send on each new link |
//! | A dropped gateway is told that its lease continues | the sequence number of its next request |
//! | A stopping node does not flush to its clients | their resends |
//! | A connection from a peer's earlier boot is used | the handshake |
//! | Input during a turn schedules no new turn | the next event |
//! | A link stays open after a failed write | the reader's error |

use crate::args::{self, Args};
use crate::error::{Error, Result};
use crate::files;
use crate::process::CommandExt;
use crate::results::SeededBugResults;
use crate::sample;
use serde_json::Value;
use std::path::{Path, PathBuf};
use std::process::Command;

pub(crate) const DIR: &str = "chaos-scenarios/seeded-bugs";

/// The part of the broker that a bug is in, given by the prefix of its name.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum BugArea {
    SingleNode,
    Cluster,
    /// A federated architecture, with its name.
    Federated(&'static str),
    Runtime,
}

impl BugArea {
    fn of(name: &str) -> Self {
        match name.split('-').next() {
            Some("cluster") => BugArea::Cluster,
            Some("flooding") => BugArea::Federated("flooding"),
            Some("routes") => BugArea::Federated("routes"),
            Some("tree") => BugArea::Federated("tree"),
            Some("runtime") => BugArea::Runtime,
            _ => BugArea::SingleNode,
        }
    }

    /// The default number of seeds to run against a seeded bug of this kind.
    pub(crate) fn campaign_seeds(self) -> u64 {
        if self == BugArea::Cluster { 5000 } else { 2000 }
    }

    /// The options of `chaos run` that select the scenarios that can expose a seeded bug of this kind.
    pub(crate) fn campaign_options(self) -> Vec<&'static str> {
        match self {
            BugArea::SingleNode => vec![],
            BugArea::Cluster | BugArea::Runtime => vec!["--cluster"],
            BugArea::Federated(architecture) => vec!["--architecture", architecture],
        }
    }
}

#[derive(Clone, Debug)]
pub(crate) struct SeededBug {
    path: PathBuf,
    /// The hash of the patch file.
    pub(crate) hash: u64,
    /// The name of the patch file, without its extension.
    pub(crate) name: String,
    pub(crate) kind: BugArea,
    /// The first line of the patch.
    pub(crate) description: String,
    /// The tests that must fail if no simulation campaign catches the bug, as arguments for `cargo test -p`.
    /// They come from the patch's line `Judge: PACKAGE TESTS`.
    pub(crate) judge: Option<String>,
    /// The check of `chaos check` that detects a bug which only costs resources, from the line `Check: NAME`.
    pub(crate) check: Option<String>,
    /// The files that the patch changes.
    pub(crate) files: Vec<PathBuf>,
}

impl SeededBug {
    pub(crate) fn load(name: &str) -> Result<Self> {
        Self::read(&Path::new(DIR).join(format!("{name}.patch")))
    }

    /// Loads the patches in `dir`, sorted by name.
    pub(crate) fn load_all(dir: &Path) -> Result<Vec<Self>> {
        let is_patch = |path: &&PathBuf| path.extension().is_some_and(|extension| extension == "patch");
        files::list(dir)?.iter().filter(is_patch).map(|path| Self::read(path)).collect()
    }

    fn read(path: &Path) -> Result<Self> {
        Ok(Self::parse(path, &files::read(path)?))
    }

    pub(crate) fn parse(path: &Path, patch: &str) -> Self {
        let name = &*path.file_stem().unwrap_or_default().to_string_lossy();
        let header = |key| patch.lines().find_map(|line| line.strip_prefix(key)).map(str::to_owned);
        SeededBug {
            path: path.to_owned(),
            hash: sample::hash(patch.as_bytes()),
            name: name.to_owned(),
            kind: BugArea::of(name),
            description: patch.lines().next().unwrap_or_default().to_owned(),
            judge: header("Judge: "),
            check: header("Check: "),
            files: patch
                .lines()
                .filter_map(|line| line.strip_prefix("+++ b/")?.split('\t').next())
                .map(PathBuf::from)
                .collect(),
        }
    }

    /// Applies the patch in `dir`. The context must match exactly (no fuzz factor), or the bug could end up
    /// in the wrong place.
    pub(crate) fn apply(&self, dir: &Path) -> Result<()> {
        let output = Command::new("patch")
            .args(["--silent", "--force", "--fuzz=0", "--no-backup-if-mismatch", "--strip=1", "--input"])
            .arg(files::absolute(&self.path)?)
            .current_dir(dir)
            .capture()?;
        if output.status.success() {
            return Ok(());
        }
        let message = format!("{}{}", output.stdout, output.stderr);
        Err(Error::format(self.path.display(), message.lines().collect::<Vec<_>>().join("; ")))
    }
}

/// The command line that `ci/seeded-bugs` and `ci/seeded-bugs-runtime` share.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct SeededBugOptions {
    pub(crate) seeds: Option<u64>,
    pub(crate) table: Option<PathBuf>,
    /// The directory of the patches, if it is not [`DIR`].
    pub(crate) patches: Option<PathBuf>,
    name_parts: Vec<String>,
}

impl SeededBugOptions {
    /// Parses the options that the seeded-bug tasks share. It consumes all remaining arguments, so a task
    /// must extract its own options first.
    pub(crate) fn parse(mut args: Args) -> Result<Self> {
        let (seeds, table) = (args.number("--seeds")?, args.value("--table")?.map(PathBuf::from));
        Ok(SeededBugOptions { seeds, table, patches: None, name_parts: args.rest()? })
    }

    /// Loads the seeded bugs that the command line selects, sorted by name. Also validates the results file
    /// given with `--table` now, so that a long run does not fail at its end.
    pub(crate) fn select(&self, has_kind: impl Fn(BugArea) -> bool) -> Result<Vec<SeededBug>> {
        let dir = self.patches.as_deref().unwrap_or(Path::new(DIR));
        let mut bugs = SeededBug::load_all(dir)?;
        bugs.retain(|bug| has_kind(bug.kind) && args::selects(&self.name_parts, &bug.name));
        if bugs.is_empty() {
            let (dir, name_parts) = (dir.display(), self.name_parts.join(" "));
            return Err(Error::Usage(format!("no seeded bug in {dir} matches '{name_parts}'")));
        }
        if let Some(path) = &self.table {
            SeededBugResults::read(path).map_err(|error| Error::Usage(error.to_string()))?;
        }
        Ok(bugs)
    }

    /// Records the outcomes, measured at `commit`, in the results file given with `--table`. Fails if a
    /// seeded bug that had to be caught was missed.
    pub(crate) fn report(&self, outcomes: &[DetectionOutcome<'_>], commit: &str) -> Result<()> {
        if let Some(path) = &self.table {
            let mut results = SeededBugResults::read(path)?;
            for outcome in outcomes.iter().filter(|outcome| !outcome.campaigns.is_empty()) {
                results.record(outcome.name, &outcome.campaigns, &outcome.detected_by, commit);
            }
            results.write(path)?;
        }
        let missed = outcomes.iter().filter(|outcome| outcome.detected_by.is_empty());
        let names = |is_required: bool| {
            let outcomes = missed.clone().filter(|outcome| outcome.is_required == is_required);
            outcomes.map(|outcome| outcome.name).collect::<Vec<_>>().join(" ")
        };
        match (names(true).as_str(), names(false).as_str()) {
            ("", "") => println!("{} seeded bugs, all caught", outcomes.len()),
            ("", names) => {
                println!("not caught by a short search; for a full search, run `ci/seeded-bugs {names}`")
            }
            (names, _) => return Err(Error::Check(format!("not caught: {names}"))),
        }
        Ok(())
    }
}

/// The result of testing one seeded bug.
pub(crate) struct DetectionOutcome<'a> {
    pub(crate) name: &'a str,
    /// One campaign result per simulation engine. Empty if the bug could not be tested; the results file then
    /// keeps the bug's previous entry.
    pub(crate) campaigns: Vec<Value>,
    /// What detected the seeded bug: `campaign` (a simulation seed), `judge` (a test that its patch names) or
    /// `regression` (its regression scenario).
    pub(crate) detected_by: Vec<&'static str>,
    /// Whether the task fails if the bug is not caught.
    pub(crate) is_required: bool,
}

#[cfg(test)]
mod tests {
    use super::*;

    fn options(line: &str) -> Result<SeededBugOptions> {
        SeededBugOptions::parse(Args(line.split_whitespace().map(str::to_owned).collect()))
    }

    #[test]
    fn a_patch_is_parsed() {
        let patch = "Acks early.\nJudge: real-runtime --lib links\n\n--- a/x.rs\n+++ b/x.rs\n@@\n--- a/y.rs\n+++ b/y.rs\t2020\n";
        let bug = SeededBug::parse(Path::new("bugs/tree-01-acks.patch"), patch);
        assert_eq!((bug.kind, bug.description.as_str()), (BugArea::Federated("tree"), "Acks early."));
        assert_eq!(bug.judge.as_deref(), Some("real-runtime --lib links"));
        assert_eq!(bug.files, ["x.rs", "y.rs"].map(PathBuf::from));
    }

    #[test]
    fn bugs_are_selected_by_any_part_of_their_name() {
        let options = options("--seeds 5 cluster- 02").unwrap();
        assert_eq!(options.seeds, Some(5));
        let selected = ["cluster-10-x", "02-y", "03-z"].map(|name| args::selects(&options.name_parts, name));
        assert_eq!((selected, args::selects(&[], "03-z")), ([true, true, false], true));
    }

    #[test]
    fn invalid_options_are_usage_errors() {
        for line in ["--seeds", "--seeds many", "--table", "--all"] {
            assert_eq!(options(line).unwrap_err().exit_code(), 2, "{line}");
        }
    }

    #[test]
    fn a_report_replaces_only_measurements_and_fails_only_for_required_bugs() {
        let path = tempfile::NamedTempFile::new().unwrap().into_temp_path();
        let kept = r#"{"bug":"b","measurement":"unmeasured"}"#;
        files::write(&path, format!("{kept}\n{}\n", r#"{"bug":"a","judge":"j","measurement":1}"#)).unwrap();
        let options = SeededBugOptions { table: Some(path.to_path_buf()), ..SeededBugOptions::default() };
        let outcome = |name, campaigns, is_required| DetectionOutcome {
            name,
            campaigns,
            detected_by: vec![],
            is_required,
        };

        options.report(&[outcome("a", vec![9.into()], false)], "abc").unwrap();
        let error = options.report(&[outcome("b", vec![], true)], "def").unwrap_err();
        assert_eq!(error.to_string(), "not caught: b");
        let measured = r#"{"campaigns":[9],"commit":"abc","detected_by":[]}"#;
        let measured = format!(r#"{{"bug":"a","judge":"j","measurement":{measured}}}"#);
        assert_eq!(files::read(&path).unwrap(), format!("{measured}\n{kept}\n"));
    }
}
