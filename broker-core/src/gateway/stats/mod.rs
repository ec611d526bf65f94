//! Counters, `$SYS` statistics, packet traces and monitoring views.

pub(super) mod client_errors;
mod client_list;
pub(super) mod counters;
mod latency_sampler;
pub(super) mod packet_trace;
pub(super) mod sys_topics;

use self::client_list::{client_view, list_clients};
use self::counters::LeaderTotals;
use self::sys_topics::sys_message;
use crate::base::ids::{ConnId, NodeId};
use crate::base::time::{Duration, Instant};
use crate::codec::packet::QoS;
use crate::gateway::Gateway;
use crate::gateway::client::Client;
use crate::message::Message;
use crate::topic::{TopicFilter, TopicName};
use crate::view::entries::ClientEntry;
use crate::view::health::Health;
use crate::view::{
    ClientOrder, ClientView, Counters, ListPage, ListQuery, NodeView, TraceBatch, TraceFilter,
};

impl Gateway {
    /// Returns the counters since the process started.
    pub fn counters(&self) -> Counters {
        self.shared.turn.stats.counters()
    }

    /// Returns the gateway's part of the node view; the shard list is left empty.
    pub fn view(&self) -> NodeView {
        let clean = self.conns.clients().map(|(_, connected)| connected.subscriptions.len() as u64);
        NodeView {
            connections: self.conns.client_count() as u64,
            connections_max: u64::from(self.limits.connections_max),
            clean_subscriptions: clean.sum(),
            counters: self.counters(),
            latency: self.shared.turn.stats.latency().clone(),
            shards: Vec::new(),
        }
    }

    /// Returns the health report `observed`, which comes from the routing layer, extended by the
    /// problems and message drops that the gateway has logged.
    pub(crate) fn health(&self, observed: Health) -> Health {
        let mut health = self.shared.turn.stats.health(observed);
        if self.is_stopping {
            health.closed = Some("the node is shutting down".to_owned());
        }
        health
    }

    /// Clears the health problems recorded for the link to `peer`, which has closed.
    pub(crate) fn clear_peer_problems(&mut self, peer: NodeId) {
        self.shared.turn.stats.on_peer_down(peer);
    }

    /// Records the replication latency of an entry that was proposed at `proposed_at` and is now
    /// committed.
    pub fn note_replicated(&mut self, proposed_at: Instant) {
        self.turn().note_replicated(proposed_at);
    }

    /// Iterates over the topic filters of the connected clean sessions, one for each subscription.
    pub fn clean_filters(&self) -> impl Iterator<Item = &TopicFilter> {
        self.conns.clients().flat_map(|(_, connected)| connected.subscriptions.keys())
    }

    /// Lists the connected clients that match `query`, sorted by `order`.
    pub fn clients_view(&self, query: &ListQuery, order: ClientOrder) -> ListPage<ClientView> {
        list_clients(&self.conns, self.shared.turn.now, query, order)
    }

    /// Iterates over the connected clients, excluding peer nodes.
    pub(crate) fn client_views(&self) -> impl Iterator<Item = (ConnId, ClientView)> {
        let clients = self.conns.iter().filter(|(_, conn)| !conn.is_peer);
        clients
            .filter_map(|(id, conn)| Some((id, client_view(conn, conn.connected()?, self.shared.turn.now))))
    }

    /// Returns the details of the connected client with the identifier `client`.
    pub(crate) fn client_entry(&self, client: &str) -> Option<ClientEntry<'_>> {
        let conn = self.conns.get(self.conns.of_client_id(client)?).filter(|conn| !conn.is_peer)?;
        let connected = conn.connected()?;
        let subscriptions = connected.subscriptions.iter();
        Some(ClientEntry {
            view: client_view(conn, connected, self.shared.turn.now),
            keep_alive_s: connected.keep_alive.interval_s(),
            will_topic: connected.will.as_deref(),
            subscriptions: subscriptions.map(|(filter, one)| (filter, one.subscription.options)).collect(),
        })
    }

    /// Replaces the set of trace filters. An empty set disables tracing.
    pub fn trace(&mut self, filters: Vec<TraceFilter>) {
        self.shared.tracer.set_filters(filters);
    }

    /// Takes the packets traced since the last call.
    pub fn take_traced(&mut self) -> TraceBatch {
        self.shared.tracer.take()
    }

    /// Publishes the counters now, and then once every `period`.
    pub fn report_every(&mut self, node: NodeId, period: Duration) {
        self.sys.start(node, period, &mut self.shared);
    }

    /// Whether the `$SYS` statistics are due to be published. Returns true once in each period.
    pub fn take_report_due(&mut self) -> bool {
        self.sys.take_due()
    }

    /// Builds the `$SYS/brokers/NODE` statistics, as one message for each value.
    pub fn report(&self, totals: LeaderTotals) -> Vec<Message> {
        self.sys.report(&self.conns, &self.shared, totals)
    }

    /// Builds a broker-generated QoS 1 message, which is also queued for disconnected durable
    /// sessions.
    pub fn announcement(&self, topic: &TopicName, text: String) -> Message {
        let message = sys_message(topic.as_str().to_owned(), text, None);
        Message { qos: QoS::AtLeastOnce, retain: false, ..message }
    }

    /// Publishes the `$SYS/broker` statistics to the local clients that subscribe to them.
    pub fn publish_broker_statistics(&mut self, totals: LeaderTotals) {
        self.sys.update_latest(&self.conns, &self.shared, totals);
        for (id, conn) in self.conns.iter_mut() {
            if conn.connected().is_some_and(|connected| !connected.cold.sys_filters.is_empty()) {
                let mut client = Client { id, conn, limits: &self.limits, shared: &mut self.shared };
                self.sys.send_latest(&mut client, None);
            }
        }
    }

    /// Sends the latest statistics to a client that has just subscribed, after its SUBACK.
    pub(super) fn send_initial_statistics(&mut self, id: ConnId) {
        let Some(conn) = self.conns.get_mut(id) else { return };
        let connected = conn.connected_mut().filter(|connected| !connected.cold.new_sys_filters.is_empty());
        let Some(filters) = connected.map(|connected| connected.cold.new_sys_filters.take()) else { return };
        let mut client = Client { id, conn, limits: &self.limits, shared: &mut self.shared };
        for filter in &filters {
            self.sys.send_latest(&mut client, Some(filter));
        }
    }
}
