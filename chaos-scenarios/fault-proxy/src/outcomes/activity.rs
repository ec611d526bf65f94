//! Derives from a history what a client achieves at the broker, across all its connections and identifiers.

use crate::history::{self, Conn, Event, Record};
use crate::schedule::{FaultKind, Side};
use broker_core::codec::Packet;
use broker_core::codec::packet::{Connect, Publish};
use sim::history::ClosedBy;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::num::NonZeroU16;
use std::time::Duration;

/// Further topics are not followed.
const TOPICS_MAX: usize = 256;

#[derive(Default)]
pub(crate) struct ClientActivity {
    /// The time of the first accepted connection or forwarded message.
    pub(super) started_at: Option<Duration>,
    connections: BTreeMap<Conn, ConnectionActivity>,
    /// The most connections that were live at once.
    pub(super) connections_max: usize,
    /// The filters of each session. A session that is older than the run has no entry.
    sessions: HashMap<String, BTreeSet<String>>,
    pub(super) topics: BTreeMap<String, TopicActivity>,
    pub(super) filters: BTreeMap<String, FilterActivity>,
    /// The times at which the client acknowledged a delivery.
    pub(super) acknowledgements: Vec<Duration>,
    pub(super) will_topics: BTreeSet<String>,
    /// The topics whose retained message is a will.
    pub(super) retained_wills: BTreeSet<String>,
    /// The history index of each CONNECT that displaced a working connection.
    pub(super) takeovers: Vec<usize>,
    /// The time at which the program ended, and whether it succeeded.
    pub(super) exit: Option<(Duration, bool)>,
}

#[derive(Default)]
pub(super) struct TopicActivity {
    /// The times at which new messages reached the broker.
    pub(super) times: Vec<Duration>,
    pub(super) is_retained: bool,
}

#[derive(Default)]
pub(super) struct FilterActivity {
    pub(super) is_unsubscribed: bool,
    /// The end of the last connection that had this subscription.
    pub(super) held_until: Duration,
}

#[derive(Default)]
struct ConnectionActivity {
    session: String,
    /// Whether the broker discards the session. MQTT 3.1 has no Session Present to show it.
    is_clean: bool,
    accepted_at: Option<Duration>,
    is_silenced: bool,
    has_disconnected: bool,
    displaced_by: Option<usize>,
    /// The subscriptions of this connection, which may precede its CONNACK.
    filters: BTreeSet<String>,
    aliases: HashMap<NonZeroU16, String>,
    /// The history index of the first delivery with QoS 1 or 2 since the client's last acknowledgement.
    unanswered: Option<usize>,
    /// The topic of a retained will without a delay.
    will: Option<String>,
}

impl ConnectionActivity {
    fn is_live(&self) -> bool {
        self.accepted_at.is_some() && !self.is_silenced && self.displaced_by.is_none()
    }
}

impl ClientActivity {
    /// The number of working connections that are at least `age` old.
    pub(super) fn live_connections(&self, now: Duration, age: Duration) -> usize {
        let live = self.connections.values().filter(|it| it.is_live());
        live.filter(|it| it.accepted_at.is_some_and(|at| at + age <= now)).count()
    }

    /// The open connections whose packets the proxy drops.
    pub(super) fn silenced(&self) -> impl Iterator<Item = Conn> {
        self.connections.iter().filter(|(_, it)| it.is_silenced).map(|(conn, _)| *conn)
    }

    /// For each working connection, the delivery since which the client has acknowledged nothing.
    pub(super) fn unanswered(&self) -> impl Iterator<Item = usize> {
        self.connections.values().filter(|it| it.is_live()).filter_map(|it| it.unanswered)
    }

    /// Whether a working connection may have a subscription to `filter`.
    pub(super) fn is_subscribed(&self, filter: &str) -> bool {
        let mut live = self.connections.values().filter(|it| it.is_live());
        live.any(|it| self.sessions.get(&it.session).is_none_or(|filters| filters.contains(filter)))
    }

    /// The topic of a client's message, which may use an alias.
    pub(super) fn topic_of<'a>(&'a self, conn: Conn, publish: &'a Publish) -> Option<&'a str> {
        if !publish.topic.is_empty() {
            return Some(&publish.topic);
        }
        self.connections.get(&conn)?.aliases.get(&publish.properties.topic_alias?).map(String::as_str)
    }

