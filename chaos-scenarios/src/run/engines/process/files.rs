//! Checks that real processes can run a scenario file as it is written. Built-in scenarios silently lose the
//! faults that an engine lacks, but the author of a file must be told.

use super::setup;
use crate::generate::families::ScenarioFamily;
use crate::generate::seeded_bugs::SeededBug;
use crate::run::engines::Engine;
use sim::scenario::{FaultKind, Scenario};

/// Checks that the engine `process` supports everything in a scenario file.
///
/// # Errors
/// The first unsupported setting, and what to do about it.
pub(crate) fn check_file(family: &ScenarioFamily) -> Result<(), String> {
    check_file_with(family, "the engine process", &check_fault)
}

/// Checks that the engine can inject a fault on this host. The error says what to do.
pub(super) fn check_fault(kind: &FaultKind) -> Result<(), &'static str> {
    match kind {
        _ if Engine::Process.can(kind) => Ok(()),
        FaultKind::DiskFull { .. } | FaultKind::SmallDisk { .. } => Err("mounting a tmpfs requires root"),
        FaultKind::WallJump { .. } => Err("install `faketime`"),
        _ => Err("remove the fault, or use only the simulator"),
    }
}

/// Checks a scenario file for `runner`. `check_fault` gives advice for a fault that it cannot inject.
pub(in crate::run::engines) fn check_file_with(
    family: &ScenarioFamily,
    runner: &str,
    check_fault: &dyn Fn(&FaultKind) -> Result<(), &'static str>,
) -> Result<(), String> {
    let name = family.name;
    // Seeds change only the times of a file's faults.
    check_scenario(&family.scenario(0), runner, check_fault)
        .map_err(|problem| format!("{name}: {problem}"))?;
    if family.seeded_bug != SeededBug::None {
        return Err(format!("{name}: `seeded_bug` works only in the simulator"));
    }
    Ok(())
}

/// Like [`check_file_with`], for one scenario.
pub(in crate::run::engines) fn check_scenario(
    scenario: &Scenario,
    runner: &str,
    check_fault: &dyn Fn(&FaultKind) -> Result<(), &'static str>,
) -> Result<(), String> {
    for fault in &scenario.faults {
        check_fault(&fault.kind)
            .map_err(|advice| format!("{runner} cannot inject `{}`; {advice}", fault.kind.keyword()))?;
    }
    let setting = if !scenario.acl.is_empty() {
        "[[acl]]"
    } else if !setup::is_possible(scenario) {
        "`durability = \"async\"` in a cluster"
    } else if !scenario.topology.nodes.iter().zip(1..).all(|(spec, number)| spec.node.0 == number) {
        "a list in `nodes` other than 1, 2, 3 and so on"
    } else {
        return Ok(());
    };
    Err(format!("{setting} works only in the simulator"))
}
