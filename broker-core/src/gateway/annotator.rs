//! [Annotates](crate::message::annotation) inbound messages, and reveals their arrival times to subscribers,
//! bridges and federated peers.

use super::Gateway;
use super::connection::{BridgeRole, Conn};
use crate::base::feature_level::FeatureLevel;
use crate::base::time::{ClockOffset, Duration, WallTime};
use crate::codec::USER_PROPERTIES_MAX;
use crate::codec::packet::{ConnAck, Connect, PublishProperties, QoS, Version};
use crate::message::annotation::{ARRIVAL_PROPERTY, ArrivalStamp};
use crate::message::marks::ResendReason;
use crate::message::{Message, origin_time};
use crate::topic::TopicFilter;
use bytestring::ByteString;
use quorate_samples::time::MEASURED_PROPERTY;

/// Both clocks are truncated to milliseconds. Following that jitter would let arrival times go backwards.
const CLOCK_JITTER_MS: u64 = 2;

/// Unless subscribers get arrival times, a federated peer timestamps a younger message itself. That
/// saves a property in nearly every forwarded message. A younger bridged message gets no measured time either.
const FRESH_AGE_MAX: Duration = Duration::from_secs(1);

/// The options of a node that records arrival times.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct MessageOptions {
    /// The topics whose messages are queued for durable sessions even with QoS 0.
    pub queue_qos0: Vec<TopicFilter>,
    /// The topics whose QoS 0 messages are delivered as if they had been published with QoS 1.
    pub upgrade_qos0: Vec<TopicFilter>,
    /// Whether MQTT 5.0 subscribers get [`ARRIVAL_PROPERTY`] without asking for it.
    pub arrival_property: bool,
}

/// The options and the system clock. Each `wall` argument is the gateway's clock for expiry.
#[derive(Debug, Default)]
pub(crate) struct ArrivalTimeAnnotator {
    /// `None` unless the driver has enabled annotations.
    pub(crate) options: Option<MessageOptions>,
    /// Extends [`MessageOptions::upgrade_qos0`].
    pub(crate) added_upgrades: Vec<TopicFilter>,
    /// The feature level of the cluster.
    pub(crate) level: FeatureLevel,
    system_clock: ClockOffset,
}

impl Gateway {
    /// Whether the driver has enabled annotations, which reserves [`ARRIVAL_PROPERTY`].
    pub(crate) fn annotates_messages(&self) -> bool {
        self.shared.turn.annotator.options.is_some()
    }

    /// The time of the system clock.
    pub(crate) fn system_time(&self) -> WallTime {
        self.shared.turn.annotator.system_time(self.wall())
    }
}

impl ArrivalTimeAnnotator {
    /// Whether times are recorded.
    pub(crate) fn is_enabled(&self) -> bool {
        self.options.is_some()
    }

    /// Follows a step of the system clock, which the clock for expiry ignores.
    pub(crate) fn set_system_time(&mut self, time: WallTime, wall: WallTime) {
        if self.system_time(wall).as_millis().abs_diff(time.as_millis()) > CLOCK_JITTER_MS {
            self.system_clock = ClockOffset::between(time, wall);
        }
    }

    #[inline]
    pub(crate) fn system_time(&self, wall: WallTime) -> WallTime {
        self.system_clock.wall(wall)
    }

    /// Grants and confirms a client's request for arrival times: [`ARRIVAL_PROPERTY`] in its CONNECT.
    pub(super) fn on_connect(&self, connect: &Connect, conn: &mut Conn, connack: &mut ConnAck) {
        if self.options.is_some() && connect.properties.user.iter().any(|(name, _)| *name == ARRIVAL_PROPERTY)
        {
            conn.supports_annotations = true;
            let value = if conn.bridge.is_some() { origin_time::SUPPORTED } else { "on" };
            connack.properties.user.push((ARRIVAL_PROPERTY.into(), value.into()));
        }
    }

    /// Annotates a message that arrives now.
    #[inline]
    pub(crate) fn on_arrival(&self, message: &mut Message, wall: WallTime) {
        self.annotate(message, Some(self.system_time(wall)));
        self.upgrade(message);
    }

    /// Annotates the PUBLISH of a client, a bridge or a federated peer. Returns false if the message gets a
    /// wrong time, because its bridge is not authorized to state the original one.
    #[inline]
    pub(super) fn on_publish(&self, message: &mut Message, from: &Conn, wall: WallTime) -> bool {
        if from.is_peer {
            self.on_forwarded(message, wall);
            return true;
        }
        self.on_arrival(message, wall);
        !(from.bridge.is_some() && from.supports_annotations) || self.on_bridged(message, from, wall)
    }

