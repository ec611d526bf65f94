//! The state of a running scenario, shared by the engine and the client connections on one thread.

use super::emulation::EmulationSettings;
use broker_core::ids::{ConnId, NodeId};
use broker_core::time::{Duration, Instant};
use bytes::Bytes;
use sim::RunOutcome;
use sim::history::{ClientIndex, ClosedBy, DownReason, EventKind};
use sim::scenario::{FaultKind, Scenario};
use sim::scenario_driver::{EngineCommand, LinkFaults, NodeFaults, PathFaults, ScenarioDriver};
use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::future::poll_fn;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};

/// How often a connection checks whether the outage of its link has ended.
const OUTAGE_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// A running scenario, shared between tasks.
pub(super) type SharedRunContext = Rc<RunContext>;

/// A running scenario.
pub(super) struct RunContext {
    now: Box<dyn Fn() -> Instant>,
    state: RefCell<RunState>,
}

struct RunState {
    driver: ScenarioDriver,
    commands: Vec<EngineCommand>,
    /// The clients' open and pending connections.
    connections: BTreeMap<ConnId, ClientConnection>,
    /// For each client, the connections that it has yet to open, and the waker of the task that
    /// opens them.
    pending_connects: BTreeMap<ClientIndex, (VecDeque<(ConnId, NodeId)>, Waker)>,
    /// Fault actions that the engine has yet to apply to the nodes and their peer links.
    engine_commands: VecDeque<EngineCommand>,
    /// How often each node went down.
    down_count: BTreeMap<NodeId, u64>,
    /// Changes each packet between its client and the network.
    rewrite: Box<dyn Fn(Bytes) -> Bytes>,
    /// Present in a measured run.
    emulation: Option<EmulationSettings>,
}

/// A client connection, as its task sees it.
#[derive(Debug)]
struct ClientConnection {
    client: ClientIndex,
    /// The sites at its ends, if their link is in [`EmulationSettings::unrelayed`].
    sites: Option<(usize, usize)>,
    node: NodeId,
    /// Whether the connection was opened to a node without power, which therefore never learns of it.
    is_unanswered: bool,
    /// How often the node had gone down when the connection was opened.
    down_count: u64,
    outbox: VecDeque<(Instant, Bytes)>,
    state: ConnectionState,
    waker: Waker,
    wake_at: Option<Instant>,
}

/// The action that a connection's task must take.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ConnectionState {
    /// Transfer bytes in both directions.
    Open,
    /// Half-open: transfer nothing, and notify neither side.
    HalfOpen,
    /// Reset the connection and notify its client.
    Broken,
    /// Close the connection on behalf of its client.
    Closing {
        /// Flush the outbox first.
        in_order: bool,
    },
}

/// The current state of a connection and of the network that carries it.
#[derive(Clone, Copy, Debug)]
pub(super) struct ConnectionView {
    pub(super) state: ConnectionState,
    pub(super) faults: PathFaults,
}

impl RunContext {
    /// Starts `scenario`. `now` returns the time that has passed since the start.
    pub(super) fn new(
        scenario: Scenario,
        events: bool,
        now: impl Fn() -> Instant + 'static,
    ) -> SharedRunContext {
        let state = RunState {
            driver: ScenarioDriver::new(scenario, events),
            commands: Vec::new(),
            connections: BTreeMap::new(),
            pending_connects: BTreeMap::new(),
            engine_commands: VecDeque::new(),
            down_count: BTreeMap::new(),
            rewrite: Box::new(|packet| packet),
            emulation: None,
        };
        Rc::new(RunContext { now: Box::new(now), state: RefCell::new(state) })
    }

    /// Passes each packet of a client through `rewrite`. The history keeps the original.
    #[cfg(not(madsim))]
    pub(super) fn rewrite_packets(&self, rewrite: Box<dyn Fn(Bytes) -> Bytes>) {
        self.state.borrow_mut().rewrite = rewrite;
    }

