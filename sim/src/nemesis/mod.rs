//! The nemesis: observes a run, and injects faults at coverage markers, peer messages, MQTT packets and disk
//! writes.
//!
//! Each injection is an ordinary timed fault that starts after the event that caused it. The scenario with
//! these faults added replays the run exactly, so checkers, shrinkers and reports know nothing of the
//! nemesis. See `docs/internals/search.md`.

mod action;
mod message_loss;
mod policy;
mod recovery;
mod site;

pub(crate) use site::{Point, Site, frame_kind, packet_kind};

use crate::history::{ClientNo, FaultId};
use crate::scenario::{Fault, FaultKind, Scenario};
use action::{Action, Length, Targets};
use broker_core::ids::{ConnId, NodeId};
use broker_core::internal::markers::Marker;
use broker_core::time::{Duration, Instant};
use message_loss::MessageLoss;
use policy::Policy;
use sans_io_sim::Rng;
use site::{CREDIT_MAX, Shares};
use std::collections::{BTreeMap, BTreeSet};

/// With this delay, a fault starts before the next event.
const AT_ONCE: Duration = Duration::from_nanos(1);
/// A kind of event ([`Site`]) is rare up to this many occurrences, and gets [`RARE_WEIGHT`] times the usual
/// share of the faults.
const RARE_OCCURRENCES_MAX: u64 = 24;
const RARE_WEIGHT: u64 = 3;
/// To chain faults, an injection may raise the injection rate by this factor for [`CHAIN_WINDOW`].
const CHAIN_WEIGHT: u64 = 6;
const CHAIN_WINDOW: Duration = Duration::from_millis(1_500);
/// The first byte of CONNACK.
const CONNACK: u8 = 0x20;
/// The first bytes of PUBACK, PUBREC, PUBREL, PUBCOMP and SUBACK, without their flags.
const ACKNOWLEDGEMENTS: [u8; 5] = [0x40, 0x50, 0x60, 0x70, 0x90];
/// The time in which restarted nodes connect and elect their leaders.
const ELECTION_TIME_MAX: Duration = Duration::from_millis(2_500);

pub(crate) struct Nemesis {
    policy: Policy,
    message_loss: MessageLoss,
    rng: Rng,
    /// The nemesis starts no fault at or after this time.
    until: Instant,
    shares: Shares,
    /// The injected faults. Their ids are consecutive from `first_id`.
    faults: Vec<Fault>,
    first_id: u32,
    /// The nodes that have run, and the nodes that have unsynced writes.
    started: BTreeSet<NodeId>,
    unsynced: BTreeSet<NodeId>,
    /// The client of each connection.
    pub(crate) clients: BTreeMap<ConnId, ClientNo>,
    /// The client that has last sent or received a packet.
    latest_client: ClientNo,
    /// The end time of each active fault that takes a node or a link out of service.
    outages: Vec<Instant>,
    /// The start of the window in which the injection rate is raised, so that one fault follows another.
    chain: Option<Instant>,
    /// The time at which the latest faults that test a node's recovered state end. No more of them start
    /// before then.
    recovery_until: Instant,
    injected_at: Instant,
}

impl Nemesis {
    /// Randomly chooses the fault injection policy of a run, and adds its long-lasting background faults to
    /// `scenario`.
    pub(crate) fn new(scenario: &mut Scenario) -> Self {
        let mut rng = Rng::from_seed(scenario.seed).fork("nemesis");
        let policy = Policy::draw(scenario, &mut rng);
        let until = fault_period_end(scenario);
        policy::add_conditions(scenario, &policy, until, &mut rng);
        Nemesis {
            policy,
            message_loss: MessageLoss::new(scenario),
            rng,
            until,
            shares: Shares::default(),
            faults: Vec::new(),
            first_id: scenario.faults.iter().map(|fault| fault.id.0 + 1).max().unwrap_or(0),
            started: BTreeSet::new(),
            unsynced: BTreeSet::new(),
            clients: BTreeMap::new(),
            latest_client: ClientNo(0),
            outages: Vec::new(),
            chain: None,
            recovery_until: Instant::ZERO,
            injected_at: Instant::ZERO,
        }
    }

    /// The injected fault with this id.
    pub(crate) fn fault(&self, id: u32) -> Option<&Fault> {
        self.faults.get(id.checked_sub(self.first_id)? as usize)
    }

