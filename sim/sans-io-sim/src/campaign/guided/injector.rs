//! Connects the nemesis to the run of a [`Machine`].

use super::corpus::{BranchPoint, CoverageCorpus};
use super::observer::{CoverageLog, CoverageObserver};
use crate::campaign::Campaign;
use crate::fault::{FaultPoint, PointKind};
use crate::fault_class::FaultClass;
use crate::machine::Machine;
use crate::nemesis::{
    Action, FaultInjection, InjectionPointVisit, Limits, Nemesis, NemesisStep, SiteBudgets, VulnerableMoment,
};
use crate::rng::Rng;
use crate::time::Instant;
use crate::world::FaultInjector;
use std::collections::VecDeque;

/// The actions of a campaign, with their relative frequencies.
const ACTIONS: [(Action, u64); 24] = [
    (Action::Kill, 10),
    (Action::KillGroup, 2),
    (Action::PowerLoss, 6),
    (Action::PowerLossGroup, 6),
    (Action::Isolate, 4),
    (Action::CutLink, 3),
    (Action::Partition, 1),
    (Action::Reset, 3),
    (Action::ResetAll, 2),
    (Action::Clog, 6),
    (Action::Latency, 6),
    (Action::WallJump, 1),
    (Action::FailSync, 4),
    (Action::Any(FaultClass::CrashesAtDisk), 2),
    (Action::Any(FaultClass::Pauses), 4),
    (Action::Any(FaultClass::SlowDisks), 2),
    (Action::Any(FaultClass::FailingDisks), 1),
    (Action::Any(FaultClass::FullDisks), 1),
    (Action::ClockRate, 1),
    (Action::Any(FaultClass::Partitions), 2),
    (Action::Any(FaultClass::LostLinks), 1),
    (Action::Any(FaultClass::SlowLinks), 1),
    (Action::Any(FaultClass::BitRot), 2),
    (Action::Any(FaultClass::WipedDisks), 2),
];

/// The bounds of each class of durations, as divisors of the fault period. By default they give 0.1 to 10 ms,
/// 30 to 250 ms, 0.25 to 1 s, and 1 to 4 s.
const DURATION_DIVISORS: [(u32, u32); 4] = [(40_000, 400), (128, 16), (16, 4), (4, 1)];

pub(super) struct GuidedInjector {
    nemesis: Nemesis,
    observer: CoverageObserver,
    /// Whether a crash may interrupt a disk call.
    crashes_at_disk: bool,
    /// The faults still to be replayed from the run that is being mutated. Each has the sequence number of
    /// the injection point at which it fires.
    prefix: VecDeque<(u64, FaultInjection)>,
    /// For a mutated run, the sequence number of the injection point at which replay of the original run ends
    /// and new random faults begin.
    branch_index: Option<u64>,
}

impl FaultInjector for GuidedInjector {
    fn at_point(&mut self, at: Instant, point: &FaultPoint) -> Vec<FaultInjection> {
        let Some((index, site)) = self.observer.observe(at, point) else { return Vec::new() };
        let is_disk_call =
            matches!(point.kind, PointKind::DiskWrite | PointKind::DiskSync | PointKind::DiskRename);
        let is_interruptible = !is_disk_call || self.crashes_at_disk;
        let node = self.observer.node(point.node);
        let hazard = match point.kind {
            PointKind::DiskSync if node.is_dirty() && is_interruptible => Some(VulnerableMoment::Sync),
            PointKind::Send | PointKind::Answer if node.is_dirty() => {
                Some(VulnerableMoment::UnsyncedOutput { is_stranded: node.has_stranded_changes() })
            }
            _ => None,
        };
        let visit = InjectionPointVisit {
            peer: point.peer,
            hazard,
            is_interruptible,
            is_branch: self.branch_index == Some(index),
            ..InjectionPointVisit::new(at, site, point.kind, point.node)
        };
        let injections: Vec<FaultInjection> = if self.branch_index.is_some_and(|branch| index < branch) {
            let due = std::iter::from_fn(|| self.prefix.pop_front_if(|(due, _)| *due == index));
            let due: Vec<FaultInjection> = due.map(|(_, injection)| injection).collect();
            self.nemesis.replay(&visit, &due);
            due
        } else {
            let injection = |step| match step {
                NemesisStep::Fault(injection) => injection,
                NemesisStep::Custom { .. } => unreachable!("a campaign has no custom actions"),
            };
            self.nemesis.at_point(&visit).into_iter().map(injection).collect()
        };
        self.observer.log.injections.extend(injections.iter().map(|injection| (index, injection.clone())));
        injections
    }
}

impl GuidedInjector {
    pub(super) fn new<M: Machine>(
        campaign: &Campaign<M>,
        heal_at: Instant,
        corpus: &CoverageCorpus,
        branch: Option<&BranchPoint>,
        rng: Rng,
    ) -> Self {
        let (nodes, period, classes) = (campaign.setup.nodes, campaign.fault_period, &campaign.fault_classes);
        let is_allowed = |(action, _): &(Action, u64)| {
            action.class().is_some_and(|class| classes.contains(&class))
                && (nodes > 1 || !action.needs_peers())
        };
        let limits = Limits {
            nodes,
            domains: campaign.failure_domains.clone(),
            actions: ACTIONS.into_iter().filter(is_allowed).collect(),
            durations: DURATION_DIVISORS.map(|(min, max)| (period / min, period / max)),
            length_weights: [[8, 4, 4, 1], [1, 4, 4, 3]],
            latency_max: period / 4,
            start_at: Instant::from_nanos(u64::from(!campaign.faults_in_first_start)),
            heal_at,
        };
        GuidedInjector {
            nemesis: Nemesis::with_frequencies(limits, corpus.frequencies(), branch.is_some(), rng),
            observer: CoverageObserver::new(nodes),
            crashes_at_disk: classes.contains(&FaultClass::CrashesAtDisk),
            prefix: branch.into_iter().flat_map(BranchPoint::injections).collect(),
            branch_index: branch.map(|branch| branch.position.index),
        }
    }

    pub(super) fn take_log(&mut self) -> (CoverageLog, SiteBudgets) {
        (std::mem::take(&mut self.observer.log), self.nemesis.take_counts())
    }
}
