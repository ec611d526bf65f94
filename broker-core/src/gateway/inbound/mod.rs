//! Packets from clients: validation, ordering and acknowledgement.
//!
//! ```text
//!   bytes ──publish, dispatch──► Intent ──order──► routing layer ──confirm──► response
//! ```

mod bridge_copies;
pub(super) mod bridge_state;
mod dispatch;
pub(crate) mod order;
pub(crate) mod publish;
pub(super) mod refusal_order;

use self::order::{CloseCause, HELD_MAX, ordered_conn};
use crate::base::ids::{ConnId, PacketId, QueuePos, ShardId};
use crate::codec::packet::{Ack, AckProperties, Disconnect, Packet, QoS, SubAck, UnsubAck};
use crate::codec::{DecodeError, Frame, ReasonCode};
use crate::gateway::Gateway;
use crate::gateway::connect::refusal::{ConnRefusal, detect_other_protocol};

use self::dispatch::violation;
use crate::api::TimerKind;
use crate::base::time::Duration;
use crate::codec;
use crate::gateway::client::ClientHandle;
use crate::gateway::connection::ConnState;
use crate::gateway::flow_control::backpressure::PauseReason;
use crate::gateway::intent::ClientIntent;
use crate::message::Message;
use crate::probe::ProbeEvent;
use crate::replication::{CommitProof, Receipt, ResponseKind};
use crate::view::Direction;
use bytes::Bytes;
use bytestring::ByteString;

/// How long an MQTT 3.1.1 connection stays open after a full queue has refused its publish.
const LINGER_TIME: Duration = Duration::from_secs(1);

const RESEND_IN_ORDER: &str = "publishes are accepted again; reconnect to resend unanswered ones in order";

/// The reason codes of a response.
#[derive(Debug)]
pub enum ResponseCodes {
    /// One reason code.
    Reason(ReasonCode),
    /// One reason code for each topic filter.
    Reasons(Vec<ReasonCode>),
}

/// Why the processing of a batch of packets stopped.
enum StopReason {
    /// No complete packet is left, or the connection may not process more packets in its current
    /// state.
    NoMorePackets,
    /// Processing stopped at the connection's first packet, which must be CONNECT.
    FirstPacket(Frame),
    /// Processing stopped at a packet received during enhanced authentication, before CONNACK.
    Auth(Frame),
    /// Processing stopped at a DISCONNECT. Later packets are ignored.
    Disconnect(Disconnect),
}

/// The number of bytes beyond one maximum-size packet that may be buffered before CONNACK. It
/// allows for bytes that the driver had already read when reading was paused.
const EARLY_SLACK_BYTES: usize = 256 * 1024;

impl Gateway {
    /// Handles bytes received from a client.
    pub(crate) fn on_bytes(&mut self, id: ConnId, bytes: Bytes) {
        let early_bytes_max = self.limits.handshake_packet_bytes_max() as usize + EARLY_SLACK_BYTES;
        let Some(conn) = self.conns.get_mut(id) else { return };
        match &conn.state {
            ConnState::Closing | ConnState::Frozen(_) => return,
            ConnState::Authenticating(_) | ConnState::Attaching(_)
                if conn.framer.held_bytes() > early_bytes_max =>
            {
                let bytes = conn.framer.held_bytes();
                let detail =
                    format!("the client sent {bytes} bytes before CONNACK; the limit is {early_bytes_max}");
                let refusal = ConnRefusal::limit("packet_bytes_max", ReasonCode::QuotaExceeded);
                self.refuse(id, refusal.with_detail(detail));
                return;
            }
            // Bytes received before CONNACK are buffered in the framer.
            ConnState::Authenticating(_)
            | ConnState::Attaching(_)
            | ConnState::AwaitingConnect
            | ConnState::Open(_) => {}
        }
        let traffic = self.shared.turn.stats.traffic(conn.is_peer);
        traffic.bytes_received += bytes.len() as u64;
        conn.counters.bytes_received += bytes.len() as u64;
        if let Some(connected) = conn.connected().filter(|_| conn.is_client())
            && let Some((activity, now_ms)) = self.shared.turn.recorder()
        {
            activity.devices.on_bytes(id, &connected.client_id, now_ms);
        }
        if matches!(conn.state, ConnState::AwaitingConnect)
            && conn.framer.held_bytes() == 0
            && let Some(why) = detect_other_protocol(&bytes)
        {
            self.refuse(id, ConnRefusal::new(ReasonCode::ProtocolError, why));
            return;
        }
        // On a slow link between sites, one packet can take longer than the keep alive.
        if conn.bridge.is_some()
            && let Some(connected) = conn.connected_mut()
        {
            connected.keep_alive.restart(self.shared.turn.now);
        }
        conn.framer.push(bytes);
        self.process(id);
        if let Some(mut client) = self.client(id) {
            client.pause_if_too_much_before_connack();
            client.apply_rate_limit();
        }
    }

