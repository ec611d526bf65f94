//! The brokers under test. [`Brokers`] is the only wrapper of the process harness in the experiments.

pub(super) mod commands;
mod kinds;

pub(super) use kinds::{BrokerKind, find_on_path};

use super::retry::retry;
use super::{failed, failure};
use quorate_common::error::Failure;
use quorate_loadgen::{BenchClient, Endpoint};
use quorate_process::loopback::free_address;
use quorate_process::{Cluster, DiskModel, succeed};
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::ops::{Deref, DerefMut};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;
use std::{fs, io};
use tokio::time::{sleep, timeout};

/// The TLS port that `quorate prepare` configures.
pub(super) const TLS_PORT: u16 = 8883;
/// Timeout for a listening node to accept a client.
const ACCEPT_TIMEOUT: Duration = Duration::from_secs(30);
/// Timeout for the nodes to report that they are ready.
const READY_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// The option of a node that logs only errors.
pub(super) const LOG_ERRORS: &str = "log.level = 'error'\n";
/// The unit of `st_blocks`, in bytes.
const BLOCK_BYTES: u64 = 512;

/// A [`Cluster`] with the client endpoint of each node. Its waits do not block the clients on this thread,
/// except for [`Brokers::start`]. On drop, the processes are killed, and then their files are removed.
pub(super) struct Brokers {
    cluster: Cluster,
    pub(super) endpoints: Vec<Endpoint>,
}

impl Brokers {
    /// An empty cluster of the executable `program`.
    pub(super) fn new(program: &Path) -> Result<Self, Failure> {
        Ok(Brokers { cluster: Cluster::temporary(program).map_err(failure)?, endpoints: Vec::new() })
    }

    /// An empty cluster of `baseline`, or else of the `quorate` next to this executable.
    pub(super) fn quorate(baseline: Option<&Path>) -> Result<Self, Failure> {
        let Some(path) = baseline else { return Brokers::new(&quorate()?) };
        Brokers::new(
            &path.canonicalize().map_err(|error| failed(&format!("find {}", path.display()), error))?,
        )
    }

    /// Adds a standalone node or the founders of a cluster, with the TOML `options`.
    pub(super) fn with_nodes(mut self, count: usize, options: &str) -> Result<Self, Failure> {
        let addresses = self.add_nodes(count, options).map_err(failure)?;
        self.endpoints.extend(addresses.into_iter().map(Endpoint::from));
        Ok(self)
    }

    /// Adds the nodes of a [`Cluster::prepare`], with their TLS endpoints.
    pub(super) fn prepare(&mut self, site: &str, flags: &str, hosts: &[Ipv4Addr]) -> Result<(), Failure> {
        self.cluster.prepare(site, flags, hosts).map_err(failure)?;
        for (node, &host) in self.cluster[self.endpoints.len()..].iter().zip(hosts) {
            self.endpoints.push(Endpoint::encrypted((host, TLS_PORT).into(), &node.dir().join("ca.crt"))?);
        }
        Ok(())
    }

    /// Adds a third-party broker that serves clients at `address`. See [`Cluster::add_program`].
    pub(super) fn add_peer(
        &mut self,
        name: &str,
        address: SocketAddr,
        set_up: impl FnOnce(&Path) -> io::Result<Command>,
    ) -> Result<(), Failure> {
        self.endpoints.push(address.into());
        self.add_program(name, set_up).map_err(failure)
    }

    /// Gives each node a modelled disk, if there is a `model`.
    pub(super) fn with_disks(mut self, model: Option<DiskModel>) -> Result<Self, Failure> {
        if let Some(model) = model {
            self.iter_mut().try_for_each(|node| node.add_disk(model)).map_err(failure)?;
        }
        Ok(self)
    }

    /// Starts all nodes, and waits until they accept connections.
    pub(super) fn start(mut self) -> Result<Self, Failure> {
        self.start_all().map_err(failure)?;
        for endpoint in &self.endpoints {
            let probe = |_: &mut Cluster| TcpStream::connect(endpoint.address()).map(drop);
            self.cluster.wait_until(POLL_INTERVAL, probe).map_err(failure)?;
        }
        Ok(self)
    }

    /// Starts a standalone node or a cluster that logs only errors, with the TOML `options`.
    pub(super) fn start_nodes(count: usize, options: &str) -> Result<Self, Failure> {
        Brokers::start_architecture("ownership", count, options)
    }

    /// Like [`Brokers::start_nodes`], with the architecture of the cluster.
    pub(super) fn start_architecture(name: &str, count: usize, options: &str) -> Result<Self, Failure> {
        let nodes = Brokers::quorate(None)?.with_nodes(count, &format!("{LOG_ERRORS}{options}"))?;
        if count > 1 {
            nodes.configure(&format!("architecture = '{name}'\n"))?;
        }
        nodes.start()
    }

    /// Like [`Brokers::start_nodes`], and waits until all nodes accept clients. A cluster first gets the time
    /// `settle` to balance its leaders.
    pub(super) async fn start_settled(
        count: usize,
        settle: Duration,
        options: &str,
    ) -> Result<Self, Failure> {
        let nodes = Brokers::start_nodes(count, options)?;
        if count > 1 {
            sleep(settle).await;
        }
        nodes.wait_until_accepting().await.map(|()| nodes)
    }

