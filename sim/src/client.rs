//! Simulated MQTT clients. They exchange encoded packets with the broker, as real clients do.
//!
//! A client keeps the in-flight exchanges of both directions in a [`SessionStore`]. It reconnects after a
//! connection loss, retransmits, acknowledges and pings. Its operations come from the script or
//! from a random workload. Its [`ClientBehaviour`](crate::scenario::ClientBehaviour) sets delays, timeouts
//! and backoff.

mod connection;
mod context;
mod inbound;
mod lifecycle;
mod outbound;
mod request;
mod store;
mod wire;
mod workload;

pub(crate) use store::SessionStore;

use crate::history::{ClientIndex, ClosedBy, EventKind, MessageId, Publish, Version};
use crate::measure::ClientLibrary;
use crate::scenario::{
    Action, BrokerOption, CleanStart, ClientSpec, FaultKind, RandomRange, Scenario, StepId, StepProgress,
};
use broker_core::ids::{ConnId, NodeId};
use broker_core::time::Instant;
use bytestring::ByteString;
use connection::OpenConnection;
pub(crate) use context::{ClientCommand, ClientContext, ClientFaults, ClientTraffic};
use request::{Request, RequestKind};
use sans_io_sim::rng::RngStream;
use std::collections::{BTreeMap, VecDeque};
use workload::WorkloadState;

/// The maximum reconnect backoff once all faults have ended. Before that, a client may back off for longer.
const HEALED_BACKOFF_MS_MAX: u64 = 3_000;

/// A simulated MQTT client.
#[derive(Debug)]
pub(crate) struct SimClient {
    pub(crate) number: ClientIndex,
    spec: ClientSpec,
    /// The real library that the client imitates. Set only in runs that measure performance.
    pub(crate) library: Option<ClientLibrary>,
    /// Whether the client logs in as a different user than the other clients with its identifier.
    other_user: bool,
    /// Whether the client speaks MQTT 3.1 in place of 3.1.1.
    speaks_mqtt31: bool,
    /// Whether the client relies on the broker to replace its identifier with its user name.
    is_named_by_user: bool,
    rng: RngStream,
    faults: ClientFaults,
    /// Whether the client's process is running.
    up: bool,
    /// Whether the client should be connected, and so reconnects after a connection loss.
    wants_connection: bool,
    /// Whether all faults have ended for good. The client then starts no new work and stops misbehaving.
    healed: bool,
    /// The node of the current or most recent connection.
    node: NodeId,
    /// Whether the most recently used node failed to accept the connection, or redirected the client.
    rejected: bool,
    connection: Option<OpenConnection>,
    /// Connections that a newer connection has superseded, until the broker closes them.
    superseded: BTreeMap<ConnId, OpenConnection>,
    reconnect_at: Option<Instant>,
    attempts: u32,
    connects: u32,
    last_conn: Option<ConnId>,
    /// Publishes that wait for a connection or for send quota.
    pending: VecDeque<(Publish, Option<StepId>)>,
    /// SUBSCRIBE and UNSUBSCRIBE requests that wait for a connection.
    requests: VecDeque<Request>,
    /// The desired subscriptions. The client resubscribes if the broker has no session.
    subscriptions: BTreeMap<ByteString, Request>,
    next_number: u32,
    received: u32,
    work: Option<WorkloadState>,
}

