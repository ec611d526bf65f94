//! One-line descriptions of packets, for transcripts and violation messages.

use crate::check::fault_free::testbed::ConnectionEvent;
use broker_core::codec::ReasonCode;
use broker_core::codec::packet::{ConnAckProperties, Packet, Publish, RetainHandling, SubscribeFilter};
use broker_core::time::Instant;
use std::fmt::Debug;

/// The value of a field that is not set. Descriptions omit such fields.
const ABSENT: &str = "absent";

type NamedField = (&'static str, String);

pub(super) fn packet(packet: &Packet) -> String {
    let reasons = |reasons: &[ReasonCode]| reasons.iter().map(|it| format!(" {it:?}")).collect::<String>();
    let details = match packet {
        Packet::Publish(packet) => return publish(packet),
        Packet::Connect(connect) => {
            let properties = &connect.properties;
            let will = connect.will.as_ref().map_or_else(String::new, |will| {
                let plain = Publish::new(will.topic.as_str(), will.payload.clone());
                let properties = will.properties.clone().into();
                let message = publish(&Publish { qos: will.qos, retain: will.retain, properties, ..plain });
                format!(", will after {} s: {message}", will.properties.delay_s.unwrap_or(0))
            });
            let fields = list(&[
                ("clean-start", flag(connect.clean_start)),
                ("keep-alive", connect.keep_alive_s.to_string()),
                ("session-expiry", optional(properties.session_expiry_s)),
                ("receive-maximum", optional(properties.receive_max)),
                ("maximum-packet-size", optional(properties.packet_bytes_max)),
                ("topic-alias-maximum", optional(properties.topic_alias_max)),
                ("request-problem-information", optional(properties.request_problem_information)),
            ]);
            format!(" {:?}{fields}{will}", connect.version)
        }
        Packet::ConnAck(ack) => {
            let mut rest = (*ack.properties).clone();
            let fields = list(&[
                ("session-present", ack.session_present.to_string()),
                ("session-expiry", optional(rest.session_expiry_s.take())),
                ("receive-maximum", optional(rest.receive_max.take())),
                ("maximum-packet-size", optional(rest.packet_bytes_max.take())),
                ("assigned-identifier", optional(rest.assigned_client_id.take())),
                ("topic-alias-maximum", optional(rest.topic_alias_max.take())),
                ("keep-alive", optional(rest.server_keep_alive_s.take())),
                ("other", optional(Some(rest).filter(|rest| *rest != ConnAckProperties::default()))),
            ]);
            format!(" {:?}{fields}", ack.reason)
        }
        Packet::PubAck(ack) | Packet::PubRec(ack) | Packet::PubRel(ack) | Packet::PubComp(ack) => {
            format!(" id={} {:?}", ack.id, ack.reason)
        }
        Packet::Subscribe(subscribe) => {
            let id = list(&[("subscription-identifier", optional(subscribe.properties.subscription_id))]);
            id + &subscribe.filters.iter().map(subscription).collect::<String>()
        }
        Packet::Unsubscribe(unsubscribe) => unsubscribe.filters.iter().map(|it| format!(" '{it}'")).collect(),
        Packet::SubAck(ack) => format!(" id={}{}", ack.id, reasons(&ack.reasons)),
        Packet::UnsubAck(ack) => format!(" id={}{}", ack.id, reasons(&ack.reasons)),
        Packet::Disconnect(disconnect) => {
            let expiry = list(&[("session-expiry", optional(disconnect.properties.session_expiry_s))]);
            format!(" {:?}{expiry}", disconnect.reason)
        }
        Packet::PingReq | Packet::PingResp | Packet::Auth(_) => String::new(),
    };
    format!("{}{details}", packet.packet_type().name())
}

pub(super) fn event(observation: &ConnectionEvent) -> String {
    observation.packet.as_ref().map_or_else(|| "the close of its connection".to_owned(), |(it, _)| packet(it))
}

pub(super) fn seconds(at: Instant) -> String {
    format!("{:7.3} s", at.as_millis() as f64 / 1_000.0)
}

pub(super) fn publish(publish: &Publish) -> String {
    format!("PUBLISH{}", list(&publish_fields(publish)))
}

/// Names the fields in which two PUBLISH packets differ.
pub(super) fn difference(expected: &Publish, observed: &Publish) -> String {
    let pairs = publish_fields(expected).into_iter().zip(publish_fields(observed));
    let differences = pairs.filter(|(expected, observed)| expected != observed);
    let sentences = differences
        .map(|((name, expected), (_, observed))| format!("{name} should be {expected}, but is {observed}"));
    sentences.collect::<Vec<_>>().join("; ")
}

fn publish_fields(publish: &Publish) -> [NamedField; 14] {
    let properties = &publish.properties;
    let text = String::from_utf8_lossy(&publish.payload);
    [
        ("topic", format!("'{}'", publish.topic)),
        (
            "payload",
            format!(
                "'{}'({}B)",
                text.trim_end_matches(['.', char::REPLACEMENT_CHARACTER]),
                publish.payload.len()
            ),
        ),
        ("qos", (publish.qos as u8).to_string()),
        ("id", optional(publish.id.map(|id| id.get()))),
        ("dup", flag(publish.dup)),
        ("retain", flag(publish.retain)),
        ("message-expiry", optional(properties.message_expiry_s)),
        ("payload-format", optional(properties.payload_format)),
        ("topic-alias", optional(properties.topic_alias)),
        ("content-type", optional(properties.content_type())),
        ("response-topic", optional(properties.response_topic())),
        ("correlation-data", optional(properties.correlation_data())),
        ("user-properties", optional(Some(&properties.user).filter(|user| !user.is_empty()))),
        (
            "subscription-identifiers",
            optional(Some(&properties.subscription_ids).filter(|ids| !ids.is_empty())),
        ),
    ]
}

fn subscription(SubscribeFilter { filter, options }: &SubscribeFilter) -> String {
    let handling = Some(options.retain_handling).filter(|handling| *handling != RetainHandling::Always);
    let options = list(&[
        ("qos", (options.qos as u8).to_string()),
        ("no-local", flag(options.no_local)),
        ("retain-as-published", flag(options.retain_as_published)),
        ("retain-handling", optional(handling)),
    ]);
    format!(" ['{filter}'{options}]")
}

fn list(fields: &[NamedField]) -> String {
    let present = fields.iter().filter(|(_, value)| value != ABSENT);
    present.map(|(name, value)| format!(" {name}={value}")).collect()
}

fn optional(value: Option<impl Debug>) -> String {
    value.map_or_else(|| ABSENT.to_owned(), |value| format!("{value:?}"))
}

fn flag(is_set: bool) -> String {
    optional(is_set.then_some(1))
}
