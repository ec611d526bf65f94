//! Traffic counters and storage statistics of a node.

use super::latency_sampler::LatencySampler;
use crate::base::ids::NodeId;
use crate::base::time::{Duration, Instant};
use crate::codec::ReasonCode;
use crate::event::{DropReason, Event};
use crate::message::Message;
use crate::shard::ShardState;
use crate::view::health::{Health, HealthLog};
use crate::view::{NodeCounters, NodeLatencies};
use std::collections::BTreeMap;

/// The traffic counters and latency histograms of a node.
#[derive(Debug, Default)]
pub(crate) struct GatewayStats {
    clients: TrafficCounters,
    /// Counters for the connections of peer nodes.
    peers: TrafficCounters,
    latency: NodeLatencies,
    sampler: LatencySampler,
}

impl GatewayStats {
    /// Returns the counters for peer nodes if `is_peer`, otherwise those for clients.
    pub(crate) fn traffic(&mut self, is_peer: bool) -> &mut TrafficCounters {
        if is_peer { &mut self.peers } else { &mut self.clients }
    }

    /// Returns the counters for clients.
    pub(super) fn clients(&self) -> &TrafficCounters {
        &self.clients
    }

    pub(super) fn latency(&self) -> &NodeLatencies {
        &self.latency
    }

    /// Returns the number of dropped messages, for clients and peer nodes together.
    pub(super) fn publishes_dropped(&self) -> u64 {
        self.clients.publishes_dropped + self.peers.publishes_dropped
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
        let traffic = &self.clients;
        let mut messages_dropped = traffic.dropped.clone();
        for (reason, count) in &self.peers.dropped {
            *messages_dropped.entry(*reason).or_default() += count;
        }
        NodeCounters {
            messages_received: traffic.publishes_received,
            messages_sent: traffic.publishes_sent,
            messages_dropped,
            bytes_received: traffic.bytes_received,
            bytes_sent: traffic.bytes_sent,
            packets_received: traffic.packets_received,
            packets_sent: traffic.packets_sent,
            connects: traffic.connects,
            refused: traffic.refused.clone(),
        }
    }

    /// Returns the health report `observed`, extended by the problems and message drops logged on
    /// this node.
    pub(super) fn health(&self, observed: Health) -> Health {
        let mut health = observed.with_log(&self.clients.health);
        health.add_drops(&self.peers.health);
        health.quota_refusals =
            self.clients.refused.get(&ReasonCode::QuotaExceeded.code()).copied().unwrap_or(0);
        health
    }

    /// Clears the health problems recorded for the link to `peer`.
    pub(crate) fn on_peer_down(&mut self, peer: NodeId) {
        self.clients.health.on_peer_down(peer);
    }
}

/// Counters since the process started.
#[derive(Clone, Debug, Default)]
pub(crate) struct TrafficCounters {
    pub(crate) bytes_received: u64,
    pub(crate) bytes_sent: u64,
    pub(crate) packets_received: u64,
    pub(crate) packets_sent: u64,
    pub(crate) publishes_received: u64,
    pub(crate) publishes_sent: u64,
    pub(crate) publishes_dropped: u64,
    /// Dropped messages by reason.
    pub(crate) dropped: BTreeMap<DropReason, u64>,
    /// The number of accepted connections.
    pub(crate) connects: u64,
    /// The number of refused connections by reason code.
    pub(crate) refused: BTreeMap<u8, u64>,
    /// Events that concern the node's health.
    pub(crate) health: HealthLog,
}

impl TrafficCounters {
    /// Updates the counters for an event.
    pub(crate) fn record(&mut self, event: &Event) {
        self.health.note(event);
        match event {
            Event::Dropped { reason, .. } => {
                self.publishes_dropped += 1;
                *self.dropped.entry(*reason).or_default() += 1;
            }
            Event::BacklogDropped { count, reason, .. } => {
                self.publishes_dropped += count;
                *self.dropped.entry(*reason).or_default() += count;
            }
            Event::Connected { .. } => self.connects += 1,
            Event::Refused { code, .. } => *self.refused.entry(*code).or_default() += 1,
            _ => {}
        }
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
        let (away, subscriptions, _) = state.totals();
        let retained = state.client_retained_count();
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
