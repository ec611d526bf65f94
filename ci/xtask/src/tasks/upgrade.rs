//! `cargo xtask upgrade`: rolling upgrades of real clusters from each released commit.

use crate::error::{Error, Result};
use crate::process::CommandExt;
use crate::{args, cargo, released};
use std::path::PathBuf;
use std::process::Command;

pub(super) const HELP: &str = "\
Upgrades clusters of released commits to this tree under load.

Usage: ci/upgrade [UPGRADES [COMMIT...]]
       ci/upgrade --short [--all]
       ci/upgrade --build COMMIT

Runs UPGRADES (default: 10) rolling upgrades from each COMMIT (default: every release). Three
real nodes are replaced one by one, after a clean shutdown or `kill -9`, with more kills in
between. Prints the lost and duplicated messages and the longest pause of each upgrade, and
fails if a message was lost or duplicated. RELEASED=DIR uses the quorate in DIR instead of
building it.

--short runs one upgrade from the last release to the quorate of `cargo test`. It builds the
release without optimisation, on the dependencies that `cargo test` has compiled. With --all, it
does the same for every release. --build only builds a release in that way, and prints its directory.";

pub(super) fn run(args: &[String]) -> Result<()> {
    if let [option, commit] = args
        && option == "--build"
    {
        let [(_, dir), _] = released::test_environment(commit, released::build_unoptimised)?;
        println!("{}", dir.display());
        return Ok(());
    }
    if let [option, rest @ ..] = args
        && option == "--short"
    {
        let commits = match rest {
            [] => &[released::LAST],
            [all] if all == "--all" && released::prebuilt_dir().is_none() => released::COMMITS,
            [.., other] => return Err(args::unexpected(other)),
        };
        return commits.iter().try_for_each(|commit| {
            upgrade_test(commit, released::build_unoptimised, 1)?.env_remove("BROKER_UNDER_TEST").run()
        });
    }
    let upgrades: u64 = args.first().map_or(Ok(10), |text| args::number("UPGRADES", text))?;
    let named: Vec<&str> = args.iter().skip(1).map(String::as_str).collect();
    let commits = if named.is_empty() { released::COMMITS } else { &named };
    commits.iter().try_for_each(|commit| released::validate(commit))?;
    if released::prebuilt_dir().is_some() && commits.len() != 1 {
        return Err(Error::Usage(
            "RELEASED holds the program of one commit; name that commit: ci/upgrade UPGRADES COMMIT"
                .to_owned(),
        ));
    }

    let current = cargo::release_quorate().run()?;
    for commit in commits {
        upgrade_test(commit, released::build_optimised, upgrades)?
            .env("BROKER_UNDER_TEST", &current)
            .run()?;
    }
    Ok(())
}

fn upgrade_test(commit: &str, build: fn(&str) -> Result<PathBuf>, upgrades: u64) -> Result<Command> {
    let mut test = cargo::rolling_upgrade_test();
    test.envs(released::test_environment(commit, build)?).env("QUORATE_UPGRADES", upgrades.to_string());
    println!("upgrading from {commit}");
    Ok(test)
}
