//! Formats a record as one line for human readers. The alternate form, `{:#}`, does not truncate
//! payloads.

use super::{Ack, ClosedBy, DownReason, EventKind, Packet, Publish, Record, Subscription};
use broker_core::codec::ReasonCode;
use broker_core::event::Event;
use broker_core::ids::ShardId;
use broker_core::membership::META;
use bytes::Bytes;
use std::fmt;

/// The name of a Raft group: a shard, or the meta group, which holds the cluster metadata.
pub fn group_name(group: ShardId) -> String {
    if group == META { "the meta group".to_owned() } else { format!("shard {group}") }
}

impl fmt::Display for Record {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let micros = self.at.as_nanos() / 1_000;
        write!(f, "{:>6}.{:03} ms  ", micros / 1_000, micros % 1_000)?;
        self.kind.fmt(f)
    }
}

/// The number of payload bytes shown. They include the unique message identifier that starts the payload.
const PAYLOAD_SHOWN: usize = 16;

/// Formats a prefix of a payload, and the total length.
struct PayloadPrefix<'a>(&'a Bytes);

impl fmt::Debug for PayloadPrefix<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0.len() {
            0..=PAYLOAD_SHOWN => write!(f, "{:?}", self.0),
            bytes => write!(f, "{:?}... of {bytes} bytes", self.0.slice(..PAYLOAD_SHOWN)),
        }
    }
}

impl fmt::Display for EventKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            EventKind::Opened { client, conn, node } => {
                write!(f, "{client} opens connection {conn} to node {node}")
            }
            EventKind::Closed { client, conn, by } => {
                let closer = match by {
                    ClosedBy::Client => "the client",
                    ClosedBy::Broker => "the broker",
                    ClosedBy::Network => "the network",
                };
                write!(f, "connection {conn} of {client} is closed by {closer}")
            }
            EventKind::Sent { client, conn, packet } => {
                write!(f, "{client} sends {packet} on connection {conn}")
            }
            EventKind::Received { client, conn, packet } => {
                write!(f, "{client} receives {packet} on connection {conn}")
            }
            EventKind::Ignored { client, conn, packet } => {
                write!(f, "{client} ignores {packet} on the superseded connection {conn}")
            }
            EventKind::ClientDown { client, keeps_session } => {
                write!(
                    f,
                    "{client} crashes{}",
                    if *keeps_session { "" } else { " and loses its session state" }
                )
            }
            EventKind::ClientUp { client } => write!(f, "{client} restarts"),
            EventKind::Undecodable { client, conn, why } => {
                write!(f, "{client} receives a malformed packet on connection {conn}: {why}")
            }
            EventKind::FaultStarted { fault } => write!(f, "fault {fault} begins"),
            EventKind::FaultEnded { fault } => write!(f, "fault {fault} ends"),
            EventKind::LogRead { node, records, torn_tail, unreadable_snapshots } => {
                write!(f, "node {node} reads {records} records of its log")?;
                if *torn_tail {
                    f.write_str(", discards a torn tail")?;
                }
                match unreadable_snapshots {
                    0 => Ok(()),
                    count => write!(f, ", cannot read {count} snapshots"),
                }
            }
            EventKind::NodeUp { node } => write!(f, "node {node} is up"),
            EventKind::NodeDown { node, why } => match why {
                DownReason::Killed => write!(f, "node {node} is killed"),
                DownReason::PowerLost => write!(f, "node {node} loses power"),
                DownReason::DiskFailed(error) => write!(f, "node {node} exits after a disk error: {error}"),
                DownReason::Panicked(message) => write!(f, "node {node} panics: {message}"),
                DownReason::Stopped => write!(f, "node {node} has shut down"),
            },
            EventKind::PeerUp { node, peer } => write!(f, "node {node} has a link to node {peer}"),
            EventKind::PeerDown { node, peer } => write!(f, "node {node} lost its link to node {peer}"),
            EventKind::NodeRefused { node, why } => write!(f, "node {node} refuses to start: {why}"),
            EventKind::Healed => f.write_str("all faults have ended"),
            EventKind::End { restless } if restless.is_empty() => f.write_str("the run ends"),
            EventKind::End { restless } => {
                let clients: Vec<String> = restless.iter().map(ToString::to_string).collect();
                write!(f, "the run ends; unfinished clients: {}", clients.join(", "))
            }
            EventKind::Broker { node, event: Event::Leading { shard, term } } => {
                write!(f, "node {node} leads {} in term {term}", group_name(*shard))
            }
            EventKind::Broker { node, event: Event::Dropped { client_id, topic, payload, reason } }
                if !f.alternate() =>
            {
                write!(f, "node {node} reports Dropped {{ client_id: {client_id:?}, topic: {topic:?}, ")?;
                write!(f, "payload: {:?}, reason: {reason:?} }}", PayloadPrefix(payload))
            }
            EventKind::Broker { node, event: Event::Locked { client_id, topic, payload } }
                if !f.alternate() =>
            {
                write!(f, "node {node} reports Locked {{ client_id: {client_id:?}, topic: {topic:?}, ")?;
                write!(f, "payload: {:?} }}", PayloadPrefix(payload))
            }
            // Show the meta group's shard id as `META`. Changing its `Debug` output instead would change the
            // trace hash, which covers that output.
            EventKind::Broker { node, event } => {
                let text = format!("{event:?}").replace(&format!("{META:?}"), "META");
                write!(f, "node {node} reports {text}")
            }
            EventKind::Cluster { node, level, members } => {
                let members: Vec<String> = members.iter().map(ToString::to_string).collect();
                write!(f, "node {node} reports feature level {level} and the members {}", members.join(", "))
            }
            EventKind::StateViolation(violation) => {
                write!(f, "the state monitor reports a violation of {:?}", violation.invariant)?;
                if f.alternate() { write!(f, ": {}", violation.message) } else { Ok(()) }
            }
            EventKind::Backup(event) => event.fmt(f),
            EventKind::Bridge(event) => event.fmt(f),
            EventKind::Admin(event) => event.fmt(f),
            EventKind::Archive(event) => event.fmt(f),
            EventKind::Alert(event) => event.fmt(f),
            EventKind::DiskSpace { node, bytes } => {
                write!(f, "node {node} has at least {bytes} bytes of disk space for new messages")
            }
            EventKind::Sockets(sockets) => write!(f, "the simulator observed {} sockets", sockets.len()),
            EventKind::ExactTiming => write!(f, "the simulator made this run, so all times are exact"),
            EventKind::Health(health) => {
                let ready = health.why_unready().unwrap_or_else(|| "ready".to_owned());
                write!(f, "node {} reports its health: {ready}", health.node)?;
                health.tolerance().iter().try_for_each(|tolerance| write!(f, "; {tolerance}"))
            }
        }
    }
}

