//! The operator's backup of a run's cluster, and its restore into another cluster.
//!
//! The backup runs during the scenario. The restore is a second run, which starts from the backup's
//! file, and whose history becomes one record of the first run's history.

mod command;
mod salvage;
mod target;

pub(crate) use command::{BackupAction, BackupCommand, BackupReply};
pub(crate) use salvage::salvage;
pub(crate) use target::target_scenario;

use crate::client::SessionStore;
use crate::scenario::{Fault, FaultKind};
use broker_core::time::Instant;

/// The state of a run's backup or restore.
#[derive(Default)]
pub(crate) struct BackupState {
    /// The running command.
    pub(crate) command: Option<BackupCommand>,
    /// The fault that started the backup or the salvage, and the start time. A run has at most one backup.
    pub(crate) started: Option<(FaultKind, Instant)>,
    /// The file that this run restores. `None` if the run takes a backup.
    pub(crate) input: Option<Vec<u8>>,
    /// The file of the completed backup.
    pub(crate) output: Option<Vec<u8>>,
    /// The clients' session stores at the end of the backup, if the clients were silent during it.
    pub(crate) stores: Option<Vec<SessionStore>>,
    /// The faults that have started, including those of a nemesis, which the scenario does not list.
    pub(crate) faults: Vec<Fault>,
    /// Whether the backup has read a shard in several chunks.
    pub(crate) is_chunked: bool,
}
