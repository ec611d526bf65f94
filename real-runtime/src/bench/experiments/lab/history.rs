//! The observations of the lab's clients, and the injected faults. Times count from the start.

use super::roster::{Client, LabSpec, Topic};
use broker_core::codec::QoS;
use quorate_ledger::PresenceEvent;
use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;
use std::time::Duration;

/// The time within which a broker must notice that a connection or a node is gone.
const DETECTION_TIME: Duration = Duration::from_millis(1_500);

/// A message of a device. The number is its index in [`DeviceHistory::messages`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum DevicePayload {
    Online(usize),
    Reading(usize),
    /// The device's will message.
    Offline,
}

#[derive(Clone, Debug)]
pub(super) struct LabHistory {
    pub(super) roster: LabSpec,
    pub(super) stage: RunStage,
    pub(super) devices: Vec<DeviceHistory>,
    /// The clients that have been started and not powered off.
    pub(super) running: BTreeMap<Client, LinkState>,
    pub(super) sessions: Vec<SubscriberSession>,
    pub(super) faults: Vec<FaultPeriod>,
    /// The occasions on which a client lost an established connection.
    pub(super) disconnects: Vec<ClientIncident>,
    pub(super) failed_connects: Vec<ClientIncident>,
    /// Violations that a client recognized on its own, such as a lost session.
    pub(super) errors: Vec<ClientIncident>,
    /// The start of the bridge's latest connection, as the second site has announced it.
    pub(super) bridge_connected: Duration,
    /// Like [`SubscriberSession::last_break`], for the bridge.
    pub(super) bridge_break: Option<Duration>,
}

/// The part of the run, which determines the behaviour of the devices.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RunStage {
    /// Sleeping devices sleep between their readings.
    Faults,
    /// All faults are over, and all devices stay connected. The silence alerts are due.
    Healed,
    /// The devices stay connected, but publish no readings.
    Quiet,
}

/// The state of a client's connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LinkState {
    /// The client has been trying to connect since this time.
    Trying(Duration),
    /// The client is connected to the node with this index.
    Connected(usize),
    /// The client sleeps, or waits for the end of its node's fault.
    Absent,
}

#[derive(Clone, Debug, Default)]
pub(super) struct DeviceHistory {
    pub(super) messages: Vec<SentMessage>,
    /// Whether the device has closed its connection without DISCONNECT, and does not return.
    pub(super) is_powered_off: bool,
    /// The device's events in `$SYS`, as the watcher of its site has received them.
    pub(super) events: Vec<PresenceEvent>,
    /// The times at which a silence alert fired for the device's readings.
    pub(super) alerts: Vec<Duration>,
    /// Whether the last such alert is still active.
    pub(super) is_reported_silent: bool,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct SentMessage {
    pub(super) topic: Topic,
    /// The time of the first transmission.
    pub(super) sent: Duration,
    /// The time of the PUBACK or PUBREC. QoS 0 has neither.
    pub(super) acknowledged: Option<Duration>,
}

/// The session of a subscriber. A clean session ends with its connection.
#[derive(Clone, Debug)]
pub(super) struct SubscriberSession {
    pub(super) client: Client,
    /// The time of the SUBACK.
    pub(super) subscribed: Option<Duration>,
    pub(super) has_ended: bool,
    /// The [`LabHistory::detection_time`] of the last connection that has ended.
    pub(super) last_break: Option<Duration>,
    /// The messages received from each device, in order of arrival.
    pub(super) received: Vec<Vec<DevicePayload>>,
}

/// A period in which a node is not healthy.
#[derive(Clone, Copy, Debug)]
pub(super) struct FaultPeriod {
    pub(super) kind: FaultKind,
    pub(super) node: usize,
    pub(super) began: Duration,
    /// The time at which the node was ready again.
    pub(super) ended: Option<Duration>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FaultKind {
    Kill,
    HungDisk,
    Freeze,
    Terminate,
    PowerCut,
}

/// A failure that a client observed at a node.
#[derive(Clone, Debug)]
pub(super) struct ClientIncident {
    pub(super) client: Client,
    pub(super) node: usize,
    pub(super) at: Duration,
    pub(super) cause: String,
}

impl LabHistory {
    pub(super) fn new(roster: LabSpec) -> Self {
        LabHistory {
            roster,
            stage: RunStage::Faults,
            devices: vec![DeviceHistory::default(); roster.devices],
            running: BTreeMap::new(),
            sessions: Vec::new(),
            faults: Vec::new(),
            disconnects: Vec::new(),
            failed_connects: Vec::new(),
            errors: Vec::new(),
            bridge_connected: Duration::ZERO,
            bridge_break: None,
        }
    }

