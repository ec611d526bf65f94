//! Sends messages to one connected client, from the queues that the gateway holds for it and from
//! its session's queues in the shards.

use super::delivery_queues::{Delivery, DeliveryOptions, LiveMessage};
use super::queue_cache::{LocalQueueSlice, QueueSlice};
use crate::auth::Action;
use crate::base::ids::{PacketId, QueuePos, ShardId};
use crate::base::time::WallTime;
use crate::codec::packet::{Ack, Packet, QoS, Version};
use crate::codec::{PublishHead, ReasonCode};
use crate::event::{DropReason, Event};
use crate::gateway::archive::ArchiveDelivery;
use crate::gateway::client::ClientHandle;
use crate::gateway::connect::refusal::ConnRefusal;
use crate::gateway::connection::ConnState;
use crate::gateway::intent::ClientIntent;
use crate::gateway::topic_alias::TopicEncoding;
use crate::message::recording::{GAP_TOPIC, is_recorded};
use crate::message::{Message, audience};
use crate::probe::ProbeEvent;
use crate::replication::{Receipt, ResponseKind};
use crate::shard::queue::QueuedMessage;
use crate::shard::state::read::PendingPacket;
use crate::shard::{DeliveryStep, SessionShardState, ShardSet, ShardState, window_share};
use bytestring::ByteString;

/// A PUBLISH with a payload up to this size never exceeds the protocol's packet size limit, even
/// with the largest header: 1,024 user properties of 128 KiB each.
const ALWAYS_FITS_PAYLOAD_BYTES: usize = 64 << 20;

