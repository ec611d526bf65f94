//! Formats packets and events for the timeline of the test harness.

use broker_core::codec;
use broker_core::codec::packet::{AckProperties, Packet};
use broker_core::event::Event;

/// Formats the fields of a packet that matter to tests, on one line.
pub(crate) fn render(packet: &Packet) -> String {
    match packet {
        Packet::Connect(connect) => format!("CONNECT {} clean={}", connect.client_id, connect.clean_start),
        Packet::ConnAck(ack) => format!("CONNACK {} present={}", ack.reason, ack.session_present),
        Packet::Publish(publish) => {
            let id = publish.id.map_or(String::new(), |id| format!(" id={id}"));
            let dup = if publish.dup { " DUP" } else { "" };
            let ids = &publish.properties.subscription_ids;
            let ids = if ids.is_empty() { String::new() } else { format!(" subscriptions={ids:?}") };
            let retain = if publish.retain { " RETAIN" } else { "" };
            let alias =
                publish.properties.topic_alias.map_or(String::new(), |alias| format!(" alias={alias}"));
            let payload = String::from_utf8_lossy(&publish.payload);
            format!("PUBLISH {}={payload} q{}{id}{dup}{retain}{alias}{ids}", publish.topic, publish.qos as u8)
        }
        Packet::PubAck(ack) => {
            format!("PUBACK id={} {}{}", ack.id, ack.reason, reason_string(&ack.properties))
        }
        Packet::PubRec(ack) => {
            format!("PUBREC id={} {}{}", ack.id, ack.reason, reason_string(&ack.properties))
        }
        Packet::PubRel(ack) => format!("PUBREL id={} {}", ack.id, ack.reason),
        Packet::PubComp(ack) => format!("PUBCOMP id={} {}", ack.id, ack.reason),
        Packet::Subscribe(subscribe) => {
            let filters: Vec<&str> = subscribe.filters.iter().map(|request| &*request.filter).collect();
            format!("SUBSCRIBE {}", filters.join(" "))
        }
        Packet::SubAck(ack) => format!("SUBACK {}{}", reasons(&ack.reasons), reason_string(&ack.properties)),
        Packet::Unsubscribe(_) => "UNSUBSCRIBE".to_owned(),
        Packet::UnsubAck(ack) => format!("UNSUBACK {}", reasons(&ack.reasons)),
        Packet::Disconnect(disconnect) => format!("DISCONNECT {}", disconnect.reason),
        other => format!("{:?}", other.packet_type()).to_uppercase(),
    }
}

/// Formats a dropped message, a reached limit or an ended session.
pub(crate) fn render_event(event: &Event) -> Option<String> {
    Some(match event {
        Event::Dropped { client_id, topic, payload, reason } => {
            let (payload, client) =
                (String::from_utf8_lossy(payload), client_id.as_deref().unwrap_or("anybody"));
            format!("! {topic}={payload} does not reach {client}: {reason:?}")
        }
        Event::LimitReached { limit, client_id } => {
            format!("! {} reaches {limit}", client_id.as_deref().unwrap_or("somebody"))
        }
        Event::SessionEnded { client_id, why } => format!("! the session of {client_id} ends: {why:?}"),
        _ => return None,
    })
}

fn reason_string(properties: &AckProperties) -> String {
    properties.reason_string.as_ref().map_or(String::new(), |why| format!(" ({why})"))
}

fn reasons(codes: &[codec::ReasonCode]) -> String {
    let codes: Vec<String> = codes.iter().map(|code| format!("{:#04x}", code.code())).collect();
    codes.join(" ")
}
