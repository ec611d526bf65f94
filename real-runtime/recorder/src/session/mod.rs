//! The recorder's MQTT session, without I/O.
//!
//! The driver reports connections, packets, commits and the time. After each, it takes the packets to send,
//! the notices, and the next batch. A batch is retried until it is committed, or the process ends.

mod commit_queue;
#[cfg(test)]
mod tests;

use crate::record::{DatabaseChange, GapRow, ReadingRow};
use crate::redelivery::RedeliveryFilter;
use broker_core::codec::packet::{
    Ack, ConnAck, Connect, Publish, RetainHandling, SubAck, SubscriptionOptions, Unsubscribe,
};
use broker_core::codec::{Packet, QoS, ReasonCode, Version};
use broker_core::ids::PacketId;
use broker_core::internal::annotation::{ARRIVAL_PROPERTY, GAP_TOPIC, RECORDING_ID};
use commit_queue::CommitQueue;
use quorate_node::mqtt_client::subscribe_packet;
use std::collections::BTreeSet;
use std::num::NonZeroU16;
use std::time::Duration;

/// The broker's timeout is long, because it need not detect a failed recorder quickly.
const KEEP_ALIVE_S: u16 = 60;
const PING_INTERVAL: Duration = Duration::from_secs(2);
/// A node that sends nothing for this long has failed.
pub(crate) const RESPONSE_TIMEOUT: Duration = Duration::from_secs(7);
const SUBSCRIBE_RETRY: Duration = Duration::from_secs(2);
const NEVER_EXPIRES_S: u32 = u32::MAX;
const UNSUBSCRIBE_ID: PacketId = PacketId::new(2).expect("the identifier is not 0");

/// The part of the session that the database stores.
pub(crate) struct StoredSession {
    pub(crate) client_id: String,
    pub(crate) filters: BTreeSet<String>,
    /// Whether the broker has yet to accept `filters`.
    pub(crate) has_new_filters: bool,
    /// Filters of earlier runs that the broker may still have.
    pub(crate) obsolete_filters: BTreeSet<String>,
    /// The time of the last reading, or else of the first subscription. `None` before that.
    pub(crate) recorded_until_ms: Option<i64>,
    /// The newest protocol version with which the session can have subscribed, if that is known.
    pub(crate) version: Option<Version>,
    pub(crate) deliveries: RedeliveryFilter,
}

impl StoredSession {
    /// Whether the broker has accepted MQTT 5.0 for this session.
    pub(crate) fn has_used_v5(&self) -> bool {
        self.version.map_or(!self.deliveries.is_empty(), |version| version == Version::V5)
    }
}

/// An event that the user should know of.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum UserNotice {
    /// All subscriptions are in effect, and the old ones are removed.
    Recording,
    NoArrivalTimes(Version),
    ExpiryCapped {
        seconds: u32,
    },
    SessionLost {
        from_ms: i64,
    },
    /// The session's queue at the broker has dropped this many readings.
    QueueFull {
        dropped: u64,
    },
    Refused {
        filter: String,
        reason: ReasonCode,
    },
    Downgraded {
        filter: String,
    },
    /// The first message with QoS 0.
    Qos0 {
        topic: String,
    },
}

/// The reason to close the connection.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum CloseReason {
    #[error("the broker refused the connection ({0})")]
    Refused(ReasonCode),
    #[error("the broker closed the connection ({0})")]
    Disconnected(ReasonCode),
    #[error("another client has the same identifier; do not record into a copy of a database that is in use")]
    TakenOver,
    #[error("no response for {} s", RESPONSE_TIMEOUT.as_secs())]
    Timeout,
    #[error("the broker sent an unexpected {0}")]
    Unexpected(&'static str),
}

struct ConnectionState {
    version: Version,
    accepted_at: Option<Duration>,
    /// Whether the broker is Quorate.
    has_arrival_times: bool,
    /// The time of the last reading before this connection.
    resumed_from_ms: i64,
    received_at: Duration,
    pinged_at: Duration,
    ping_interval: Duration,
    subscribe_at: Option<Duration>,
    /// Whether the old filters are to be removed once the change is committed.
    must_unsubscribe: bool,
}