    /// Follows the last record of `history`.
    pub(super) fn observe(&mut self, history: &[Record]) {
        let record = &history[history.len() - 1];
        match &record.event {
            Event::Sent { packet: Packet::Connect(connect), .. } => self.on_connect(record.conn, connect),
            Event::Exited { is_success, .. } => self.exit = Some((record.at, *is_success)),
            Event::Closed(by) => self.on_close(record, *by),
            _ => {}
        }
        if let Some((sent, packet)) = record.forwarded_to_broker(history) {
            return self.on_forwarded(record, sent, packet);
        }
        let Some(connection) = self.connections.get_mut(&record.conn) else { return };
        if let Some((sent, Packet::Publish(Publish { id: Some(_), .. }))) =
            record.forwarded_to_client(history)
        {
            connection.unanswered.get_or_insert(sent);
        }
        match &record.event {
            Event::Sent {
                by: Side::Client,
                packet: Packet::PubAck(_) | Packet::PubRec(_) | Packet::PubComp(_),
                ..
            } => {
                connection.unanswered = None;
            }
            Event::Fault(fault) => {
                connection.is_silenced |= matches!(fault.kind, FaultKind::HalfOpen | FaultKind::Ignore);
                connection.is_clean |= fault.kind == FaultKind::LoseSession;
            }
            Event::Sent { packet: Packet::ConnAck(connack), level, .. } if !connack.reason.is_error() => {
                let is_new = if *level > 3 { !connack.session_present } else { connection.is_clean };
                if is_new {
                    self.sessions.insert(connection.session.clone(), connection.filters.clone());
                }
            }
            Event::Sent { by: Side::Client, packet: Packet::Publish(publish), .. } => {
                let alias = publish.properties.topic_alias.filter(|_| !publish.topic.is_empty());
                connection.aliases.extend(alias.map(|alias| (alias, publish.topic.to_string())));
            }
            _ if record.is_accepted(history) => {
                connection.accepted_at = Some(record.at);
                self.started_at.get_or_insert(record.at);
                let live = self.live_connections(record.at, Duration::ZERO);
                self.connections_max = self.connections_max.max(live);
            }
            _ => {}
        }
    }

    fn on_connect(&mut self, conn: Conn, connect: &Connect) {
        let will = connect.will.as_ref();
        self.will_topics.extend(will.map(|will| will.topic.as_str().to_owned()));
        let will = will.filter(|will| will.retain && will.properties.delay_s.unwrap_or(0) == 0);
        let connection = ConnectionActivity {
            session: history::session_key(conn, connect),
            is_clean: connect.clean_start,
            will: will.map(|will| will.topic.as_str().to_owned()),
            ..ConnectionActivity::default()
        };
        self.connections.insert(conn, connection);
    }

    fn on_forwarded(&mut self, record: &Record, sent: usize, packet: &Packet) {
        let Some(connection) = self.connections.get_mut(&record.conn) else { return };
        match packet {
            Packet::Connect(_) => {
                let session = connection.session.clone();
                for (_, old) in self.connections.range_mut(..record.conn).filter(|it| it.1.session == session)
                {
                    old.displaced_by = Some(sent);
                    self.retained_wills.extend(old.will.take().filter(|_| old.accepted_at.is_some()));
                }
            }
            Packet::Publish(publish) => self.on_publish(record, publish),
            Packet::PubAck(_) | Packet::PubRec(_) => self.acknowledgements.push(record.at),
            Packet::Subscribe(subscribe) => {
                for filter in subscribe.filters.iter().map(|it| it.filter.to_string()) {
                    if let Some(session) = self.sessions.get_mut(&connection.session) {
                        session.insert(filter.clone());
                    }
                    connection.filters.insert(filter.clone());
                    self.filters.entry(filter).or_default().is_unsubscribed = false;
                }
            }
            Packet::Unsubscribe(unsubscribe) => {
                for filter in &unsubscribe.filters {
                    self.filters.entry(filter.to_string()).or_default().is_unsubscribed = true;
                }
            }
            Packet::Disconnect(_) => (connection.has_disconnected, connection.will) = (true, None),
            _ => {}
        }
    }

    fn on_publish(&mut self, record: &Record, publish: &Publish) {
        self.started_at.get_or_insert(record.at);
        let Some(name) = self.topic_of(record.conn, publish).map(str::to_owned) else { return };
        if publish.retain {
            self.retained_wills.remove(&name);
        }
        if !publish.dup && (self.topics.len() < TOPICS_MAX || self.topics.contains_key(&name)) {
            let topic = self.topics.entry(name).or_default();
            topic.times.push(record.at);
            topic.is_retained = publish.retain;
        }
    }

    fn on_close(&mut self, record: &Record, by: ClosedBy) {
        let Some(connection) = self.connections.remove(&record.conn) else { return };
        if by == ClosedBy::Broker && !connection.is_silenced && !connection.has_disconnected {
            self.takeovers.extend(connection.displaced_by);
        }
        if connection.accepted_at.is_some() {
            for filter in self.sessions.get(&connection.session).unwrap_or(&connection.filters) {
                self.filters.entry(filter.clone()).or_default().held_until = record.at;
            }
            self.retained_wills.extend(connection.will);
        }
    }
}