    /// Handles an encoded packet as if it had arrived right after the connection's last complete packet.
    pub(crate) fn inject_packet(&mut self, id: ConnId, packet: Bytes) {
        let Some(conn) = self.conns.get_mut(id) else { return };
        let incomplete = conn.framer.take_incomplete();
        self.on_bytes(id, packet);
        if let Some(conn) = self.conns.get_mut(id) {
            conn.framer.push(incomplete);
        }
    }

    /// Handles complete packets that have arrived, as far as the state of the connection allows.
    pub(crate) fn process(&mut self, id: ConnId) {
        let Some(mut client) = self.client(id) else { return };
        let result = match client.take_packets() {
            Ok(StopReason::NoMorePackets) => Ok(()),
            // Packets after CONNECT stay buffered until CONNACK is sent.
            Ok(StopReason::FirstPacket(frame)) => self.on_connect(id, frame),
            Ok(StopReason::Auth(frame)) => self.on_early_auth(id, frame),
            Ok(StopReason::Disconnect(disconnect)) => {
                client.close_after_pending(CloseCause::Disconnect(Box::new(disconnect)));
                Ok(())
            }
            Err(refusal) => Err(refusal),
        };
        if let Err(refusal) = result {
            self.refuse(id, refusal);
        }
    }

    /// Returns the next intent that the routing layer may handle. When no intent is queued, this
    /// also closes the connections whose pending packets are applied, and admits the reconnecting
    /// clients that were waiting for those connections.
    pub(crate) fn next_intent(&mut self) -> Option<ClientIntent> {
        loop {
            while let Some(intent) = self.shared.intents.pop() {
                let Some(id) = ordered_conn(&intent) else { return Some(intent) };
                let Some(connected) = self.conns.connected_mut(id) else { return Some(intent) };
                // A SUBSCRIBE waits while the response barrier awaits earlier messages. Those must precede
                // the SUBACK, and could not be told from the new subscription's messages, which must follow
                // it.
                let awaits_messages = matches!(intent, ClientIntent::Subscribe { .. })
                    && connected.cold.response_barrier.is_some();
                let is_settled = connected.uncommitted == 0 && !awaits_messages;
                if let Some(intent) = connected.order.admit(intent, is_settled) {
                    let concerns_refusals =
                        connected.cold.refusals.is_active() || matches!(intent, ClientIntent::Answer { .. });
                    if concerns_refusals && !self.conns.track_refusals(id, &intent, self.limits.receive_max) {
                        continue;
                    }
                    return Some(intent);
                }
                self.shared.turn.has_new_waiter = true;
                let held_before = connected.order.len() - 1;
                // The later intents of this batch must wait behind the held one, so hold them all at once.
                if let Some(rest) = self.shared.intents.pop_rest_of_batch() {
                    connected.order.hold_all(rest);
                }
                let held_max = threshold!(HeldPackets, HELD_MAX);
                if held_before < held_max
                    && connected.order.len() >= held_max
                    && let Some(mut client) = self.client(id)
                {
                    client.pause(PauseReason::Order, true);
                }
            }
            match self.next_to_close() {
                Some(id) => self.complete_close(id),
                None => {
                    let (id, decision) = self.successors.take_unblocked(&self.conns)?;
                    self.authenticated(id, decision);
                }
            }
        }
    }

    /// Whether [`Gateway::next_intent`] has work to do.
    pub(crate) fn has_intents(&self) -> bool {
        !self.shared.intents.is_empty() || self.successors.has_changed()
    }

