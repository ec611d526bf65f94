//! The operator's commands for the archive, and the faults of its store.

use broker_core::time::Duration;
use serde::{Deserialize, Serialize};
use std::fmt;

/// The longest payload that a value rule reads as a state. See `docs/reference/samples.md`.
pub const STATE_BYTES_MAX: usize = 32;
/// The state for which a value rule raises its alert: the second message of the first client, without padding.
pub const WATCHED_STATE: &str = "p0.1";
/// The deadline of the alerts, in the real seconds that the value rules use.
pub const VALUE_DEADLINE: Duration = Duration::from_secs(super::ALERT_DEADLINE_S as u64);

/// A command of `quorate archive`, `quorate export`, `quorate backup` or `quorate topics watch`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum ArchiveCommand {
    /// Adds a filter, or changes its retention.
    AddFilter {
        /// The topic filter.
        filter: String,
        /// The age in seconds at which readings are deleted. `None` keeps them for ever.
        keep_s: Option<u32>,
    },
    /// Removes this filter.
    RemoveFilter(String),
    /// Deletes the readings of a filter, up to now.
    Delete {
        /// The topic filter.
        filter: String,
        /// Spares the readings that are older than this, by the clock of the command's node.
        age_max_ms: Option<u64>,
    },
    /// Withdraws the deletion with this filter.
    Undelete(String),
    /// Imports new readings of a recorder, one for each second, in several pages.
    Import {
        /// Their topic.
        topic: String,
        /// Their number.
        readings: u16,
        /// The age of the first one, in seconds.
        age_s: u32,
    },
    /// Exports all topics, chunk by chunk.
    Export {
        /// Whether an incomplete copy may answer.
        partial: bool,
        /// Leaves out the readings that are older than this, by the clock of the command's node.
        age_max_ms: Option<u64>,
    },
    /// Brings the operator's backup of the archive up to date.
    Backup,
    /// Imports the operator's backup, if there is one.
    Restore,
    /// Adds or replaces a value rule, which [`WATCHED_STATE`] or a payload of more than [`STATE_BYTES_MAX`] violates.
    Watch {
        /// The topic filter.
        filter: String,
        /// The seconds for which the violation must last.
        for_s: u32,
    },
}

/// A fault of the store that keeps a node's copy of the archive. The node's log is not affected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum StoreFault {
    /// Each job takes longer.
    Slow {
        /// The extra time in milliseconds.
        extra_ms: u64,
    },
    /// No job ends until the fault does.
    Hang,
    /// Each job fails until the fault ends. A failed write may have taken effect.
    Fail,
    /// The disk has only so much space left until the fault ends.
    Fill {
        /// The free space in bytes when the fault begins, above the space at which a copy stops. It may be negative.
        bytes: i32,
    },
    /// The disk only pretends to sync until the fault ends, so a power loss undoes the commits since its start.
    LoseSyncs,
    /// When the fault begins, this many merged rows change, so that they no longer match their checksums.
    DamageRows(u8),
    /// When the fault begins, this many merged rows disappear from all reads, but stay in their digests.
    HideRows(u8),
    /// When the fault begins, the file is deleted, even while it is open.
    Vanish,
    /// The file is copied when the fault begins. That copy replaces it when the fault ends, even while it is open.
    OlderCopy,
}

impl fmt::Display for ArchiveCommand {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let age = |age_max_ms: &Option<u64>| {
            age_max_ms.map(|ms| format!(" of the last {ms} ms")).unwrap_or_default()
        };
        match self {
            ArchiveCommand::AddFilter { filter, keep_s: None } => write!(f, "archive '{filter}'"),
            ArchiveCommand::AddFilter { filter, keep_s: Some(keep_s) } => {
                write!(f, "archive '{filter}', and keep its readings for {keep_s} s")
            }
            ArchiveCommand::RemoveFilter(filter) => write!(f, "stop archiving '{filter}'"),
            ArchiveCommand::Delete { filter, age_max_ms } => {
                write!(f, "delete the readings{} on '{filter}'", age(age_max_ms))
            }
            ArchiveCommand::Undelete(filter) => write!(f, "withdraw the deletion of '{filter}'"),
            ArchiveCommand::Import { topic, readings, age_s } => {
                write!(f, "import {readings} readings on '{topic}', the first {age_s} s old")
            }
            ArchiveCommand::Export { partial, age_max_ms } => {
                let partial = if *partial { ", even from an incomplete copy" } else { "" };
                write!(f, "export the readings{}{partial}", age(age_max_ms))
            }
            ArchiveCommand::Backup => f.write_str("back up the archive"),
            ArchiveCommand::Restore => f.write_str("import the backup of the archive"),
            ArchiveCommand::Watch { filter, for_s } => {
                write!(f, "alert for a value on '{filter}' that is bad for {for_s} s")
            }
        }
    }
}

impl fmt::Display for StoreFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            StoreFault::Slow { extra_ms } => write!(f, "each job takes {extra_ms} ms longer"),
            StoreFault::Hang => f.write_str("all jobs hang"),
            StoreFault::Fail => f.write_str("all jobs fail"),
            StoreFault::Fill { bytes } => write!(f, "the disk has {bytes} bytes left before the copy stops"),
            StoreFault::LoseSyncs => f.write_str("the disk only pretends to sync"),
            StoreFault::DamageRows(rows) => write!(f, "{rows} rows are damaged"),
            StoreFault::HideRows(rows) => write!(f, "{rows} rows disappear"),
            StoreFault::Vanish => f.write_str("the file is deleted"),
            StoreFault::OlderCopy => f.write_str("an older copy replaces the file"),
        }
    }
}
