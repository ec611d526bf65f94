//! The state transferred when a session migrates between nodes.

use super::subscription::Subscription;
use crate::base::ids::{PacketId, QueuePos};
use crate::base::time::WallTime;
use crate::codec::QoS;
use crate::message::{Message, is_node};
use crate::shard::queue::{QueueSlot, QueuedMessage};
use crate::topic::TopicFilter;
use bytestring::ByteString;
use serde::{Deserialize, Serialize};
use std::rc::Rc;

/// One part of a migrating session: a slice of its queue, along with its other state.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct MigrationChunk {
    /// The position of the first slot. Migration preserves positions, and therefore packet
    /// identifiers.
    pub base: QueuePos,
    /// Messages below this position may have been sent.
    pub sent: QueuePos,
    /// The queue slots. The offset of a waiting message is its index in `messages`.
    pub slots: Vec<QueueSlot>,
    /// The messages that the slots refer to.
    pub messages: Vec<Rc<Message>>,
    /// The packet identifiers of QoS 2 publishes that were received but not released.
    pub inbound: Vec<PacketId>,
    /// The session's subscriptions.
    pub subscriptions: Vec<(TopicFilter, Subscription)>,
}

impl MigrationChunk {
    /// Sets the publisher of each message that came directly from a client to `name`, the client
    /// identifier of the source node. Other nodes may already have received these messages, and a
    /// message whose publisher is a node is treated as already forwarded.
    pub(crate) fn set_origin(&mut self, name: &ByteString) {
        for message in self.messages.iter_mut().filter(|message| !is_node(&message.publisher)) {
            Rc::make_mut(message).publisher = name.clone();
        }
    }

    /// The waiting deliveries, each with its message.
    pub(crate) fn deliveries(&self) -> impl Iterator<Item = (&QueuedMessage, &Rc<Message>)> {
        self.slots.iter().filter_map(|slot| match slot {
            QueueSlot::Waiting(queued) => {
                Some((queued, self.messages.get(usize::try_from(queued.offset.0).ok()?)?))
            }
            QueueSlot::Received | QueueSlot::Done => None,
        })
    }

    /// Keeps the unsent QoS 0 deliveries that `keep` selects, and returns their positions. Marks the other
    /// QoS 0 deliveries as complete.
    pub(crate) fn retain_qos0(&mut self, keep: impl Fn(QueuePos, &QueuedMessage) -> bool) -> Vec<QueuePos> {
        let mut kept = Vec::new();
        for (position, slot) in (self.base.0..).map(QueuePos).zip(&mut self.slots) {
            if let QueueSlot::Waiting(queued) = slot
                && queued.qos == QoS::AtMostOnce
            {
                if position >= self.sent && keep(position, queued) {
                    kept.push(position);
                } else {
                    *slot = QueueSlot::Done;
                }
            }
        }
        kept
    }

    /// Converts the messages' expiry times from the source node's clock to this node's clock.
    /// `theirs` and `ours` are readings of the two clocks at the same instant.
    pub(crate) fn set_clock(&mut self, theirs: WallTime, ours: WallTime) {
        for message in &mut self.messages {
            if let Some(at) = message.expires_at {
                let left = at.saturating_since(theirs);
                Rc::make_mut(message).expires_at = Some(ours + left);
            }
        }
    }
}