    /// Sends the pending response, such as PUBACK or SUBACK, that `receipt` identifies. Does
    /// nothing if the connection is already closed.
    pub(crate) fn confirm(&mut self, receipt: Receipt, committed: CommitProof, answer: ResponseCodes) {
        let id = receipt.conn();
        if let Some(since) = receipt.since() {
            self.shared.turn.stats.on_acknowledged(self.shared.turn.now.saturating_since(since));
        }
        let response_kind = receipt.spend(committed);
        let is_suback = matches!(response_kind, ResponseKind::SubAck(_));
        let result = match (response_kind, answer) {
            (ResponseKind::Close, _) => return self.close_after_disconnect(id),
            (ResponseKind::ConnAck, ResponseCodes::Reason(reason)) => {
                self.conns.set_will_in_doubt(id, false);
                Err(ConnRefusal::new(reason, "the connection could not be attached to its session"))
            }
            (response_kind, answer) => match self.client(id) {
                Some(mut client) => client.send_response(&response_kind, answer),
                None => Ok(()),
            },
        };
        if is_suback {
            self.send_initial_statistics(id);
        }
        if let Err(refusal) = result {
            self.refuse(id, refusal);
        }
    }

    /// Whether a connection stays open, and the routing layer has received all of its packets.
    pub(crate) fn has_no_pending_packets(&self, id: ConnId) -> bool {
        let order = self.conns.connected(id).map(|connected| &connected.order);
        !self.has_intents() && order.is_some_and(|order| order.len() == 0 && !order.is_closing())
    }

    /// Returns the next connection that is scheduled to close and has no pending packets left. A
    /// connection whose session is being taken over is skipped, because the takeover closes it.
    fn next_to_close(&mut self) -> Option<ConnId> {
        let is_ready = |id: &ConnId| {
            self.conns.connected(*id).is_some_and(|connected| {
                self.shared.turn.has_new_waiter |= connected.uncommitted > 0;
                connected.order.is_ready_to_close(connected.uncommitted == 0)
            })
        };
        std::iter::from_fn(|| self.shared.intents.pop_closing()).find(is_ready)
    }

    fn complete_close(&mut self, id: ConnId) {
        let Some(mut client) = self.client(id) else { return };
        client.abandon_response_barrier();
        match client.connected().order.take_close() {
            Some(CloseCause::Disconnect(disconnect)) => self.on_disconnect(id, &disconnect),
            Some(CloseCause::Lost) => self.remove_lost(id),
            Some(CloseCause::Resend) => self.close_unavailable(id, RESEND_IN_ORDER),
            Some(CloseCause::Refuse(reason, why)) => self.refuse_to_serve(id, reason, why),
            Some(CloseCause::Redirect(server)) => self.close_redirected(id, server.map(|server| *server)),
            None => {}
        }
    }

    /// Whether the routing layer may accept `message` without overtaking a refused message that the
    /// client may still resend. If not, this schedules the connection to close, and the caller must
    /// leave the publish unanswered. See [`refusal_order`].
    pub(crate) fn keeps_order(&mut self, conn: ConnId, message: &Message) -> bool {
        if message.qos == QoS::AtMostOnce {
            return true;
        }
        let Some(connected) = self.conns.connected(conn) else { return true };
        if !connected.cold.refusals.blocks(&message.topic) {
            return true;
        }
        probe!(ProbeEvent::stopped(&message.payload, "dropped", "it would have overtaken a refused publish"));
        self.stop_publishes(conn, CloseCause::Resend);
        false
    }

    /// Leaves a publish unacknowledged, and closes the connection after acknowledging earlier
    /// publishes. Closing immediately would lose those acknowledgements. The client would then
    /// resend messages that were already accepted, and on a nearly full disk these duplicates could
    /// use up the space again on every reconnect.
    pub(crate) fn close_after_answers(&mut self, conn: ConnId, reason: ReasonCode, why: &'static str) {
        if !self.is_open(conn) {
            return self.refuse_to_serve(conn, reason, why);
        }
        self.stop_publishes(conn, CloseCause::Refuse(reason, why));
    }

    /// Ignores the further publishes of an open connection, and closes it once the earlier ones are answered.
    fn stop_publishes(&mut self, conn: ConnId, cause: CloseCause) {
        let Some(mut client) = self.client(conn) else { return };
        client.connected().cold.refusals.set_closing();
        client.close_after_pending(cause);
    }

