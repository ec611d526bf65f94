//! Sends QoS 1 and 2 publishes on the unlogged path, which bypasses the Raft log. The shard's
//! leader either confirms that all subscriber gateways have the message, or has the gateway retry
//! it through the log. See [`unlogged_publish`](crate::architecture::ownership::unlogged_publish).

use super::ShardClient;
use super::ack_order::PublishSequence;
use super::client::HeldPublish;
use crate::architecture::effects;
use crate::architecture::ownership::peer::frame::{Frame, Frames, OutgoingFrame, UnloggedPublishItem};
use crate::architecture::ownership::unlogged_publish::{SentUnloggedPublish, batches};
use crate::base::ids::ShardId;
use crate::base::time::{Duration, Instant, WallTime};
use crate::gateway::Gateway;
use crate::gateway::inbound::ResponseCodes;
use crate::shard::{GatewayId, UnloggedPublishId};

/// Backoff after an unlogged publish falls back to the log. For this long, the connection's
/// publishes to that shard are logged directly.
const UNLOGGED_BACKOFF: Duration = Duration::from_secs(10);
/// The gateway's timeout for retrying an unlogged publish through the Raft log. Normally the
/// leader's shorter timeout triggers the retry. This one is needed when a subscriber gateway
/// answers on the leader's behalf and that answer is lost.
const UNLOGGED_TIMEOUT: Duration = Duration::from_secs(2);

impl ShardClient {
    /// Sends the queued unlogged publishes to their leaders, batched per event-loop turn.
    pub(crate) fn send_unlogged_publishes(&mut self, wall: WallTime, out: &mut Frames) {
        for shard in std::mem::take(&mut self.unlogged_pending).iter() {
            if self.holds_qos0(shard) {
                continue;
            }
            let stream = &mut self.streams[usize::from(shard.0)];
            let Some(to) = stream.requests.leader().filter(|_| stream.unlogged.has_unsent()) else {
                continue;
            };
            let (gateway, answered) = (stream.gateway, stream.unlogged.answered());
            let (mut first, unsent) = stream.unlogged.take_unsent();
            let publishes = unsent.map(|publish| UnloggedPublishItem {
                session: publish.session,
                message: publish.message.clone(),
            });
            for publishes in
                batches(publishes.collect(), |publish: &UnloggedPublishItem| publish.message.size())
            {
                let count = publishes.len() as u64;
                let frame = Frame::UnloggedPublish { shard, gateway, wall, answered, first, publishes };
                out.push(OutgoingFrame { to, frame });
                first += count;
            }
        }
    }

    /// Handles the answers to unlogged publishes: acknowledges each, or retries it through the log.
    pub(crate) fn on_unlogged_answers(
        &mut self,
        shard: ShardId,
        from: GatewayId,
        answers: Vec<(u64, Option<bool>)>,
        gateway: &mut Gateway,
    ) {
        if self.stream(shard).gateway != from {
            return;
        }
        for (number, answer) in answers {
            let Some(pending) = self.stream(shard).unlogged.take(number) else { continue };
            let Some(matched) = answer else {
                let conn = pending.conn;
                self.requeue_for_log(shard, Some(number), pending, Some(gateway.now() + UNLOGGED_BACKOFF));
                self.send_held_publishes(conn, gateway.now());
                continue;
            };
            let SentUnloggedPublish { conn, ack_slot, .. } = pending;
            let committed = self.at_once();
            let Some(client) = self.clients.get_mut(&conn) else { continue };
            client.path(shard).unlogged -= 1;
            if let Some(ack_slot) = ack_slot {
                let reason = effects::accepted(matched);
                client.acks.finish(ack_slot, Some((committed, ResponseCodes::Reason(reason))));
                self.flush_publish_acks(conn, gateway);
            }
            self.send_held_publishes(conn, gateway.now());
        }
    }

    /// Retries timed-out unlogged publishes through the Raft log.
    pub(crate) fn retry_timed_out_unlogged(&mut self, now: Instant) {
        for shard in self.placement.all() {
            let stream = &self.streams[usize::from(shard.0)];
            let waits_since =
                stream.unlogged.oldest_pending_since().filter(|_| stream.requests.leader().is_some());
            if waits_since.is_some_and(|since| {
                now.saturating_since(since) >= UNLOGGED_TIMEOUT || buggify!(EarlyUnloggedRetry)
            }) {
                self.retry_unlogged_through_log(shard, Some(now + UNLOGGED_BACKOFF), now);
            }
        }
    }

    /// Retries all unanswered unlogged publishes to `shard` through the Raft log, because their
    /// outcome is unknown after a leader change, a reconnect or a timeout. The affected connections
    /// do not use the unlogged path again before the time `from`.
    pub(super) fn retry_unlogged_through_log(&mut self, shard: ShardId, from: Option<Instant>, now: Instant) {
        for (number, pending) in self.stream(shard).unlogged.take_all() {
            let conn = pending.conn;
            self.requeue_for_log(shard, number, pending, from);
            self.send_held_publishes(conn, now);
        }
    }

    /// Requeues an unlogged publish, in order, for retry through the Raft log. `number` is its
    /// sequence number if it was already sent, which lets subscriber gateways deduplicate the
    /// retry. The connection's publishes to `shard` use the log until the time `from`.
    fn requeue_for_log(
        &mut self,
        shard: ShardId,
        number: Option<u64>,
        pending: SentUnloggedPublish<Option<PublishSequence>>,
        from: Option<Instant>,
    ) {
        let SentUnloggedPublish { conn, ack_slot, publish, .. } = pending;
        if !self.clients.contains_key(&conn) {
            return;
        }
        let stream = self.stream(shard);
        let gateway = stream.gateway;
        number.into_iter().for_each(|number| stream.unlogged.repeat(number));
        let unlogged_id = number.map(|number| UnloggedPublishId { gateway, number });
        let Some(client) = self.clients.get_mut(&conn) else { return };
        marker!(UnloggedPublishRetried);
        client.path(shard).on_fallback_to_log(from.filter(|_| !buggify!(SkipUnloggedBackoff)));
        let later = client.held.iter().position(|held| held.ack_slot > ack_slot);
        client.held.insert(
            later.unwrap_or(client.held.len()),
            HeldPublish { shard, publish, ack_slot, unlogged_id },
        );
    }
}
