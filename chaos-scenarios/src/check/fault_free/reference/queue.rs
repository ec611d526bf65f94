//! The model of a session's outbound messages: their fields, order, flow control and resending.
//!
//! ```text
//!            PUBLISH          PUBREC             PUBREL            PUBCOMP
//!   Queued ─────────► Sent ─────────► Received ────────► Released ─────────► removed
//!      ▲               │ PUBACK: removed  ▲                  │
//!      └───────────────┘                  └──────────────────┘
//!       connection ends                      connection ends
//! ```

use super::choices::ChoicePath;
use super::{describe, quota};
use broker_core::codec::packet::{Ack, Packet, Publish, PublishProperties, QoS, Version};
use broker_core::codec::{ReasonCode, encoded_len};
use broker_core::ids::PacketId;
use bytestring::ByteString;
use std::rc::Rc;

/// How long a node sends one message at a time to a session that may be stuck.
const ISOLATION_MS: u64 = 1_000;

/// The lateness allowed for a timer, and so the tolerance of all times.
pub(super) const TOLERANCE_MS: u64 = 250;

/// The QoS 2 messages in flight to an MQTT 3.1.1 client, as documented for `limits.inflight_max`.
const QOS2_WINDOW_V3: usize = 20;

/// An application message.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct ModelMessage {
    pub(super) publisher: ByteString,
    pub(super) published_ms: u64,
    /// The PUBLISH as sent, with its topic alias resolved.
    pub(super) packet: Publish,
}

impl ModelMessage {
    /// The remaining lifetime at `now_ms`, which is negative after the expiry.
    pub(super) fn remaining_ms(&self, now_ms: u64) -> Option<i64> {
        let interval_s = self.packet.properties.message_expiry_s?;
        Some(i64::from(interval_s) * 1_000 + self.published_ms as i64 - now_ms as i64)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum DeliveryStage {
    Queued,
    Sent,
    Received,
    Released,
}

/// One copy of a message for one session.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ModelDelivery {
    pub(super) message: Rc<ModelMessage>,
    pub(super) qos: QoS,
    pub(super) retain: bool,
    /// In ascending order.
    pub(super) subscription_ids: Vec<u32>,
    /// The shared subscription that selected this session.
    pub(super) group: Option<ByteString>,
    /// Whether the copy keeps its place among the messages of its topic.
    pub(super) ordered: bool,
    /// For a QoS 0 publish, the topic's retained message at routing time, which this copy may follow.
    pub(super) older_retained: Option<Rc<ModelMessage>>,
    /// Whether the broker may have dropped the copy already.
    pub(super) optional: bool,
    pub(super) stage: DeliveryStage,
    /// Set by the first transmission.
    pub(super) id: Option<PacketId>,
    /// The number of later QoS 1 and 2 deliveries that have ended since this copy was first sent.
    pub(super) ended_later: usize,
}

/// The negotiated limits of the connection that a queue is sent to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ReceiverLimits {
    pub(super) version: Version,
    pub(super) window: usize,
    pub(super) packet_bytes_max: usize,
}

impl ModelDelivery {
    /// The PUBLISH for this copy. `observed` supplies the values that the broker may choose.
    fn packet(&self, version: Version, now_ms: u64, observed: Option<&Publish>) -> Publish {
        let original = &self.message.packet;
        // [MQTT-3.3.2-6]
        let message_expiry_s = self.message.remaining_ms(now_ms).map(|remaining_ms| {
            let seconds = |millis: i64| (millis.max(0) as u64).div_ceil(1_000);
            let interval_s = u64::from(original.properties.message_expiry_s.unwrap_or(0));
            let low = seconds(remaining_ms - TOLERANCE_MS as i64).min(interval_s);
            // The resend of an expired message may carry an interval of 1.
            let high = seconds(remaining_ms + TOLERANCE_MS as i64).min(interval_s).max(1);
            let observed = observed.and_then(|publish| publish.properties.message_expiry_s);
            observed.map_or(high, u64::from).clamp(low, high) as u32
        });
        let properties = match version {
            Version::V3 => PublishProperties::default(),
            // [MQTT-3.3.2-4, -15, -16, -17, -18, -20]
            Version::V5 => PublishProperties {
                message_expiry_s,
                topic_alias: None,
                subscription_ids: self.subscription_ids.clone(),
                ..original.properties.clone()
            },
        };
        let id = self.id.or(observed.and_then(|publish| publish.id)).or(PacketId::new(1));
        Publish {
            // [MQTT-3.3.1-1, -3]
            dup: self.id.is_some(),
            qos: self.qos,
            retain: self.retain,
            id: id.filter(|_| self.qos != QoS::AtMostOnce),
            properties,
            ..Publish::new(original.topic.clone(), original.payload.clone())
        }
    }

