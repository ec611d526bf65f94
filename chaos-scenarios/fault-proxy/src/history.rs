//! The history of a run, as the proxy observed it. It is the only input of the checks.
//!
//! In the simulator's history, a client has processed every packet that it received. A proxy cannot know
//! that, so this history records only that a packet was *forwarded*: the receiver may have read it. Packets
//! that a client wrote just before a cut may be missing altogether.

use crate::schedule::{Fault, Side};
use broker_core::codec::Packet;
use broker_core::codec::packet::{ConnAck, Connect};
use quorate_common::escape;
use sim::history::ClosedBy;
use std::time::Duration;

/// The number of a connection, from 1.
pub(crate) type Conn = u64;

/// The most characters of a client's text that a report shows.
const QUOTE_CHARS_MAX: usize = 40;
const TIMEOUT: Duration = Duration::from_secs(20);
/// Covers two intervals of 60 s, the default keep-alive of most libraries.
const LONG_TIMEOUT: Duration = Duration::from_secs(135);

#[derive(Debug)]
pub(crate) struct Record {
    /// The time since the start of the run, without the pauses of this process.
    pub(crate) at: Duration,
    /// The connection, or 0 for an event of the whole run.
    pub(crate) conn: Conn,
    pub(crate) event: Event,
}

#[derive(Debug)]
pub(crate) enum Event {
    /// The client connected to one of the two listeners. Each redirects to the other.
    Opened {
        listener: usize,
    },
    /// A packet reached the proxy. `level` is the connection's protocol level: 3, 4 or 5.
    Sent {
        by: Side,
        packet: Packet,
        bytes: usize,
        level: u8,
    },
    /// The proxy passed on the last byte of the packet in the record with index `sent`.
    Forwarded {
        sent: usize,
    },
    /// The client sent bytes that MQTT forbids.
    Malformed(String),
    /// The proxy cannot follow the connection, although the client may be correct.
    Unsupported(String),
    Fault(Fault),
    Closed(ClosedBy),
    /// The program ended by itself.
    Exited {
        is_success: bool,
        status: String,
    },
    /// The program starts again, with its files but without its memory.
    Restarted,
    End,
}

impl Record {
    pub(crate) fn packet(&self) -> Option<&Packet> {
        if let Event::Sent { packet, .. } = &self.event { Some(packet) } else { None }
    }

    /// The index and the packet of the record that this record forwards to the client.
    pub(crate) fn forwarded_to_client<'a>(&self, history: &'a [Record]) -> Option<(usize, &'a Packet)> {
        let Event::Forwarded { sent } = self.event else { return None };
        let Event::Sent { by: Side::Broker, packet, .. } = &history[sent].event else { return None };
        Some((sent, packet))
    }

    /// The index and the packet of the record that this record forwards to the broker.
    pub(crate) fn forwarded_to_broker<'a>(&self, history: &'a [Record]) -> Option<(usize, &'a Packet)> {
        let Event::Forwarded { sent } = self.event else { return None };
        let Event::Sent { by: Side::Client, packet, .. } = &history[sent].event else { return None };
        Some((sent, packet))
    }

    /// Whether this record forwards a CONNACK that accepts a connection.
    pub(crate) fn is_accepted(&self, history: &[Record]) -> bool {
        matches!(self.forwarded_to_client(history), Some((_, Packet::ConnAck(it))) if !it.reason.is_error())
    }

    /// The event in a few words. It contains no payload and no credentials.
    pub(crate) fn describe(&self) -> String {
        match &self.event {
            Event::Opened { .. } => format!("connection {} opens", self.conn),
            Event::Sent { packet, .. } => describe(packet),
            Event::Forwarded { .. } => "the packet is forwarded".to_owned(),
            Event::Malformed(why) | Event::Unsupported(why) => why.clone(),
            Event::Fault(fault) => format!("{} {}", fault.kind, fault.at),
            Event::Closed(ClosedBy::Client) => format!("the client closes connection {}", self.conn),
            Event::Closed(ClosedBy::Broker) => format!("the broker closes connection {}", self.conn),
            Event::Closed(ClosedBy::Network) => format!("connection {} is cut", self.conn),
            Event::Exited { status, .. } => format!("the program ends with {status}"),
            Event::Restarted => "the program starts again".to_owned(),
            Event::End => "the run ends".to_owned(),
        }
    }
}

