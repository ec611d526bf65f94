//! Simulated clients. They exchange real bytes and behave like real clients.
//!
//! A client keeps a [`Store`] of the unfinished exchanges in both directions. It reconnects when it
//! is cut off, resends, answers and pings. A script or the client's own workload decides what it
//! does. The client's conduct decides how it does it.

mod connection;
mod context;
mod inbound;
mod outbound;
mod presence;
mod request;
mod store;
mod wire;
mod workload;

pub(crate) use store::Store;

use crate::history::{ClientNo, Closer, Publish, Tag, What};
use crate::scenario::{Action, CleanStart, ClientSpec, Milestone, Scenario, Span, StepId};
use broker_core::ids::{ConnId, NodeId};
use broker_core::time::Instant;
use bytestring::ByteString;
use connection::OpenConnection;
pub(crate) use context::{ClientContext, ClientFaults, Command, Traffic};
use request::{Kind, Request};
use sans_io_sim::rng::RngStream;
use std::collections::{BTreeMap, VecDeque};
use workload::Work;

/// One client.
#[derive(Debug)]
pub(crate) struct Client {
    pub(crate) number: ClientNo,
    spec: ClientSpec,
    /// Whether the client belongs to another user than the other clients with its identifier.
    stranger: bool,
    rng: RngStream,
    faults: ClientFaults,
    /// The client's process runs.
    up: bool,
    /// The client wants to be connected.
    wanted: bool,
    /// The run is in its last phase: the client starts no new work, and behaves well.
    healed: bool,
    /// The node where the client is connected, or was connected last.
    home: NodeId,
    /// That node turned the client away.
    turned_away: bool,
    connection: Option<OpenConnection>,
    /// Connections that a newer one has replaced, until the broker closes them.
    old: BTreeMap<ConnId, OpenConnection>,
    reconnect_at: Option<Instant>,
    attempts: u32,
    connects: u32,
    last_conn: Option<ConnId>,
    /// Publishes that wait for a connection or for quota.
    pending: VecDeque<(Publish, Option<StepId>)>,
    /// Requests that wait for a connection.
    requests: VecDeque<Request>,
    /// The subscriptions that the client wants. It renews them if the broker has no session.
    subscriptions: BTreeMap<ByteString, Request>,
    next_number: u32,
    received: u32,
    work: Option<Work>,
}

impl Client {
    /// `stranger`: it belongs to another user than the other clients with its identifier.
    pub(crate) fn new(scenario: &Scenario, number: ClientNo, stranger: bool) -> Self {
        let spec = scenario.clients[number.index()].clone();
        let work = spec.workload.clone().map(Work::new);
        Client {
            number,
            rng: RngStream::new(scenario.seed, &format!("client {number}")),
            faults: ClientFaults::default(),
            up: true,
            wanted: spec.connect_at.is_some(),
            healed: false,
            home: *spec.nodes.first().expect("a client has a node to connect to"),
            turned_away: false,
            connection: None,
            old: BTreeMap::new(),
            reconnect_at: spec.connect_at,
            attempts: 0,
            connects: 0,
            last_conn: None,
            pending: VecDeque::new(),
            requests: VecDeque::new(),
            subscriptions: BTreeMap::new(),
            next_number: 0,
            received: 0,
            work,
            stranger,
            spec,
        }
    }

    /// How many random numbers the client has drawn, for the trace.
    pub(crate) fn draws(&self) -> u64 {
        self.rng.draws()
    }

    /// See [`RngStream::reseed`].
    pub(crate) fn reseed(&mut self, seed: u64) {
        self.rng.reseed(seed);
    }

    /// The node where the client is connected, or was connected last.
    pub(crate) fn node(&self) -> NodeId {
        self.home
    }

