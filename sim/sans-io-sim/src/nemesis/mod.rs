//! The nemesis: decides at each injection point of a run whether to inject faults. `SEARCH.md` describes the
//! design. Runs that are too long for a corpus use `Nemesis::independent`, which depends on its seed alone: each
//! site has a token bucket in place of the frequencies of earlier runs.
//!
//! The caller describes each point as a [`InjectionPointVisit`], and schedules the returned [`NemesisStep`]s.
//! This module is internal, and may change in any version.

mod action;
mod draw;
mod focus;
mod message_loss;
mod point;
mod policy;
mod site_budgets;
#[cfg(test)]
mod tests;

pub use action::{Action, FaultDurationClass, Limits};
pub use draw::log_uniform;
pub use point::{FaultInjection, InjectionPointVisit, NemesisStep, VulnerableMoment};
pub use site_budgets::InjectionSite;
pub(crate) use site_budgets::{SiteBudgets, SiteFrequencies};

use crate::fault::{Fault, PointKind};
use crate::host::Node;
use crate::rng::Rng;
use crate::time::{Duration, Instant};
use action::ActionTargets;
use focus::MarkerTargeting;
use message_loss::MessageLoss;
use policy::NemesisPolicy;
use site_budgets::{InjectionSiteHit, ONE};
use std::sync::Arc;

/// The maximum number of injection sites at which a run repeats a fault whenever the site recurs.
const RULES_MAX: usize = 2;
/// A mutated run injects a fault within this many distinct injection sites after it diverges from the run
/// that it replays.
const BRANCH_WINDOW: u64 = 8;

/// Chooses the faults of one run.
pub struct Nemesis {
    limits: Limits,
    policy: NemesisPolicy,
    shares: SiteBudgets,
    focus: Option<MarkerTargeting>,
    message_loss: Option<MessageLoss>,
    rng: Rng,
    /// The end time of each injected fault that is still active.
    active_until: Vec<Instant>,
    /// The injected latency, slow-sync and clock-rate faults, with their end times. Such faults must not
    /// overlap on one node or link, because their effects would add up.
    additive: Vec<(Instant, Fault)>,
    /// No injection starts before this time.
    quiet_until: Instant,
    last_target: Option<Node>,
    chain: Option<FollowUpFault>,
    /// The faults that may be injected again each time that the run reaches the same injection site.
    rules: Vec<(InjectionSite, Action, FaultDurationClass)>,
}

/// A follow-up fault that is to be injected soon after an earlier fault.
struct FollowUpFault {
    after: Instant,
    /// If set, the follow-up fault is triggered only by an event of this node.
    node: Option<Node>,
    /// The number of distinct injection sites to skip before the fault is injected.
    skip: u64,
    passed: Vec<InjectionSite>,
}

impl Nemesis {
    /// A nemesis for one long run, which depends on `rng` alone. It injects `marker_actions` at rare markers,
    /// and also loses messages between nodes if `loses_messages`.
    pub fn independent(
        limits: Limits,
        marker_actions: Vec<(Action, u64)>,
        loses_messages: bool,
        mut rng: Rng,
    ) -> Self {
        Nemesis {
            focus: Some(MarkerTargeting::new(marker_actions, rng.fork("focus"))),
            message_loss: loses_messages.then(|| MessageLoss::new(rng.fork("message loss"))),
            ..Nemesis::new(NemesisPolicy::sparse(&limits, &mut rng), limits, SiteBudgets::default(), rng)
        }
    }

    /// A nemesis for one of many short runs, which knows how often earlier runs reached each site.
    pub(crate) fn with_frequencies(
        limits: Limits,
        frequencies: Arc<SiteFrequencies>,
        is_mutation: bool,
        mut rng: Rng,
    ) -> Self {
        let mut policy = NemesisPolicy::draw(&limits, &frequencies, &mut rng);
        policy.waits_for_answer &= !is_mutation;
        Nemesis::new(policy, limits, SiteBudgets::with_frequencies(frequencies), rng)
    }

