//! Runs a scenario on nodes and a network outside the simulator. They are real, or belong to
//! another simulator.
//!
//! The clients, the script, the times of the faults and the history are the same as in the
//! simulator. Therefore, the checkers are the same too. The program that runs the nodes is called
//! an *engine*. It reports what arrives on its clients' connections, and what happens to its nodes.
//! It carries out the [`Cue`]s.
//!
//! ```text
//!               advance, received, ended, record
//!   engine ─────────────────────────────────────────► Conductor ──► History
//!     ▲                                                  │
//!     └────────────── Cue: open, write, close, faults ◄──┘
//! ```

use crate::active::Active;
use crate::client::{Ask, Client, Desk};
use crate::crowd::Crowd;
use crate::history::{ClientNo, Closer, FaultId, What};
pub use crate::link::Weather;
use crate::moment;
pub use crate::node::Ground;
pub use crate::packet_loss::retransmission_delay;
use crate::run::Outcome;
use crate::scenario::{FaultKind, Scenario};
use crate::stage::{Happening, Stage};
use broker_core::event::Event;
use broker_core::ids::{ConnId, NodeId};
use broker_core::time::Instant;
use bytes::Bytes;
pub use sans_io_sim::parts::link::PeerWeather;
use sans_io_sim::parts::trace::Trace;
use std::collections::BTreeMap;

/// An instruction to the engine.
#[derive(Clone, Debug)]
pub enum Cue {
    /// A client opens a connection.
    Open {
        /// The connection.
        conn: ConnId,
        /// The client.
        client: ClientNo,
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
        /// Whether to close only after everything written was sent. If not, the connection is reset
        /// at once.
        in_order: bool,
    },
    /// A fault begins. [`Conductor::weather`], [`Conductor::peer_weather`] and
    /// [`Conductor::ground`] describe its lasting effects. The engine must carry out the rest.
    Begin(FaultKind),
    /// A fault ends. The engine starts a node that the fault had brought down.
    End(FaultKind),
    /// The link between two nodes is reset.
    ResetPeers(NodeId, NodeId),
    /// All faults are over. Every node must be up, and no link may stay dead.
    Heal,
}

/// Conducts a scenario.
#[derive(Debug)]
pub struct Conductor {
    scenario: Scenario,
    stage: Stage,
    crowd: Crowd,
    active: Active,
    /// The client of each connection.
    conns: BTreeMap<ConnId, ClientNo>,
    healed: bool,
    over: bool,
    asks: Vec<Ask>,
}

impl Conductor {
    /// Begins `scenario` at [`Instant::ZERO`]. With `events`, the events of the trace are kept.
    ///
    /// # Panics
    /// If the scenario refers to a client that it does not have.
    pub fn new(scenario: Scenario, events: bool) -> Self {
        let mut stage = Stage::new(Trace::new(events));
        let mut crowd = Crowd::new(&scenario, &mut stage);
        stage.schedule_faults(&scenario);
        for number in crowd.numbers() {
            crowd.plan_timer(&mut stage, number);
        }
        Conductor {
            active: Active::new(&scenario),
            scenario,
            stage,
            crowd,
            conns: BTreeMap::new(),
            healed: false,
            over: false,
            asks: Vec::new(),
        }
    }

    /// The scenario.
    pub fn scenario(&self) -> &Scenario {
        &self.scenario
    }

    /// When [`Conductor::advance`] has something to do next.
    pub fn next_at(&self) -> Option<Instant> {
        self.stage.agenda.next_at().map(moment::of_core)
    }

    /// Whether the run is over: all clients are at rest after the heal, or the time is up.
    pub fn is_over(&self) -> bool {
        self.over
    }

    /// Does all that is due by `now`.
    pub fn advance(&mut self, now: Instant, cues: &mut Vec<Cue>) {
        self.stage.pass(now);
        self.over |= self.stage.now() >= self.scenario.phases.end_at();
        while !self.over {
            let Some(happening) = self.stage.agenda.take_due() else { return };
            self.happen(happening, cues);
        }
    }

    /// Bytes arrived on a client's connection.
    pub fn received(&mut self, now: Instant, conn: ConnId, bytes: &[u8], cues: &mut Vec<Cue>) {
        self.stage.pass(now);
        self.stage.note("received", &[conn.0], bytes);
        if let Some(client) = self.conns.get(&conn).copied() {
            self.with_client(client, cues, |client, desk| client.on_bytes(desk, conn, bytes));
        }
    }

    /// A client's connection ended, or could not be opened.
    pub fn ended(&mut self, now: Instant, conn: ConnId, by: Closer, cues: &mut Vec<Cue>) {
        self.stage.pass(now);
        self.stage.note("ended", &[conn.0, by as u64], b"");
        if let Some(client) = self.conns.remove(&conn) {
            self.with_client(client, cues, |client, desk| client.on_end(desk, conn, by));
        }
    }

    /// Something happened to a node.
    pub fn record(&mut self, now: Instant, what: What) {
        self.stage.pass(now);
        if let What::Broker { node, event: Event::Leading { shard, .. } } = &what {
            self.stage.leaders.insert(*shard, *node);
        }
        self.stage.note("node", &[], format!("{what:?}").as_bytes());
        self.stage.record(what);
    }

    /// The present state of the network between `client` and its node.
    pub fn weather(&self, client: ClientNo) -> Weather {
        self.active.weather(client)
    }

