//! A scratch copy of the repository, to which tasks apply seeded bugs and mutants.

use crate::cargo::{self, CargoBuild};
use crate::error::{Error, Result};
use crate::files;
use crate::process::CommandExt;
use crate::sample;
use crate::seeded_bug::SeededBug;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::iter;
use std::path::{Component, Path, PathBuf};
use std::process::Command;

/// The environment variable that selects, by number, which of the seeded bugs or mutants compiled into a
/// binary is enabled at run time.
pub(crate) const CHANGE_VARIABLE: &str = "QUORATE_CHANGE";

/// A directory below `target/` with a copy of the sources, its own target directory, and log files.
///
/// Intermediate build files go to the repository's target directory, so that the dependencies are compiled
/// only once. The workspace's own crates do not collide there: cargo keys their files by the path of the
/// rustc wrapper, and each sandbox has its own wrapper.
pub(crate) struct BuildSandbox {
    dir: PathBuf,
    tree: PathBuf,
    build_dir: PathBuf,
    rustc_wrapper: PathBuf,
}

/// How a seeded bug or a mutant can be built.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum BuildStrategy {
    /// The seeded bug or mutant shares one binary with the others. [`CHANGE_VARIABLE`] enables it at run
    /// time.
    Switched,
    /// The seeded bug or mutant cannot be enabled at run time, so it needs a separate build.
    Alone,
    /// The seeded bug or mutant does not compile.
    Refused,
}

/// A seeded bug or mutant, as one line of the `switches` tool's output describes it.
#[derive(Debug, PartialEq)]
pub(crate) struct SourceChange {
    pub(crate) number: String,
    pub(crate) fate: BuildStrategy,
    pub(crate) name: String,
}

impl BuildSandbox {
    pub(crate) fn open(name: &str) -> Result<Self> {
        BuildSandbox::with_rustc_wrapper(name, "#!/bin/sh\nexec \"$@\"\n")
    }

    /// Opens a sandbox that compiles the workspace members through the shell script `script`.
    pub(crate) fn with_rustc_wrapper(name: &str, script: &str) -> Result<Self> {
        let dir = files::absolute(Path::new("target").join(name))?;
        let tree = dir.join("tree");
        files::create_dir(&tree)?;
        // Cargo rebuilds if the path of the wrapper changes, but not if its text does.
        let rustc_wrapper = dir.join(format!("rustc-wrapper-{:x}", sample::hash(script.as_bytes())));
        if !rustc_wrapper.exists() {
            files::write_script(&rustc_wrapper, script)?;
        }
        Ok(BuildSandbox { dir, tree, build_dir: files::absolute(cargo::target_dir())?, rustc_wrapper })
    }

    /// The path of a log or other working file in the sandbox directory, outside the copied sources.
    pub(crate) fn file(&self, name: &str) -> PathBuf {
        self.dir.join(name)
    }

    /// Restores the sandbox's sources from the repository's tracked files. Identical files are not touched,
    /// so cargo rebuilds only what changed.
    pub(crate) fn reset(&self) -> Result<()> {
        let tracked = tracked_files()?;
        self.remove_untracked(&self.tree, &tracked)?;
        for path in &tracked {
            let (original, copy) = (fs::read(path).map_err(Error::file(path))?, self.tree.join(path));
            if !fs::read(&copy).is_ok_and(|copied| copied == original) {
                files::copy(path, &copy)?;
            }
        }
        Ok(())
    }

    fn remove_untracked(&self, dir: &Path, tracked: &BTreeSet<PathBuf>) -> Result<()> {
        for path in files::list(dir)? {
            if path.is_dir() && !path.is_symlink() {
                self.remove_untracked(&path, tracked)?;
            } else if !path.strip_prefix(&self.tree).is_ok_and(|relative| tracked.contains(relative)) {
                fs::remove_file(&path).map_err(Error::file(&path))?;
            }
        }
        Ok(())
    }

