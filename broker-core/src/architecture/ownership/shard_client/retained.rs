//! Passes the requests for [retained cursors](crate::shard::retained_cursors) to the shards, and their
//! answers to the gateway.

use super::ShardClient;
use super::stream::{RequestContext, RetainedRecipient};
use crate::base::ids::{ConnId, QueuePos, ShardId};
use crate::base::time::Instant;
use crate::gateway::Gateway;
use crate::gateway::outbound::retained_barrier::CleanSessionCursor;
use crate::shard::retained_op::RetainedOp;
use crate::shard::{ApplyResult, Op};
use crate::topic::TopicFilter;

impl ShardClient {
    /// Records that the subscription `tag` has a cursor, whose first batch ends at the clean-session queue
    /// position `end`.
    pub(super) fn on_cursor_opened(
        &mut self,
        shard: ShardId,
        tag: u64,
        filter: TopicFilter,
        end: QueuePos,
        gateway: &mut Gateway,
    ) {
        let stream = self.stream(shard);
        let Some(&RetainedRecipient { conn, qos, no_local, .. }) = stream.tags.get(&tag) else { return };
        stream.cursors.insert(tag, conn);
        stream.batch_ends.insert((end, tag), false);
        gateway.open_clean_cursor(conn, shard, CleanSessionCursor { tag, filter, options: (qos, no_local) });
    }

    pub(super) fn request_retained(&mut self, conn: ConnId, shard: ShardId, op: RetainedOp, now: Instant) {
        // The cursor may have ended, or been lost with the lease.
        if let RetainedOp::FetchClean { tag } | RetainedOp::CloseClean { tag } = op
            && !self.stream(shard).cursors.contains_key(&tag)
        {
            return;
        }
        self.request(shard, Op::Retained(op), RequestContext::Retained { conn, op }, now);
    }

    pub(super) fn on_retained_answer(
        &mut self,
        conn: ConnId,
        shard: ShardId,
        op: RetainedOp,
        verdict: &ApplyResult,
        gateway: &mut Gateway,
    ) {
        match (op, verdict) {
            (RetainedOp::Fetch { .. }, &ApplyResult::RetainedBatch { end, is_last }) => {
                gateway.on_retained_batch(conn, shard, None, end, is_last);
            }
            (RetainedOp::Fetch { session, .. }, _) => self.evict(session, gateway),
            (
                RetainedOp::FetchClean { tag } | RetainedOp::CloseClean { tag },
                &ApplyResult::RetainedBatch { end, is_last },
            ) => {
                *self.stream(shard).batch_ends.entry((end, tag)).or_default() |= is_last;
                self.complete_retained_batches(shard, gateway);
            }
            _ => gateway.close_unavailable(conn, "a shard refused a request for retained messages"),
        }
    }

    /// Tells the gateway about the batches that it has consumed from the clean-session queue.
    pub(super) fn complete_retained_batches(&mut self, shard: ShardId, gateway: &mut Gateway) {
        let stream = self.stream(shard);
        let Some(next) = stream.clean_next else { return };
        for ((end, tag), is_last) in stream.batch_ends.extract_if(..=(next, u64::MAX), |_, _| true) {
            let Some(&conn) = stream.cursors.get(&tag) else { continue };
            if is_last {
                stream.cursors.remove(&tag);
                stream.tags.remove(&tag);
            }
            gateway.on_retained_batch(conn, shard, Some(tag), end, is_last);
        }
    }
}
