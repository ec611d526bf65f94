//! The released commits, whose data directories and cluster members every later version must understand.

use crate::error::{Error, Result};
use crate::process::CommandExt;
use crate::{cargo, files};
use std::env;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Oldest first. `tests/tests/fixtures/releases.rs` has the same list, and checks this line.
pub(crate) const COMMITS: &[&str] = &["9b8caab", "0726505"];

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

/// The environment that tells a test where the `quorate` of a released commit is. Builds it if necessary.
pub(crate) fn test_environment(commit: &str) -> Result<[(&'static str, PathBuf); 2]> {
    validate(commit)?;
    let dir = prebuilt_dir().map_or_else(|| build(commit), Ok)?;
    Ok([("RELEASED", dir), ("RELEASED_COMMIT", commit.into())])
}

/// Builds `quorate` once, below `target/released`, and returns its directory.
fn build(commit: &str) -> Result<PathBuf> {
    let dir = tree_of(commit)?.join("target/release");
    if !dir.join("quorate").exists() {
        eprintln!("building the released version {commit}, once");
        let tree = extract(commit)?;
        cargo::release_quorate().run_in(&tree, &tree.join("target"))?;
    }
    Ok(dir)
}

/// Extracts the sources of `commit` below `target/released`, and returns their directory.
pub(crate) fn extract(commit: &str) -> Result<PathBuf> {
    let tree = tree_of(commit)?;
    files::create_dir(&tree)?;
    let archive = tree.with_extension("tar");
    Command::new("git").args(["archive", "--output"]).arg(&archive).arg(commit).run()?;
    Command::new("tar").arg("-xf").arg(&archive).current_dir(&tree).run()?;
    Ok(tree)
}

fn tree_of(commit: &str) -> Result<PathBuf> {
    files::absolute(Path::new("target/released").join(commit))
}
