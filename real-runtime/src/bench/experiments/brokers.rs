//! The brokers under test. Each is a [`Cluster`] of one or more processes in a temporary directory.

use super::{failed, failure};
use quorate_common::error::Failure;
use quorate_loadgen::Endpoint;
use quorate_process::{Cluster, DiskModel};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::ops::{Deref, DerefMut};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::time::Duration;
use std::{fs, io};

const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// The option of a node that logs only errors.
pub(super) const LOG_ERRORS: &str = "log.level = 'error'\n";
/// The unit of `st_blocks`, in bytes.
const BLOCK_BYTES: u64 = 512;

/// A broker and configuration to benchmark.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum BrokerKind {
    QuorateAsync,
    QuorateSync,
    QuorateTls,
    Mosquitto,
    Rumqttd,
    FlashMq,
}

impl BrokerKind {
    pub(super) const ALL: [BrokerKind; 6] = [
        BrokerKind::QuorateAsync,
        BrokerKind::QuorateSync,
        BrokerKind::QuorateTls,
        BrokerKind::Mosquitto,
        BrokerKind::Rumqttd,
        BrokerKind::FlashMq,
    ];

    pub(super) fn name(self) -> &'static str {
        match self {
            BrokerKind::QuorateAsync => "quorate async",
            BrokerKind::QuorateSync => "quorate sync",
            BrokerKind::QuorateTls => "quorate async, TLS",
            BrokerKind::Mosquitto => "mosquitto",
            BrokerKind::Rumqttd => "rumqttd",
            BrokerKind::FlashMq => "FlashMQ",
        }
    }

    /// The path of the broker's executable, if it is installed.
    pub(super) fn program(self) -> Option<PathBuf> {
        match self {
            BrokerKind::QuorateAsync | BrokerKind::QuorateSync | BrokerKind::QuorateTls => quorate().ok(),
            BrokerKind::Mosquitto => find_on_path("mosquitto"),
            BrokerKind::Rumqttd => find_on_path("rumqttd"),
            BrokerKind::FlashMq => find_on_path("flashmq"),
        }
    }

    /// Starts the broker and waits until it accepts connections. All brokers are configured alike: anonymous
    /// clients, no logging, and limits that drop no message.
    pub(super) fn start(self) -> Result<Brokers, Failure> {
        let program =
            self.program().ok_or_else(|| failed(&format!("start {}", self.name()), "it is not installed"))?;
        let mut broker = Brokers::new(&program)?;
        let address = free_addresses(1)?[0];
        let port = address.port();
        let (file, text) = match self {
            BrokerKind::QuorateAsync => return broker.start_nodes(1, "durability = 'async'"),
            BrokerKind::QuorateSync => return broker.start_nodes(1, "durability = 'sync'"),
            BrokerKind::QuorateTls => return broker.start_tls_node("durability = 'async'"),
            BrokerKind::Mosquitto => (
                "mosquitto.conf",
                format!(
                    "listener {port} 127.0.0.1\nallow_anonymous true\nlog_type none\nmax_inflight_messages 256\n\
                     max_queued_messages 100000\nset_tcp_nodelay true\nuser root\n"
                ),
            ),
            BrokerKind::Rumqttd => (
                "rumqttd.toml",
                format!(
                    "id = 0\n[router]\nid = 0\nmax_connections = 10010\nmax_outgoing_packet_count = 200\n\
                     max_segment_size = 104857600\nmax_segment_count = 10\n[v4.1]\nname = \"v4-1\"\n\
                     listen = \"{address}\"\nnext_connection_delay_ms = 1\n[v4.1.connections]\n\
                     connection_timeout_ms = 60000\nmax_payload_size = 20480\nmax_inflight_count = 256\n"
                ),
            ),
            // FlashMQ drops the messages beyond its pending limits, so these exceed the load. A second
            // thread would compete with the load generator.
            BrokerKind::FlashMq => (
                "flashmq.conf",
                format!(
                    "thread_count 1\nallow_anonymous true\nlog_level error\n\
                     max_qos_msg_pending_per_client 65535\nmax_qos_bytes_pending_per_client 104857600\n\
                     listen {{\nprotocol mqtt\ninet_protocol ip4\ninet4_bind_address 127.0.0.1\n\
                     port {port}\ntcp_nodelay true\n}}\n"
                ),
            ),
        };
        broker.add_peer(self.name(), address, |dir| {
            let mut command = Command::new(&program);
            command.arg("-c").arg(dir.join(file));
            fs::write(dir.join(file), text).map(|()| command)
        })?;
        broker.start()
    }
}

