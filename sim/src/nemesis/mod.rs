//! Connects the engine's [nemesis](sans_io_sim::nemesis) to the broker: its coverage markers, peer messages,
//! MQTT packets and disk writes.
//!
//! Each injection is an ordinary timed fault or step that starts after the event that caused it. The scenario
//! with these added replays the run exactly, so checkers, shrinkers and reports know nothing of the
//! nemesis. See `docs/internals/simulation.md`.

mod action;
mod client_actions;
mod conditions;
mod marker_reach;
mod recovery;
mod site;

pub(crate) use site::{FaultPoint, InjectionSite, frame_kind, packet_kind};

use crate::history::{ClientIndex, EventKind, FaultId};
use crate::scenario::{self, Fault, FaultKind, Scenario, StepId};
use crate::time;
use action::{ActionTargets, BROKER_ACTIONS};
use broker_core::ids::ConnId;
use broker_core::internal::markers::Marker;
use broker_core::time::{Duration, Instant};
use client_actions::ClientActions;
use sans_io_sim::nemesis::{FaultInjection, InjectionPointVisit, Nemesis, NemesisStep};
use sans_io_sim::world::HistoryEntry;
use sans_io_sim::{Node, Rng};
use std::collections::{BTreeMap, BTreeSet};

/// The maximum number of tests of recovered state in a run.
const RECOVERY_TESTS_MAX: u64 = 4;

pub(crate) struct BrokerNemesis {
    engine: Nemesis,
    rng: Rng,
    /// The nemesis starts no fault at or after this time.
    until: Instant,
    /// The injected faults. Their ids are consecutive from `first_id`.
    faults: Vec<Fault>,
    first_id: u32,
    injected_at: Instant,
    client_actions: ClientActions,
    /// The nodes that have run, and the nodes that have unsynced writes.
    started: BTreeSet<Node>,
    unsynced: Vec<Node>,
    /// The client of each connection.
    pub(crate) clients: BTreeMap<ConnId, ClientIndex>,
    /// The client that has last sent or received a packet.
    latest_client: ClientIndex,
    /// The probability of faults that make the cluster depend on the state that a node has just recovered.
    recovery_percent: u64,
    recovery_budget: u64,
    /// The time at which the latest faults that test a node's recovered state end. No more of them start
    /// before then.
    recovery_until: Instant,
}

impl BrokerNemesis {
    /// Randomly chooses the fault injection policy of a run, and adds its long-lasting background faults to
    /// `scenario`.
    pub(crate) fn new(scenario: &mut Scenario) -> Self {
        let mut rng = Rng::from_seed(scenario.seed).fork("nemesis");
        let (limits, marker_actions) = action::limits(scenario);
        let engine = Nemesis::independent(
            limits,
            marker_actions,
            action::has_raft_peers(scenario),
            rng.fork("engine"),
        );
        let until = fault_period_end(scenario);
        conditions::add_conditions(scenario, engine.targets_unsynced_writes(), until, &mut rng);
        BrokerNemesis {
            engine,
            until,
            faults: Vec::new(),
            first_id: scenario.faults.iter().map(|fault| fault.id.0 + 1).max().unwrap_or(0),
            injected_at: Instant::ZERO,
            client_actions: ClientActions::new(
                scenario,
                Rng::from_seed(scenario.seed).fork("client actions"),
            ),
            started: BTreeSet::new(),
            unsynced: Vec::new(),
            clients: BTreeMap::new(),
            latest_client: ClientIndex(0),
            recovery_percent: *rng.pick(&[20, 50, 90]),
            recovery_budget: RECOVERY_TESTS_MAX,
            recovery_until: Instant::ZERO,
            rng,
        }
    }

    /// The injected fault with this id.
    pub(crate) fn fault(&self, id: FaultId) -> Option<&Fault> {
        self.faults.get(id.0.checked_sub(self.first_id)? as usize)
    }

    /// The injected step with this id.
    pub(crate) fn step(&self, id: StepId) -> Option<&scenario::ScriptStep> {
        self.client_actions.step(id)
    }

    /// Adds the injected faults and steps to `scenario`.
    pub(crate) fn add_injections_to(self, scenario: &mut Scenario) {
        scenario.faults.extend(self.faults);
        scenario.steps.extend(self.client_actions.steps);
    }