/// A reason code with its description. The lowest codes have no description, because their meaning
/// depends on the packet and on the version.
struct ReasonDisplay(u8);

impl fmt::Display for ReasonDisplay {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "0x{:02X}", self.0)?;
        let known = ReasonCode::new(self.0).filter(|_| self.0 >= 0x10);
        known.iter().try_for_each(|reason| write!(f, " ({})", reason.name()))
    }
}

impl fmt::Display for Packet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ack = |f: &mut fmt::Formatter<'_>, name: &str, ack: &Ack| match ack.reason {
            0 => write!(f, "{name} {}", ack.id),
            reason => write!(f, "{name} {} {}", ack.id, ReasonDisplay(reason)),
        };
        match self {
            Packet::Connect(connect) => {
                let clean = if connect.clean_start { "clean start" } else { "resume" };
                write!(f, "CONNECT '{}' {clean}, expiry {} s", connect.client_id, connect.session_expiry_s)?;
                if connect.keep_alive_s > 0 {
                    write!(f, ", keep alive {} s", connect.keep_alive_s)?;
                }
                connect.will.iter().try_for_each(|will| write!(f, ", will on '{}'", will.topic))
            }
            Packet::ConnAck(connack) => {
                let present = if connack.session_present { "session present" } else { "no session" };
                write!(f, "CONNACK {}, {present}", ReasonDisplay(connack.reason))
            }
            Packet::Publish(publish) => publish.fmt(f),
            Packet::PubAck(puback) => ack(f, "PUBACK", puback),
            Packet::PubRec(pubrec) => ack(f, "PUBREC", pubrec),
            Packet::PubRel(pubrel) => ack(f, "PUBREL", pubrel),
            Packet::PubComp(pubcomp) => ack(f, "PUBCOMP", pubcomp),
            Packet::Subscribe(subscribe) => {
                write!(f, "SUBSCRIBE {}", subscribe.id)?;
                subscribe.filters.iter().try_for_each(|options| write!(f, " {options}"))?;
                subscribe.subscription_id.iter().try_for_each(|id| write!(f, " as {id}"))
            }
            Packet::SubAck(granted) => {
                write!(f, "SUBACK {}", granted.id)?;
                granted.reasons.iter().try_for_each(|reason| match reason {
                    0..=2 => write!(f, " QoS {reason}"),
                    _ => write!(f, " {}", ReasonDisplay(*reason)),
                })
            }
            Packet::Unsubscribe(unsubscribe) => {
                write!(f, "UNSUBSCRIBE {} {}", unsubscribe.id, unsubscribe.filters.join(" "))
            }
            Packet::UnsubAck(granted) => {
                write!(f, "UNSUBACK {}", granted.id)?;
                granted.reasons.iter().try_for_each(|reason| write!(f, " {}", ReasonDisplay(*reason)))
            }
            Packet::PingReq => f.write_str("PINGREQ"),
            Packet::PingResp => f.write_str("PINGRESP"),
            Packet::Disconnect(disconnect) => {
                write!(f, "DISCONNECT {}", ReasonDisplay(disconnect.reason))?;
                disconnect.session_expiry_s.iter().try_for_each(|expiry_s| write!(f, ", expiry {expiry_s} s"))
            }
            Packet::Auth { reason } => write!(f, "AUTH {}", ReasonDisplay(*reason)),
            Packet::Garbage { bytes } => write!(f, "{bytes} bytes of garbage"),
        }
    }
}

