//! Pushes session queues and clean-session queues (one per gateway, for all its clean sessions) to gateways.

use super::reconnect_buffer::ReconnectBuffer;
use super::{LeaderContext, ShardLeader};
use crate::architecture::inspect::LeaderView;
use crate::architecture::ownership::peer::frame::{CleanQueueItem, Frame, OutgoingFrame, PUSH_BYTES};
use crate::base::ids::{NodeId, QueuePos, SessionId};
use crate::base::time::Instant;
use crate::gateway::outbound::queue_cache::PushedItem;
use crate::shard::state::read::PendingPacket;
use crate::shard::{FencingToken, GatewayId, ShardState};
use std::collections::{BTreeMap, BTreeSet};

/// Maximum number of items in one push frame.
const PUSH_ITEMS: usize = 64;
/// Flow control window of a clean-session queue (a gateway's queue for all its clean sessions): the maximum
/// number of items sent beyond the last position that the gateway has reported as delivered.
const CLEAN_WINDOW: u64 = 1_024;

/// The cursor of a session queue that is being pushed to a gateway.
#[derive(Debug)]
struct PushCursor {
    session: FencingToken,
    to: NodeId,
    next: Option<QueuePos>,
    /// The end of the send window, as last sent to the gateway.
    end: QueuePos,
    /// Whether the gateway waits for `StreamFlushed`, which confirms that all sendable items have been
    /// pushed.
    owes_flush: bool,
    /// The time at which the session connected, if this shard had not applied the attach then, or had to recall the
    /// previous connection. Cleared when the buffered QoS 0 messages are sent.
    waiting_since: Option<Instant>,
}

impl PushCursor {
    /// The position for the `RetainedPending` frame with which this push must start, if it has not started.
    /// An earlier notice may have been lost, or have arrived before the connection was open.
    fn owed_retained_end(&self, state: &ShardState) -> Option<QueuePos> {
        if self.end == QueuePos(0) { state.retained_end(self.session.session_id) } else { None }
    }
}

/// The send cursor of a clean-session queue, the queue that a shard keeps for all clean sessions of one
/// gateway.
#[derive(Debug)]
struct CleanQueueCursor {
    to: NodeId,
    next: QueuePos,
}

/// The queues that a leader pushes, and those among them that may have unsent items.
#[derive(Debug, Default)]
pub(crate) struct PushCursors {
    feeds: BTreeMap<SessionId, PushCursor>,
    ready: BTreeSet<SessionId>,
    clean_cursors: BTreeMap<GatewayId, CleanQueueCursor>,
    clean_queues_ready: BTreeSet<GatewayId>,
}

impl PushCursors {
    /// Handles a gateway's request to stream a session's queue. Streaming starts once this shard
    /// has applied the attach of the connection `session`.
    pub(crate) fn on_stream_queue(&mut self, from: NodeId, session: FencingToken, next: Option<QueuePos>) {
        // Ignore a delayed request from an earlier connection.
        if self.feeds.get(&session.session_id).is_some_and(|feed| feed.session > session) {
            return;
        }
        let waiting_since = self.feeds.get(&session.session_id).and_then(|feed| feed.waiting_since);
        let feed = PushCursor { session, to: from, next, end: QueuePos(0), owes_flush: false, waiting_since };
        self.feeds.insert(session.session_id, feed);
        self.ready.insert(session.session_id);
    }

    /// Handles a gateway's request to confirm that the session's queue has been pushed.
    pub(crate) fn on_flush_stream(&mut self, session: FencingToken) {
        if let Some(feed) = self.feeds.get_mut(&session.session_id).filter(|feed| feed.session == session) {
            feed.owes_flush = true;
            self.ready.insert(session.session_id);
        }
    }

    /// Handles a gateway's request to stream its clean-session queue (the messages for its clean sessions),
    /// starting at position `next`.
    pub(crate) fn on_stream_clean_queue(&mut self, from: NodeId, gateway: GatewayId, next: QueuePos) {
        self.clean_cursors.insert(gateway, CleanQueueCursor { to: from, next });
        self.clean_queues_ready.insert(gateway);
    }

