//! The clients of the lab: their roles, their nodes and their subscriptions.
//!
//! Every client uses TLS, MQTT 3.1.1 and its own Argon2id password, under access rules. With 3,000 devices, the
//! full workload is:
//!
//! - A bridge with MQTT 3.1.1 carries all topics in both directions. Both sites queue QoS 0 and publish presence
//!   events. Silence rules watch up to 90 devices.
//! - 3,000 devices, half of them durable, publish a retained `online` and a reading after each connect, and a
//!   retained reading every 5 s. Their will is a retained `offline`. At each fault, up to 1 % close their
//!   sockets without DISCONNECT and do not return, a third of them at each node.
//! - 50 clean dashboards subscribe to the presence of all devices, and to the readings of 60.
//! - Each site has a durable logger for everything, and a subscriber to its presence events and alerts.
//! - Four groups share all readings: 3 durable workers with QoS 1, and one group for each QoS. Each of the latter
//!   has a durable member for each node, and with QoS 1 and 2 also 3 clean members with random identifiers.
//! - Those durable members, and a QoS 0 recorder for each node, fail with their node and return with it.
//!
//! | devices | behaviour |
//! |---:|---|
//! | 20 % | stay connected and publish with QoS 1, as the others do unless noted |
//! | 15 %, 20 % | publish their readings with QoS 0, and with QoS 2 |
//! | 25 % | pause for 1.5 s in each TLS handshake after their first |
//! | 10 % | have a random identifier on each connection |
//! | 5 % | sleep for three intervals after each reading, without closing the connection, and subscribe to a device of the second site |
//! | 5 % | are at the second site |
//!
//! Clients first log in 12 at a time. After a lost connection they try the next node at once, with a full TLS
//! handshake, and pause for 250 ms after a failed attempt. They leave a node that ignores a PINGREQ for 10 s.

use broker_core::codec::QoS;
use std::fmt;

/// The size of the cluster. Its nodes have the indexes below this number.
pub(super) const NODES: usize = 3;
/// The index of the single node of the second site.
pub(super) const REMOTE_NODE: usize = NODES;
/// The device at the second site to whose readings the sleeping devices subscribe.
pub(super) const WEATHER_STATION: usize = 12;
/// Each room has one dashboard.
const DEVICES_PER_ROOM: usize = 60;
/// The most devices that silence rules watch. A cluster has at most 100 active silence alerts.
const WATCHED_MAX: usize = 90;

/// The kinds of devices repeat in this order. Devices with even numbers have durable sessions.
const KINDS: [DeviceKind; 20] = {
    use DeviceKind::{Plain, Qos0, Qos2, RandomId, Remote, Sleeper, Slow};
    [
        Plain, RandomId, Qos2, Slow, Qos0, Plain, Sleeper, Slow, Slow, Qos0, Qos2, RandomId, Remote, Slow,
        Qos2, Plain, Slow, Qos0, Qos2, Plain,
    ]
};

/// The features that a run uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LabWorkload {
    /// Plain devices, the logger, the workers and the dashboards. `chaos study` simulates this workload.
    Basic,
    /// All clients and features, and the second site.
    Full,
}

/// A user of the lab. Its name is also its client identifier, unless that is random.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Client {
    Device(usize),
    /// Subscribes to all topics.
    Logger,
    /// Subscribes to all topics at the second site.
    RemoteLogger,
    /// Subscribes to all readings with QoS 0. It runs on the machine of the node with this index.
    Recorder(usize),
    /// A durable member of a shared subscription to all readings, which fails over.
    Worker(usize),
    /// A durable member of the group with this QoS. It runs on the machine of the node with this index.
    DurableMember(QoS, usize),
    /// A member of the same group with clean sessions and random identifiers, which fails over.
    CleanMember(QoS, usize),
    /// Subscribes to the online status of all devices, and to the readings of the room with this number.
    Dashboard(usize),
    /// Subscribes to presence events and silence alerts in `$SYS`, first at the node with this index.
    Watcher(usize),
    /// Reads all retained messages at the end of the run, at the node with this index.
    Auditor(usize),
    /// The user of the cluster's bridge at the second site.
    Bridge,
    /// Publishes retained messages again at the second site.
    Mirror,
}

/// The way in which a device differs from a plain one, which stays connected and publishes with QoS 1.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum DeviceKind {
    Plain,
    Qos0,
    Qos2,
    /// Its TLS handshakes are slow, except for the first.
    Slow,
    /// It has a new client identifier on each connection.
    RandomId,
    /// It sleeps after each reading, without closing its connection.
    Sleeper,
    /// It is at the second site.
    Remote,
}

