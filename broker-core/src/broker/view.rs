//! Implements the read-only monitoring views for a node.

use super::Node;
use crate::architecture;
use crate::base::ids::ShardId;
use crate::shard::ShardState;
use crate::view::health::Health;
use crate::view::{
    ClientOrder, ClientView, ListPage, ListQuery, NodeView, SessionView, ShardStats, ShardView, TopicsView,
    View,
};
use bytestring::ByteString;

impl View for Node {
    fn node(&self) -> NodeView {
        NodeView { shards: self.routing.shards(self.id, ShardState::view), ..self.gateway.view() }
    }

    fn shards(&self) -> Vec<ShardView> {
        self.routing.shards(self.id, |_| ShardStats::default())
    }

    fn concerns(&self) -> NodeView {
        let fullest = |state: &ShardState| ShardStats { fullest: state.fullest(), ..ShardStats::default() };
        let shards = self.routing.shards(self.id, fullest);
        NodeView { shards, counters: self.gateway.counters(), ..NodeView::default() }
    }

    fn clients(&self, query: &ListQuery, order: ClientOrder) -> ListPage<ClientView> {
        self.gateway.clients_view(query, order)
    }

    fn sessions(&self, query: &ListQuery) -> ListPage<SessionView> {
        architecture::sessions(&self.routing.led_machines(), query)
    }

    fn topics(&self, query: &ListQuery) -> TopicsView {
        architecture::topics(&self.routing.led_machines(), self.gateway.clean_filters(), query)
    }

    fn health(&self) -> Option<Health> {
        let mut health = self.gateway.health(self.routing.health(self.id));
        let is_restoring = self.shard_states().into_iter().any(ShardState::is_restoring);
        health.closed =
            health.closed.or_else(|| self.gateway.admission.restore_refusal(is_restoring).map(str::to_owned));
        Some(health)
    }

    fn session_user(&self, shard: ShardId, client: &str) -> Option<ByteString> {
        self.routing.led_machines().into_iter().find(|state| state.shard() == shard)?.user_of(client)
    }
}
