//! The requests whose commit nobody waits for, so that they can share a later sync.
//!
//! Such a request has its place in the log at once, so all later entries see its result. Only its own effects
//! and its answer are late. `docs/internals/syncs.md` has the argument for each.

use super::ShardState;
use crate::base::ids::is_archive;
use crate::codec::QoS;
use crate::shard::cross_shard::CrossShardOp;
use crate::shard::entry::{DetachOp, FencingToken, Op};
use crate::topic::TopicName;

impl ShardState {
    /// Whether applying `op` to this state would send nothing to any client.
    pub(crate) fn is_unawaited(&self, op: &Op) -> bool {
        // Progress and the end of a connection can assign the messages of a shared subscription.
        let has_groups = || !self.topics.shared.is_empty();
        match op {
            // A gateway that waits for the answer sends `Op::Progress` instead.
            Op::ProgressBatch(batch) => {
                !has_groups() && batch.iter().all(|(session, _)| self.is_queue_within_span(*session))
            }
            Op::Peer(CrossShardOp::Unbind { .. }) => !has_groups(),
            // Read rules start a delivery only for shared subscriptions.
            Op::SetReadRules { session, is_joining: false, .. } => {
                self.session(session.session_id).is_some_and(|record| !record.has_shared_subscription())
            }
            Op::Detach(detach) => self.is_unobservable(detach),
            // The gateway tells the leader if a later packet of the publisher begins to wait.
            Op::Publish(publish) => {
                let message = &publish.message;
                (message.qos == QoS::AtMostOnce || message.is_upgraded()) && self.is_unwatched(&message.topic)
            }
            // The node's own statistics. An operator or a bridge waits for the other reports.
            Op::Report(message) => {
                let topic = &message.topic;
                topic.is_reserved() && !topic.is_dead_letter() && self.is_unwatched(topic)
            }
            _ => false,
        }
    }

    /// Whether a shared subscription or a connected durable session matches `topic`. The archive is in no hurry.
    pub(crate) fn has_connected_subscriber(&self, topic: &TopicName) -> bool {
        let is_connected = |session| {
            self.session_state(session).is_some_and(|it| it.bound.is_some() && !is_archive(&it.client_id))
        };
        self.topics.session_states.any_route(topic, |session, _| is_connected(session))
            || self.topics.shared.matches(topic)
    }

    /// Whether no connected client would receive a message on `topic`.
    fn is_unwatched(&self, topic: &TopicName) -> bool {
        !self.has_connected_subscriber(topic) && self.subscriber_gateways(topic).is_empty()
    }

    fn is_queue_within_span(&self, session: FencingToken) -> bool {
        self.session_state(session.session_id)
            .is_some_and(|it| it.is_bound(session) && it.queue.tail() < it.send_end())
            && !self.topics.session_states.recordings.gaps.contains_key(&session.session_id)
    }

    /// Whether `detach` ends a clean session without a will, a queue, a presence event or a successor.
    fn is_unobservable(&self, detach: &DetachOp) -> bool {
        detach.grace_ms == 0
            && self.sessions.announcements.open.is_empty()
            && self.session(detach.session.session_id).is_some_and(|record| {
                !record.durable && record.will.is_none() && record.involved_shards().is_empty()
            })
    }
}