impl SimClient {
    /// Creates a client. With `other_user`, it logs in as a different user than the other clients that have
    /// the same client identifier.
    pub(crate) fn new(scenario: &Scenario, number: ClientIndex, other_user: bool) -> Self {
        let spec = scenario.clients[number.index()].clone();
        let work = spec.workload.clone().map(WorkloadState::new);
        SimClient {
            number,
            library: None,
            rng: RngStream::new(scenario.seed, &format!("client {number}")),
            faults: ClientFaults::default(),
            up: true,
            wants_connection: spec.connect_at.is_some(),
            healed: false,
            node: *spec.nodes.first().expect("a client has a node to connect to"),
            rejected: false,
            connection: None,
            superseded: BTreeMap::new(),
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
            other_user,
            speaks_mqtt31: spec.version == Version::V311
                && scenario
                    .faults_that_happen()
                    .any(|fault| fault.kind == FaultKind::Mqtt31 { client: number }),
            is_named_by_user: scenario.has_option_at(spec.nodes[0], BrokerOption::UserNameAsClientId),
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

    /// The time of the next call to [`SimClient::on_time`].
    pub(crate) fn deadline(&self) -> Option<Instant> {
        if !self.up || self.faults.stalled {
            return None;
        }
        let connection = self.connection.as_ref();
        let acks =
            if self.faults.withholds_acks { None } else { connection.and_then(OpenConnection::ack_due) };
        let timeout = connection.and_then(OpenConnection::timeout_at);
        let ping = connection.and_then(OpenConnection::ping_at);
        let reconnect = if self.connection.is_none() { self.reconnect_at } else { None };
        let work = if self.healed { None } else { self.work.as_ref().and_then(WorkloadState::next_at) };
        [acks, timeout, ping, reconnect, work].into_iter().flatten().min()
    }

    /// Fires the timers that are due: reconnect, delayed acknowledgements, timeout, ping and
    /// workload.
    pub(crate) fn on_time(&mut self, cx: &mut ClientContext<'_>) {
        if !self.up || self.faults.stalled {
            return;
        }
        let now = cx.now();
        if self.connection.is_none() && self.reconnect_at.is_some_and(|at| at <= now) {
            self.connect(cx, None, None, None);
        }
        self.send_acks(cx);
        if let Some(connection) = &self.connection {
            if connection.timeout_at().is_some_and(|at| at <= now) {
                self.close(cx, false, ClosedBy::Client);
            } else if connection.ping_at().is_some_and(|at| at <= now) {
                self.ping(cx);
            }
        }
        if !self.healed {
            self.work(cx);
        }
    }

    /// Executes one of the scenario's scripted operations for this client.
    pub(crate) fn act(&mut self, cx: &mut ClientContext<'_>, step: StepId, action: &Action) {
        if !self.up {
            // A client that is due to leave does not reconnect after its restart.
            self.wants_connection &= !matches!(action, Action::Disconnect(_) | Action::Drop);
            return;
        }
        match action {
            Action::Connect { clean_start, node } => {
                self.wants_connection = true;
                self.connect(cx, *clean_start, *node, Some(step));
            }
            Action::Publish(spec) => self.publish(cx, spec, Some(step)),
            Action::Subscribe { filters, subscription_id } => {
                let kind = RequestKind::subscribe(self.spec.version, filters, *subscription_id);
                self.request(cx, Request { kind, step: Some(step) });
            }
            Action::Unsubscribe { filters } => {
                let filters = filters.iter().map(|filter| filter.as_str().into()).collect();
                self.request(cx, Request { kind: RequestKind::Unsubscribe { filters }, step: Some(step) });
            }
            Action::Disconnect(disconnect) => {
                self.disconnect(cx, Some(*disconnect));
                cx.reached(Some(step), StepProgress::Done);
            }
            Action::Drop => {
                self.disconnect(cx, None);
                cx.reached(Some(step), StepProgress::Done);
            }
            Action::Ping => {
                self.ping(cx);
                cx.reached(Some(step), StepProgress::Done);
            }
            Action::Misdeed(violation) => {
                self.misbehave(cx, violation);
                cx.reached(Some(step), StepProgress::Done);
            }
        }
    }

    /// Crashes the client's process.
    pub(crate) fn crash(&mut self, cx: &mut ClientContext<'_>) {
        if !self.up {
            return;
        }
        self.up = false;
        // If another client has taken the session over, that client keeps it.
        let keeps_session = self.spec.keeps_session() || !self.owned_last(cx.store);
        if self.connection.is_some() {
            self.close(cx, false, ClosedBy::Network);
        }
        for (conn, _) in std::mem::take(&mut self.superseded) {
            cx.commands.push(ClientCommand::Close(conn, false));
            cx.record(EventKind::Closed { client: self.number, conn, by: ClosedBy::Network });
        }
        self.pending.clear();
        self.requests.clear();
        if !keeps_session {
            cx.store.discard();
            cx.store.take_abandoned();
            cx.store.must_start_clean = true;
        }
        cx.record(EventKind::ClientDown { client: self.number, keeps_session });
    }

    /// Restarts the client's process after a crash.
    pub(crate) fn restart(&mut self, cx: &mut ClientContext<'_>) {
        if self.up {
            return;
        }
        self.up = true;
        cx.record(EventKind::ClientUp { client: self.number });
        if self.wants_connection {
            self.reconnect_at = Some(cx.now());
        }
    }

    /// Applies the combined effect of the active faults.
    pub(crate) fn set_faults(&mut self, faults: ClientFaults) {
        self.faults = faults;
    }

    /// Called when all faults end: the client starts no new work and stops misbehaving. Of the clients that
    /// share a session store, only the one with `resumes_session` set reconnects and stays connected.
    pub(crate) fn heal(&mut self, cx: &mut ClientContext<'_>, resumes_session: bool) {
        self.healed = true;
        self.spec.conduct.refuse_percent = 0;
        self.spec.conduct.double_pubrel_percent = 0;
        self.spec.conduct.ack_ms = RandomRange::exactly(0);
        self.spec.conduct.backoff.max_ms = self.spec.conduct.backoff.max_ms.min(HEALED_BACKOFF_MS_MAX);
        self.spec.clean_start = CleanStart::Never;
        if resumes_session && (self.wants_connection || (self.connects > 0 && self.spec.keeps_session())) {
            if !self.owns(cx.store) {
                // Another client had taken the session over, and has disconnected since.
                self.close(cx, false, ClosedBy::Client);
            }
            self.wants_connection = true;
            self.attempts = 0;
            self.reconnect_at = Some(cx.now());
        } else {
            self.wants_connection = false;
            self.reconnect_at = None;
            self.pending.clear();
            self.requests.clear();
        }
    }

    /// Whether the client's current connection is the latest one to use `store`, which clients may share.
    pub(crate) fn owns(&self, store: &SessionStore) -> bool {
        self.connection.as_ref().is_some_and(|connection| store.owner == Some(connection.conn))
    }

    /// Whether no other client has used the shared session store since this client last connected.
    fn owned_last(&self, store: &SessionStore) -> bool {
        store.owner == self.last_conn
    }

    /// Whether the client has no pending work.
    pub(crate) fn is_quiescent(&self, store: &SessionStore) -> bool {
        if !self.wants_connection {
            return true;
        }
        let quiet = self.connection.as_ref().is_some_and(OpenConnection::is_idle);
        quiet && self.pending.is_empty() && self.requests.is_empty() && store.is_idle()
    }

    /// Handles a connection that the broker closed, or that broke.
    pub(crate) fn on_end(&mut self, cx: &mut ClientContext<'_>, conn: ConnId, by: ClosedBy) {
        if self.superseded.remove(&conn).is_some() {
            cx.record(EventKind::Closed { client: self.number, conn, by });
            return;
        }
        if self.connection.as_ref().is_some_and(|connection| connection.conn == conn) {
            self.close(cx, true, by);
        }
    }

    fn next_tag(&mut self) -> MessageId {
        let tag = MessageId { publisher: self.number, number: self.next_number };
        self.next_number += 1;
        tag
    }
}

impl ClientContext<'_> {
    /// Reports the progress (`milestone`) of a scripted operation, so that steps waiting for it can start.
    fn reached(&mut self, step: Option<StepId>, milestone: StepProgress) {
        if let Some(step) = step {
            self.commands.push(ClientCommand::Reached(step, milestone));
        }
    }
}
