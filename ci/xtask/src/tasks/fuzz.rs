//! `cargo xtask fuzz`: runs the parser fuzz tests for a fixed time.

use crate::error::Result;
use crate::process::CommandExt;
use crate::{args, cargo};
use std::process::Command;

pub(super) const HELP: &str = "\
Fuzzes the parsers for a fixed time.

Usage: ci/fuzz [SECONDS [SEED]]

SECONDS defaults to 60. SEED defaults to a hash of the committed files, so each commit
tries new inputs, and a failure can be reproduced from the same commit.";

pub(super) fn run(args: &[String]) -> Result<()> {
    let [seconds, seed] = args::positional(args)?;
    let seconds: u64 = seconds.map_or(Ok(60), |text| args::number("SECONDS", text))?;
    let seed = seed.map_or_else(|| Ok(seed_of_commit()), |text| args::number("SEED", text))?;
    println!("fuzz: seed {seed}");
    cargo::fuzz_tests()
        .env("QUORATE_FUZZ_SECONDS", seconds.to_string())
        .env("QUORATE_FUZZ_SEED", seed.to_string())
        .run()
}

/// The first 32 bits of the hash of the committed tree, or 1 outside a Git checkout.
fn seed_of_commit() -> u64 {
    let hash = Command::new("git").args(["rev-parse", "HEAD^{tree}"]).capture();
    hash.ok().and_then(|hash| u64::from_str_radix(hash.stdout.get(..8)?, 16).ok()).unwrap_or(1)
}
