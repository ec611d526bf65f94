//! Checks that compare runs: with a reference model, with a single node, with a twin run, and with a smaller
//! load.
//!
//! The history checkers do not judge these runs. A check is named `KIND/ARCHITECTURE`, and a seed selects
//! its input. The general campaigns interleave some checks (`FaultFreeCheck::scheduled`) with their seeds.

mod cost;
mod differential;
mod reference;
mod testbed;
mod twins;

pub use differential::compare_with_single_node;
pub use twins::compare_twins;

use crate::check::trial::{TrialResult, ViolatedInvariant};
use broker_core::time::Instant;
use chaos_checkers::architectures::{self, Architecture};
use chaos_checkers::checkers::Violation;
use std::fmt;
use std::process::Command;

/// The property that a check tests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CheckKind {
    /// Every packet matches the reference model.
    Reference,
    /// Log records, frames, bytes and turns grow linearly with the load.
    Cost,
    /// The instructions of every function grow linearly with the load. Needs valgrind, and ignores the seed.
    Instructions,
    /// A cluster delivers whatever a single node delivers, with hundreds of clients and small limits.
    Differential,
    /// A random script has the same outcome on a single node, on a cluster, and with an irrelevant change.
    Twins,
}

impl CheckKind {
    const ALL: [CheckKind; 5] = [
        CheckKind::Reference,
        CheckKind::Cost,
        CheckKind::Instructions,
        CheckKind::Differential,
        CheckKind::Twins,
    ];

    /// The name on the command line, and the number and name of the invariant. The numbers do not overlap
    /// with those of the history checkers.
    const fn names(self) -> (&'static str, u8, &'static str) {
        match self {
            CheckKind::Reference => ("reference", 201, "MatchesModel"),
            CheckKind::Cost => ("cost", 202, "LinearCost"),
            CheckKind::Instructions => ("instructions", 203, "LinearInstructions"),
            CheckKind::Differential => ("differential", 204, "MatchesSingleNode"),
            CheckKind::Twins => ("twins", 205, "MatchesTwin"),
        }
    }
}

/// A kind of check on one architecture.
#[derive(Clone, Copy, Debug)]
pub struct FaultFreeCheck {
    /// The property that is tested.
    pub kind: CheckKind,
    architecture: &'static Architecture,
}

/// The result of a check with one seed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CheckReport {
    /// The packets of a script, or the counts of a workload.
    pub lines: Vec<String>,
    /// The reason why the check failed.
    pub violation: Option<String>,
}

impl FaultFreeCheck {
    /// The check with a name such as `reference/ownership`.
    pub fn find(name: &str) -> Option<Self> {
        let (kind, architecture) = name.split_once('/')?;
        let kind = CheckKind::ALL.into_iter().find(|it| it.names().0 == kind)?;
        Some(FaultFreeCheck { kind, architecture: architectures::find(architecture)? })
    }

    /// The check and its seed that a campaign on `architecture` runs after its run with `seed`.
    pub(crate) fn scheduled(architecture: &'static Architecture, seed: u64) -> Option<(FaultFreeCheck, u64)> {
        // Each check has a period, and a remainder that no other check has.
        let schedule: &[(CheckKind, u64, u64)] = match architecture.kind {
            // Single-node scenarios are cheaper, so a campaign runs twice as many of them between two checks.
            sim::scenario::Architecture::Centralized => &[(CheckKind::Reference, 4, 1)],
            sim::scenario::Architecture::Federated(_) => &[(CheckKind::Reference, 2, 1)],
            sim::scenario::Architecture::Ownership { .. } => {
                &[(CheckKind::Reference, 2, 1), (CheckKind::Twins, 10, 4), (CheckKind::Differential, 200, 20)]
            }
        };
        let (kind, period, _) = schedule.iter().find(|(_, period, remainder)| seed % period == *remainder)?;
        Some((FaultFreeCheck { kind: *kind, architecture }, seed / period))
    }

    /// Runs the check. A passing script has no lines unless `verbose` is set. `workload` returns a
    /// command that prints `FaultFreeCheck::run_workload` for a size, line by line.
    ///
    /// # Errors
    /// If instructions cannot be counted, for example because valgrind is not installed, or if the check
    /// does not apply to the architecture.
    pub fn run(
        self,
        seed: u64,
        verbose: bool,
        workload: impl Fn(usize) -> Result<Command, String>,
    ) -> Result<CheckReport, String> {
        match self.kind {
            CheckKind::Reference => Ok(reference::check(self.architecture.kind, seed, verbose)),
            CheckKind::Cost => Ok(cost::check_counts(self.architecture.kind, seed)),
            CheckKind::Instructions => cost::instructions::check(workload),
            CheckKind::Differential => {
                compare_with_single_node(self.architecture.kind, seed, &sim::CoreFactory)
            }
            CheckKind::Twins => compare_twins(self.architecture.kind, seed, &sim::CoreFactory),
        }
    }

    /// Runs the workload whose instructions are counted, and returns the names of its phases.
    pub(crate) fn run_workload(self, size: usize) -> Vec<&'static str> {
        cost::instructions::run_workload(self.architecture.kind, size)
    }

    /// Turns the passing `trial` of a campaign into a failure of this check with `seed`.
    pub(crate) fn failure(self, seed: u64, what: String, trial: TrialResult) -> TrialResult {
        let (_, number, name) = self.kind.names();
        let violation = Violation::new(Instant::ZERO, what);
        let broken = vec![ViolatedInvariant { number, name, violation }];
        TrialResult { family: self.to_string().leak(), seed, broken, ..trial }
    }
}

impl fmt::Display for FaultFreeCheck {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.kind.names().0, self.architecture.name)
    }
}