    /// Whether the copy has been expired for at least `margin_ms`. A delivery that has begun does
    /// not expire. [MQTT-3.3.2-5]
    fn is_expired(&self, now_ms: u64, margin_ms: i64) -> bool {
        self.id.is_none() && self.message.remaining_ms(now_ms).is_some_and(|left| left + margin_ms <= 0)
    }

    /// [MQTT-3.1.2-25]
    fn is_too_large(&self, receiver: ReceiverLimits) -> bool {
        let packet = || Packet::Publish(self.packet(receiver.version, 0, None));
        receiver.packet_bytes_max < usize::MAX
            && encoded_len(receiver.version, &packet()) > receiver.packet_bytes_max
    }

    fn may_be_dropped(&self, receiver: ReceiverLimits, now_ms: u64) -> bool {
        self.optional || self.is_expired(now_ms, -(TOLERANCE_MS as i64)) || self.is_too_large(receiver)
    }

    /// The reason why a copy that [`DeliveryQueue::check_drained`] has removed was not owed.
    pub(super) fn drop_reason(&self, receiver: ReceiverLimits, now_ms: u64) -> &'static str {
        if self.is_too_large(receiver) {
            "it exceeded the client's Maximum Packet Size [MQTT-3.1.2-25]"
        } else if self.is_expired(now_ms, -(TOLERANCE_MS as i64)) {
            "it expired [MQTT-3.3.2-5]"
        } else {
            "it was optional, and the idle broker had not sent it"
        }
    }

    /// Whether the client may hold the identifier of this copy, so that only PUBREL can drop the copy.
    fn needs_release(&self) -> bool {
        self.qos == QoS::ExactlyOnce && self.id.is_some()
    }

    /// Whether this delivery must be sent before `later`. [MQTT-4.6.0-5, -6] order messages by publication.
    /// So a QoS 0 publish, which a SUBSCRIBE does not wait for, may follow that subscription's copy of an
    /// older retained message.
    fn precedes(&self, later: &ModelDelivery) -> bool {
        (self.ordered && later.ordered)
            && (self.qos, &self.group) == (later.qos, &later.group)
            && self.message.packet.topic == later.message.packet.topic
            && self.message.packet.qos == later.message.packet.qos
            && self.message != later.message
            && !(later.retain && self.older_retained.as_ref() == Some(&later.message))
    }
}

/// The unfinished deliveries of a session, in the order in which they were routed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct DeliveryQueue {
    pub(super) deliveries: Vec<ModelDelivery>,
    /// The identifier of the first message that the current connection has been sent again.
    first_resent: Option<PacketId>,
    /// Whether a connection has ended without acknowledging its first retransmission. The node then looks for
    /// the message on which the session is stuck, when the client next connects to it.
    may_be_stuck: bool,
    /// The time until which the node may send one message at a time for that reason.
    isolated_until_ms: u64,
}

impl DeliveryQueue {
    /// The number and the total size of the QoS 1 and 2 messages that await PUBACK or PUBREC.
    pub(super) fn backlog(&self) -> (usize, u64) {
        let waiting = self.deliveries.iter().filter(|delivery| {
            delivery.qos != QoS::AtMostOnce
                && matches!(delivery.stage, DeliveryStage::Queued | DeliveryStage::Sent)
        });
        (waiting.clone().count(), waiting.map(|delivery| quota::size(&delivery.message.packet)).sum())
    }

    /// Handles the client's PUBACK, PUBREC or PUBCOMP.
    pub(super) fn acknowledge(&mut self, ack: &Ack, is_pubrec: bool) {
        if is_pubrec && !ack.reason.is_error() {
            let received = self.deliveries.iter_mut().filter(|delivery| delivery.id == Some(ack.id));
            received.for_each(|delivery| delivery.stage = DeliveryStage::Received);
        } else {
            self.end(|delivery| delivery.id == Some(ack.id));
        }
    }

    /// Removes the deliveries that `has_ended` selects.
    fn end(&mut self, has_ended: impl Fn(&ModelDelivery) -> bool) {
        let mut count = 0;
        for index in (0..self.deliveries.len()).rev() {
            if has_ended(&self.deliveries[index]) {
                count += usize::from(self.deliveries.remove(index).qos != QoS::AtMostOnce);
            } else if self.deliveries[index].id.is_some() {
                self.deliveries[index].ended_later += count;
            }
        }
    }

