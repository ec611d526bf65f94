//! Arguments that name a scenario file or a `run.json`.

use super::print::note;
use crate::check::case::SimCase;
use crate::generate::families::{self, ScenarioFamily};
use crate::generate::scenario_file::ScenarioFile;
use crate::run::engines::Engine;
use crate::run::engines::conformance::SCRIPTS;
use std::path::Path;

/// Whether `name` is a path rather than the name of a built-in scenario.
pub(crate) fn is_path(name: &str) -> bool {
    let is_built_in = families::find(name).is_some() || SCRIPTS.iter().any(|script| script.name == name);
    !is_built_in && (has_extension(name, "toml") || has_extension(name, "json") || Path::new(name).is_file())
}

/// Loads a file for a campaign.
pub(crate) fn family(name: &str, engine: Engine) -> Result<&'static ScenarioFamily, String> {
    if families::find(name).is_some() {
        return Err(format!("{name} is a built-in scenario; use `chaos run --scenario {name}`"));
    }
    let family = load(name)?.into_family();
    check_engine(family, engine).map(|()| family)
}

/// Checks that `engine` can run the scenarios of a file.
#[cfg_attr(madsim, expect(unused_variables, reason = "the madsim build has no real processes"))]
fn check_engine(family: &ScenarioFamily, engine: Engine) -> Result<(), String> {
    match engine {
        Engine::Des => Ok(()),
        #[cfg(not(madsim))]
        Engine::Process => crate::run::engines::process::check_file(family),
        _ => Err("scenario files run only in the simulator, or with --engine process".to_owned()),
    }
}

/// Loads one run of a file. Without `seed`, the file's own seed applies.
pub(crate) fn case(name: &str, seed: Option<u64>) -> Result<SimCase, String> {
    if seed.is_none() && has_extension(name, "json") {
        return load_run(name.as_ref());
    }
    let file = load(name)?;
    let (seed, bug) = (seed.unwrap_or(file.seed()), file.seeded_bug());
    Ok(SimCase::of(file.into_family(), seed, bug))
}

fn load(name: &str) -> Result<ScenarioFile, String> {
    let path = Path::new(name);
    if has_extension(name, "json") {
        return Ok(load_run(path)?.into_scenario_file(path));
    }
    let file = ScenarioFile::load(path)?;
    for warning in file.warnings() {
        note(&format!("chaos: warning: {warning}"));
    }
    Ok(file)
}

fn load_run(path: &Path) -> Result<SimCase, String> {
    let case = SimCase::load(path)?;
    for warning in case.scenario.faults.iter().filter_map(|fault| fault.kind.level_warning()) {
        note(&format!("chaos: warning: {}: {warning}", path.display()));
    }
    Ok(case)
}

fn has_extension(name: &str, wanted: &str) -> bool {
    Path::new(name).extension().is_some_and(|extension| extension.eq_ignore_ascii_case(wanted))
}
