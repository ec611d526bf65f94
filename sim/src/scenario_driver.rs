//! Runs a scenario on external nodes and an external network, which are either real or part of
//! another simulator.
//!
//! The clients, the script, the fault schedule and the history are the same as in the simulator, so
//! the same checkers apply. The program that runs the nodes is called an *engine*. It reports the
//! data that arrives on client connections and the events of its nodes, and it executes the
//! commands ([`EngineCommand`]s).
//!
//! ```text
//!               advance, received, ended, record
//!   engine ─────────────────────────────────────────► ScenarioDriver ──► History
//!     ▲                                                  │
//!     └──── EngineCommand: open, write, close, faults ◄──┘
//! ```

use crate::clients::{SimClients, Transport};
use crate::cluster_view::ClusterView;
use crate::context::{BrokerTimeScheduler, SimContext, SimEvent};
use crate::history::{ClientIndex, ClosedBy, EventKind};
use crate::measure::{MeasurementEnvironment, Measurements};
use crate::run::RunOutcome;
use crate::scenario::{FaultKind, Scenario};
use crate::time;
use crate::world_config::{engine_fault, engine_node, fault_kind, world_config};
use broker_core::event::Event;
use broker_core::ids::{ConnId, NodeId, ShardId};
use broker_core::time::Instant;
use bytes::Bytes;
use sans_io_sim::fault::FaultId;
pub use sans_io_sim::fault::{LinkFaults, NodeFaults, PathFaults};
use sans_io_sim::world::{DueEvent, FaultPhase};
use std::collections::BTreeMap;

/// A command for the external engine.
#[derive(Clone, Debug)]
pub enum EngineCommand {
    /// A client opens a connection.
    Open {
        /// The connection.
        conn: ConnId,
        /// The client.
        client: ClientIndex,
        /// The node.
        node: NodeId,
    },
    /// A client writes.
    Write {
        /// The connection.
        conn: ConnId,
        /// The bytes to write.
        bytes: Bytes,
    },
    /// A client closes a connection, and ignores it from then on.
    Close {
        /// The connection.
        conn: ConnId,
        /// Whether to close gracefully, after all written data was sent. If not, the connection is
        /// reset at once.
        in_order: bool,
    },
    /// A fault begins. [`ScenarioDriver::client_faults`], [`ScenarioDriver::link_faults`] and
    /// [`ScenarioDriver::node_faults`] describe its lasting effects. The engine must inject its other
    /// effects.
    Begin(FaultKind),
    /// A fault ends. The engine restarts a node that the fault had brought down.
    End(FaultKind),
    /// The link between two nodes is reset.
    ResetPeers(NodeId, NodeId),
    /// All faults are over. Every node must be up, and no link may stay dead.
    Heal,
}

/// The scenario driver for an external engine: it runs the clients and the fault schedule.
#[derive(Debug)]
pub struct ScenarioDriver {
    scenario: Scenario,
    context: SimContext,
    clients: SimClients,
    view: ClusterView,
    /// The active faults. A fault that targets a leader is stored with the node that led when it began.
    active: BTreeMap<FaultId, FaultKind>,
    /// The client of each open connection.
    conns: BTreeMap<ConnId, ClientIndex>,
    /// Whether the engine has data under way that the clients cannot see, so that the run must not end yet.
    pub is_engine_busy: bool,
    over: bool,
}

impl ScenarioDriver {
    /// Starts `scenario` at [`Instant::ZERO`]. If `events` is set, every event of the trace is kept.
    ///
    /// # Panics
    /// If the scenario refers to a client or a node that it does not have.
    pub fn new(scenario: Scenario, events: bool) -> Self {
        let mut config = world_config(&scenario);
        config.keep_trace = events;
        let mut context = SimContext::new(&config);
        let mut clients = SimClients::new(&scenario, &mut context);
        context.schedule_faults();
        clients.begin(&mut context);
        let (view, active, conns) = (ClusterView::default(), BTreeMap::new(), BTreeMap::new());
        ScenarioDriver { scenario, context, clients, view, active, conns, is_engine_busy: false, over: false }
    }

    /// Makes this a run that measures performance. Call it before [`ScenarioDriver::advance`].
    pub fn measure(&mut self, environment: &MeasurementEnvironment) {
        self.clients.measure(environment);
    }

    /// Takes the readings of a run that measures performance.
    pub fn take_measurements(&mut self) -> Measurements {
        self.clients.take_measurements(Measurements::default())
    }

    /// The node that last reported to lead each shard.
    pub fn leaders(&self) -> &BTreeMap<ShardId, NodeId> {
        &self.view.leaders
    }

    /// The scenario that is running.
    pub fn scenario(&self) -> &Scenario {
        &self.scenario
    }

    /// Whether the run is over: all faults have ended and the clients are idle, or its time is up.
    pub fn is_over(&self) -> bool {
        self.over
    }

    /// Runs the client timers, scripted steps and faults due by `now`, and adds their commands to `commands`.
    pub fn advance(&mut self, now: Instant, commands: &mut Vec<EngineCommand>) {
        self.context.advance_to(time::to_engine(now));
        self.over |= self.context.core_now() >= self.scenario.phases.end_at();
        while !self.over {
            let due = self.context.poll(|id, _| {
                let kind = self.view.resolve(fault_kind(&self.scenario, id));
                engine_fault(&self.scenario, self.active.entry(id).insert_entry(kind).get())
            });
            let Some(due) = due else { return };
            self.handle(due, commands);
        }
    }

