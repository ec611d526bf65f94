//! The description of a backup: its origin, settings and totals.

use crate::base::time::WallTime;
use crate::shard::admin::record::Record;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// The keys and values of the settings in a backup.
pub type SettingsEntries = Vec<(String, Bytes)>;

/// The identity and origin of a backup.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupHeader {
    /// A random number, by which a target recognizes a repeated restore.
    pub id: u64,
    /// The Unix time at which the backup began.
    pub created_at: WallTime,
    /// The source's number of shards, on which its packet identifiers depend.
    pub shards: u16,
    /// The number of topic levels in the shard key, or 0 for the whole topic. The file stores this field in a
    /// separate block.
    #[serde(skip)]
    pub key_levels: u8,
    /// A description of the source.
    pub source: String,
}

/// The totals of a backup's records.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupCounts {
    /// Durable sessions.
    pub sessions: u64,
    /// Their subscriptions.
    pub subscriptions: u64,
    /// Queued messages. A message counts once for each queue.
    pub queued: u64,
    /// The queued messages that may have been sent, and can therefore be delivered again.
    pub in_flight: u64,
    /// QoS 2 exchanges that await PUBREL, in either direction.
    pub qos2_releases: u64,
    /// Retained messages.
    pub retained: u64,
    /// Wills.
    pub wills: u64,
}

/// The contents of a complete backup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Summary {
    /// Its identity and origin.
    pub header: BackupHeader,
    /// Its users, access rules and other settings.
    pub settings: SettingsEntries,
    /// The totals of its records.
    pub counts: BackupCounts,
    /// Human-readable warnings about data that is missing or may be stale.
    pub warnings: Vec<String>,
    /// The size of the file.
    pub bytes: u64,
}

impl BackupCounts {
    pub(super) fn add(&mut self, record: &Record) {
        match record {
            Record::Session(session) => {
                self.sessions += 1;
                self.subscriptions += session.subscriptions.len() as u64;
                self.wills += u64::from(session.will.is_some());
                self.qos2_releases +=
                    (session.exchanges.inbound.len() + session.exchanges.releases.len()) as u64;
            }
            Record::Will(_) => self.wills += 1,
            Record::Inbound { ids, .. } => self.qos2_releases += ids.len() as u64,
            Record::Release { .. } => self.qos2_releases += 1,
            Record::Queued { deliveries, .. } => {
                self.queued += deliveries.len() as u64;
                self.in_flight += deliveries.iter().filter(|delivery| delivery.maybe_sent).count() as u64;
            }
            Record::Retained(_) => self.retained += 1,
        }
    }
}
