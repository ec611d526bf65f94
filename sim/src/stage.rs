//! What every part of the world may use: the time, the queue of future events, the history and the
//! trace.

use crate::history::{ClientNo, FaultId, History, What};
use crate::moment;
use crate::scenario::{Direction, FaultKind, Scenario, StepId};
use broker_core::FeatureLevel;
use broker_core::ids::{ConnId, NodeId, ShardId};
use broker_core::time::{Duration, Instant};
use sans_io_sim::parts::agenda::Agenda;
pub(crate) use sans_io_sim::parts::host::{Life, Node as NodeIx};
use sans_io_sim::parts::link::LinkEvent;
use sans_io_sim::parts::trace::Trace;
use std::collections::BTreeMap;

/// How often to check whether all clients are at rest.
const REST_CHECK: Duration = Duration::from_millis(250);

/// An event that is scheduled for a time.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Happening {
    /// A node's process is started.
    Start(NodeIx),
    /// A node handles its input.
    Turn(NodeIx, Life),
    /// A node's deadline is due.
    Wake(NodeIx, Life),
    /// A sync of a node's disk ends.
    SyncDone(NodeIx, Life),
    /// A node's disk is due for a lazy sync.
    SyncDue(NodeIx, Life),
    /// A node whose disk has little room looks for more.
    LookForRoom(NodeIx, Life),
    /// A snapshot has been written.
    SnapshotDone(NodeIx, Life),
    /// A check of credentials ends.
    Checked(NodeIx, Life, ConnId),
    /// Checks whether a node that was told to stop has stopped.
    StopCheck(NodeIx, Life),
    /// Something on a connection arrives.
    Arrive(ConnId, Direction),
    /// Something happens to the link between two nodes.
    Link(LinkEvent),
    /// A flapping link between two nodes is cut or restored.
    Flap(FaultId),
    /// Checks whether this request of the operator has been answered.
    Operate(u64),
    /// A client's timer is due.
    ClientTimer(ClientNo),
    /// A step is due.
    Step(StepId),
    /// A fault begins.
    FaultStart(FaultId),
    /// A fault ends.
    FaultEnd(FaultId),
    /// The safety phase ends.
    Heal,
    /// Checks whether all clients are at rest.
    RestCheck,
}

impl From<LinkEvent> for Happening {
    fn from(event: LinkEvent) -> Self {
        Happening::Link(event)
    }
}

/// The state that all parts of the world share.
#[derive(Debug)]
pub(crate) struct Stage {
    /// The time of the world, and what is to come.
    pub(crate) agenda: Agenda<Happening>,
    /// What happened.
    pub(crate) history: History,
    /// The trace. It covers more than the history, but folds it into a hash.
    pub(crate) trace: Trace,
    conns: u64,
    /// The last node that reported to lead each shard.
    pub(crate) leaders: BTreeMap<ShardId, NodeId>,
    /// The cluster as each running member sees it: its level and its members.
    pub(crate) clusters: BTreeMap<NodeId, (FeatureLevel, Vec<NodeId>)>,
    /// When a client last sent or received a packet, apart from pings and the nodes' reports.
    pub(crate) last_traffic: Instant,
    /// How many frames nodes sent to each other, and how many bytes.
    pub(crate) frames: (u64, u64),
}

impl Stage {
    pub(crate) fn new(trace: Trace) -> Self {
        Stage {
            agenda: Agenda::default(),
            history: History::default(),
            trace,
            conns: 0,
            leaders: BTreeMap::new(),
            clusters: BTreeMap::new(),
            last_traffic: Instant::ZERO,
            frames: (0, 0),
        }
    }

    /// The time of the world.
    pub(crate) fn now(&self) -> Instant {
        moment::of_core(self.agenda.now)
    }

    /// Time passes until `now`, unless it is later already.
    pub(crate) fn pass(&mut self, now: Instant) {
        self.agenda.now = self.agenda.now.max(moment::of_world(now));
    }

    /// Schedules `happening` for `at`, or for now if `at` is past.
    pub(crate) fn schedule(&mut self, at: Instant, happening: Happening) {
        self.agenda.schedule(moment::of_world(at), happening);
    }

    /// Schedules `happening` for `delay` from now.
    pub(crate) fn after(&mut self, delay: Duration, happening: Happening) {
        self.agenda.after(delay, happening);
    }

    /// Schedules the faults of `scenario` and the heal that ends them.
    pub(crate) fn schedule_faults(&mut self, scenario: &Scenario) {
        for fault in scenario.faults_that_happen() {
            self.schedule(fault.from, Happening::FaultStart(fault.id));
            self.schedule(fault.until.max(fault.from), Happening::FaultEnd(fault.id));
        }
        self.schedule(scenario.phases.heal_at(), Happening::Heal);
    }

    /// The safety phase is over.
    pub(crate) fn heal(&mut self) {
        self.note("heal", &[], b"");
        self.record(What::Healed);
    }

    /// From now on it is checked whether all clients have come to rest.
    pub(crate) fn watch_for_rest(&mut self) {
        self.last_traffic = self.now();
        self.plan_rest_check();
    }

    /// Schedules the next check whether all clients are at rest.
    pub(crate) fn plan_rest_check(&mut self) {
        self.after(REST_CHECK, Happening::RestCheck);
    }

    /// Replaces a fault that concerns the leader of a shard with one that concerns the current
    /// leader's node. Other faults stay as they are.
    pub(crate) fn resolved(&self, kind: &FaultKind) -> FaultKind {
        let leader = |shard, otherwise: &NodeId| self.leaders.get(shard).copied().unwrap_or(*otherwise);
        match kind {
            FaultKind::IsolateLeader { shard, otherwise } => {
                FaultKind::Isolate { node: leader(shard, otherwise) }
            }
            FaultKind::CrashLeader { shard, otherwise, power: false } => {
                FaultKind::Kill { node: leader(shard, otherwise) }
            }
            FaultKind::CrashLeader { shard, otherwise, power: true } => {
                FaultKind::PowerLoss { node: leader(shard, otherwise) }
            }
            kind => kind.clone(),
        }
    }

    /// The number of a new connection.
    pub(crate) fn new_conn(&mut self) -> ConnId {
        self.conns += 1;
        ConnId(self.conns)
    }

    /// Records `what` in the history.
    pub(crate) fn record(&mut self, what: What) {
        self.history.push(self.now(), what);
    }

    /// Folds an event into the trace.
    pub(crate) fn note(&mut self, kind: &'static str, numbers: &[u64], bytes: &[u8]) {
        self.trace.event(self.agenda.now, kind, numbers, bytes);
    }
}