    pub(crate) fn into_faults(self) -> Vec<Fault> {
        self.faults
    }

    /// Records the start of a process. Returns [`Site::Restarted`], unless it is the node's first process.
    pub(crate) fn on_started(&mut self, node: NodeId) -> Option<Site> {
        (!self.started.insert(node)).then_some(Site::Restarted)
    }

    /// Records whether `node` has unsynced writes. On a change, returns [`Site::Written`] or
    /// [`Site::Synced`].
    pub(crate) fn on_disk_state(&mut self, node: NodeId, is_unsynced: bool) -> Option<Site> {
        match is_unsynced {
            true => self.unsynced.insert(node).then_some(Site::Written),
            false => self.unsynced.remove(&node).then_some(Site::Synced),
        }
    }

    /// Returns the faults to inject in reaction to the observed event `point`. All of them start after `now`.
    pub(crate) fn at_point(&mut self, scenario: &Scenario, now: Instant, point: Point) -> &[Fault] {
        let known = self.faults.len();
        if now < self.until && self.policy.budget > 0 {
            self.decide(scenario, now, point);
        }
        &self.faults[known..]
    }

    fn decide(&mut self, scenario: &Scenario, now: Instant, point: Point) {
        let site::Spent { credit, occurrences } = self.shares.spend(point.site, now);
        self.latest_client = point.client.unwrap_or(self.latest_client);
        self.policy.waits_for_client &= point.site != Site::PacketSent(CONNACK);
        // All events of one event loop iteration have the same time, so at most one of them triggers an
        // injection.
        if self.policy.waits_for_client || now == self.injected_at {
            return;
        }
        self.outages.retain(|until| *until > now);
        let scale = CREDIT_MAX * self.shares.sites().max(30);
        if self.message_loss.is_due(now, point.site, credit, scale) {
            let targets = self.targets(scenario, point, point.node);
            for (delay, kind, duration) in self.message_loss.plan(now, point.site, &targets) {
                self.add(scenario, now + AT_ONCE + delay, duration, kind);
            }
            self.injected_at = now;
            return;
        }
        if self.is_due(now, point.site, credit, occurrences, scale) {
            let (action, length) = self.policy.action(&mut self.rng);
            let is_chained = self.is_chained(now);
            if !action.is_outage() || self.outages.len() < self.policy.outages_max + usize::from(is_chained) {
                return self.inject(scenario, now, point, action, length);
            }
        }
        if self.reveals_unsynced(point.site)
            && self.outages.is_empty()
            && self.rng.chance(self.policy.unsynced_rate * credit, 2 * CREDIT_MAX)
        {
            return self.lose_unsynced_writes(scenario, now, point);
        }
        let weight = recovery::weight_percent(point.site) * self.policy.recovery_percent;
        if weight > 0 && now >= self.recovery_until && self.rng.chance(weight, 100 * 100) {
            let targets = self.targets(scenario, point, point.node);
            for (delay, kind, duration) in recovery::plan(scenario, &targets, &mut self.rng) {
                self.recovery_until = self.recovery_until.max(now + delay + duration);
                self.add(scenario, now + delay, duration, kind);
            }
            self.policy.budget -= 1;
        }
    }

    /// Randomly decides whether to inject a fault at this event, whose kind is `site`.
    fn is_due(&mut self, now: Instant, site: Site, credit: u64, occurrences: u64, scale: u64) -> bool {
        if matches!(site, Site::Marker(marker) if self.policy.focus.contains(&marker)) {
            return self.rng.chance(credit, CREDIT_MAX);
        }
        let rarity = if occurrences <= RARE_OCCURRENCES_MAX { RARE_WEIGHT } else { 1 };
        let chain = if self.is_chained(now) { CHAIN_WEIGHT } else { 1 };
        self.rng.chance((self.policy.rate * rarity * chain * credit).min(scale), scale)
    }

    fn is_chained(&self, now: Instant) -> bool {
        self.chain.is_some_and(|from| from <= now && now < from + CHAIN_WINDOW)
    }

    /// Whether `site` is the sending of an MQTT acknowledgement or a vote while some node has unsynced
    /// writes, in a run that injects power losses at such events.
    fn reveals_unsynced(&self, site: Site) -> bool {
        let acknowledges = match site {
            Site::PacketSent(kind) => ACKNOWLEDGEMENTS.contains(&kind),
            site => site == Site::Marker(Marker::VoteGranted),
        };
        acknowledges && self.policy.unsynced_rate > 0 && !self.unsynced.is_empty()
    }