    /// Reports bytes that have arrived on a client's connection.
    pub fn received(&mut self, now: Instant, conn: ConnId, bytes: &[u8], commands: &mut Vec<EngineCommand>) {
        self.context.advance_to(time::to_engine(now));
        self.context.trace("received", &[conn.0], bytes);
        if let Some(client) = self.conns.get(&conn).copied() {
            let transport =
                &mut CommandTransport { context: &mut self.context, conns: &mut self.conns, commands };
            self.clients.on_bytes(transport, client, conn, bytes);
        }
    }

    /// Reports that a client's connection has ended, or could not be opened.
    pub fn ended(&mut self, now: Instant, conn: ConnId, by: ClosedBy, commands: &mut Vec<EngineCommand>) {
        self.context.advance_to(time::to_engine(now));
        self.context.trace("ended", &[conn.0, by as u64], b"");
        if let Some(client) = self.conns.remove(&conn) {
            let transport =
                &mut CommandTransport { context: &mut self.context, conns: &mut self.conns, commands };
            self.clients.on_closed(transport, client, conn, by);
        }
    }

    /// Records an event of a node.
    pub fn record(&mut self, now: Instant, kind: EventKind) {
        self.context.advance_to(time::to_engine(now));
        if let EventKind::Broker { node, event: Event::Leading { shard, .. } } = &kind {
            self.view.leaders.insert(*shard, *node);
        }
        self.context.trace("node", &[], format!("{kind:?}").as_bytes());
        self.context.record(kind);
    }

    /// The effect of the active faults on the network between `client` and its node.
    pub fn client_faults(&self, client: ClientIndex) -> PathFaults {
        self.context.faults().path_faults(client.index())
    }

    /// The effect of the active faults on the network from one node to another.
    pub fn link_faults(&self, from: NodeId, to: NodeId) -> LinkFaults {
        self.context.faults().link_faults(engine_node(&self.scenario, from), engine_node(&self.scenario, to))
    }

    /// The share of the packets from one node to another that is lost now, in percent. The engine applies
    /// it to each connection: see [`sans_io_sim::fault::retransmission_delay`].
    pub fn packet_loss(&self, from: NodeId, to: NodeId) -> u8 {
        self.context.faults().packet_loss(engine_node(&self.scenario, from), engine_node(&self.scenario, to))
    }

    /// The effect of the active faults on a node.
    pub fn node_faults(&self, node: NodeId) -> NodeFaults {
        self.context.faults().node_faults(engine_node(&self.scenario, node))
    }

    /// Whether the disk of a node is full now.
    pub fn is_full(&self, node: NodeId) -> bool {
        self.context.faults().is_full(engine_node(&self.scenario, node))
    }

    /// Ends the run. `crash` is the error message if the program under test failed.
    pub fn finish(mut self, crash: Option<String>) -> RunOutcome {
        self.context.record(EventKind::End { restless: self.clients.unfinished().collect() });
        RunOutcome::from_engine(&self.scenario, self.context.finish(), crash)
    }

    fn handle(&mut self, due: DueEvent<SimEvent>, commands: &mut Vec<EngineCommand>) {
        let transport =
            &mut CommandTransport { context: &mut self.context, conns: &mut self.conns, commands };
        match due {
            DueEvent::Event(SimEvent::Client(event)) => self.clients.handle(transport, &self.scenario, event),
            DueEvent::Event(SimEvent::QuiescenceCheck) => {
                let is_settled = self.view.is_settled(&self.scenario) && !self.is_engine_busy;
                self.over = self.clients.check_quiescence(transport.context, &self.scenario, is_settled);
            }
            DueEvent::Fault(id, FaultPhase::Ended) => {
                let kind = self.active.remove(&id).expect("a fault starts before it ends");
                transport.commands.push(EngineCommand::End(kind.clone()));
                self.clients.on_fault(transport, id, &kind, FaultPhase::Ended);
            }
            DueEvent::Fault(id, phase) => {
                let kind = &self.active[&id];
                if phase == FaultPhase::Started {
                    transport.commands.push(EngineCommand::Begin(kind.clone()));
                    self.clients.on_fault(transport, id, kind, phase);
                }
                transport.commands.extend(kind.resets().map(|(a, b)| EngineCommand::ResetPeers(a, b)));
            }
            DueEvent::Healed => {
                transport.commands.push(EngineCommand::Heal);
                self.clients.on_healed(transport);
            }
            other => unreachable!("{other:?} is scheduled only for simulated nodes"),
        }
    }
}

/// Turns the clients' socket calls into commands ([`EngineCommand`]s) for the program that runs the network.
struct CommandTransport<'a> {
    context: &'a mut SimContext,
    conns: &'a mut BTreeMap<ConnId, ClientIndex>,
    commands: &'a mut Vec<EngineCommand>,
}

impl Transport for CommandTransport<'_> {
    fn context(&mut self) -> &mut SimContext {
        self.context
    }

    fn open(&mut self, conn: ConnId, client: ClientIndex, node: NodeId) {
        self.conns.insert(conn, client);
        self.commands.push(EngineCommand::Open { conn, client, node });
    }

    fn write(&mut self, conn: ConnId, bytes: Bytes) {
        self.commands.push(EngineCommand::Write { conn, bytes });
    }

    fn close(&mut self, conn: ConnId, orderly: bool) {
        self.conns.remove(&conn);
        self.commands.push(EngineCommand::Close { conn, in_order: orderly });
    }
}
