//! Checks the client invariants on a history.
//!
//! Every uncertainty counts in the client's favour:
//!
//! - A forwarded acknowledgement may have been read, so it ends the obligation to resend. It may also have
//!   been lost, so the client may still resend.
//! - The client may have sent packets that the proxy never saw, so an unknown packet identifier is no error.
//! - A packet is overdue only on the evidence of the client's own later packets. Each adds the time since the
//!   previous one to the connection's *activity*, but at most [`GAP_MAX`], so a paused client is not late.
//!
//! Only `KeepAlive` rests on silence. The campaign confirms it with a second run.

use crate::checks::{Check, Results};
use crate::history::{self, Conn, Event, Record, Timeouts};
use crate::limits::AnnouncedLimits;
use crate::outcomes::remedies;
use crate::schedule::{FaultKind, Side};
use broker_core::codec::packet::{ConnAck, Publish};
use broker_core::codec::{Packet, PacketType, QoS};
use broker_core::ids::PacketId;
use std::collections::{HashMap, HashSet, VecDeque};
use std::time::Duration;

const EARLY_PACKET_REMEDY: &str = "send CONNECT first. The library may be at fault: Paho for Python lets another \
    thread's PUBLISH precede CONNECT. Queue readings while disconnected, or publish from the network loop's thread";

const GAP_MAX: Duration = Duration::from_secs(1);
/// A client may send packets before it reads CONNACK. Its limits apply after this much activity, unless an
/// answer proves earlier that the client has read it.
const CONNACK_GRACE: Duration = Duration::from_millis(1500);
/// A run waits for an answer that is older than this.
const ANSWER_AGE: Duration = Duration::from_millis(300);

pub(crate) struct InvariantChecker {
    timing: Timeouts,
    sessions: HashMap<String, SessionState>,
    connections: HashMap<Conn, ConnectionState>,
}

#[derive(Default)]
struct SessionState {
    is_persistent: bool,
    /// The client's messages whose final acknowledgement was never forwarded.
    in_flight: HashMap<PacketId, InFlightRecords>,
}

/// The history indexes of a message's first PUBLISH and first PUBREL.
#[derive(Clone, Copy)]
struct InFlightRecords {
    published: usize,
    released: Option<usize>,
}

#[derive(Default)]
struct ConnectionState {
    session: String,
    level: u8,
    is_clean: bool,
    /// Whether a later connection has taken over the session.
    is_superseded: bool,
    /// The packets that the client sent before CONNACK. They are judged once Session Present is known.
    early: Vec<usize>,
    /// The index of the forwarded CONNACK that accepted the connection.
    connack: Option<usize>,
    limits: AnnouncedLimits,
    activity: Duration,
    /// The time and the index of the client's last packet, or of CONNACK.
    last: (Duration, usize),
    /// Zero if there is none, or if the connection is half-open.
    keep_alive: Duration,
    /// The end of the first keep-alive interval, until the client has kept it.
    first_interval_end: Option<Duration>,
    /// Whether the client has sent a ping or an acknowledgement, which only a network loop does.
    has_responded: bool,
    unanswered: VecDeque<PendingRequest>,
    to_resend: HashSet<PacketId>,
    /// The activity since the last resent packet, without the time in which the client awaited the broker.
    resend_delay: Duration,
    /// Whether no acknowledgement was forwarded since the client's last PUBLISH or PUBREL. A client may
    /// resend one message at a time.
    awaits_broker: bool,
    /// The indexes of the first and the repeated PUBLISH of the newest resent message.
    newest_resent: Option<(usize, usize)>,
    /// The messages that were published on this connection, each with whether its end was forwarded.
    published: HashMap<PacketId, bool>,
}

/// A forwarded packet that the client must answer.
struct PendingRequest {
    sent: usize,
    answer: (PacketType, PacketId),
    at: Duration,
    activity: Duration,
}

impl InvariantChecker {
    pub(crate) fn new(timing: Timeouts) -> Self {
        InvariantChecker { timing, sessions: HashMap::new(), connections: HashMap::new() }
    }

