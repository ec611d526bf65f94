//! Packets from clients: validation, ordering and acknowledgement.
//!
//! ```text
//!   bytes ──dispatch, publish──► Intent ──order──► routing layer ──confirm──► acknowledge
//! ```

pub mod acknowledge;
mod admin_publish;
mod dispatch;
pub(super) mod order;
pub(crate) mod publish;
pub(super) mod refusal_order;

use self::acknowledge::Answer;
use self::dispatch::StopReason;
use self::order::{CloseCause, HELD_MAX, ordered_conn};
use self::refusal_order::Blocks;
use crate::base::ids::{ConnId, PacketId};
use crate::codec::ReasonCode;
use crate::codec::packet::QoS;
use crate::gateway::Gateway;
use crate::gateway::connect::refusal::ConnRefusal;

use crate::gateway::connection::{Conn, ConnState};
use crate::gateway::flow_control::backpressure::Pause;
use crate::gateway::intent::Intent;
use crate::gateway::stats::client_errors::detect_other_protocol;
use crate::message::Message;
use crate::probe::Probe;
use crate::replication::{Committed, Receipt, ResponseKind};
use crate::shard::Attachment;
use crate::topic::TopicName;
use bytes::Bytes;
use std::rc::Rc;

/// The number of bytes beyond one maximum-size packet that may be buffered before CONNACK. It
/// allows for bytes that the driver had already read when reading was paused.
const EARLY_SLACK_BYTES: usize = 256 * 1024;

