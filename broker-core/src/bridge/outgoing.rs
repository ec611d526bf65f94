//! The outgoing direction of one connection: translates the local session's messages, sends them within the
//! remote broker's window, and handles the acknowledgements.

use super::config::BridgeConfig;
use super::dead_letter_writer::DeadLetterCause;
use super::in_flight::InFlightPublishes;
use super::poison_messages::IsolationStep;
use super::postponed::PostponedMessages;
use super::relay::{RelayEndpoints, SiteIdentities, SkipReason, acknowledgement, map, success};
use super::remote::{describe, quote};
use crate::base::time::{Duration, Instant, WallTime};
use crate::codec::packet::{Ack, ConnAck, Publish};
use crate::codec::{Packet, PublishHead, QoS, ReasonCode, Version};
use crate::ids::PacketId;
use crate::message::origin_time;
use crate::topic::characters::is_disallowed;
use std::collections::VecDeque;
use std::num::{NonZeroU16, NonZeroU32};

/// The assumed Receive Maximum of an MQTT 3 broker: mosquitto's default for `max_inflight_messages`.
const RECEIVE_MAX_V3: u16 = 20;

/// The total size of waiting and unacknowledged payloads above which the gateway gets backpressure.
const BYTES_MAX: usize = 64 << 20;

#[derive(Debug)]
pub(super) struct OutgoingRelay {
    pub(super) sites: SiteIdentities,
    /// The number of messages that may be in flight.
    pub(super) window: u16,
    /// Whether retransmissions must precede the new messages of all shards.
    pub(super) retransmits_first: bool,
    qos_max: QoS,
    packet_bytes_max: u32,
    /// Whether messages keep their RETAIN flag.
    pub(super) retain: bool,
    /// The QoS 1 and 2 messages that are not sent yet. They wait only while `PoisonMessageTracker` tests
    /// messages singly.
    waiting: VecDeque<Publish>,
    waiting_bytes: usize,
    pub(super) in_flight: InFlightPublishes,
    pub(super) postponed: PostponedMessages,
    /// When the next waiting message is due.
    pub(super) resume_at: Option<Instant>,
    /// Why the remote broker has temporarily refused a message. Outgoing messages stop until the next
    /// connection, on which the gateway retransmits them. Incoming messages continue, which may free space at
    /// the remote broker.
    pub(super) refusal: Option<String>,
}

impl OutgoingRelay {
    pub(super) fn new(config: &BridgeConfig, connack: &ConnAck, sites: SiteIdentities, shards: u16) -> Self {
        let offered = &connack.properties;
        let default_receive_max =
            if config.protocol.version() == Version::V3 { RECEIVE_MAX_V3 } else { u16::MAX };
        let receive_max = offered.receive_max.map_or(default_receive_max, NonZeroU16::get);
        let qos_max = offered.qos_max.unwrap_or(QoS::ExactlyOnce);
        // Other brokers count unfinished QoS 2 exchanges of earlier connections against their Receive
        // Maximum. After a crash it is unknown which shards hold those exchanges, so each crash during the
        // retransmissions can leave one more send window of them. So use a third of the limit as the window.
        let has_qos2 = config.outgoing.iter().any(|rule| rule.qos.min(qos_max) == QoS::ExactlyOnce);
        let retransmits_first = has_qos2 && shards > 1 && sites.remote.is_none();
        OutgoingRelay {
            sites,
            window: if retransmits_first { (receive_max / 3).max(1) } else { receive_max },
            retransmits_first,
            qos_max,
            packet_bytes_max: offered
                .packet_bytes_max
                .map_or(u32::MAX, NonZeroU32::get)
                .min(config.packet_bytes_max),
            retain: config.retain && offered.retain_available != Some(false),
            waiting: VecDeque::new(),
            waiting_bytes: 0,
            in_flight: InFlightPublishes::default(),
            postponed: PostponedMessages::default(),
            resume_at: None,
            refusal: None,
        }
    }

    pub(super) fn is_congested(&self) -> bool {
        let bytes = self.waiting_bytes + self.in_flight.bytes() + self.postponed.bytes();
        bytes > BYTES_MAX || (self.in_flight.bytes() > 0 && buggify!(SmallBridgeBuffer))
    }

    pub(super) fn waiting(&self) -> &VecDeque<Publish> {
        &self.waiting
    }

    /// Whether the PUBLISH or PUBREL with this packet identifier is waiting or in flight.
    pub(super) fn contains(&self, id: PacketId) -> bool {
        self.in_flight.contains(id) || self.waiting.iter().any(|publish| publish.id == Some(id))
    }