    /// Starts the stopped Quorate nodes, and waits until all have reported that they are ready.
    pub(super) async fn start_stopped(&mut self) -> Result<(), Failure> {
        self.start_all().map_err(failure)?;
        let probe = async || match self.first_unready() {
            Ok(Some(name)) => Err(failure(format!("{name} is not ready after {READY_TIMEOUT:?}"))),
            result => Ok(result),
        };
        retry(READY_TIMEOUT, POLL_INTERVAL, probe).await?.map(drop).map_err(failure)
    }

    /// Waits until each node has accepted a client.
    pub(super) async fn wait_until_accepting(&self) -> Result<(), Failure> {
        for (node, endpoint) in self.iter().zip(&self.endpoints) {
            let probe = async { connect_when_ready(endpoint).await?.disconnect().await };
            probe.await.map_err(|error| {
                failed("start the nodes", format!("{error}; its log:\n{}", node.log().unwrap_or_default()))
            })?;
        }
        Ok(())
    }

    /// Appends TOML to the configuration of each node.
    pub(super) fn configure(&self, text: &str) -> Result<(), Failure> {
        self.iter().try_for_each(|node| node.configure(text)).map_err(failure)
    }

    /// Adds and starts a standalone node that has only a TLS listener.
    pub(super) fn start_tls_node(mut self, options: &str) -> Result<Self, Failure> {
        let address = free_address().map_err(failure)?;
        let options = format!("{LOG_ERRORS}{options}\n{}", self.tls_table(address)?);
        self.add_node(None, &options).map_err(failure)?;
        self.endpoints.push(Endpoint::encrypted(address, &self.path("certs/ca.crt"))?);
        self.start()
    }

    /// Creates certificates, and returns the `[tls]` table of a listener at `address`.
    pub(super) fn tls_table(&self, address: SocketAddr) -> Result<String, Failure> {
        succeed(&mut self.subcommand("certs certs broker,127.0.0.1")).map_err(failure)?;
        let [certificate, key] = ["certs/broker.crt", "certs/broker.key"].map(|name| self.path(name));
        Ok(format!("[tls]\nlisten = ['{address}']\ncertificate = {certificate:?}\nkey = {key:?}\n"))
    }

    /// The client endpoint of the first node.
    pub(super) fn endpoint(&self) -> &Endpoint {
        &self.endpoints[0]
    }

    /// The process ID of the first node.
    pub(super) fn pid(&self) -> u32 {
        self.cluster[0].pid().expect("the node was started")
    }

    /// The largest value that `read` returns for the process ID of any node.
    pub(super) fn largest(&self, read: fn(u32) -> Result<u64, Failure>) -> Result<u64, Failure> {
        self.pids().into_iter().try_fold(0, |max, pid| Ok(read(pid)?.max(max)))
    }

    /// The largest disk usage of any node's data directory, in bytes.
    pub(super) fn disk(&self) -> Result<u64, Failure> {
        let max =
            self.iter().try_fold(0, |max, node| disk_usage(&node.data_dir()).map(|bytes| bytes.max(max)));
        max.map_err(|error| failed("read a data directory", error))
    }

    /// Saves the logs of the nodes and the `other` files, and returns a sentence about their place.
    pub(super) fn keep_logs(&self, contents: &str, other: &[(&str, String)]) -> String {
        match self.save_logs(other) {
            Ok(dir) => format!("{contents} are in {}", dir.display()),
            Err(error) => error.to_string(),
        }
    }
}

impl Deref for Brokers {
    type Target = Cluster;

    fn deref(&self) -> &Cluster {
        &self.cluster
    }
}

impl DerefMut for Brokers {
    fn deref_mut(&mut self) -> &mut Cluster {
        &mut self.cluster
    }
}

/// Connects a client, retrying until the node accepts it.
pub(super) async fn connect_when_ready(endpoint: &Endpoint) -> io::Result<BenchClient> {
    let attempt = async || BenchClient::connect(endpoint, "ready".to_owned(), true).await;
    let connected = timeout(ACCEPT_TIMEOUT, retry(Duration::MAX, POLL_INTERVAL, attempt)).await;
    connected.map_err(|_| io::Error::other("timed out waiting for the node to accept a client"))?
}

/// The disk space allocated to the files in `dir` and its subdirectories, in bytes.
pub(super) fn disk_usage(dir: &Path) -> io::Result<u64> {
    let mut bytes = 0;
    for file in fs::read_dir(dir)? {
        let file = file?;
        let usage = file.metadata().and_then(|metadata| match metadata.is_dir() {
            true => disk_usage(&file.path()),
            false => Ok(metadata.blocks() * BLOCK_BYTES),
        });
        match usage {
            Ok(usage) => bytes += usage,
            // The node deleted the file after it was listed.
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => return Err(error),
        }
    }
    Ok(bytes)
}

/// The path of the `quorate` executable, which must be next to this one.
pub(super) fn quorate() -> Result<PathBuf, Failure> {
    let own_path = std::env::current_exe().map_err(|error| failed("find the quorate executable", error))?;
    let program = Some(own_path.with_file_name("quorate")).filter(|path| path.is_file());
    program.ok_or_else(|| failed("find the quorate executable", "build it first: cargo build --release"))
}

/// Creates a temporary directory that is removed on drop.
pub(super) fn temp_dir() -> Result<tempfile::TempDir, Failure> {
    tempfile::tempdir().map_err(|error| failed("create a temporary directory", error))
}
