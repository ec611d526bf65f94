//! Runs the state machine of the alerts on the nodes of the first site, with simulated disks and destinations.
//!
//! Its timeouts are ten times shorter than on a real node. So that its traffic does not grow in proportion, a frame
//! on a link carries only the number of its message.

mod facts;

use super::BrokerSystem;
use crate::context::{AlertWake, BrokerTimeScheduler as _, SimContext, SimEvent};
use crate::history::{AlertEvent, AlertFact, AlertNotification, EventKind, FaultId};
use crate::scenario::{ALERT_SECOND, AlertDestination, AlertFault, AlertSubject, FaultKind, Scenario};
use crate::world_config::engine_node;
use broker_core::FeatureLevel;
use broker_core::ids::NodeId;
use broker_core::internal::alerts::{
    AlertMessage, AlertOutput, AlertScope, AlertTable, Alerter, AttemptResult, Channel, Condition,
    EVALUATION_INTERVAL_S, Notification, Observation,
};
use broker_core::time::{Duration, Instant};
use bytes::Bytes;
use sans_io_sim::Node;
use sans_io_sim::rng::RngStream;
use sans_io_sim::world::{FaultPhase, World};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

/// No frame of the core begins with these bytes.
const FRAME_PREFIX: &[u8] = b"\xff\xffalerts";

/// The state of the alerts outside their state machines.
pub(super) struct AlertDriver {
    /// The nodes of the first site, by their index. Empty unless the scenario has alerts.
    nodes: Vec<AlertNode>,
    /// The active faults of the alerts and of the disks.
    faults: BTreeMap<FaultId, FaultKind>,
    /// The frames in transit, by their numbers. A probe has no message, and only measures its link.
    frames: BTreeMap<u64, (Instant, Option<AlertMessage>)>,
    last_frame: u64,
    /// The last time at which a probe has crossed each link in time.
    probed_at: BTreeMap<(NodeId, NodeId), Instant>,
    facts: BTreeSet<AlertFact>,
    changed_at: Instant,
    rng: RngStream,
}

struct AlertNode {
    id: NodeId,
    members: BTreeSet<NodeId>,
    stored: AlertTable,
    /// Whether the node may have told others of a table that is not `stored`.
    is_unsaved: bool,
    has_stopped: bool,
    process: Option<AlertProcess>,
}

struct AlertProcess {
    alerter: Alerter,
    ticks: u32,
    ticked_at: Instant,
    saving: Option<Rc<AlertTable>>,
    attempts: BTreeMap<AlertDestination, AlertNotification>,
}

impl AlertDriver {
    pub(super) fn new(scenario: &Scenario) -> Self {
        let specs = || {
            scenario
                .topology
                .nodes
                .iter()
                .filter(|it| scenario.has_alerts() && scenario.site_of(it.node) == 0)
        };
        let founders = BTreeSet::from_iter(specs().filter(|spec| !spec.joins).map(|spec| spec.node));
        let nodes = specs().map(|spec| AlertNode {
            id: spec.node,
            members: founders.clone(),
            stored: AlertTable::default(),
            is_unsaved: false,
            has_stopped: false,
            process: None,
        });
        AlertDriver {
            nodes: nodes.collect(),
            faults: BTreeMap::new(),
            frames: BTreeMap::new(),
            last_frame: 0,
            probed_at: BTreeMap::new(),
            facts: BTreeSet::new(),
            changed_at: Instant::ZERO,
            rng: RngStream::new(scenario.seed, "alerts"),
        }
    }

    pub(super) fn begin(&mut self, context: &mut SimContext) {
        if !self.nodes.is_empty() {
            self.sample(context);
        }
    }

    pub(super) fn reseed(&mut self, seed: u64) {
        self.rng.reseed(seed);
    }

    pub(super) fn on_stopped(&mut self, node: Node) {
        if let Some(own) = self.nodes.get_mut(node.0) {
            own.has_stopped |= own.process.take().is_some();
        }
    }

    pub(super) fn on_fault(
        &mut self,
        context: &mut SimContext,
        id: FaultId,
        kind: &FaultKind,
        phase: FaultPhase,
    ) {
        let Some(own) = self.nodes.iter_mut().find(|own| target(kind) == Some(own.id)) else { return };
        match (kind, phase == FaultPhase::Started) {
            (FaultKind::Wipe { .. }, true) => {
                own.stored = AlertTable::default();
                record(context, AlertEvent::TableLost(own.id));
            }
            (FaultKind::Alert { fault: AlertFault::Cause { is_permanent: true, .. }, .. }, false) => {}
            (FaultKind::Alert { .. } | FaultKind::SlowSync { .. } | FaultKind::DiskFull { .. }, true) => {
                self.faults.insert(id, kind.clone());
            }
            (_, false) => _ = self.faults.remove(&id),
            _ => {}
        }
        self.record_facts(context);
    }