    /// Handles a message of the local session.
    pub(super) fn on_publish(&mut self, publish: Publish, ends: &mut RelayEndpoints<'_>) {
        let Some(id) = publish.id else { return self.send(publish, ends) };
        let Some(publish) = ends.dead_letters.take_retransmission(id, publish) else { return };
        if self.refusal.is_some() {
            return;
        }
        let Some(publish) = self.postponed.keep_order(publish) else { return };
        let is_superseded = ends.isolation.is_superseded(&publish);
        if ends.isolation.take_rejection(id, &publish, ends.now) {
            marker!(BridgeRejectionInferred);
            let publish = Publish { retain: publish.retain && !is_superseded, ..publish };
            // No PUBREL is needed: a remote broker that held the packet identifier would have acknowledged a
            // retry. A message of a quarantined topic was only sent after a rejected one, so it was not
            // processed either.
            let reason = "the remote broker closes the connection on it, or does not acknowledge it";
            return dead_letter(id, publish, reason.to_owned(), false, ends);
        }
        self.waiting_bytes += publish.payload.len();
        self.waiting.push_back(publish);
        self.send_waiting(ends);
    }

    /// Postpones the messages that could not be dead-lettered, and retries those that are due.
    pub(super) fn retry_postponed(&mut self, ends: &mut RelayEndpoints<'_>) {
        for (publish, reason) in ends.dead_letters.unstored.drain(..) {
            self.postponed.push(publish, reason, ends.now);
        }
        self.postponed.take_due(ends.now).into_iter().for_each(|publish| self.on_publish(publish, ends));
    }

    /// Handles a PUBREL of the local session.
    pub(super) fn on_pubrel(&mut self, id: PacketId, ends: &mut RelayEndpoints<'_>) {
        if self.qos_max < QoS::ExactlyOnce {
            // The remote broker supported QoS 2 when the exchange began, but no longer does. Complete it
            // here.
            return ends.local.send(&Packet::PubComp(success(id)));
        }
        self.in_flight.insert(id, None, ends.remote.pings_sent, ends.now);
        ends.remote.send(&Packet::PubRel(success(id)));
    }

    /// Handles the remote broker's PUBACK or PUBREC.
    pub(super) fn on_acknowledgement(&mut self, ack: Ack, is_pubrec: bool, ends: &mut RelayEndpoints<'_>) {
        // mosquitto repeats its PUBRECs after a reconnect. The gateway retransmits those exchanges anyway.
        let Some(publish) = self.in_flight.take_publish(ack.id) else { return };
        ends.isolation.on_answered(ack.id, &publish, ends.now);
        ends.stall.take_if(|(id, _)| *id == ack.id);
        if !ack.reason.is_error() {
            if is_pubrec && publish.qos == QoS::ExactlyOnce {
                // The exchange keeps its slot in the window while the local session commits the PUBREC.
                self.in_flight.reserve(ack.id);
            }
            return ends.local.send(&acknowledgement(ack.id, publish.qos, is_pubrec));
        }
        let reason = describe(ack.reason, ack.properties.reason_string);
        if is_permanent(ack.reason) {
            let reason = format!("the remote broker refused it: {reason}");
            return dead_letter(ack.id, publish, reason, false, ends);
        }
        self.refusal.get_or_insert_with(|| {
            format!("the remote broker refuses a message on {}: {reason}", quote(&publish.topic))
        });
    }

    pub(super) fn on_pubcomp(&mut self, id: PacketId, ends: &mut RelayEndpoints<'_>) {
        self.in_flight.complete(id);
        ends.stall.take_if(|(stalled, _)| *stalled == id);
        ends.local.send(&Packet::PubComp(success(id)));
    }

    /// Handles a PINGRESP. Returns the problem if the remote broker withholds an acknowledgement.
    pub(super) fn on_pong(&mut self, timeout: Duration, ends: &mut RelayEndpoints<'_>) -> Option<String> {
        ends.isolation.retain_suspects(|id| self.contains(id));
        ends.stall.take_if(|(id, _)| !self.contains(*id));
        let stall = self.in_flight.find_stall(ends.remote.pongs_received, timeout, ends.now)?;
        Some(ends.stall.insert(stall).1.clone())
    }

    /// Sends the waiting messages, as far as the send window and the testing of suspected messages allow.
    pub(super) fn send_waiting(&mut self, ends: &mut RelayEndpoints<'_>) {
        self.resume_at = None;
        while self.refusal.is_none() && self.in_flight.len() < usize::from(self.window) {
            let index = match (ends.isolation.is_active(), self.waiting.is_empty()) {
                (false, true) => return,
                (false, false) => 0,
                (true, _) if self.in_flight.publishes().next().is_some() => return,
                (true, true) => return ends.isolation.on_drained(),
                (true, false) => {
                    match ends.isolation.next(&self.waiting, ends.config.backoff_max, ends.now) {
                        IsolationStep::Send(index) => index,
                        IsolationStep::IdleUntil(at) | IsolationStep::RetryAt(at) => {
                            return self.resume_at = Some(at);
                        }
                    }
                }
            };
            let mut publish = self.waiting.remove(index).expect("the index is that of a waiting message");
            publish.retain &= !ends.isolation.is_superseded(&publish);
            self.waiting_bytes -= publish.payload.len();
            self.send(publish, ends);
        }
    }

