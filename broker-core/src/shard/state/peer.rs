//! Applies operations from a session's home shard on the shard of a topic.

use super::deadlines::TOMBSTONE_TTL;
use super::{Due, PeerOp, ShardState};
use crate::base::ids::Incarnation;
use crate::codec::packet::{QoS, RetainHandling};
use crate::event::DropReason;
use crate::message;
use crate::shard::entry::Attachment;
use crate::shard::participant::{BoundConnection, Participant, send_span};
use crate::shard::peer::Sent;
use crate::shard::queue::Queued;
use crate::shard::request_id::GatewayId;
use crate::shard::session::Subscription;
use crate::shard::shared_groups::GroupMember;
use crate::shard::verdict::Effect;
use crate::topic::TopicFilter;
use bytestring::ByteString;

impl ShardState {
    pub(super) fn on_peer(&mut self, op: &PeerOp, effects: &mut Vec<Effect>) {
        match op {
            PeerOp::Bind { attachment, client_id, window, gateway } => {
                self.bind(*attachment, client_id, *window, *gateway, effects);
            }
            PeerOp::Unbind { attachment, sent } => self.unbind(*attachment, *sent, effects),
            PeerOp::Route { attachment, filter, subscription, existed } => {
                self.route(attachment.incarnation, filter, *subscription, *existed, effects);
            }
            PeerOp::Unroute { attachment, filter } => self.unroute(attachment.incarnation, filter),
            PeerOp::Retire { incarnation } => self.retire(*incarnation, effects),
            PeerOp::Publish { message, expiry_s } => self.publish_will(message, *expiry_s, effects),
            // The rules follow a `Bind`, so a `Retire` will remove them.
            PeerOp::ReadRules { incarnation, rules } => self.store_read_rules(*incarnation, rules.as_ref()),
        }
    }

    /// Handles a new connection of the session, or the session's first use of this shard.
    fn bind(
        &mut self,
        attachment: Attachment,
        client_id: &ByteString,
        window: u16,
        gateway: Option<GatewayId>,
        effects: &mut Vec<Effect>,
    ) {
        let new = || Participant::new(client_id.clone(), attachment.epoch);
        let held = self.participants.get_or_insert_with(attachment.incarnation, new);
        held.epoch = held.epoch.max(attachment.epoch);
        held.span = send_span(window, self.placement.shards());
        let bound = gateway.map(|gateway| BoundConnection { epoch: attachment.epoch, gateway });
        let earlier = std::mem::replace(&mut held.bound, bound);
        if let Some(BoundConnection { epoch, gateway }) =
            earlier.filter(|earlier| earlier.epoch != attachment.epoch)
        {
            let session = Attachment { incarnation: attachment.incarnation, epoch };
            effects.push(Effect::Unbound { session, gateway });
        }
        if bound.is_some() {
            effects.push(Effect::Bound(attachment));
        }
    }

    /// Handles a closed connection. Only the session's home shard reports this, even when a gateway
    /// is lost, because only that shard knows the order of attaches and losses. On this shard, a
    /// `Bind` may arrive late.
    fn unbind(&mut self, attachment: Attachment, sent: Sent, effects: &mut Vec<Effect>) {
        let Some(held) = self.participants.get_mut(&attachment.incarnation) else { return };
        if !held.is_bound(attachment) {
            return;
        }
        if let Some(BoundConnection { gateway, .. }) = held.bound.take() {
            effects.push(Effect::Unbound { session: attachment, gateway });
        }
        match sent {
            Sent::Nothing => {}
            Sent::Below(position) => held.queue.mark_sent(position),
            Sent::Unknown => held.queue.mark_sent(held.send_end()),
        }
    }

    /// Adds a route and queues the matching retained messages atomically. The session's home shard
    /// has already accepted the subscription, so the epoch is not checked. \[MQTT-3.8.4-3, -4\]
    fn route(
        &mut self,
        session: Incarnation,
        filter: &TopicFilter,
        subscription: Subscription,
        existed: bool,
        effects: &mut Vec<Effect>,
    ) {
        // A route follows a `Bind`, which creates the participant.
        let Some(held) = self.participants.get_mut(&session) else { return };
        let is_replaced = held.routes.insert(filter.clone(), subscription).is_some();
        if filter.share().is_some() {
            let member = GroupMember { session, subscription };
            if is_replaced {
                self.groups.update(filter, member);
            } else if self.groups.join(filter, member) {
                self.group_routes.insert(filter, filter.clone(), ());
            }
            return;
        }
        self.routes.insert(filter, session, subscription);
        let wanted = match subscription.options.retain_handling {
            RetainHandling::Always => true,
            RetainHandling::IfNew => !existed,
            RetainHandling::Never => false,
        };
        if wanted {
            self.queue_retained(session, filter, &subscription, effects);
        }
    }

    fn queue_retained(
        &mut self,
        session: Incarnation,
        filter: &TopicFilter,
        subscription: &Subscription,
        effects: &mut Vec<Effect>,
    ) {
        for offset in self.retained_offsets(filter) {
            let message = self.log.get(offset).clone();
            if message::is_second_hop(&self.participants[&session].client_id, &message.publisher) {
                continue;
            }
            let target = ShardState::retained_target(&message, session, subscription);
            if target.qos == QoS::AtMostOnce {
                effects.push(target.volatile(&message));
            } else {
                self.enqueue(target, offset, effects);
            }
        }
    }

    /// Removes a route. Messages that are already queued are still delivered. \[MQTT-3.10.4-2, -3\]
    fn unroute(&mut self, session: Incarnation, filter: &TopicFilter) {
        let Some(held) = self.participants.get_mut(&session) else { return };
        if held.routes.remove(filter).is_some() {
            self.remove_route(filter, session);
        }
    }

    fn remove_route(&mut self, filter: &TopicFilter, session: Incarnation) {
        if filter.share().is_none() {
            self.routes.remove(filter, &session);
        } else if self.groups.leave(filter, session) {
            self.group_routes.remove(filter, filter);
        }
    }

    /// Removes an ended session. Its messages from shared subscriptions are reassigned to other
    /// members where possible, and the rest are dropped with a recorded reason.
    fn retire(&mut self, session: Incarnation, effects: &mut Vec<Effect>) {
        if session.shard() != self.shard {
            let until = self.time + TOMBSTONE_TTL;
            self.retired.insert(session, until);
            self.due.insert((until, Due::Forget(session)));
        }
        self.store_read_rules(session, None);
        let Some(mut held) = self.participants.remove(&session) else { return };
        for filter in held.routes.keys() {
            self.remove_route(filter, session);
        }
        for (queued, maybe_sent) in held.queue.drain() {
            // A QoS 2 message that may have been sent must not go to another member. [MQTT-4.8.2-5]
            let group = queued.group.clone().filter(|_| !(maybe_sent && queued.qos == QoS::ExactlyOnce));
            let passed_on = group.is_some_and(|group| self.pass_on(&group, queued.offset, None, effects));
            if !passed_on {
                self.drop_queued(&held.client_id, &queued, effects);
            }
            self.log.release(queued.offset);
        }
    }

    fn drop_queued(&self, client_id: &ByteString, queued: &Queued, effects: &mut Vec<Effect>) {
        effects.push(Effect::Dropped {
            client_id: Some(client_id.clone()),
            message: self.log.get(queued.offset).clone(),
            reason: DropReason::SessionEnded,
        });
    }
}
