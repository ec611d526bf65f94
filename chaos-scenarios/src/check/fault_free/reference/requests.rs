//! Describes requests, acknowledgements and drops in the model's terms, for its journal.

use super::describe;
use super::journal::JournalEntry;
use super::queue::ReceiverLimits;
use super::sessions::ModelSessions;
use broker_core::codec::ReasonCode;
use broker_core::codec::packet::{Connect, Packet};
use broker_core::ids::ConnId;
use bytestring::ByteString;

/// Records a CONNECT and its will, before the model handles it.
pub(super) fn note_connect(
    sessions: &mut ModelSessions,
    conn: ConnId,
    connect: &Connect,
    refusal: Option<ReasonCode>,
) {
    let outcome = match (refusal, sessions.all().contains_key(&connect.client_id)) {
        (Some(_), _) => "must be refused",
        (None, true) if connect.clean_start => "replaces its session",
        (None, true) => "resumes its session",
        (None, false) => "starts a session",
    };
    let client_id = &connect.client_id;
    sessions.journal.request(|| format!("a CONNECT from '{client_id}' that {outcome}"));
    if let Some(will) = &connect.will {
        let delay_s = will.properties.delay_s.unwrap_or(0);
        let origin = || format!("connection {conn} set it as its will, with a delay of {delay_s} s");
        sessions.note(|| JournalEntry::will(will, format!("{}, in a CONNECT that {outcome}", origin())));
    }
}

/// Records a later packet of a connection, before the model handles it.
pub(super) fn note_packet(sessions: &mut ModelSessions, client_id: &ByteString, packet: &Packet) {
    if !sessions.journal.is_enabled() {
        return;
    }
    let name = packet.packet_type().name();
    let filters: Vec<&ByteString> = match packet {
        Packet::Subscribe(subscribe) => subscribe.filters.iter().map(|request| &request.filter).collect(),
        Packet::Unsubscribe(unsubscribe) => unsubscribe.filters.iter().collect(),
        _ => Vec::new(),
    };
    let filters: Vec<String> = filters.into_iter().map(|it| holders(sessions, client_id, it)).collect();
    sessions.journal.request(|| match filters.is_empty() {
        true => format!("{} from '{client_id}'", describe::packet(packet)),
        false => format!("{name} from '{client_id}' of {}", filters.join(" and ")),
    });
    if let Packet::PubAck(ack) | Packet::PubRec(ack) | Packet::PubComp(ack) = packet {
        let mut deliveries = sessions.get(client_id).queue.deliveries.iter();
        if let Some(message) = deliveries.find(|it| it.id == Some(ack.id)).map(|it| it.message.clone()) {
            let text = format!("the client answered {}", describe::packet(packet));
            sessions.note(|| JournalEntry::copy(&message.packet, client_id, text));
        }
    }
}

/// Describes `filter` by the sessions that subscribe to it.
fn holders(sessions: &ModelSessions, client_id: &ByteString, filter: &ByteString) -> String {
    let is_held = sessions.is_subscribed(client_id, filter);
    let others = sessions.all().keys().filter(|id| *id != client_id && sessions.is_subscribed(id, filter));
    let verb = if is_held { "holds" } else { "does not hold" };
    format!("'{filter}' (a filter that this session {verb}, and {} other sessions hold)", others.count())
}

/// Checks that the queue of a connected session is drained, and records the copies that this drops.
pub(super) fn check_drained(
    sessions: &mut ModelSessions,
    client_id: &ByteString,
    receiver: ReceiverLimits,
) -> Result<(), String> {
    let (now_ms, is_recording) = (sessions.now_ms, sessions.journal.is_enabled());
    let queue = &mut sessions.get(client_id).queue;
    let mut dropped = if is_recording { queue.deliveries.clone() } else { Vec::new() };
    let result = queue.check_drained(receiver, now_ms);
    dropped.retain(|copy| queue.deliveries.iter().all(|kept| kept.message != copy.message));
    for copy in dropped {
        sessions
            .note(|| JournalEntry::copy(&copy.message.packet, client_id, copy.drop_reason(receiver, now_ms)));
    }
    result
}