fn describe(packet: &Packet) -> String {
    let detail = match packet {
        Packet::Connect(connect) => {
            let start = if connect.clean_start { "clean start" } else { "resume" };
            format!(" {}, {start}, keep alive {} s", quote(&connect.client_id), connect.keep_alive_s)
        }
        Packet::ConnAck(connack) if connack.reason.is_error() => format!(" {}", connack.reason),
        Packet::ConnAck(connack) if connack.session_present => " session present".to_owned(),
        Packet::ConnAck(_) => " no session".to_owned(),
        Packet::Publish(publish) => {
            let id = publish.id.map(|id| format!(" {id}")).unwrap_or_default();
            let topic = match publish.properties.topic_alias {
                Some(alias) if publish.topic.is_empty() => format!("alias {alias}"),
                _ => quote(&publish.topic),
            };
            format!("{id} on {topic}, QoS {}{}", publish.qos as u8, if publish.dup { ", DUP" } else { "" })
        }
        Packet::PubAck(ack) | Packet::PubRec(ack) | Packet::PubRel(ack) | Packet::PubComp(ack) => {
            format!(" {}", ack.id)
        }
        Packet::Subscribe(subscribe) => {
            subscribe.filters.iter().take(1).map(|first| format!(" {}", quote(&first.filter))).collect()
        }
        _ => String::new(),
    };
    format!("{}{detail}", packet.packet_type().name())
}

/// Shortens and escapes a client's text.
pub(crate) fn quote(text: &str) -> String {
    let start: String = text.chars().take(QUOTE_CHARS_MAX).collect();
    format!("'{}{}'", escape::plain(&start), if start.len() < text.len() { "..." } else { "" })
}

/// Identifies the session of `connect`. A client without an identifier has a new session each time.
pub(crate) fn session_key(conn: Conn, connect: &Connect) -> String {
    // No client identifier contains U+0000.
    if connect.client_id.is_empty() { format!("\0{conn}") } else { connect.client_id.to_string() }
}

/// Whether the session outlives the connection.
pub(crate) fn is_persistent(connect: &Connect, level: u8) -> bool {
    if level == 5 { connect.properties.session_expiry_s.unwrap_or(0) > 0 } else { !connect.clean_start }
}

/// The keep-alive interval that applies after `connack`. Zero means none. \[MQTT-3.1.2-21\]
pub(crate) fn keep_alive(requested: Duration, connack: &ConnAck) -> Duration {
    connack.properties.server_keep_alive_s.map_or(requested, |seconds| Duration::from_secs(seconds.into()))
}

/// The waiting times that the proxy and the checks share.
#[derive(Clone, Copy, Debug)]
pub struct Timeouts {
    /// How long a client may postpone a packet for which the standard sets no deadline.
    pub(crate) patience: Duration,
    /// The longest wait for a connection or for the packet that a fault aims at.
    pub(crate) timeout: Duration,
    /// The longest wait that follows from the client's keep-alive, or from its still unknown period.
    pub(crate) long_timeout: Duration,
}

impl Timeouts {
    /// Without a `timeout`, the waits follow from the client's keep-alive and period.
    pub const fn new(patience: Duration, timeout: Option<Duration>) -> Self {
        match timeout {
            Some(timeout) => Timeouts { patience, timeout, long_timeout: timeout },
            None => Timeouts { patience, timeout: TIMEOUT, long_timeout: LONG_TIMEOUT },
        }
    }

    /// The timing of most runs, which leave a long keep-alive to the others.
    pub(crate) fn without_long_waits(self) -> Self {
        Timeouts { long_timeout: self.timeout, ..self }
    }

    /// The silence that violates the keep-alive interval.
    pub(crate) fn silence_max(self, keep_alive: Duration) -> Duration {
        keep_alive * 3 / 2 + self.patience
    }

    /// The time in which a client should notice a dead connection: one interval until its PINGREQ, and one
    /// for the PINGRESP. `None` without a keep-alive, or if the wait would exceed the timeout.
    pub(crate) fn detection_time(self, keep_alive: Duration) -> Option<Duration> {
        Some(keep_alive * 2 + self.patience)
            .filter(|time| !keep_alive.is_zero() && *time <= self.long_timeout)
    }
}
