//! The released commits, whose data every later version must open. A rolling upgrade starts from the last one.

use crate::error::{Error, Result};
use crate::process::CommandExt;
use crate::{cargo, files};
use std::env;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The released commits, oldest first. `tests/tests/fixtures/releases.rs` has the same list, and checks that
/// this line matches it.
pub(crate) const COMMITS: &[&str] = &["9b8caab", "0726505", "8076adcb", "f3eb56d0", "8570a3e1", "c8cb122c"];

pub(crate) const LAST: &str = COMMITS[COMMITS.len() - 1];

/// A rustc wrapper for workspace members. Its flags override those of the profile.
const UNOPTIMISED_WRAPPER: &str =
    "#!/bin/sh\nexec \"$@\" -C opt-level=0 -C debuginfo=0 -C codegen-units=16\n";

/// The value of `$RELEASED`: a directory with a `quorate` that is already built.
pub(crate) fn prebuilt_dir() -> Option<PathBuf> {
    env::var_os("RELEASED").filter(|dir| !dir.is_empty()).map(PathBuf::from)
}

pub(crate) fn validate(commit: &str) -> Result<()> {
    if COMMITS.contains(&commit) {
        return Ok(());
    }
    Err(Error::Usage(format!("{commit} is not a released commit; choose one of: {}", COMMITS.join(" "))))
}

/// The environment that tells a test where the `quorate` of a released commit is. Calls `build` if necessary.
pub(crate) fn test_environment(
    commit: &str,
    build: fn(&str) -> Result<PathBuf>,
) -> Result<[(&'static str, PathBuf); 2]> {
    validate(commit)?;
    let dir = prebuilt_dir().map_or_else(|| build(commit), Ok)?;
    Ok([("RELEASED", dir), ("RELEASED_COMMIT", commit.into())])
}

/// Builds `quorate` once, below `target/released`, and returns its directory.
pub(crate) fn build_optimised(commit: &str) -> Result<PathBuf> {
    let tree = tree_of(commit)?;
    let dir = tree.join("target/release");
    if !dir.join("quorate").exists() {
        eprintln!("building the released version {commit}, once");
        extract(commit, &tree)?;
        cargo::release_quorate().run_in(&tree, &tree.join("target"))?;
    }
    Ok(dir)
}

/// A faster [`build_optimised`]: it does not optimise the release's own crates, and it reuses the
/// dependencies that `cargo test` compiled, as a [`BuildSandbox`](crate::sandbox::BuildSandbox) does.
pub(crate) fn build_unoptimised(commit: &str) -> Result<PathBuf> {
    let tree = tree_of(&format!("{commit}-unoptimised"))?;
    let dir = tree.join("target/debug");
    if !dir.join("quorate").exists() {
        extract(commit, &tree)?;
        eprintln!("building the released version {commit} without optimisation, once");
        let (manifest, wrapper) = (tree.join("Cargo.toml"), tree.join("unoptimised-rustc"));
        files::write(&manifest, with_profiles(&files::read(&manifest)?, &files::read("Cargo.toml")?))?;
        files::write_script(&wrapper, UNOPTIMISED_WRAPPER)?;
        let build_dir = files::absolute(cargo::target_dir())?;
        cargo::released_quorate_on_test_dependencies()
            .with_env([("CARGO_BUILD_BUILD_DIR", &*build_dir), ("RUSTC_WORKSPACE_WRAPPER", &*wrapper)])
            .run_in(&tree, &tree.join("target"))?;
    }
    Ok(dir)
}

/// Replaces the `[profile.*]` tables of `manifest` with those of `current`.
fn with_profiles(manifest: &str, current: &str) -> String {
    let is_profile = |table: &&str| table.starts_with("profile.");
    let others = manifest.split("\n[").filter(|table| !is_profile(table));
    others.chain(current.split("\n[").filter(is_profile)).collect::<Vec<_>>().join("\n[")
}

/// Extracts the sources of `commit` into `tree`.
fn extract(commit: &str, tree: &Path) -> Result<()> {
    if Command::new("git").args(["cat-file", "-e", commit]).capture()?.success().is_err() {
        return Err(Error::Usage(format!(
            "this checkout lacks the released commit {commit}; in a shallow clone, run `git fetch --unshallow`"
        )));
    }
    files::create_dir(tree)?;
    let archive = tree.with_extension("tar");
    Command::new("git").args(["archive", "--output"]).arg(&archive).arg(commit).run()?;
    Command::new("tar").arg("-xf").arg(&archive).current_dir(tree).run()
}

fn tree_of(commit: &str) -> Result<PathBuf> {
    files::absolute(Path::new("target/released").join(commit))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_profiles_come_from_the_current_manifest() {
        let released = "[workspace]\na = 1\n[profile.test]\nb = 1\n[patch.crates-io]\nc = 1";
        let current = "[workspace]\na = 2\n[profile.test.package]\nb = 2\n[patch.crates-io]\nc = 2";
        let merged = "[workspace]\na = 1\n[patch.crates-io]\nc = 1\n[profile.test.package]\nb = 2";
        assert_eq!(with_profiles(released, current), merged);
    }
}