    /// When the client wants to be called next.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        if !self.up || self.faults.stalled {
            return None;
        }
        let connection = self.connection.as_ref();
        let answers = if self.faults.mute { None } else { connection.and_then(OpenConnection::answer_due) };
        let patience = connection.and_then(OpenConnection::gives_up_at);
        let ping = connection.and_then(OpenConnection::ping_at);
        let reconnect = if self.connection.is_none() { self.reconnect_at } else { None };
        let work = if self.healed { None } else { self.work.as_ref().and_then(Work::next_at) };
        [answers, patience, ping, reconnect, work].into_iter().flatten().min()
    }

    /// Does everything that is due.
    pub(crate) fn on_time(&mut self, cx: &mut ClientContext<'_>) {
        if !self.up || self.faults.stalled {
            return;
        }
        let now = cx.now();
        if self.connection.is_none() && self.reconnect_at.is_some_and(|at| at <= now) {
            self.connect(cx, None, None, None);
        }
        self.send_answers(cx);
        if let Some(connection) = &self.connection {
            if connection.gives_up_at().is_some_and(|at| at <= now) {
                self.lose(cx, false, Closer::Client);
            } else if connection.ping_at().is_some_and(|at| at <= now) {
                self.ping(cx);
            }
        }
        if !self.healed {
            self.work(cx);
        }
    }

    /// Does one step of a script.
    pub(crate) fn act(&mut self, cx: &mut ClientContext<'_>, step: StepId, action: &Action) {
        if !self.up {
            return;
        }
        match action {
            Action::Connect { clean_start, node } => {
                self.wanted = true;
                self.connect(cx, *clean_start, *node, Some(step));
            }
            Action::Publish(spec) => self.publish(cx, spec, Some(step)),
            Action::Subscribe { filters, subscription_id } => {
                let kind = Kind::subscribe(self.spec.version, filters, *subscription_id);
                self.request(cx, Request { kind, step: Some(step) });
            }
            Action::Unsubscribe { filters } => {
                let filters = filters.iter().map(|filter| filter.as_str().into()).collect();
                self.request(cx, Request { kind: Kind::Unsubscribe { filters }, step: Some(step) });
            }
            Action::Disconnect(disconnect) => {
                self.leave(cx, Some(*disconnect));
                cx.reached(Some(step), Milestone::Done);
            }
            Action::Drop => {
                self.leave(cx, None);
                cx.reached(Some(step), Milestone::Done);
            }
            Action::Ping => {
                self.ping(cx);
                cx.reached(Some(step), Milestone::Done);
            }
            Action::Misdeed(misdeed) => {
                self.misbehave(cx, misdeed);
                cx.reached(Some(step), Milestone::Done);
            }
        }
    }

    /// The client's process dies.
    pub(crate) fn crash(&mut self, cx: &mut ClientContext<'_>) {
        if !self.up {
            return;
        }
        self.up = false;
        // If another client has taken the session over, that client keeps it.
        let keeps_session = self.spec.keeps_session() || !self.owned_last(cx.store);
        if self.connection.is_some() {
            self.lose(cx, false, Closer::Network);
        }
        for (conn, _) in std::mem::take(&mut self.old) {
            cx.commands.push(Command::Close(conn, false));
            cx.record(What::Closed { client: self.number, conn, by: Closer::Network });
        }
        self.pending.clear();
        self.requests.clear();
        if !keeps_session {
            cx.store.discard();
            cx.store.must_start_clean = true;
        }
        cx.record(What::ClientDown { client: self.number, keeps_session });
    }

    /// The client's process runs again.
    pub(crate) fn restart(&mut self, cx: &mut ClientContext<'_>) {
        if self.up {
            return;
        }
        self.up = true;
        cx.record(What::ClientUp { client: self.number });
        if self.wanted {
            self.reconnect_at = Some(cx.now());
        }
    }

    /// The effect of the active faults changes.
    pub(crate) fn set_faults(&mut self, faults: ClientFaults) {
        self.faults = faults;
    }

    /// Everything heals. The client starts no new work, and behaves well. One client for each store
    /// is the keeper: it connects and stays connected.
    pub(crate) fn heal(&mut self, cx: &mut ClientContext<'_>, keeper: bool) {
        self.healed = true;
        self.spec.conduct.refuse_percent = 0;
        self.spec.conduct.double_pubrel_percent = 0;
        self.spec.conduct.ack_ms = Span::exactly(0);
        self.spec.clean_start = CleanStart::Never;
        if keeper && (self.wanted || (self.connects > 0 && self.spec.keeps_session())) {
            if !self.owns(cx.store) {
                // Another client had taken the session over, and has disconnected since.
                self.lose(cx, false, Closer::Client);
            }
            self.wanted = true;
            self.attempts = 0;
            self.reconnect_at = Some(cx.now());
        } else {
            self.wanted = false;
            self.reconnect_at = None;
            self.pending.clear();
            self.requests.clear();
        }
    }

    /// Whether the client's connection owns the store.
    pub(crate) fn owns(&self, store: &Store) -> bool {
        self.connection.as_ref().is_some_and(|connection| store.owner == Some(connection.conn))
    }

    /// Whether no other client has used the store since this client last connected.
    fn owned_last(&self, store: &Store) -> bool {
        store.owner == self.last_conn
    }

    /// Whether the client knows of nothing that is left to do.
    pub(crate) fn is_at_rest(&self, store: &Store) -> bool {
        if !self.wanted {
            return true;
        }
        let quiet = self.connection.as_ref().is_some_and(OpenConnection::is_quiet);
        quiet && self.pending.is_empty() && self.requests.is_empty() && store.is_settled()
    }

    /// The other end closed a connection, or the connection broke.
    pub(crate) fn on_end(&mut self, cx: &mut ClientContext<'_>, conn: ConnId, by: Closer) {
        if self.old.remove(&conn).is_some() {
            cx.record(What::Closed { client: self.number, conn, by });
            return;
        }
        if self.connection.as_ref().is_some_and(|connection| connection.conn == conn) {
            self.lose(cx, true, by);
        }
    }

    fn next_tag(&mut self) -> Tag {
        let tag = Tag { publisher: self.number, number: self.next_number };
        self.next_number += 1;
        tag
    }
}

impl ClientContext<'_> {
    /// A step reached a milestone.
    fn reached(&mut self, step: Option<StepId>, milestone: Milestone) {
        if let Some(step) = step {
            self.commands.push(Command::Reached(step, milestone));
        }
    }
}