impl fmt::Display for Publish {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.tag() {
            Some(tag) => write!(f, "PUBLISH {tag}")?,
            None => write!(f, "PUBLISH of {} bytes", self.payload.len())?,
        }
        write!(f, " on '{}' QoS {}", self.topic, self.qos as u8)?;
        if self.id != 0 {
            write!(f, " id {}", self.id)?;
        }
        f.write_str(if self.dup { " DUP" } else { "" })?;
        f.write_str(if self.retain { " RETAIN" } else { "" })?;
        self.expiry_s.iter().try_for_each(|expiry_s| write!(f, " expires in {expiry_s} s"))?;
        match &self.subscription_ids[..] {
            [] => Ok(()),
            ids => write!(f, " for subscriptions {ids:?}"),
        }
    }
}

impl fmt::Display for Subscription {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "'{}' QoS {}", self.filter, self.qos as u8)?;
        if self.retain_handling != 0 {
            write!(f, " retain handling {}", self.retain_handling)?;
        }
        f.write_str(if self.no_local { " no local" } else { "" })?;
        f.write_str(if self.retain_as_published { " retain as published" } else { "" })
    }
}

#[cfg(test)]
mod tests {
    use super::{Event, EventKind, Record};
    use broker_core::event::DropReason;
    use broker_core::ids::NodeId;
    use broker_core::time::Instant;

    fn dropped(payload: &[u8]) -> Record {
        let payload = payload.to_vec().into();
        let reason = DropReason::QueueFull;
        let event = Event::Dropped { client_id: None, topic: "a/b".into(), payload, reason };
        Record { at: Instant::from_millis(7), kind: EventKind::Broker { node: NodeId(1), event } }
    }

    #[test]
    fn a_long_payload_is_truncated_except_in_the_alternate_form() {
        let record = dropped(&[&b"p0.1|"[..], &[b'x'; 95]].concat());
        assert_eq!(
            record.to_string(),
            "     7.000 ms  node 1 reports Dropped { client_id: None, topic: \"a/b\", \
             payload: b\"p0.1|xxxxxxxxxxx\"... of 100 bytes, reason: QueueFull }"
        );
        assert!(format!("{record:#}").contains(&"x".repeat(95)));
        // A short payload is not truncated, so `{}` and `{:#}` print the same text.
        let record = dropped(b"p0.1");
        assert_eq!(record.to_string(), format!("{record:#}"));
    }
}
