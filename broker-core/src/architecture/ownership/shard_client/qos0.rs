//! Sends the QoS 0 publishes that bypass the log, and holds them while their shard's leadership is
//! transferred.

use super::ShardClient;
use crate::architecture::ownership::peer::frame::{Frame, Frames, OutgoingFrame};
use crate::base::ids::{ShardId, Term};
use crate::base::time::{Duration, Instant};
use crate::event::DropReason;
use crate::gateway::Gateway;
use crate::gateway::outbound::deliver::drop_event;
use crate::message::Message;
use crate::shard::FencingToken;
use std::rc::Rc;

/// Beyond this size of a shard's held messages, QoS 0 takes the logged path, which has backpressure.
const HELD_BYTES_MAX: u64 = 4 << 20;
/// The memory that a held message needs beside its size.
const MESSAGE_OVERHEAD_BYTES: u64 = 256;
/// If no leader has announced itself after this time, the transfer has ended in an outage.
const HOLD_TIMEOUT: Duration = Duration::from_secs(3);

/// The QoS 0 messages that wait for the end of a leadership transfer, each with its publisher's connection.
#[derive(Debug)]
pub(super) struct HeldQos0 {
    since: Instant,
    messages: Vec<(FencingToken, Rc<Message>)>,
    bytes: u64,
}

impl ShardClient {
    /// Holds the QoS 0 messages for `shard` until a leader announces itself.
    pub(crate) fn hold_qos0(&mut self, shard: ShardId, now: Instant) {
        self.held_qos0.entry(shard).or_insert(HeldQos0 { since: now, messages: Vec::new(), bytes: 0 });
    }

    /// Whether `shard` has held messages, which later publishes must not overtake.
    pub(super) fn holds_qos0(&self, shard: ShardId) -> bool {
        self.held_qos0.get(&shard).is_some_and(|held| !held.messages.is_empty())
    }

    /// Whether [`ShardClient::send_qos0`] can take another message.
    pub(super) fn has_qos0_capacity(&self, shard: ShardId) -> bool {
        self.held_qos0.get(&shard).is_none_or(|held| held.bytes < HELD_BYTES_MAX)
    }

    /// Holds a message, or sends it to the shard's leader. Without a leader, the message is dropped.
    pub(super) fn send_qos0(
        &mut self,
        shard: ShardId,
        session: FencingToken,
        message: Rc<Message>,
        gateway: &mut Gateway,
        out: &mut Frames,
    ) {
        if let Some(held) = self.held_qos0.get_mut(&shard) {
            held.bytes += message.size() + MESSAGE_OVERHEAD_BYTES;
            return held.messages.push((session, message));
        }
        let (Some(to), term) = self.stream(shard).requests.leadership() else {
            return gateway.event(drop_event(None, &message, DropReason::InTransit));
        };
        let wall = gateway.wall();
        let frame = Frame::Qos0PublishInTerm { shard, term: Term(term), session, wall, message };
        out.push(OutgoingFrame { to, frame });
    }

    /// Ends the hold of `shard`, and sends its messages.
    pub(super) fn release_qos0(&mut self, shard: ShardId, gateway: &mut Gateway, out: &mut Frames) {
        for (session, message) in self.held_qos0.remove(&shard).into_iter().flat_map(|held| held.messages) {
            self.send_qos0(shard, session, message, gateway, out);
        }
    }

    /// Ends the holds that have timed out. Called each tick.
    pub(crate) fn expire_held_qos0(&mut self, gateway: &mut Gateway, out: &mut Frames) {
        let now = gateway.now();
        let is_expired = |held: &HeldQos0| now.saturating_since(held.since) >= HOLD_TIMEOUT;
        while let Some((&shard, _)) = self.held_qos0.iter().find(|(_, held)| is_expired(held)) {
            self.release_qos0(shard, gateway, out);
        }
    }
}
