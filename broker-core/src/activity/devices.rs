//! Updates the device records, and decides when the other members need a change.
//!
//! Logins and incidents are replicated at once. Ordinary traffic is replicated when the device pauses
//! for longer than usual, so that the last message of a failed sensor survives the loss of its node.

use super::bounded_table::{BoundedTable, TableValue};
use super::device_history::{ClosedConnection, ConnectionTraffic, LoginAttempt, keep_greater};
use super::device_record::{DeviceIncident, DeviceRecord, LastPublish, host_of, truncated};
use crate::base::ids::{ConnId, NodeId};
use crate::codec::ReasonCode;
use crate::event::{ClientIdentity, DropReason, Event, IncidentKind};
use std::rc::Rc;

/// The maximum delay before the traffic of an active device is replicated.
const TRAFFIC_DELAY_MAX_MS: u64 = 600_000;
/// A record is charged for a topic of at least this length, so that most messages need no accounting.
const TOPIC_BYTES_MIN: usize = 64;
/// The beginning of each [`handshake_record_name`].
pub const HANDSHAKE_RECORD_PREFIX: &str = "(handshake from ";

/// The records of the devices of all members.
#[derive(Debug)]
pub struct DeviceTable {
    own: NodeId,
    pub(super) table: BoundedTable<DeviceEntry>,
    /// The number of the last local change.
    pub(super) changes: u64,
    /// The number of merged records.
    pub(super) merges: u64,
    /// The slot of the last active device, which saves the lookups for a batch of packets.
    last_slot: u32,
}

/// A record, and the node's local state for it.
#[derive(Debug, Default)]
pub(super) struct DeviceEntry {
    pub(super) record: DeviceRecord,
    /// The number of the last local change; 0 if there was none.
    pub(super) change: u64,
    conn: Option<ConnId>,
    /// The time of the oldest traffic that has no change number yet.
    dirty_since_ms: Option<u64>,
}

/// The end of a connection, as the gateway reports it.
#[derive(Clone, Copy, Debug)]
pub struct ConnectionClose<'a> {
    /// The client's address.
    pub address: &'a str,
    /// The reason code.
    pub reason: ReasonCode,
    /// The cause.
    pub why: &'a str,
    /// The connection's traffic.
    pub usage: ConnectionTraffic,
}

impl DeviceTable {
    pub(super) fn new(own: NodeId, bytes_max: usize) -> Self {
        DeviceTable { own, table: BoundedTable::new(bytes_max), changes: 0, merges: 0, last_slot: 0 }
    }

    /// The record of `client_id`.
    pub fn get(&self, client_id: &str) -> Option<&DeviceRecord> {
        self.table.get(client_id).map(|device| &device.record)
    }

