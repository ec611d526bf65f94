//! Broker processes that can be killed and restarted on the same data.

use super::fill::Publisher;
use crate::architectures::connect_when_ready;
use crate::brokers::{cluster_table, free_addresses, new_folder, quorate};
use crate::members::taken;
use crate::{failed, probe};
use broker_core::codec::QoS;
use real_runtime::Failure;
use real_runtime::internal::loadgen::Endpoint;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

/// A standalone node, or the members of a cluster. The processes are killed on drop.
pub(super) struct Nodes {
    program: PathBuf,
    folder: tempfile::TempDir,
    doors: Vec<Endpoint>,
    children: Vec<Child>,
}

/// The snapshot progress of a node.
pub(super) struct Snapshots {
    /// The number of snapshots taken since the process started.
    pub(super) taken: usize,
    /// The last log record that the latest snapshot covers.
    pub(super) taken_upto: u64,
    /// The last log record that the latest persisted snapshot covers.
    pub(super) stored_upto: u64,
}

impl Nodes {
    /// Starts `count` nodes, with a limit on retained messages slightly above `messages`.
    pub(super) fn start(count: usize, messages: usize) -> Result<Self, Failure> {
        let program = quorate()?;
        let folder = new_folder()?;
        let addresses = free_addresses(2 * count)?;
        let (clients, members) = addresses.split_at(count);
        let retained_max = messages + 1_000;
        for (index, address) in clients.iter().enumerate() {
            let place = folder.path().join(index.to_string());
            let mut text = format!(
                "listen = [\"{address}\"]\ndata = {:?}\n[limits]\nretained_messages_max = {retained_max}\n\
                 [log]\nlevel = \"error,storage=debug\"\nformat = \"json\"\n",
                place.join("data")
            );
            if count > 1 {
                text += &cluster_table(members, index);
            }
            fs::create_dir(&place)
                .and_then(|()| fs::write(place.join("quorate.toml"), text))
                .map_err(|error| failed("write a configuration", error))?;
        }
        let doors = clients.iter().copied().map(Endpoint::from).collect();
        let mut nodes = Nodes { program, folder, doors, children: Vec::new() };
        nodes.start_again()?;
        Ok(nodes)
    }

    /// Starts all nodes on their existing data directories.
    pub(super) fn start_again(&mut self) -> Result<(), Failure> {
        for place in self.places() {
            let log = File::create(place.join("log")).map_err(|error| failed("write a log", error))?;
            let mut command = Command::new(&self.program);
            command.args(["serve", "--config"]).arg(place.join("quorate.toml"));
            command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(log);
            self.children.push(command.spawn().map_err(|error| failed("start quorate", error))?);
        }
        Ok(())
    }

    /// Waits until the first node has acknowledged a retained message, which requires a disk write.
    pub(super) async fn wait_until_serving(&self) -> io::Result<()> {
        drop(connect_when_ready(self.first()).await?);
        Publisher::connect(self.first())
            .await?
            .publish(QoS::AtLeastOnce, true, [("ready".to_owned(), 1)])
            .await
    }

    /// The client endpoint of the first node.
    pub(super) fn first(&self) -> &Endpoint {
        &self.doors[0]
    }

    /// The total CPU time of all nodes.
    pub(super) fn cpu(&self) -> Result<Duration, Failure> {
        self.children.iter().map(|child| probe::cpu(child.id())).sum()
    }

    /// The largest resident memory of any node, in bytes.
    pub(super) fn resident(&self) -> Result<u64, Failure> {
        self.children
            .iter()
            .map(|child| probe::resident(child.id()))
            .try_fold(0, |most, each| Ok(each?.max(most)))
    }

    /// The largest disk usage of any node's data directory, in bytes.
    pub(super) fn disk(&self) -> Result<u64, Failure> {
        let mut sizes = self.places().into_iter().map(|place| taken(&place.join("data")));
        sizes
            .try_fold(0, |most, each| Ok(each?.max(most)))
            .map_err(|error: io::Error| failed("look at the data", error))
    }

    /// The snapshot progress of each node.
    pub(super) fn snapshots(&self) -> io::Result<Vec<Snapshots>> {
        self.places().iter().map(|place| Snapshots::of(place)).collect()
    }

    /// Kills all nodes.
    pub(super) fn kill(&mut self) {
        for mut child in self.children.drain(..) {
            // The process may have exited already.
            let _ = child.kill();
            let _ = child.wait();
        }
    }

    fn places(&self) -> Vec<PathBuf> {
        (0..self.doors.len()).map(|index| self.folder.path().join(index.to_string())).collect()
    }
}

impl Drop for Nodes {
    fn drop(&mut self) {
        self.kill();
    }
}

impl Snapshots {
    fn of(place: &Path) -> io::Result<Self> {
        let log = fs::read_to_string(place.join("log"))?;
        let taken = log.lines().filter_map(|line| serde_json::from_str::<serde_json::Value>(line).ok());
        let upto =
            taken.filter(|line| line["event"] == "snapshot_taken").filter_map(|line| line["upto"].as_u64());
        let uptos: Vec<u64> = upto.collect();
        let mut stored = 0;
        for file in fs::read_dir(place.join("data"))? {
            let name = file?.file_name();
            let upto = name.to_str().and_then(|name| name.strip_prefix("snapshot-"));
            stored = stored.max(upto.and_then(|upto| u64::from_str_radix(upto, 16).ok()).unwrap_or(0));
        }
        let taken_upto = uptos.last().copied().unwrap_or(0);
        Ok(Snapshots { taken: uptos.len(), taken_upto, stored_upto: stored })
    }
}