    fn send(&mut self, publish: Publish, ends: &mut RelayEndpoints<'_>) {
        let mut translated = publish.clone();
        let result = self.translate(&mut translated, ends.config, ends.system_time);
        if result.is_ok() {
            if publish.retain && ends.config.retain && !self.retain {
                ends.warnings.on_retain_cleared();
            }
            marker!(BridgeRetransmitting, if publish.dup);
            ends.counters.sent += 1;
            let forwarded_id = translated.id;
            ends.remote.send(&Packet::Publish(translated));
            if let Some(id) = forwarded_id {
                return self.in_flight.insert(id, Some(publish), ends.remote.pings_sent, ends.now);
            }
        }
        // The remote broker may hold the identifier, if the message was forwarded under earlier settings.
        let awaits_pubrel = result.is_err() && publish.dup && publish.qos == QoS::ExactlyOnce;
        match (result, publish.id) {
            (Err(SkipReason::Undeliverable(reason)), Some(id)) => {
                return dead_letter(id, publish, reason.to_owned(), awaits_pubrel, ends);
            }
            (Err(skip), _) => ends.record_skip(publish.topic, &skip),
            (Ok(()), _) => {}
        }
        if let Some(id) = publish.id {
            ends.local.send(&acknowledgement(id, publish.qos, awaits_pubrel));
        }
    }

    fn translate(
        &self,
        publish: &mut Publish,
        config: &BridgeConfig,
        now: WallTime,
    ) -> Result<(), SkipReason> {
        let arrived_at = self.sites.on_outgoing(&mut publish.properties.user)?;
        let (topic, rule) = map(&config.outgoing, publish)
            .ok_or(SkipReason::Undeliverable("no `out` rule maps its topic"))?;
        publish.topic = topic.into_text();
        publish.properties.subscription_ids.clear();
        if self.sites.remote.is_none() && has_disallowed_characters(publish, config.protocol.version()) {
            return Err(SkipReason::Undeliverable("its topic or properties contain control characters"));
        }
        publish.retain &= self.retain;
        publish.qos = publish.qos.min(rule.qos).min(self.qos_max);
        if publish.qos == QoS::AtMostOnce {
            (publish.id, publish.dup) = (None, false);
        }
        let fits = |publish: &Publish| {
            PublishHead::of(publish).fits(config.protocol.version(), self.packet_bytes_max)
        };
        if !fits(publish) {
            return Err(SkipReason::Undeliverable("it exceeds the remote broker's maximum packet size"));
        }
        if let Some(arrived_at) = arrived_at {
            publish.properties.user.push(origin_time::encode(arrived_at, now));
            // Omit the time rather than lose the message.
            if !fits(publish) {
                publish.properties.user.pop();
            }
        }
        Ok(())
    }
}

/// Moves a message to the dead letters. `awaits_pubrel` is set if the remote broker may hold its identifier.
fn dead_letter(
    id: PacketId,
    publish: Publish,
    reason: String,
    awaits_pubrel: bool,
    ends: &mut RelayEndpoints<'_>,
) {
    ends.stall.take_if(|(stalled, _)| *stalled == id);
    let acknowledgement = acknowledgement(id, publish.qos, awaits_pubrel);
    ends.dead_letters.push(id, publish, DeadLetterCause { reason, acknowledgement });
}

/// Whether a receiver may treat the packet as malformed, as mosquitto does. \[MQTT-1.5.4\]
fn has_disallowed_characters(publish: &Publish, version: Version) -> bool {
    let properties = &publish.properties;
    let user = properties.user.iter().flat_map(|(name, value)| [name, value]);
    let texts = user.chain(properties.response_topic()).chain(properties.content_type());
    texts.filter(|_| version == Version::V5).chain([&publish.topic]).any(|text| text.contains(is_disallowed))
}

/// Whether a refusal with `reason` is permanent, so that retrying the message would block all later ones.
fn is_permanent(reason: ReasonCode) -> bool {
    matches!(
        reason,
        ReasonCode::NotAuthorized
            | ReasonCode::TopicNameInvalid
            | ReasonCode::PayloadFormatInvalid
            | ReasonCode::PacketTooLarge
    )
}