/// The protocol state. Each `now` is a monotonic time since any fixed start.
pub(crate) struct RecorderSession {
    /// Includes the effects of the queued records.
    stored: StoredSession,
    connection: Option<ConnectionState>,
    queue: CommitQueue,
    /// The number of queued entries up to the record of a change of the filters.
    entries_to_filter_change: usize,
    has_received_qos0: bool,
    /// The start of the gap, while the access rules deny a filter that was recorded before.
    denied_since_ms: Option<i64>,
    pub(crate) outgoing: Vec<Packet>,
    pub(crate) notices: Vec<UserNotice>,
}

impl RecorderSession {
    pub(crate) fn new(stored: StoredSession) -> Self {
        RecorderSession {
            stored,
            connection: None,
            queue: CommitQueue::default(),
            entries_to_filter_change: 0,
            has_received_qos0: false,
            denied_since_ms: None,
            outgoing: Vec::new(),
            notices: Vec::new(),
        }
    }

    pub(crate) fn stored(&self) -> &StoredSession {
        &self.stored
    }

    /// Whether the driver must stop reading until a commit succeeds.
    pub(crate) fn is_full(&self) -> bool {
        self.queue.is_full()
    }

    pub(crate) fn is_all_committed(&self) -> bool {
        self.queue.is_empty()
    }

    /// When the broker accepted the current connection.
    pub(crate) fn accepted_at(&self) -> Option<Duration> {
        self.connection.as_ref()?.accepted_at
    }

    pub(crate) fn take_batch(&mut self) -> Option<Vec<DatabaseChange>> {
        self.queue.take_batch()
    }

    pub(crate) fn on_committed(&mut self) {
        let entries = self.queue.on_committed(&mut self.outgoing);
        self.entries_to_filter_change = self.entries_to_filter_change.saturating_sub(entries);
        self.unsubscribe_if_due();
    }

    /// The broker has said that it lacks MQTT 5.0, so a session of unknown origin has not used that version.
    pub(crate) fn on_v5_refused(&mut self) {
        if !self.stored.has_used_v5() {
            self.stored.version = Some(Version::V3);
        }
    }

    /// Returns the CONNECT, to which the driver adds the credentials.
    pub(crate) fn on_connected(&mut self, now: Duration, version: Version) -> Connect {
        self.connection = Some(ConnectionState {
            version,
            accepted_at: None,
            has_arrival_times: false,
            resumed_from_ms: self.stored.recorded_until_ms.unwrap_or(0),
            received_at: now,
            pinged_at: now,
            ping_interval: PING_INTERVAL,
            subscribe_at: None,
            must_unsubscribe: false,
        });
        let mut connect = Connect::new(version, self.stored.client_id.as_str());
        (connect.clean_start, connect.keep_alive_s) = (false, KEEP_ALIVE_S);
        if version == Version::V5 {
            connect.properties.session_expiry_s = Some(NEVER_EXPIRES_S);
            // The window bounds a batch. Without the property, mosquitto sends 20 messages at a time.
            connect.properties.receive_max = NonZeroU16::new(8_192);
            connect.properties.user.push((ARRIVAL_PROPERTY.into(), "1".into()));
        }
        connect
    }

    pub(crate) fn on_disconnected(&mut self) {
        self.connection = None;
        self.outgoing.clear();
        self.queue.on_disconnected();
    }

    /// Any bytes show that the node is alive, because a large message can delay PINGRESP for long.
    pub(crate) fn on_bytes(&mut self, now: Duration) {
        if let Some(connection) = &mut self.connection {
            connection.received_at = now;
        }
    }

    pub(crate) fn on_tick(&mut self, now: Duration) -> Result<(), CloseReason> {
        let Some(connection) = &mut self.connection else { return Ok(()) };
        if self.queue.is_full() {
            // The driver does not read, so the silence is not the node's.
            connection.received_at = now;
        }
        if now >= connection.received_at + RESPONSE_TIMEOUT {
            return Err(CloseReason::Timeout);
        }
        if connection.accepted_at.is_some() && now >= connection.pinged_at + connection.ping_interval {
            connection.pinged_at = now;
            self.outgoing.push(Packet::PingReq);
        }
        if connection.subscribe_at.take_if(|at| now >= *at).is_some() {
            let mut options = SubscriptionOptions { qos: QoS::AtLeastOnce, ..Default::default() };
            if connection.version == Version::V5 {
                (options.retain_as_published, options.retain_handling) = (true, RetainHandling::Never);
            }
            let mut packet = subscribe_packet(self.stored.filters.iter().map(String::as_str), options);
            if let Packet::Subscribe(subscribe) = &mut packet {
                subscribe.properties.subscription_id = connection.has_arrival_times.then_some(RECORDING_ID);
            }
            self.outgoing.push(packet);
        }
        Ok(())
    }