    /// Makes this a measured run.
    #[cfg(not(madsim))]
    pub(super) fn measure(
        &self,
        environment: &sim::measure::MeasurementEnvironment,
        emulation: EmulationSettings,
    ) {
        let state = &mut *self.state.borrow_mut();
        state.driver.measure(environment);
        state.emulation = Some(emulation);
    }

    /// Like [`RunContext::finish`], and returns the readings too. Only a measured run has any.
    #[cfg(not(madsim))]
    pub(super) fn finish_measured(
        run_context: SharedRunContext,
        crash: Option<String>,
    ) -> super::measurement::MeasuredRun {
        let measurements = run_context.state.borrow_mut().driver.take_measurements();
        (RunContext::finish(run_context, crash), measurements)
    }

    /// See [`ScenarioDriver::is_engine_busy`].
    #[cfg(not(madsim))]
    pub(super) fn set_busy(&self, is_busy: bool) {
        self.state.borrow_mut().driver.is_engine_busy = is_busy;
    }

    /// Whether these nodes have last reported to lead these shards.
    #[cfg(not(madsim))]
    pub(super) fn has_leaders(&self, leaders: &BTreeMap<broker_core::ids::ShardId, NodeId>) -> bool {
        self.state.borrow().driver.leaders() == leaders
    }

    /// The current time of the run.
    pub(super) fn now(&self) -> Instant {
        (self.now)()
    }

    /// Executes the steps and faults that are due. Returns true when the run is over.
    pub(super) fn advance(&self) -> bool {
        let now = self.now();
        let state = &mut *self.state.borrow_mut();
        state.driver.advance(now, &mut state.commands);
        state.dispatch_commands(now);
        for connection in state.connections.values_mut() {
            if connection.wake_at.take_if(|at| *at <= now).is_some() {
                connection.waker.wake_by_ref();
            }
        }
        state.driver.is_over()
    }

    /// All clients.
    #[cfg(madsim)]
    pub(super) fn clients(&self) -> impl Iterator<Item = ClientIndex> + use<> {
        (0..).map(ClientIndex).take(self.state.borrow().driver.scenario().clients.len())
    }

    /// Takes the next fault action that the engine must apply.
    pub(super) fn next_command(&self) -> Option<EngineCommand> {
        self.state.borrow_mut().engine_commands.pop_front()
    }

    /// Appends a node's event to the history.
    pub(super) fn record(&self, kind: EventKind) {
        let now = self.now();
        let state = &mut *self.state.borrow_mut();
        if state.driver.is_over() {
            return;
        }
        match &kind {
            EventKind::NodeDown { node, .. } => *state.down_count.entry(*node).or_default() += 1,
            EventKind::NodeUp { node } => state.reset_stale_connections(*node),
            _ => {}
        }
        state.driver.record(now, kind);
    }

    /// Records that a node went down.
    pub(super) fn node_down(&self, node: NodeId, why: DownReason) {
        self.record(EventKind::NodeDown { node, why });
    }

    /// The current state of the network from one node to another.
    pub(super) fn link_faults(&self, from: NodeId, to: NodeId) -> LinkFaults {
        let state = self.state.borrow();
        // The faults between nodes do not affect the bridges between clusters.
        let cluster = |node| state.driver.scenario().site_of(node);
        let is_bridge = state.emulation.is_some() && cluster(from) != cluster(to);
        let faults = if is_bridge { LinkFaults::default() } else { state.driver.link_faults(from, to) };
        state.emulation.as_ref().map_or(faults, |emulation| emulation.link(from, to, faults))
    }

    /// The share of the packets from one node to another that is currently lost, in percent.
    #[cfg(not(madsim))]
    pub(super) fn packet_loss(&self, from: NodeId, to: NodeId) -> u8 {
        self.state.borrow().driver.packet_loss(from, to)
    }

    /// The faults that currently affect a node.
    pub(super) fn node_faults(&self, node: NodeId) -> NodeFaults {
        self.state.borrow().driver.node_faults(node)
    }

