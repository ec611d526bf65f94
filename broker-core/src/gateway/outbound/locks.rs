//! Decides whether a queued message that cannot be sent is dropped or locked, and unlocks messages when the client's
//! permissions change. See `docs/internals/locked-queues.md`.

use super::delivery_cursor::LockState;
use crate::base::ids::{QueuePos, ShardId};
use crate::codec::packet::QoS;
use crate::event::{DropReason, Event};
use crate::gateway::client::ClientHandle;
use crate::gateway::intent::ClientIntent;
use crate::message::Message;
use crate::replication::{Receipt, ResponseKind};
use crate::shard::DeliveryStep;
use crate::shard::queue::QueuedMessage;

impl ClientHandle<'_> {
    /// Returns the step for a message of the queue in `shard` that cannot be sent, and records its drop unless it
    /// is locked.
    pub(super) fn withhold(
        &mut self,
        shard: ShardId,
        queued: &QueuedMessage,
        message: &Message,
        reason: DropReason,
        maybe_sent: bool,
    ) -> DeliveryStep {
        let step = DeliveryStep::of_unsendable(queued, reason, maybe_sent);
        // A second delivery under another packet identifier is allowed only with QoS 1. [MQTT-4.3]
        let is_locked = reason == DropReason::NotAuthorized
            && self.locks_backlogs()
            && !queued.was_denied()
            && !message.topic.is_dead_letter()
            && (!maybe_sent || queued.qos == QoS::AtLeastOnce);
        if is_locked {
            // Without the current rules, the shard would not mark later messages as denied.
            self.share_read_rules();
            let cursor = self.connected().cursors.get_mut(shard).expect("the caller has read the cursor");
            cursor.lock = LockState::Locked;
            // The shard decides on a message of a shared subscription, because another member may take it.
            if queued.group.is_none() {
                let client_id = self.connected().client_id.clone();
                let (topic, payload) = (message.topic.text().clone(), message.payload.clone());
                self.event(Event::Locked { client_id, topic, payload });
                return DeliveryStep::Locked;
            }
        }
        self.record_drop(message, reason);
        step
    }

    /// Asks `shard` to queue the locked messages again, if the client's permissions have changed. The unsent
    /// messages must follow them, so the gateway skips all that it may already have been pushed. \[MQTT-4.6.0-5\]
    pub(super) fn unlock_if_outdated(&mut self, shard: ShardId) {
        let (conn, id_ranges) = (self.id, self.shared.id_ranges);
        let connected = self.connected();
        let Some(cursor) = connected.cursors.get_mut(shard).filter(|it| it.lock == LockState::Outdated)
        else {
            return;
        };
        let span = id_ranges.send_span(connected.cold.full_window.unwrap_or(connected.limits.receive_max));
        let from = cursor.window.first_unsent().max(cursor.dropped);
        cursor.lock = LockState::Unlocked;
        cursor.requeued = from..QueuePos(from.0 + span);
        let mut steps = std::mem::take(&mut cursor.progress);
        steps.extend([(from, DeliveryStep::Requeue), (cursor.requeued.end, DeliveryStep::Unlock)]);
        let (session, receipt) = (connected.session, Some(Receipt::new(conn, ResponseKind::Span(shard))));
        self.shared.intents.push(ClientIntent::Progress { session, shard, receipt, steps });
    }
}
