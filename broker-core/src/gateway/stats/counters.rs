//! Traffic counters and storage statistics of a node.

use crate::base::ids::NodeId;
use crate::base::time::{Duration, Instant};
use crate::event::{DropReason, Event};
use crate::shard::ShardState;
use crate::view::health::HealthLog;
use std::collections::BTreeMap;

/// Counters since the process started.
#[derive(Clone, Debug, Default)]
pub(crate) struct Counts {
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

impl Counts {
    /// Updates the counters for an event.
    pub(crate) fn note(&mut self, event: &Event) {
        self.health.note(event);
        match event {
            Event::Dropped { reason, .. } => {
                self.publishes_dropped += 1;
                *self.dropped.entry(*reason).or_default() += 1;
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
pub struct LeaderTotals {
    /// The number of shards.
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

impl LeaderTotals {
    /// Returns the totals of one shard.
    pub fn of(machine: &ShardState) -> Self {
        let (sessions, messages) = machine.counts();
        let (away, subscriptions, _) = machine.totals();
        let retained = machine.client_retained_count();
        LeaderTotals { shards: 1, sessions, away, subscriptions, messages, retained }
    }

    /// Returns the field-wise sum.
    #[must_use]
    pub fn and(self, other: LeaderTotals) -> Self {
        LeaderTotals {
            shards: self.shards + other.shards,
            sessions: self.sessions + other.sessions,
            away: self.away + other.away,
            subscriptions: self.subscriptions + other.subscriptions,
            messages: self.messages + other.messages,
            retained: self.retained + other.retained,
        }
    }
}

/// The schedule on which a node publishes its `$SYS` statistics.
#[derive(Debug)]
pub(crate) struct Reporting {
    pub(crate) node: NodeId,
    pub(crate) period: Duration,
    pub(crate) began: Instant,
    pub(crate) is_due: bool,
}