impl Gateway {
    /// Handles bytes received from a client.
    pub fn on_bytes(&mut self, id: ConnId, bytes: Bytes) {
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
        if matches!(conn.state, ConnState::AwaitingConnect)
            && conn.framer.held_bytes() == 0
            && let Some(why) = detect_other_protocol(&bytes)
        {
            self.refuse(id, ConnRefusal::violation(ReasonCode::ProtocolError, why));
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
        self.pause_if_too_much_before_connack(id);
        self.apply_rate_limit(id);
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
                self.close_after_pending(id, CloseCause::Disconnect(Box::new(disconnect)));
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
    pub fn next_intent(&mut self) -> Option<Intent> {
        loop {
            while let Some(intent) = self.pop_intent() {
                let Some(id) = ordered_conn(&intent) else { return Some(intent) };
                let Some(connected) = self.conns.connected_mut(id) else { return Some(intent) };
                // Otherwise the messages that must precede the SUBACK could not be told from the new
                // subscription's own, which must follow it.
                let awaits_messages =
                    matches!(intent, Intent::Subscribe { .. }) && connected.cold.response_barrier.is_some();
                let is_settled = connected.uncommitted == 0 && !awaits_messages;
                if let Some(intent) = connected.order.admit(intent, is_settled) {
                    if !self.track_refusals(id, &intent) {
                        continue;
                    }
                    return Some(intent);
                }
                let held_before = connected.order.len() - 1;
                // The rest of the intent's batch would be held too, so it moves in one step.
                if let Some(rest) = self.shared.requeued.pop() {
                    connected.order.hold_all(rest);
                }
                if held_before < HELD_MAX && connected.order.len() >= HELD_MAX {
                    self.pause(id, Pause::Order, true);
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

    /// Takes the oldest intent. If it is a requeued one, its batch remains the last, even if empty.
    #[inline]
    fn pop_intent(&mut self) -> Option<Intent> {
        while self.shared.requeued.pop_if(|batch| batch.is_empty()).is_some() {}
        self.shared.requeued.last_mut().unwrap_or(&mut self.shared.intents).pop_front()
    }

    /// Whether [`Gateway::next_intent`] has work to do.
    pub fn has_intents(&self) -> bool {
        !self.shared.intents.is_empty()
            || self.shared.requeued.iter().any(|batch| !batch.is_empty())
            || !self.closing.is_empty()
            || self.successors.has_changed()
    }

    /// Sends the pending response, such as PUBACK or SUBACK, that `receipt` identifies. Does
    /// nothing if the connection is already closed.
    pub fn confirm(&mut self, receipt: Receipt, committed: Committed, answer: Answer) {
        let id = receipt.conn();
        if let Some(since) = receipt.since() {
            self.shared.turn.stats.on_acknowledged(self.shared.turn.now.saturating_since(since));
        }
        let result = match (receipt.spend(committed), answer) {
            (ResponseKind::Close, _) => return self.close_after_disconnect(id),
            (ResponseKind::ConnAck, Answer::Reason(reason)) => {
                self.set_will_in_doubt(id, false);
                Err(ConnRefusal::connect(reason, "the connection could not be attached to its session"))
            }
            (response_kind, answer) => match self.client(id) {
                Some(mut client) => client.send_response(&response_kind, answer),
                None => Ok(()),
            },
        };
        self.send_initial_statistics(id);
        if let Err(refusal) = result {
            self.refuse(id, refusal);
        }
    }

    /// Requeues the intents that a connection held back to keep its packets in order. Called once
    /// all of its earlier intents are applied.
    pub(crate) fn requeue_held(&mut self, id: ConnId) {
        let Some(connected) = self.conns.connected_mut(id) else { return };
        if connected.order.is_closing() {
            self.closing.push_back(id);
        }
        let held = connected.order.take_held();
        if held.len() >= HELD_MAX {
            self.pause(id, Pause::Order, false);
        }
        // These intents were held back, so they are older than the connection's other queued
        // intents and go to the front of the queue.
        if !held.is_empty() {
            self.shared.requeued.push(held);
        }
    }

    /// Schedules a connection to close once all packets received from it are applied.
    pub(super) fn close_after_pending(&mut self, id: ConnId, cause: CloseCause) {
        if self.conns.connected_mut(id).is_some_and(|connected| connected.order.schedule_close(cause)) {
            self.closing.push_back(id);
        }
    }

    /// Whether a connection is scheduled to close once its pending packets are applied.
    pub(super) fn is_closing(&self, id: ConnId) -> bool {
        self.conns.get(id).and_then(Conn::established).is_some_and(|connected| connected.order.is_closing())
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
            self.conns
                .connected(*id)
                .is_some_and(|connected| connected.order.is_ready_to_close(connected.uncommitted == 0))
        };
        std::iter::from_fn(|| self.closing.pop_front()).find(is_ready)
    }

    fn complete_close(&mut self, id: ConnId) {
        self.release_responses(id);
        match self.conns.connected_mut(id).and_then(|connected| connected.order.take_close()) {
            Some(CloseCause::Disconnect(disconnect)) => self.on_disconnect(id, &disconnect),
            Some(CloseCause::Lost) => self.remove_lost(id),
            Some(CloseCause::Resend) => self.close_for_resend(id),
            Some(CloseCause::Refuse(reason, why)) => self.refuse_to_serve(id, reason, why),
            Some(CloseCause::Redirect(server)) => self.close_redirected(id, server.map(|server| *server)),
            None => {}
        }
    }

    /// Records that a publish on `topic` was refused for a temporary reason. Until the client is
    /// known to have received the refusal, [`Gateway::keeps_order`] rejects later messages on
    /// `topic`, which would otherwise overtake a resend of the refused one.
    pub(crate) fn note_refusal(&mut self, receipt: &Receipt, topic: &TopicName) {
        self.block_after(receipt, Blocks::Topic(topic.owned()));
    }

    /// Whether `message` must wait for the outcome of a provisional refusal. If so, the caller must
    /// pass the publish to [`Gateway::hold_publish`]. See [`refusal_order`].
    pub(crate) fn awaits_refusal(&self, conn: ConnId, message: &Message) -> bool {
        message.qos != QoS::AtMostOnce
            && self.conns.connected(conn).is_some_and(|connected| {
                connected.cold.refusals.blocks_provisionally(&message.topic) && connected.uncommitted > 0
            })
    }

    /// Defers a publish of a durable session, and resubmits it once the connection's earlier
    /// packets are answered.
    pub(crate) fn hold_publish(
        &mut self,
        conn: ConnId,
        session: Attachment,
        receipt: Option<Receipt>,
        inbound: Option<PacketId>,
        message: Rc<Message>,
    ) {
        let Some(connected) = self.conns.connected_mut(conn) else { return };
        if let Some(id) = receipt.as_ref().and_then(Receipt::publish_id) {
            connected.cold.refusals.retract(id);
        }
        probe!(Probe::stopped(
            &message.payload,
            "deferred",
            "the refusal of an earlier publish was undecided"
        ));
        connected.order.hold_again(Intent::Publish {
            conn,
            session,
            durable: true,
            receipt,
            inbound,
            message,
        });
    }

    /// Whether the routing layer may accept `message` without overtaking a refused message that the
    /// client may still resend. If not, this schedules the connection to close, and the caller must
    /// leave the publish unanswered. See [`refusal_order`].
    pub(crate) fn keeps_order(&mut self, conn: ConnId, message: &Message) -> bool {
        let Some(connected) = self.conns.connected_mut(conn) else { return true };
        if message.qos == QoS::AtMostOnce || !connected.cold.refusals.blocks(&message.topic) {
            return true;
        }
        probe!(Probe::stopped(&message.payload, "dropped", "it would have overtaken a refused publish"));
        connected.cold.refusals.set_closing();
        self.close_after_pending(conn, CloseCause::Resend);
        false
    }

    /// Leaves a publish unacknowledged, and closes the connection after acknowledging earlier
    /// publishes. Closing immediately would lose those acknowledgements. The client would then
    /// resend messages that were already accepted, and on a nearly full disk these duplicates could
    /// use up the space again on every reconnect.
    pub(crate) fn close_after_answers(&mut self, conn: ConnId, reason: ReasonCode, why: &'static str) {
        let Some(connected) = self.conns.connected_mut(conn) else {
            return self.refuse_to_serve(conn, reason, why);
        };
        connected.cold.refusals.set_closing();
        self.close_after_pending(conn, CloseCause::Refuse(reason, why));
    }

    /// Tracks the refused publishes whose refusal the client may not have received yet. Forgets a
    /// refusal if `intent` proves that it was received, and records a new one if `intent` is a
    /// Quota Exceeded response. Returns false if the intent must be dropped because the connection
    /// is closing.
    fn track_refusals(&mut self, conn: ConnId, intent: &Intent) -> bool {
        let receive_max = self.limits.receive_max;
        // Check `is_active` through a shared borrow first: a mutable borrow would allocate the
        // lazily boxed `refusals` for every connection.
        let connected =
            self.conns.connected_mut(conn).filter(|connected| connected.cold.refusals.is_active());
        if connected.is_some_and(|connected| !connected.cold.refusals.on_intent(intent, receive_max)) {
            return false;
        }
        if let Intent::Answer { receipt, reason: ReasonCode::QuotaExceeded, .. } = intent {
            self.block_after(receipt, Blocks::AllTopics);
        }
        true
    }

    /// Closes a connection so that the client reconnects and resends its unacknowledged publishes.
    fn close_for_resend(&mut self, conn: ConnId) {
        self.close_unavailable(
            conn,
            "publishes are accepted again; reconnect to resend unanswered ones in order",
        );
    }

    fn block_after(&mut self, receipt: &Receipt, blocks: Blocks) {
        // Track refusals only for durable sessions: a client with a clean session resends nothing
        // after it reconnects.
        let connected = self.conns.connected_mut(receipt.conn()).filter(|connected| connected.durable);
        if let Some((connected, id)) = connected.zip(receipt.publish_id()) {
            connected.cold.refusals.on_refusal(id, blocks);
            if receipt.is_pubrec() {
                connected.cold.refusals.set_provisional(id);
            }
        }
    }

    /// Records that a full queue has refused a publish. Closes the connection if its acknowledgement cannot
    /// carry an error, because the publisher would consider the message accepted.
    pub(crate) fn on_queue_full(&mut self, conn: ConnId) {
        self.limit_reached("queue_messages_max or queue_bytes_max", conn);
        if !self.can_refuse_in_ack(conn) {
            self.refuse_to_serve(conn, ReasonCode::QuotaExceeded, "a subscriber's queue is full");
        }
    }
}
