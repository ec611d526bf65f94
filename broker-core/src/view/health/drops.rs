//! Counts the dropped and refused messages that an operator must hear of.
//!
//! A message is not counted if the drop was asked for: its publisher has set an expiry, the access rules
//! withhold it from a subscriber, or it was never acknowledged.

use crate::base::ids::is_archive;
use crate::event::{DropReason, Event};
use crate::topic::name::DEAD_LETTER_LEVEL;
use bytestring::ByteString;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Client messages that a node has dropped for one cause, since its process started.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct QueueDrops {
    /// The number of dropped messages.
    pub count: u64,
    /// The client or shared subscription that has lost a message most recently. `None` for the queue
    /// shared by a node's clean sessions, and for a retained message.
    pub last_client: Option<ByteString>,
}

/// Why acknowledged messages were dropped, or publishes were refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum DropCause {
    /// A queue has reached its limit.
    QueueFull,
    /// A session has ended with messages in its queue.
    SessionEnded,
    /// The last member has left a shared subscription with messages in its queue.
    GroupEnded,
    /// A message has exceeded its subscriber's Maximum Packet Size.
    PacketTooLarge,
    /// A message has exceeded the limits on retained messages.
    RetainedFull,
    /// A full queue has refused a publish, so its publisher still has the message.
    Refused,
}

/// The drops of a node, by cause.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct DropCounts(pub(super) BTreeMap<DropCause, QueueDrops>);

impl DropCounts {
    /// Counts the messages that `event` reports, if their drop needs an alert.
    pub(super) fn note(&mut self, event: &Event) {
        let (client, count, reason) = match event {
            Event::Dropped { client_id: None, topic, .. } if topic.starts_with(DEAD_LETTER_LEVEL) => return,
            Event::Dropped { client_id, topic, reason, .. } if !is_own(topic) => {
                (client_id.as_ref(), 1, reason)
            }
            Event::BacklogDropped { client_id, count, reason } => (Some(client_id), *count, reason),
            Event::PublishRefused { queue } => return self.add(DropCause::Refused, 1, Some(queue.clone())),
            _ => return,
        };
        // The archive repairs its gaps from another copy, or reports them itself.
        if client.is_some_and(|name| is_archive(name)) {
            return;
        }
        let cause = match reason {
            DropReason::QueueFull => DropCause::QueueFull,
            DropReason::SessionEnded if client.is_some_and(|name| name.starts_with("$share/")) => {
                DropCause::GroupEnded
            }
            DropReason::SessionEnded => DropCause::SessionEnded,
            DropReason::RetainedFull => DropCause::RetainedFull,
            // Counted by `note_too_large`.
            DropReason::PacketTooLarge => return,
            DropReason::Expired | DropReason::NotAuthorized => return,
            // These concern only QoS 0.
            DropReason::SlowConsumer
            | DropReason::DiskFull
            | DropReason::Partition
            | DropReason::InTransit => {
                return;
            }
        };
        self.add(cause, count, client.cloned());
    }

    pub(super) fn note_too_large(&mut self, client: Option<ByteString>, topic: &str) {
        if !is_own(topic) {
            self.add(DropCause::PacketTooLarge, 1, client);
        }
    }

    /// Adds the counts of `other`, and takes its last affected clients where `self` has none.
    pub(super) fn merge(&mut self, other: &DropCounts) {
        for (cause, theirs) in &other.0 {
            let own = self.0.entry(*cause).or_default();
            own.count += theirs.count;
            own.last_client = own.last_client.take().or_else(|| theirs.last_client.clone());
        }
    }

    pub(super) fn of(&self, cause: DropCause) -> QueueDrops {
        self.0.get(&cause).cloned().unwrap_or_default()
    }

    fn add(&mut self, cause: DropCause, count: u64, client: Option<ByteString>) {
        let drops = self.0.entry(cause).or_default();
        (drops.count, drops.last_client) = (drops.count + count, client);
    }
}

/// Whether a message is one of the node's own reports and alerts, which no client has published. If those
/// counted, dropping the message that clears an alert would raise that alert again.
fn is_own(topic: &str) -> bool {
    topic.starts_with("$SYS/")
}