    /// The index of the first delivery that the broker may not send yet. Its send limit (span) is
    /// `2 * window + 16` queue positions from the oldest unacknowledged delivery, including completed ones.
    fn span_end(&self, receiver: ReceiverLimits) -> Option<usize> {
        let positions = self.deliveries.iter().enumerate().filter(|(_, it)| it.qos != QoS::AtMostOnce);
        let mut positions = positions
            .skip_while(|(_, it)| !matches!(it.stage, DeliveryStage::Sent | DeliveryStage::Released));
        let (_, oldest) = positions.next()?;
        let free = (2 * receiver.window + 16).saturating_sub(1 + oldest.ended_later);
        positions.nth(free).map(|(index, _)| index)
    }

    /// Rewinds unacknowledged deliveries, which the next connection gets again. [MQTT-4.4.0-1]
    pub(super) fn rewind(&mut self) {
        let first_resent = self.first_resent.take();
        self.may_be_stuck |=
            self.deliveries.iter().any(|it| it.stage == DeliveryStage::Sent && it.id == first_resent);
        for delivery in &mut self.deliveries {
            delivery.optional |= delivery.qos == QoS::AtMostOnce;
            delivery.stage = match delivery.stage {
                DeliveryStage::Queued | DeliveryStage::Sent => DeliveryStage::Queued,
                DeliveryStage::Received | DeliveryStage::Released => DeliveryStage::Received,
            };
        }
    }

    pub(super) fn on_connected(&mut self, now_ms: u64) {
        self.isolated_until_ms = if self.may_be_stuck { now_ms + ISOLATION_MS + TOLERANCE_MS } else { 0 };
    }

    /// Matches a PUBLISH from the broker with a queued delivery.
    pub(super) fn on_publish(
        &mut self,
        observed: &Publish,
        receiver: ReceiverLimits,
        now_ms: u64,
        choices: &mut ChoicePath,
    ) -> Result<(), String> {
        let mut matches: Vec<usize> = Vec::new();
        let mut objections = Vec::new();
        for (index, delivery) in self.deliveries.iter().enumerate() {
            let original = &delivery.message.packet;
            if original.payload != observed.payload || delivery.stage != DeliveryStage::Queued {
                continue;
            }
            match self.check(index, observed, receiver, now_ms) {
                Err(objection) => objections.push(objection),
                Ok(()) if matches.iter().any(|other| self.deliveries[*other] == *delivery) => {}
                Ok(()) => matches.push(index),
            }
        }
        let Some(&index) = choices.pick(&matches) else {
            let objection = objections.into_iter().min_by_key(String::len);
            return Err(objection.unwrap_or_else(|| "no such message is owed to the session".to_owned()));
        };
        if observed.id.is_none() {
            self.deliveries.remove(index);
            return Ok(());
        }
        self.first_resent = self.first_resent.or(observed.id.filter(|_| observed.dup));
        let delivery = &mut self.deliveries[index];
        (delivery.stage, delivery.id, delivery.optional) = (DeliveryStage::Sent, observed.id, false);
        // [MQTT-3.3.4-9]
        match self.count(&[DeliveryStage::Sent]) > receiver.window {
            true => Err(format!("the client's window of {} messages is already full", receiver.window)),
            false => Ok(()),
        }
    }

    /// Checks that `observed` may be the transmission of the delivery at `index`.
    fn check(
        &self,
        index: usize,
        observed: &Publish,
        receiver: ReceiverLimits,
        now_ms: u64,
    ) -> Result<(), String> {
        let delivery = &self.deliveries[index];
        let expected = delivery.packet(receiver.version, now_ms, Some(observed));
        let is_overtaken = |earlier: &&ModelDelivery| {
            earlier.stage == DeliveryStage::Queued
                && earlier.precedes(delivery)
                && !earlier.may_be_dropped(receiver, now_ms)
        };
        let is_id_in_use =
            || self.deliveries.iter().any(|other| other.id.is_some() && other.id == observed.id);
        if expected != *observed {
            Err(describe::difference(&expected, observed))
        } else if now_ms < delivery.message.published_ms {
            Err(format!("the will is {} ms early", delivery.message.published_ms - now_ms))
        } else if delivery.is_expired(now_ms, TOLERANCE_MS as i64) {
            Err("the message has expired".to_owned())
        } else if delivery.id.is_none() && is_id_in_use() {
            Err("its packet identifier is in use".to_owned())
        } else if let Some(earlier) = self.deliveries[..index].iter().find(is_overtaken) {
            let earlier = earlier.packet(receiver.version, now_ms, None);
            Err(format!("it overtakes {}", describe::publish(&earlier)))
        } else {
            Ok(())
        }
    }