    pub(crate) fn on_packet(
        &mut self,
        now: Duration,
        wall_ms: i64,
        packet: Packet,
    ) -> Result<(), CloseReason> {
        match (self.accepted_at().is_some(), packet) {
            (false, Packet::ConnAck(ack)) => return self.on_connack(now, wall_ms, &ack),
            (true, Packet::Publish(publish)) => self.on_publish(wall_ms, publish),
            (true, Packet::SubAck(ack)) if ack.reasons.len() == self.stored.filters.len() => {
                self.on_suback(now, wall_ms, &ack);
            }
            (true, Packet::UnsubAck(ack)) => {
                // After a refusal, the next connection tries again.
                if !ack.reasons.iter().any(|reason| reason.is_error()) {
                    self.stored.obsolete_filters.clear();
                    self.queue.push(Some(DatabaseChange::Unsubscribed), None);
                }
                self.notices.push(UserNotice::Recording);
            }
            // Only a session that another program has created can have QoS 2.
            (true, Packet::PubRel(ack)) => {
                self.outgoing.push(Packet::PubComp(Ack::new(ack.id, ReasonCode::Success)));
            }
            (true, Packet::PingResp) => {}
            (_, Packet::Disconnect(disconnect)) => {
                return Err(match disconnect.reason {
                    ReasonCode::SessionTakenOver => CloseReason::TakenOver,
                    reason => CloseReason::Disconnected(reason),
                });
            }
            (_, other) => return Err(CloseReason::Unexpected(other.packet_type().name())),
        }
        Ok(())
    }

    fn connection(&mut self) -> &mut ConnectionState {
        self.connection.as_mut().expect("packets arrive only on a connection")
    }

    fn on_connack(&mut self, now: Duration, wall_ms: i64, ack: &ConnAck) -> Result<(), CloseReason> {
        if ack.reason.is_error() {
            return Err(CloseReason::Refused(ack.reason));
        }
        let connection = self.connection();
        // Subscribe even if the session is present: a restore may have brought back its older filters.
        (connection.accepted_at, connection.subscribe_at) = (Some(now), Some(now));
        if let Some(seconds @ 1..) = ack.properties.server_keep_alive_s {
            connection.ping_interval = PING_INTERVAL.min(Duration::from_secs(seconds.into()) / 2);
        }
        connection.has_arrival_times = ack.properties.user.iter().any(|(name, _)| name == ARRIVAL_PROPERTY);
        if let ConnectionState { has_arrival_times: false, version, .. } = *connection {
            self.notices.push(UserNotice::NoArrivalTimes(version));
        }
        if let Some(seconds) = ack.properties.session_expiry_s.filter(|seconds| *seconds < NEVER_EXPIRES_S) {
            self.notices.push(UserNotice::ExpiryCapped { seconds });
        }
        let version = self.connection().version;
        if (version == Version::V5 || !ack.session_present)
            && self.stored.version.replace(version) != Some(version)
        {
            self.queue.push(Some(DatabaseChange::SessionVersion(version)), None);
        }
        if let Some(from_ms) = self.stored.recorded_until_ms.filter(|_| !ack.session_present) {
            self.notices.push(UserNotice::SessionLost { from_ms });
            let gap = GapRow { from_ms, to_ms: wall_ms, reason: GapRow::SESSION_LOST };
            self.queue.push(Some(DatabaseChange::Gap(gap)), None);
        }
        self.on_tick(now)
    }

