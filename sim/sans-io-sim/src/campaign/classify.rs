//! Classifies a failing run by its violation, and by the most severe kind of fault that the violation needs.
//!
//! A cause contains no node, time, request or value, so it does not change from seed to seed.

use super::Campaign;
use super::determinism::DETERMINISM;
use super::steps::format::{TEXT_MAX, shorten};
use crate::disk::DataLoss;
use crate::fault::{Fault, InlineLabel, RestartPolicy};
use crate::machine::{BuiltInInvariant, Event, InvariantFailure, Machine, RunOutcome, RunPlan};
use crate::world::StopReason;
use std::collections::BTreeSet;
use std::fmt;

/// The kinds of fault, from the mildest to the most severe.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum FaultSeverity {
    NoFault,
    Buggify,
    /// Network faults, pauses and slow disks.
    Delay,
    Clock,
    Restart,
    /// A power loss that undid a change.
    DataLoss,
    /// A failed disk call after which no node exited.
    DiskError,
    Corruption,
}

impl FaultSeverity {
    const ALL: [FaultSeverity; 8] = [
        FaultSeverity::NoFault,
        FaultSeverity::Buggify,
        FaultSeverity::Delay,
        FaultSeverity::Clock,
        FaultSeverity::Restart,
        FaultSeverity::DataLoss,
        FaultSeverity::DiskError,
        FaultSeverity::Corruption,
    ];

    /// The most severe effect that `fault` can have.
    fn of(fault: &Fault) -> Self {
        match fault {
            Fault::BitRot { .. } | Fault::Wipe(_) => FaultSeverity::Corruption,
            Fault::FailSync(_) | Fault::FailWrite(_) | Fault::DiskFull(_) | Fault::SmallDisk { .. } => {
                FaultSeverity::DiskError
            }
            Fault::PowerLoss(_)
            | Fault::CrashInRecovery { .. }
            | Fault::CrashAtDiskOp { power: true, .. } => FaultSeverity::DataLoss,
            Fault::WallJump { .. } | Fault::ClockRate { .. } => FaultSeverity::Clock,
            _ if fault.effects().back != RestartPolicy::Never => FaultSeverity::Restart,
            _ => FaultSeverity::Delay,
        }
    }
}

/// The key by which failures are grouped. Milder causes sort first.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct FailureCause {
    invariant: &'static str,
    /// See `Violation::origin`.
    origin: String,
    /// `None` for a panic, which its location identifies, and for a failure that has no run.
    severity: Option<FaultSeverity>,
    /// For [`FaultSeverity::DataLoss`], the kinds of change that were undone, with their files.
    losses: BTreeSet<String>,
}

impl FailureCause {
    /// The cause of all failures of `invariant`.
    pub(super) fn general(invariant: &'static str) -> Self {
        FailureCause { invariant, origin: String::new(), severity: None, losses: BTreeSet::new() }
    }

    pub(super) fn nondeterminism() -> Self {
        FailureCause::general(DETERMINISM)
    }

    /// The cause of `finding`, assuming that it needs everything that happened in its run.
    fn of<M: Machine>(finding: &InvariantFailure, outcome: &RunOutcome<M>) -> Self {
        let cause = FailureCause {
            origin: finding.violation.origin.clone(),
            ..FailureCause::general(finding.invariant)
        };
        if finding.invariant == BuiltInInvariant::NoPanic.name() {
            return cause;
        }
        let events = || outcome.history.records.iter().map(|record| &record.what);
        let has_exit = events().any(|event| matches!(event, Event::Down { why: StopReason::Halted(_), .. }));
        let effects = events().filter_map(|event| match event {
            Event::DataLost { .. } => Some(FaultSeverity::DataLoss),
            Event::FaultBegan { fault, .. } => Some(match FaultSeverity::of(fault) {
                // A power loss that undoes nothing, and a disk error that ends the process, only restart it.
                FaultSeverity::DataLoss => FaultSeverity::Restart,
                FaultSeverity::DiskError if has_exit => FaultSeverity::Restart,
                severity => severity,
            }),
            _ => None,
        });
        let mildest =
            if outcome.buggified.is_empty() { FaultSeverity::NoFault } else { FaultSeverity::Buggify };
        let severity = effects.fold(mildest, FaultSeverity::max);
        let losses = events().filter_map(|event| match event {
            Event::DataLost { loss, .. } if severity == FaultSeverity::DataLoss => Some(loss),
            _ => None,
        });
        FailureCause { severity: Some(severity), losses: describe(&Vec::from_iter(losses)), ..cause }
    }

    /// Whether this cause also explains a failure with the cause `other`, whose run may have lost more data.
    pub(super) fn covers(&self, other: &FailureCause) -> bool {
        (self.invariant, &self.origin, self.severity) == (other.invariant, &other.origin, other.severity)
            && self.losses.is_subset(&other.losses)
    }