    /// Whether the disk of a node is currently full.
    pub(super) fn is_full(&self, node: NodeId) -> bool {
        self.state.borrow().driver.is_full(node)
    }

    /// Ends the run. No task may still hold the context.
    pub(super) fn finish(run_context: SharedRunContext, crash: Option<String>) -> RunOutcome {
        let run_context = Rc::into_inner(run_context).expect("all tasks are gone");
        run_context.state.into_inner().driver.finish(crash)
    }

    /// Waits for the next connection that `client` must open. Returns the connection and its node.
    pub(super) async fn next_connect(&self, client: ClientIndex) -> (ConnId, NodeId) {
        poll_fn(|context| {
            let mut state = self.state.borrow_mut();
            let (pending_connects, waker) = state
                .pending_connects
                .entry(client)
                .or_insert_with(|| (VecDeque::new(), Waker::noop().clone()));
            match pending_connects.pop_front() {
                Some(request) => Poll::Ready(request),
                None => {
                    waker.clone_from(context.waker());
                    Poll::Pending
                }
            }
        })
        .await
    }

    /// Returns the connection's state, and registers its task to be woken on a change and at `wake_at`.
    pub(super) fn watch(
        &self,
        conn: ConnId,
        wake_at: Option<Instant>,
        context: &Context<'_>,
    ) -> ConnectionView {
        let state = &mut *self.state.borrow_mut();
        let connection = state.connections.get_mut(&conn).expect("a connection exists until its task ends");
        connection.waker.clone_from(context.waker());
        connection.wake_at = wake_at;
        let mut faults = state.driver.client_faults(connection.client);
        faults.extra += state.emulation.as_ref().map_or(Duration::ZERO, |it| it.client_delay);
        let link =
            state.emulation.as_ref().zip(connection.sites).and_then(|(it, sites)| it.unrelayed.link(sites));
        if link.is_some_and(|link| link.is_down(self.now())) {
            (faults.stalled_to_server, faults.stalled_to_client, faults.black_hole) = (true, true, true);
            connection.wake_at = Some(self.now() + OUTAGE_POLL_INTERVAL);
        }
        ConnectionView { state: connection.state, faults }
    }

    /// The next bytes that a connection must send, at most `bytes_max` of them. Latency holds all
    /// bytes back by `extra`.
    pub(super) fn to_send(&self, conn: ConnId, extra: Duration, bytes_max: usize) -> PendingBytes {
        let now = self.now();
        let state = self.state.borrow();
        match state.connections[&conn].outbox.front() {
            None => PendingBytes::Nothing,
            Some((at, _)) if *at + extra > now => PendingBytes::Later(*at + extra),
            Some((_, bytes)) => PendingBytes::Now(bytes.slice(..bytes.len().min(bytes_max))),
        }
    }

    /// Removes bytes from a connection's outbox that the network has accepted.
    pub(super) fn sent(&self, conn: ConnId, bytes: usize) {
        let mut state = self.state.borrow_mut();
        let outbox =
            &mut state.connections.get_mut(&conn).expect("a connection exists until its task ends").outbox;
        let (_, first) = outbox.front_mut().expect("`to_send` returned these bytes");
        let _ = first.split_to(bytes);
        if first.is_empty() {
            outbox.pop_front();
        }
    }

    /// Hands bytes that a connection received to its client.
    pub(super) fn received(&self, conn: ConnId, bytes: &[u8]) {
        let now = self.now();
        let state = &mut *self.state.borrow_mut();
        state.driver.received(now, conn, bytes, &mut state.commands);
        state.dispatch_commands(now);
    }