    /// All client identifiers and their records, unordered.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &DeviceRecord)> {
        self.table.entries_from(0).map(|(_, entry)| (&*entry.name, &entry.record.record))
    }

    /// Offers the traffic that is due to the other members, or all traffic if `is_forced`.
    pub fn flush(&mut self, now_ms: u64, is_forced: bool) {
        for entry in self.table.entries_mut() {
            let device = &mut entry.record;
            let Some(since_ms) = device.dirty_since_ms else { continue };
            let has_paused = device.record.last_publish.as_ref().is_some_and(|last| {
                last.time_ms >= since_ms && now_ms.saturating_sub(last.time_ms) > 2 * last.interval_ms
            });
            if is_forced || has_paused || now_ms.abs_diff(since_ms) >= TRAFFIC_DELAY_MAX_MS {
                self.changes += 1;
                (device.change, device.dirty_since_ms) = (self.changes, None);
            }
        }
    }

    /// Offers the traffic of one device to the other members.
    pub fn flush_device(&mut self, client_id: &str) {
        if self.table.get(client_id).is_some_and(|device| device.dirty_since_ms.is_some()) {
            self.update(client_id, |_| {});
        }
    }

    /// Clears the incidents of a device on all members, if it has a record.
    pub fn forget(&mut self, client_id: &str, now_ms: u64) {
        if self.table.get(client_id).is_some() {
            self.update(client_id, |device| device.record.forget(now_ms));
        }
    }

    /// Records an accepted login.
    pub fn on_connected(&mut self, conn: ConnId, identity: &ClientIdentity, now_ms: u64) {
        let Some(client_id) = &identity.client_id else { return };
        let (own, login) = (self.own, self.login(identity, true, now_ms));
        self.update(client_id, |device| {
            device.conn = Some(conn);
            keep_greater(&mut device.record.login, login);
            keep_greater(&mut device.record.last_seen_ms, now_ms);
            let part = device.record.part(own);
            part.set_connected(true);
            part.counts.connects += 1;
        });
    }

    /// Records the end of an established connection.
    pub fn on_closed(&mut self, conn: ConnId, client_id: &str, close: ConnectionClose<'_>, now_ms: u64) {
        let (own, ConnectionClose { address, reason, why, usage }) = (self.own, close);
        let host_hash = crc32c::crc32c(host_of(address).as_bytes());
        self.update(client_id, |device| {
            if device.conn.take_if(|current| *current == conn).is_some() {
                device.record.part(own).set_connected(false);
            }
            let history = device.record.history_mut();
            history.add_connection(ClosedConnection {
                time_ms: now_ms,
                code: reason.code(),
                host_hash,
                usage,
            });
            keep_greater(&mut history.busiest, usage);
            if is_client_error(reason.code()) {
                history.errors.advance(now_ms);
            }
            if reason == ReasonCode::SessionTakenOver {
                keep_greater(&mut history.taken_over, Some((now_ms, truncated(address))));
                device.record.add_takeover(now_ms);
            }
            DeviceIncident::record(&mut device.record.last_disconnect, now_ms, reason.code(), why);
        });
    }

    /// Checks that no record shows a connection that has ended.
    pub(crate) fn check_closed(&self, conn: ConnId) -> Result<(), String> {
        let is_stale = |device: &DeviceEntry| {
            device.conn == Some(conn) || device.conn.is_some() != device.record.is_connected_to(self.own)
        };
        match self.table.entries_from(0).find(|(_, entry)| is_stale(&entry.record)) {
            Some((_, entry)) => Err(format!("has a wrong connection in the record of {:?}", entry.name)),
            None => Ok(()),
        }
    }

    /// Records that an open connection has received bytes.
    pub fn on_bytes(&mut self, conn: ConnId, client_id: &str, now_ms: u64) {
        let device = self.connected(conn, client_id);
        keep_greater(&mut device.record.last_seen_ms, now_ms);
        device.dirty_since_ms.get_or_insert(now_ms);
    }

    #[inline]
    pub(super) fn count_publish(&mut self, conn: ConnId, client_id: &str, now_ms: u64) -> &mut DeviceRecord {
        let own = self.own;
        let device = self.connected(conn, client_id);
        device.dirty_since_ms.get_or_insert(now_ms);
        device.record.part(own).counts.published += 1;
        &mut device.record
    }

    #[inline]
    pub(super) fn on_publish(&mut self, conn: ConnId, client_id: &str, topic: &Rc<str>, now_ms: u64) {
        match &mut self.count_publish(conn, client_id, now_ms).last_publish {
            Some(last) => {
                if now_ms > last.time_ms {
                    last.advance(now_ms);
                }
                if Rc::ptr_eq(&last.topic, topic) {
                    return;
                }
                last.topic = topic.clone();
            }
            none => {
                *none = Some(LastPublish {
                    time_ms: now_ms,
                    topic: topic.clone(),
                    first_ms: now_ms,
                    interval_ms: 0,
                    outlier_ms: 0,
                });
            }
        }
        if topic.len() > TOPIC_BYTES_MIN {
            self.table.charge(self.last_slot);
        }
    }

    /// Records an event that reports a refusal or a dropped message.
    pub fn on_event(&mut self, event: &Event, now_ms: u64) {
        match event {
            Event::ClientIncident { who: identity, incident: IncidentKind::Refused, code, why, .. } => {
                record_name(identity)
                    .iter()
                    .for_each(|name| self.on_refused(name, identity, *code, why, now_ms));
            }
            Event::ClientIncident { who: identity, incident: IncidentKind::Denied, code, why, .. } => {
                identity.client_id.iter().for_each(|client_id| self.on_denied(client_id, *code, why, now_ms));
            }
            Event::Dropped { client_id: Some(client_id), reason, .. } => {
                self.on_dropped(client_id, 1, *reason, now_ms);
            }
            Event::BacklogDropped { client_id, count, reason } => {
                self.on_dropped(client_id, *count, *reason, now_ms);
            }
            _ => {}
        }
    }

    /// Records a refused login in the record `name`.
    pub fn on_refused(&mut self, name: &str, identity: &ClientIdentity, code: u8, why: &str, now_ms: u64) {
        let login = self.login(identity, false, now_ms);
        self.update(name, |DeviceEntry { record, .. }| {
            let history = record.history_mut();
            history.errors.advance(now_ms);
            keep_greater(&mut history.refused, Some(Box::new(login.clone())));
            keep_greater(&mut record.login, login);
            keep_greater(&mut record.last_seen_ms, now_ms);
            DeviceIncident::record(&mut record.last_refused_login, now_ms, code, why);
        });
    }

    /// Records in the record `name` that a client has closed its connection before the login.
    pub fn on_aborted(&mut self, name: &str, identity: &ClientIdentity, why: &str, now_ms: u64) {
        let login = self.login(identity, false, now_ms);
        self.update(name, |DeviceEntry { record, .. }| {
            keep_greater(&mut record.login, login);
            keep_greater(&mut record.last_seen_ms, now_ms);
            DeviceIncident::record(
                &mut record.last_disconnect,
                now_ms,
                ReasonCode::UnspecifiedError.code(),
                why,
            );
        });
    }

    /// Records a denied publish or subscription.
    pub fn on_denied(&mut self, client_id: &str, code: u8, why: &str, now_ms: u64) {
        let own = self.own;
        self.update(client_id, |DeviceEntry { record, .. }| {
            record.part(own).counts.denied += 1;
            record.history_mut().errors.advance(now_ms);
            DeviceIncident::record(&mut record.last_denial, now_ms, code, why);
        });
    }

    /// Replaces the text `why` of a refusal with `explained`, which adds a cause that only the driver knows.
    pub(crate) fn explain(&mut self, identity: &ClientIdentity, why: &str, explained: &str) {
        let Some(name) = record_name(identity) else { return };
        self.update(&name, |DeviceEntry { record, .. }| {
            let refusals = [&mut record.last_refused_login, &mut record.last_denial].into_iter().flatten();
            refusals.filter(|one| *one.why == *why).for_each(|one| one.why = truncated(explained));
        });
    }

    /// Merges a record from another member, or from an earlier run of this node.
    pub(super) fn merge(&mut self, client_id: &str, other: DeviceRecord) {
        let (own, slot) = (self.own, self.table.slot_of(client_id));
        let device = &mut self.table.entry(slot).record;
        device.record.merge(other);
        self.merges += 1;
        // Only this node knows its connections, and a record from before a crash can contradict them.
        if device.record.is_connected_to(own) == device.conn.is_some() {
            return self.table.charge(slot);
        }
        self.update(client_id, |DeviceEntry { record, conn, .. }| {
            record.part(own).set_connected(conn.is_some());
            if conn.is_none() && record.login.node == own.0 {
                let (code, why) = (ReasonCode::ServerShuttingDown.code(), format!("node {own} has crashed"));
                DeviceIncident::record(&mut record.last_disconnect, record.last_seen_ms, code, &why);
            }
        });
    }

    pub(super) fn for_each_time(&mut self, visit: &mut dyn FnMut(&mut u64)) {
        for entry in self.table.entries_mut() {
            entry.record.record.for_each_time(visit);
            entry.record.dirty_since_ms.iter_mut().for_each(&mut *visit);
        }
    }

    fn on_dropped(&mut self, client_id: &str, count: u64, reason: DropReason, now_ms: u64) {
        let why = match reason {
            // The device was never entitled to the message.
            DropReason::NotAuthorized => return,
            DropReason::Expired | DropReason::SessionEnded => None,
            DropReason::QueueFull => Some("its queue was full"),
            DropReason::SlowConsumer => Some("it reads too slowly"),
            DropReason::PacketTooLarge => Some("a message exceeded its Maximum Packet Size"),
            DropReason::RetainedFull | DropReason::DiskFull => Some("the broker had no space"),
            DropReason::Partition | DropReason::InTransit => Some("the cluster was partitioned"),
        };
        let own = self.own;
        self.update(client_id, |DeviceEntry { record, .. }| {
            record.part(own).counts.dropped += count;
            if let Some(why) =
                why.filter(|_| record.last_drop.as_ref().is_none_or(|last| last.time_ms < now_ms))
            {
                DeviceIncident::record(&mut record.last_drop, now_ms, ReasonCode::QuotaExceeded.code(), why);
            }
        });
    }

    /// The device of an open connection.
    #[inline]
    fn connected(&mut self, conn: ConnId, client_id: &str) -> &mut DeviceEntry {
        if self.table.at(self.last_slot).is_none_or(|entry| entry.record.conn != Some(conn)) {
            self.select(conn, client_id);
        }
        &mut self.table.entry(self.last_slot).record
    }

    #[inline(never)]
    fn select(&mut self, conn: ConnId, client_id: &str) {
        self.last_slot = self.table.slot_of(client_id);
        // The record may have been evicted since the login.
        let device = &mut self.table.entry(self.last_slot).record;
        if device.conn.is_none() {
            device.conn = Some(conn);
            device.record.part(self.own).set_connected(true);
            self.table.charge(self.last_slot);
        }
    }

    /// Applies a change that the other members need at once.
    fn update(&mut self, client_id: &str, change: impl FnOnce(&mut DeviceEntry)) {
        // The sessions of federated peers, the archive and bridges are not devices.
        if crate::message::is_internal(client_id) || client_id.starts_with(crate::message::BRIDGE_ID_PREFIX) {
            return;
        }
        let slot = self.table.slot_of(client_id);
        let device = &mut self.table.entry(slot).record;
        change(device);
        self.changes += 1;
        (device.change, device.dirty_since_ms) = (self.changes, None);
        self.table.charge(slot);
    }

    fn login(&self, identity: &ClientIdentity, is_accepted: bool, time_ms: u64) -> LoginAttempt {
        let user = identity.user.as_deref().filter(|user| !user.is_empty()).map(truncated);
        LoginAttempt { is_accepted, time_ms, node: self.own.0, address: truncated(&identity.peer), user }
    }
}