    /// The present state of the network from one node to another.
    pub fn peer_weather(&self, from: NodeId, to: NodeId) -> PeerWeather {
        self.active.peer_weather(from, to)
    }

    /// The share of the packets from one node to another that is lost now, in percent. The engine
    /// applies it to each connection: see [`retransmission_delay`].
    pub fn packet_loss(&self, from: NodeId, to: NodeId) -> u8 {
        self.active.packet_loss(from, to)
    }

    /// The present effect of the active faults on a node.
    pub fn ground(&self, node: NodeId) -> Ground {
        self.active.ground(node)
    }

    /// Whether the disk of a node is full now.
    pub fn is_full(&self, node: NodeId) -> bool {
        self.active.is_full(node)
    }

    /// Ends the run. `crash` is the error message if the program under test broke off.
    pub fn finish(mut self, crash: Option<String>) -> Outcome {
        let restless = self.crowd.restless().collect();
        self.stage.record(What::End { restless });
        Outcome::of(self.stage, crash)
    }

    fn happen(&mut self, happening: Happening, cues: &mut Vec<Cue>) {
        match happening {
            Happening::ClientTimer(client) => {
                self.crowd.timer_fired(client, self.stage.now());
                self.with_client(client, cues, |client, desk| client.on_time(desk));
            }
            Happening::Step(step) => {
                let step = self.scenario.steps.iter().find(|one| one.id == step).filter(|_| !self.healed);
                if let Some(step) = step.cloned() {
                    self.with_client(step.client, cues, |client, desk| {
                        client.act(desk, step.id, &step.action);
                    });
                }
            }
            Happening::FaultStart(fault) => self.fault_start(fault, cues),
            Happening::FaultEnd(fault) => self.fault_end(fault, cues),
            Happening::Flap(fault) => self.flap(fault, cues),
            Happening::Heal => self.heal(cues),
            Happening::RestCheck if self.crowd.has_come_to_rest(&self.stage, &self.scenario) => {
                self.over = true;
            }
            Happening::RestCheck => self.stage.plan_rest_check(),
            other => unreachable!("{other:?} is the simulator's own"),
        }
    }

    fn with_client(
        &mut self,
        number: ClientNo,
        cues: &mut Vec<Cue>,
        action: impl FnOnce(&mut Client, &mut Desk<'_>),
    ) {
        let mut asks = std::mem::take(&mut self.asks);
        self.crowd.with(&mut self.stage, number, &mut asks, action);
        for ask in asks.drain(..) {
            match ask {
                Ask::Open(conn) => {
                    self.conns.insert(conn, number);
                    cues.push(Cue::Open { conn, client: number, node: self.crowd.node_of(number) });
                }
                Ask::Write(conn, bytes) => cues.push(Cue::Write { conn, bytes }),
                Ask::Close(conn, in_order) => {
                    self.conns.remove(&conn);
                    cues.push(Cue::Close { conn, in_order });
                }
                Ask::Reached(step, milestone) => self.crowd.reached(&mut self.stage, step, milestone),
                Ask::Received(count) => self.crowd.received(&mut self.stage, number, count),
            }
        }
        self.asks = asks;
        self.crowd.plan_timer(&mut self.stage, number);
    }

    fn fault_start(&mut self, id: FaultId, cues: &mut Vec<Cue>) {
        let begun = (!self.healed).then(|| self.active.begin(&mut self.stage, &self.scenario, id));
        let Some(kind) = begun.flatten() else { return };
        self.apply(&kind);
        cues.push(Cue::Begin(kind.clone()));
        if let FaultKind::ClientCrash { client } = kind {
            self.with_client(client, cues, |client, desk| client.crash(desk));
        }
        cues.extend(kind.resets().map(|(a, b)| Cue::ResetPeers(a, b)));
    }

    fn fault_end(&mut self, id: FaultId, cues: &mut Vec<Cue>) {
        let Some(kind) = self.active.end(&mut self.stage, id) else {
            return;
        };
        self.apply(&kind);
        let client = kind.client().filter(|client| !self.active.keeps_down(*client));
        cues.push(Cue::End(kind));
        if let Some(client) = client {
            self.with_client(client, cues, |client, desk| client.restart(desk));
        }
    }

    /// A flapping link is cut or restored.
    fn flap(&mut self, id: FaultId, cues: &mut Vec<Cue>) {
        let kind = self.active.get(id).cloned();
        if self.active.flap(&mut self.stage, id) == Some(true) {
            cues.extend(kind.and_then(|kind| kind.resets()).map(|(a, b)| Cue::ResetPeers(a, b)));
        }
    }

    /// Updates the effect of the active faults on a client.
    fn apply(&mut self, kind: &FaultKind) {
        if let Some(client) = kind.client() {
            self.crowd.set_mood(client, self.active.mood(client));
            self.crowd.plan_timer(&mut self.stage, client);
        }
    }

    fn heal(&mut self, cues: &mut Vec<Cue>) {
        self.healed = true;
        for fault in self.active.names() {
            self.fault_end(fault, cues);
        }
        self.stage.heal();
        cues.push(Cue::Heal);
        for number in self.crowd.numbers() {
            let keeper = self.crowd.keeper(number) == number;
            self.with_client(number, cues, |client, desk| {
                client.restart(desk);
                client.heal(desk, keeper);
            });
        }
        self.stage.watch_for_rest();
    }
}
