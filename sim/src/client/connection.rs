//! The state that a client keeps for one connection.

use super::wire::PacketReader;
use crate::history::{ConnAck, Packet, Publish, Version};
use crate::measure::ClientLibrary;
use crate::scenario::StepId;
use broker_core::ids::ConnId;
use broker_core::time::{Duration, Instant};
use bytestring::ByteString;
use std::collections::BTreeMap;

use super::request::Request;

/// The progress of enhanced authentication on one connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum AuthState {
    InProgress,
    Done,
}

/// The client's state of one network connection.
#[derive(Debug)]
pub(super) struct OpenConnection {
    pub(super) conn: ConnId,
    pub(super) reader: PacketReader,
    /// Whether the client may send packets: it has received CONNACK, or does not wait for it.
    pub(super) open: bool,
    /// Whether a successful CONNACK was received.
    pub(super) is_accepted: bool,
    /// The progress of enhanced authentication. `None` if the client sent a password.
    pub(super) auth: Option<AuthState>,
    /// The scripted step of the scenario that opened the connection, if any.
    pub(super) step: Option<StepId>,
    /// The broker's Receive Maximum: how many QoS 1 and 2 publishes it accepts at once.
    pub(super) receive_max: u16,
    /// The broker's Maximum Packet Size.
    pub(super) packet_bytes_max: Option<u32>,
    /// Unacknowledged SUBSCRIBE and UNSUBSCRIBE requests, by packet identifier.
    pub(super) requests: BTreeMap<u16, Request>,
    /// The client closes the connection at this time unless CONNACK or PINGRESP arrives first.
    pub(super) response_deadline: Option<Instant>,
    /// When the client closes the connection after it has sent malformed bytes on purpose. The broker may
    /// never close it, because it may take the bytes for the start of a packet and wait for the rest.
    pub(super) garbage_deadline: Option<Instant>,
    ping_every: Option<Duration>,
    /// How long a library waits for PINGRESP.
    ping_timeout: Option<Duration>,
    /// The time of the last PINGREQ or of the CONNACK, if other packets do not postpone a ping.
    last_ping: Option<Instant>,
    last_sent: Instant,
    last_received: Instant,
    /// Suppresses pings: a PINGREQ is outstanding, or the broker will close the connection anyway.
    pub(super) no_ping: bool,
    aliases_in: BTreeMap<u16, ByteString>,
    aliases_out: BTreeMap<ByteString, u16>,
    aliases_out_max: u16,
    acks: BTreeMap<(Instant, u64), Packet>,
    acks_queued: u64,
    last_ack_at: Instant,
}

impl OpenConnection {
    pub(super) fn new(
        conn: ConnId,
        version: Version,
        step: Option<StepId>,
        response_deadline: Instant,
    ) -> Self {
        OpenConnection {
            conn,
            reader: PacketReader::new(version),
            open: false,
            is_accepted: false,
            auth: None,
            step,
            receive_max: u16::MAX,
            packet_bytes_max: None,
            requests: BTreeMap::new(),
            response_deadline: Some(response_deadline),
            garbage_deadline: None,
            ping_every: None,
            ping_timeout: None,
            last_ping: None,
            last_sent: Instant::ZERO,
            last_received: Instant::ZERO,
            no_ping: false,
            aliases_in: BTreeMap::new(),
            aliases_out: BTreeMap::new(),
            aliases_out_max: 0,
            acks: BTreeMap::new(),
            acks_queued: 0,
            last_ack_at: Instant::ZERO,
        }
    }

    /// The earliest deadline at which the client closes the connection.
    pub(super) fn timeout_at(&self) -> Option<Instant> {
        self.response_deadline.into_iter().chain(self.garbage_deadline).min()
    }