    /// Cuts the power of the node at which the event `point` occurred, or of all nodes. A bare majority then
    /// restarts first, preferably the nodes with unsynced writes, so that their disks determine which entries
    /// survive.
    fn lose_unsynced_writes(&mut self, scenario: &Scenario, now: Instant, point: Point) {
        let mut nodes = vec![point.node];
        if self.rng.chance(3, 4) {
            nodes.extend(self.targets(scenario, point, point.node).others);
        }
        nodes.sort_by_cached_key(|node| (!self.unsynced.contains(node), self.rng.next_u64()));
        for (index, &node) in nodes.iter().enumerate() {
            let late = if index > nodes.len() / 2 { ELECTION_TIME_MAX } else { Duration::ZERO };
            let duration = Length::RoundTrips.duration(&mut self.rng) + late;
            self.add(scenario, now + AT_ONCE, duration, FaultKind::PowerLoss { node });
            self.outages.push(now + duration);
        }
        self.policy.budget -= 1;
        self.injected_at = now;
    }

    /// Adds the faults of `action`, and may add a second action or raise the injection rate for a while.
    fn inject(&mut self, scenario: &Scenario, now: Instant, point: Point, action: Action, length: Length) {
        let mut from = now + if self.rng.chance(1, 5) { self.short_delay() } else { AT_ONCE };
        let mut actions = vec![(action, length)];
        if self.rng.chance(self.policy.pair_percent, 100) {
            actions.extend(Some(self.policy.action(&mut self.rng)).filter(|(second, _)| *second != action));
        }
        let mut until = from;
        for (action, length) in actions {
            let node = match self.rng.below(10) {
                0..3 => {
                    self.targets(scenario, point, point.node).others.first().copied().unwrap_or(point.node)
                }
                _ => point.node,
            };
            let (targets, duration) = (self.targets(scenario, point, node), length.duration(&mut self.rng));
            for (kind, duration) in action.faults(&targets, duration, &mut self.rng) {
                until = until.max(from + duration);
                self.add(scenario, from, duration, kind);
            }
            if action.is_outage() {
                self.outages.push(until);
            }
            from = from + self.short_delay();
        }
        self.policy.budget -= 1;
        self.injected_at = now;
        self.chain = self.rng.chance(self.policy.chain_percent, 100).then(|| *self.rng.pick(&[now, until]));
    }

    /// A random delay of 50 µs to 100 ms, so that a fault hits a later step of the operation in progress.
    fn short_delay(&mut self) -> Duration {
        Duration::from_micros(action::log_uniform(50, 100_000, &mut self.rng))
    }

    /// Chooses the nodes and the client for a fault on `node`. The affected peer is usually the other end of
    /// the frame that triggered the fault.
    fn targets(&mut self, scenario: &Scenario, point: Point, node: NodeId) -> Targets {
        let nodes = scenario.topology.nodes.iter().map(|spec| spec.node);
        let mut others: Vec<NodeId> = nodes.filter(|other| *other != node).collect();
        let end = [Some(point.node), point.peer].into_iter().flatten().find(|end| *end != node);
        let end = end.filter(|_| self.rng.chance(4, 5));
        others.sort_by_cached_key(|other| (Some(*other) != end, self.rng.next_u64()));
        Targets { node, others, client: self.latest_client }
    }

    fn add(&mut self, scenario: &Scenario, from: Instant, duration: Duration, kind: FaultKind) {
        if from < self.until {
            let id = FaultId(self.first_id + self.faults.len() as u32);
            self.faults.push(Fault {
                id,
                from,
                until: (from + duration).min(scenario.phases.heal_at()),
                kind,
            });
        }
    }
}

/// The time at which the nemesis stops injecting: shortly after the first random workload ends. The rest of a
/// scenario gets no injected faults, because some invariants need an idle or fault-free period.
fn fault_period_end(scenario: &Scenario) -> Instant {
    let heal_at = scenario.phases.heal_at();
    let workload = scenario.clients.iter().find_map(|client| client.workload.as_ref());
    workload.map_or(heal_at, |workload| (workload.until + Duration::from_secs(1)).min(heal_at))
}