    /// Records that a full queue has refused a publish. Closes the connection if its acknowledgement cannot
    /// carry an error, because the publisher would consider the message accepted.
    ///
    /// The connection lingers first, and acknowledges no later publish. Its client may be the subscriber whose
    /// queue is full, and could otherwise never acknowledge a delivery. It must also complete its accepted QoS 2
    /// publishes, which a clean session would otherwise publish again.
    pub(crate) fn on_queue_full(&mut self, conn: ConnId) {
        self.limit_reached("queue_messages_max or queue_bytes_max", conn);
        if self.conns.can_refuse_in_ack(conn) {
            if let Some(connected) = self.conns.connected_mut(conn).filter(|connected| !connected.durable) {
                connected.cold.has_met_full_queue = true;
            }
            return;
        }
        let may_linger = self.is_open(conn) && self.conns.get(conn).is_some_and(|conn| conn.is_client());
        match self.conns.connected_mut(conn).filter(|_| may_linger) {
            Some(connected) if connected.cold.refusals.is_lingering() => {}
            Some(connected) => {
                connected.cold.refusals.set_lingering();
                self.shared.turn.timers.set(TimerKind::Linger(conn), self.shared.turn.now + LINGER_TIME);
            }
            None => self.close_for_full_queue(conn),
        }
    }

    /// Handles a publish that could have overtaken one that a full queue has refused. A durable session may still
    /// resend that one, so it must reconnect. For other clients this is one more refusal.
    pub(crate) fn on_behind_refusal(&mut self, conn: ConnId) {
        if self.conns.can_refuse_in_ack(conn) && self.conns.connected(conn).is_some_and(|it| it.durable) {
            self.close_unanswered(conn, ReasonCode::ServerBusy, RESEND_IN_ORDER);
        } else {
            self.on_queue_full(conn);
        }
    }

    pub(super) fn close_for_full_queue(&mut self, conn: ConnId) {
        self.close_unanswered(conn, ReasonCode::QuotaExceeded, "a subscriber's queue is full");
    }

    /// Closes a connection without acknowledging any further publish. If the client has already sent DISCONNECT,
    /// that packet ends the connection, so that its will is discarded. \[MQTT-3.14.4-3\]
    fn close_unanswered(&mut self, conn: ConnId, reason: ReasonCode, why: &str) {
        match self.conns.connected_mut(conn).filter(|connected| connected.order.has_disconnect()) {
            Some(connected) => connected.cold.refusals.set_lingering(),
            None => self.refuse_to_serve(conn, reason, why),
        }
    }
}