    /// Applies the limits of a successful CONNACK.
    pub(super) fn accepted(
        &mut self,
        now: Instant,
        connack: &ConnAck,
        keep_alive_s: u16,
        uses_aliases: bool,
        library: Option<ClientLibrary>,
    ) {
        self.open = true;
        self.is_accepted = true;
        self.auth = self.auth.and(Some(AuthState::Done));
        self.response_deadline = None;
        self.receive_max = connack.receive_max;
        self.packet_bytes_max = connack.packet_bytes_max;
        self.aliases_out_max = if uses_aliases { connack.topic_alias_max } else { 0 };
        let keep_alive_s = connack.keep_alive_s.unwrap_or(keep_alive_s);
        let of_keep_alive = |percent: u16| {
            (keep_alive_s > 0)
                .then(|| Duration::from_millis(u64::from(keep_alive_s) * u64::from(percent) * 10))
        };
        self.ping_every = of_keep_alive(if library.is_some() { 100 } else { 75 });
        self.ping_timeout = library.and_then(|library| of_keep_alive(library.ping_timeout_percent));
        self.last_ping = library.is_some_and(|library| library.pings_periodically).then_some(now);
        self.received(now);
    }

    /// Records a PINGREQ, and starts the library's response timeout, or else `default_timeout`.
    pub(super) fn pinged(&mut self, now: Instant, default_timeout: Duration) {
        self.response_deadline.get_or_insert(now + self.ping_timeout.unwrap_or(default_timeout));
        self.last_ping = self.last_ping.and(Some(now));
    }

    /// Records outgoing traffic for the keep-alive timer.
    pub(super) fn sent(&mut self, now: Instant) {
        self.last_sent = now;
    }

    /// Records incoming traffic for the keep-alive timer.
    pub(super) fn received(&mut self, now: Instant) {
        self.last_received = now;
    }

    /// The time of the next PINGREQ, which is due when either direction has been idle for the ping
    /// interval. Outgoing packets satisfy the broker's keep-alive, but do not prove to the client
    /// that the broker is alive.
    pub(super) fn ping_at(&self) -> Option<Instant> {
        let every = self.ping_every.filter(|_| self.open && !self.no_ping)?;
        Some(self.last_ping.unwrap_or(self.last_sent.min(self.last_received)) + every)
    }

    /// Gives an outgoing publish an alias, if aliases are used and one is free.
    pub(super) fn alias_out(&mut self, publish: &mut Publish) {
        publish.topic_on_wire = true;
        publish.alias = None;
        if self.aliases_out_max == 0 {
            return;
        }
        if let Some(alias) = self.aliases_out.get(&publish.topic) {
            publish.alias = Some(*alias);
            publish.topic_on_wire = false;
            return;
        }
        let next = u16::try_from(self.aliases_out.len() + 1).unwrap_or(u16::MAX);
        if next <= self.aliases_out_max {
            self.aliases_out.insert(publish.topic.clone(), next);
            publish.alias = Some(next);
        }
    }

    /// Fills in the topic of an incoming publish that has only an alias. If the alias is unknown,
    /// the topic stays empty.
    pub(super) fn alias_in(&mut self, publish: &mut Publish) {
        let Some(alias) = publish.alias else {
            return;
        };
        if publish.topic_on_wire {
            self.aliases_in.insert(alias, publish.topic.clone());
        } else if let Some(topic) = self.aliases_in.get(&alias) {
            publish.topic = topic.clone();
        }
    }

    /// Queues an acknowledgement. With `in_order`, it does not overtake the queued
    /// acknowledgements.
    pub(super) fn queue_ack(&mut self, due: Instant, in_order: bool, packet: Packet) {
        let due = if in_order { due.max(self.last_ack_at) } else { due };
        self.last_ack_at = self.last_ack_at.max(due);
        self.acks_queued += 1;
        self.acks.insert((due, self.acks_queued), packet);
    }

    /// The time at which the next acknowledgement is due.
    pub(super) fn ack_due(&self) -> Option<Instant> {
        self.acks.first_key_value().map(|((due, _), _)| *due)
    }

    /// Takes the next acknowledgement that is due at `now`.
    pub(super) fn take_ack(&mut self, now: Instant) -> Option<Packet> {
        let entry = self.acks.first_entry().filter(|entry| entry.key().0 <= now)?;
        Some(entry.remove())
    }

    /// Whether the connection is open and has no queued acknowledgement and no outstanding request.
    pub(super) fn is_idle(&self) -> bool {
        self.open && self.acks.is_empty() && self.requests.is_empty()
    }
}
