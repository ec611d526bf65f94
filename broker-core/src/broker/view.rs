//! Read-only views of a node: for monitoring, and for the simulator's state monitor.

use super::Node;
use crate::architecture::inspect::{NodeInspector, StreamView};
use crate::base::ids::{NodeId, ShardId};
use crate::shard::ShardState;
use crate::topic::TopicFilter;
use crate::view::health::Health;
use crate::view::{
    ClientOrder, ClientView, ListPage, ListQuery, MonitoringView, NodeView, SessionView, ShardStats,
    ShardView, SubscriptionView, TopicsView,
};
use bytestring::ByteString;
use std::collections::BTreeMap;

impl MonitoringView for Node {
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
        sessions(&self.routing.led_states(), query)
    }

    fn topics(&self, query: &ListQuery) -> TopicsView {
        topics(&self.routing.led_states(), self.gateway.clean_filters(), query)
    }

    fn health(&self) -> Health {
        let mut health = self.gateway.health(self.routing.health(self.id));
        let is_restoring = self.shard_states().into_iter().any(ShardState::is_restoring);
        health.closed =
            health.closed.or_else(|| self.gateway.admission.restore_refusal(is_restoring).map(str::to_owned));
        health
    }

    fn session_user(&self, shard: ShardId, client: &str) -> Option<ByteString> {
        self.routing.led_states().into_iter().find(|state| state.shard() == shard)?.user_of(client)
    }
}

/// Lists sessions with their backlogs summed over the shards, longest queue first.
fn sessions(states: &[&ShardState], wanted: &ListQuery) -> ListPage<SessionView> {
    let mut sessions: BTreeMap<_, SessionView> = BTreeMap::new();
    for session in states.iter().flat_map(|state| state.sessions_view(wanted)) {
        match sessions.get_mut(&session.client) {
            Some(known) => {
                known.messages += session.messages;
                known.bytes += session.bytes;
                known.home = known.home.take().or(session.home);
            }
            None => drop(sessions.insert(session.client.clone(), session)),
        }
    }
    let order = |one: &SessionView, other: &SessionView| {
        other.messages.cmp(&one.messages).then_with(|| one.client.cmp(&other.client))
    };
    ListPage::first_of(sessions.into_values(), wanted.limit, order)
}

/// Lists the retained messages and subscriptions of the shards, together with `clean`, the filters
/// of the connected clean sessions.
fn topics<'f>(
    states: &[&'f ShardState],
    clean: impl Iterator<Item = &'f TopicFilter>,
    wanted: &ListQuery,
) -> TopicsView {
    let retained = states.iter().flat_map(|state| state.retained_view(wanted));
    let retained = ListPage::first_of(retained, wanted.limit, |one, other| {
        // System topics (starting with `$`) sort last.
        let is_system = |topic: &str| topic.starts_with('$');
        (is_system(&one.topic), &one.topic).cmp(&(is_system(&other.topic), &other.topic))
    });
    let mut subscribers: BTreeMap<&TopicFilter, u64> = BTreeMap::new();
    for filter in states.iter().flat_map(|state| state.filters()).chain(clean) {
        if wanted.includes([filter.as_str()]) {
            *subscribers.entry(filter).or_default() += 1;
        }
    }
    let first = ListPage::first_of(subscribers, wanted.limit, |one, other| {
        other.1.cmp(&one.1).then_with(|| one.0.cmp(other.0))
    });
    let subscriptions =
        first.map(|(filter, subscribers)| SubscriptionView { filter: filter.as_str().into(), subscribers });
    TopicsView { retained, subscriptions }
}

impl Node {
    /// The internals of the node's architecture.
    #[doc(hidden)]
    pub fn internals(&self) -> &dyn NodeInspector {
        self.routing.inspect()
    }

    /// The client identifiers of the connected clients, the running bridges and the archive.
    #[doc(hidden)]
    pub fn connected_sessions(&self) -> Vec<ByteString> {
        let clients = self.gateway.connected().into_iter().map(|client| client.client_id);
        clients.chain(self.gateway.conns.internal_sessions().cloned()).collect()
    }

    /// See [`NodeInspector::outstanding_work`].
    #[doc(hidden)]
    pub fn outstanding_work(&self) -> Vec<String> {
        self.internals().outstanding_work(&self.gateway)
    }

    /// See [`NodeInspector::is_drained_towards`].
    #[doc(hidden)]
    pub fn is_drained_towards(&self, node: NodeId) -> bool {
        self.internals().is_drained_towards(node, &self.gateway)
    }

    /// See [`NodeInspector::audit`].
    #[doc(hidden)]
    pub fn audit(&self) -> Result<(), String> {
        self.internals().audit(&self.gateway)
    }

    /// See [`NodeInspector::stream_view`].
    #[doc(hidden)]
    pub fn stream_view(&self, shard: ShardId) -> Option<StreamView> {
        self.internals().stream_view(shard, &self.gateway)
    }
}
