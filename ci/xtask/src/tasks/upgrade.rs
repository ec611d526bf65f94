//! `cargo xtask upgrade`: upgrades of real clusters from released commits.

use crate::error::Result;
use crate::process::CommandExt;
use crate::{args, cargo, released};
use std::path::PathBuf;
use std::process::Command;

pub(super) const HELP: &str = "\
Upgrades clusters of the last release to this tree under load.

Usage: ci/upgrade [UPGRADES]
       ci/upgrade --short
       ci/upgrade --outdated
       ci/upgrade --build COMMIT

Runs UPGRADES (default: 10) rolling upgrades. Three real nodes with an archive are replaced one
by one, after a clean shutdown or `kill -9`, with more kills in between. Prints the lost and
duplicated messages and the longest pause of each upgrade, and fails if a message was lost or
duplicated. RELEASED=DIR uses the quorate in DIR instead of building the last release.

--short runs one upgrade to the quorate of `cargo test`. It builds the release without
optimisation, on the dependencies that `cargo test` has compiled. --outdated checks that members
of 8570a3e1 are refused, and that both ways to upgrade them lose nothing. --build only builds a
release without optimisation, and prints its directory.";

/// The newest release that this tree refuses as a member.
const OUTDATED: &str = "8570a3e1";

pub(super) fn run(args: &[String]) -> Result<()> {
    match Vec::from_iter(args.iter().map(String::as_str))[..] {
        ["--build", commit] => {
            released::validate(commit)?;
            println!("{}", released::build_unoptimised(commit)?.display());
            Ok(())
        }
        ["--short"] => rolling_test(released::build_unoptimised, 1)?.env_remove("BROKER_UNDER_TEST").run(),
        ["--outdated"] => cargo::outdated_members_test()
            .envs(released::test_environment(released::LAST, released::build_unoptimised)?)
            .env("OUTDATED", released::build_unoptimised(OUTDATED)?)
            .env_remove("BROKER_UNDER_TEST")
            .run(),
        _ => {
            let [upgrades] = args::positional(args)?;
            let upgrades = upgrades.map_or(Ok(10), |text| args::number("UPGRADES", text))?;
            let current = cargo::release_quorate().run()?;
            rolling_test(released::build_optimised, upgrades)?.env("BROKER_UNDER_TEST", &current).run()
        }
    }
}

fn rolling_test(build: fn(&str) -> Result<PathBuf>, upgrades: u64) -> Result<Command> {
    let mut test = cargo::rolling_upgrade_test();
    test.envs(released::test_environment(released::LAST, build)?);
    test.env("QUORATE_UPGRADES", upgrades.to_string());
    Ok(test)
}
