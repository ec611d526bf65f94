//! The sans-IO fault proxy. It relays packets between a client and a broker, injects the faults of a
//! schedule, and records the history.
//!
//! Every fault but `kill` is something that a network or a conforming broker can do. The proxy records a
//! packet as forwarded before the driver writes it, so a client's reaction always follows that record.

use crate::connection::{ProxiedConnection, Stream, encode};
use crate::history::{self, Conn, Event, Record, Timeouts};
use crate::payload::UNEXPECTED;
use crate::schedule::{Fault, FaultKind, OUTAGE, Side, Step};
use broker_core::codec::packet::{ConnAck, Connect, Disconnect};
use broker_core::codec::{DecodeError, Frame, Packet, QoS, ReasonCode};
use bytes::Bytes;
use sim::history::ClosedBy;
use std::collections::BTreeMap;
use std::num::{NonZeroU16, NonZeroU32};
use std::time::Duration;

/// How long `delay` holds a packet, and `merge` waits for a second packet.
const DELAY: Duration = Duration::from_secs(1);
/// The duration of `ignore`, of a `half-open` that no client could notice in time, and of the slow
/// responses after `receive-maximum`. Also the longest wait for the broker to discard a session.
const STALL: Duration = Duration::from_secs(3);
/// The latency of the broker's packets after `receive-maximum`, which lets the client use up its quota.
const SLOW_RESPONSE: Duration = Duration::from_millis(400);
/// `split` sends up to this many bytes singly, which covers the fixed header and the packet identifier.
const SPLIT_BYTES: usize = 6;
const SPLIT_INTERVAL: Duration = Duration::from_millis(40);
/// The limit of `maximum-packet-size`. It admits acknowledgements and pings, but hardly any message.
const PACKET_BYTES_SMALL: u32 = 10;
/// Marks the number of the extra broker connection that discards the session of a connection.
const DISCARDING: Conn = 1 << 32;

/// A request to the driver. A connection has a socket to each side.
#[derive(Debug, PartialEq)]
pub(crate) enum Command {
    ConnectToBroker(Conn),
    Write(Side, Conn, Bytes),
    Close(Side, Conn),
    /// Kill the program, and start it again.
    Kill,
}

pub(crate) struct Proxy {
    pub(crate) history: Vec<Record>,
    pub(crate) commands: Vec<Command>,
    /// The current time. The driver sets it with [`Proxy::advance`].
    now: Duration,
    timing: Timeouts,
    /// The faults that have not begun, the next one last.
    pending: Vec<Fault>,
    /// The packets of the next fault's step since the previous fault.
    matches: u16,
    /// The last time at which the schedule advanced, or one of its faults ended.
    pub(crate) progress_at: Duration,
    connections: BTreeMap<Conn, ProxiedConnection>,
    opened: Conn,
    /// The end of the last `outage`.
    down_until: Duration,
}

impl Proxy {
    pub(crate) fn new(schedule: &[Fault], timing: Timeouts) -> Self {
        let mut proxy = Proxy {
            history: Vec::new(),
            commands: Vec::new(),
            now: Duration::ZERO,
            timing,
            pending: schedule.iter().rev().copied().collect(),
            matches: 0,
            progress_at: Duration::ZERO,
            connections: BTreeMap::new(),
            opened: 0,
            down_until: Duration::ZERO,
        };
        if let Some(fault) = proxy.pending.pop_if(|fault| fault.kind == FaultKind::DownAtStart) {
            proxy.down_until = OUTAGE;
            proxy.record(0, Event::Fault(fault));
        }
        proxy
    }

    pub(crate) fn next_fault(&self) -> Option<Fault> {
        self.pending.last().copied()
    }

    pub(crate) fn open_connections(&self) -> usize {
        self.connections.len()
    }

    /// Whether the listeners must refuse connections.
    pub(crate) fn is_down(&self) -> bool {
        self.now < self.down_until
    }

    /// Whether a fault is still in effect.
    pub(crate) fn is_injecting(&self) -> bool {
        self.is_down()
            || self.connections.values().any(|it| {
                it.silent_until.is_some()
                    || it.slow_until > self.now
                    || it.streams.iter().any(Stream::is_holding)
            })
    }

    /// Appends to the history, and returns the index of the record.
    pub(crate) fn record(&mut self, conn: Conn, event: Event) -> usize {
        self.history.push(Record { at: self.now, conn, event });
        self.history.len() - 1
    }

