//! SUBSCRIBE, UNSUBSCRIBE and their acknowledgements.

use super::reply::AckProperties;
use super::{QoS, UserProperties};
use crate::base::ids::PacketId;
use crate::codec::reason::ReasonCode;
use bytestring::ByteString;
use serde::{Deserialize, Serialize};

/// A request to add subscriptions. \[MQTT-3.8\]
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Subscribe {
    /// The packet identifier.
    pub id: PacketId,
    /// Properties (MQTT 5.0 only).
    pub properties: SubscribeProperties,
    /// At least one filter. \[MQTT-3.8.3-2\]
    pub filters: Vec<SubscribeFilter>,
}

/// The properties of SUBSCRIBE. \[MQTT-3.8.2.1\]
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SubscribeProperties {
    /// The identifier of these subscriptions: 1 to 268,435,455.
    pub subscription_id: Option<u32>,
    /// User properties.
    pub user: UserProperties,
}

/// One filter of a SUBSCRIBE.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SubscribeFilter {
    /// The filter as sent, not yet validated. An invalid filter is refused individually with 0x8F.
    pub filter: ByteString,
    /// The subscription options.
    pub options: SubscriptionOptions,
}

/// The delivery options of a subscription. 3.1.1 has only the QoS. \[MQTT-3.8.3.1\]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct SubscriptionOptions {
    /// The maximum QoS for delivered messages.
    pub qos: QoS,
    /// No Local: do not deliver the client's own messages.
    pub no_local: bool,
    /// Retain As Published: preserve the RETAIN flag of forwarded messages.
    pub retain_as_published: bool,
    /// Whether retained messages are sent on subscribe.
    pub retain_handling: RetainHandling,
}

/// Whether retained messages are sent on subscribe. \[MQTT-3.3.1-9 to 3.3.1-11\]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[repr(u8)]
pub enum RetainHandling {
    /// 0: always send the matching retained messages.
    #[default]
    Always = 0,
    /// 1: send them only if the subscription is new.
    IfNew = 1,
    /// 2: never send them.
    Never = 2,
}

/// The response to SUBSCRIBE. \[MQTT-3.9\]
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SubAck {
    /// The packet identifier of the SUBSCRIBE.
    pub id: PacketId,
    /// Properties (MQTT 5.0 only).
    pub properties: AckProperties,
    /// One reason code per filter, in order: the granted QoS or an error. In 3.1.1 every error is
    /// sent as 0x80.
    pub reasons: Vec<ReasonCode>,
}

/// A request to remove subscriptions. \[MQTT-3.10\]
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Unsubscribe {
    /// The packet identifier.
    pub id: PacketId,
    /// User properties (5.0 only).
    pub user: UserProperties,
    /// At least one filter, not yet validated. \[MQTT-3.10.3-2\]
    pub filters: Vec<ByteString>,
}

/// The response to UNSUBSCRIBE. \[MQTT-3.11\]
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnsubAck {
    /// The packet identifier of the UNSUBSCRIBE.
    pub id: PacketId,
    /// Properties (MQTT 5.0 only).
    pub properties: AckProperties,
    /// One reason code per filter, in order. Not sent in 3.1.1, and empty when decoded from 3.1.1.
    pub reasons: Vec<ReasonCode>,
}

impl RetainHandling {
    /// Whether a subscription receives the retained messages. \[MQTT-3.3.1-9, -10, -11\]
    pub(crate) fn sends_retained(self, is_new: bool) -> bool {
        self == RetainHandling::Always || (self == RetainHandling::IfNew && is_new)
    }
}
