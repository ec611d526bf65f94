//! The totals of a backup, and its verification.

use super::error::BackupError;
use super::file::{Header, Reader, SettingsEntries};
use super::plan::Plan;
use crate::membership::Placement;
use crate::shard::admin::record::Record;
use serde::{Deserialize, Serialize};
use std::io::Read;

/// The totals of a backup's records.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Counts {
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
    pub header: Header,
    /// Its users, access rules and other settings.
    pub settings: SettingsEntries,
    /// The totals of its records.
    pub counts: Counts,
    /// Sentences on data that is missing or may be stale.
    pub warnings: Vec<String>,
    /// The size of the file.
    pub bytes: u64,
}

impl Counts {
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

/// Checks a backup as a restore would. `on_progress` receives the number of bytes read.
///
/// # Errors
/// If the input is not a complete, intact backup that this build can read.
pub fn verify(input: impl Read, on_progress: impl FnMut(u64)) -> Result<Summary, BackupError> {
    Plan::new(Reader::new(input)?, Placement::new(1), on_progress).map(|plan| plan.summary)
}
