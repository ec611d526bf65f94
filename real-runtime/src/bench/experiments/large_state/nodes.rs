//! The nodes under test, and their snapshot progress.

use super::fill::Publisher;
use crate::experiments::brokers::{BrokerProcess, cluster_table, disk_usage, free_addresses, temp_dir};
use crate::experiments::cluster::{self, connect_when_ready};
use crate::experiments::failed;
use broker_core::codec::QoS;
use quorate_common::error::Failure;
use quorate_loadgen::Endpoint;
use std::time::Duration;
use std::{fs, io};

/// A standalone node, or the members of a cluster. The processes are killed on drop.
pub(super) struct Nodes {
    pub(super) brokers: Vec<BrokerProcess>,
}

/// The snapshot progress of a node.
pub(super) struct Snapshots {
    /// The number of snapshots taken since the process started.
    pub(super) taken: usize,
    /// The number of the last write-ahead log record that the latest snapshot covers, whether or
    /// not that snapshot is on disk yet.
    pub(super) taken_upto: u64,
    /// The last log record that the latest persisted snapshot covers.
    pub(super) stored_upto: u64,
}

impl Nodes {
    /// Starts `count` nodes, with a limit on retained messages slightly above `messages`.
    pub(super) fn start(count: usize, messages: usize) -> Result<Self, Failure> {
        let addresses = free_addresses(2 * count)?;
        let (clients, members) = addresses.split_at(count);
        let retained_max = messages + 1_000;
        let start = |(index, address): (usize, &_)| {
            let cluster = if count > 1 { cluster_table(members, index) } else { String::new() };
            let options = format!("[limits]\nretained_messages_max = {retained_max}\n{cluster}");
            let log = r#"{ level = "error,storage=debug", format = "json" }"#;
            BrokerProcess::node_with_log("quorate", *address, log, &options, temp_dir()?)
        };
        Ok(Nodes { brokers: clients.iter().enumerate().map(start).collect::<Result<_, _>>()? })
    }

    /// Starts `count` nodes with default settings, and waits until all accept clients. A cluster first
    /// gets the time `settle` to balance its leaders.
    pub(super) async fn with_defaults(count: usize, settle: Duration) -> Result<Self, Failure> {
        Nodes::with_options(count, settle, "").await
    }

    /// Like [`Nodes::with_defaults`], except for the TOML `options`.
    pub(super) async fn with_options(count: usize, settle: Duration, options: &str) -> Result<Self, Failure> {
        let brokers = cluster::start_nodes(count, options)?;
        if count > 1 {
            tokio::time::sleep(settle).await;
        }
        cluster::wait_until_ready(&brokers).await?;
        Ok(Nodes { brokers })
    }

    /// Waits until the first node accepts a client. Stores nothing.
    pub(super) async fn wait_until_ready(&self) -> io::Result<()> {
        connect_when_ready(self.first()).await.map(drop)
    }

    /// Waits until the first node has acknowledged a retained message, which requires a disk write.
    pub(super) async fn wait_until_serving(&self) -> io::Result<()> {
        self.wait_until_ready().await?;
        Publisher::connect(self.first())
            .await?
            .publish(QoS::AtLeastOnce, true, [("ready".to_owned(), 1)])
            .await
    }

    /// The client endpoint of the first node.
    pub(super) fn first(&self) -> &Endpoint {
        self.brokers[0].endpoint()
    }

    /// The largest disk usage of any node's data directory, in bytes.
    pub(super) fn disk(&self) -> Result<u64, Failure> {
        let max = self
            .brokers
            .iter()
            .try_fold(0, |max, node| io::Result::Ok(disk_usage(&node.data_dir())?.max(max)));
        max.map_err(|error| failed("read a data directory", error))
    }

    /// The snapshot progress of each node.
    pub(super) fn snapshots(&self) -> io::Result<Vec<Snapshots>> {
        self.brokers.iter().map(Snapshots::of).collect()
    }
}

impl Snapshots {
    fn of(node: &BrokerProcess) -> io::Result<Self> {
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
        Ok(Snapshots { taken: positions.len(), taken_upto, stored_upto: stored })
    }
}