    /// Registers a client's connection. A redirect would send this client to `redirect_address`.
    pub(crate) fn on_open(&mut self, listener: usize, redirect_address: String) -> Conn {
        self.opened += 1;
        self.connections
            .insert(self.opened, ProxiedConnection { redirect_address, ..ProxiedConnection::default() });
        self.record(self.opened, Event::Opened { listener });
        self.opened
    }

    pub(crate) fn on_bytes(&mut self, from: Side, conn: Conn, bytes: &[u8]) {
        if conn & DISCARDING != 0 {
            let disconnect = Packet::Disconnect(Disconnect::new(ReasonCode::NORMAL_DISCONNECTION));
            return self.commands.push(Command::Write(Side::Broker, conn, encode(4, &disconnect)));
        }
        let Some(connection) = self.connections.get_mut(&conn) else { return };
        connection.stream(from).receive(bytes);
        while let Some(connection) = self.connections.get_mut(&conn) {
            let level = connection.level;
            let outcome = match connection.stream(from).next_frame() {
                Ok(None) => break,
                Ok(Some((frame, bytes))) => self.on_frame(from, conn, frame, bytes),
                // Only MQTT 5.0 demands the shortest encoding of a length. [MQTT-1.5.5-1]
                Err(_) if level < 5 && connection.stream(from).shorten_length(level) => Ok(()),
                Err(_) if level == 0 => {
                    let why = "a connection does not begin with MQTT, TLS or WebSocket";
                    self.record(conn, Event::Unsupported(why.to_owned()));
                    return self.close(conn, ClosedBy::Broker);
                }
                Err(error) => Err(error),
            };
            if let Err(error) = outcome {
                return self.reject(from, conn, error);
            }
        }
        self.flush(conn);
    }

    pub(crate) fn on_close(&mut self, side: Side, conn: Conn) {
        let Some(connection) = self.connections.get_mut(&(conn & !DISCARDING)) else { return };
        if conn & DISCARDING != 0 {
            connection.stream(Side::Client).release();
        } else if side == Side::Client || connection.silent_until.is_none() {
            connection.stream(side).release();
            self.flush(conn);
            self.close(conn, if side == Side::Client { ClosedBy::Client } else { ClosedBy::Broker });
        }
    }

    /// Sets the clock. Call [`Proxy::on_timer`] after the input that has arrived meanwhile.
    pub(crate) fn advance(&mut self, now: Duration) {
        self.now = now;
        if self.is_injecting() {
            self.progress_at = now;
        }
    }

    pub(crate) fn on_timer(&mut self) {
        for conn in self.connections.keys().copied().collect::<Vec<_>>() {
            self.flush(conn);
            let (now, timing) = (self.now, self.timing);
            let connection = self.connection(conn);
            let keep_alive = connection.keep_alive;
            match (connection.silent_until, connection.last_packet_at) {
                (Some(end), _) if now >= end => self.close(conn, ClosedBy::Network),
                (None, Some(last_packet_at)) if !keep_alive.is_zero() => {
                    // The proxy enforces the keep-alive in place of the broker, which would close the
                    // connection before a paused client can be told from a faulty one.
                    if now >= last_packet_at + timing.silence_max(keep_alive) {
                        self.close(conn, ClosedBy::Broker);
                    } else if now >= connection.relayed_at + keep_alive
                        && !connection.stream(Side::Client).is_holding()
                    {
                        (connection.relayed_at, connection.own_pings) = (now, connection.own_pings + 1);
                        self.commands.push(Command::Write(Side::Broker, conn, encode(4, &Packet::PingReq)));
                    }
                }
                _ => {}
            }
        }
    }

    fn connection(&mut self, conn: Conn) -> &mut ProxiedConnection {
        self.connections.get_mut(&conn).expect("the connection is open")
    }