    /// Removes a connection whose task is ending. `by` is the closer that the network reported, or `None` if
    /// the client closed the connection; otherwise the client is notified.
    pub(super) fn ended(&self, conn: ConnId, by: Option<ClosedBy>) {
        let now = self.now();
        let state = &mut *self.state.borrow_mut();
        let connection = state.connections.remove(&conn).expect("a connection exists until its task ends");
        // Connections closed by the teardown after the run are not part of the history.
        let Some(by) = by.filter(|_| !state.driver.is_over()) else { return };
        // When a process is killed, the operating system closes its connections in order. This is
        // not the broker's decision, so report the network as the closer.
        let node_went_down = state.down_count_of(connection.node) != connection.down_count;
        let by = if node_went_down { ClosedBy::Network } else { by };
        state.driver.ended(now, conn, by, &mut state.commands);
        state.dispatch_commands(now);
    }
}

/// The next bytes in a connection's outbox.
pub(super) enum PendingBytes {
    Nothing,
    Later(Instant),
    Now(Bytes),
}

impl RunState {
    /// Dispatches each pending action of the scenario to the connection, the client or the engine that it
    /// concerns.
    fn dispatch_commands(&mut self, now: Instant) {
        let mut commands = std::mem::take(&mut self.commands);
        for command in commands.drain(..) {
            match command {
                EngineCommand::Open { conn, client, node } => self.open(now, conn, client, node),
                EngineCommand::Write { conn, bytes } => {
                    let bytes = (self.rewrite)(bytes);
                    self.update(conn, |connection| connection.outbox.push_back((now, bytes)));
                }
                EngineCommand::Close { conn, in_order } => {
                    // A half-open connection stays half-open: the peer does not see the close either.
                    self.update(conn, |connection| {
                        if connection.state != ConnectionState::HalfOpen {
                            connection.state = ConnectionState::Closing { in_order };
                        }
                    });
                }
                EngineCommand::Begin(FaultKind::Reset { client }) => {
                    self.set_state_of_client(client, ConnectionState::Broken);
                }
                EngineCommand::Begin(FaultKind::HalfOpen { client }) => {
                    self.set_state_of_client(client, ConnectionState::HalfOpen);
                }
                EngineCommand::Begin(kind) | EngineCommand::End(kind) if kind.client().is_some() => {
                    for connection in self
                        .connections
                        .values()
                        .filter(|connection| Some(connection.client) == kind.client())
                    {
                        connection.waker.wake_by_ref();
                    }
                }
                EngineCommand::Begin(
                    FaultKind::PowerLoss { node }
                    | FaultKind::PermanentFailure { node }
                    | FaultKind::Replace { old: node, lost: true, .. },
                ) => {
                    self.power_off(node);
                    self.engine_commands.push_back(command);
                }
                EngineCommand::End(FaultKind::PowerLoss { node }) => {
                    self.power_on(node);
                    self.engine_commands.push_back(command);
                }
                EngineCommand::Heal => {
                    let is_half_open =
                        |connection: &&mut ClientConnection| connection.state == ConnectionState::HalfOpen;
                    self.connections
                        .values_mut()
                        .filter(is_half_open)
                        .for_each(|connection| connection.set_state(ConnectionState::Broken));
                    self.engine_commands.push_back(command);
                }
                EngineCommand::Begin(_) | EngineCommand::End(_) | EngineCommand::ResetPeers(..) => {
                    self.engine_commands.push_back(command);
                }
            }
        }
        self.commands = commands;
    }

    /// In a measured run, makes the connections of `node` half-open.
    fn power_off(&mut self, node: NodeId) {
        let Some(emulation) = &mut self.emulation else { return };
        emulation.silent.insert(node);
        let open =
            self.connections.values_mut().filter(|it| it.node == node && it.state == ConnectionState::Open);
        open.for_each(|connection| connection.set_state(ConnectionState::HalfOpen));
    }

    /// Ends the silence of `node`, whose host now resets its former connections.
    fn power_on(&mut self, node: NodeId) {
        if self.emulation.as_mut().is_some_and(|emulation| emulation.silent.remove(&node)) {
            let former = self.connections.values_mut().filter(|it| it.node == node && !it.is_unanswered);
            former.for_each(|connection| connection.set_state(ConnectionState::Broken));
        }
    }

