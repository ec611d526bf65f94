//! The parts that both directions of a bridge share.
//!
//! Packet identifiers pass through unchanged, and a forwarded message is acknowledged only by its target. So
//! the two sessions hold the whole state of every exchange, and the bridge holds none that a crash could lose.

use super::config::{BridgeConfig, Rule};
use super::dead_letter_writer::DeadLetterWriter;
use super::local::LocalConnection;
use super::poison_messages::PoisonMessageTracker;
use super::remote::RemoteConnection;
use super::status::BridgeCounters;
use super::warnings::BridgeWarnings;
use crate::base::time::{Instant, WallTime};
use crate::codec::packet::{Ack, Publish, UserProperties};
use crate::codec::{Packet, QoS, ReasonCode, USER_PROPERTIES_MAX};
use crate::ids::PacketId;
use crate::limits::Limits;
use crate::message::{SITE_PROPERTY, origin_time, remove_sites, sites};
use crate::topic::TopicName;
use bytestring::ByteString;

/// The connections and the state that both directions work on.
pub(super) struct RelayEndpoints<'a> {
    pub(super) now: Instant,
    pub(super) system_time: WallTime,
    /// The time up to which the remote broker has, or will get, all messages of this site.
    pub(super) confirmed_at: Option<Instant>,
    pub(super) config: &'a BridgeConfig,
    pub(super) limits: &'a Limits,
    pub(super) refuses_control_characters: bool,
    pub(super) local: &'a mut LocalConnection,
    pub(super) remote: &'a mut RemoteConnection,
    pub(super) counters: &'a mut BridgeCounters,
    pub(super) warnings: &'a mut BridgeWarnings,
    pub(super) isolation: &'a mut PoisonMessageTracker,
    pub(super) dead_letters: &'a mut DeadLetterWriter,
    /// The exchange whose acknowledgement the remote broker has withheld, and its description.
    pub(super) stall: &'a mut Option<(PacketId, String)>,
    /// The topic of the last dropped message, and the reason.
    pub(super) last_drop: &'a mut Option<(ByteString, String)>,
}

/// The identities of the two ends, for loop detection, and their support for [origin times](origin_time).
#[derive(Clone, Debug)]
pub(super) struct SiteIdentities {
    pub(super) local: ByteString,
    /// Set if the remote broker is Quorate.
    pub(super) remote: Option<ByteString>,
    pub(super) has_local_times: bool,
    pub(super) has_remote_times: bool,
}

/// The reason why a message is not forwarded.
#[derive(Clone, Copy)]
pub(super) enum SkipReason {
    /// The message has already visited the target site, so forwarding it would create a loop.
    Loop,
    Undeliverable(&'static str),
}

impl SiteIdentities {
    pub(super) fn has_visited_remote(&self, user: &UserProperties) -> bool {
        self.remote.as_ref().is_some_and(|remote| sites(user).any(|site| site == remote))
    }

    /// Returns the message's arrival time, if the remote site can use it.
    pub(super) fn on_outgoing(&self, user: &mut UserProperties) -> Result<Option<WallTime>, SkipReason> {
        self.remove_unusable_time(user);
        let arrived_at = if self.has_remote_times { origin_time::take_local(user) } else { None };
        self.record_hop(user, |remote| (&self.local, remote)).map(|()| arrived_at)
    }

    pub(super) fn on_incoming(&self, user: &mut UserProperties) -> Result<(), SkipReason> {
        self.remove_unusable_time(user);
        self.record_hop(user, |remote| (remote, &self.local))
    }

    /// An end without arrival times would pass a publisher's forged time on, and a true one to its subscribers.
    fn remove_unusable_time(&self, user: &mut UserProperties) {
        if self.has_local_times != self.has_remote_times {
            origin_time::remove(user);
        }
    }

    /// Adds the source to the sites that a message has visited, unless the message has visited the target.
    fn record_hop<'s>(
        &'s self,
        user: &mut UserProperties,
        source_and_target: impl Fn(&'s ByteString) -> (&'s ByteString, &'s ByteString),
    ) -> Result<(), SkipReason> {
        // Only Quorate exchanges the visited-sites property. Strip it for other brokers: theirs would be
        // forged.
        let Some((source, target)) = self.remote.as_ref().map(source_and_target) else {
            remove_sites(user);
            return Ok(());
        };
        if sites(user).any(|site| site == target) {
            marker!(BridgeLoopDetected);
            return Err(SkipReason::Loop);
        }
        if user.len() >= USER_PROPERTIES_MAX {
            return Err(SkipReason::Undeliverable("it has too many user properties"));
        }
        user.push((ByteString::from_static(SITE_PROPERTY), source.clone()));
        Ok(())
    }
}

impl RelayEndpoints<'_> {
    /// Acknowledges and drops a message that would otherwise be retransmitted forever.
    pub(super) fn drop_malformed(&mut self, publish: Publish) {
        publish.id.into_iter().for_each(|id| self.remote.send(&acknowledgement(id, publish.qos, true)));
        self.record_drop(publish.topic, "its properties are invalid".to_owned());
    }

    pub(super) fn record_skip(&mut self, topic: ByteString, skip: &SkipReason) {
        match skip {
            SkipReason::Loop => self.counters.looped += 1,
            SkipReason::Undeliverable(reason) => self.record_drop(topic, (*reason).to_owned()),
        }
    }

    fn record_drop(&mut self, topic: ByteString, reason: String) {
        self.counters.dropped += 1;
        *self.last_drop = Some((topic, reason));
    }
}

pub(super) fn map<'r>(rules: &'r [Rule], publish: &Publish) -> Option<(TopicName, &'r Rule)> {
    let topic = TopicName::parse(publish.topic.clone()).ok()?;
    rules.iter().find_map(|rule| Some((rule.map(&topic)?, rule)))
}

/// The response to a PUBLISH. Unless PUBREL is awaited, an error ends a QoS 2 exchange. \[MQTT-4.4.0-2\]
pub(super) fn acknowledgement(id: PacketId, qos: QoS, awaits_pubrel: bool) -> Packet {
    match qos {
        QoS::ExactlyOnce if awaits_pubrel => Packet::PubRec(success(id)),
        QoS::ExactlyOnce => Packet::PubRec(Ack::new(id, ReasonCode::ImplementationSpecificError)),
        QoS::AtMostOnce | QoS::AtLeastOnce => Packet::PubAck(success(id)),
    }
}

pub(super) fn success(id: PacketId) -> Ack {
    Ack::new(id, ReasonCode::Success)
}
