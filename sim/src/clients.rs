//! All clients of a run, with their session stores, their script and their faults. The simulator and
//! the external engines share this code.

use crate::client::{ClientCommand, ClientContext, ClientFaults, ClientTraffic, SessionStore, SimClient};
use crate::context::{BrokerTimeScheduler, ClientEvent, SimContext, SimEvent};
use crate::history::{ClientIndex, ClosedBy};
use crate::measure::{MeasurementEnvironment, Measurements};
use crate::scenario::{ClientSpec, FaultKind, PublishSpec, Scenario, ScriptStep};
use crate::script::ScriptScheduler;
use broker_core::ids::{ConnId, NodeId};
use broker_core::time::{Duration, Instant};
use bytes::Bytes;
use sans_io_sim::fault::FaultId;
use sans_io_sim::world::FaultPhase;
use std::collections::{BTreeMap, BTreeSet};

/// A run is quiescent when its clients have exchanged nothing but pings for this long.
const QUIET_TIME: Duration = Duration::from_millis(1_500);
/// How long clients must exchange nothing but pings before a cluster's run counts as quiescent. It allows
/// time for the nodes to reconnect and elect leaders.
const QUIET_TIME_OF_CLUSTER: Duration = Duration::from_secs(5);
const QUIESCENCE_CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// The network that carries the clients' connections.
pub(crate) trait Transport {
    fn context(&mut self) -> &mut SimContext;
    fn open(&mut self, conn: ConnId, client: ClientIndex, node: NodeId);
    fn write(&mut self, conn: ConnId, bytes: Bytes);
    fn close(&mut self, conn: ConnId, orderly: bool);
}

#[derive(Debug)]
pub(crate) struct SimClients {
    clients: Vec<SimClient>,
    /// The time of each client's earliest scheduled timer.
    timers: Vec<Option<Instant>>,
    stores: Vec<SessionStore>,
    /// The index of each client's store. Clients with the same client identifier share a store.
    store_of: Vec<usize>,
    /// The clients that use each store.
    users: Vec<Vec<ClientIndex>>,
    /// The active faults of each client.
    faults: Vec<BTreeMap<FaultId, FaultKind>>,
    script: ScriptScheduler,
    traffic: ClientTraffic,
    /// See [`MeasurementEnvironment::closed_loop`].
    closed_loop: BTreeMap<ClientIndex, (ClientIndex, PublishSpec)>,
    /// A reusable buffer for the commands that a client emits. It is empty between calls.
    commands: Vec<ClientCommand>,
}

impl SimClients {
    /// Creates the clients, and schedules the timed steps of the script.
    pub(crate) fn new(scenario: &Scenario, context: &mut SimContext) -> Self {
        let count = scenario.clients.len();
        let numbers = (0..count).map(|index| ClientIndex(index as u32));
        let other_user_clients = scenario.other_user_clients();
        let store_of = assign_stores(scenario, &other_user_clients);
        let mut users = vec![Vec::new(); count];
        numbers.clone().for_each(|number| users[store_of[number.index()]].push(number));
        SimClients {
            clients: numbers
                .map(|number| SimClient::new(scenario, number, other_user_clients.contains(&number)))
                .collect(),
            timers: vec![None; count],
            stores: store_of.iter().map(|_| SessionStore::default()).collect(),
            store_of,
            users,
            faults: vec![BTreeMap::new(); count],
            script: ScriptScheduler::begin(scenario, context),
            traffic: ClientTraffic::default(),
            closed_loop: BTreeMap::new(),
            commands: Vec::new(),
        }
    }

    /// Prepares a run that measures performance.
    pub(crate) fn measure(&mut self, environment: &MeasurementEnvironment) {
        self.traffic.readings = Some(Vec::new());
        self.closed_loop.clone_from(&environment.closed_loop);
        for (number, library) in &environment.libraries {
            self.clients[number.index()].library = Some(*library);
            self.stores[self.store_of[number.index()]].abandoned =
                library.resends_without_session.then(Vec::new);
        }
    }

    /// Adds the readings to `measurements`.
    pub(crate) fn take_measurements(&mut self, measurements: Measurements) -> Measurements {
        Measurements { readings: self.traffic.readings.take().unwrap_or_default(), ..measurements }
    }

    /// Schedules the first timer of each client.
    pub(crate) fn begin(&mut self, context: &mut SimContext) {
        self.numbers().for_each(|number| self.schedule_timer(context, number));
    }

