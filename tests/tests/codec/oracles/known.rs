//! The known differences between the oracles and our codec, each with an example and the reason why ours is
//! right.

use super::CodecDifference;
use broker_core::codec::{Packet, PacketType, Version};
use tests::oracle::CodecOracle::{self, MqttBytes, MqttProto};

/// A known difference.
pub(crate) struct KnownDifference {
    pub(crate) oracle: CodecOracle,
    pub(crate) versions: &'static [Version],
    /// An example for the first of the versions, in the notation of [`tests::wire`].
    pub(crate) example: &'static str,
    kind: DifferenceKind,
    /// The check that the oracle omits, or the reason why our codec accepts the packet.
    pub(crate) reason: &'static str,
}

enum DifferenceKind {
    /// The oracle accepts an invalid packet. The values are the field and the rule in our error.
    Takes(&'static str, &'static str),
    /// The oracle rejects a valid packet. The values are the packet type and the oracle's error.
    Refuses(PacketType, &'static str),
    /// The oracle decodes or encodes a different packet, if the packet satisfies this predicate.
    Differs(fn(&Packet) -> bool),
}

impl KnownDifference {
    /// Whether this row explains `difference`.
    pub(crate) fn explains(
        &self,
        oracle: CodecOracle,
        version: Version,
        difference: &CodecDifference,
    ) -> bool {
        let same_kind = match (&self.kind, difference) {
            (DifferenceKind::Takes(what, why), CodecDifference::Lenient(packet, error)) => {
                (*what == ANY || *what == error.what) && error.why == *why && can_miscount(*packet, why)
            }
            (DifferenceKind::Refuses(of_packet, name), CodecDifference::Strict(packet, error)) => {
                of_packet == packet && name == error
            }
            (DifferenceKind::Differs(is_such), CodecDifference::Other(packet)) => is_such(packet),
            _ => false,
        };
        same_kind && self.oracle == oracle && self.versions.contains(&version)
    }
}

/// The oracle accepts a misplaced property only after miscounting a Subscription Identifier, so only in
/// packets that can have one.
fn can_miscount(packet: PacketType, why: &str) -> bool {
    let by_miscounting = [FOREIGN, UNKNOWN].contains(&why);
    !by_miscounting || matches!(packet, PacketType::Publish | PacketType::Subscribe)
}

const V3: &[Version] = &[Version::V3];
const V5: &[Version] = &[Version::V5];
const BOTH: &[Version] = &[Version::V3, Version::V5];
/// Matches any field.
const ANY: &str = "*";

const FLAGS: &str = "has other flags than its packet type demands";
const TRAILING: &str = "has trailing bytes after its last field";
const RESERVED: &str = "has a reserved bit set";
const REFUSAL: &str = "is set although the connection is refused";
const WILDCARD: &str = "contains '+' or '#'";
const NULL: &str = "contains U+0000";
const NO_TOPIC: &str = "is empty and there is no topic alias";
const TWICE: &str = "occurs more than once";
const NO_FLAG: &str = "is neither 0 nor 1";
const LONG: &str = "is not encoded in the minimum number of bytes";
const CUT_OFF: &str = "is cut off";
const FOREIGN: &str = "is not allowed in this packet type";
const UNKNOWN: &str = "is unknown";
const NO_METHOD: &str = "is present without an authentication method";
const PASSWORD: &str = "has a password without a user name";
const NO_WILL: &str = "has will QoS or will retain without a will";

const fn takes(
    oracle: CodecOracle,
    versions: &'static [Version],
    (what, why): (&'static str, &'static str),
    example: &'static str,
    reason: &'static str,
) -> KnownDifference {
    KnownDifference { oracle, versions, example, kind: DifferenceKind::Takes(what, why), reason }
}

const fn refuses(
    oracle: CodecOracle,
    versions: &'static [Version],
    (packet, error): (PacketType, &'static str),
    example: &'static str,
    reason: &'static str,
) -> KnownDifference {
    KnownDifference { oracle, versions, example, kind: DifferenceKind::Refuses(packet, error), reason }
}

const fn differs(
    oracle: CodecOracle,
    versions: &'static [Version],
    is_such: fn(&Packet) -> bool,
    example: &'static str,
    reason: &'static str,
) -> KnownDifference {
    KnownDifference { oracle, versions, example, kind: DifferenceKind::Differs(is_such), reason }
}

/// All known differences.
pub(crate) const KNOWN: &[KnownDifference] = &[
    refuses(
        MqttBytes,
        BOTH,
        (PacketType::Connect, "InvalidProtocolLevel"),
        "10 [ 'MQTT' 84 02 0000 'c' ]",
        "the highest bit of the protocol level marks a bridge",
    ),
    refuses(
        MqttProto,
        BOTH,
        (PacketType::Connect, "InvalidProtocol"),
        "10 [ 'MQTT' 84 02 0000 'c' ]",
        "the highest bit of the protocol level marks a bridge",
    ),
    takes(MqttBytes, BOTH, ("fixed header", FLAGS), "c1 00", "[MQTT-2.1.3-1]"),
    takes(MqttBytes, BOTH, ("remaining length", LONG), "c0 8000", "[MQTT-1.5.5-1]"),
    takes(MqttBytes, BOTH, ("packet", TRAILING), "c0 01 00", "drops the rest of a frame"),
    takes(MqttBytes, BOTH, (ANY, NULL), "10 [ 'MQTT' 04 02 0000 000100 ]", "[MQTT-1.5.4-2]"),
    takes(
        MqttBytes,
        BOTH,
        ("connect flags", "has the reserved bit set"),
        "10 [ 'MQTT' 04 03 0000 'c' ]",
        "[MQTT-3.1.2-3]",
    ),
    takes(MqttBytes, V3, ("connect flags", PASSWORD), "10 [ 'MQTT' 04 42 0000 'c' 'p' ]", "[MQTT-3.1.2-22]"),
    takes(MqttBytes, BOTH, ("will topic", WILDCARD), "10 [ 'MQTT' 04 06 0000 'c' '#' '' ]", "[MQTT-3.3.2-2]"),
    takes(
        MqttBytes,
        BOTH,
        ("will topic", "is empty"),
        "10 [ 'MQTT' 04 06 0000 'c' '' '' ]",
        "[MQTT-4.7.3-1]",
    ),
    takes(MqttBytes, BOTH, ("connect acknowledge flags", RESERVED), "20 [ 02 00 ]", "[MQTT-3.2.2-1]"),
    takes(MqttBytes, BOTH, ("session present", REFUSAL), "20 [ 01 05 ]", "[MQTT-3.2.2-6]"),
    takes(MqttBytes, BOTH, ("DUP", "is set with QoS 0"), "38 [ 'a' ]", "[MQTT-3.3.1-2]"),
    takes(MqttBytes, BOTH, ("topic name", WILDCARD), "30 [ 'a/#' ]", "[MQTT-3.3.2-2]"),
    takes(MqttBytes, V3, ("topic name", "is empty"), "30 [ '' ]", "[MQTT-4.7.3-1]"),
    takes(MqttBytes, V5, ("topic name", NO_TOPIC), "30 [ '' [ ] ]", "[MQTT-3.3.2-8]"),
    takes(MqttBytes, V5, ("response topic", WILDCARD), "30 [ 'a' [ 08 '#' ] ]", "[MQTT-3.3.2-14]"),
    takes(MqttBytes, V5, ("response topic", "is empty"), "30 [ 'a' [ 08 '' ] ]", "[MQTT-4.7.3-1]"),
    takes(MqttBytes, BOTH, ("packet identifier", "is 0"), "40 [ 0000 ]", "[MQTT-2.2.1-3], except in PUBLISH"),
    takes(MqttBytes, BOTH, ("topic filter", "is missing"), "82 [ 0001 ]", "[MQTT-3.8.3-2]"),
    takes(MqttBytes, BOTH, ("subscription options", RESERVED), "82 [ 0001 'a' 80 ]", "[MQTT-3.8.3-5]"),
    takes(
        MqttBytes,
        V5,
        ("no local", "is set for a shared subscription"),
        "82 [ 0001 [ ] '$share/g/a' 04 ]",
        "[MQTT-3.8.3-4]",
    ),
    takes(MqttBytes, V5, (ANY, TWICE), "40 [ 0001 00 [ 1f 'a' 1f 'b' ] ]", "lets the last one win"),
    takes(
        MqttBytes,
        V5,
        (ANY, NO_FLAG),
        "20 [ 00 00 [ 2502 ] ]",
        "a flag property other than 0 or 1 is a Protocol Error",
    ),
    takes(MqttBytes, V5, (ANY, "is 0"), "30 [ 'a' [ 230000 ] ]", "0 is a Protocol Error in these properties"),
    takes(MqttBytes, V5, (ANY, LONG), "30 [ 'a' 8000 ]", "[MQTT-1.5.5-1]"),
    takes(MqttBytes, V5, (ANY, CUT_OFF), "e0 [ 00 02 1f 'abc' ]", "lets a property reach beyond its list"),
    takes(
        MqttBytes,
        V5,
        (ANY, FOREIGN),
        "30 [ 'a' [ 0b01 11 ] =abc ]",
        "counts a subscription identifier twice, and so never reads the next property",
    ),
    takes(
        MqttBytes,
        V5,
        ("property identifier", UNKNOWN),
        "30 [ 'a' [ 0b01 ff ] =abc ]",
        "counts a subscription identifier twice, and so never reads the next property",
    ),
    takes(
        MqttBytes,
        V5,
        ("authentication data", NO_METHOD),
        "10 [ 'MQTT' 05 02 0000 [ 16 'd' ] 'c' ]",
        "[MQTT-3.1.2.11.10]",
    ),
    refuses(
        MqttBytes,
        BOTH,
        (PacketType::Connect, "TopicNotUtf8"),
        "10 [ 'MQTT' 04 c2 0000 'c' 'u' 0001ff ]",
        "a password is binary data [MQTT-3.1.3.6]",
    ),
    refuses(MqttBytes, V5, (PacketType::Disconnect, "PayloadRequired"), "e0 00", "[MQTT-3.14.2.1]"),
    refuses(MqttBytes, V5, (PacketType::Disconnect, "InsufficientBytes"), "e0 01 8e", "[MQTT-3.14.2.2.1]"),
    refuses(
        MqttBytes,
        V5,
        (PacketType::Disconnect, "InvalidConnectReturnCode"),
        "e0 01 8c",
        "the table of 2.4 lists 0x8C, that of 3.14.2.1 does not",
    ),
    refuses(
        MqttBytes,
        V5,
        (PacketType::Auth, "InvalidPacketType"),
        "f0 [ 18 [ 15 'm' ] ]",
        "the oracle does not support AUTH",
    ),
    differs(
        MqttBytes,
        BOTH,
        login_is_empty,
        "10 [ 'MQTT' 04 82 0000 'c' '' ]",
        "the oracle omits an empty user name or password",
    ),
    differs(
        MqttBytes,
        V5,
        has_subscription_ids,
        "30 0d 0001 61 06 0b01 0b02 0b03 706179",
        "counts a subscription identifier twice: properties become payload",
    ),
    differs(
        MqttBytes,
        V5,
        conn_ack_is_bare,
        "20 [ 00 00 [ ] ]",
        "leaves the property length out where there are no properties",
    ),
    takes(MqttProto, BOTH, ("packet", TRAILING), "c0 01 00", "the remaining length is not checked"),
    takes(MqttProto, BOTH, ("remaining length", LONG), "c0 8000", "[MQTT-1.5.5-1]"),
    takes(MqttProto, V5, ("property length", LONG), "40 [ 0001 00 8000 ]", "[MQTT-1.5.5-1]"),
    takes(
        MqttProto,
        BOTH,
        ("connect flags", NO_WILL),
        "10 [ 'MQTT' 04 22 0000 'c' ]",
        "[MQTT-3.1.2-13], except for the QoS",
    ),
    takes(MqttProto, V3, ("connect flags", PASSWORD), "10 [ 'MQTT' 04 42 0000 'c' 'p' ]", "[MQTT-3.1.2-22]"),
    takes(
        MqttProto,
        BOTH,
        ("will topic", "is empty"),
        "10 [ 'MQTT' 04 06 0000 'c' '' '' ]",
        "[MQTT-4.7.3-1]",
    ),
    takes(MqttProto, BOTH, ("session present", REFUSAL), "20 [ 01 05 ]", "[MQTT-3.2.2-6]"),
    takes(MqttProto, BOTH, ("DUP", "is set with QoS 0"), "38 [ 'a' ]", "[MQTT-3.3.1-2]"),
    takes(MqttProto, V3, ("topic name", "is empty"), "30 [ '' ]", "[MQTT-4.7.3-1]"),
    takes(MqttProto, V5, ("topic name", NO_TOPIC), "30 [ '' [ ] ]", "[MQTT-3.3.2-8]"),
    takes(MqttProto, V5, ("response topic", "is empty"), "30 [ 'a' [ 08 '' ] ]", "[MQTT-4.7.3-1]"),
    takes(MqttProto, BOTH, ("reason code", "is missing"), "90 [ 0001 ]", "each filter needs a reason code"),
    takes(
        MqttProto,
        BOTH,
        (ANY, NULL),
        "10 [ 'MQTT' 04 02 0000 000100 ]",
        "[MQTT-1.5.4-2], except in topics",
    ),
    takes(MqttProto, V5, ("topic alias", "is 0"), "30 [ 'a' [ 230000 ] ]", "[MQTT-3.3.2-8]"),
    takes(MqttProto, V5, ("subscription identifier", "is 0"), "30 [ 'a' [ 0b00 ] ]", "[MQTT-3.3.2.3.8]"),
    takes(
        MqttProto,
        V5,
        ("no local", "is set for a shared subscription"),
        "82 [ 0001 [ ] '$share/g/a' 04 ]",
        "[MQTT-3.8.3-4]",
    ),
    takes(MqttProto, V5, ("receive maximum", "is 0"), "20 [ 00 00 [ 210000 ] ]", "[MQTT-3.2.2.3.3]"),
    takes(MqttProto, V5, ("maximum packet size", "is 0"), "20 [ 00 00 [ 2700000000 ] ]", "[MQTT-3.2.2.3.6]"),
    takes(
        MqttProto,
        V5,
        ("authentication data", NO_METHOD),
        "10 [ 'MQTT' 05 02 0000 [ 16 'd' ] 'c' ]",
        "[MQTT-3.1.2.11.10]",
    ),
    takes(MqttProto, V5, ("authentication method", "is missing"), "f0 [ 18 [ ] ]", "[MQTT-3.15.2.2.2]"),
    refuses(
        MqttProto,
        BOTH,
        (PacketType::Subscribe, "InvalidTopicFilter"),
        "82 [ 0001 'a#' 00 ]",
        "an invalid filter is refused in SUBACK with 0x8F",
    ),
    refuses(
        MqttProto,
        BOTH,
        (PacketType::Unsubscribe, "InvalidTopicFilter"),
        "a2 [ 0001 'a#' ]",
        "an invalid filter is refused in SUBACK with 0x8F",
    ),
    refuses(
        MqttProto,
        V5,
        (PacketType::Disconnect, "InvalidReasonCode"),
        "e0 01 8c",
        "the table of 2.4 lists 0x8C, that of 3.14.2.1 does not",
    ),
    refuses(
        MqttProto,
        V5,
        (PacketType::Publish, "DuplicatedProperty"),
        "30 [ 'a' [ 0b01 0b02 ] ]",
        "a message may match several subscriptions [MQTT-3.3.4-4]",
    ),
    refuses(
        MqttProto,
        V5,
        (PacketType::Publish, "InvalidPayloadFormat"),
        "30 [ 'a' [ 0101 ] ff ]",
        "validating the payload is optional [MQTT-3.3.2.3.2]",
    ),
    refuses(
        MqttProto,
        V5,
        (PacketType::Connect, "InvalidPayloadFormat"),
        "10 [ 'MQTT' 05 06 0000 [ ] 'c' [ 0101 ] 'w' 0001ff ]",
        "validating the payload is optional [MQTT-3.1.3.2.3]",
    ),
    differs(MqttProto, V3, refuses_filters, "90 [ 0001 80 ]", "writes a refused filter as 0x03"),
];

fn login_is_empty(packet: &Packet) -> bool {
    matches!(packet, Packet::Connect(connect)
        if connect.user_name.as_ref().is_some_and(|name| name.is_empty())
            || connect.password.as_ref().is_some_and(|password| password.reveal().is_empty()))
}

fn has_subscription_ids(packet: &Packet) -> bool {
    matches!(packet, Packet::Publish(publish) if !publish.properties.subscription_ids.is_empty())
}

fn conn_ack_is_bare(packet: &Packet) -> bool {
    matches!(packet, Packet::ConnAck(ack) if *ack.properties == Default::default())
}

fn refuses_filters(packet: &Packet) -> bool {
    matches!(packet, Packet::SubAck(ack) if ack.reasons.iter().any(|reason| reason.is_error()))
}