/// The two topics of a device. Both are retained.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Topic {
    Presence,
    Reading,
}

/// The size and the workload of a lab, from which all its clients follow.
#[derive(Clone, Copy, Debug)]
pub(super) struct LabSpec {
    pub(super) workload: LabWorkload,
    pub(super) devices: usize,
    pub(super) rooms: usize,
}

impl LabSpec {
    pub(super) fn new(workload: LabWorkload, devices: usize) -> Self {
        LabSpec { workload, devices, rooms: devices.div_ceil(DEVICES_PER_ROOM).max(NODES) }
    }

    pub(super) fn is_full(self) -> bool {
        self.workload == LabWorkload::Full
    }

    /// The subscribers that stay for the whole run.
    pub(super) fn subscribers(self) -> Vec<Client> {
        let mut clients = vec![Client::Logger];
        clients.extend((0..NODES).map(Client::Worker).chain((0..self.rooms).map(Client::Dashboard)));
        if self.is_full() {
            clients.extend([Client::RemoteLogger, Client::Watcher(NODES - 1), Client::Watcher(REMOTE_NODE)]);
            for node in 0..NODES {
                let durable = [QoS::AtMostOnce, QoS::AtLeastOnce, QoS::ExactlyOnce];
                clients.push(Client::Recorder(node));
                clients.extend(durable.map(|qos| Client::DurableMember(qos, node)));
                // With a clean member, nothing would be owed to the group with QoS 0.
                clients
                    .extend([QoS::AtLeastOnce, QoS::ExactlyOnce].map(|qos| Client::CleanMember(qos, node)));
            }
        }
        clients
    }

    pub(super) fn auditors(self) -> Vec<Client> {
        (0..NODES + usize::from(self.is_full())).map(Client::Auditor).collect()
    }

    pub(super) fn kind(self, device: usize) -> DeviceKind {
        if self.is_full() { KINDS[device % KINDS.len()] } else { DeviceKind::Plain }
    }

    pub(super) fn is(self, client: Client, kind: DeviceKind) -> bool {
        matches!(client, Client::Device(device) if self.kind(device) == kind)
    }

    /// The node to which `client` connects first.
    pub(super) fn home(self, client: Client) -> usize {
        match client {
            Client::RemoteLogger | Client::Bridge | Client::Mirror => REMOTE_NODE,
            Client::Watcher(node) | Client::Auditor(node) => node,
            _ if self.is(client, DeviceKind::Remote) => REMOTE_NODE,
            _ => client.number() % NODES,
        }
    }

    /// 0 for the cluster, and 1 for the second site.
    pub(super) fn site(self, client: Client) -> usize {
        usize::from(self.home(client) == REMOTE_NODE)
    }

    /// Whether `client` uses only its home node, and waits while that node has a fault.
    pub(super) fn is_pinned(self, client: Client) -> bool {
        matches!(client, Client::Recorder(_) | Client::DurableMember(..)) || self.home(client) == REMOTE_NODE
    }

    pub(super) fn has_random_id(self, client: Client) -> bool {
        matches!(client, Client::CleanMember(..)) || self.is(client, DeviceKind::RandomId)
    }

    pub(super) fn room_of(self, device: usize) -> usize {
        device * self.rooms / self.devices
    }

    /// Silence rules watch the readings of the rooms below this number.
    pub(super) fn watched_rooms(self) -> usize {
        if self.is_full() { (WATCHED_MAX * self.rooms / self.devices).clamp(1, self.rooms) } else { 0 }
    }

    pub(super) fn topic(self, device: usize, topic: Topic) -> String {
        format!("lab/room-{}/{}/{topic}", self.room_of(device), Client::Device(device))
    }

    /// The device with the user name `name`.
    pub(super) fn device_named(self, name: &str) -> Option<usize> {
        name.strip_prefix("device-")?.parse().ok().filter(|device| *device < self.devices)
    }

    /// The device that publishes to `topic`.
    pub(super) fn device_of(self, topic: &str) -> Option<usize> {
        self.device_named(topic.split('/').nth(2)?)
    }

    /// The QoS with which `device` publishes to `topic`.
    pub(super) fn qos(self, device: usize, topic: Topic) -> QoS {
        match (self.kind(device), topic) {
            (DeviceKind::Qos0, Topic::Reading) => QoS::AtMostOnce,
            (DeviceKind::Qos2, Topic::Reading) => QoS::ExactlyOnce,
            _ => QoS::AtLeastOnce,
        }
    }

