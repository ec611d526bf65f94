//! Logical backups: taking one from a running cluster or from stopped nodes' disks, verifying it,
//! and restoring it into a cluster of any shape. `docs/reference/backup-format.md` explains the design.
//!
//! [`take`] and [`restore`] are clients of a cluster. They are `async` only so that they can wait
//! for a [`BackupCluster`], and need no runtime: the `quorate` command blocks in each call, and the
//! simulator polls them.

mod cluster;
mod create;
mod error;
mod file;
mod load;
pub mod mosquitto;
mod plan;
mod restore;
mod salvage;
mod summary;

pub use crate::admin::backup::{BackupRequest, BackupResponse, BackupTopology};
pub use crate::shard::admin::record::{DeliveryBackup, Record, SessionBackup, WillBackup};
pub use cluster::{BackupCluster, BackupProgress, CallError};
pub use create::take;
pub use error::BackupError;
pub use file::{BackupBlock, BackupReader, VERSION};
pub use plan::verify;
pub use restore::{RestoreResult, restore};
pub use salvage::SalvagedData;
pub use summary::{BackupCounts, BackupHeader, SettingsEntries, Summary};