    /// Whether a client has opened `conn`.
    pub(crate) fn has_opened(&self, conn: ConnId) -> bool {
        (1..=self.traffic.connections).contains(&conn.0)
    }

    /// Counts a connection that a bridge has opened. Bridges and clients share the connection numbers.
    pub(crate) fn on_bridge_dialled(&mut self, now: Instant) {
        self.traffic.connections += 1;
        self.traffic.last_packet_at = now;
    }

    /// Whether the clients have exchanged nothing but pings since `since`.
    pub(crate) fn is_silent_since(&self, since: Instant) -> bool {
        self.traffic.last_packet_at < since
    }

    /// The session store of each client.
    pub(crate) fn stores(&self) -> &[SessionStore] {
        &self.stores
    }

    /// Replaces the first `stores.len()` session stores with those of an earlier run, to continue its
    /// sessions.
    pub(crate) fn adopt(&mut self, stores: Vec<SessionStore>) {
        self.stores.splice(..stores.len(), stores);
    }

    pub(crate) fn reseed(&mut self, seed: u64) {
        self.clients.iter_mut().for_each(|client| client.reseed(seed));
    }

    pub(crate) fn handle(&mut self, transport: &mut impl Transport, scenario: &Scenario, event: ClientEvent) {
        match event {
            ClientEvent::Timer(number) => {
                let now = transport.context().core_now();
                self.timers[number.index()].take_if(|scheduled| *scheduled <= now);
                self.drive(transport, number, SimClient::on_time);
            }
            ClientEvent::Step(id) => {
                if let Some(step) = ScriptScheduler::step(scenario, id) {
                    self.perform(transport, step);
                }
            }
        }
    }

    /// Performs `step`, unless the safety phase is over.
    pub(crate) fn perform(&mut self, transport: &mut impl Transport, step: &ScriptStep) {
        if !transport.context().is_healed() {
            self.drive(transport, step.client, |client, cx| client.act(cx, step.id, &step.action));
        }
    }

    pub(crate) fn on_bytes(
        &mut self,
        transport: &mut impl Transport,
        number: ClientIndex,
        conn: ConnId,
        bytes: &[u8],
    ) {
        self.drive(transport, number, |client, cx| client.on_bytes(cx, conn, bytes));
    }

    pub(crate) fn on_closed(
        &mut self,
        transport: &mut impl Transport,
        number: ClientIndex,
        conn: ConnId,
        by: ClosedBy,
    ) {
        self.drive(transport, number, |client, cx| client.on_end(cx, conn, by));
    }

    /// Tells the client that a fault targets, if any, that the fault has started or ended.
    pub(crate) fn on_fault(
        &mut self,
        transport: &mut impl Transport,
        id: FaultId,
        kind: &FaultKind,
        phase: FaultPhase,
    ) {
        let Some(number) = kind.client() else { return };
        let (active, has_started) = (&mut self.faults[number.index()], phase == FaultPhase::Started);
        match has_started {
            true => active.insert(id, kind.clone()),
            false => active.remove(&id),
        };
        let is_crash = |kind: &FaultKind| matches!(kind, FaultKind::ClientCrash { .. });
        let stays_down = active.values().any(is_crash);
        self.clients[number.index()].set_faults(ClientFaults::combine(active.values()));
        self.schedule_timer(transport.context(), number);
        if has_started && is_crash(kind) {
            self.drive(transport, number, SimClient::crash);
        } else if !has_started && !stays_down {
            self.drive(transport, number, SimClient::restart);
        }
    }

    /// Called when all faults end. Restarts crashed clients, lets one client of each session connect, and
    /// starts the periodic check of whether the run can end.
    pub(crate) fn on_healed(&mut self, transport: &mut impl Transport) {
        for number in self.numbers() {
            let keeps_session = self.session_keeper(number) == number;
            self.drive(transport, number, |client, cx| {
                client.restart(cx);
                client.heal(cx, keeps_session);
            });
        }
        let context = transport.context();
        self.traffic.last_packet_at = context.core_now();
        context.schedule_in(QUIESCENCE_CHECK_INTERVAL, SimEvent::QuiescenceCheck);
    }