    /// Adds a session that has not subscribed yet, and returns its index.
    pub(super) fn begin_session(&mut self, client: Client) -> usize {
        let received = vec![Vec::new(); self.devices.len()];
        self.sessions.push(SubscriberSession {
            client,
            subscribed: None,
            has_ended: false,
            last_break: None,
            received,
        });
        self.sessions.len() - 1
    }

    pub(super) fn power_off(&mut self, device: usize) {
        self.devices[device].is_powered_off = true;
        self.running.remove(&Client::Device(device));
    }

    /// The messages of `device` that await PUBACK or PUBREC, with their numbers.
    pub(super) fn unacknowledged(&self, device: usize) -> impl Iterator<Item = (usize, &SentMessage)> {
        self.devices[device].messages.iter().enumerate().filter(move |(_, message)| {
            message.acknowledged.is_none() && self.roster.qos(device, message.topic) != QoS::AtMostOnce
        })
    }

    /// The fault that `node` had at the time `at`.
    pub(super) fn fault_at(&self, node: usize, at: Duration) -> Option<&FaultPeriod> {
        let is_active =
            |fault: &FaultPeriod| fault.began <= at && fault.ended.is_none_or(|ended| at <= ended);
        self.faults.iter().find(|fault| fault.node == node && is_active(fault))
    }

    /// The time by which the broker must have noticed the end of a connection, which lasted for `period` as
    /// its client saw it. If `node` stopped in that period, the time counts from then, because a client
    /// notices a frozen node late. `None` stands for the bridge's node, which each such fault hits.
    pub(super) fn detection_time(&self, node: Option<usize>, period: &Range<Duration>) -> Duration {
        let mut stops = self.faults.iter().filter(|fault| {
            matches!(fault.kind, FaultKind::Kill | FaultKind::Freeze | FaultKind::PowerCut)
                && node.is_none_or(|node| node == fault.node)
                && period.contains(&fault.began)
        });
        stops.next().map_or(period.end, |fault| fault.began) + DETECTION_TIME
    }

    /// The faults and the incidents, one per line, in the order of their times.
    pub(super) fn log(&self) -> String {
        let mut lines = Vec::new();
        for FaultPeriod { kind, node, began, ended } in &self.faults {
            for (at, change) in [(Some(*began), "begins"), (*ended, "ends")] {
                lines
                    .extend(at.map(|at| (at, format!("node {} at {at:.1?}: {kind:?} {change}\n", node + 1))));
            }
        }
        for (name, incidents) in [
            ("disconnect", &self.disconnects),
            ("failed connect", &self.failed_connects),
            ("error", &self.errors),
        ] {
            lines.extend(incidents.iter().map(|incident| (incident.at, format!("{name}: {incident}\n"))));
        }
        lines.sort();
        lines.into_iter().map(|(_, line)| line).collect()
    }
}

impl DevicePayload {
    pub(super) fn new(topic: Topic, number: usize) -> Self {
        match topic {
            Topic::Presence => DevicePayload::Online(number),
            Topic::Reading => DevicePayload::Reading(number),
        }
    }

    /// The inverse of `to_string`.
    pub(super) fn parse(bytes: &[u8]) -> Option<Self> {
        match str::from_utf8(bytes).ok()?.split_once(' ') {
            Some(("online", number)) => number.parse().ok().map(DevicePayload::Online),
            Some(("reading", number)) => number.parse().ok().map(DevicePayload::Reading),
            _ => (bytes == b"offline").then_some(DevicePayload::Offline),
        }
    }

    pub(super) fn topic(self) -> Topic {
        match self {
            DevicePayload::Online(_) | DevicePayload::Offline => Topic::Presence,
            DevicePayload::Reading(_) => Topic::Reading,
        }
    }

    pub(super) fn number(self) -> Option<usize> {
        match self {
            DevicePayload::Online(number) | DevicePayload::Reading(number) => Some(number),
            DevicePayload::Offline => None,
        }
    }
}

impl fmt::Display for DevicePayload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            DevicePayload::Online(number) => write!(f, "online {number}"),
            DevicePayload::Reading(number) => write!(f, "reading {number}"),
            DevicePayload::Offline => f.write_str("offline"),
        }
    }
}

impl fmt::Display for ClientIncident {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ClientIncident { client, node, at, cause } = self;
        write!(f, "{client} at node {} at {at:.1?}: {cause}", node + 1)
    }
}