impl ClientHandle<'_> {
    /// Sends a message to a clean session, or a QoS 0 message to any session. Queues the message if
    /// the in-flight window or the send buffer is full.
    pub(crate) fn deliver(&mut self, live: &mut LiveMessage<'_>, options: DeliveryOptions<'_>) {
        // The archive reads only its queue. Live QoS 0 has bypassed the log, so not all copies would get it.
        if self.conn.is_archive {
            return;
        }
        if self.awaits_suback(live.message()) {
            self.start_suback_timeout();
            return self.hold_for_suback(live, options);
        }
        if options.qos == QoS::AtMostOnce {
            return self.deliver_qos0(live, options);
        }
        let ConnState::Open(connected) = &self.conn.state else { return };
        let message = live.message();
        let buffered = self.conn.send_buffer.bytes();
        // A message that is sent directly must not overtake queued ones. [MQTT-4.6.0-5]
        if connected.local_queue.is_empty()
            && connected.can_send_local()
            && buffered <= self.send_high_watermark()
        {
            self.send_local(message, options);
        } else if connected.can_queue(message, self.limits) {
            let connected = self.connected();
            connected.local_queue_bytes += message.size();
            connected.local_queue.push_back(live.delivery(options));
            probe!(ProbeEvent::buffered(self.id, message, "QoS 1 and 2 queue"));
        } else {
            self.record_drop(message, DropReason::QueueFull);
        }
    }

    /// Buffers a QoS 0 message until the pending retained messages from `shard` have arrived.
    pub(super) fn buffer_behind_retained(
        &mut self,
        shard: ShardId,
        live: &mut LiveMessage<'_>,
        options: DeliveryOptions<'_>,
    ) {
        let message = live.message();
        let limits = self.limits;
        let Some(connected) = self.conn.connected_mut() else { return };
        if !connected.can_queue(message, limits) {
            self.record_drop(message, DropReason::QueueFull);
        } else if let Some(buffer) = connected.cold.retained_barrier.buffer_mut(shard) {
            buffer.push_back(live.delivery(options));
            connected.local_queue_bytes += message.size();
            probe!(ProbeEvent::buffered(self.id, message, "retained barrier"));
        }
    }

    /// Records that one new subscription has received its retained messages from `shard`. If no
    /// other subscription still waits for retained messages from `shard`, delivers the QoS 0
    /// messages that were buffered in the meantime.
    pub(super) fn lower_retained_barrier(&mut self, shard: ShardId) {
        if let Some(connected) = self.conn.connected_mut() {
            connected.cold.retained_barrier.lower(shard);
            self.release_behind_retained(shard);
        }
    }

    /// Delivers the buffered QoS 0 messages from `shard`, unless further retained messages precede them.
    pub(super) fn release_behind_retained(&mut self, shard: ShardId) {
        let deliveries = self.connected().cold.retained_barrier.release(shard);
        for delivery in deliveries.into_iter().flatten() {
            self.connected().local_queue_bytes -= delivery.message.size();
            self.deliver(&mut LiveMessage::owned(&delivery.message), delivery.options());
        }
    }

    /// Sends a QoS 0 message, or queues it until the send buffer has space.
    fn deliver_qos0(&mut self, live: &mut LiveMessage<'_>, options: DeliveryOptions<'_>) {
        let ConnState::Open(connected) = &self.conn.state else { return };
        let buffered = self.conn.send_buffer.bytes();
        let fits = buffered + live.message().payload.len() <= self.limits.outbox_bytes_max as usize;
        if connected.cold.qos0_backlog.is_empty() && (fits || buffered == 0) {
            if let Err(reason) = self.write(live.message(), options, None, false) {
                self.record_drop(live.message(), reason);
            }
            return;
        }
        let (now, limits) = (self.shared.turn.now, self.limits);
        let can_queue = connected.can_queue(live.message(), limits);
        let qos0_backlog = &mut self.connected().cold.qos0_backlog;
        if qos0_backlog.is_empty() {
            qos0_backlog.restart_stall_timeout(now);
        }
        if qos0_backlog.is_stalled(now) {
            self.drop_qos0_backlog();
            self.record_drop(live.message(), DropReason::SlowConsumer);
            return;
        }
        if can_queue {
            let connected = self.connected();
            connected.local_queue_bytes += live.message().size();
            connected.cold.qos0_backlog.push_back(live.delivery(options));
            probe!(ProbeEvent::buffered(self.id, live.message(), "QoS 0 backlog"));
        } else {
            self.record_drop(live.message(), DropReason::SlowConsumer);
        }
    }

    /// Moves QoS 0 messages from the backlog to the send buffer, leaving space for QoS 1 and 2.
    pub(crate) fn pump_qos0_backlog(&mut self) {
        while self.conn.send_buffer.bytes() <= self.send_high_watermark() / 2 {
            let Some(delivery) = self.pop_qos0_backlog() else { return };
            if let Err(reason) = self.write(&delivery.message, delivery.options(), None, false) {
                self.record_drop(&delivery.message, reason);
            }
        }
    }

    /// Drops the QoS 0 backlog of a stalled client.
    fn drop_qos0_backlog(&mut self) {
        while let Some(delivery) = self.pop_qos0_backlog() {
            self.record_drop(&delivery.message, DropReason::SlowConsumer);
        }
    }

    fn pop_qos0_backlog(&mut self) -> Option<Delivery> {
        let connected =
            self.conn.connected_mut().filter(|connected| !connected.cold.qos0_backlog.is_empty())?;
        let delivery = connected.cold.qos0_backlog.pop_front()?;
        connected.local_queue_bytes -= delivery.message.size();
        Some(delivery)
    }

    /// Sends from a clean session's local queue, as far as flow control allows.
    pub(crate) fn pump_local(&mut self) {
        loop {
            let has_space = self.conn.send_buffer.bytes() <= self.send_high_watermark();
            let Some(connected) =
                self.conn.connected_mut().filter(|connected| has_space && connected.can_send_local())
            else {
                return;
            };
            if connected.local_queue.is_empty() {
                return;
            }
            let Some(delivery) = connected.local_queue.pop_front() else { return };
            connected.local_queue_bytes -= delivery.message.size();
            self.send_local(&delivery.message, delivery.options());
            let connected = self.connected();
            let is_blocked = !connected.local_queue.is_empty() && !connected.can_send_local();
            self.shared.turn.has_backlog |= is_blocked;
        }
    }

    /// Sends a QoS 1 or 2 message to a clean session. The in-flight window must have a free slot.
    fn send_local(&mut self, message: &Message, options: DeliveryOptions<'_>) {
        let id_ranges = self.shared.id_ranges;
        let packet = self.connected().local(id_ranges).next_id();
        match self.write(message, options, Some(packet), false) {
            Ok(()) => {
                self.connected().local(id_ranges).send_publish(options.qos);
            }
            Err(reason) => self.record_drop(message, reason),
        }
    }

    /// Sends from the session's queue in the local shard state.
    pub(super) fn pump_local_shard(&mut self, state: &ShardState) -> Result<(), ConnRefusal> {
        let Some(connected) = self.conn.connected_mut() else { return Ok(()) };
        let Some(session_state) = state.session_state(connected.session.session_id) else { return Ok(()) };
        self.pump_shard_queue(ShardId(0), &LocalQueueSlice { state, session_state })?;
        self.propose_progress_if_needed(ShardId(0), session_state);
        let connected = self.connected();
        if let Some(cursor) = connected.cursors.get_mut(ShardId(0)) {
            state.request_if_uncached(connected.session.session_id, cursor.window.next());
        }
        Ok(())
    }

    /// Sends from the session's queues that shard leaders have pushed to this gateway.
    pub(super) fn pump_queue_caches(&mut self) -> Result<(), ConnRefusal> {
        let Some(connected) = self.conn.connected() else { return Ok(()) };
        let (limits, id_ranges, window) = (self.limits, self.shared.id_ranges, connected.limits.receive_max);
        let share = || id_ranges.window_share(window);
        let busy = connected.cursors.iter().filter(|it| it.needs_pump() || it.is_progress_due(limits, share));
        let shards: ShardSet = busy.map(|cursor| cursor.shard).collect();
        for shard in shards.iter() {
            let Some(cursor) = self.connected().cursors.get_mut(shard) else { break };
            let Some(mut cache) = cursor.cache.take() else { continue };
            let result = self.pump_shard_queue(shard, &cache);
            if let Some(cursor) = self.connected().cursors.get_mut(shard) {
                cache.evict_below(cursor.window.next());
                cursor.cache = Some(cache);
            }
            result?;
            if self.connected().cursors.get_mut(shard).is_some_and(|it| it.take_due_progress(limits, share)) {
                self.propose_progress();
            }
        }
        Ok(())
    }

    /// Sends from the session's queue in `shard`, as far as flow control allows.
    fn pump_shard_queue(&mut self, shard: ShardId, queue: &impl QueueSlice) -> Result<(), ConnRefusal> {
        self.unlock_if_outdated(shard);
        // A client that has stopped acknowledging is blocked too, but further turns would not help it.
        let mut has_sent = false;
        loop {
            let buffered = self.conn.send_buffer.bytes();
            let is_archive = self.conn.is_archive;
            let has_space = if is_archive {
                self.shared.archive.has_space(self.id)
            } else {
                buffered <= self.send_high_watermark()
            };
            let connected = self.connected();
            let quota = if connected.awaits_retransmissions(shard) { 0 } else { connected.quota() };
            let Some(cursor) = connected.cursors.get_mut(shard) else { return Ok(()) };
            let position = cursor.window.next();
            let pending = queue.pending(position);
            if position >= queue.send_end() && (pending.is_some() || queue.is_pushed()) {
                self.shared.turn.has_backlog |= has_sent;
                // The shard leader pushes more items only once it learns of the client's
                // acknowledgements. If the shard is on this node, `propose_progress_if_needed`
                // proposes them instead.
                if queue.is_pushed() {
                    self.propose_progress();
                }
                return Ok(());
            }
            let Some(pending) = pending else { return Ok(()) };
            cursor.has_shared |=
                matches!(pending, PendingPacket::Message { queued, .. } if queued.group.is_some());
            let is_blocked = quota == 0 || !has_space;
            match pending {
                // This message is being dropped; wait until the drop is durable.
                PendingPacket::Message { .. } if position < cursor.dropped => return Ok(()),
                PendingPacket::Message { queued, .. } if cursor.is_requeued(position, queued) => {
                    cursor.window.skip();
                }
                PendingPacket::Message { .. } | PendingPacket::Release if is_blocked => {
                    self.shared.turn.has_backlog |= has_sent;
                    return Ok(());
                }
                PendingPacket::Done => cursor.window.skip(),
                PendingPacket::Release => {
                    let packet = cursor.window.send_release();
                    self.send(Packet::PubRel(Ack::new(packet, ReasonCode::Success)))?;
                }
                PendingPacket::Message { queued, message, .. } if is_archive => {
                    let (id, offset) = (cursor.window.next_id(), queued.offset);
                    cursor.window.send_publish(QoS::AtLeastOnce);
                    let message = Message::clone(message);
                    self.shared.archive.push(
                        self.id,
                        ArchiveDelivery { id, shard, position, offset, message },
                        self.limits,
                    );
                }
                PendingPacket::Message { queued, message, maybe_sent } if queued.qos == QoS::AtMostOnce => {
                    let corrected = queue.corrected(queued, message);
                    let message = corrected.as_ref().unwrap_or(message);
                    // The internal connection of a migrating session must not consume its queue.
                    if self.conn.is_peer {
                        return Ok(());
                    }
                    if self.awaits_suback(message) {
                        self.start_suback_timeout();
                        return Ok(());
                    }
                    self.send_queued_qos0(shard, queued, message, maybe_sent);
                }
                PendingPacket::Message { queued, message, maybe_sent } => {
                    let corrected = queue.corrected(queued, message);
                    let message = corrected.as_ref().unwrap_or(message);
                    let packet = cursor.window.next_id();
                    if self.awaits_suback(message) {
                        self.start_suback_timeout();
                        return Ok(());
                    }
                    let options = queued_options(queued);
                    if let Err(reason) = self.write(message, options, Some(packet), maybe_sent) {
                        let first = self.withhold(shard, queued, message, reason, maybe_sent);
                        self.drop_from(shard, position, first, queue);
                        return Ok(());
                    }
                    let cursor = self.connected().cursors.get_mut(shard).expect("the cursor was just read");
                    cursor.window.send_publish(queued.qos);
                    if maybe_sent {
                        self.connected().cold.resent.push((shard, position));
                    }
                }
            }
            has_sent = true;
        }
    }

    /// Sends the next message of the session's queue in `shard` with QoS 0, which completes its delivery.
    fn send_queued_qos0(
        &mut self,
        shard: ShardId,
        queued: &QueuedMessage,
        message: &Message,
        maybe_sent: bool,
    ) {
        let mut step = DeliveryStep::Done;
        // QoS 0 is never resent, so a drop need not be durable before the next message either. [MQTT-4.3.1]
        if !maybe_sent && let Err(reason) = self.write(message, queued_options(queued), None, false) {
            step = self.withhold(shard, queued, message, reason, false);
        }
        let cursor = self.connected().cursors.get_mut(shard).expect("the caller has read the cursor");
        cursor.progress.push((cursor.window.next(), step));
        cursor.window.skip();
        if cursor.progress.len() == 1 {
            self.schedule_progress();
        }
        // QoS 0 has no acknowledgement, so sending it completes the delivery.
        self.shared.progress_schedule.on_ack(self.shared.turn.now);
    }

    /// Proposes to drop the message at `position` and all others before the next deliverable one.
    /// No later message is sent until the drop is durable. If a crash lost the drop, these messages
    /// would be queued again and could reach the client after later ones. One entry drops them all,
    /// or the client would wait for one commit per message.
    ///
    /// `first` is the step to record for the message at `position`.
    fn drop_from(
        &mut self,
        shard: ShardId,
        position: QueuePos,
        first: DeliveryStep,
        queue: &impl QueueSlice,
    ) {
        let (mut next, mut dropped) = (position.next(), vec![(position, first)]);
        // The packet size does not depend on the value of the identifier.
        let id = self.connected().cursors.get_mut(shard).map(|cursor| cursor.window.next_id());
        while let Some(pending) = queue.pending(next) {
            if let PendingPacket::Message { queued, message, maybe_sent } = pending {
                if self.connected().cursors.get_mut(shard).is_some_and(|it| it.is_requeued(next, queued)) {
                    break;
                }
                let corrected = queue.corrected(queued, message);
                let message = corrected.as_ref().unwrap_or(message);
                let id = id.filter(|_| queued.qos > QoS::AtMostOnce);
                let head = head(message, queued_options(queued), id, maybe_sent, self.shared.turn.wall);
                let Err(reason) = self.sendable_as(message, &head, maybe_sent) else { break };
                dropped.push((next, self.withhold(shard, queued, message, reason, maybe_sent)));
            }
            next = next.next();
        }
        let receipt = Some(Receipt::new(self.id, ResponseKind::Next(shard)));
        let connected = self.connected();
        let session = connected.session;
        let cursor = connected.cursors.get_mut(shard).expect("the cursor was just read");
        cursor.dropped = next;
        let mut steps = std::mem::take(&mut cursor.progress);
        steps.append(&mut dropped);
        self.shared.intents.push(ClientIntent::Progress { session, shard, receipt, steps });
    }

    /// Proposes the client's acknowledgements to the log now, instead of when the progress timer
    /// expires, in two cases. First, if more messages are queued and delivery is about to stall: it
    /// may run only [`SessionShardState::span`] positions ahead of the last committed acknowledgement.
    /// Second, if the queue is half full, so that acknowledged messages stop counting against its
    /// limits.
    fn propose_progress_if_needed(&mut self, shard: ShardId, session_state: &SessionShardState) {
        let (messages, bytes) = session_state.queue.backlog();
        let is_half_full =
            messages >= self.limits.queue_messages_max / 2 || bytes >= self.limits.queue_bytes_max / 2;
        let connected = self.connected();
        let window = u64::from(connected.limits.receive_max);
        let Some(cursor) = connected.cursors.get_mut(shard) else { return };
        let committed = session_state.queue.base();
        let ahead = cursor.window.base().0.saturating_sub(committed.0);
        // Delivery stalls `span` positions after the last committed one. Of those, `ahead` are
        // acknowledged but not yet committed, and up to `window` more may be in flight. Propose the
        // acknowledgements once `ahead` exceeds half of `span - window`, so that delivery can
        // continue during the fsync.
        let is_near_end = ahead > session_state.span.saturating_sub(window) / 2;
        // A member of a group gets no more messages than its share, so that the queue never looks long.
        let share = window_share(session_state.span, 1);
        let awaits_share = cursor.has_shared && u64::from(messages) >= share && ahead >= share.div_ceil(2);
        if awaits_share || (is_near_end && session_state.queue.tail() > cursor.window.next()) {
            // Propose only if the previous urgent proposal has committed, so that at most one is in
            // flight. Later acknowledgements go into the next proposal.
            if committed >= cursor.urgent_upto {
                self.propose_urgent_progress(shard);
            }
        } else if is_half_full {
            self.propose_progress();
        }
    }

    /// Proposes the client's acknowledgements and requests an immediate write to the log. The write
    /// also covers acknowledgements that were proposed earlier without that request.
    fn propose_urgent_progress(&mut self, shard: ShardId) {
        let receipt = Some(Receipt::new(self.id, ResponseKind::Span(shard)));
        let connected = self.connected();
        let session = connected.session;
        let Some(cursor) = connected.cursors.get_mut(shard) else { return };
        cursor.urgent_upto = cursor.window.base();
        let steps = std::mem::take(&mut cursor.progress);
        self.shared.intents.push(ClientIntent::Progress { session, shard, receipt, steps });
    }

    /// Returns the send buffer size in bytes above which QoS 1 and 2 messages stay queued.
    fn send_high_watermark(&self) -> usize {
        self.limits.outbox_bytes_max as usize / 2
    }

    pub(super) fn record_drop(&mut self, message: &Message, reason: DropReason) {
        if let Some(limit) = limit_for_drop(reason) {
            self.limit_reached(limit);
        }
        let client_id = self.conn.client_id().cloned();
        // The event does not tell whether the publisher was sent an acknowledgement.
        if reason == DropReason::PacketTooLarge && message.is_queueable() {
            let health = self.shared.turn.stats.health_log(self.conn.is_peer);
            health.note_too_large(client_id.clone(), message.topic.as_str());
        }
        self.event(drop_event(client_id, message, reason));
    }

    /// Checks a message's expiry and the client's read permission, but not the packet size.
    fn admit(&self, message: &Message, ids: &[u32], maybe_sent: bool) -> Result<(), DropReason> {
        let ConnState::Open(connected) = &self.conn.state else { return Err(DropReason::SessionEnded) };
        // A notice names no topic, so it needs no permission.
        if is_recorded(ids) && message.topic.as_str() == GAP_TOPIC {
            return Ok(());
        }
        // A message that may have been sent is retransmitted even if it has expired. [MQTT-4.3.3-7,
        // -13]
        if !maybe_sent && message.is_expired(self.shared.turn.wall) && !is_recorded(ids) {
            return Err(DropReason::Expired);
        }
        // Also withhold dead letters from clients: a subscription may date from before `$dead-letter` was
        // reserved for bridges.
        if !connected.permissions.allows(Action::Subscribe, &message.topic)
            || (message.topic.is_dead_letter() && !self.conn.is_local_bridge())
        {
            return Err(DropReason::NotAuthorized);
        }
        Ok(())
    }

    /// Returns the encoding in which a message can be sent to this client, or the drop reason.
    #[inline]
    fn sendable_as(
        &self,
        message: &Message,
        head: &PublishHead<'_>,
        maybe_sent: bool,
    ) -> Result<(Version, TopicEncoding), DropReason> {
        self.admit(message, head.subscription_ids, maybe_sent)?;
        let ConnState::Open(connected) = &self.conn.state else { return Err(DropReason::SessionEnded) };
        let version = connected.version;
        let encoding = match version {
            Version::V3 => TopicEncoding::Plain,
            Version::V5 => connected.cold.aliases_out.name(&message.topic),
        };
        let max = self.conn.packet_bytes_max;
        let fits = |encoding| head.with_topic_encoding(encoding).fits(version, max);
        let always_fits = max == u32::MAX && message.payload.len() <= ALWAYS_FITS_PAYLOAD_BYTES;
        // An alias makes the packet longer when it is introduced, or when it replaces a topic of under
        // three bytes. If the packet then exceeds the client's Maximum Packet Size, try it without.
        let encoding = match encoding {
            _ if always_fits || fits(encoding) => encoding,
            _ if fits(TopicEncoding::Plain) => TopicEncoding::Plain,
            _ => return Err(DropReason::PacketTooLarge), // [MQTT-3.1.2-25]
        };
        Ok((version, encoding))
    }

    /// Appends a PUBLISH to the send buffer. If the message cannot be sent to this client, returns the
    /// drop reason and changes nothing.
    fn write(
        &mut self,
        message: &Message,
        options: DeliveryOptions<'_>,
        id: Option<PacketId>,
        maybe_sent: bool,
    ) -> Result<(), DropReason> {
        if !message.properties.user.is_empty()
            && let Some(message) = message
                .without_reserved(self.shared.turn.annotator.options.is_some(), self.conn.bridge.is_some())
        {
            return self.write(&message, options, id, maybe_sent);
        }
        let mut head = head(message, options, id, maybe_sent, self.shared.turn.wall);
        if self.conn.is_peer {
            let audience = || audience::for_link(options.ids, self.conn.supports_audience);
            head.subscription_ids = message.routing_header().unwrap_or_else(audience);
        }
        let (version, encoding) = self.sendable_as(message, &head, maybe_sent)?;
        let timestamped =
            self.shared.turn.annotator.timestamped_properties(message, self.conn, self.shared.turn.wall);
        if let Some(properties) = &timestamped {
            // Omit the time rather than lose the message to the client's Maximum Packet Size.
            let longer = PublishHead { properties, ..head };
            if longer.with_topic_encoding(encoding).fits(version, self.conn.packet_bytes_max) {
                head = longer;
            }
        }
        self.mark_dirty();
        // Record an alias only after all checks, or a dropped message would leave one that the client lacks.
        if let TopicEncoding::Introduce(alias) = encoding {
            self.connected().cold.aliases_out.introduce(&message.topic, alias);
        }
        head.with_topic_encoding(encoding).encode(version, self.conn.send_buffer.packet());
        self.conn.send_buffer.payload(&message.payload);
        probe!(ProbeEvent::Written { conn: self.id, payload: message.payload.clone() });
        self.traffic().messages_sent += 1;
        self.conn.counters.messages_sent += 1;
        self.conn.note_qos(options.qos);
        self.shared.tracer.on_publish(self.conn, message, options.qos, options.retain, id);
        // Do not sample retained or retransmitted messages: their latency includes the time for
        // which they were stored before the subscriber subscribed or reconnected.
        let is_sampled = !options.retain && !maybe_sent && !self.conn.is_peer;
        if is_sampled {
            self.shared.turn.stats.on_publish_sent(message, self.conn.counters.since, self.shared.turn.now);
        }
        Ok(())
    }
}