    pub(super) fn loss_count(&self) -> usize {
        self.losses.len()
    }
}

/// Whether two variants of a run fail at the same place in the same check, and at the same request. Without
/// the last condition, a variant could drift to a more frequent bug.
pub(super) fn is_same_violation(one: &InvariantFailure, other: &InvariantFailure) -> bool {
    one.invariant == other.invariant
        && one.violation.origin == other.violation.origin
        && one.violation.requests.last() == other.violation.requests.last()
}

/// Describes losses without their sizes, and without the digits in file names. For a temporary file whose
/// rename was undone, only the rename matters.
fn describe(losses: &[&DataLoss]) -> BTreeSet<String> {
    let is_temporary =
        |file| losses.iter().any(|loss| matches!(loss, DataLoss::Rename { from, .. } if from == file));
    let changes = losses.iter().filter_map(|loss| match loss {
        DataLoss::Write { file, .. } => (!is_temporary(file)).then_some(("writes to", file)),
        DataLoss::Create { file } => (!is_temporary(file)).then_some(("the creation of", file)),
        DataLoss::Rename { to, .. } => Some(("a rename to", to)),
        DataLoss::Remove { file } => Some(("the removal of", file)),
    });
    changes.map(|(change, file)| format!("{change} '{}'", InlineLabel::of_file(file))).collect()
}

impl fmt::Display for FailureCause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.invariant)?;
        if !self.origin.is_empty() {
            write!(f, " ({})", shorten(&self.origin, TEXT_MAX))?;
        }
        let losses = Vec::from_iter(self.losses.iter().map(String::as_str)).join(" and ");
        let losses = format!("after a power loss undid {}", shorten(&losses, 2 * TEXT_MAX));
        let condition = match self.severity {
            None => return Ok(()),
            Some(FaultSeverity::NoFault) => "without any fault",
            Some(FaultSeverity::Buggify) => "on a `buggify` path",
            Some(FaultSeverity::Delay) => "with a network fault or a delay",
            Some(FaultSeverity::Clock) => "with a clock fault",
            Some(FaultSeverity::Restart) => "after a crash or restart",
            Some(FaultSeverity::DataLoss) => &losses,
            Some(FaultSeverity::DiskError) => "after a disk error",
            Some(FaultSeverity::Corruption) => "after bit rot or a wiped disk",
        };
        write!(f, ", {condition}")
    }
}

impl<M: Machine> Campaign<M> {
    /// Finds the mildest faults with which `plan` still gives `finding`, in at most seven runs. Returns the
    /// cause, and the plan with only those faults.
    pub(super) fn classify(
        &self,
        plan: RunPlan<M::Request>,
        finding: &InvariantFailure,
        outcome: &RunOutcome<M>,
    ) -> (FailureCause, RunPlan<M::Request>) {
        let cause = FailureCause::of(finding, outcome);
        let present: BTreeSet<FaultSeverity> =
            plan.faults.iter().map(|it| FaultSeverity::of(&it.fault)).collect();
        let limits = FaultSeverity::ALL.into_iter().filter(|limit| match limit {
            FaultSeverity::NoFault => true,
            FaultSeverity::Buggify => !outcome.buggified.is_empty(),
            FaultSeverity::Restart => present.contains(limit) || present.contains(&FaultSeverity::DataLoss),
            _ => present.contains(limit),
        });
        let milder = limits.take_while(|limit| Some(*limit) < cause.severity).find_map(|limit| {
            let plan = limited(&plan, limit);
            let outcome = self.perform(&plan, false);
            self.judge(&outcome).filter(|other| is_same_violation(finding, other))?;
            Some((FailureCause::of(finding, &outcome), plan))
        });
        milder.unwrap_or((cause, plan))
    }
}

/// `plan` without the faults above `limit`. If restarts are allowed, a fault that ends a process becomes a
/// kill.
fn limited<R: Clone>(plan: &RunPlan<R>, limit: FaultSeverity) -> RunPlan<R> {
    let mut plan = RunPlan { buggify: plan.buggify && limit >= FaultSeverity::Buggify, ..plan.clone() };
    plan.faults.retain_mut(|scheduled| {
        if FaultSeverity::of(&scheduled.fault) > limit {
            scheduled.fault = match scheduled.fault {
                Fault::CrashAtDiskOp { node, ops, .. } => Fault::CrashAtDiskOp { node, ops, power: false },
                Fault::PowerLoss(node)
                | Fault::CrashInRecovery { node, .. }
                | Fault::BitRot { node, .. }
                | Fault::Wipe(node) => Fault::Kill(node),
                _ => return false,
            };
        }
        FaultSeverity::of(&scheduled.fault) <= limit
    });
    plan
}
