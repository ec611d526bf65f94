//! The nodes under test, and their snapshot progress.

use super::fill::Publisher;
use crate::experiments::brokers::{Brokers, connect_when_ready};
use broker_core::codec::QoS;
use quorate_common::error::Failure;
use quorate_process::Node;
use std::{fs, io};

/// The option of a node that logs its snapshots.
pub(crate) const LOG_SNAPSHOTS: &str = "log = { level = 'error,storage=debug', format = 'json' }\n";

/// The snapshot progress of a node.
pub(crate) struct SnapshotProgress {
    /// The number of snapshots taken since the process started.
    pub(super) taken: usize,
    /// The number of the last write-ahead log record that the latest snapshot covers, whether or
    /// not that snapshot is on disk yet.
    pub(super) taken_upto: u64,
    /// The last log record that the latest persisted snapshot covers.
    pub(super) stored_upto: u64,
}

/// Starts `count` nodes that log their snapshots, with a limit on retained messages slightly above `messages`.
pub(super) fn start(count: usize, messages: usize) -> Result<Brokers, Failure> {
    let options = format!("{LOG_SNAPSHOTS}limits.retained_messages_max = {}", messages + 1_000);
    Brokers::quorate(None)?.with_nodes(count, &options)?.start()
}

/// Waits until the first node has acknowledged a retained message, which requires a disk write.
pub(super) async fn wait_until_serving(nodes: &Brokers) -> io::Result<()> {
    connect_when_ready(nodes.endpoint()).await?;
    let mut publisher = Publisher::connect(nodes.endpoint()).await?;
    publisher.publish(QoS::AtLeastOnce, true, [("ready".to_owned(), 1)]).await
}

/// The snapshot progress of each node.
pub(in crate::experiments) fn snapshots(nodes: &Brokers) -> io::Result<Vec<SnapshotProgress>> {
    nodes.iter().map(SnapshotProgress::of).collect()
}

impl SnapshotProgress {
    /// The number of snapshots that have reached the disk since the process started.
    pub(crate) fn stored(&self) -> usize {
        self.taken - usize::from(self.stored_upto < self.taken_upto)
    }

    fn of(node: &Node) -> io::Result<Self> {
        let log = node.log()?;
        let events = log.lines().filter_map(|line| serde_json::from_str::<serde_json::Value>(line).ok());
        let upto =
            events.filter(|line| line["event"] == "snapshot_taken").filter_map(|line| line["upto"].as_u64());
        let positions: Vec<u64> = upto.collect();
        let mut stored = 0;
        for file in fs::read_dir(node.data_dir())? {
            let name = file?.file_name();
            let upto = name.to_str().and_then(|name| name.strip_prefix("snapshot-"));
            stored = stored.max(upto.and_then(|upto| u64::from_str_radix(upto, 16).ok()).unwrap_or(0));
        }
        let taken_upto = positions.last().copied().unwrap_or(0);
        Ok(SnapshotProgress { taken: positions.len(), taken_upto, stored_upto: stored })
    }
}