    fn faults_of(&self, node: NodeId) -> impl Iterator<Item = &FaultKind> {
        self.faults.values().filter(move |kind| target(kind) == Some(node))
    }

    fn has_fault(&self, node: NodeId, fault: AlertFault) -> bool {
        self.faults_of(node).any(|kind| *kind == FaultKind::Alert { node, fault })
    }

    fn causes(&self, node: NodeId) -> impl Iterator<Item = AlertSubject> {
        self.faults_of(node).filter_map(move |kind| match kind {
            FaultKind::Alert { fault: AlertFault::Cause { subject, .. }, .. } => {
                Some(subject.map_or(AlertSubject::Node(node), AlertSubject::Shared))
            }
            _ => None,
        })
    }

    /// A random time of up to a third of a second, plus the longest delay that `extra_ms` finds in a fault.
    fn delay(&mut self, node: NodeId, extra_ms: fn(&FaultKind) -> Option<u64>) -> Duration {
        let extra = Duration::from_millis(self.faults_of(node).filter_map(extra_ms).max().unwrap_or(0));
        extra + ALERT_SECOND * (1 + self.rng.below(33) as u32) / 100
    }

    fn frame(&mut self, now: Instant, message: Option<AlertMessage>) -> Bytes {
        self.last_frame += 1;
        self.frames.insert(self.last_frame, (now, message));
        [FRAME_PREFIX, &self.last_frame.to_le_bytes()].concat().into()
    }

    fn process(&mut self, node: Node) -> &mut AlertProcess {
        self.nodes[node.0].process.as_mut().expect("the events of a process end with it")
    }
}

