//! `ci/seeded-bugs --check`: checks that patches apply and type-check.

use crate::cargo;
use crate::error::{Error, Result};
use crate::process::CommandExt;
use crate::sandbox::{BuildSandbox, BuildStrategy, SourceChange};
use crate::seeded_bug::SeededBug;
use std::collections::BTreeSet;

pub(super) fn run(bugs: &[SeededBug]) -> Result<()> {
    let sandbox = BuildSandbox::open("seeded-bugs")?;
    let rejected = sandbox.prepare_patches(bugs)?;
    rejected.iter().for_each(|(name, error)| eprintln!("{name}: {error}"));
    let changes = SourceChange::parse_all(&sandbox.plant_switched(&cargo::check_core_as_json())?)?;
    let alone: Vec<_> = changes.iter().filter(|change| change.fate != BuildStrategy::Switched).collect();
    let switched = changes.len() - alone.len();
    println!("{switched} seeded bugs type-check in one build; checking {} separately", alone.len());
    let mut broken = Vec::new();
    for bug in bugs.iter().filter(|bug| alone.iter().any(|change| change.name == bug.name)) {
        println!("{}: needs a separate build", bug.name);
        sandbox.plant(bug)?;
        let packages: BTreeSet<&str> =
            bug.files.iter().filter_map(|file| Some(file.to_str()?.split_once("/src/")?.0)).collect();
        for package in packages {
            let check = sandbox.enter(cargo::check(package)).capture()?;
            if !check.status.success() {
                eprintln!("{}:\n{}", bug.name, check.stderr);
                broken.push(bug.name.as_str());
                break;
            }
        }
    }
    let problems = [("apply", rejected.keys().map(String::as_str).collect()), ("compile", broken)];
    let problems: Vec<String> = (problems.iter().filter(|(_, names)| !names.is_empty()))
        .map(|(verb, names)| format!("these seeded bugs do not {verb}: {}", names.join(" ")))
        .collect();
    if !problems.is_empty() {
        return Err(Error::Check(problems.join("; ")));
    }
    println!("{} seeded bugs, all type-check", bugs.len());
    Ok(())
}