/// A [`Cluster`] with the client endpoint of each node. On drop, the processes are killed, and then their
/// files are removed.
pub(super) struct Brokers {
    cluster: Cluster,
    pub(super) endpoints: Vec<Endpoint>,
    dir: tempfile::TempDir,
}

impl Brokers {
    /// An empty cluster of the executable `program`.
    pub(super) fn new(program: &Path) -> Result<Self, Failure> {
        let dir = temp_dir()?;
        Ok(Brokers {
            cluster: Cluster::new(program, dir.path()).map_err(failure)?,
            endpoints: Vec::new(),
            dir,
        })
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
        let addresses = free_addresses(2 * count)?;
        let (addresses, _) = addresses.as_chunks();
        self.add_founders("bench", addresses, options).map_err(failure)?;
        self.endpoints.extend(addresses.iter().map(|[mqtt, _]| Endpoint::from(*mqtt)));
        Ok(self)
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
            let probe = || TcpStream::connect(endpoint.address()).map(drop);
            self.cluster.wait_until(POLL_INTERVAL, probe).map_err(failure)?;
        }
        Ok(self)
    }

    /// Adds and starts `count` nodes that log only errors.
    pub(super) fn start_nodes(self, count: usize, options: &str) -> Result<Self, Failure> {
        self.with_nodes(count, &format!("{LOG_ERRORS}{options}"))?.start()
    }

    /// Adds and starts a standalone node that has only a TLS listener.
    pub(super) fn start_tls_node(mut self, options: &str) -> Result<Self, Failure> {
        let address = free_addresses(1)?[0];
        let options = format!("{LOG_ERRORS}{options}\n{}", self.tls_table(address)?);
        self.add_node(None, &options).map_err(failure)?;
        self.endpoints.push(Endpoint::encrypted(address, &self.path("certs/ca.crt"))?);
        self.start()
    }

    /// Creates certificates, and returns the `[tls]` table of a listener at `address`.
    pub(super) fn tls_table(&self, address: SocketAddr) -> Result<String, Failure> {
        succeed(&mut self.subcommand("certs certs broker,127.0.0.1"))?;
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

    /// The path of a file in the cluster's directory.
    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    pub(super) fn read(&self, name: &str) -> Result<String, Failure> {
        fs::read_to_string(self.path(name)).map_err(|error| failed(&format!("read {name}"), error))
    }

    pub(super) fn write(&self, name: &str, text: &str) -> Result<(), Failure> {
        fs::write(self.path(name), text).map_err(|error| failed(&format!("write {name}"), error))
    }

    /// Writes the output of all nodes, and the `other` files, to a new directory that outlives this process.
    pub(super) fn save_logs(&self, other: [(&str, String); 2]) -> Result<PathBuf, Failure> {
        let dir = temp_dir()?.keep();
        let saved = other.into_iter().try_for_each(|(name, text)| fs::write(dir.join(name), text));
        saved.and(self.copy_logs(&dir)).map_err(|error| failed("save a log", error))?;
        Ok(dir)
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

/// Runs `command`, and fails with its output unless it succeeds.
pub(super) fn succeed(command: &mut Command) -> Result<(), Failure> {
    let output = command.output().map_err(|error| failed("run quorate", error))?;
    if output.status.success() { Ok(()) } else { Err(failed(&format!("run {command:?}"), text(&output))) }
}

/// The standard output and standard error of a command.
pub(super) fn text(output: &Output) -> String {
    String::from_utf8_lossy(&[&*output.stdout, &*output.stderr].concat()).trim_end().to_owned()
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

/// Finds `count` loopback addresses with unused ports.
pub(super) fn free_addresses(count: usize) -> Result<Vec<SocketAddr>, Failure> {
    // Keep every listener open until all are bound, so that the ports are distinct.
    let listeners: io::Result<Vec<TcpListener>> =
        (0..count).map(|_| TcpListener::bind((Ipv4Addr::LOCALHOST, 0))).collect();
    let addresses = listeners.and_then(|listeners| listeners.iter().map(TcpListener::local_addr).collect());
    addresses.map_err(|error| failed("find a free port", error))
}

pub(super) fn find_on_path(program: &str) -> Option<PathBuf> {
    let path = std::env::var_os("PATH")?;
    let system = [PathBuf::from("/usr/sbin")];
    std::env::split_paths(&path).chain(system).map(|dir| dir.join(program)).find(|path| path.is_file())
}
