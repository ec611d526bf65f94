//! The records of a backup, and of its restore into another cluster.

use super::History;
use crate::scenario::Scenario;
use broker_core::ids::{NodeId, ShardId};
use serde::Serialize;
use std::collections::BTreeSet;
use std::fmt;

/// The progress of the operator's backup. In the history of a [`RestoreRun`], the events describe the
/// restore.
#[derive(Clone, Debug, Serialize)]
pub enum BackupEvent {
    /// The backup or restore command has started.
    Started,
    /// A request has failed for the given reason, and the command tries again.
    Retried(String),
    /// The command was killed and started again.
    Interrupted,
    /// The backup or restore command has succeeded.
    Completed,
    /// The command has failed with the given message.
    Failed(String),
    /// The backup was restored after the run.
    Restored(Box<RestoreRun>),
    /// The keys of the settings that were acknowledged before the backup began, or that the restore imported.
    Settings(Vec<String>),
    /// The backup has begun to read a shard in several chunks. Recorded once.
    Chunked,
    /// The backup was taken from data directories.
    Salvaged(Box<SalvageReport>),
}

/// The input and the messages of `quorate backup --data`.
#[derive(Clone, Debug, Default, Serialize)]
pub struct SalvageReport {
    /// The nodes whose directories the operator had.
    pub directories: Vec<NodeId>,
    /// The damage that the simulator added.
    pub damage: Option<DamagedRange>,
    /// The directories that the command refused, each with the error message.
    pub refused: Vec<(NodeId, String)>,
    /// The command's warnings.
    pub warnings: Vec<String>,
    /// The losses that the warnings announce.
    pub losses: ReportedLosses,
}

/// Consecutive damaged bytes in a data directory.
#[derive(Clone, Debug, Serialize)]
pub struct DamagedRange {
    /// The owner of the directory.
    pub node: NodeId,
    /// The name of the file.
    pub file: String,
    /// The number of bytes.
    pub bytes: u16,
}

/// The losses that a salvage has announced. The default is none.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct ReportedLosses {
    /// The shards of which anything may be missing.
    pub missing_shards: BTreeSet<ShardId>,
    /// The shards that may lack their latest entries.
    pub stale_shards: BTreeSet<ShardId>,
    /// Whether a member's log was used only up to a lost record.
    pub is_log_truncated: bool,
    /// Whether the settings may lack their latest changes.
    pub are_settings_stale: bool,
    /// The number of lost records in the log of a single node.
    pub records: u64,
    /// The number of queued messages in damaged segment files.
    pub messages: u64,
}

impl ReportedLosses {
    /// Whether the backup claims to have all acknowledged sessions and messages.
    pub fn is_empty(&self) -> bool {
        self.missing_shards.is_empty() && self.stale_shards.is_empty() && self.records + self.messages == 0
    }
}

/// The run of the cluster into which a backup was restored.
#[derive(Clone, Debug, Serialize)]
pub struct RestoreRun {
    /// The scenario of the restored cluster. Its clients are those of the original run, followed by one that
    /// reads the retained messages and then publishes to every topic.
    pub scenario: Scenario,
    /// The history of the cluster into which the backup was restored.
    pub history: History,
    /// Whether the clients kept their in-flight messages when they moved to the restored cluster. They do if
    /// they exchanged no packet with the original cluster during the backup, and the backup reports no
    /// loss. Otherwise they connect with empty session state.
    pub clients_keep_state: bool,
}

impl fmt::Display for BackupEvent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            BackupEvent::Started => f.write_str("the operator's command starts"),
            BackupEvent::Retried(why) => write!(f, "the operator's command retries: {why}"),
            BackupEvent::Interrupted => f.write_str("the operator's command is killed and repeated"),
            BackupEvent::Completed => f.write_str("the operator's command succeeds"),
            BackupEvent::Failed(why) => write!(f, "the operator's command fails: {why}"),
            BackupEvent::Settings(keys) => write!(f, "the operator's command covers {} settings", keys.len()),
            BackupEvent::Chunked => f.write_str("the operator's command reads a shard in several chunks"),
            BackupEvent::Salvaged(report) => {
                let nodes: Vec<String> = report.directories.iter().map(NodeId::to_string).collect();
                write!(f, "the operator salvages the directories of nodes {}", nodes.join(", "))?;
                if let Some(DamagedRange { node, file, bytes }) = &report.damage {
                    write!(f, ", with {bytes} damaged bytes in {file} of node {node}")?;
                }
                let mut messages = report.refused.iter().map(|(_, why)| why).chain(&report.warnings);
                messages.try_for_each(|message| write!(f, "; {message}"))
            }
            BackupEvent::Restored(run) => {
                let (nodes, shards) = (run.scenario.topology.nodes.len(), run.scenario.shards());
                write!(f, "the backup is restored into {nodes} nodes with {shards} shards")?;
                let records = run.history.records.iter().filter(|_| f.alternate());
                records.collect::<Vec<_>>().iter().try_for_each(|record| write!(f, "\n    target {record:#}"))
            }
        }
    }
}