impl BrokerSystem<'_> {
    pub(super) fn start_alerts(&mut self, world: &mut World<Self>, node: Node) {
        if node.0 >= self.alerts.nodes.len() || world.version(node) < FeatureLevel::NEWEST.number().into() {
            return;
        }
        self.alerts.record_facts(&mut world.context);
        let (now, own) = (world.context.core_now(), &mut self.alerts.nodes[node.0]);
        let wall_ms = world.host(node).clock.wall(world.now());
        let mut alerter = Alerter::new(own.id, own.stored.clone(), ALERT_SECOND, now, wall_ms);
        alerter.set_members(own.members.clone());
        own.process =
            Some(AlertProcess { alerter, ticks: 0, ticked_at: now, saving: None, attempts: BTreeMap::new() });
        let phase = self.alerts.delay(self.id(node), |_| None);
        wake_in(world, node, phase, AlertWake::Tick);
    }

    /// Takes `frame` if it belongs to the alerts.
    pub(super) fn on_alert_frame(
        &mut self,
        world: &mut World<Self>,
        node: Node,
        from: NodeId,
        frame: &[u8],
    ) -> bool {
        let Some(number) = frame.strip_prefix(FRAME_PREFIX).and_then(|rest| rest.try_into().ok()) else {
            return false;
        };
        let (now, own) = (world.context.core_now(), self.id(node));
        let sent = self.alerts.frames.remove(&u64::from_le_bytes(number));
        match (sent.expect("a link delivers a frame once"), &mut self.alerts.nodes[node.0].process) {
            ((sent_at, None), Some(_)) if now <= sent_at + ALERT_SECOND => {
                self.alerts.probed_at.insert((from, own), now);
            }
            ((_, Some(message)), Some(process)) => {
                process.alerter.on_message(now, from, message);
                self.execute_alert_outputs(world, node);
            }
            _ => {}
        }
        true
    }

    pub(super) fn on_alert_wake(&mut self, world: &mut World<Self>, node: Node, wake: AlertWake) {
        let (now, id, driver) = (world.context.core_now(), self.id(node), &mut self.alerts);
        match wake {
            AlertWake::Tick => self.tick_alerts(world, node),
            AlertWake::Saved => {
                let has_succeeded =
                    !driver.faults_of(id).any(|kind| matches!(kind, FaultKind::DiskFull { .. }));
                let table = driver.process(node).saving.take().expect("a save is in progress");
                driver.process(node).alerter.on_saved(has_succeeded);
                let own = &mut driver.nodes[node.0];
                own.is_unsaved = !has_succeeded;
                if has_succeeded {
                    own.stored = Rc::unwrap_or_clone(table);
                }
            }
            AlertWake::Arrival(destination) => {
                let is_down = driver.has_fault(id, AlertFault::DestinationDown);
                if !is_down {
                    record(
                        &mut world.context,
                        AlertEvent::Notified(driver.process(node).attempts[&destination]),
                    );
                }
                let is_accepted = !is_down && !driver.has_fault(id, AlertFault::LostReply);
                wake_in(world, node, driver.delay(id, |_| None), AlertWake::Reply(destination, is_accepted));
            }
            AlertWake::Reply(destination, is_accepted) => {
                let result =
                    if is_accepted { AttemptResult::Accepted } else { AttemptResult::Failed(Duration::ZERO) };
                driver.process(node).attempts.remove(&destination);
                driver.process(node).alerter.on_attempted(now, &destination.to_string(), result);
            }
        }
        self.execute_alert_outputs(world, node);
    }

    fn tick_alerts(&mut self, world: &mut World<Self>, node: Node) {
        let (now, id, driver) = (world.context.core_now(), self.id(node), &mut self.alerts);
        if let Some((_, members)) = self.view.metadata_versions.get(&id).filter(|it| !it.1.is_empty()) {
            driver.nodes[node.0].members = members.iter().copied().collect();
        }
        let members = driver.nodes[node.0].members.clone();
        for member in members.iter().filter(|member| **member != id) {
            world.send(node, engine_node(self.scenario, *member), driver.frame(now, None));
        }
        let conditions = BTreeSet::from_iter(driver.causes(id)).into_iter().map(condition).collect();
        let process = driver.process(node);
        process.alerter.set_members(members);
        process.ticks += 1;
        process.ticked_at = now;
        if process.ticks.is_multiple_of(EVALUATION_INTERVAL_S) {
            let channel = |id: String| Channel { destination: id.clone(), id, expires_alerts: false };
            process
                .alerter
                .set_channels(AlertDestination::of(id).map(|it| channel(it.to_string())).collect());
            let wall_ms = world.host(node).clock.wall(world.now());
            process.alerter.observe(now, wall_ms, Observation { conditions, ..Observation::default() });
        }
        wake_in(world, node, ALERT_SECOND, AlertWake::Tick);
    }

    fn execute_alert_outputs(&mut self, world: &mut World<Self>, node: Node) {
        let (now, id, driver) = (world.context.core_now(), self.id(node), &mut self.alerts);
        for output in driver.process(node).alerter.take_outputs(now) {
            match output {
                AlertOutput::Send(to, message) => {
                    world.send(node, engine_node(self.scenario, to), driver.frame(now, Some(message)));
                }
                AlertOutput::Save(table) => {
                    let delay = driver.delay(id, |kind| match kind {
                        FaultKind::SlowSync { extra_ms, .. } => Some(*extra_ms),
                        _ => None,
                    });
                    driver.nodes[node.0].is_unsaved |= delay > ALERT_SECOND;
                    driver.process(node).saving = Some(table);
                    wake_in(world, node, delay, AlertWake::Saved);
                }
                AlertOutput::Notify {
                    channel,
                    notification: Notification { about, is_firing, occurrence, .. },
                } => {
                    let destination = AlertDestination::of(id).find(|it| it.to_string() == channel);
                    let destination = destination.expect("the node has the channel");
                    let local = driver.nodes.iter().map(|own| AlertSubject::Node(own.id));
                    let mut subjects = local.chain((0..=u8::MAX).map(AlertSubject::Shared));
                    let subject =
                        subjects.find(|it| it.to_string() == about).expect("the subject is unchanged");
                    let attempt = AlertNotification {
                        node: id,
                        destination,
                        subject,
                        is_firing,
                        occurrence,
                        began: now,
                    };
                    driver.process(node).attempts.insert(destination, attempt);
                    let delay = driver.delay(id, |kind| match kind {
                        FaultKind::Alert { fault: AlertFault::DestinationSlow { extra_ms }, .. } => {
                            Some(*extra_ms)
                        }
                        _ => None,
                    });
                    wake_in(world, node, delay, AlertWake::Arrival(destination));
                }
            }
        }
    }
}

fn target(kind: &FaultKind) -> Option<NodeId> {
    match kind {
        FaultKind::Alert { node, .. } => Some(*node),
        _ => kind.node(),
    }
}

fn condition(subject: AlertSubject) -> Condition {
    let scope = if matches!(subject, AlertSubject::Node(_)) { AlertScope::Node } else { AlertScope::Cluster };
    Condition { scope, ..Condition::new("simulated", subject.to_string(), String::new()) }
}

fn wake_in(world: &mut World<BrokerSystem<'_>>, node: Node, delay: Duration, wake: AlertWake) {
    let (process, at) = (world.process(node), world.now() + delay);
    world.context.schedule_for(process, at, SimEvent::Alert(wake));
}

fn record(context: &mut SimContext, event: AlertEvent) {
    context.record(EventKind::Alert(event));
}
