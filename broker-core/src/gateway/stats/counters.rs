//! Traffic counters and storage statistics of a node.

use super::latency_sampler::LatencySampler;
use crate::base::ids::NodeId;
use crate::base::time::{Duration, Instant};
use crate::codec::ReasonCode;
use crate::event::Event;
use crate::message::Message;
use crate::shard::ShardState;
use crate::view::health::{Health, HealthLog};
use crate::view::{NodeCounters, NodeLatencies, ShardStats};

/// The traffic counters and latency histograms of a node.
#[derive(Debug, Default)]
pub(crate) struct GatewayStats {
    clients: NodeCounters,
    /// Counters for the connections of peer nodes.
    peers: NodeCounters,
    health: HealthLog,
    /// The events on the connections of peer nodes. Only their drops are reported.
    peer_health: HealthLog,
    latency: NodeLatencies,
    sampler: LatencySampler,
}

impl GatewayStats {
    /// Returns the counters for peer nodes if `is_peer`, otherwise those for clients.
    pub(crate) fn traffic(&mut self, is_peer: bool) -> &mut NodeCounters {
        if is_peer { &mut self.peers } else { &mut self.clients }
    }

    /// Returns the health log for peer nodes if `is_peer`, otherwise the node's own.
    pub(crate) fn health_log(&mut self, is_peer: bool) -> &mut HealthLog {
        if is_peer { &mut self.peer_health } else { &mut self.health }
    }

    /// Updates the counters and the health log for an event.
    pub(crate) fn record(&mut self, event: &Event, is_peer: bool) {
        self.health_log(is_peer).note(event);
        let traffic = self.traffic(is_peer);
        match event {
            Event::Dropped { reason, .. } => *traffic.messages_dropped.entry(*reason).or_default() += 1,
            Event::BacklogDropped { count, reason, .. } => {
                *traffic.messages_dropped.entry(*reason).or_default() += count;
            }
            Event::Connected { .. } => traffic.connects += 1,
            Event::Refused { code, .. } => *traffic.refused.entry(*code).or_default() += 1,
            _ => {}
        }
    }

    /// Returns the counters for clients.
    pub(super) fn clients(&self) -> &NodeCounters {
        &self.clients
    }

    pub(super) fn latency(&self) -> &NodeLatencies {
        &self.latency
    }

    /// Returns the number of dropped messages, for clients and peer nodes together.
    pub(super) fn publishes_dropped(&self) -> u64 {
        self.clients.messages_dropped.values().chain(self.peers.messages_dropped.values()).sum()
    }

    /// Offers a client's publish to the delivery latency sampler.
    pub(crate) fn on_publish_received(&mut self, message: &Message, now: Instant) {
        self.sampler.received(message, now);
    }

    /// Records the delivery latency of `message`, if it is the sampled message.
    pub(crate) fn on_publish_sent(&mut self, message: &Message, connected_at: Instant, now: Instant) {
        if let Some(latency) = self.sampler.sent(message, connected_at, now) {
            self.latency.delivered.add(latency);
        }
    }

    /// Records the time from a PUBLISH to its acknowledgement.
    pub(crate) fn on_acknowledged(&mut self, latency: Duration) {
        self.latency.acknowledged.add(latency);
    }

    /// Records the time from a proposal to its commit.
    pub(crate) fn on_replicated(&mut self, latency: Duration) {
        self.latency.replicated.add(latency);
    }

    /// Returns the counters since the process started.
    pub(crate) fn counters(&self) -> NodeCounters {
        let mut counters = self.clients.clone();
        for (reason, count) in &self.peers.messages_dropped {
            *counters.messages_dropped.entry(*reason).or_default() += count;
        }
        counters
    }

    /// Returns the health report `observed`, extended by the problems and message drops logged on
    /// this node.
    pub(super) fn health(&self, observed: Health) -> Health {
        let mut health = observed.with_log(&self.health);
        health.add_drops(&self.peer_health);
        health.quota_refusals =
            self.clients.refused.get(&ReasonCode::QuotaExceeded.code()).copied().unwrap_or(0);
        health
    }

    /// Clears the health problems recorded for the link to `peer`.
    pub(crate) fn on_peer_down(&mut self, peer: NodeId) {
        self.health.on_peer_down(peer);
    }
}

/// Traffic counters of one connection.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ConnCounters {
    /// When the connection was opened.
    pub(crate) since: Instant,
    pub(crate) messages_received: u64,
    pub(crate) messages_sent: u64,
    pub(crate) bytes_received: u64,
    pub(crate) bytes_sent: u64,
}

/// Totals over the shards that a node leads.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LedShardTotals {
    /// The number of shards that this node leads.
    pub shards: usize,
    /// The number of sessions, connected or not.
    pub sessions: usize,
    /// The number of disconnected sessions.
    pub away: usize,
    /// The number of subscriptions.
    pub subscriptions: usize,
    /// The number of stored messages, queued or retained.
    pub messages: usize,
    /// The number of retained messages, excluding those under `$SYS`.
    pub retained: usize,
}

impl LedShardTotals {
    /// Returns the totals of one shard.
    pub(crate) fn of(state: &ShardState) -> Self {
        let (sessions, messages) = state.counts();
        let ShardStats { away, subscriptions, retained, .. } = state.view();
        let [away, subscriptions, retained] = [away, subscriptions, retained].map(|count| count as usize);
        LedShardTotals { shards: 1, sessions, away, subscriptions, messages, retained }
    }

    /// Returns the field-wise sum.
    #[must_use]
    pub(crate) fn and(self, other: LedShardTotals) -> Self {
        LedShardTotals {
            shards: self.shards + other.shards,
            sessions: self.sessions + other.sessions,
            away: self.away + other.away,
            subscriptions: self.subscriptions + other.subscriptions,
            messages: self.messages + other.messages,
            retained: self.retained + other.retained,
        }
    }
}
