//! Unlogged publishes: QoS 1 and 2 messages whose only subscribers are clean sessions. No durable
//! queue needs them, so they bypass the Raft log.
//!
//! An unlogged publish is acknowledged when both conditions hold:
//! - Every subscriber gateway has received the message.
//! - A quorum still follows this leader. A newer leader could have accepted other subscriptions.
//!
//! If a condition fails or times out, the publisher's gateway retries through the log. The first
//! publish of each connection is also logged, because that entry fences the client's earlier
//! connections on all replicas and future leaders.
//!
//! This module holds the state of each role: `publisher` at the publisher's gateway, `tracker` and
//! `retry_barrier` at the leader, and [`UnloggedReceiver`] at the subscriber's gateway. The leader and the
//! shard client drive it from their own `unlogged_publish` modules.

mod dedup;
mod publisher;
mod retry_barrier;
mod tracker;

use super::peer::frame::{Frame, Frames, OutgoingFrame, PUSH_BYTES, UnloggedMessage};
use crate::base::ids::{NodeId, ShardId, Term};
use crate::message::Message;
use crate::shard::{GatewayId, UnloggedPublishId};
use dedup::UnloggedDedup;
pub(super) use publisher::{PublishPath, SentUnloggedPublish, UnloggedPublishes};
use std::collections::BTreeMap;
use std::rc::Rc;
pub(super) use tracker::UnloggedTracker;

/// A node's response to a leadership check.
#[derive(Clone, Copy, Debug)]
pub(super) struct LeadershipCheckReply {
    /// Whether the node's gateway regards the sender as the leader, and so has delivered its pushes.
    pub(super) accepts_leader: bool,
    /// Whether the node has a replica that has not seen a later term, and so counts towards the quorum.
    pub(super) votes: bool,
}

/// The state of a subscriber's gateway.
#[derive(Debug, Default)]
pub(super) struct UnloggedReceiver {
    dedup: UnloggedDedup,
    /// The leadership confirmations still to send, after this node answered publishes on a leader's behalf.
    /// By leader and shard: the leader's term, and the sequence number of its last message.
    deferred: BTreeMap<(NodeId, ShardId), (Term, u64)>,
}

impl UnloggedReceiver {
    /// Handles a [`Frame::UnloggedPush`] of the current leader, and passes each new message to `deliver`.
    pub(super) fn on_push(
        &mut self,
        shard: ShardId,
        publishers: &[(GatewayId, u64)],
        messages: Vec<UnloggedMessage>,
        mut deliver: impl FnMut(Rc<Message>),
    ) {
        for (publisher, answered) in publishers {
            self.dedup.forget(shard, *publisher, *answered);
        }
        for UnloggedMessage { from, number, message } in messages {
            if self.dedup.note(shard, UnloggedPublishId { gateway: publishers[usize::from(from)].0, number })
            {
                deliver(message);
            }
        }
    }

    pub(super) fn has_delivered(&self, shard: ShardId, unlogged_id: UnloggedPublishId) -> bool {
        self.dedup.has(shard, unlogged_id)
    }

    /// Defers the reply to the leadership check of `leader` until the next heartbeats. The reply is not
    /// urgent, because this node has already answered the publishers on the leader's behalf.
    pub(super) fn defer_confirmation(&mut self, leader: NodeId, shard: ShardId, term: Term, upto: u64) {
        self.deferred.insert((leader, shard), (term, upto));
    }

    pub(super) fn flush_confirmations(&mut self, out: &mut Frames) {
        for ((to, shard), (term, upto)) in std::mem::take(&mut self.deferred) {
            let frame = Frame::LeaderCheckResponse { shard, term, upto, accepts_leader: true, votes: true };
            out.push(OutgoingFrame { to, frame });
        }
    }
}

/// Splits `items` into batches, so that no frame is much larger than [`PUSH_BYTES`].
pub(crate) fn batches<T>(items: Vec<T>, size: impl Fn(&T) -> u64) -> impl Iterator<Item = Vec<T>> {
    let mut items = items.into_iter();
    std::iter::from_fn(move || {
        let mut bytes = 0;
        let fits = |item: &&T| {
            let fits = bytes == 0 || (bytes < PUSH_BYTES && !buggify!(SmallUnloggedBatches));
            bytes += size(item);
            fits
        };
        match items.as_slice().iter().take_while(fits).count() {
            0 => None,
            // Common case: everything fits into one batch, which reuses the allocation.
            all if all == items.len() => Some(std::mem::take(&mut items).collect()),
            some => Some(items.by_ref().take(some).collect()),
        }
    })
}

#[cfg(test)]
mod tests {
    use super::{PUSH_BYTES, batches};

    #[test]
    fn batch_ends_when_it_reaches_byte_limit() {
        let divided = |sizes: &[u64]| -> Vec<usize> {
            batches(sizes.to_vec(), |size| *size).map(|batch| batch.len()).collect()
        };
        assert!(divided(&[]).is_empty());
        assert_eq!(divided(&[1, PUSH_BYTES - 2, 1]), [3]);
        assert_eq!(divided(&[PUSH_BYTES, 1, 1, 2 * PUSH_BYTES, 3]), [1, 3, 1]);
    }
}
