//! Counters, `$SYS` statistics, packet traces and monitoring views.

pub(super) mod client_list;
pub(super) mod counters;
mod latency_sampler;
mod lifecycle;
pub(super) mod packet_trace;
pub(super) mod presence;
pub(super) mod sys_topics;

use self::counters::LedShardTotals;
use crate::base::ids::ConnId;
use crate::gateway::Gateway;
use crate::gateway::client::ClientHandle;
use crate::view::NodeView;
use crate::view::health::Health;

impl Gateway {
    /// Returns the gateway's part of the node view; the shard list is left empty.
    pub(crate) fn view(&self) -> NodeView {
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
        health.is_short_of_memory = self.shared.load_shedder.is_under_pressure();
        if self.admission.is_stopping() {
            health.closed = Some("the node is shutting down".to_owned());
        }
        health
    }

    /// Publishes the `$SYS/broker` statistics to the local clients that subscribe to them.
    pub(crate) fn publish_broker_statistics(&mut self, totals: LedShardTotals) {
        self.sys.update_latest(&self.conns, &self.shared, totals);
        for (id, conn) in self.conns.iter_mut() {
            if conn.connected().is_some_and(|connected| !connected.cold.sys_filters.is_empty()) {
                let mut client = ClientHandle { id, conn, limits: &self.limits, shared: &mut self.shared };
                self.sys.send_latest(&mut client, None);
            }
        }
    }

    /// Sends the latest statistics to a client that has just subscribed, after its SUBACK.
    pub(super) fn send_initial_statistics(&mut self, id: ConnId) {
        let Some(conn) = self.conns.get_mut(id) else { return };
        let connected = conn.connected_mut().filter(|connected| !connected.cold.new_sys_filters.is_empty());
        let Some(filters) = connected.map(|connected| connected.cold.new_sys_filters.take()) else { return };
        let mut client = ClientHandle { id, conn, limits: &self.limits, shared: &mut self.shared };
        for filter in &filters {
            self.sys.send_latest(&mut client, Some(filter));
        }
    }
}