    fn on_frame(&mut self, by: Side, conn: Conn, frame: Frame, mut bytes: Bytes) -> Result<(), DecodeError> {
        let now = self.now;
        let connection = self.connection(conn);
        let mut packet = connection.decode(by, frame)?;
        let (level, is_silent) = (connection.level, connection.silent_until.is_some());
        if packet == Packet::PingResp && connection.own_pings > 0 {
            connection.own_pings -= 1;
            return Ok(());
        }
        if by == Side::Client {
            connection.last_packet_at = connection.last_packet_at.map(|_| now);
        }
        let fault = if is_silent { None } else { self.trigger(by, &packet, level) };
        let kind = fault.map(|fault| fault.kind);
        if let (Packet::ConnAck(connack), Some(kind)) = (&mut packet, kind)
            && announce_limit(kind, connack)
        {
            bytes = encode(level, &packet);
        }
        if let (Packet::Publish(publish), Some(FaultKind::UnexpectedPayload)) = (&mut packet, kind) {
            publish.payload = [UNEXPECTED, &publish.payload].concat().into();
            bytes = encode(level, &packet);
        }
        if let Packet::Connect(connect) = &packet {
            if kind == Some(FaultKind::LoseSession) {
                self.discard_session(conn, connect, level);
            }
            if !matches!(
                kind,
                Some(FaultKind::Refuse | FaultKind::Redirect | FaultKind::Ignore | FaultKind::CutBefore)
            ) {
                self.commands.push(Command::ConnectToBroker(conn));
            }
        }
        let sent = self.record(conn, Event::Sent { by, packet, bytes: bytes.len(), level });
        if let Some(fault) = fault {
            self.record(conn, Event::Fault(fault));
        }
        if !is_silent {
            self.relay(by, conn, kind, bytes, sent);
        }
        Ok(())
    }

    /// The fault that begins at `packet`.
    fn trigger(&mut self, by: Side, packet: &Packet, level: u8) -> Option<Fault> {
        let fault = self.next_fault()?;
        let is_refusal = matches!(packet, Packet::ConnAck(connack) if connack.reason.is_error());
        if fault.at != Step(by, packet.packet_type())
            || is_refusal
            || fault.kind.needs_version_5() && level < 5
        {
            return None;
        }
        (self.progress_at, self.matches) = (self.now, self.matches + 1);
        if self.matches < fault.nth {
            return None;
        }
        self.matches = 0;
        self.pending.pop()
    }

    /// Queues or drops the packet in record `sent`, as the fault `kind` demands.
    fn relay(&mut self, by: Side, conn: Conn, kind: Option<FaultKind>, mut bytes: Bytes, sent: usize) {
        let (now, timing) = (self.now, self.timing);
        let connection = self.connection(conn);
        let mut due =
            if by == Side::Broker && now < connection.slow_until { now + SLOW_RESPONSE } else { now };
        if connection.merging.take_if(|side| *side == by).is_some() {
            connection.stream(by).release();
        }
        match kind {
            None | Some(FaultKind::KeepAlive | FaultKind::MaximumQos | FaultKind::MaximumPacketSize) => {}
            Some(
                FaultKind::RetainUnavailable | FaultKind::TopicAliasMaximum | FaultKind::UnexpectedPayload,
            ) => {}
            Some(FaultKind::DownAtStart) => unreachable!("only the first fault can have this kind"),
            Some(FaultKind::ReceiveMaximum) => connection.slow_until = now + STALL,
            Some(FaultKind::LoseSession) => due = now + STALL,
            Some(FaultKind::Delay) => due = now + DELAY,
            Some(FaultKind::Merge) => (due, connection.merging) = (now + DELAY, Some(by)),
            Some(FaultKind::Split) => {
                for _ in 0..SPLIT_BYTES.min(bytes.len() - 1) {
                    connection.stream(by).hold(due, bytes.split_to(1), None);
                    due += SPLIT_INTERVAL;
                }
            }
            Some(FaultKind::CutBefore) => {
                self.flush(conn);
                return self.close(conn, ClosedBy::Network);
            }
            Some(FaultKind::CutWithin) => {
                return self.finish(by, conn, bytes.slice(..bytes.len() / 2), None, ClosedBy::Network);
            }
            Some(FaultKind::CutAfter) => return self.finish(by, conn, bytes, Some(sent), ClosedBy::Network),
            Some(kind @ (FaultKind::Outage | FaultKind::Kill)) => {
                if kind == FaultKind::Kill {
                    // Every write before the kill would give the program time to store its message.
                    self.commands.insert(0, Command::Kill);
                } else {
                    self.down_until = now + OUTAGE;
                }
                self.finish(by, conn, bytes, Some(sent), ClosedBy::Network);
                while let Some(other) = self.connections.keys().next().copied() {
                    self.close(other, ClosedBy::Network);
                }
                return;
            }
            Some(kind @ (FaultKind::HalfOpen | FaultKind::Ignore)) => {
                let detection =
                    timing.detection_time(connection.keep_alive).filter(|_| kind == FaultKind::HalfOpen);
                connection.silent_until = Some(now + detection.unwrap_or(STALL));
                self.flush(conn);
                return self.connection(conn).streams.iter_mut().for_each(Stream::discard);
            }
            Some(kind @ (FaultKind::Refuse | FaultKind::Redirect)) => {
                let mut connack = ConnAck::new(false, ReasonCode::ServerUnavailable);
                if kind == FaultKind::Redirect {
                    connack.reason = ReasonCode::UseAnotherServer;
                    connack.properties.server_reference = Some(connection.redirect_address.as_str().into());
                }
                let (by, level, packet) = (Side::Broker, connection.level, Packet::ConnAck(connack));
                let bytes = encode(level, &packet);
                let sent = self.record(conn, Event::Sent { by, packet, bytes: bytes.len(), level });
                return self.finish(by, conn, bytes, Some(sent), ClosedBy::Broker);
            }
        }
        connection.stream(by).hold(due, bytes, Some(sent));
    }