    /// The filters to which `client` subscribes.
    pub(super) fn filters(self, client: Client) -> Vec<String> {
        let readings = format!("lab/+/+/{}", Topic::Reading);
        match client {
            _ if self.is(client, DeviceKind::Sleeper) => vec![self.topic(WEATHER_STATION, Topic::Reading)],
            Client::Device(_) | Client::Bridge | Client::Mirror => Vec::new(),
            Client::Logger | Client::RemoteLogger | Client::Auditor(_) => vec!["lab/#".to_owned()],
            Client::Recorder(_) => vec![readings],
            Client::Worker(_) => vec![format!("$share/workers/{readings}")],
            Client::DurableMember(qos, _) | Client::CleanMember(qos, _) => {
                vec![format!("$share/qos{}/{readings}", qos as u8)]
            }
            Client::Dashboard(room) => {
                vec![format!("lab/+/+/{}", Topic::Presence), format!("lab/room-{room}/+/{}", Topic::Reading)]
            }
            Client::Watcher(_) => {
                vec!["$SYS/brokers/+/clients/+/+".to_owned(), "$SYS/alerts/topic_silent".to_owned()]
            }
        }
    }

    /// Whether a filter of `client` matches `topic` of `device`.
    pub(super) fn matches(self, client: Client, device: usize, topic: Topic) -> bool {
        let is_reading = topic == Topic::Reading;
        match client {
            Client::Device(_) => {
                is_reading && device == WEATHER_STATION && self.is(client, DeviceKind::Sleeper)
            }
            Client::Watcher(_) | Client::Bridge | Client::Mirror => false,
            Client::Logger | Client::RemoteLogger | Client::Auditor(_) => true,
            Client::Recorder(_) | Client::Worker(_) | Client::DurableMember(..) | Client::CleanMember(..) => {
                is_reading
            }
            Client::Dashboard(room) => !is_reading || room == self.room_of(device),
        }
    }
}

impl Client {
    /// Whether the client connects with Clean Session 0.
    pub(super) fn is_durable(self) -> bool {
        match self {
            Client::Device(number) => number.is_multiple_of(2),
            Client::Logger | Client::RemoteLogger | Client::Recorder(_) | Client::Watcher(_) => true,
            Client::Worker(_) | Client::DurableMember(..) | Client::Bridge => true,
            Client::CleanMember(..) | Client::Dashboard(_) | Client::Auditor(_) | Client::Mirror => false,
        }
    }

    /// Whether the client is a member of a shared subscription.
    pub(super) fn is_member(self) -> bool {
        matches!(self, Client::Worker(_) | Client::DurableMember(..) | Client::CleanMember(..))
    }

    /// The QoS of the client's subscriptions.
    pub(super) fn subscription_qos(self) -> QoS {
        match self {
            Client::Recorder(_) => QoS::AtMostOnce,
            Client::DurableMember(qos, _) | Client::CleanMember(qos, _) => qos,
            _ => QoS::AtLeastOnce,
        }
    }

    /// The number among the clients with the same role.
    pub(super) fn number(self) -> usize {
        match self {
            Client::Logger | Client::RemoteLogger | Client::Bridge | Client::Mirror => 0,
            Client::Device(number) | Client::Worker(number) | Client::Recorder(number) => number,
            Client::DurableMember(_, number) | Client::CleanMember(_, number) => number,
            Client::Dashboard(number) | Client::Watcher(number) | Client::Auditor(number) => number,
        }
    }
}

impl fmt::Display for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Client::Device(number) => write!(f, "device-{number}"),
            Client::Logger => f.write_str("logger"),
            Client::RemoteLogger => f.write_str("remote-logger"),
            Client::Recorder(number) => write!(f, "recorder-{number}"),
            Client::Worker(number) => write!(f, "worker-{number}"),
            Client::DurableMember(qos, number) => write!(f, "qos{}-durable-{number}", qos as u8),
            Client::CleanMember(qos, number) => write!(f, "qos{}-clean-{number}", qos as u8),
            Client::Dashboard(number) => write!(f, "dashboard-{number}"),
            Client::Watcher(REMOTE_NODE) => f.write_str("remote-watcher"),
            Client::Watcher(_) => f.write_str("watcher"),
            Client::Auditor(REMOTE_NODE) => f.write_str("remote-auditor"),
            Client::Auditor(number) => write!(f, "auditor-{number}"),
            Client::Bridge => f.write_str("bridge"),
            Client::Mirror => f.write_str("mirror"),
        }
    }
}

impl fmt::Display for Topic {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Topic::Presence => "presence",
            Topic::Reading => "reading",
        })
    }
}
