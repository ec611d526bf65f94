//! Logical backups: taking one from a running cluster or from stopped nodes' disks, verifying it,
//! and restoring it into a cluster of any shape. `docs/reference/backup-format.md` explains the design.
//!
//! [`take`] and [`restore`] are clients of a cluster. They are `async` only so that they can wait
//! for a [`Cluster`], and need no runtime: the `quorate` command blocks in each call, and the
//! simulator polls them.

mod cluster;
mod error;
mod file;
mod load;
pub mod mosquitto;
mod plan;
mod restore;
mod salvage;
mod summary;
mod take;

pub use crate::admin::backup::{BackupRequest, BackupResponse, Topology};
pub use crate::shard::admin::record::{Delivery, Record, SessionBackup, WillBackup};
pub use cluster::{CallError, Cluster, Progress};
pub use error::BackupError;
pub use file::{Block, Reader, VERSION};
pub use plan::verify;
pub use restore::{Restored, restore};
pub use salvage::Salvage;
pub use summary::{Counts, Header, SettingsEntries, Summary};
pub use take::take;