    /// Matches a PUBREL from the broker.
    pub(super) fn on_release(&mut self, observed: &Ack, receiver: ReceiverLimits) -> Result<(), String> {
        let is_expected = |delivery: &&mut ModelDelivery| {
            let is_dropped = delivery.stage == DeliveryStage::Queued
                && (delivery.optional || delivery.is_too_large(receiver));
            *observed == Ack::new(observed.id, ReasonCode::Success)
                && delivery.id == Some(observed.id)
                && (delivery.stage == DeliveryStage::Received || (is_dropped && delivery.needs_release()))
        };
        let delivery = self.deliveries.iter_mut().find(is_expected).ok_or("no such PUBREL is owed")?;
        delivery.stage = DeliveryStage::Released;
        Ok(())
    }

    /// Checks that the broker has sent everything that the in-flight window and its send limit (span) allow.
    pub(super) fn check_drained(&mut self, receiver: ReceiverLimits, now_ms: u64) -> Result<(), String> {
        let qos2_in_flight = self
            .deliveries
            .iter()
            .filter(|it| it.qos == QoS::ExactlyOnce && it.stage != DeliveryStage::Queued);
        let window = if now_ms < self.isolated_until_ms { 1 } else { receiver.window };
        let is_full = self.count(&[DeliveryStage::Sent, DeliveryStage::Released]) >= window
            || (receiver.version == Version::V3 && qos2_in_flight.count() >= QOS2_WINDOW_V3);
        let end = if is_full { Some(0) } else { self.span_end(receiver) };
        let mut blocked = self.deliveries.split_off(end.unwrap_or(self.deliveries.len()));
        // The broker may drop a blocked, oversized message now, or keep it for a later connection.
        for delivery in &mut blocked {
            delivery.optional |= delivery.stage == DeliveryStage::Queued && delivery.is_too_large(receiver);
        }
        self.end(|it| {
            it.stage == DeliveryStage::Queued && !it.needs_release() && it.may_be_dropped(receiver, now_ms)
        });
        let result = self.check_all_sent(receiver, now_ms);
        self.deliveries.append(&mut blocked);
        result
    }

    fn check_all_sent(&self, receiver: ReceiverLimits, now_ms: u64) -> Result<(), String> {
        for delivery in &self.deliveries {
            let packet = || describe::publish(&delivery.packet(receiver.version, now_ms, None));
            match delivery.stage {
                DeliveryStage::Queued => return Err(packet()),
                DeliveryStage::Received => return Err(format!("the PUBREL for {}", packet())),
                DeliveryStage::Sent | DeliveryStage::Released => {}
            }
        }
        Ok(())
    }

    fn count(&self, stages: &[DeliveryStage]) -> usize {
        self.deliveries.iter().filter(|delivery| stages.contains(&delivery.stage)).count()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const UNLIMITED: ReceiverLimits =
        ReceiverLimits { version: Version::V5, window: 1, packet_bytes_max: usize::MAX };

    fn delivery(id: u16, stage: DeliveryStage) -> ModelDelivery {
        let packet = Publish::new("a", vec![0; 100]);
        ModelDelivery {
            message: Rc::new(ModelMessage { publisher: "p".into(), published_ms: 0, packet }),
            qos: QoS::ExactlyOnce,
            retain: false,
            subscription_ids: Vec::new(),
            group: None,
            ordered: true,
            older_retained: None,
            optional: false,
            stage,
            id: PacketId::new(id),
            ended_later: 0,
        }
    }

    #[test]
    fn a_message_is_owed_only_within_the_span_of_the_oldest_unacknowledged_delivery() {
        let receiver = ReceiverLimits { window: 2, ..UNLIMITED };
        let is_expected = |dropped: usize| {
            let mut queue = DeliveryQueue {
                deliveries: vec![delivery(1, DeliveryStage::Sent)],
                ..DeliveryQueue::default()
            };
            queue
                .deliveries
                .resize(1 + dropped, ModelDelivery { optional: true, ..delivery(0, DeliveryStage::Queued) });
            queue.check_drained(receiver, 0).unwrap();
            queue.deliveries.push(delivery(0, DeliveryStage::Queued));
            queue.check_drained(receiver, 0).is_err()
        };
        assert_eq!([18, 19].map(is_expected), [true, false]);
    }

    #[test]
    fn an_oversized_resend_behind_a_full_window_may_be_released_on_a_later_connection() {
        let pubrel = Ack::new(PacketId::new(2).unwrap(), ReasonCode::Success);
        let mut queue = DeliveryQueue {
            deliveries: vec![delivery(1, DeliveryStage::Sent), delivery(2, DeliveryStage::Queued)],
            ..DeliveryQueue::default()
        };
        queue.check_drained(UNLIMITED, 0).unwrap();
        assert!(queue.on_release(&pubrel, UNLIMITED).is_err());

        queue.check_drained(ReceiverLimits { packet_bytes_max: 48, ..UNLIMITED }, 0).unwrap();
        queue.rewind();
        assert_eq!(queue.on_release(&pubrel, UNLIMITED), Ok(()));
    }
}
