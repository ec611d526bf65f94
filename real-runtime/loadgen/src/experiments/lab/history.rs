//! The observations of the lab's clients, and the injected faults. Times count from the start.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

/// A client of the lab. Its name is also its user name and client identifier.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Client {
    Device(usize),
    /// Subscribes to all topics.
    Logger,
    /// A member of the shared subscription to all readings.
    Worker(usize),
    /// Subscribes to the online status of all devices, and to the readings of the room with this number.
    Dashboard(usize),
    /// Reads all retained messages at the end of the run.
    Auditor(usize),
}

/// The two topics of a device. Both are retained.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Topic {
    Presence,
    Reading,
}

/// A message of a device. The number is its index in [`Device::messages`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Payload {
    Online(usize),
    Reading(usize),
    /// The device's will message.
    Offline,
}

#[derive(Debug)]
pub(super) struct History {
    pub(super) rooms: usize,
    pub(super) devices: Vec<Device>,
    /// The clients that have been started and not powered off, with the node of their open connection.
    pub(super) running: BTreeMap<Client, Option<usize>>,
    pub(super) sessions: Vec<Session>,
    pub(super) faults: Vec<Fault>,
    /// The occasions on which a client lost an established connection.
    pub(super) disconnects: Vec<Incident>,
    pub(super) failed_connects: Vec<Incident>,
    /// Violations that a client recognized on its own, such as a lost session.
    pub(super) errors: Vec<Incident>,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Device {
    pub(super) messages: Vec<Message>,
    /// Whether the device has closed its connection without DISCONNECT, and does not return.
    pub(super) is_powered_off: bool,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Message {
    pub(super) topic: Topic,
    /// The time of the first transmission.
    pub(super) sent: Duration,
    pub(super) acknowledged: Option<Duration>,
}

/// The session of a subscriber. A clean session ends with its connection.
#[derive(Debug)]
pub(super) struct Session {
    pub(super) client: Client,
    /// The time of the SUBACK.
    pub(super) subscribed: Option<Duration>,
    pub(super) has_ended: bool,
    /// The messages received from each device, in order of arrival.
    pub(super) received: Vec<Vec<Payload>>,
}

/// A period in which a node is not healthy.
#[derive(Clone, Copy, Debug)]
pub(super) struct Fault {
    pub(super) node: usize,
    pub(super) began: Duration,
    /// The time at which the node was ready again.
    pub(super) ended: Option<Duration>,
}

/// A failure that a client observed at a node.
#[derive(Clone, Debug)]
pub(super) struct Incident {
    pub(super) client: Client,
    pub(super) node: usize,
    pub(super) at: Duration,
    pub(super) cause: String,
}

impl History {
    pub(super) fn new(devices: usize, rooms: usize) -> Self {
        History {
            rooms,
            devices: vec![Device::default(); devices],
            running: BTreeMap::new(),
            sessions: Vec::new(),
            faults: Vec::new(),
            disconnects: Vec::new(),
            failed_connects: Vec::new(),
            errors: Vec::new(),
        }
    }

    pub(super) fn room_of(&self, device: usize) -> usize {
        device * self.rooms / self.devices.len()
    }

    /// Whether a filter of `client` matches `topic` of `device`.
    pub(super) fn matches(&self, client: Client, device: usize, topic: Topic) -> bool {
        match client {
            Client::Device(_) => false,
            Client::Logger | Client::Auditor(_) => true,
            Client::Worker(_) => topic == Topic::Reading,
            Client::Dashboard(room) => topic == Topic::Presence || room == self.room_of(device),
        }
    }

    /// Adds a session that has not subscribed yet, and returns its index.
    pub(super) fn begin_session(&mut self, client: Client) -> usize {
        let received = vec![Vec::new(); self.devices.len()];
        self.sessions.push(Session { client, subscribed: None, has_ended: false, received });
        self.sessions.len() - 1
    }

    pub(super) fn power_off(&mut self, device: usize) {
        self.devices[device].is_powered_off = true;
        self.running.remove(&Client::Device(device));
    }

    /// The fault that the node had at the time of `incident`.
    pub(super) fn fault_at(&self, incident: &Incident) -> Option<&Fault> {
        self.faults.iter().find(|fault| {
            fault.node == incident.node
                && fault.began <= incident.at
                && fault.ended.is_none_or(|ended| incident.at <= ended)
        })
    }
}

impl Client {
    /// Whether the client connects with Clean Session 0.
    pub(super) fn is_durable(self) -> bool {
        match self {
            Client::Device(number) => number.is_multiple_of(2),
            Client::Logger | Client::Worker(_) => true,
            Client::Dashboard(_) | Client::Auditor(_) => false,
        }
    }
}

impl Payload {
    pub(super) fn new(topic: Topic, number: usize) -> Self {
        match topic {
            Topic::Presence => Payload::Online(number),
            Topic::Reading => Payload::Reading(number),
        }
    }

    /// The inverse of `to_string`.
    pub(super) fn parse(bytes: &[u8]) -> Option<Self> {
        match str::from_utf8(bytes).ok()?.split_once(' ') {
            Some(("online", number)) => number.parse().ok().map(Payload::Online),
            Some(("reading", number)) => number.parse().ok().map(Payload::Reading),
            _ => (bytes == b"offline").then_some(Payload::Offline),
        }
    }

    pub(super) fn topic(self) -> Topic {
        match self {
            Payload::Online(_) | Payload::Offline => Topic::Presence,
            Payload::Reading(_) => Topic::Reading,
        }
    }

    pub(super) fn number(self) -> Option<usize> {
        match self {
            Payload::Online(number) | Payload::Reading(number) => Some(number),
            Payload::Offline => None,
        }
    }
}

impl fmt::Display for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Client::Device(number) => write!(f, "device-{number}"),
            Client::Logger => f.write_str("logger"),
            Client::Worker(number) => write!(f, "worker-{number}"),
            Client::Dashboard(number) => write!(f, "dashboard-{number}"),
            Client::Auditor(number) => write!(f, "auditor-{number}"),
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

impl fmt::Display for Payload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Payload::Online(number) => write!(f, "online {number}"),
            Payload::Reading(number) => write!(f, "reading {number}"),
            Payload::Offline => f.write_str("offline"),
        }
    }
}

impl fmt::Display for Incident {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Incident { client, node, at, cause } = self;
        write!(f, "{client} at node {} at {at:.1?}: {cause}", node + 1)
    }
}