    /// Restores the sandbox's sources, and applies the patch of one seeded bug.
    pub(crate) fn plant(&self, bug: &SeededBug) -> Result<()> {
        self.reset()?;
        copy_patched_files(bug, &self.tree)
    }

    /// Applies each seeded bug's patch to separate copies of the files that it changes, as input for
    /// [`BuildSandbox::plant_switched`]. Returns the error of each patch that does not apply, keyed by bug
    /// name.
    pub(crate) fn prepare_patches(&self, bugs: &[SeededBug]) -> Result<BTreeMap<String, String>> {
        let (patched, mut rejected) = (self.file("changed"), BTreeMap::new());
        files::remove_dir(&patched)?;
        files::create_dir(&patched)?;
        for bug in bugs {
            let dir = patched.join(&bug.name);
            files::remove_dir(&dir)?;
            match copy_patched_files(bug, &dir) {
                Err(Error::Format { problem, .. }) => {
                    rejected.insert(bug.name.clone(), format!("does not apply: {problem}"));
                    files::remove_dir(&dir)?;
                }
                result => result?,
            }
        }
        Ok(rejected)
    }

    /// Restores the sandbox's sources and adds the seeded bugs from [`BuildSandbox::prepare_patches`], each
    /// behind a run-time switch if possible. `check` must compile the broker core and print JSON diagnostics.
    /// Returns one line per bug, which [`SourceChange::parse_all`] parses.
    pub(crate) fn plant_switched(&self, check: &Command) -> Result<String> {
        self.switches("seeded-bugs", &self.file("changed"), check)
    }

    /// Restores the sandbox's sources and adds the mutants in `list`, the JSON output of cargo-mutants, each
    /// behind a run-time switch if possible.
    pub(crate) fn mutate_switched(&self, list: &Path) -> Result<Vec<SourceChange>> {
        SourceChange::parse_all(&self.switches("mutants", list, &cargo::check_core_as_json())?)
    }

    /// Restores the sandbox's sources, and applies one of the mutants in `list`.
    pub(crate) fn mutate(&self, list: &Path, mutant: &SourceChange) -> Result<()> {
        self.reset()?;
        Command::new(cargo::switches()?).arg("mutant").args([&self.tree, list]).arg(&mutant.number).run()
    }

    fn switches(&self, mode: &str, input: &Path, check: &Command) -> Result<String> {
        self.reset()?;
        let mut switches = Command::new(cargo::switches()?);
        switches
            .arg(mode)
            .args([&self.tree, input])
            .args(iter::once(check.get_program()).chain(check.get_args()));
        // Forward the environment of the `check` command through the `switches` tool, which runs it.
        // Otherwise cargo would rebuild dependencies.
        for (name, value) in check.get_envs() {
            match value {
                Some(value) => switches.env(name, value),
                None => switches.env_remove(name),
            };
        }
        self.enter(switches).read()
    }

    /// Builds a program from the sandbox's sources, and returns its path.
    pub(crate) fn build(&self, build: CargoBuild) -> Result<PathBuf> {
        self.build_into(build.with_env(self.shared_dependencies()), "target")
    }

    /// Like [`BuildSandbox::build`], but in a separate target directory, for builds with different compiler
    /// flags.
    pub(crate) fn build_into(&self, build: CargoBuild, target_dir: &str) -> Result<PathBuf> {
        build.run_in(&self.tree, &self.file(target_dir))
    }

    /// Makes `command` run in the sandbox's source tree, with the sandbox's target directory.
    pub(crate) fn enter(&self, mut command: Command) -> Command {
        command
            .current_dir(&self.tree)
            .env("CARGO_TARGET_DIR", self.file("target"))
            .envs(self.shared_dependencies());
        command
    }

    fn shared_dependencies(&self) -> [(&str, &Path); 2] {
        [("CARGO_BUILD_BUILD_DIR", &self.build_dir), ("RUSTC_WORKSPACE_WRAPPER", &self.rustc_wrapper)]
    }

