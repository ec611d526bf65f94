//! `cargo xtask fixtures`: stores data directories of a released commit as test fixtures.

use crate::error::Result;
use crate::process::CommandExt;
use crate::{args, cargo, released};

pub(super) const HELP: &str = "\
Creates the missing test fixtures of a released commit.

Usage: ci/fixtures [COMMIT]

The program of COMMIT (default: the last release) writes data directories into
tests/fixtures/COMMIT, with transcripts of what clients find in them. Existing fixtures are
kept, because new ones would test other bytes. RELEASED=DIR uses the quorate in DIR instead
of building it. Needs tar, openssl, faketime and mosquitto's clients.";

pub(super) fn run(args: &[String]) -> Result<()> {
    let [commit] = args::positional(args)?;
    let commit = commit.unwrap_or(released::LAST);
    cargo::make_fixtures_test().envs(released::test_environment(commit, released::build_optimised)?).run()
}
