//! `cargo xtask upgrade`: rolling upgrades of real clusters from each released commit.

use super::Task;
use crate::error::{Error, Result};
use crate::process::CommandExt;
use crate::{args, cargo, released};

pub(super) const TASK: Task = Task { name: "upgrade", help: HELP, run };

const HELP: &str = "\
Upgrades clusters of released commits to this tree under load.

Usage: ci/upgrade [UPGRADES [COMMIT...]]
       ci/upgrade --short

Runs UPGRADES (default: 10) rolling upgrades from each COMMIT (default: every release). Three
real nodes are replaced one by one, after a clean shutdown or `kill -9`, with more kills in
between. Prints the lost and duplicated messages and the longest pause of each upgrade, and
fails if a message was lost or duplicated. RELEASED=DIR uses the quorate in DIR instead of
building it.

--short runs one upgrade from the last release to the quorate of `cargo test`. It builds the
release without optimisation, on the dependencies that `cargo test` has compiled.";

fn run(args: &[String]) -> Result<()> {
    if let [option, rest @ ..] = args
        && option == "--short"
    {
        args::positional::<0>(rest)?;
        return run_short();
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
        let released = released::test_environment(commit, released::build_optimised)?;
        println!("upgrading from {commit}");
        cargo::rolling_upgrade_test()
            .envs(released)
            .env("BROKER_UNDER_TEST", &current)
            .env("QUORATE_UPGRADES", upgrades.to_string())
            .run()?;
    }
    Ok(())
}

fn run_short() -> Result<()> {
    let released = released::test_environment(released::LAST, released::build_unoptimised)?;
    println!("upgrading from {}", released::LAST);
    cargo::rolling_upgrade_test()
        .envs(released)
        .env_remove("BROKER_UNDER_TEST")
        .env("QUORATE_UPGRADES", "1")
        .run()
}