    /// Gives a bridged message its [original arrival time](origin_time). Returns like
    /// [`ArrivalTimeAnnotator::on_publish`].
    fn on_bridged(&self, message: &mut Message, from: &Conn, wall: WallTime) -> bool {
        let now = self.system_time(wall);
        let Some(arrived_at) = origin_time::take(&mut message.properties.user, now) else { return true };
        if !from.is_local_bridge() && !from.connected().is_some_and(|it| it.permissions.allows_origin_times())
        {
            // Any client may state when it has measured a reading. The site nearest to the sensor knows best.
            let (user, age) = (&mut message.properties.user, now.saturating_since(arrived_at));
            if age >= FRESH_AGE_MAX && !user.iter().any(|(name, _)| name == MEASURED_PROPERTY) {
                user.push((MEASURED_PROPERTY.into(), arrived_at.as_millis().to_string().into()));
            }
            return age <= origin_time::TRANSIT_MAX;
        }
        // A shard compares the time at which an echo has arrived here with the time of this site's last write.
        let is_echo = matches!(ResendReason::of(&message.properties), Some(ResendReason::Echo { .. }));
        if !is_echo {
            message
                .annotate(ArrivalStamp { arrived_at: Some(arrived_at), queues_qos0: message.queues_qos0() });
            if message.retain {
                message.mark_origin_time();
            }
        }
        true
    }

    /// Annotates a will message, which is timestamped on publication.
    pub(super) fn on_will(&self, message: &mut Message) {
        self.annotate(message, None);
        self.upgrade(message);
    }

    /// The properties of `message` with its arrival time, if the connection `to` gets that time. Otherwise it gets no
    /// measured time either.
    #[inline]
    pub(super) fn timestamped_properties(
        &self,
        message: &Message,
        to: &Conn,
        wall: WallTime,
    ) -> Option<Box<PublishProperties>> {
        let is_offered = self.options.as_ref().is_some_and(|options| options.arrival_property);
        if is_offered || to.supports_annotations {
            return self.add_time(message, to, is_offered, wall);
        }
        let is_measured = |(name, _): &(ByteString, ByteString)| name == MEASURED_PROPERTY;
        (message.properties.user.iter().any(is_measured) && self.is_enabled() && !to.is_peer).then(|| {
            let mut properties = Box::new(message.properties.clone());
            properties.user.retain(|property| !is_measured(property));
            properties
        })
    }

    #[cold]
    fn add_time(
        &self,
        message: &Message,
        to: &Conn,
        is_offered: bool,
        wall: WallTime,
    ) -> Option<Box<PublishProperties>> {
        let arrived_at = message.arrived_at();
        let is_wanted = if to.is_peer {
            let is_fresh = |at| self.system_time(wall).saturating_since(at) < FRESH_AGE_MAX;
            // The peer would close the link on one property too many.
            let is_below_limit = message.properties.user.len() < USER_PROPERTIES_MAX;
            to.supports_annotations && is_below_limit && (is_offered || !arrived_at.is_some_and(is_fresh))
        } else if to.bridge.is_some() {
            // The bridge needs one more property, for its site.
            let is_below_limit = message.properties.user.len() + 1 < USER_PROPERTIES_MAX;
            arrived_at.is_some() && to.supports_annotations && is_below_limit
        } else {
            arrived_at.is_some() && to.version == Some(Version::V5)
        };
        is_wanted.then(|| {
            let mut properties = Box::new(message.properties.clone());
            properties.user.push(match arrived_at {
                Some(at) if to.bridge == Some(BridgeRole::Remote) => {
                    origin_time::encode(at, self.system_time(wall))
                }
                Some(at) => (ARRIVAL_PROPERTY.into(), at.as_millis().to_string().into()),
                // An empty value tells a peer that the time is unknown.
                None => (ARRIVAL_PROPERTY.into(), "".into()),
            });
            properties
        })
    }

    fn on_forwarded(&self, message: &mut Message, wall: WallTime) {
        let arrived_at = match message.properties.user.pop_if(|(name, _)| *name == ARRIVAL_PROPERTY) {
            Some((_, millis)) => millis.parse().ok().map(WallTime::from_millis),
            None => Some(self.system_time(wall)),
        };
        self.annotate(message, arrived_at);
    }

    #[inline]
    fn annotate(&self, message: &mut Message, arrived_at: Option<WallTime>) {
        let Some(options) = &self.options else { return };
        let queues_qos0 = options.queue_qos0.iter().any(|filter| filter.matches(&message.topic));
        message.annotate(ArrivalStamp { arrived_at, queues_qos0 });
    }

    /// Raises the QoS of a message that [`MessageOptions::upgrade_qos0`] selects.
    #[inline]
    fn upgrade(&self, message: &mut Message) {
        if message.qos == QoS::AtMostOnce
            && let Some(options) = &self.options
            && options
                .upgrade_qos0
                .iter()
                .chain(&self.added_upgrades)
                .any(|filter| filter.matches(&message.topic))
        {
            message.qos = QoS::AtLeastOnce;
            message.mark_upgraded();
        }
    }
}
