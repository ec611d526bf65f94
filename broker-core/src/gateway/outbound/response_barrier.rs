//! Keeps responses from overtaking the messages that a single node would send first: a resumed session's
//! queue after CONNACK, and the retained messages after SUBACK.
//!
//! In a cluster those messages come from other nodes. A device that sleeps once it has its PUBACK would
//! miss them. Publishes still take effect at once; only their responses wait.

use super::BARRIER_TIMEOUT;
use super::barrier_state::ResponseBarrier;
use crate::base::ids::ShardId;
use crate::codec::packet::Packet;
use crate::gateway::client::ClientHandle;

/// Once this many responses are held back, they are sent without waiting for the earlier messages.
const RESPONSES_MAX: usize = 1_024;

impl ClientHandle<'_> {
    /// Holds the responses until [`ClientHandle::on_stream_flushed`] is called for `shard`. Returns false if
    /// the connection is a peer's or a bridge's, whose responses never wait.
    pub(crate) fn await_stream_flush(&mut self, shard: ShardId) -> bool {
        if self.conn.is_client() {
            self.raise_response_barrier().awaited.insert(shard);
        }
        self.conn.is_client()
    }

    /// Whether the responses wait for the session's queue in `shard`.
    pub(crate) fn awaits_stream_flush(&mut self, shard: ShardId) -> bool {
        self.response_barrier().is_some_and(|it| it.awaited.contains(shard))
    }

    /// Records that the leader of `shard` has pushed as much of the session's queue as may be sent.
    pub(crate) fn on_stream_flushed(&mut self, shard: ShardId) {
        let Some(barrier) = self.response_barrier() else { return };
        barrier.awaited = barrier.awaited.iter().filter(|other| *other != shard).collect();
        self.schedule_delivery();
    }

    /// Starts holding back responses, if it has not yet. The caller must make sure that a delivery pass
    /// follows.
    pub(super) fn raise_response_barrier(&mut self) -> &mut ResponseBarrier {
        let deadline = self.shared.turn.now + BARRIER_TIMEOUT;
        if self.response_barrier().is_none() {
            self.shared.barrier_deadlines.push_back((deadline, self.id));
        }
        self.connected().cold.response_barrier.get_or_insert_with(|| {
            let (awaited, responses) = Default::default();
            Box::new(ResponseBarrier { deadline, awaited, responses, is_abandoned: false })
        })
    }

    /// Queues a response that [`ResponseBarrier::holds`], and that fits the client's Maximum Packet Size.
    pub(in crate::gateway) fn hold_response(&mut self, packet: Packet) {
        let barrier = self.response_barrier().expect("the barrier is up");
        barrier.responses.push(packet);
        if barrier.responses.len() >= RESPONSES_MAX {
            self.abandon_response_barrier();
        }
    }

    /// Lowers the barrier if all awaited messages have arrived, and returns whether it did. Call this after
    /// a delivery pass, which has sent as many of them as flow control allows.
    pub(super) fn lower_response_barrier(&mut self) -> bool {
        let is_due = self.conn.connected().is_some_and(|connected| {
            let has_retained = connected.cold.retained_barrier.is_down();
            let barrier = connected.cold.response_barrier.as_ref();
            barrier.is_some_and(|it| it.is_abandoned || (it.awaited.is_empty() && has_retained))
        });
        if is_due {
            self.send_held_responses();
            self.connected().cold.response_barrier = None;
        }
        is_due
    }

    pub(super) fn expire_response_barrier(&mut self) {
        let now = self.shared.turn.now;
        if self.response_barrier().is_some_and(|barrier| barrier.deadline <= now) {
            self.abandon_response_barrier();
        }
    }

    /// Sends the held responses, and holds no further ones.
    pub(in crate::gateway) fn abandon_response_barrier(&mut self) {
        if self.response_barrier().is_some() {
            self.send_held_responses();
            self.schedule_delivery();
        }
    }

    fn send_held_responses(&mut self) {
        let Some(barrier) = self.response_barrier() else { return };
        barrier.is_abandoned = true;
        for packet in std::mem::take(&mut barrier.responses) {
            assert!(self.send(packet).is_ok(), "only responses that fit are held");
        }
    }

    pub(super) fn response_barrier(&mut self) -> Option<&mut ResponseBarrier> {
        // Check through a shared borrow first: a mutable borrow allocates the cold state.
        let connected = self.conn.connected_mut().filter(|it| it.cold.response_barrier.is_some())?;
        connected.cold.response_barrier.as_deref_mut()
    }
}
