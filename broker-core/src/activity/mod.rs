//! Records of the activity of devices and topics, for diagnosis.
//!
//! The records are soft state: no client-visible decision depends on them, and they bypass the Raft log.
//! Each node records its own clients. The driver copies the records of devices and of watched topics between
//! the members ([`anti_entropy`]). All times are Unix milliseconds in cluster time ([`ClusterClock`]).

mod anti_entropy;
mod bounded_table;
mod cluster_clock;
mod device_history;
mod device_record;
mod devices;
mod silence;
mod topics;

#[cfg(test)]
mod tests;

pub use anti_entropy::{AntiEntropyCursor, InvalidPage};
pub use cluster_clock::{ClockSample, ClusterClock};
pub use device_history::{
    CONNECTIONS_MAX, ClosedConnection, ConnectionTraffic, DeviceHistory, ErrorStreak, LoginAttempt,
};
pub use device_record::{DeviceCounters, DeviceIncident, DeviceRecord, LastPublish, host_of};
pub use devices::{
    ConnectionClose, DeviceTable, HANDSHAKE_RECORD_PREFIX, handshake_record_name, is_client_error,
};
pub use silence::{RULES_MAX, SilenceDetector, SilenceReport, SilenceRule, SilentTopic};
pub use topics::{SubtreeActivity, TopicActivity, TopicRecord, VALUE_BYTES_MAX};

use crate::base::ids::{ConnId, NodeId};
use crate::base::time::Instant;

/// The default memory budget of the device records, and that of the topic records.
pub const TABLE_BYTES_MAX: usize = 64 << 20;

/// All activity records of a node.
#[derive(Debug)]
pub struct ActivityTracker {
    /// The devices of all members.
    pub devices: DeviceTable,
    /// The topics to which this node's clients have published.
    pub topics: TopicActivity,
    /// The topics of all members that match a silence rule.
    pub silence: SilenceDetector,
    /// The clock of all records.
    pub clock: ClusterClock,
    /// Distinguishes the runs of this node, whose change numbers are unrelated.
    boot_id: u64,
}

impl ActivityTracker {
    /// Creates empty tables of about `table_bytes_max` each. `boot_id` must differ at every start.
    pub fn new(own: NodeId, boot_id: u64, table_bytes_max: usize) -> Self {
        ActivityTracker {
            devices: DeviceTable::new(own, table_bytes_max),
            topics: TopicActivity::new(table_bytes_max),
            silence: SilenceDetector::new(table_bytes_max / 2),
            clock: ClusterClock::new(own, Instant::ZERO, 0),
            boot_id,
        }
    }

    /// Replaces the silence rules. Rules beyond [`RULES_MAX`] are ignored.
    pub fn set_silence_rules(&mut self, rules: Vec<SilenceRule>) {
        if self.silence.set_rules(rules) {
            self.topics.rematch(&mut self.silence);
        }
    }

    /// Continues cluster time after the records that were just loaded from a file.
    pub fn on_loaded(&mut self, now: Instant) {
        let mut newest_ms = 0;
        self.for_each_time(&mut |time_ms| newest_ms = newest_ms.max(*time_ms));
        if newest_ms > 0 {
            self.clock.resume(now, newest_ms);
        }
    }

    /// Sets cluster time from the known wall clocks of the `members`. This node's reads `wall_ms`. Returns
    /// the step in milliseconds, if the records have moved.
    pub fn synchronize(&mut self, now: Instant, wall_ms: u64, members: usize) -> Option<i64> {
        let now_ms = self.clock.median_ms(now, wall_ms, members)?;
        let step = self.clock.set(now, now_ms);
        for start_ms in &mut self.silence.rule_starts_ms {
            step.iter().for_each(|step| step.apply(start_ms));
            // The rule may have been stored while the clocks were ahead.
            *start_ms = now_ms.min(*start_ms);
        }
        let step = step?;
        self.for_each_time(&mut |time_ms| step.apply(time_ms));
        // The members' steps differ by milliseconds, so a merge would count each close several times.
        self.devices.table.entries_mut().for_each(|entry| entry.record.record.clear_closes());
        Some(step.by_ms)
    }

    fn for_each_time(&mut self, visit: &mut dyn FnMut(&mut u64)) {
        self.devices.for_each_time(visit);
        self.topics.for_each_time(visit);
        self.silence.for_each_time(visit);
    }

    /// Records an accepted PUBLISH. `device` is `None` for a bridge.
    #[inline]
    pub fn on_publish(&mut self, device: Option<(ConnId, &str)>, topic: &str, payload: &[u8], now_ms: u64) {
        let topic = self.topics.on_publish(topic, payload, now_ms, &mut self.silence);
        if let Some((conn, client_id)) = device {
            self.devices.on_publish(conn, client_id, topic, now_ms);
        }
    }

    /// Records the deletion of a retained message. It is no reading, so it only counts as a publish of its
    /// `device`, and changes neither that device's last message nor the topic's records.
    #[cold]
    pub(crate) fn on_deletion(&mut self, device: Option<(ConnId, &str)>, now_ms: u64) {
        if let Some((conn, client_id)) = device {
            self.devices.count_publish(conn, client_id, now_ms);
        }
    }

    /// Records a bridge's copy of an old retained message. It makes its topic known, but is no sign of life.
    #[cold]
    pub(crate) fn on_copy(&mut self, topic: &str, payload: &[u8], now_ms: u64) {
        self.topics.on_copy(topic, payload, now_ms, &mut self.silence);
    }
}