    fn push_feed(&mut self, session: SessionId, buffer: &mut ReconnectBuffer, cx: &mut LeaderContext<'_>) {
        let Some(feed) = self.feeds.get_mut(&session) else { return };
        let Some(session_state) = cx.state.session_state(session) else { return };
        if session_state.epoch > feed.session.epoch {
            self.feeds.remove(&session);
            return;
        }
        if session_state.epoch < feed.session.epoch {
            feed.waiting_since.get_or_insert(cx.clock.now);
        }
        // Until this shard has applied the attach, the queue belongs to the previous connection.
        if !session_state.is_bound(feed.session) || cx.state.is_suspended(session) {
            return;
        }
        let (shard, session, to) = (cx.state.shard(), feed.session, feed.to);
        let mut next = match feed.next {
            Some(next) => push_start(next, session_state.queue.base()),
            None => {
                // An earlier connection may have received the items below `sent`, so they need DUP.
                let (base, sent) = (session_state.queue.base(), session_state.queue.sent());
                cx.out.push(OutgoingFrame { to, frame: Frame::StreamStart { shard, session, base, sent } });
                base
            }
        };
        if let Some(end) = feed.owed_retained_end(cx.state) {
            cx.out.push(OutgoingFrame { to, frame: Frame::RetainedPending { shard, session, end } });
        }
        let end = session_state.send_end();
        loop {
            let (first, mut items, mut bytes) = (next, Vec::new(), 0);
            while next < end && has_capacity(items.len(), bytes) {
                let Some(pending) = cx.state.pending(session_state, next) else { break };
                items.push(match pending {
                    PendingPacket::Message { queued, message, .. } => {
                        bytes += message.size();
                        let corrected = cx.state.corrected_message(queued.offset, message);
                        PushedItem::Message {
                            queued: queued.clone(),
                            message: corrected.unwrap_or_else(|| message.clone()),
                        }
                    }
                    PendingPacket::Release => PushedItem::Release,
                    PendingPacket::Done => PushedItem::Done,
                });
                next = next.next();
            }
            // Send a frame without items only to extend a used-up send window. Otherwise the new end of the
            // window travels with the next message.
            if items.is_empty() && (end == feed.end || next < feed.end) {
                break;
            }
            feed.end = end;
            let frame = Frame::Push { shard, session, wall: cx.clock.time, first, end, items };
            cx.out.push(OutgoingFrame { to, frame });
        }
        if next < end {
            cx.state.request_if_uncached(session.session_id, next);
        }
        feed.next = Some(next);
        // The push may have stopped early, at a message that must first be read from disk.
        let is_flushed = next >= end.min(session_state.queue.tail()) && std::mem::take(&mut feed.owes_flush);
        buffer.flush(session, to, feed.waiting_since, cx);
        feed.waiting_since =
            buffer.must_buffer(session.session_id).then(|| feed.waiting_since.unwrap_or(cx.clock.now));
        if is_flushed {
            cx.out.push(OutgoingFrame { to, frame: Frame::StreamFlushed { shard, session } });
        }
    }

