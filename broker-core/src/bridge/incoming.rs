//! The incoming direction of one connection: translates the remote broker's messages, and returns the local
//! session's acknowledgements.

use super::relay::{RelayEndpoints, SiteIdentities, SkipReason, acknowledgement, map, success};
use super::remote::sets_bridge_flag;
use super::subscriptions::PendingSubscriptions;
use crate::auth::Permissions;
use crate::codec::packet::Publish;
use crate::codec::{Packet, PublishHead, ReasonCode, Version};
use crate::gateway::inbound::publish::validate_message;
use crate::ids::PacketId;
use crate::message::copy_detector::RetainedCopyTiming;
use crate::message::marks::ResendReason;
use crate::message::{BRIDGE_ID_PREFIX, DisallowedCharacter};
use bytes::Bytes;
use bytestring::ByteString;
use std::collections::BTreeSet;

#[derive(Debug)]
pub(super) struct IncomingRelay {
    sites: SiteIdentities,
    /// Why this site has temporarily refused a message. Incoming messages then stop until the next
    /// connection.
    pub(super) refusal: Option<String>,
    /// The incoming QoS 2 packet identifiers that the local session still holds from earlier connections, and
    /// that the remote broker has not used on this one yet.
    unreleased: BTreeSet<PacketId>,
    /// The QoS 2 identifiers for which the bridge sent its own PUBREL. Their PUBCOMPs are not forwarded.
    releasing: BTreeSet<PacketId>,
    /// The number of forwarded messages that await the local session's PUBACK or PUBREC.
    unacknowledged: usize,
    /// The local topics and the payloads of the echoes that have yet to be compared with this site's
    /// messages.
    pub(super) echoes: Vec<(ByteString, Bytes)>,
}

impl IncomingRelay {
    pub(super) fn new(sites: SiteIdentities, unreleased: BTreeSet<PacketId>) -> Self {
        IncomingRelay {
            sites,
            refusal: None,
            unreleased,
            releasing: BTreeSet::new(),
            unacknowledged: 0,
            echoes: Vec::new(),
        }
    }

    /// Handles the local session's PUBACK, PUBREC or PUBCOMP.
    pub(super) fn on_acknowledgement(&mut self, packet: &Packet, ends: &mut RelayEndpoints<'_>) {
        self.unacknowledged =
            self.unacknowledged.saturating_sub(usize::from(!matches!(packet, Packet::PubComp(_))));
        match packet {
            // Messages are validated before they are forwarded, so every refusal is temporary.
            Packet::PubAck(ack) | Packet::PubRec(ack) if ack.reason.is_error() => {
                self.refusal = Some(format!(
                    "this site refuses incoming messages ({}); check its disk, memory and limits",
                    ack.reason.name()
                ));
            }
            Packet::PubComp(ack) if self.releasing.remove(&ack.id) => {}
            packet => ends.remote.send(packet),
        }
    }

    pub(super) fn on_pubrel(&mut self, id: PacketId, ends: &mut RelayEndpoints<'_>) {
        self.unreleased.remove(&id);
        ends.local.send(&Packet::PubRel(success(id)));
    }

    pub(super) fn on_publish(
        &mut self,
        mut publish: Publish,
        subscriptions: &mut PendingSubscriptions,
        ends: &mut RelayEndpoints<'_>,
    ) {
        let is_pipelined = self.unacknowledged > 0 || subscriptions.awaits_suback();
        let copy = subscriptions.copies.on_publish(&publish.topic, &publish, is_pipelined, ends.now);
        if publish.id.is_some() && self.refusal.is_some() {
            return;
        }
        let topic = publish.topic.clone();
        marker!(BridgeIdentifierHeld, if publish.id.is_some_and(|id| self.unreleased.contains(&id)));
        ends.counters.received += 1;
        // A broker that restarts from older data reuses identifiers without releasing them. Only DUP tells such
        // a new message from a retransmission. [MQTT-3.3.1-1]
        if let Some(id) = publish.id
            && self.unreleased.remove(&id)
            && !publish.dup
        {
            self.releasing.insert(id);
            ends.local.send(&Packet::PubRel(success(id)));
        }
        match self.translate(&mut publish, ends) {
            Ok(()) => {
                if let Some(arrival) = copy {
                    self.mark_copy(&mut publish, arrival, ends);
                } else if may_be_deletion(&publish, ends) {
                    ResendReason::Possibly.mark(&mut publish.properties);
                }
                self.unacknowledged += usize::from(publish.id.is_some());
                ends.local.send(&Packet::Publish(publish));
            }
            Err(skip) => {
                ends.record_skip(topic, &skip);
                if let Some(id) = publish.id {
                    ends.remote.send(&acknowledgement(id, publish.qos, true));
                }
            }
        }
    }

    /// Marks a translated message that a subscription has fetched.
    fn mark_copy(&mut self, publish: &mut Publish, arrival: RetainedCopyTiming, ends: &RelayEndpoints<'_>) {
        let resent = match arrival {
            RetainedCopyTiming::Repeated(repetition) => return repetition.mark(&mut publish.properties),
            RetainedCopyTiming::Late => ResendReason::Possibly,
            RetainedCopyTiming::InBurst
                if ends.config.retain && map(&ends.config.outgoing, publish).is_some() =>
            {
                self.echoes.push((publish.topic.clone(), publish.payload.clone()));
                ResendReason::echo(ends.confirmed_at, ends.now)
            }
            RetainedCopyTiming::InBurst => ResendReason::Copy,
        };
        resent.mark(&mut publish.properties);
    }

    fn translate(&self, publish: &mut Publish, ends: &RelayEndpoints<'_>) -> Result<(), SkipReason> {
        let (config, limits) = (ends.config, ends.limits);
        self.sites.on_incoming(&mut publish.properties.user)?;
        let (topic, _) = map(&config.incoming, publish).ok_or(SkipReason::Undeliverable(
            "no `in` rule maps its topic; to remove an old subscription, connect once with `clean_start`",
        ))?;
        let format = publish.properties.payload_format;
        validate_message(limits, &Permissions::all(), BRIDGE_ID_PREFIX, &topic, format, &publish.payload)
            .map_err(|reason| {
                SkipReason::Undeliverable(match reason {
                    ReasonCode::NotAuthorized => "its topic is reserved; map it with `local_prefix`",
                    ReasonCode::PayloadFormatInvalid => "its payload is declared as UTF-8, but is not",
                    _ => "its topic exceeds `limits.topic_bytes_max` or `limits.topic_levels_max`",
                })
            })?;
        if ends.refuses_control_characters && DisallowedCharacter::find(&topic, &publish.properties).is_some()
        {
            return Err(SkipReason::Undeliverable(
                "`validation.refuse_control_characters` refuses one of its strings",
            ));
        }
        publish.topic = topic.into_text();
        publish.properties.subscription_ids.clear();
        if !PublishHead::of(publish).fits(Version::V5, limits.peer_packet_bytes_max()) {
            return Err(SkipReason::Undeliverable("it exceeds `limits.packet_bytes_max`"));
        }
        Ok(())
    }
}

/// Whether `publish` may have deleted a retained message at the remote broker, although it lacks the RETAIN
/// flag. An MQTT 3 broker clears that flag, except for a client that it knows as a bridge. \[MQTT-3.3.1-9\]
fn may_be_deletion(publish: &Publish, ends: &RelayEndpoints<'_>) -> bool {
    let clears_retain = ends.config.protocol.version() == Version::V3 && !sets_bridge_flag(ends.config);
    clears_retain && !publish.retain && publish.payload.is_empty()
}
