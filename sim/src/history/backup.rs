//! The records of a backup, and of its restore into another cluster.

use super::History;
use crate::scenario::Scenario;
use serde::Serialize;
use std::fmt;

/// The progress of the operator's backup. In the history of a [`RestoreRun`], the events describe the
/// restore.
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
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
}

/// The run of the cluster into which a backup was restored.
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct RestoreRun {
    /// The scenario of the restored cluster. Its clients are those of the original run, followed by one that
    /// reads the retained messages and then publishes to every topic.
    pub scenario: Scenario,
    /// The history of the cluster into which the backup was restored.
    pub history: History,
    /// Whether the clients kept their in-flight messages when they moved to the restored cluster. They do if
    /// they exchanged no packet with the original cluster during the backup. Otherwise they connect with
    /// empty session state.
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
            BackupEvent::Restored(run) => {
                let (nodes, shards) = (run.scenario.topology.nodes.len(), run.scenario.shards());
                write!(f, "the backup is restored into {nodes} nodes with {shards} shards")?;
                let records = run.history.records.iter().filter(|_| f.alternate());
                records.collect::<Vec<_>>().iter().try_for_each(|record| write!(f, "\n    target {record:#}"))
            }
        }
    }
}
