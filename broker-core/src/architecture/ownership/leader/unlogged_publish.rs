//! Decides which publishes may bypass the Raft log, and passes them to the leader's tracker. See
//! [`unlogged_publish`](crate::architecture::ownership::unlogged_publish) for the protocol.

use super::ShardLeader;
use crate::architecture::ownership::clock::{ClockReading, convert_expiry};
use crate::architecture::ownership::peer::frame::{Frames, UnloggedPublishItem};
use crate::architecture::ownership::unlogged_publish::UnloggedTracker;
use crate::base::ids::{NodeId, Term};
use crate::base::time::WallTime;
use crate::message::Message;
use crate::raft::RaftGroup;
use crate::shard::deadlines::TOMBSTONE_TTL;
use crate::shard::{FencingToken, GatewayId, ShardState, UnloggedPublishId};

/// The content of a `Frame::UnloggedPublish`.
pub(crate) struct UnloggedBatch {
    pub(crate) from: GatewayId,
    pub(crate) wall: WallTime,
    pub(crate) answered: u64,
    pub(crate) first: u64,
    pub(crate) publishes: Vec<UnloggedPublishItem>,
}

impl ShardLeader {
    /// Handles a gateway's unlogged publishes: queues each for its subscriber gateways, or refuses
    /// it.
    pub(crate) fn on_unlogged_publishes(
        &mut self,
        group: &RaftGroup,
        state: &ShardState,
        batch: UnloggedBatch,
        clock: ClockReading,
    ) {
        let UnloggedBatch { from, wall, answered, first, publishes } = batch;
        self.last_seen.insert(from, clock.now);
        self.unlogged.forget_answered(from, answered);
        for (number, UnloggedPublishItem { session, message }) in (first..).zip(publishes) {
            let Some(subscribers) =
                self.unlogged_recipients(group, state, from, session, &message, clock.time)
            else {
                self.unlogged.refuse(from, number, session);
                continue;
            };
            let unlogged_id = UnloggedPublishId { gateway: from, number };
            self.unlogged.accept(
                unlogged_id,
                session,
                &convert_expiry(message, wall, clock.time),
                subscribers,
                clock.now,
            );
        }
    }

    /// Prepares a leadership transfer by refusing unlogged publishes until the next tick. Returns
    /// whether all earlier unlogged publishes are answered. A transfer would make the gateways
    /// retry the unanswered ones through the log.
    pub(crate) fn quiesce(&mut self) -> bool {
        self.unlogged.close()
    }

    /// The subscriber gateways of a message, or `None` if the message must be logged.
    fn unlogged_recipients(
        &mut self,
        group: &RaftGroup,
        state: &ShardState,
        from: GatewayId,
        session: FencingToken,
        message: &Message,
        time: WallTime,
    ) -> Option<Vec<GatewayId>> {
        let may = self.unlogged.admits(from, session)
            && group.transfer_target().is_none()
            && state.admits(session)
            && self.publisher_fencing.admit(&message.publisher, session, time, TOMBSTONE_TTL);
        let subscribers = state.unlogged_recipients(&message.topic).filter(|_| may)?;
        // The message bypasses the queue that each gateway has for its clean sessions.
        // To preserve order, everything in that queue must already have been sent.
        let is_next = |gateway: &GatewayId| {
            let next = self.pushes.clean_next(*gateway);
            next.zip(state.clean_queue(*gateway))
                .is_some_and(|(next, clean_queue)| next == clean_queue.tail())
        };
        (subscribers.iter().all(is_next) && !buggify!(RefuseUnloggedPublish)).then_some(subscribers)
    }

    /// The tracker, for a response from `term`. Sequence numbers restart in each term, so a response from
    /// another term would confirm the wrong messages.
    pub(crate) fn unlogged_in(&mut self, term: Term) -> Option<&mut UnloggedTracker> {
        (term == self.term).then_some(&mut self.unlogged)
    }

    /// Sends the queued unlogged messages to subscriber gateways, leadership checks to other nodes,
    /// and the completed answers to the publishers' gateways.
    pub(crate) fn flush_unlogged_publishes(
        &mut self,
        group: &RaftGroup,
        linked: &[NodeId],
        time: WallTime,
        out: &mut Frames,
    ) {
        self.unlogged.flush(self.shard, self.term, (group, linked), time, out);
    }
}