impl ClientHandle<'_> {
    /// Handles complete packets that have arrived.
    fn take_packets(&mut self) -> Result<StopReason, ConnRefusal> {
        loop {
            if self.conn.awaits_client_auth() {
                return Ok(self.next_frame()?.map_or(StopReason::NoMorePackets, StopReason::Auth));
            }
            if !matches!(self.conn.state, ConnState::AwaitingConnect | ConnState::Open(_)) {
                return Ok(StopReason::NoMorePackets);
            }
            if self.conn.is_rate_limited(self.shared.turn.now) {
                return Ok(StopReason::NoMorePackets);
            }
            let Some(frame) = self.next_frame()? else { return Ok(StopReason::NoMorePackets) };
            let ConnState::Open(connected) = &mut self.conn.state else {
                return Ok(StopReason::FirstPacket(frame));
            };
            // Restart the keep-alive timeout even if the connection is closing and discards the packet.
            connected.keep_alive.restart(self.shared.turn.now);
            if connected.order.is_closing() {
                return Ok(StopReason::NoMorePackets);
            }
            if self.shared.rates.bytes_per_s > 0 {
                connected.cold.rate_limiter.charge_bytes(
                    frame.packet_bytes() as u64,
                    self.shared.rates,
                    self.shared.turn.now,
                );
            }
            self.shared.turn.stats.traffic(self.conn.is_peer).packets_received += 1;
            // A packet is large, so it stays in place.
            let mut decoded = codec::decode(connected.version, frame);
            let packet = decoded.as_mut().map_err(|error| *error)?;
            // Peers and this node's bridges pass an audience or marks as Subscription Identifiers.
            let is_internal = self.conn.supports_audience || self.conn.is_local_bridge();
            if !(is_internal && matches!(packet, Packet::Publish(_))) {
                codec::check_from_client(packet)?;
            }
            self.shared.tracer.on_packet(self.conn, Direction::In, packet);
            if let Packet::Disconnect(disconnect) = packet {
                self.check_disconnect(disconnect)?;
                return Ok(StopReason::Disconnect(disconnect.clone()));
            }
            self.on_packet(packet)?;
        }
    }

    #[inline]
    fn next_frame(&mut self) -> Result<Option<Frame>, ConnRefusal> {
        self.conn.framer.next_frame().map_err(|error| self.framing_refusal(error))
    }

    #[cold]
    fn framing_refusal(&self, error: DecodeError) -> ConnRefusal {
        let (refusal, max) = (ConnRefusal::from(error), self.limits.packet_bytes_max);
        let Some(bytes) = self.conn.framer.oversized_packet_bytes() else { return refusal };
        if bytes > max as usize {
            let detail = format!("the packet has {bytes} bytes, but `limits.packet_bytes_max` is {max}");
            return refusal.with_detail(detail);
        }
        let max = self.limits.handshake_packet_bytes_max();
        let detail = format!("the packet has {bytes} bytes, but the fixed limit before CONNACK is {max}");
        ConnRefusal { limit: None, ..refusal.with_detail(detail) }
    }

    fn on_packet(&mut self, packet: &mut Packet) -> Result<(), ConnRefusal> {
        match packet {
            Packet::Publish(publish) => self.on_publish(publish)?,
            Packet::PubAck(ack) => {
                self.check_ack_qos(ack.id, QoS::AtLeastOnce)?;
                self.on_puback(ack);
                self.note_bridge_receipt();
            }
            Packet::PubRec(ack) => {
                self.check_ack_qos(ack.id, QoS::ExactlyOnce)?;
                self.on_pubrec(ack)?;
            }
            Packet::PubRel(ack) => self.on_pubrel(ack.id),
            // The identifier may already be in use again. If the client has ignored the restored
            // PUBREL, this PUBCOMP belongs to that newer delivery.
            Packet::PubComp(ack) if self.complete_restored_release(ack.id) => self.on_pubcomp(ack.id),
            Packet::PubComp(ack) => {
                self.check_ack_qos(ack.id, QoS::ExactlyOnce)?;
                self.on_pubcomp(ack.id);
                self.note_bridge_receipt();
            }
            Packet::Subscribe(subscribe) => self.on_subscribe(subscribe)?,
            Packet::Unsubscribe(unsubscribe) => self.on_unsubscribe(unsubscribe)?,
            Packet::PingReq => {
                self.note_bridge_activity();
                self.send(Packet::PingResp)?;
            }
            // A second CONNECT is a protocol violation. [MQTT-3.1.0-2]
            Packet::Connect(_) => return Err(violation("the client sent a second CONNECT")),
            Packet::Auth(auth) => self.on_auth(auth.clone())?,
            Packet::Disconnect(_)
            | Packet::ConnAck(_)
            | Packet::SubAck(_)
            | Packet::UnsubAck(_)
            | Packet::PingResp => {
                unreachable!("DISCONNECT and server-only packets are handled before dispatch")
            }
        }
        Ok(())
    }

    fn send_response(
        &mut self,
        response_kind: &ResponseKind,
        answer: ResponseCodes,
    ) -> Result<(), ConnRefusal> {
        let (reason, reasons) = match answer {
            ResponseCodes::Reason(reason) => (reason, Vec::new()),
            ResponseCodes::Reasons(reasons) => (ReasonCode::Success, reasons),
        };
        if let Some(error) = [reason].iter().chain(&reasons).find(|reason| reason.is_error()) {
            self.report_refused(*error);
        }
        if matches!(response_kind, ResponseKind::PubAck(_) | ResponseKind::PubRec(_))
            && let Some(connected) = self.conn.connected_mut().filter(|it| it.cold.refusals.is_lingering())
            && connected.cold.refusals.withholds_ack(reason.is_error())
        {
            return Ok(());
        }
        match *response_kind {
            ResponseKind::PubAck(id) => {
                self.release_receive_quota();
                let properties = self.ack_properties(&[reason]);
                self.send(Packet::PubAck(Ack { id, reason, properties }))
            }
            ResponseKind::PubRec(id) => {
                marker!(Qos2PublishAnswered);
                // Check through a shared borrow first: a mutable borrow allocates the cold state.
                if let Some(connected) = self.conn.connected_mut()
                    && connected.cold.refusals.is_provisional(id)
                {
                    connected.cold.refusals.on_pubrec(id, !reason.is_error());
                }
                if reason.is_error() {
                    self.end_refused_exchange(id);
                }
                let properties = self.ack_properties(&[reason]);
                self.send(Packet::PubRec(Ack { id, reason, properties }))
            }
            ResponseKind::PubComp(id) => {
                // A clean session's unknown packet identifier never occupied a Receive Maximum slot. A
                // durable session's may have: a shard can forget it during the exchange. [MQTT-4.9.0-2]
                if reason == ReasonCode::Success || self.conn.connected_mut().is_some_and(|it| it.durable) {
                    self.release_receive_quota();
                }
                self.send(Packet::PubComp(Ack::new(id, reason)))
            }
            ResponseKind::PubRel(shard, position) => self.send_pubrel(shard, position),
            ResponseKind::Next(shard) => {
                if let Some(cursor) =
                    self.conn.connected_mut().and_then(|connected| connected.cursors.get_mut(shard))
                    && let Some(cache) = &mut cursor.cache
                {
                    // The log entry that drops these undeliverable messages is committed, so a crash cannot
                    // redeliver them out of order.
                    cache.drop_below(cursor.dropped);
                }
                self.schedule_delivery();
                Ok(())
            }
            ResponseKind::Span(_) => {
                self.schedule_delivery();
                Ok(())
            }
            ResponseKind::SubAck(_) | ResponseKind::UnsubAck(_) if self.conn.is_archive => {
                self.shared.archive.push_response(self.id, reasons);
                self.on_suback_sent();
                Ok(())
            }
            ResponseKind::SubAck(id) => {
                let properties = self.ack_properties(&reasons);
                self.send(Packet::SubAck(SubAck { id, properties, reasons }))?;
                self.on_suback_sent();
                Ok(())
            }
            ResponseKind::UnsubAck(id) => {
                let properties = self.ack_properties(&reasons);
                self.send(Packet::UnsubAck(UnsubAck { id, properties, reasons }))
            }
            ResponseKind::ConnAck | ResponseKind::Close => {
                unreachable!("`Gateway::confirm` handles CONNACK and closing itself")
            }
        }
    }

    /// Builds the Reason String for a failure, unless the client has disabled problem information.
    /// \[MQTT-3.1.2-29\]
    fn ack_properties(&self, reasons: &[ReasonCode]) -> AckProperties {
        let Some(at) = reasons.iter().position(|reason| reason.is_error()) else {
            return AckProperties::default();
        };
        let ConnState::Open(connected) = &self.conn.state else { return AckProperties::default() };
        let text = match reasons {
            _ if !connected.limits.problem_information => None,
            [only] => Some(ByteString::from_static(only.name())),
            _ => Some(ByteString::from(format!("filter {}: {}", at + 1, reasons[at].name()))),
        };
        AckProperties { reason_string: text, ..AckProperties::default() }
    }

    fn release_receive_quota(&mut self) {
        if let Some(connected) = self.conn.connected_mut() {
            connected.unacknowledged = connected.unacknowledged.saturating_sub(1);
        }
    }

    /// Ends the exchange of a refused QoS 2 publish and frees its packet identifier.
    /// \[MQTT-4.3.3-9\]
    fn end_refused_exchange(&mut self, id: PacketId) {
        if let Some(connected) = self.conn.connected_mut() {
            connected.unacknowledged = connected.unacknowledged.saturating_sub(1);
            connected.awaiting_pubrel.remove(&id);
        }
    }

    /// Sends PUBREL for the message at `position`, now that the client's PUBREC is committed to the
    /// log.
    fn send_pubrel(&mut self, shard: ShardId, position: QueuePos) -> Result<(), ConnRefusal> {
        let cursor = self.conn.connected_mut().and_then(|connected| connected.cursors.get_mut(shard));
        let packet = cursor.and_then(|cursor| cursor.window.on_received_committed(position));
        match packet {
            Some(packet) => self.send(Packet::PubRel(Ack::new(packet, ReasonCode::Success))),
            None => Ok(()),
        }
    }
}