    fn new(policy: NemesisPolicy, limits: Limits, shares: SiteBudgets, rng: Rng) -> Self {
        Nemesis {
            policy,
            shares,
            focus: None,
            message_loss: None,
            rng,
            active_until: Vec::new(),
            additive: Vec::new(),
            quiet_until: limits.start_at,
            last_target: None,
            chain: None,
            rules: Vec::new(),
            limits,
        }
    }

    pub fn limits(&self) -> &Limits {
        &self.limits
    }

    /// Whether this run cuts the power at [`VulnerableMoment::Acknowledgement`]. Slow disks make that more
    /// effective.
    pub fn targets_unsynced_writes(&self) -> bool {
        self.policy.hazard_rate > 0
    }

    /// Returns the faults to inject at `visit`.
    pub fn at_point(&mut self, visit: &InjectionPointVisit<'_>) -> Vec<NemesisStep> {
        let hit = self.shares.hit(visit.site, visit.kind, visit.at);
        self.decide(visit, hit).unwrap_or_default()
    }

    /// Records a point that a mutated run replays, with the faults that the original run injected there.
    pub(crate) fn replay(&mut self, visit: &InjectionPointVisit<'_>, injections: &[FaultInjection]) {
        self.shares.hit(visit.site, visit.kind, visit.at);
        for injection in injections.iter().filter(|injection| is_additive(&injection.fault)) {
            self.additive.push((visit.at + injection.delay + injection.duration, injection.fault.clone()));
        }
    }

    /// How often the run has reached each site.
    pub(crate) fn take_counts(&mut self) -> SiteBudgets {
        std::mem::take(&mut self.shares).into_counts()
    }

    fn decide(&mut self, visit: &InjectionPointVisit<'_>, hit: InjectionSiteHit) -> Option<Vec<NemesisStep>> {
        self.policy.waits_for_answer &= visit.kind != PointKind::Answer;
        if self.policy.waits_for_answer || visit.at < self.quiet_until {
            return None;
        }
        self.active_until.retain(|end| *end > visit.at);
        // A rare marker has its own budget, and ignores the limit on overlapping faults.
        if let Some(action) = self.focus.as_mut().and_then(|focus| focus.action(visit, hit)) {
            let length = *self.rng.pick(&[
                FaultDurationClass::Short,
                FaultDurationClass::Medium,
                FaultDurationClass::Medium,
                FaultDurationClass::Long,
            ]);
            let (delay, peer) = (self.delay(visit), self.peer(visit, visit.node));
            let targets = ActionTargets { node: visit.node, peer, unsynced: visit.unsynced };
            return Some(self.steps(visit.at, delay, targets, &[(action, length)]));
        }
        if self.policy.budget == 0 || self.policy.actions.is_empty() {
            return None;
        }
        if let Some(loss) = &mut self.message_loss
            && loss.is_due(visit, hit, self.shares.sites(self.policy.sites))
        {
            return Some(loss.plan(visit, &self.limits).into_iter().map(NemesisStep::Fault).collect());
        }
        if let Some(&(_, action, length)) = self.rules.iter().find(|(site, ..)| *site == visit.site)
            && self.rng.chance(3, 5)
        {
            return Some(self.inject(visit, visit.node, action, length));
        }
        if let Some(action) = self.crash_of_unsynced(visit, hit).filter(|action| self.limits.allows(*action))
        {
            let length = match visit.hazard {
                Some(VulnerableMoment::Acknowledgement) => FaultDurationClass::Short,
                _ => self.limits.length(action, &mut self.rng),
            };
            return Some(self.inject(visit, visit.node, action, length));
        }
        if !self.is_due(visit, hit) {
            return None;
        }
        let (action, length) = self.policy.action(&self.limits, &mut self.rng);
        let is_chained = self.chain.as_ref().is_some_and(|chain| chain.passed.len() as u64 > chain.skip);
        let is_at_limit = |max| self.active_until.len() >= max + usize::from(is_chained);
        if action.is_outage() && self.policy.outages_max.is_some_and(is_at_limit) {
            self.chain.take_if(|_| is_chained);
            return None;
        }
        let target = match self.rng.below(20) {
            0..3 => self.peer(visit, visit.node),
            3..5 if !self.policy.is_rolling => self.last_target.unwrap_or(visit.node),
            _ => visit.node,
        };
        if self.rules.len() < RULES_MAX && self.rng.chance(self.policy.repeat_percent, 100) {
            self.rules.push((visit.site, action, length));
        }
        Some(self.inject(visit, target, action, length))
    }