/// Whether the reason code of a close or refusal shows an error of the client.
pub fn is_client_error(code: u8) -> bool {
    const ROUTINE: [ReasonCode; 10] = [
        ReasonCode::NORMAL_DISCONNECTION,
        ReasonCode::DisconnectWithWill,
        // The connection of a device that sleeps without DISCONNECT ends in one of these three ways.
        ReasonCode::UnspecifiedError,
        ReasonCode::KeepAliveTimeout,
        ReasonCode::SessionTakenOver,
        ReasonCode::ServerBusy,
        ReasonCode::ServerUnavailable,
        ReasonCode::ServerShuttingDown,
        ReasonCode::UseAnotherServer,
        ReasonCode::AdministrativeAction,
    ];
    !ROUTINE.iter().any(|reason| reason.code() == code)
}

/// The name of the record for the failed handshakes from the host of `address`.
pub fn handshake_record_name(address: &str) -> String {
    format!("{HANDSHAKE_RECORD_PREFIX}{})", host_of(address))
}

/// The client identifier, or a name for all refused clients of one host that have sent an empty one.
fn record_name(identity: &ClientIdentity) -> Option<String> {
    let host = host_of(&identity.peer);
    let client_id = identity.client_id.as_deref()?;
    Some(if client_id.is_empty() { format!("(no identifier at {host})") } else { client_id.to_owned() })
}

impl TableValue for DeviceEntry {
    fn heap_bytes(&self) -> usize {
        let topic = self.record.last_publish.as_ref().map_or(0, |last| last.topic.len());
        self.record.heap_bytes() + topic.max(TOPIC_BYTES_MIN)
    }

    /// Clients that never logged in are evicted first, then those that came only once, briefly.
    fn priority(&self) -> (u8, u64) {
        let (record, counts) = (&self.record, self.record.counts());
        let class = match () {
            () if record.nodes.iter().any(|part| part.is_connected()) => 3,
            () if counts.connects > 1 || counts.published > 1 => 2,
            () => u8::from(record.login.is_accepted),
        };
        (class, record.last_seen_ms)
    }
}
