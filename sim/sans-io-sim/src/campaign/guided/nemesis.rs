//! Decides at each injection point of a run whether to inject faults.

use super::action::{Action, Length, Limits};
use super::corpus::{Branch, Frequencies};
use super::observer::{Log, Observer, Visit};
use super::policy::{ALL_KINDS, Policy};
use super::site::Site;
use crate::campaign::FaultClass;
use crate::fault::{Fault, Point, PointKind};
use crate::host::Node;
use crate::rng::Rng;
use crate::time::{Duration, Instant};
use crate::world::{Injection, Injector};
use std::collections::VecDeque;
use std::sync::Arc;

/// The maximum number of injection sites at which a run repeats a fault whenever the site recurs.
const RULES_MAX: usize = 2;
/// A mutated run injects a fault within this many distinct injection sites after it diverges from the run
/// that it replays.
const BRANCH_WINDOW: u64 = 8;

pub(super) struct Nemesis {
    limits: Limits,
    policy: Policy,
    frequencies: Arc<Frequencies>,
    rng: Rng,
    observer: Observer,
    /// The faults still to be replayed from the run that is being mutated. Each has the sequence number of
    /// the injection point at which it fires.
    prefix: VecDeque<(u64, Injection)>,
    /// For a mutated run, the sequence number of the injection point at which replay of the original run ends
    /// and new random faults begin.
    branch_index: Option<u64>,
    /// The end time of each injected fault that is still active.
    active_until: Vec<Instant>,
    /// The injected latency, slow-sync and clock-rate faults, with their end times. Such faults must not
    /// overlap on one node or link, because their effects would add up.
    additive: Vec<(Instant, Fault)>,
    /// No injection starts before this time.
    quiet_until: Instant,
    last_target: Option<Node>,
    chain: Option<Chain>,
    /// The faults that may be injected again each time that the run reaches the same injection site.
    rules: Vec<(Site, Action, Length)>,
}

/// A follow-up fault that is to be injected soon after an earlier fault.
struct Chain {
    after: Instant,
    /// If set, the follow-up fault is triggered only by an event of this node.
    node: Option<Node>,
    /// The number of distinct injection sites to skip before the fault is injected.
    skip: u64,
    passed: Vec<Site>,
}

impl Injector for Nemesis {
    fn at_point(&mut self, at: Instant, point: &Point) -> Vec<Injection> {
        let Some(visit) = self.observer.observe(at, point) else { return Vec::new() };
        let index = visit.position.index;
        let injections = if self.branch_index.is_some_and(|branch| index < branch) {
            let due = std::iter::from_fn(|| self.prefix.pop_front_if(|(due, _)| *due == index));
            due.map(|(_, injection)| injection).collect()
        } else {
            self.decide(point, visit).unwrap_or_default()
        };
        for injection in &injections {
            if is_additive(&injection.fault) {
                self.additive.push((at + injection.delay + injection.duration, injection.fault.clone()));
            }
            self.observer.log.injections.push((index, injection.clone()));
        }
        injections
    }
}

impl Nemesis {
    pub(super) fn new(
        limits: Limits,
        frequencies: Arc<Frequencies>,
        branch: Option<&Branch>,
        mut rng: Rng,
    ) -> Self {
        let mut policy = Policy::draw(&limits, &frequencies, &mut rng);
        policy.waits_for_answer &= branch.is_none();
        Nemesis {
            policy,
            frequencies,
            rng,
            observer: Observer::new(limits.nodes),
            prefix: branch.into_iter().flat_map(Branch::injections).collect(),
            branch_index: branch.map(|branch| branch.position.index),
            active_until: Vec::new(),
            additive: Vec::new(),
            quiet_until: Instant::from_nanos(u64::from(!limits.in_first_start)),
            last_target: None,
            chain: None,
            rules: Vec::new(),
            limits,
        }
    }

    pub(super) fn take_log(&mut self) -> Log {
        std::mem::take(&mut self.observer.log)
    }

    fn decide(&mut self, point: &Point, visit: Visit) -> Option<Vec<Injection>> {
        let at = visit.position.at;
        self.policy.waits_for_answer &= point.kind != PointKind::Answer;
        let is_idle = self.policy.waits_for_answer || at < self.quiet_until;
        if is_idle || self.policy.budget == 0 || self.policy.actions.is_empty() {
            return None;
        }
        self.active_until.retain(|end| *end > at);
        if let Some(&(_, action, length)) = self.rules.iter().find(|(site, ..)| *site == visit.site)
            && self.rng.chance(3, 5)
        {
            return Some(self.inject(at, point, point.node, action, length));
        }
        if let Some(action) =
            self.crash_of_unsynced(point, visit).filter(|action| self.limits.allows(*action))
        {
            let length = Length::draw(action, &mut self.rng);
            return Some(self.inject(at, point, point.node, action, length));
        }
        if !self.is_due(point, visit) {
            return None;
        }
        let (action, length) = self.policy.action(&mut self.rng);
        let target = match self.rng.below(20) {
            0..3 => self.peer(point, point.node),
            3..5 if !self.policy.is_rolling => self.last_target.unwrap_or(point.node),
            _ => point.node,
        };
        if self.rules.len() < RULES_MAX && self.rng.chance(self.policy.repeat_percent, 100) {
            self.rules.push((visit.site, action, length));
        }
        Some(self.inject(at, point, target, action, length))
    }

