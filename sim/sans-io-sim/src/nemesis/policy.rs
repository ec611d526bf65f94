//! The random parameters of one run's nemesis. Each run uses only a few fault actions and a few kinds of
//! injection point (swarm testing), because an even mix of everything rarely reaches an extreme state.

use super::action::{Action, FaultDurationClass, Limits};
use super::draw::{log_uniform, pick_weighted};
use super::site_budgets::SiteFrequencies;
use crate::fault::PointKind::{
    self, Answer, DiskRename, DiskSync, DiskWrite, Marker, Receive, Request, Role, Send, Start, Stop,
};
use crate::fault_class::FaultClass;
use crate::rng::Rng;

/// [`NemesisPolicy::hazard_rate`] is divided among at most this many sites.
const HAZARD_SITES_MAX: u64 = 40;

const ALL_KINDS: &[PointKind] =
    &[Send, Receive, Request, Answer, DiskWrite, DiskSync, DiskRename, Start, Stop, Role, Marker];

/// The faults that can move from node to node, with their relative frequencies. Each stalls a node or a link
/// for as long as it lasts.
const ROLLING_ACTIONS: [(Action, u64); 5] = [
    (Action::Clog, 8),
    (Action::Kill, 3),
    (Action::Any(FaultClass::Pauses), 1),
    (Action::Isolate, 1),
    (Action::CutLink, 1),
];

#[derive(Default)]
pub(super) struct NemesisPolicy {
    /// The fault actions that this run may inject, each with its usual duration.
    pub(super) actions: Vec<(Action, FaultDurationClass)>,
    /// The kinds of injection point at which `actions` are injected.
    pub(super) kinds: &'static [PointKind],
    /// The expected number of distinct injection sites in a run at which this policy may inject a fault.
    pub(super) sites: u64,
    /// Whether each injection ends the previous one, so that one fault moves from node to node.
    pub(super) is_rolling: bool,
    /// Whether faults begin only after the first response to a client, when the system has state to lose.
    pub(super) waits_for_answer: bool,
    /// The expected number of injected faults per run, not counting follow-ups to earlier faults.
    pub(super) rate: u64,
    /// The rate of extra crashes at a sync, or at an acknowledgement while writes are unsynced.
    pub(super) hazard_rate: u64,
    /// The number of sites among which `hazard_rate` is divided.
    pub(super) hazard_sites: u64,
    /// The number of fault injections that this run may still make.
    pub(super) budget: u64,
    /// While this many injected faults are active, only follow-ups to earlier faults are injected.
    pub(super) overlap_max: usize,
    /// If set, only outages count as active faults, and this is their limit. A follow-up may exceed it by
    /// one.
    pub(super) outages_max: Option<usize>,
    /// The probability that another injection follows soon after an injection.
    pub(super) chain_percent: u64,
    /// The usual timing and target of a follow-up injection (see `chain_percent`).
    pub(super) chain_style: FollowUpFaultTiming,
    /// The probability that a fault is injected again whenever the run reaches the same injection site.
    pub(super) repeat_percent: u64,
    /// The probability that a second fault is injected on the same node at the same time.
    pub(super) pair_percent: u64,
    /// The probability of a wall clock jump on a node that is cut off or paused. On its own, a clock
    /// fault rarely has an effect.
    pub(super) clock_percent: u64,
    /// The probability that no injection starts during a network fault, so that the system can adapt.
    pub(super) quiet_percent: u64,
    /// The probability of a power loss when a node sends a message or response with unsynced disk changes.
    pub(super) unsynced_percent: u64,
    /// The probability of a power loss when a node sends a message or response while an earlier kill or
    /// failed sync has left its disk changes unsynced.
    pub(super) stranded_percent: u64,
}

/// The timing and target of a follow-up injection, relative to the injection before it.
#[derive(Clone, Copy, Default)]
pub(super) struct FollowUpFaultTiming {
    /// Whether the follow-up fault waits until the previous fault has ended, and so hits the recovery.
    pub(super) after_end: bool,
    pub(super) same_node: bool,
    /// The follow-up fault is injected at one of the next `window` distinct injection sites.
    pub(super) window: u64,
}

impl NemesisPolicy {
    /// A policy for one of many short runs.
    pub(super) fn draw(limits: &Limits, frequencies: &SiteFrequencies, rng: &mut Rng) -> Self {
        let rolling: Vec<_> =
            ROLLING_ACTIONS.into_iter().filter(|(action, _)| limits.allows(*action)).collect();
        if limits.nodes > 1 && !rolling.is_empty() && rng.chance(1, 4) {
            NemesisPolicy::rolling(pick_weighted(&rolling, rng), frequencies, rng)
        } else {
            NemesisPolicy::mixed(limits, frequencies, rng)
        }
    }

    /// A policy with a single fault action, which moves from node to node.
    fn rolling(action: Action, frequencies: &SiteFrequencies, rng: &mut Rng) -> Self {
        let (kinds, sites) = draw_kinds(false, frequencies, rng);
        NemesisPolicy {
            actions: vec![(action, FaultDurationClass::VeryLong)],
            kinds,
            sites,
            is_rolling: true,
            rate: 8,
            hazard_sites: 1,
            budget: 32,
            overlap_max: 1,
            chain_percent: 100,
            chain_style: FollowUpFaultTiming {
                window: (sites * 3 / 5).max(6),
                ..FollowUpFaultTiming::default()
            },
            clock_percent: *rng.pick(&[0, 90]),
            ..NemesisPolicy::default()
        }
    }

