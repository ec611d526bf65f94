//! The seeded bugs: patches that each introduce one bug, to show that the simulator detects it.

use crate::args;
use crate::error::{Error, Result};
use crate::files;
use crate::markdown::Page;
use crate::process::CommandExt;
use crate::sample;
use std::path::{Path, PathBuf};
use std::process::Command;

pub(crate) const DIR: &str = "chaos-scenarios/mistakes";

/// The part of the broker that a bug is in, given by the prefix of its name.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Kind {
    SingleNode,
    Cluster,
    /// With the name of the architecture.
    Federated(&'static str),
    Runtime,
}

impl Kind {
    fn of(name: &str) -> Self {
        match name.split('-').next() {
            Some("cluster") => Kind::Cluster,
            Some("flooding") => Kind::Federated("flooding"),
            Some("routes") => Kind::Federated("routes"),
            Some("tree") => Kind::Federated("tree"),
            Some("runtime") => Kind::Runtime,
            _ => Kind::SingleNode,
        }
    }

    /// The section of the results page that has the table of this kind.
    fn section(self) -> &'static str {
        match self {
            Kind::SingleNode => "single-node",
            Kind::Cluster => "cluster",
            Kind::Federated(_) => "federated",
            Kind::Runtime => "runtime",
        }
    }

    /// The default number of seeds in the campaign.
    pub(crate) fn campaign_seeds(self) -> u64 {
        if self == Kind::Cluster { 5000 } else { 2000 }
    }

    /// The options of `chaos run` that select the campaign in which such a bug can show.
    pub(crate) fn campaign_options(self) -> Vec<&'static str> {
        match self {
            Kind::SingleNode => vec![],
            Kind::Cluster | Kind::Runtime => vec!["--cluster"],
            Kind::Federated(architecture) => vec!["--architecture", architecture],
        }
    }
}

/// The tests that must fail with a bug if no seed does: the line `Judge: PACKAGE TESTS` of a patch.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Judge {
    pub(crate) package: String,
    /// The arguments of `cargo test` that select the tests: `--lib [FILTER]` or `--test TARGET MODULE::`.
    pub(crate) tests: String,
}

#[derive(Clone, Debug)]
pub(crate) struct SeededBug {
    path: PathBuf,
    /// The hash of the patch file.
    pub(crate) hash: u64,
    /// The name of the patch file, without its extension.
    pub(crate) name: String,
    pub(crate) kind: Kind,
    /// The first line of the patch.
    pub(crate) description: String,
    pub(crate) judge: Option<Judge>,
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
        let judge = patch.lines().find_map(|line| line.strip_prefix("Judge: ")?.split_once(' '));
        SeededBug {
            path: path.to_owned(),
            hash: sample::hash(patch.as_bytes()),
            name: name.to_owned(),
            kind: Kind::of(name),
            description: patch.lines().next().unwrap_or_default().to_owned(),
            judge: judge
                .map(|(package, tests)| Judge { package: package.to_owned(), tests: tests.to_owned() }),
            files: patch
                .lines()
                .filter_map(|line| line.strip_prefix("+++ b/")?.split('\t').next())
                .map(PathBuf::from)
                .collect(),
        }
    }

    /// Applies the patch in `dir`. Fuzz is not allowed, because it could put the bug in the wrong place.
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

/// The command line that `ci/mistakes` and `ci/mistakes-runtime` share.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct Options {
    pub(crate) seeds: Option<u64>,
    pub(crate) table: Option<PathBuf>,
    /// The directory of the patches, if it is not [`DIR`].
    pub(crate) patches: Option<PathBuf>,
    name_parts: Vec<String>,
}