    /// Returns the steps that clients take in reaction to `marker`. All of them start after `now`.
    pub(crate) fn at_marker(
        &mut self,
        now: Instant,
        marker: Marker,
        history: &[HistoryEntry<EventKind>],
    ) -> &[scenario::ScriptStep] {
        if now < self.until { self.client_actions.at_marker(now, marker, history) } else { &[] }
    }

    /// Records the start of a process. Returns [`InjectionSite::Restarted`], unless it is the node's first
    /// process.
    pub(crate) fn on_started(&mut self, node: Node) -> Option<InjectionSite> {
        (!self.started.insert(node)).then_some(InjectionSite::Restarted)
    }

    /// Records whether `node` has unsynced writes. On a change, returns [`InjectionSite::Written`] or
    /// [`InjectionSite::Synced`].
    pub(crate) fn on_disk_state(&mut self, node: Node, is_unsynced: bool) -> Option<InjectionSite> {
        if self.unsynced.contains(&node) == is_unsynced {
            return None;
        }
        self.unsynced.retain(|other| *other != node);
        self.unsynced.extend(is_unsynced.then_some(node));
        Some(if is_unsynced { InjectionSite::Written } else { InjectionSite::Synced })
    }

    /// Returns the faults to inject in reaction to the observed event `point`. All of them start after `now`.
    pub(crate) fn at_point(&mut self, scenario: &Scenario, now: Instant, point: FaultPoint) -> &[Fault] {
        let known = self.faults.len();
        self.latest_client = point.client.unwrap_or(self.latest_client);
        // All events of one event loop iteration have the same time, so at most one of them triggers an
        // injection.
        if now < self.until && now != self.injected_at && !self.test_recovery(scenario, now, point) {
            self.ask_engine(scenario, now, point);
        }
        if self.faults.len() > known {
            self.injected_at = now;
        }
        &self.faults[known..]
    }

    /// Randomly adds faults that test the state that a node has just recovered. Returns whether it did.
    fn test_recovery(&mut self, scenario: &Scenario, now: Instant, point: FaultPoint) -> bool {
        let weight = recovery::weight_percent(point.site) * self.recovery_percent;
        let is_due = weight > 0
            && self.recovery_budget > 0
            && now >= self.recovery_until
            && self.rng.chance(weight, 100 * 100);
        if is_due {
            let targets = self.targets(scenario, point.node);
            for (delay, kind, duration) in
                recovery::plan(scenario, &targets, self.engine.limits(), &mut self.rng)
            {
                self.recovery_until = self.recovery_until.max(now + delay + duration);
                self.add(scenario, now + delay, duration, kind);
            }
            self.recovery_budget -= 1;
        }
        is_due
    }

    fn ask_engine(&mut self, scenario: &Scenario, now: Instant, point: FaultPoint) {
        let (kind, site) = point.site.to_engine();
        let visit = InjectionPointVisit {
            peer: point.peer,
            hazard: point.site.hazard(!self.unsynced.is_empty()),
            reach_percent: if let InjectionSite::Marker(marker) = point.site {
                Some(marker_reach::percent(marker))
            } else {
                None
            },
            unsynced: &self.unsynced,
            ..InjectionPointVisit::new(time::to_engine(now), site, kind, point.node)
        };
        for step in self.engine.at_point(&visit) {
            match step {
                NemesisStep::Fault(FaultInjection { delay, duration, fault, .. }) => {
                    let (kind, duration) = action::from_engine(scenario, fault, duration);
                    self.add(scenario, now + delay, duration, kind);
                }
                NemesisStep::Custom { number, node, delay, duration } => {
                    let targets = self.targets(scenario, node);
                    for (kind, duration) in BROKER_ACTIONS[number].0.faults(&targets, duration, &mut self.rng)
                    {
                        self.add(scenario, now + delay, duration, kind);
                    }
                }
            }
        }
    }

    fn targets(&mut self, scenario: &Scenario, node: Node) -> ActionTargets {
        let id = |node: Node| scenario.topology.nodes[node.0].node;
        let others = self.engine.limits().shuffled_others(node, &mut self.rng);
        ActionTargets {
            node: id(node),
            others: others.into_iter().map(id).collect(),
            client: self.latest_client,
        }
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
