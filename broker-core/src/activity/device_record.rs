//! The record of one client identifier. It is a state-based CRDT: [`DeviceRecord::merge`] is commutative,
//! associative and idempotent, so the members converge in any order of exchange.

use super::device_history::{DeviceHistory, LoginAttempt, keep_greater};
use crate::base::ids::NodeId;
use serde::{Deserialize, Serialize};
use std::rc::Rc;

/// Longer user names and explanations are truncated.
const TEXT_BYTES_MAX: usize = 512;

/// The history of a device on all members.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeviceRecord {
    /// The last accepted login or, if there is none, the last refused one.
    pub login: LoginAttempt,
    /// When the device last sent anything.
    pub last_seen_ms: u64,
    /// The last accepted PUBLISH, other than the deletion of a retained message.
    pub last_publish: Option<LastPublish>,
    /// The end of the last connection.
    pub last_disconnect: Option<Box<DeviceIncident>>,
    /// The last refused login.
    pub last_refused_login: Option<Box<DeviceIncident>>,
    /// The last denied publish or subscription.
    pub last_denial: Option<Box<DeviceIncident>>,
    /// The last message for the device that a limit has dropped.
    pub last_drop: Option<Box<DeviceIncident>>,
    /// The times of the last session takeovers, newest first; 0 if there were fewer.
    pub takeovers_ms: [u64; 3],
    /// Ordered by node.
    pub(super) nodes: Vec<PerNodeRecord>,
    /// A page has the histories after all records, where earlier releases ignore them.
    #[serde(skip)]
    pub(super) history: Option<Box<DeviceHistory>>,
}

/// A device's last message, and the cadence of the earlier ones.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct LastPublish {
    /// The time.
    pub time_ms: u64,
    /// The topic.
    pub topic: Rc<str>,
    /// The time of the first message.
    pub first_ms: u64,
    /// The longest recent pause between two messages. Unlike a mean, it is right for periodic bursts.
    pub interval_ms: u64,
    /// The last pause that was far longer than the interval.
    pub(super) outlier_ms: u64,
}

/// A disconnect, refusal or drop.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct DeviceIncident {
    /// The time.
    pub time_ms: u64,
    /// The MQTT 5.0 reason code.
    pub code: u8,
    /// The cause.
    pub why: Box<str>,
}

/// The part of a record that only one node writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct PerNodeRecord {
    pub(super) node: NodeId,
    /// Counts connects and disconnects, so it is odd while the device is connected to the node. This needs no
    /// synchronised clocks.
    transitions: u64,
    pub(super) counts: DeviceCounters,
}

/// Grow-only counters.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeviceCounters {
    /// Accepted logins.
    pub connects: u64,
    /// Accepted publishes.
    pub published: u64,
    /// Denied publishes and subscriptions.
    pub denied: u64,
    /// Messages for the device that were dropped.
    pub dropped: u64,
}

impl DeviceRecord {
    /// The counts of all members.
    pub fn counts(&self) -> DeviceCounters {
        self.nodes
            .iter()
            .fold(DeviceCounters::default(), |sum, part| sum.combine(part.counts, u64::saturating_add))
    }

    /// The member among `reachable` to which the device is connected.
    pub fn connected_to(&self, reachable: &[NodeId]) -> Option<NodeId> {
        self.nodes
            .iter()
            .find(|part| part.is_connected() && reachable.contains(&part.node))
            .map(|part| part.node)
    }

    /// The last refused login or denied request.
    pub fn last_refusal(&self) -> Option<&DeviceIncident> {
        self.last_refused_login.as_deref().max(self.last_denial.as_deref())
    }

    /// The recent connections and errors.
    pub fn history(&self) -> &DeviceHistory {
        self.history.as_deref().unwrap_or(DeviceHistory::EMPTY)
    }

    pub(super) fn history_mut(&mut self) -> &mut DeviceHistory {
        self.history.get_or_insert_default()
    }

    /// Removes the incidents up to `now_ms`. The time remains as a tombstone, so no merge restores them.
    pub(super) fn forget(&mut self, now_ms: u64) {
        let forgotten_ms = now_ms.max(self.last_seen_ms);
        self.history_mut().merge(DeviceHistory { forgotten_ms, ..DeviceHistory::default() });
        self.remove_forgotten();
    }

    fn remove_forgotten(&mut self) {
        let forgotten = 1..=self.history().forgotten_ms;
        for last in [
            &mut self.last_disconnect,
            &mut self.last_refused_login,
            &mut self.last_denial,
            &mut self.last_drop,
        ] {
            last.take_if(|incident| forgotten.contains(&incident.time_ms));
        }
        self.takeovers_ms =
            self.takeovers_ms.map(|time_ms| if forgotten.contains(&time_ms) { 0 } else { time_ms });
    }

    /// Empties the lists of takeovers and of closed connections.
    pub(super) fn clear_closes(&mut self) {
        self.takeovers_ms.fill(0);
        self.history.iter_mut().for_each(|history| history.connections.clear());
    }