/// Returns the name of the limit that causes a drop for this reason, if any.
pub fn limit_for_drop(reason: DropReason) -> Option<&'static str> {
    match reason {
        DropReason::QueueFull => Some("queue_messages_max or queue_bytes_max"),
        DropReason::SlowConsumer => Some("outbox_bytes_max"),
        DropReason::RetainedFull => Some("retained_messages_max or retained_bytes_max"),
        DropReason::Expired
        | DropReason::SessionEnded
        | DropReason::NotAuthorized
        | DropReason::PacketTooLarge
        | DropReason::DiskFull
        | DropReason::Partition
        | DropReason::InTransit => None,
    }
}

/// Builds the event that reports a dropped message.
pub(crate) fn drop_event(client_id: Option<ByteString>, message: &Message, reason: DropReason) -> Event {
    Event::Dropped {
        client_id,
        topic: message.topic.text().clone(),
        payload: message.payload.clone(),
        reason,
    }
}

fn queued_options(queued: &QueuedMessage) -> DeliveryOptions<'_> {
    DeliveryOptions { qos: queued.qos, retain: queued.retain, ids: queued.client_subscription_ids() }
}

fn head<'a>(
    message: &'a Message,
    options: DeliveryOptions<'a>,
    id: Option<PacketId>,
    dup: bool,
    wall: WallTime,
) -> PublishHead<'a> {
    PublishHead {
        dup,
        qos: options.qos,
        retain: options.retain,
        topic: message.topic.as_str(),
        id,
        properties: &message.properties,
        message_expiry_s: message.expiry_left_s(wall),
        topic_alias: None,
        subscription_ids: options.ids,
        payload_bytes: message.payload.len(),
    }
}