    /// Makes the broker really discard the session, with a clean start on an extra connection. The client's
    /// own CONNECT waits until the broker has closed that connection.
    fn discard_session(&mut self, conn: Conn, connect: &Connect, level: u8) {
        let mut clean = Connect { clean_start: true, will: None, ..connect.clone() };
        clean.properties.session_expiry_s = None;
        let bytes = encode(level, &Packet::Connect(Box::new(clean)));
        let extra = conn | DISCARDING;
        self.commands.extend([Command::ConnectToBroker(extra), Command::Write(Side::Broker, extra, bytes)]);
    }

    /// Forwards the due bytes of both directions.
    fn flush(&mut self, conn: Conn) {
        for from in Side::BOTH {
            let Some(connection) = self.connections.get_mut(&conn) else { return };
            let (bytes, packets) = connection.stream(from).take_due(self.now);
            if bytes.is_empty() {
                continue;
            }
            if from == Side::Client {
                connection.relayed_at = self.now;
            }
            for sent in packets {
                if let Some(Packet::ConnAck(connack)) = self.history[sent].packet() {
                    connection.keep_alive = history::keep_alive(connection.keep_alive, connack);
                    connection.last_packet_at = Some(self.now);
                }
                self.history.push(Record { at: self.now, conn, event: Event::Forwarded { sent } });
            }
            self.commands.push(Command::Write(from.other(), conn, bytes));
        }
    }

    /// Forwards everything that `from` has sent, ending with `bytes`, and closes the connection.
    fn finish(&mut self, from: Side, conn: Conn, bytes: Bytes, completes: Option<usize>, by: ClosedBy) {
        let stream = self.connection(conn).stream(from);
        stream.hold(Duration::ZERO, bytes, completes);
        stream.release();
        self.flush(conn);
        self.close(conn, by);
    }

    fn reject(&mut self, from: Side, conn: Conn, error: DecodeError) {
        // The codec also enforces limits of its own.
        let is_limit = matches!(
            error.reason,
            ReasonCode::PacketTooLarge | ReasonCode::QuotaExceeded | ReasonCode::UnsupportedProtocolVersion
        );
        let why = format!("{} {}", error.what, error.why);
        let event = match from {
            Side::Client if !is_limit => Event::Malformed(why),
            _ => Event::Unsupported(format!("cannot relay a packet of the {}: {why}", from.name())),
        };
        self.record(conn, event);
        self.close(conn, ClosedBy::Broker);
    }

    fn close(&mut self, conn: Conn, by: ClosedBy) {
        self.connections.remove(&conn);
        self.record(conn, Event::Closed(by));
        let sockets = [(Side::Client, conn), (Side::Broker, conn), (Side::Broker, conn | DISCARDING)];
        self.commands.extend(sockets.map(|(side, conn)| Command::Close(side, conn)));
    }
}

/// Writes the limit of fault `kind` into `connack`. Returns whether the fault has a limit.
fn announce_limit(kind: FaultKind, connack: &mut ConnAck) -> bool {
    let properties = &mut connack.properties;
    match kind {
        FaultKind::ReceiveMaximum => properties.receive_max = Some(NonZeroU16::MIN),
        FaultKind::KeepAlive => properties.server_keep_alive_s = Some(1),
        FaultKind::MaximumQos => properties.qos_max = Some(QoS::AtMostOnce),
        FaultKind::MaximumPacketSize => properties.packet_bytes_max = NonZeroU32::new(PACKET_BYTES_SMALL),
        FaultKind::RetainUnavailable => properties.retain_available = Some(false),
        FaultKind::TopicAliasMaximum => properties.topic_alias_max = None,
        _ => return false,
    }
    true
}