    /// A policy with several fault actions, which may overlap.
    fn mixed(limits: &Limits, frequencies: &SiteFrequencies, rng: &mut Rng) -> Self {
        let mut allowed = limits.actions.clone();
        // Half of the runs have either no network faults, or only network faults.
        let has_both =
            [true, false].map(|kind| allowed.iter().any(|(action, _)| action.delays_messages() == kind));
        let network_only =
            (limits.nodes > 1 && has_both == [true; 2] && rng.chance(1, 2)).then(|| rng.chance(1, 2));
        allowed.retain(|(action, _)| network_only.is_none_or(|only| action.delays_messages() == only));
        let with_disk = network_only != Some(true);
        let actions = draw_actions(&allowed, limits, rng);
        let (kinds, sites) = draw_kinds(with_disk, frequencies, rng);
        NemesisPolicy {
            actions,
            kinds,
            sites,
            is_rolling: false,
            waits_for_answer: rng.chance(1, 2),
            rate: log_uniform(2, 16, rng),
            hazard_rate: if with_disk { *rng.pick(&[0, 16]) } else { 0 },
            hazard_sites: frequencies.sites_per_run(ALL_KINDS).clamp(1, HAZARD_SITES_MAX),
            budget: log_uniform(8, 32, rng),
            overlap_max: 1 + rng.index(3),
            outages_max: None,
            chain_percent: *rng.pick(&[25, 50, 90]),
            chain_style: FollowUpFaultTiming::draw(sites, rng),
            repeat_percent: *rng.pick(&[0, 50]),
            pair_percent: *rng.pick(&[0, 50]),
            clock_percent: if rng.chance(3, 4) { 90 } else { 0 },
            quiet_percent: *rng.pick(&[0, 70]),
            unsynced_percent: if with_disk { *rng.pick(&[0, 25]) } else { 0 },
            stranded_percent: if with_disk { 25 } else { 0 },
        }
    }

    /// A policy for a long run, which must make progress between its faults.
    pub(super) fn sparse(limits: &Limits, rng: &mut Rng) -> Self {
        NemesisPolicy {
            actions: draw_actions(&limits.actions, limits, rng),
            kinds: ALL_KINDS,
            sites: 30,
            waits_for_answer: rng.chance(15, 16),
            rate: log_uniform(1, 8, rng),
            hazard_rate: *rng.pick(&[0, 0, 0, 12, 24]),
            hazard_sites: HAZARD_SITES_MAX,
            budget: log_uniform(6, 24, rng),
            overlap_max: usize::MAX,
            outages_max: Some(*rng.pick(&[1, 1, 2])),
            chain_percent: *rng.pick(&[0, 35, 70]),
            chain_style: FollowUpFaultTiming::draw(60, rng),
            pair_percent: *rng.pick(&[0, 40]),
            ..NemesisPolicy::default()
        }
    }

    /// One of the enabled actions, with a duration.
    pub(super) fn action(&self, limits: &Limits, rng: &mut Rng) -> (Action, FaultDurationClass) {
        let (action, usual) = *rng.pick(&self.actions);
        (action, if self.is_rolling || rng.chance(3, 5) { usual } else { limits.length(action, rng) })
    }

    /// Draws the timing and target of the next follow-up injection.
    pub(super) fn next_chain_style(&self, rng: &mut Rng) -> FollowUpFaultTiming {
        if self.is_rolling || rng.chance(3, 4) {
            self.chain_style
        } else {
            FollowUpFaultTiming::draw(self.sites, rng)
        }
    }
}

impl FollowUpFaultTiming {
    fn draw(sites: u64, rng: &mut Rng) -> Self {
        let after_end = rng.chance(1, 2);
        let same_node = rng.chance(if after_end { 3 } else { 1 }, 5);
        FollowUpFaultTiming { after_end, same_node, window: (sites / *rng.pick(&[2, 6])).max(5) }
    }
}

/// Draws two to eight of the `allowed` actions, each with its usual duration.
fn draw_actions(
    allowed: &[(Action, u64)],
    limits: &Limits,
    rng: &mut Rng,
) -> Vec<(Action, FaultDurationClass)> {
    let count = if allowed.is_empty() { 0 } else { log_uniform(2, 8, rng) };
    let draw = |_| {
        let action = pick_weighted(allowed, rng);
        (action, limits.length(action, rng))
    };
    (0..count).map(draw).collect()
}

/// Draws the kinds of event (sends, syncs, ...) at which a run injects faults. Also returns the expected
/// number of distinct injection sites of those kinds in a run.
fn draw_kinds(with_disk: bool, frequencies: &SiteFrequencies, rng: &mut Rng) -> (&'static [PointKind], u64) {
    let disk = u64::from(with_disk);
    let sets: [(&'static [PointKind], u64); 6] = [
        (ALL_KINDS, 1 + 5 * disk),
        (&[Send, Answer], 2),
        (&[Receive, Request], 3),
        (&[DiskSync], disk),
        (&[DiskWrite, DiskSync, DiskRename], disk),
        (&[Role, Marker], 3),
    ];
    let is_reached = |kinds| kinds == ALL_KINDS || frequencies.sites_per_run(kinds) > 0;
    let kinds =
        pick_weighted(&sets.map(|(kinds, weight)| (kinds, weight * u64::from(is_reached(kinds)))), rng);
    (kinds, frequencies.sites_per_run(kinds))
}
