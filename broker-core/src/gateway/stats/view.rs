//! Read-only views of the gateway's clients and counters, for monitoring.

use super::counters::ConnCounters;
use crate::base::ids::NodeId;
use crate::base::time::Instant;
use crate::codec::packet::Version;
use crate::gateway::connected_client::ConnectedClient;
use crate::gateway::connection::Conn;
use crate::gateway::state::Gateway;
use crate::shard::Owner;
use crate::topic::TopicFilter;
use crate::view::health::Health;
use crate::view::{ClientOrder, ClientView, Counters, ListPage, ListQuery, NodeView};
use std::cmp::Ordering;

impl Gateway {
    /// Returns the counters since the process started.
    pub fn counters(&self) -> Counters {
        let counts = &self.shared.counts;
        let mut messages_dropped = counts.dropped.clone();
        for (reason, count) in &self.shared.node_counts.dropped {
            *messages_dropped.entry(*reason).or_default() += count;
        }
        Counters {
            messages_received: counts.publishes_received,
            messages_sent: counts.publishes_sent,
            messages_dropped,
            bytes_received: counts.bytes_received,
            bytes_sent: counts.bytes_sent,
            packets_received: counts.packets_received,
            packets_sent: counts.packets_sent,
            connects: counts.connects,
            refused: counts.refused.clone(),
        }
    }

    /// Returns the gateway's part of the node view; the shard list is left empty.
    pub fn view(&self) -> NodeView {
        let clean = self.clients_here().map(|(_, link)| link.subscriptions.len() as u64);
        NodeView {
            connections: self.clients_connected() as u64,
            connections_max: u64::from(self.limits.connections_max),
            clean_subscriptions: clean.sum(),
            counters: self.counters(),
            latency: self.shared.latency.clone(),
            shards: Vec::new(),
        }
    }

    /// Adds the gateway's logged problems and message drops to the health that the routing layer
    /// has observed.
    pub(crate) fn health(&self, observed: Health) -> Health {
        let mut health = observed.with_log(&self.shared.counts.health);
        health.queue_drops.add(self.shared.node_counts.health.queue_drops());
        if self.stopping {
            health.closed = Some("the node stops".to_owned());
        }
        health
    }

    /// Clears the health problems recorded for the link to `peer`, which has closed.
    pub(crate) fn forget_refusals(&mut self, peer: NodeId) {
        self.shared.counts.health.on_peer_down(peer);
    }

    /// Records the replication latency of an entry that was proposed at `proposed_at` and is now
    /// committed.
    pub fn note_replicated(&mut self, proposed_at: Instant) {
        self.shared.latency.replicated.add(self.shared.now.saturating_since(proposed_at));
    }

    /// Lists the connected clients that match `wanted`, sorted by `order`.
    pub fn clients_view(&self, wanted: &ListQuery, order: ClientOrder) -> ListPage<ClientView> {
        let matching = self.clients_here().filter(|(conn, link)| {
            wanted.includes([&*link.client_id, user_of(link).unwrap_or_default(), &conn.peer])
        });
        let first = ListPage::first_of(matching, wanted.limit, |one, other| compare(order, *one, *other));
        first.map(|(conn, link)| self.client_view(conn, link))
    }

    /// The filters of clean sessions, one for each subscription.
    pub fn clean_filters(&self) -> impl Iterator<Item = &TopicFilter> {
        self.clients_here().flat_map(|(_, link)| link.subscriptions.keys())
    }

    fn clients_here(&self) -> impl Iterator<Item = (&Conn, &ConnectedClient)> {
        self.conns.values().filter(|conn| !conn.is_node).filter_map(|conn| Some((conn, conn.link()?)))
    }

    fn client_view(&self, conn: &Conn, link: &ConnectedClient) -> ClientView {
        let ConnCounters { since, messages_received, messages_sent, bytes_received, bytes_sent } = conn.tally;
        ClientView {
            client: link.client_id.clone(),
            user: match &*link.user {
                Owner::User(name) => Some(name.clone()),
                Owner::Anonymous => None,
            },
            address: conn.peer.to_string(),
            protocol: match link.version {
                Version::V3 => "3.1.1",
                Version::V5 => "5.0",
            },
            connected_s: self.shared.now.saturating_since(since).as_secs(),
            clean: !link.durable,
            subscriptions: link.subscriptions.len() as u64,
            messages_received,
            messages_sent,
            bytes_received,
            bytes_sent,
            bytes_waiting: conn.outbox.bytes() as u64,
        }
    }
}

fn user_of(link: &ConnectedClient) -> Option<&str> {
    match &*link.user {
        Owner::User(name) => Some(name),
        Owner::Anonymous => None,
    }
}

fn compare(order: ClientOrder, one: (&Conn, &ConnectedClient), other: (&Conn, &ConnectedClient)) -> Ordering {
    let number = |(conn, link): (&Conn, &ConnectedClient)| match order {
        ClientOrder::Name => 0,
        // The oldest connection sorts first.
        ClientOrder::Connected => u64::MAX - conn.tally.since.as_nanos(),
        ClientOrder::Subscriptions => link.subscriptions.len() as u64,
        ClientOrder::MessagesReceived => conn.tally.messages_received,
        ClientOrder::MessagesSent => conn.tally.messages_sent,
        ClientOrder::BytesReceived => conn.tally.bytes_received,
        ClientOrder::BytesSent => conn.tally.bytes_sent,
        ClientOrder::BytesWaiting => conn.outbox.bytes() as u64,
    };
    number(other).cmp(&number(one)).then_with(|| one.1.client_id.cmp(&other.1.client_id))
}
