//! Explains a publish that its gateway refused or dropped, and the acknowledgement that the client saw.

use crate::check::diagnosis::describe::Time;
use crate::check::diagnosis::evidence::{Evidence, is};
use broker_core::codec::ReasonCode;
use broker_core::ids::ConnId;
use broker_core::internal::probe::Probe;
use broker_core::time::Instant;
use sim::history::{Packet, Tag, Version, What};

/// The successful acknowledgement of a publish, as the client received it.
struct Acknowledgement {
    at: Instant,
    conn: ConnId,
    version: Version,
    packet: &'static str,
    /// The result that the gateway passed to the encoder.
    result: ReasonCode,
}

impl Acknowledgement {
    fn of(evidence: &Evidence<'_>, tag: Tag) -> Option<Self> {
        let model = evidence.model;
        let record = model.history.records.get(model.published.get(&tag)?.acknowledged?)?;
        let (conn, packet, id) = match &record.what {
            What::Received { conn, packet: Packet::PubAck(ack), .. } => (*conn, "PUBACK", ack.id),
            What::Received { conn, packet: Packet::PubRec(ack), .. } => (*conn, "PUBREC", ack.id),
            _ => return None,
        };
        let mut earlier = evidence.probes.iter().rev().filter(|probe| probe.at <= record.at);
        let result = earlier.find_map(|record| match record.probe {
            Probe::PublishAnswered { conn: to, id: answered, reason } => {
                (to == conn && answered.get() == id).then_some(reason)
            }
            _ => None,
        })?;
        let (_, _, connect) = model.conns.get(&conn)?.connect?;
        Some(Acknowledgement { at: record.at, conn, version: connect.version, packet, result })
    }

    /// Compares the gateway's result with the packet on the wire.
    fn describe(&self) -> String {
        let Acknowledgement { at, conn, version, packet, result } = *self;
        let (code, at) = (format!("{:#04x} ({})", result.code(), result.name()), Time(at));
        let protocol = if version == Version::V311 { "MQTT 3.1.1" } else { "MQTT 5.0" };
        match (result.is_error(), version) {
            (true, Version::V311) => format!(
                "the gateway put the refusal {code} into a {packet} instead of closing connection {conn}, \
                 which uses {protocol}; that version's {packet} has no reason code, so the client saw a \
                 success at {at}"
            ),
            (true, _) => format!(
                "the gateway's result was {code}, but the {packet} of {at} on connection {conn} \
                 ({protocol}) reported a success"
            ),
            (false, _) => format!(
                "the gateway nevertheless chose the result {code} for the {packet} of {at} on connection \
                 {conn} ({protocol})"
            ),
        }
    }
}

/// A clause about the acknowledgement of a message that no shard has accepted. Empty without one.
pub(in crate::check::diagnosis) fn answer(evidence: &Evidence<'_>, tag: Tag) -> String {
    Acknowledgement::of(evidence, tag).map(|ack| format!("; {}", ack.describe())).unwrap_or_default()
}

/// Explains a message that reached no shard, if the gateway stopped the client's last attempt.
pub(in crate::check::diagnosis) fn stopped(evidence: &Evidence<'_>, tag: Tag) -> Option<String> {
    let accepted = evidence.accepted.iter().rfind(|accepted| is(accepted.message, tag));
    let later = evidence.probes.get(accepted.map_or(0, |accepted| accepted.order)..)?;
    later.iter().rev().find_map(|record| match &record.probe {
        Probe::PublishStopped { payload, action, reason } if Tag::parse(payload) == Some(tag) => {
            Some(format!(
                "the publisher's gateway on node {} {action} {tag} at {}, because {reason}{}",
                record.node,
                Time(record.at),
                answer(evidence, tag)
            ))
        }
        _ => None,
    })
}

#[cfg(test)]
mod tests {
    use super::{Acknowledgement, ConnId, Instant, ReasonCode, Version};

    fn describe(version: Version, result: ReasonCode) -> String {
        Acknowledgement { at: Instant::ZERO, conn: ConnId(4), version, packet: "PUBACK", result }.describe()
    }

    #[test]
    fn the_result_of_a_publish_is_compared_with_its_acknowledgement() {
        let text = describe(Version::V311, ReasonCode::QuotaExceeded);
        assert!(
            text.contains("0x97 (quota exceeded) into a PUBACK instead of closing connection 4"),
            "{text}"
        );
        let text = describe(Version::V5, ReasonCode::QuotaExceeded);
        assert!(text.ends_with("(MQTT 5.0) reported a success"), "{text}");
        let text = describe(Version::V311, ReasonCode::Success);
        assert!(text.contains("nevertheless chose the result 0x00"), "{text}");
    }
}