    fn push_clean_queue(&mut self, gateway: GatewayId, cx: &mut LeaderContext<'_>) {
        let Some(feed) = self.clean_cursors.get_mut(&gateway) else { return };
        let Some(clean_queue) = cx.state.clean_queue(gateway) else {
            self.clean_cursors.remove(&gateway);
            return;
        };
        feed.next = push_start(feed.next, clean_queue.base());
        let end = QueuePos(clean_queue.base().0 + threshold!(CleanQueueMessages, CLEAN_WINDOW))
            .min(clean_queue.tail());
        let (shard, to) = (cx.state.shard(), feed.to);
        while feed.next < end {
            let unlogged_id = cx.state.unlogged_publish_id(gateway, feed.next);
            if let Some((unlogged_id, entry)) = unlogged_id.zip(clean_queue.get(feed.next)) {
                let (position, message) = (feed.next, cx.state.message(entry.offset).clone());
                let frame = Frame::CleanPushRetry {
                    shard,
                    gateway,
                    wall: cx.clock.time,
                    position,
                    message,
                    unlogged_id,
                };
                cx.out.push(OutgoingFrame { to, frame });
                feed.next = feed.next.next();
                continue;
            }
            let (first, mut items, mut bytes) = (feed.next, Vec::new(), 0);
            while feed.next < end && has_capacity(items.len(), bytes) {
                if cx.state.unlogged_publish_id(gateway, feed.next).is_some() {
                    break;
                }
                let entry = clean_queue.get(feed.next);
                let message = entry.map(|entry| cx.state.message(entry.offset).clone());
                bytes += message.as_ref().map_or(0, |message| message.size());
                items.push(CleanQueueItem { message, tag: entry.and_then(|entry| entry.tag) });
                feed.next = feed.next.next();
            }
            let frame = Frame::CleanPush { shard, gateway, wall: cx.clock.time, first, items };
            cx.out.push(OutgoingFrame { to, frame });
        }
    }

    /// Schedules the queues of `sessions`, which may have new items or a wider window.
    pub(crate) fn schedule(&mut self, sessions: impl IntoIterator<Item = SessionId>) {
        self.ready.extend(sessions);
    }

    pub(super) fn schedule_clean_queues(&mut self, gateways: impl IntoIterator<Item = GatewayId>) {
        self.clean_queues_ready.extend(gateways);
    }

    /// Whether a gateway has asked for the queue of `session` over its current link.
    fn is_requested(&self, session: SessionId) -> bool {
        self.feeds.contains_key(&session)
    }

    pub(super) fn has_work(&self) -> bool {
        !self.ready.is_empty() || !self.clean_queues_ready.is_empty()
    }

    /// The next position to push from the clean-session queue of `gateway`, if the gateway has requested it.
    pub(super) fn clean_next(&self, gateway: GatewayId) -> Option<QueuePos> {
        self.clean_cursors.get(&gateway).map(|feed| feed.next)
    }

    /// The time at which a connection of `session` began to wait for its buffered QoS 0 messages. `None` if
    /// this shard knows that the connection has ended.
    pub(super) fn waiting_since(&self, session: SessionId, state: &ShardState) -> Option<Instant> {
        let (feed, session_state) = (self.feeds.get(&session)?, state.session_state(session)?);
        feed.waiting_since
            .filter(|_| session_state.epoch < feed.session.epoch || session_state.is_bound(feed.session))
    }

    /// Stops the push to the ended connection `session`, but not one to a later connection.
    pub(super) fn on_unbound(&mut self, session: FencingToken) {
        if self.feeds.get(&session.session_id).is_some_and(|feed| feed.session <= session) {
            self.feeds.remove(&session.session_id);
        }
    }

    pub(super) fn on_peer_down(&mut self, peer: NodeId) {
        self.feeds.retain(|_, feed| feed.to != peer);
        self.clean_cursors.retain(|_, feed| feed.to != peer);
    }

    /// Adds the pushes to the gateway of `node` to `view`.
    pub(super) fn describe(&self, node: NodeId, view: &mut LeaderView<'_>) {
        let feeds = self.feeds.values().filter(|feed| feed.to == node);
        view.feeds.extend(feeds.map(|feed| (feed.session, feed.next.map(|next| (next, feed.end)))));
        let clean_cursors = self.clean_cursors.iter().filter(|(_, feed)| feed.to == node);
        view.clean_cursors.extend(clean_cursors.map(|(gateway, feed)| (*gateway, feed.next)));
    }