    pub(super) fn merge(&mut self, other: DeviceRecord) {
        keep_greater(&mut self.login, other.login);
        keep_greater(&mut self.last_seen_ms, other.last_seen_ms);
        keep_greater(&mut self.last_publish, other.last_publish);
        keep_greater(&mut self.last_disconnect, other.last_disconnect);
        keep_greater(&mut self.last_refused_login, other.last_refused_login);
        keep_greater(&mut self.last_denial, other.last_denial);
        keep_greater(&mut self.last_drop, other.last_drop);
        other.takeovers_ms.into_iter().for_each(|time_ms| self.add_takeover(time_ms));
        for theirs in other.nodes {
            let part = self.part(theirs.node);
            keep_greater(&mut part.transitions, theirs.transitions);
            part.counts = part.counts.combine(theirs.counts, u64::max);
        }
        if let Some(history) = other.history {
            self.history_mut().merge(*history);
        }
        self.remove_forgotten();
    }

    pub(super) fn for_each_time(&mut self, visit: &mut dyn FnMut(&mut u64)) {
        self.history.iter_mut().for_each(|history| history.for_each_time(visit));
        let incidents = [
            &mut self.last_disconnect,
            &mut self.last_refused_login,
            &mut self.last_denial,
            &mut self.last_drop,
        ];
        let incidents = incidents.into_iter().flatten().map(|incident| &mut incident.time_ms);
        let publishes = self.last_publish.iter_mut().flat_map(|last| [&mut last.first_ms, &mut last.time_ms]);
        incidents.chain(publishes).chain([&mut self.login.time_ms, &mut self.last_seen_ms]).for_each(visit);
    }

    pub(super) fn add_takeover(&mut self, time_ms: u64) {
        if !self.takeovers_ms.contains(&time_ms)
            && let Some(index) = self.takeovers_ms.iter().position(|other| *other < time_ms)
        {
            self.takeovers_ms[index..].rotate_right(1);
            self.takeovers_ms[index] = time_ms;
        }
    }

    #[inline]
    pub(super) fn part(&mut self, node: NodeId) -> &mut PerNodeRecord {
        let index =
            self.nodes.iter().position(|part| part.node == node).unwrap_or_else(|| self.add_part(node));
        &mut self.nodes[index]
    }

    #[cold]
    fn add_part(&mut self, node: NodeId) -> usize {
        let index = self.nodes.partition_point(|part| part.node < node);
        self.nodes.reserve_exact(1);
        self.nodes.insert(index, PerNodeRecord { node, transitions: 0, counts: DeviceCounters::default() });
        index
    }

    pub(super) fn is_connected_to(&self, node: NodeId) -> bool {
        self.connected_to(&[node]).is_some()
    }

    /// The memory that the record owns, without the topic.
    pub(super) fn heap_bytes(&self) -> usize {
        let incidents = [&self.last_disconnect, &self.last_refused_login, &self.last_denial, &self.last_drop];
        let incidents =
            incidents.into_iter().flatten().map(|one| size_of::<DeviceIncident>() + one.why.len());
        let history = self.history.as_deref().map_or(0, DeviceHistory::bytes);
        incidents.sum::<usize>() + self.login.heap_bytes() + history + size_of_val(&*self.nodes)
    }
}

impl LastPublish {
    /// Whether the messages span enough intervals to expect further ones.
    pub fn is_regular(&self) -> bool {
        self.time_ms.saturating_sub(self.first_ms) >= (2 * self.interval_ms).max(2_000)
    }

    /// The pause after which a regular device counts as silent.
    pub fn pause_max_ms(&self) -> u64 {
        (5 * self.interval_ms).max(10_000)
    }

    /// Records a later message. A single outage does not count as the device's interval.
    pub(super) fn advance(&mut self, now_ms: u64) {
        let mut pause_ms = now_ms - self.time_ms;
        if pause_ms >= self.pause_max_ms() && self.is_regular() {
            pause_ms = pause_ms.min(std::mem::replace(&mut self.outlier_ms, pause_ms));
        }
        self.interval_ms = pause_ms.max(self.interval_ms.saturating_sub(pause_ms.div_ceil(2)));
        self.time_ms = now_ms;
    }
}

impl PerNodeRecord {
    pub(super) fn is_connected(&self) -> bool {
        self.transitions % 2 == 1
    }

    pub(super) fn set_connected(&mut self, is_connected: bool) {
        self.transitions += u64::from(self.is_connected() != is_connected);
    }
}

impl DeviceCounters {
    fn combine(self, other: DeviceCounters, combine: fn(u64, u64) -> u64) -> DeviceCounters {
        DeviceCounters {
            connects: combine(self.connects, other.connects),
            published: combine(self.published, other.published),
            denied: combine(self.denied, other.denied),
            dropped: combine(self.dropped, other.dropped),
        }
    }
}

impl DeviceIncident {
    /// Stores an incident in `last`, unless that has a later one.
    pub(super) fn record(last: &mut Option<Box<DeviceIncident>>, time_ms: u64, code: u8, why: &str) {
        keep_greater(last, Some(Box::new(DeviceIncident { time_ms, code, why: truncated(why) })));
    }
}

/// A client's address without its port.
pub fn host_of(address: &str) -> &str {
    address.rsplit_once(':').map_or(address, |(host, _)| host)
}

pub(super) fn truncated(text: &str) -> Box<str> {
    text[..text.floor_char_boundary(TEXT_BYTES_MAX)].into()
}