    /// Whether a longer run could decide a case. The client's own keep-alive counts only with `is_thorough`.
    pub(crate) fn is_undecided(&self, now: Duration, is_thorough: bool) -> bool {
        self.connections.values().filter(|it| !it.is_superseded).any(|it| {
            let awaits_ping = (is_thorough || it.limits.announced.server_keep_alive_s.is_some())
                && it.first_interval_end.is_some()
                && self.timing.silence_max(it.keep_alive) <= self.timing.timeout;
            let awaits_answer = it.unanswered.front().is_some_and(|request| now > request.at + ANSWER_AGE);
            awaits_ping || awaits_answer || !it.to_resend.is_empty()
        })
    }

    /// Whether an idle client has yet to show that it pings.
    pub(crate) fn awaits_first_ping(&self, now: Duration) -> bool {
        self.connections.values().filter(|it| !it.is_superseded).any(|it| {
            it.first_interval_end.is_some()
                && now > it.last.0 + GAP_MAX
                && self.timing.silence_max(it.keep_alive) <= self.timing.long_timeout
        })
    }

    /// Judges the last record of `history`. Call it once for each record, in order.
    pub(crate) fn observe(&mut self, history: &[Record], results: &mut Results) {
        let index = history.len() - 1;
        let record = &history[index];
        match &record.event {
            // MQTT lets a client keep its session state in memory.
            Event::Restarted => self.sessions.values_mut().for_each(|it| it.in_flight.clear()),
            Event::Malformed(why) => {
                let is_early = why.ends_with("is not CONNECT");
                let change = if is_early { EARLY_PACKET_REMEDY } else { Check::WellFormed.entry().change };
                results.fail_with(Check::WellFormed, &[index], format!("invalid packet: {why}"), change);
            }
            Event::Sent { by: Side::Client, packet, level, .. } => {
                results.pass(Check::WellFormed);
                if let Packet::Connect(connect) = packet {
                    let key = history::session_key(record.conn, connect);
                    self.connections.values_mut().for_each(|it| it.is_superseded |= it.session == key);
                    let session = self.sessions.entry(key.clone()).or_default();
                    if connect.clean_start || !session.is_persistent {
                        session.in_flight.clear();
                    }
                    session.is_persistent = history::is_persistent(connect, *level);
                    let keep_alive = Duration::from_secs(connect.keep_alive_s.into());
                    let (session, level, is_clean) = (key, *level, connect.clean_start);
                    let connection =
                        ConnectionState { session, level, is_clean, keep_alive, ..Default::default() };
                    self.connections.insert(record.conn, connection);
                    return;
                }
            }
            _ => {}
        }
        let Some(connection) = self.connections.get_mut(&record.conn) else { return };
        let session = self.sessions.get_mut(&connection.session).expect("CONNECT creates the session");
        let mut judge = ConnectionChecker { history, results, timing: self.timing, session, connection };
        match &record.event {
            Event::Sent { by: Side::Client, .. } => judge.on_sent(index),
            Event::Forwarded { .. } => judge.on_forwarded(record),
            Event::Fault(fault) if fault.kind == FaultKind::HalfOpen => {
                (judge.connection.keep_alive, judge.connection.first_interval_end) = (Duration::ZERO, None);
                judge.connection.to_resend.clear();
            }
            Event::Closed(_) => {
                judge.check_silence(index);
                self.connections.remove(&record.conn);
            }
            _ => {}
        }
    }
}

/// Judges the records of one connection.
struct ConnectionChecker<'a> {
    history: &'a [Record],
    results: &'a mut Results,
    timing: Timeouts,
    session: &'a mut SessionState,
    connection: &'a mut ConnectionState,
}

