//! The state that a topic's shard holds for a session that subscribes to its topics or publishes
//! QoS 2 messages to them.

use super::entry::Attachment;
use super::queue::Queue;
use super::request_id::GatewayId;
use super::session::Subscription;
use crate::base::ids::{Epoch, PacketId, Position};
use crate::topic::TopicFilter;
use bytestring::ByteString;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

#[doc(hidden)]
pub use crate::compat::names::shard_participant::*;

/// The part of a session's state that one topic shard holds.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Participant {
    /// The client identifier.
    pub client_id: ByteString,
    /// The highest connection epoch seen by this shard. Requests with a lower epoch are rejected. A
    /// publish may raise it before the `Bind` from the session's shard arrives.
    pub epoch: Epoch,
    /// The connection that may read the queue, as reported by the session's shard.
    pub bound: Option<BoundConnection>,
    /// The maximum number of positions that a gateway may send beyond the committed progress.
    pub span: u64,
    /// The session's subscriptions that can match topics of this shard.
    pub routes: BTreeMap<TopicFilter, Subscription>,
    /// The packet identifiers of QoS 2 publishes that were received but not released.
    pub inbound: BTreeSet<PacketId>,
    /// The messages queued for the session.
    pub queue: Queue,
}

/// The connection that may read a session's queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BoundConnection {
    /// The connection's epoch.
    pub epoch: Epoch,
    /// The connection's gateway as known to the session's shard, so the generation is that of the
    /// gateway's stream to that shard.
    pub gateway: GatewayId,
}

impl Participant {
    /// Creates a participant with no subscriptions, messages or connection.
    pub(super) fn new(client_id: ByteString, epoch: Epoch) -> Self {
        Participant {
            client_id,
            epoch,
            bound: None,
            span: 0,
            routes: BTreeMap::new(),
            inbound: BTreeSet::new(),
            queue: Queue::default(),
        }
    }

    /// The fields that precede the queue's slots in a snapshot.
    pub(super) fn before_slots(&self) -> impl Serialize + '_ {
        let Participant { client_id, epoch, bound, span, routes, inbound, queue } = self;
        (client_id, epoch, bound, span, routes, inbound, queue.before_slots())
    }

    /// The first position that the gateway may not send until more progress is committed.
    pub fn send_end(&self) -> Position {
        Position(self.queue.base().0 + self.span)
    }

    /// Whether this attachment may read the queue.
    pub fn is_bound(&self, attachment: Attachment) -> bool {
        self.bound.is_some_and(|bound| bound.epoch == attachment.epoch)
    }
}

/// The number of positions that a gateway may send beyond the committed progress. It is slightly
/// over two receive windows, so that progress can be committed lazily without stalling the client,
/// and it bounds the deliveries in doubt after a crash. It is smaller than each shard's range of
/// packet identifiers, so that no two in-flight positions share an identifier.
pub(super) fn send_span(window: u16, shards: u16) -> u64 {
    let max = (1 << 15) / (u64::from(shards) + 1);
    (2 * u64::from(window) + 16).min(max)
}