    /// Randomly decides whether to crash the node at this injection point while writes are unsynced.
    fn crash_of_unsynced(
        &mut self,
        visit: &InjectionPointVisit<'_>,
        hit: InjectionSiteHit,
    ) -> Option<Action> {
        use Action::{Kill, PowerLoss, PowerLossGroup, PowerLossStaggered};
        let (hazard, policy) = (visit.hazard?, &self.policy);
        let by_share = (policy.hazard_rate * (hit.share / policy.hazard_sites), ONE);
        let ((chances, out_of), actions): (_, &[Action]) = match hazard {
            VulnerableMoment::Sync => (by_share, &[Kill, PowerLoss]),
            VulnerableMoment::UnsyncedOutput { is_stranded } => {
                let stranded = if is_stranded { policy.stranded_percent } else { 0 };
                (
                    (stranded.max(policy.unsynced_percent / hit.count.isqrt()), 100),
                    &[PowerLoss, PowerLossGroup],
                )
            }
            VulnerableMoment::Acknowledgement if self.active_until.is_empty() => {
                (by_share, &[PowerLoss, PowerLossStaggered, PowerLossStaggered, PowerLossStaggered])
            }
            VulnerableMoment::Acknowledgement | VulnerableMoment::QuorumChange => return None,
        };
        self.rng.chance(chances, out_of).then(|| *self.rng.pick(actions))
    }

    /// Randomly decides whether to inject a fault at this injection point.
    fn is_due(&mut self, visit: &InjectionPointVisit<'_>, hit: InjectionSiteHit) -> bool {
        if visit.is_branch {
            let skip = self.rng.below(BRANCH_WINDOW);
            self.chain = Some(FollowUpFault { after: visit.at, node: None, skip, passed: Vec::new() });
            return self.rng.chance(2, 5);
        }
        let active = self.active_until.len();
        if !self.policy.kinds.contains(&visit.kind)
            || (self.policy.is_rolling && active > 0 && self.last_target == Some(visit.node))
        {
            return false;
        }
        if let Some(chain) = &mut self.chain
            && visit.at > chain.after
            && chain.node.is_none_or(|node| node == visit.node)
            && !chain.passed.contains(&visit.site)
        {
            chain.passed.push(visit.site);
            if chain.passed.len() as u64 > chain.skip {
                return true;
            }
        }
        let share = match self.focus.as_ref().is_some_and(|focus| focus.contains(visit)) {
            true => hit.tokens,
            false => self.policy.rate * (hit.share / self.shares.sites(self.policy.sites)),
        };
        active < self.policy.overlap_max && self.rng.chance(share, ONE)
    }

    /// Spends budget on `action` and on any actions drawn to accompany it. May also schedule a follow-up.
    fn inject(
        &mut self,
        visit: &InjectionPointVisit<'_>,
        target: Node,
        action: Action,
        length: FaultDurationClass,
    ) -> Vec<NemesisStep> {
        let (delay, peer) = (self.delay(visit), self.peer(visit, target));
        let actions = self.with_companions(action, length);
        let targets = ActionTargets { node: target, peer, unsynced: visit.unsynced };
        let steps = self.steps(visit.at, delay, targets, &actions);
        let start = visit.at + delay;
        let end = start + steps.first().map_or(Duration::ZERO, NemesisStep::duration);
        self.policy.budget -= 1;
        self.last_target = Some(target);
        if self.policy.is_rolling {
            self.active_until.clear();
        }
        if self.policy.outages_max.is_none() || actions.iter().any(|(action, _)| action.is_outage()) {
            self.active_until.push(end);
        }
        if action.delays_messages() && self.rng.chance(self.policy.quiet_percent, 100) {
            self.quiet_until = end;
        }
        let style = self.policy.next_chain_style(&mut self.rng);
        self.chain = self.rng.chance(self.policy.chain_percent, 100).then(|| FollowUpFault {
            after: if style.after_end { end } else { start },
            node: style.same_node.then_some(target),
            skip: self.rng.below(style.window),
            passed: Vec::new(),
        });
        steps
    }

