//! The gateway's accessors and forwarding methods. None holds logic.

use super::Gateway;
use super::connection::ConnState;
use super::stats::client_list::list_clients;
use super::stats::counters::LedShardTotals;
use super::turn::LoopTurn;
use crate::api::{Output, TimerKind};
use crate::auth::AuthRequest;
use crate::base::ids::{ConnId, NodeId};
use crate::base::limits::Limits;
use crate::base::time::{Duration, Instant, WallTime};
use crate::base::timers::Timers;
use crate::event::Event;
use crate::message::Message;
use crate::topic::TopicFilter;
use crate::view::{ClientOrder, ClientView, ListPage, ListQuery, NodeCounters, TraceBatch, TraceFilter};
use bytestring::ByteString;

impl Gateway {
    /// Sets the time of the current event-loop turn: `now` is monotonic, and `wall` is the clock
    /// that expires sessions and messages.
    pub(crate) fn set_time(&mut self, now: Instant, wall: WallTime) {
        (self.shared.turn.now, self.shared.turn.wall) = (now, wall);
    }

    /// The part of the gateway that code without access to clients needs.
    pub(crate) fn turn(&mut self) -> &mut LoopTurn {
        &mut self.shared.turn
    }

    /// Returns the monotonic time of the current event-loop turn.
    pub(crate) fn now(&self) -> Instant {
        self.shared.turn.now
    }

    /// Returns the time of the current event-loop turn on the clock that expires sessions and
    /// messages.
    pub(crate) fn wall(&self) -> WallTime {
        self.shared.turn.wall
    }

    /// Returns the timers of all connections and of the routing layer.
    pub(crate) fn timers(&mut self) -> &mut Timers<TimerKind> {
        &mut self.shared.turn.timers
    }

    /// The next deadline.
    pub(crate) fn deadline(&self) -> Option<(Instant, TimerKind)> {
        self.shared.turn.timers.next()
    }

    /// Records an event of this node, and counts it.
    pub(crate) fn event(&mut self, event: Event) {
        self.turn().event(event);
    }

    /// Emits an event without adding it to the metrics, because another node, or this node before a
    /// restart, has already counted it.
    pub(crate) fn record(&mut self, event: Event) {
        self.turn().record(event);
    }

    /// Queues an output for the driver.
    pub(crate) fn output(&mut self, output: Output) {
        self.turn().output(output);
    }

    /// Returns the number of connections, including those still in their handshake.
    pub(crate) fn len(&self) -> usize {
        self.conns.len()
    }

    /// Whether connection `id` exists in any state, including the handshake.
    pub(crate) fn has(&self, id: ConnId) -> bool {
        self.conns.get(id).is_some()
    }

    /// Whether a connection exists and has completed its handshake.
    pub(crate) fn is_open(&self, id: ConnId) -> bool {
        self.conns.connected(id).is_some()
    }

    /// Whether a connection is still waiting for its attach to commit.
    pub(crate) fn is_attaching(&self, id: ConnId) -> bool {
        matches!(self.conns.state(id), Some(ConnState::Attaching(_)))
    }

    /// The latest connection of `client_id`, if that client has hung up all connections that wait for a CONNACK.
    pub(crate) fn latest_hung_up(&self, client_id: &ByteString) -> Option<ConnId> {
        self.successors.latest_hung_up(client_id)
    }

    /// When the driver accepted the connection `id`.
    pub(crate) fn accepted_at(&self, id: ConnId) -> Option<Instant> {
        Some(self.conns.get(id)?.counters.since)
    }

    /// An upper bound on the time since the client opened the connection `id`.
    pub(crate) fn socket_age_max(&self, id: ConnId) -> Option<Duration> {
        Some(self.shared.turn.socket_age_max(self.accepted_at(id)?))
    }

    pub(crate) fn limits(&self) -> &Limits {
        &self.limits
    }

    /// Takes the authentication steps that clients have sent since the last call.
    pub(crate) fn take_auth_requests(&mut self) -> Vec<AuthRequest> {
        std::mem::take(&mut self.shared.auth_requests)
    }

    /// Records that the client has authenticated as `user` before CONNECT, with a certificate.
    pub(crate) fn prove_user(&mut self, id: ConnId, user: &str) {
        // A connection beyond the connection limit has already been closed.
        if let Some(conn) = self.conns.get_mut(id) {
            conn.auth.set_certificate_user(user);
        }
    }

    /// Sets whether clients may subscribe to filters that are wider than their read permissions.
    pub(crate) fn accept_wide_subscriptions(&mut self, accepted: bool) {
        self.shared.wide_subscriptions = accepted;
    }

    /// Returns the user that the client has authenticated as with a certificate, if any.
    pub(crate) fn proven_user(&self, id: ConnId) -> Option<&str> {
        self.conns.get(id)?.auth.certificate_user()
    }

    /// Whether a client hung up before CONNACK and left buffered packets that must still be
    /// processed.
    pub(crate) fn has_hung_up(&self, id: ConnId) -> bool {
        self.successors.has_hung_up(id)
    }

    /// Whether the node has reached its memory limit, so that it cannot load the messages of a backup.
    pub(crate) fn is_memory_exhausted(&self) -> bool {
        self.shared.load_shedder.is_exhausted()
    }

    /// Returns the counters since the process started.
    pub(crate) fn counters(&self) -> NodeCounters {
        self.shared.turn.stats.counters()
    }

    /// Clears the health problems recorded for the link to `peer`, which has closed.
    pub(crate) fn clear_peer_problems(&mut self, peer: NodeId) {
        self.shared.turn.stats.on_peer_down(peer);
    }

    /// Iterates over the topic filters of the connected clean sessions, one for each subscription.
    pub(crate) fn clean_filters(&self) -> impl Iterator<Item = &TopicFilter> {
        self.conns.clients().flat_map(|(_, connected)| connected.subscriptions.keys())
    }

    /// Lists the connected clients that match `query`, sorted by `order`.
    pub(crate) fn clients_view(&self, query: &ListQuery, order: ClientOrder) -> ListPage<ClientView> {
        list_clients(&self.conns, self.shared.turn.now, query, order)
    }

    /// Replaces the set of trace filters. An empty set disables tracing.
    pub(crate) fn trace(&mut self, filters: Vec<TraceFilter>) {
        self.shared.tracer.set_filters(filters);
    }

    /// Takes the packets traced since the last call.
    pub fn take_traced(&mut self) -> TraceBatch {
        self.shared.tracer.take()
    }

    /// Publishes the counters now, and then once every `period`.
    pub(crate) fn report_every(&mut self, node: NodeId, period: Duration) {
        self.sys.start(node, period, &mut self.shared);
    }

    /// Whether the `$SYS` statistics are due to be published. Returns true once in each period.
    pub(crate) fn take_report_due(&mut self) -> bool {
        self.sys.take_due()
    }

    /// Builds the `$SYS/brokers/NODE` statistics, as one message for each value.
    pub(crate) fn report(&self, totals: LedShardTotals) -> Vec<Message> {
        self.sys.report(&self.conns, &self.shared, totals)
    }
}
