//! What a node counts, and what it holds.

use crate::base::ids::NodeId;
use crate::base::time::{Duration, Instant};
use crate::event::{DropReason, Event};
use crate::shard::Machine;
use crate::view::health::HealthLog;
use std::collections::BTreeMap;

/// What a node has counted since its process began.
#[derive(Clone, Debug, Default)]
pub(super) struct Counts {
    pub(super) bytes_received: u64,
    pub(super) bytes_sent: u64,
    pub(super) packets_received: u64,
    pub(super) packets_sent: u64,
    pub(super) publishes_received: u64,
    pub(super) publishes_sent: u64,
    pub(super) publishes_dropped: u64,
    /// The same by reason.
    pub(super) dropped: BTreeMap<DropReason, u64>,
    /// Clients that were let in.
    pub(super) connects: u64,
    /// Clients that were refused, by reason code.
    pub(super) refused: BTreeMap<u8, u64>,
    /// Events that concern the node's health.
    pub(super) health: HealthLog,
}

impl Counts {
    /// Counts an event that is among the above.
    pub(super) fn note(&mut self, event: &Event) {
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

/// What passed over one connection.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Tally {
    /// When it was opened.
    pub(super) since: Instant,
    pub(super) messages_received: u64,
    pub(super) messages_sent: u64,
    pub(super) bytes_received: u64,
    pub(super) bytes_sent: u64,
}

/// What a node holds in the shards that it leads.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Led {
    /// How many shards.
    pub shards: usize,
    /// Their sessions, connected or not.
    pub sessions: usize,
    /// Those that are not connected.
    pub away: usize,
    /// Their subscriptions.
    pub subscriptions: usize,
    /// Messages in queues, and retained ones.
    pub messages: usize,
    /// Retained messages, without those under `$SYS`.
    pub retained: usize,
}

impl Led {
    /// Counts what one shard holds.
    pub fn of(machine: &Machine) -> Self {
        let (sessions, messages) = machine.counts();
        let (away, subscriptions, _) = machine.totals();
        let retained = machine.retained_of_clients();
        Led { shards: 1, sessions, away, subscriptions, messages, retained }
    }

    /// The sum.
    #[must_use]
    pub fn and(self, other: Led) -> Self {
        Led {
            shards: self.shards + other.shards,
            sessions: self.sessions + other.sessions,
            away: self.away + other.away,
            subscriptions: self.subscriptions + other.subscriptions,
            messages: self.messages + other.messages,
            retained: self.retained + other.retained,
        }
    }
}

/// When a node publishes its counters.
#[derive(Debug)]
pub(super) struct Reporting {
    pub(super) node: NodeId,
    pub(super) period: Duration,
    pub(super) began: Instant,
    pub(super) is_due: bool,
}
