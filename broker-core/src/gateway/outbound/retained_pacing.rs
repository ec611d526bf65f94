//! Requests the batches of [retained cursors](crate::shard::retained_cursors) at the pace of their client.
//!
//! ```text
//!  requested ── answer ──► arrived ── the last batch is sent ──► closed
//!      ▲                      │
//!      └── the batch is sent ─┘
//! ```
//!
//! Live QoS 0 messages bypass the shard's state, so it cannot put a retained message before them. They wait
//! at the [retained barrier](super::retained_barrier) until the cursor is closed.

use super::retained_barrier::{CleanSessionCursor, PacedRetainedCursor, RetainedBatch};
use crate::base::ids::{ConnId, QueuePos, ShardId};
use crate::gateway::Gateway;
use crate::gateway::client::ClientHandle;
use crate::gateway::intent::ClientIntent;
use crate::shard::FencingToken;
use crate::shard::retained_op::RetainedOp;

/// The next batch is requested once the send buffer has drained to this size.
const SEND_BUFFER_LOW_BYTES: usize = 64 << 10;

impl Gateway {
    /// Starts to pace the cursor of a clean session's subscription. Its first batch counts as requested.
    pub(crate) fn open_clean_cursor(&mut self, conn: ConnId, shard: ShardId, clean: CleanSessionCursor) {
        let close = |tag| ClientIntent::Retained { conn, shard, op: RetainedOp::CloseClean { tag } };
        let Some(connected) = self.conns.connected_mut(conn) else {
            return self.shared.intents.push(close(clean.tag));
        };
        let cursors = &mut connected.cold.retained_barrier.cursors;
        // As for a durable session, a repeated subscription keeps only its oldest and its newest cursor.
        let earlier = cursors.iter().filter(|it| it.shard == shard).filter_map(|it| it.clean.as_ref());
        let repeated = earlier.filter(|it| (&it.filter, it.options) == (&clean.filter, clean.options));
        if let Some(superseded) = repeated.skip(1).last() {
            self.shared.intents.push(close(superseded.tag));
        }
        cursors.push(PacedRetainedCursor {
            shard,
            clean: Some(clean),
            batch: RetainedBatch::Requested { is_stale: false },
        });
    }

    /// Handles the notice that `shard` has retained messages for a durable session, and has queued some of
    /// them below `end`. A stale or repeated notice only costs a request.
    pub(crate) fn on_retained_pending(&mut self, session: FencingToken, shard: ShardId, end: QueuePos) {
        // The internal connection of a migrating session does not consume its queue.
        let Some(mut client) = self.client_of(session).filter(|client| !client.conn.is_peer) else { return };
        let barrier = &mut client.connected().cold.retained_barrier;
        let arrived = RetainedBatch::Arrived { end, is_last: false };
        match barrier.batch_mut(shard, None) {
            Some(RetainedBatch::Requested { is_stale }) => *is_stale = true,
            Some(batch) => *batch = arrived,
            None => barrier.cursors.push(PacedRetainedCursor { shard, clean: None, batch: arrived }),
        }
        client.schedule_delivery();
    }

    /// Records that a batch was delivered to the clean subscription `tag`. Without a tag, it was appended to
    /// the durable session's queue, below `end`.
    pub(crate) fn on_retained_batch(
        &mut self,
        conn: ConnId,
        shard: ShardId,
        tag: Option<u64>,
        end: QueuePos,
        is_last: bool,
    ) {
        let Some(mut client) = self.client(conn) else { return };
        let Some(connected) = client.conn.connected_mut() else { return };
        let barrier = &mut connected.cold.retained_barrier;
        // One finished cursor keeps the barrier up. More would pile up for a client that subscribes without
        // reading.
        if is_last {
            barrier.cursors.retain(|it| {
                it.shard != shard || !matches!(it.batch, RetainedBatch::Arrived { is_last: true, .. })
            });
        }
        if let Some(batch) = barrier.batch_mut(shard, tag) {
            let is_stale = matches!(batch, RetainedBatch::Requested { is_stale: true });
            *batch = RetainedBatch::Arrived { end, is_last: is_last && !is_stale };
            client.schedule_delivery();
        }
    }
}

impl ClientHandle<'_> {
    /// Requests the next batch of each cursor whose previous batch is sent, or closes the cursor. Call this
    /// after a delivery pass.
    pub(super) fn pace_retained(&mut self) {
        let is_due = self.conn.connected().is_some_and(|connected| {
            let cold = &connected.cold;
            !cold.retained_barrier.cursors.is_empty()
                && connected.local_queue.is_empty()
                && cold.qos0_backlog.is_empty()
                && cold.suback_barrier.is_none()
                && self.conn.send_buffer.bytes() <= SEND_BUFFER_LOW_BYTES
        });
        let Some(connected) = self.conn.connected_mut().filter(|_| is_due) else { return };
        let mut closed = Vec::new();
        connected.cold.retained_barrier.cursors.retain_mut(|PacedRetainedCursor { shard, clean, batch }| {
            let RetainedBatch::Arrived { end, is_last } = *batch else { return true };
            if is_last {
                closed.push(*shard);
                return false;
            }
            let op = match (clean, connected.cursors.get_mut(*shard).map(|queue| queue.window.next())) {
                (Some(clean), _) => RetainedOp::FetchClean { tag: clean.tag },
                (None, Some(sent)) if sent >= end => RetainedOp::Fetch { session: connected.session, sent },
                (None, _) => return true,
            };
            self.shared.intents.push(ClientIntent::Retained { conn: self.id, shard: *shard, op });
            *batch = RetainedBatch::Requested { is_stale: false };
            true
        });
        for shard in closed {
            self.release_behind_retained(shard);
        }
    }
}