impl<'a> ConnectionChecker<'a> {
    fn publish(&self, index: usize) -> Option<&'a Publish> {
        if let Some(Packet::Publish(publish)) = self.history[index].packet() { Some(publish) } else { None }
    }

    fn on_forwarded(&mut self, record: &Record) {
        let Some((sent, packet)) = record.forwarded_to_client(self.history) else { return };
        self.connection.awaits_broker &=
            !matches!(packet, Packet::PubAck(_) | Packet::PubRec(_) | Packet::PubComp(_));
        let answer = match packet {
            Packet::ConnAck(connack) if !connack.reason.is_error() => {
                return self.on_connack(record.at, sent, connack);
            }
            Packet::Publish(Publish { id: Some(id), qos: QoS::AtLeastOnce, .. }) => (PacketType::PubAck, *id),
            Packet::Publish(Publish { id: Some(id), .. }) => (PacketType::PubRec, *id),
            Packet::PubRel(ack) => (PacketType::PubComp, ack.id),
            Packet::PubRec(ack) if !ack.reason.is_error() => {
                if self.session.in_flight.get(&ack.id).is_none_or(|message| message.released.is_some()) {
                    return;
                }
                (PacketType::PubRel, ack.id)
            }
            Packet::PubAck(ack) | Packet::PubComp(ack) | Packet::PubRec(ack) => {
                self.session.in_flight.remove(&ack.id);
                self.connection.to_resend.remove(&ack.id);
                self.connection.published.insert(ack.id, true);
                self.connection.limits.release_quota();
                return;
            }
            _ => return,
        };
        let activity = self.connection.activity;
        self.connection.unanswered.push_back(PendingRequest { sent, answer, at: record.at, activity });
    }

    fn on_connack(&mut self, now: Duration, sent: usize, connack: &ConnAck) {
        let connection = &mut *self.connection;
        if connection.is_superseded {
            return;
        }
        (connection.connack, connection.last) = (Some(sent), (now, sent));
        connection.limits = AnnouncedLimits::new(sent, (*connack.properties).clone());
        connection.keep_alive = history::keep_alive(connection.keep_alive, connack);
        connection.first_interval_end =
            (!connection.keep_alive.is_zero()).then(|| now + connection.keep_alive);
        let mut early = std::mem::take(&mut connection.early);
        // MQTT 3.1 has no Session Present.
        if !connack.session_present && connection.level > 3 && !connection.is_clean {
            // The client must discard its session state, which may include its early messages.
            self.session.in_flight.clear();
            early.clear();
        }
        // The client may discard a message that the new limits forbid.
        self.session.in_flight.retain(|_, message| match &self.history[message.published].event {
            Event::Sent { packet: Packet::Publish(publish), bytes, .. } if message.released.is_none() => {
                connection.limits.exceeded_by(publish, *bytes).is_none()
            }
            _ => true,
        });
        connection.to_resend = self.session.in_flight.keys().copied().collect();
        early.into_iter().for_each(|index| self.check_packet(index));
    }

    fn on_sent(&mut self, index: usize) {
        if self.connection.is_superseded {
            return;
        }
        if self.connection.connack.is_none() {
            return self.connection.early.push(index);
        }
        self.check_silence(index);
        let (record, connection) = (&self.history[index], &mut *self.connection);
        let gap = GAP_MAX.min(record.at - connection.last.0);
        connection.activity += gap;
        if !connection.awaits_broker {
            connection.resend_delay += gap;
        }
        connection.last = (record.at, index);
        connection.limits.are_known |= connection.activity > CONNACK_GRACE;
        let is_ping = record.packet() == Some(&Packet::PingReq);
        connection.has_responded |= is_ping
            || matches!(record.packet(), Some(Packet::PubAck(_) | Packet::PubRec(_) | Packet::PubRel(_)));
        if connection.first_interval_end.take_if(|end| is_ping || record.at >= *end).is_some() {
            self.results.pass(Check::KeepAlive);
        }
        self.check_packet(index);
        self.check_overdue(index);
    }

    fn check_silence(&mut self, index: usize) {
        let ConnectionState { keep_alive, last: (since, last), connack, is_superseded, .. } =
            *self.connection;
        let silence = self.history[index].at - since;
        let applies = connack.is_some() && !is_superseded && !keep_alive.is_zero();
        if applies && silence >= self.timing.silence_max(keep_alive) {
            let (silence, keep_alive) = (silence.as_secs_f64(), keep_alive.as_secs());
            let message =
                format!("the client was silent for {silence:.1} s with a keep-alive of {keep_alive} s");
            let change = match (self.connection.has_responded, self.connection.unanswered.is_empty()) {
                (false, true) if self.connection.limits.announced.server_keep_alive_s.is_none() => {
                    remedies::NO_LOOP
                }
                (_, false) => remedies::BLOCKED_LOOP,
                _ => Check::KeepAlive.entry().change,
            };
            self.results.fail_with(Check::KeepAlive, &[last, index], message, change);
        }
    }

    fn check_overdue(&mut self, index: usize) {
        let (connection, patience) = (&mut *self.connection, self.timing.patience);
        let waited = format_args!("in {} s of other traffic", patience.as_secs());
        let activity = connection.activity;
        while let Some(request) = connection.unanswered.pop_front_if(|it| activity >= it.activity + patience)
        {
            let packet = self.history[request.sent].describe();
            let message = format!("{packet} got no {} {waited}", request.answer.0.name());
            self.results.fail(Check::AnswerEveryPacket, &[request.sent, index], message);
        }
        if connection.resend_delay < patience {
            return;
        }
        let overdue = connection.to_resend.drain().filter_map(|id| self.session.in_flight.remove(&id));
        if let Some(InFlightRecords { published, released }) = overdue.min_by_key(|message| message.published)
        {
            let missing = released.unwrap_or(published);
            let message = format!("{} was not resent {waited}", self.history[missing].describe());
            let evidence = [missing, connection.connack.unwrap_or(missing), index];
            self.results.fail(Check::ResendUnacknowledged, &evidence, message);
        }
    }

    fn check_packet(&mut self, index: usize) {
        let Event::Sent { packet, bytes, .. } = &self.history[index].event else { return };
        self.connection.awaits_broker |=
            matches!(packet, Packet::Publish(Publish { id: Some(_), .. }) | Packet::PubRel(_));
        match packet {
            Packet::Publish(publish) => {
                self.connection.limits.check(index, publish, *bytes, self.results);
                publish.id.into_iter().for_each(|id| self.on_publish(index, id, publish));
            }
            Packet::PubAck(ack) | Packet::PubRec(ack) | Packet::PubComp(ack) => {
                self.on_answer(index, (packet.packet_type(), ack.id));
            }
            Packet::PubRel(ack) => {
                self.on_answer(index, (PacketType::PubRel, ack.id));
                let is_resent = self.on_resend(ack.id);
                if let Some(message) = self.session.in_flight.get_mut(&ack.id) {
                    if is_resent && message.released.is_some() {
                        self.results.pass(Check::NoPublishAfterRelease);
                    }
                    message.released.get_or_insert(index);
                }
            }
            Packet::Disconnect(disconnect) if disconnect.properties.session_expiry_s == Some(0) => {
                self.session.is_persistent = false;
            }
            _ => {}
        }
    }

    fn on_answer(&mut self, index: usize, answer: (PacketType, PacketId)) {
        let unanswered = &self.connection.unanswered;
        let Some(position) = unanswered.iter().position(|request| request.answer == answer) else { return };
        let sent = unanswered[position].sent;
        // The answer to a repeated packet may be left over from an earlier connection. It proves nothing.
        let is_first_delivery = |sent: usize| self.publish(sent).is_some_and(|publish| !publish.dup);
        if is_first_delivery(sent) {
            let mut earlier = unanswered.iter().take(position);
            let skipped = earlier.find(|it| it.answer.0 == answer.0 && is_first_delivery(it.sent));
            let evidence = [skipped.map_or(sent, |it| it.sent), sent, index];
            let violation = skipped.map(|PendingRequest { answer: (_, id), .. }| {
                format!(
                    "{} {} was sent before the answer to the earlier PUBLISH {id}",
                    answer.0.name(),
                    answer.1
                )
            });
            self.results.judge(Check::AnswerInOrder, &evidence, violation);
            self.connection.limits.are_known = true;
        }
        self.results.pass(Check::AnswerEveryPacket);
        self.connection.unanswered.remove(position);
        // A client works through a backlog in order, so the wait for an answer begins at the previous answer.
        if let Some(next) = self.connection.unanswered.front_mut().filter(|_| position == 0) {
            next.activity = self.connection.activity;
        }
        // One answer suffices for a packet that the broker repeated on this connection.
        if self.publish(sent).is_none() {
            self.connection.unanswered.retain(|request| request.answer != answer);
        }
    }

    /// Notes a packet of message `id`. Returns whether the resumed session was waiting for it.
    fn on_resend(&mut self, id: PacketId) -> bool {
        let is_awaited = self.connection.to_resend.remove(&id);
        if is_awaited {
            self.connection.resend_delay = Duration::ZERO;
            self.results.pass(Check::ResendUnacknowledged);
        }
        is_awaited
    }

    fn on_publish(&mut self, index: usize, id: PacketId, publish: &Publish) {
        match self.connection.published.get(&id) {
            // A retransmission may cross its acknowledgement.
            Some(true) if publish.dup => return,
            Some(false) => {}
            Some(true) | None => {
                self.connection.published.insert(id, false);
                self.connection.limits.acquire_quota(index, self.results);
            }
        }
        let known = self.session.in_flight.get(&id).and_then(|it| Some((*it, self.publish(it.published)?)));
        match known {
            Some((message, first)) if is_same_message(first, publish) => {
                return self.on_repeated_publish(index, id, publish, message, first);
            }
            Some((message, _)) => {
                let text = format!("a new message got identifier {id}, whose message is unacknowledged");
                self.results.fail(Check::UnusedIdentifier, &[message.published, index], text);
                self.connection.to_resend.remove(&id);
            }
            None if self.session.in_flight.is_empty() => {}
            None => self.results.pass(Check::UnusedIdentifier),
        }
        // Only QoS 2 forbids a sender to expire a message that it has sent. [MQTT-4.3.3-7]
        if publish.qos == QoS::ExactlyOnce || publish.properties.message_expiry_s.is_none() {
            self.session.in_flight.insert(id, InFlightRecords { published: index, released: None });
        }
    }

    fn on_repeated_publish(
        &mut self,
        index: usize,
        id: PacketId,
        publish: &Publish,
        message: InFlightRecords,
        first: &Publish,
    ) {
        let is_awaited = self.on_resend(id);
        if let Some(released) = message.released {
            let text = format!("PUBLISH {id} was sent again after its PUBREL, so it can be delivered twice");
            return self.results.fail(
                Check::NoPublishAfterRelease,
                &[message.published, released, index],
                text,
            );
        }
        let violation = (!publish.dup).then(|| format!("PUBLISH {id} was sent again without DUP"));
        self.results.judge(Check::DupOnResend, &[message.published, index], violation);
        // If the first recorded PUBLISH has DUP, the position of the original is unknown.
        if !is_awaited || first.dup {
            return;
        }
        let this = (message.published, index);
        if let Some((newer, newer_resent)) = self.connection.newest_resent {
            let violation = (newer > message.published).then(|| {
                format!(
                    "PUBLISH {id} was first sent before, but resent after {}; the earlier message is {}",
                    self.history[newer].describe(),
                    self.history[message.published].describe()
                )
            });
            self.results.judge(
                Check::ResendInOrder,
                &[message.published, newer, newer_resent, index],
                violation,
            );
        }
        self.connection.newest_resent = self.connection.newest_resent.max(Some(this));
    }
}

/// Whether `again` may be a retransmission of `first`. An alias may replace either topic.
fn is_same_message(first: &Publish, again: &Publish) -> bool {
    let is_same_topic = first.topic == again.topic || first.topic.is_empty() || again.topic.is_empty();
    is_same_topic && first.qos == again.qos && first.payload == again.payload
}