    fn down_count_of(&self, node: NodeId) -> u64 {
        self.down_count.get(&node).copied().unwrap_or(0)
    }

    /// Breaks a restarted node's earlier connections, which the node no longer knows. Over real
    /// TCP, a client learns of this when it retransmits. Simulated networks never retransmit.
    fn reset_stale_connections(&mut self, node: NodeId) {
        let down_count = self.down_count_of(node);
        let stale = self
            .connections
            .values_mut()
            .filter(|connection| connection.node == node && connection.down_count != down_count);
        stale
            .filter(|connection| connection.state == ConnectionState::Open)
            .for_each(|connection| connection.set_state(ConnectionState::Broken));
    }

    fn open(&mut self, now: Instant, conn: ConnId, client: ClientIndex, node: NodeId) {
        let sites =
            self.emulation.as_ref().and_then(|it| it.unrelayed.crossing(client, node.0 as usize - 1, now));
        let is_unanswered = self.emulation.as_ref().is_some_and(|it| it.silent.contains(&node));
        let connection = ClientConnection {
            client,
            sites,
            node,
            is_unanswered,
            down_count: self.down_count_of(node),
            outbox: VecDeque::new(),
            state: if is_unanswered { ConnectionState::HalfOpen } else { ConnectionState::Open },
            waker: Waker::noop().clone(),
            wake_at: None,
        };
        self.connections.insert(conn, connection);
        let (pending_connects, waker) =
            self.pending_connects.entry(client).or_insert_with(|| (VecDeque::new(), Waker::noop().clone()));
        pending_connects.push_back((conn, node));
        waker.wake_by_ref();
    }

    /// Changes a connection and wakes its task, unless the task has already ended.
    fn update(&mut self, conn: ConnId, change: impl FnOnce(&mut ClientConnection)) {
        if let Some(connection) = self.connections.get_mut(&conn) {
            change(connection);
            connection.waker.wake_by_ref();
        }
    }

    fn set_state_of_client(&mut self, client: ClientIndex, state: ConnectionState) {
        let open = |connection: &&mut ClientConnection| {
            connection.client == client && connection.state == ConnectionState::Open
        };
        self.connections.values_mut().filter(open).for_each(|connection| connection.set_state(state));
    }
}

impl ClientConnection {
    fn set_state(&mut self, state: ConnectionState) {
        self.state = state;
        self.waker.wake_by_ref();
    }
}

#[cfg(all(test, not(madsim)))]
mod tests {
    use super::{
        ConnId, ConnectionState, Context, EmulationSettings, FaultKind, Instant, NodeId, Rc, RunContext,
        Scenario, Waker,
    };
    use sim::history::Version;
    use sim::measure::MeasurementEnvironment;
    use sim::scenario::ClientSpec;
    use std::cell::Cell;

    #[test]
    fn a_node_without_power_is_silent_in_a_measured_run() {
        let mut scenario = Scenario::cluster("power", 0, 2, 1, 1);
        scenario.client(ClientSpec::clean("sensor", Version::V5));
        scenario.fault(100, 200, FaultKind::PowerLoss { node: NodeId(1) });
        let now_ms = Rc::new(Cell::new(0));
        let clock = now_ms.clone();
        let run = RunContext::new(scenario, false, move || Instant::from_millis(clock.get()));
        run.measure(&MeasurementEnvironment::default(), EmulationSettings::default());
        let states = [50, 150, 250].map(|ms| {
            now_ms.set(ms);
            run.advance();
            let connection = run.watch(ConnId(1), None, &Context::from_waker(Waker::noop()));
            (connection.state, run.link_faults(NodeId(1), NodeId(2)).blocked)
        });
        assert_eq!(
            states,
            [
                (ConnectionState::Open, false),
                (ConnectionState::HalfOpen, true),
                (ConnectionState::Broken, false)
            ]
        );
    }
}