    /// Returns whether the run can end: the clients are quiet and have finished their work, and the
    /// cluster has settled. Otherwise schedules the next check.
    pub(crate) fn check_quiescence(
        &self,
        context: &mut SimContext,
        scenario: &Scenario,
        is_settled: bool,
    ) -> bool {
        let quiet_time = if scenario.nodes_have_links() { QUIET_TIME_OF_CLUSTER } else { QUIET_TIME };
        let is_quiet = context.core_now().saturating_since(self.traffic.last_packet_at) >= quiet_time;
        let is_quiescent = is_quiet && is_settled && self.unfinished().next().is_none();
        if !is_quiescent {
            context.schedule_in(QUIESCENCE_CHECK_INTERVAL, SimEvent::QuiescenceCheck);
        }
        is_quiescent
    }

    /// The clients that have unfinished work.
    pub(crate) fn unfinished(&self) -> impl Iterator<Item = ClientIndex> {
        let is_unfinished =
            |client: &&SimClient| !client.is_quiescent(&self.stores[self.store_of[client.number.index()]]);
        self.clients.iter().filter(is_unfinished).map(|client| client.number)
    }

    fn numbers(&self) -> impl Iterator<Item = ClientIndex> + use<> {
        (0..self.clients.len()).map(|index| ClientIndex(index as u32))
    }

    /// Runs `action` on a client, carries out its commands, and schedules its next timer.
    fn drive(
        &mut self,
        transport: &mut impl Transport,
        number: ClientIndex,
        action: impl FnOnce(&mut SimClient, &mut ClientContext<'_>),
    ) {
        let client = &mut self.clients[number.index()];
        let store = &mut self.stores[self.store_of[number.index()]];
        let (traffic, commands) = (&mut self.traffic, &mut self.commands);
        action(client, &mut ClientContext { context: transport.context(), traffic, store, commands });
        transport.context().trace("client", &[u64::from(number.0), client.draws()], b"");
        let mut deliveries = 0;
        for command in self.commands.drain(..) {
            match command {
                ClientCommand::Open(conn, node) => transport.open(conn, number, node),
                ClientCommand::Write(conn, bytes) => transport.write(conn, bytes),
                ClientCommand::Close(conn, orderly) => transport.close(conn, orderly),
                ClientCommand::Reached(step, milestone) => {
                    self.script.reached(transport.context(), step, milestone);
                }
                ClientCommand::Received(count) => {
                    deliveries += 1;
                    self.script.received(transport.context(), number, count);
                }
            }
        }
        self.schedule_timer(transport.context(), number);
        if deliveries > 0
            && let Some((publisher, spec)) = self.closed_loop.get(&number).cloned()
        {
            self.drive(transport, publisher, publish_times(spec, deliveries));
        }
    }

    fn schedule_timer(&mut self, context: &mut SimContext, number: ClientIndex) {
        let Some(deadline) = self.clients[number.index()].deadline() else { return };
        let (at, scheduled) = (deadline.max(context.core_now()), &mut self.timers[number.index()]);
        if scheduled.is_none_or(|scheduled| at < scheduled) {
            *scheduled = Some(at);
            context.schedule_at(at, SimEvent::Client(ClientEvent::Timer(number)));
        }
    }

    /// The client that continues the session of client `number` once all faults have ended. Of the clients
    /// that share the session, it is the one that is connected to it, or else the first.
    fn session_keeper(&self, number: ClientIndex) -> ClientIndex {
        let store = self.store_of[number.index()];
        let users = &self.users[store];
        let owner = users.iter().find(|user| self.clients[user.index()].owns(&self.stores[store]));
        *owner.or(users.first()).expect("a store belongs to a client")
    }
}

/// An action that publishes `spec` `times` times. It is a separate function because a closure within the
/// generic [`SimClients::drive`] would instantiate `drive` recursively without end.
fn publish_times(spec: PublishSpec, times: u32) -> impl FnOnce(&mut SimClient, &mut ClientContext<'_>) {
    move |client, cx| (0..times).for_each(|_| client.publish(cx, &spec, None))
}

/// Maps each client to the index of its session store. Clients with the same client identifier share the
/// store of the first of them. A client without an identifier, or with another user's identifier, has its own
/// store.
fn assign_stores<'a>(scenario: &'a Scenario, other_user_clients: &BTreeSet<ClientIndex>) -> Vec<usize> {
    let mut first: BTreeMap<&'a str, usize> = BTreeMap::new();
    let store = |(index, spec): (usize, &'a ClientSpec)| {
        let is_alone = spec.client_id.is_empty() || other_user_clients.contains(&ClientIndex(index as u32));
        if is_alone { index } else { *first.entry(&spec.client_id).or_insert(index) }
    };
    scenario.clients.iter().enumerate().map(store).collect()
}