    /// Runs the tests named in the `Judge:` line of the bug's patch, if any, and returns the names of the
    /// failed tests. `bug` must already be applied. `switch` is the number that enables it at run time, if
    /// the sources contain several bugs.
    pub(crate) fn run_judge(&self, bug: &SeededBug, switch: Option<&str>) -> Result<Vec<String>> {
        let Some(judge) = &bug.judge else { return Ok(Vec::new()) };
        let mut tests = self.enter(cargo::selected_tests(judge));
        let output = tests.envs(switch.map(|number| (CHANGE_VARIABLE, number))).capture()?;
        let log = self.file(&format!("{}.judge", bug.name));
        files::write(&log, format!("{}{}", output.stderr, output.stdout))?;
        if !output.stdout.lines().any(|line| line.starts_with("test ") && !line.starts_with("test result:")) {
            eprintln!("{}: no test named in its `Judge:` line ran; see {}", bug.name, log.display());
        }
        Ok(failed_tests(&output.stdout))
    }
}

impl SourceChange {
    /// Parses the output of the `switches` tool, which has one line per seeded bug or mutant.
    pub(crate) fn parse_all(output: &str) -> Result<Vec<Self>> {
        let parse = |line| {
            SourceChange::parse(line)
                .ok_or_else(|| Error::format("switches", format!("unexpected line '{line}'")))
        };
        output.lines().map(parse).collect()
    }

    fn parse(line: &str) -> Option<Self> {
        let (number, rest) = line.split_once('\t')?;
        let (fate, name) = rest.split_once('\t')?;
        let fates = [BuildStrategy::Switched, BuildStrategy::Alone, BuildStrategy::Refused];
        let fate = fates.into_iter().find(|known| format!("{known:?}") == fate)?;
        Some(SourceChange { number: number.to_owned(), fate, name: name.to_owned() })
    }
}

/// The files that Git tracks.
pub(crate) fn tracked_files() -> Result<BTreeSet<PathBuf>> {
    let listing = Command::new("git").args(["ls-files", "-z"]).read()?;
    Ok(listing.split_terminator('\0').map(PathBuf::from).filter(|path| path.is_file()).collect())
}

/// Copies the files that `bug` changes into `dir`, and patches them there.
fn copy_patched_files(bug: &SeededBug, dir: &Path) -> Result<()> {
    let is_inside = |file: &PathBuf| file.components().all(|part| matches!(part, Component::Normal(_)));
    if bug.files.is_empty() || !bug.files.iter().all(is_inside) {
        return Err(Error::format(&bug.name, "expected lines `+++ b/PATH` with paths inside the repository"));
    }
    files::create_dir(dir)?;
    bug.files.iter().filter(|file| file.exists()).try_for_each(|file| files::copy(file, &dir.join(file)))?;
    bug.apply(dir)
}

/// The names of the failed tests in the output of a test harness that ran to its end.
fn failed_tests(output: &str) -> Vec<String> {
    if !output.lines().any(|line| line.starts_with("test result: FAILED")) {
        return Vec::new();
    }
    output
        .lines()
        .filter_map(|line| line.strip_prefix("test ")?.strip_suffix(" ... FAILED"))
        .map(str::to_owned)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changes_are_parsed() {
        let change = SourceChange {
            number: "12".into(),
            fate: BuildStrategy::Alone,
            name: "a.rs:1:2: replace < with >".into(),
        };
        assert_eq!(SourceChange::parse("12\tAlone\ta.rs:1:2: replace < with >"), Some(change));
        assert_eq!(SourceChange::parse("12\tlost\tname"), None);
    }

    #[test]
    fn failed_tests_count_only_if_the_harness_finished() {
        let tests = "test a::b ... ok\ntest a::c ... FAILED\n";
        assert_eq!(failed_tests(&format!("{tests}\ntest result: FAILED. 1 passed; 1 failed\n")), ["a::c"]);
        assert!(failed_tests(tests).is_empty());
    }
}