    fn on_suback(&mut self, now: Duration, wall_ms: i64, ack: &SubAck) {
        for (filter, &reason) in self.stored.filters.iter().cloned().zip(&ack.reasons) {
            if reason.is_error() {
                self.notices.push(UserNotice::Refused { filter, reason });
            } else if reason == ReasonCode::GRANTED_QOS_0 {
                self.notices.push(UserNotice::Downgraded { filter });
            }
        }
        self.record_denial(wall_ms, ack.reasons.contains(&ReasonCode::NotAuthorized));
        if ack.reasons.iter().any(|reason| reason.is_error()) {
            self.connection().subscribe_at = Some(now + SUBSCRIBE_RETRY);
            return;
        }
        if std::mem::take(&mut self.stored.has_new_filters) || self.stored.recorded_until_ms.is_none() {
            let since_ms = *self.stored.recorded_until_ms.get_or_insert(wall_ms);
            self.queue.push(Some(DatabaseChange::Subscribed { since_ms, at_ms: wall_ms }), None);
            self.entries_to_filter_change = self.queue.len();
        }
        if self.stored.obsolete_filters.is_empty() {
            self.notices.push(UserNotice::Recording);
        } else {
            self.connection().must_unsubscribe = true;
            self.unsubscribe_if_due();
        }
    }

    /// The broker drops the messages of a denied filter. Each SUBACK extends their gap, so a crash cannot hide it.
    fn record_denial(&mut self, wall_ms: i64, is_denied: bool) {
        if is_denied && self.stored.recorded_until_ms.is_some() && !self.stored.has_new_filters {
            let resumed_from_ms = self.connection().resumed_from_ms;
            self.denied_since_ms.get_or_insert(resumed_from_ms);
        }
        if let Some(from_ms) = self.denied_since_ms {
            let gap = GapRow { from_ms, to_ms: wall_ms, reason: GapRow::NOT_AUTHORIZED };
            self.queue.push(Some(DatabaseChange::Gap(gap)), None);
        }
        self.denied_since_ms.take_if(|_| !is_denied);
    }

    /// Unsubscribes last, so that topics which match both an old and a new filter have no gap, and a crash
    /// cannot hide the gap of the others.
    fn unsubscribe_if_due(&mut self) {
        let Some(connection) = &mut self.connection else { return };
        if self.entries_to_filter_change == 0 && std::mem::take(&mut connection.must_unsubscribe) {
            let filters = self.stored.obsolete_filters.iter().map(|filter| filter.as_str().into()).collect();
            self.outgoing.push(Packet::Unsubscribe(Unsubscribe {
                id: UNSUBSCRIBE_ID,
                user: Vec::new(),
                filters,
            }));
        }
    }

    fn on_publish(&mut self, wall_ms: i64, publish: Publish) {
        let has_arrival_times = self.connection().has_arrival_times;
        let (ack, dup) = (publish.id.map(|id| (publish.qos, id)), publish.dup);
        if has_arrival_times && publish.topic == GAP_TOPIC {
            let unknown = (self.connection().resumed_from_ms, wall_ms);
            let (gap, dropped) = GapRow::of_notice(&publish.payload, unknown);
            self.notices.push(UserNotice::QueueFull { dropped });
            return self.queue.push(Some(DatabaseChange::Gap(gap)), ack);
        }
        let reading = ReadingRow::new(publish, has_arrival_times, wall_ms);
        // MQTT 3.1.1 cannot decline the retained copies, but sets the flag only on them. [MQTT-3.3.1-9]
        // A subscription by MQTT 5.0 keeps the flag of live readings, even on a later connection by 3.1.1.
        let is_copy = self.stored.version == Some(Version::V3) && reading.retain;
        if is_copy
            || dup && reading.delivery.is_some_and(|delivery| self.stored.deliveries.contains(delivery))
        {
            // The first delivery may still await its commit, so this acknowledgement queues behind it.
            return self.queue.push(None, ack);
        }
        if let Some(delivery) = reading.delivery {
            self.stored.deliveries.insert(delivery);
        }
        if ack.is_none() && !std::mem::replace(&mut self.has_received_qos0, true) {
            self.notices.push(UserNotice::Qos0 { topic: reading.topic.to_string() });
        }
        self.stored.recorded_until_ms = Some(reading.arrived_ms);
        self.queue.push(Some(DatabaseChange::Reading(reading)), ack);
    }
}