impl Options {
    pub(crate) fn parse<'a>(args: impl IntoIterator<Item = &'a String>) -> Result<Self> {
        let mut options = Options::default();
        let mut args = args.into_iter();
        while let Some(arg) = args.next() {
            match arg.as_str() {
                "--seeds" => options.seeds = Some(args::number(arg, args::value(arg, &mut args)?)?),
                "--table" => options.table = Some(args::value(arg, &mut args)?.into()),
                option if option.starts_with('-') => return Err(args::unexpected(option)),
                _ => options.name_parts.push(arg.clone()),
            }
        }
        Ok(options)
    }

    /// Loads the bugs that the command line selects, sorted by name. Checks that the results page has their tables, so that
    /// a long run does not fail at its end.
    pub(crate) fn select(&self, has_kind: impl Fn(Kind) -> bool) -> Result<Vec<SeededBug>> {
        let dir = self.patches.as_deref().unwrap_or(Path::new(DIR));
        let mut bugs = SeededBug::load_all(dir)?;
        bugs.retain(|bug| has_kind(bug.kind) && self.selects(&bug.name));
        if bugs.is_empty() {
            let (dir, name_parts) = (dir.display(), self.name_parts.join(" "));
            return Err(Error::Usage(format!("no seeded bug in {dir} matches '{name_parts}'")));
        }
        if let Some(path) = &self.table {
            let page = Page::open(path).map_err(|error| Error::Usage(error.to_string()))?;
            bugs.iter().try_for_each(|bug| page.section(bug.kind.section()).map(drop))?;
        }
        Ok(bugs)
    }

    fn selects(&self, name: &str) -> bool {
        self.name_parts.is_empty() || self.name_parts.iter().any(|part| name.contains(part))
    }

    /// Writes the rows into the results page, if there is one. Fails if a bug was not caught.
    pub(crate) fn report(&self, outcomes: &[Outcome<'_>]) -> Result<()> {
        if let Some(path) = &self.table {
            let mut page = Page::open(path)?;
            outcomes.iter().try_for_each(|outcome| page.put_row(outcome.bug.kind.section(), &outcome.row))?;
            page.save()?;
        }
        let missed: Vec<&str> = outcomes
            .iter()
            .filter(|outcome| !outcome.caught)
            .map(|outcome| outcome.bug.name.as_str())
            .collect();
        if !missed.is_empty() {
            return Err(Error::Check(format!("not caught: {}", missed.join(" "))));
        }
        println!("{} seeded bugs, all caught", outcomes.len());
        Ok(())
    }
}

/// The result of testing one seeded bug.
pub(crate) struct Outcome<'a> {
    pub(crate) bug: &'a SeededBug,
    pub(crate) caught: bool,
    /// The row for the results page.
    pub(crate) row: String,
}

#[cfg(test)]
mod tests {
    use super::*;

    fn options(line: &str) -> Result<Options> {
        Options::parse(&line.split_whitespace().map(str::to_owned).collect::<Vec<_>>())
    }

    #[test]
    fn a_patch_is_parsed() {
        let patch = "Acks early.\nJudge: real-runtime --lib links\n\n--- a/x.rs\n+++ b/x.rs\n@@\n--- a/y.rs\n+++ b/y.rs\t2020\n";
        let bug = SeededBug::parse(Path::new("bugs/tree-01-acks.patch"), patch);
        assert_eq!((bug.kind, bug.description.as_str()), (Kind::Federated("tree"), "Acks early."));
        assert_eq!(bug.judge, Some(Judge { package: "real-runtime".into(), tests: "--lib links".into() }));
        assert_eq!(bug.files, ["x.rs", "y.rs"].map(PathBuf::from));
    }

    #[test]
    fn bugs_are_selected_by_any_part_of_their_name() {
        let options = options("--seeds 5 cluster- 02").unwrap();
        assert_eq!(options.seeds, Some(5));
        assert!(options.selects("cluster-10-x") && options.selects("02-y") && !options.selects("03-z"));
        assert!(Options::default().selects("03-z"));
    }

    #[test]
    fn invalid_options_are_usage_errors() {
        for line in ["--seeds", "--seeds many", "--table", "--all"] {
            assert_eq!(options(line).unwrap_err().exit_code(), 2, "{line}");
        }
    }

    #[test]
    fn the_results_page_has_a_table_for_each_kind() {
        let page = Page::open(files::in_repository("docs/reference/seeded-bugs.md")).unwrap();
        for kind in [Kind::SingleNode, Kind::Cluster, Kind::Federated("tree"), Kind::Runtime] {
            page.section(kind.section()).unwrap();
        }
    }
}