    /// Describes a queue item that a gateway has requested and may receive, while its queue is not marked
    /// as ready.
    pub(super) fn unscheduled_push(&self, state: &ShardState) -> Option<String> {
        let mut feeds = self.feeds.iter().filter(|(session, _)| !self.ready.contains(session));
        let of_session = feeds.find_map(|(session, feed)| {
            let session_state = state.session_state(*session).filter(|one| one.is_bound(feed.session))?;
            if state.is_suspended(*session) {
                return None;
            }
            let Some(next) = feed.next else {
                return Some(format!("the start of a session's queue for node {}", feed.to));
            };
            (next < session_state.send_end() && state.pending(session_state, next).is_some())
                .then(|| format!("item {next} of a session's queue for node {}", feed.to))
        });
        of_session.or_else(|| {
            let mut feeds =
                self.clean_cursors.iter().filter(|(gateway, _)| !self.clean_queues_ready.contains(gateway));
            feeds.find_map(|(gateway, feed)| {
                let clean_queue = state.clean_queue(*gateway)?;
                (feed.next
                    < QueuePos(clean_queue.base().0 + threshold!(CleanQueueMessages, CLEAN_WINDOW))
                        .min(clean_queue.tail()))
                .then(|| format!("item {} of the clean-session queue for node {}", feed.next, feed.to))
            })
        })
    }

    /// Returns the session's latest connection known to this shard, and the node to send its messages
    /// to. The node is `None` until the connection's gateway has requested the session's queue. Returns
    /// `None` if the shard does not know the session.
    pub(super) fn locate_session(
        &self,
        session: SessionId,
        state: &ShardState,
    ) -> Option<(FencingToken, Option<NodeId>)> {
        let session_state = state.session_state(session)?;
        let epoch = session_state.bound.map_or(session_state.epoch, |bound| bound.epoch);
        // Send only to a gateway that has requested the session's queue. Before that request, the
        // gateway may not know yet that the connection is attached.
        let fed = self.feeds.get(&session).filter(|feed| session_state.is_bound(feed.session));
        Some((FencingToken { session_id: session, epoch }, fed.map(|feed| feed.to)))
    }

    /// Like [`PushCursors::locate_session`], but the node is also `None` until the gateway has been told
    /// about pending retained messages, which a QoS 0 message must not overtake.
    pub(super) fn locate_for_qos0(
        &self,
        session: SessionId,
        state: &ShardState,
    ) -> Option<(FencingToken, Option<NodeId>)> {
        let (fencing_token, node) = self.locate_session(session, state)?;
        Some((fencing_token, node.filter(|_| self.feeds[&session].owed_retained_end(state).is_none())))
    }
}

/// The position at which a push starts, given the `next` unsent position and the queue's `base`. Any
/// earlier position is legal, because a gateway skips the items that it has.
fn push_start(next: QueuePos, base: QueuePos) -> QueuePos {
    if next > base && buggify!(ResendPushedItems) { QueuePos(next.0 - 1) } else { next }
}

/// Whether a push frame with `items` items of `bytes` in total takes another item.
fn has_capacity(items: usize, bytes: u64) -> bool {
    items == 0 || (items < PUSH_ITEMS && bytes < PUSH_BYTES && !buggify!(SmallPushFrames))
}

impl ShardLeader {
    /// Pushes new items of queues and outboxes, and sends the answers that have become ready.
    pub(crate) fn push_all(&mut self, cx: &mut LeaderContext<'_>) {
        if self.refused.is_over() {
            self.resume_requests(cx);
        }
        self.takeovers.answer_session_queries(cx);
        for session in std::mem::take(&mut self.pushes.ready) {
            self.pushes.push_feed(session, &mut self.reconnect_buffer, cx);
            self.suspicions.is_stale |= cx.state.is_suspended(session) && self.pushes.is_requested(session);
        }
        for gateway in std::mem::take(&mut self.pushes.clean_queues_ready) {
            self.pushes.push_clean_queue(gateway, cx);
            self.release_throttled(gateway, cx);
        }
        self.outboxes.push_all(cx);
    }
}