    /// Randomly decides whether to crash the node at this injection point while it has unsynced disk changes.
    fn crash_of_unsynced(&mut self, point: &Point, visit: Visit) -> Option<Action> {
        let node = Some(self.observer.node(point.node)).filter(|node| node.is_dirty())?;
        match point.kind {
            PointKind::DiskSync if self.may_interrupt(point) => {
                let share = self.frequencies.share(visit, self.frequencies.sites_per_run(ALL_KINDS).min(40));
                let is_due = self.rng.chance(self.policy.sync_crash_rate * share, Frequencies::ONE);
                is_due.then(|| *self.rng.pick(&[Action::Kill, Action::PowerLoss]))
            }
            PointKind::Send | PointKind::Answer => {
                let stranded = if node.has_stranded_changes() { self.policy.stranded_percent } else { 0 };
                let is_due =
                    self.rng.chance(stranded.max(self.policy.unsynced_percent / visit.count.isqrt()), 100);
                is_due.then(|| *self.rng.pick(&[Action::PowerLoss, Action::PowerLossGroup]))
            }
            _ => None,
        }
    }

    /// Randomly decides whether to inject a fault at this injection point.
    fn is_due(&mut self, point: &Point, visit: Visit) -> bool {
        let at = visit.position.at;
        if self.branch_index == Some(visit.position.index) {
            let skip = self.rng.below(BRANCH_WINDOW);
            self.chain = Some(Chain { after: at, node: None, skip, passed: Vec::new() });
            return self.rng.chance(2, 5);
        }
        if !self.policy.kinds.contains(&point.kind) {
            return false;
        }
        if self.policy.is_rolling && !self.active_until.is_empty() && self.last_target == Some(point.node) {
            return false;
        }
        if let Some(chain) = &mut self.chain
            && at > chain.after
            && chain.node.is_none_or(|node| node == point.node)
            && !chain.passed.contains(&visit.site)
        {
            chain.passed.push(visit.site);
            if chain.passed.len() as u64 > chain.skip {
                return true;
            }
        }
        self.active_until.len() < self.policy.overlap_max
            && self
                .rng
                .chance(self.policy.rate * self.frequencies.share(visit, self.policy.sites), Frequencies::ONE)
    }

    /// Builds the faults for `action` and for any actions drawn to accompany it. May also schedule a
    /// follow-up fault.
    fn inject(
        &mut self,
        at: Instant,
        point: &Point,
        target: Node,
        action: Action,
        length: Length,
    ) -> Vec<Injection> {
        let (delay, peer, exclusive) = (self.delay(point), self.peer(point, target), self.policy.is_rolling);
        let mut injections: Vec<Injection> = Vec::new();
        for (action, length) in self.with_companions(action, length) {
            let duration = length.duration(self.limits.period, &mut self.rng);
            for fault in action.faults(target, peer, at + delay + duration, &self.limits, &mut self.rng) {
                let active = self.additive.iter().filter(|(end, _)| *end > at).map(|(_, active)| active);
                let mut others = active.chain(injections.iter().map(|injection| &injection.fault));
                let is_same = |other: &Fault| other.name() == fault.name() && other.nodes() == fault.nodes();
                if !(is_additive(&fault) && others.any(is_same)) {
                    injections.push(Injection { delay, duration, exclusive, fault });
                }
            }
        }
        let end = at + delay + injections.first().map_or(Duration::ZERO, |first| first.duration);
        self.policy.budget -= 1;
        self.last_target = Some(target);
        if exclusive {
            self.active_until.clear();
        }
        self.active_until.push(end);
        if action.delays_messages() && self.rng.chance(self.policy.quiet_percent, 100) {
            self.quiet_until = end;
        }
        let style = self.policy.next_chain_style(&mut self.rng);
        self.chain = self.rng.chance(self.policy.chain_percent, 100).then(|| Chain {
            after: if style.after_end { end } else { at + delay },
            node: style.same_node.then_some(target),
            skip: self.rng.below(style.window),
            passed: Vec::new(),
        });
        injections
    }

    fn with_companions(&mut self, action: Action, length: Length) -> Vec<(Action, Length)> {
        let mut actions = vec![(action, length)];
        if self.rng.chance(self.policy.pair_percent, 100) {
            actions.extend(Some(self.policy.action(&mut self.rng)).filter(|(second, _)| *second != action));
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
    fn delay(&mut self, point: &Point) -> Duration {
        match self.rng.below(20) {
            0..2 if !self.policy.is_rolling => Length::Short.duration(self.limits.period, &mut self.rng),
            2 if !self.policy.is_rolling => Length::Medium.duration(self.limits.period, &mut self.rng),
            5.. if self.may_interrupt(point) => Duration::ZERO,
            _ => Duration::from_nanos(1),
        }
    }

    /// Whether a crash may interrupt the node at `point`. In a disk call, that needs `CrashesAtDisk` enabled.
    fn may_interrupt(&self, point: &Point) -> bool {
        !matches!(point.kind, PointKind::DiskWrite | PointKind::DiskSync | PointKind::DiskRename)
            || self.limits.classes.contains(&FaultClass::CrashesAtDisk)
    }

    /// Picks a node other than `node`: usually the other end of the message at the injection point.
    fn peer(&mut self, point: &Point, node: Node) -> Node {
        let nodes = self.limits.nodes;
        match point.peer.into_iter().chain([point.node]).find(|end| *end != node && end.0 < nodes) {
            Some(end) if self.rng.chance(3, 4) => end,
            _ => Node((node.0 + 1 + self.rng.index(nodes.max(2) - 1)) % nodes),
        }
    }
}

/// Whether overlapping faults of this kind add up, and so could exceed the limit for a single fault.
fn is_additive(fault: &Fault) -> bool {
    matches!(fault, Fault::ClockRate { .. } | Fault::SlowSync { .. } | Fault::Latency { .. })
}