    /// Turns `actions` into steps that start `delay` after `at`.
    fn steps(
        &mut self,
        at: Instant,
        delay: Duration,
        targets: ActionTargets<'_>,
        actions: &[(Action, FaultDurationClass)],
    ) -> Vec<NemesisStep> {
        let (mut steps, exclusive) = (Vec::new(), self.policy.is_rolling);
        for &(action, length) in actions {
            let duration = self.limits.duration(length, &mut self.rng);
            if let Action::Custom { number, .. } = action {
                steps.push(NemesisStep::Custom { number, node: targets.node, delay, duration });
                continue;
            }
            for (fault, duration) in
                action.faults(targets, (at + delay, duration), &self.limits, &mut self.rng)
            {
                if is_additive(&fault) {
                    let is_same =
                        |other: &Fault| other.name() == fault.name() && other.nodes() == fault.nodes();
                    if self.additive.iter().any(|(end, other)| *end > at && is_same(other)) {
                        continue;
                    }
                    self.additive.push((at + delay + duration, fault.clone()));
                }
                steps.push(NemesisStep::Fault(FaultInjection { delay, duration, exclusive, fault }));
            }
        }
        steps
    }

    fn with_companions(
        &mut self,
        action: Action,
        length: FaultDurationClass,
    ) -> Vec<(Action, FaultDurationClass)> {
        let mut actions = vec![(action, length)];
        if self.rng.chance(self.policy.pair_percent, 100) {
            actions.extend(
                Some(self.policy.action(&self.limits, &mut self.rng)).filter(|(second, _)| *second != action),
            );
        }
        if action.delays_messages() && !action.is_instantaneous() {
            for (clock_action, out_of) in [(Action::WallJump, 100), (Action::ClockRate, 200)] {
                if self.limits.allows(clock_action) && self.rng.chance(self.policy.clock_percent, out_of) {
                    actions.push((clock_action, length));
                }
            }
        }
        actions
    }

    /// Draws the delay from the injection point to the fault. A delay of 0 interrupts the node's handler, and
    /// a delay of 1 ns lets the handler finish first.
    fn delay(&mut self, visit: &InjectionPointVisit<'_>) -> Duration {
        match self.rng.below(20) {
            0..2 if !self.policy.is_rolling => self.limits.duration(FaultDurationClass::Short, &mut self.rng),
            2 if !self.policy.is_rolling => self.limits.duration(FaultDurationClass::Medium, &mut self.rng),
            5.. if visit.is_interruptible => Duration::ZERO,
            _ => Duration::from_nanos(1),
        }
    }

    /// Picks a node other than `node`: usually the other end of the message at the injection point.
    fn peer(&mut self, visit: &InjectionPointVisit<'_>, node: Node) -> Node {
        let nodes = self.limits.nodes;
        match visit.peer.into_iter().chain([visit.node]).find(|end| *end != node && end.0 < nodes) {
            Some(end) if self.rng.chance(3, 4) => end,
            _ => Node((node.0 + 1 + self.rng.index(nodes.max(2) - 1)) % nodes),
        }
    }
}

/// Whether overlapping faults of this kind add up, and so could exceed the limit for a single fault.
fn is_additive(fault: &Fault) -> bool {
    matches!(fault, Fault::ClockRate { .. } | Fault::SlowSync { .. } | Fault::Latency { .. })
}
