//! The brokers under test. Each runs as a separate process in its own temporary directory.

use super::failed;
use quorate_common::error::Failure;
use quorate_loadgen::Endpoint;
use quorate_process::{Process, Signal, log_to};
use std::fs;
use std::io;
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

/// Timeout for a broker to start accepting connections.
const START_TIMEOUT: Duration = Duration::from_secs(120);
const LOG_FILE: &str = "log";
/// The logging options of a node that logs only errors.
pub(super) const LOG_ERRORS: &str = "{ level = \"error\" }";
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

    /// Starts the broker and waits until it accepts connections.
    pub(super) fn start(self) -> Result<BrokerProcess, Failure> {
        let program =
            self.program().ok_or_else(|| failed(&format!("start {}", self.name()), "it is not installed"))?;
        let dir = temp_dir()?;
        let address = free_addresses(1)?[0];
        let mut endpoint = Endpoint::from(address);
        if self == BrokerKind::QuorateTls {
            let certs = dir.path().join("certs");
            let names = ["broker,127.0.0.1"];
            let status =
                Command::new(&program).arg("certs").arg(&certs).args(names).stdout(Stdio::null()).status();
            if !status.map_err(|error| failed("create certificates", error))?.success() {
                return Err(failed("create certificates", "`quorate certs` failed"));
            }
            endpoint = Endpoint::encrypted(address, &certs.join("ca.crt"))?;
        }
        let mut command = Command::new(program);
        self.configure(&mut command, dir.path(), address)?;
        let mut broker = BrokerProcess::spawn(self.name(), command, endpoint, dir)?;
        broker.wait_until_listening()?;
        Ok(broker)
    }

    /// Configures all brokers alike: anonymous clients, no logging, and limits that drop no message.
    fn configure(self, command: &mut Command, dir: &Path, address: SocketAddr) -> Result<(), Failure> {
        let port = address.port();
        let (name, text) = match self {
            BrokerKind::QuorateAsync | BrokerKind::QuorateSync | BrokerKind::QuorateTls => {
                let durability = if self == BrokerKind::QuorateSync { "sync" } else { "async" };
                let data = dir.join("data");
                let (plain, tls) = match self {
                    BrokerKind::QuorateTls => {
                        let certs = dir.join("certs");
                        let (certificate, key) = (certs.join("broker.crt"), certs.join("broker.key"));
                        let listen = format!("listen = [\"{address}\"]");
                        (
                            String::new(),
                            format!("[tls]\n{listen}\ncertificate = {certificate:?}\nkey = {key:?}\n"),
                        )
                    }
                    _ => (format!("\"{address}\""), String::new()),
                };
                let text = format!(
                    "listen = [{plain}]\ndata = {data:?}\ndurability = \"{durability}\"\n[log]\nlevel = \"error\"\n{tls}"
                );
                ("quorate.toml", text)
            }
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
        let file = dir.join(name);
        fs::write(&file, text).map_err(|error| failed("write a configuration file", error))?;
        match self {
            BrokerKind::QuorateAsync | BrokerKind::QuorateSync | BrokerKind::QuorateTls => {
                command.args(["serve", "--config"]).arg(file)
            }
            BrokerKind::Mosquitto | BrokerKind::Rumqttd | BrokerKind::FlashMq => command.arg("-c").arg(file),
        };
        Ok(())
    }
}

/// A broker process, which is killed on drop.
pub(super) struct BrokerProcess {
    name: &'static str,
    command: Command,
    /// Declared before `dir`, so that the process is killed before its files are removed.
    child: Process,
    endpoint: Endpoint,
    dir: tempfile::TempDir,
}

impl BrokerProcess {
    /// Starts a Quorate node that serves clients at `address` and logs only errors. `options` is
    /// appended to its configuration file.
    pub(super) fn node(
        name: &'static str,
        address: SocketAddr,
        options: &str,
        dir: tempfile::TempDir,
    ) -> Result<Self, Failure> {
        BrokerProcess::node_with_log(name, address, LOG_ERRORS, options, dir)
    }

    /// Like [`Self::node`], with the inline TOML table `log` as the logging options.
    pub(super) fn node_with_log(
        name: &'static str,
        address: SocketAddr,
        log: &str,
        options: &str,
        dir: tempfile::TempDir,
    ) -> Result<Self, Failure> {
        BrokerProcess::node_of(&quorate()?, name, address, log, options, dir)
    }

    /// Like [`Self::node_with_log`], with the executable `program`.
    pub(super) fn node_of(
        program: &Path,
        name: &'static str,
        address: SocketAddr,
        log: &str,
        options: &str,
        dir: tempfile::TempDir,
    ) -> Result<Self, Failure> {
        let (file, data) = (dir.path().join("quorate.toml"), dir.path().join("data"));
        let text = format!("listen = [\"{address}\"]\ndata = {data:?}\nlog = {log}\n{options}");
        fs::write(&file, text).map_err(|error| failed("write a configuration file", error))?;
        let mut command = Command::new(program);
        command.args(["serve", "--config"]).arg(file);
        BrokerProcess::spawn(name, command, Endpoint::from(address), dir)
    }

    /// Spawns a broker process that keeps its files in `dir`.
    pub(super) fn spawn(
        name: &'static str,
        mut command: Command,
        endpoint: Endpoint,
        dir: tempfile::TempDir,
    ) -> Result<Self, Failure> {
        let child = spawn_logged(name, &mut command, dir.path())?;
        Ok(BrokerProcess { name, command, child, endpoint, dir })
    }

    /// Kills the process, and keeps its files.
    pub(super) fn kill(&mut self) {
        // A parent may always signal and reap its own child.
        let _ = self.child.kill();
    }

    /// Sends `signal` to the process. Fails if it has exited.
    pub(super) fn signal(&mut self, signal: Signal) -> Result<(), Failure> {
        self.check_running()?;
        self.child.signal(signal).map_err(|error| failed(&format!("send a signal to {}", self.name), error))
    }

    /// The exit status, or `None` while the process runs.
    pub(super) fn exit_status(&mut self) -> Result<Option<ExitStatus>, Failure> {
        self.child.try_wait().map_err(|error| failed("read the broker's exit status", error))
    }

    /// Restarts a stopped broker on the same data directory. Its output goes to a new, empty log file.
    pub(super) fn restart(&mut self) -> Result<(), Failure> {
        self.child = spawn_logged(self.name, &mut self.command, self.dir.path())?;
        Ok(())
    }

    pub(super) fn pid(&self) -> u32 {
        self.child.pid()
    }

    /// The configuration file of a Quorate node.
    pub(super) fn config_file(&self) -> PathBuf {
        self.dir.path().join("quorate.toml")
    }

    /// The data directory of a Quorate node.
    pub(super) fn data_dir(&self) -> PathBuf {
        self.dir.path().join("data")
    }

    /// The broker's standard output and standard error since it was last started.
    pub(super) fn log(&self) -> io::Result<String> {
        fs::read_to_string(self.dir.path().join(LOG_FILE))
    }

    /// The broker's client endpoint.
    pub(super) fn endpoint(&self) -> &Endpoint {
        &self.endpoint
    }

    /// Fails with the broker's log if its process has exited.
    pub(super) fn check_running(&mut self) -> Result<(), Failure> {
        if let Some(status) = self.exit_status()? {
            let log = self.log().unwrap_or_else(|error| format!("cannot read its log: {error}"));
            let action = format!("run {}", self.name);
            return Err(failed(&action, format!("the process exited ({status}): {}", log.trim_end())));
        }
        Ok(())
    }

    pub(super) fn wait_until_listening(&mut self) -> Result<(), Failure> {
        let (started, action) = (Instant::now(), format!("start {}", self.name));
        while TcpStream::connect(self.endpoint.address()).is_err() {
            self.check_running()?;
            if started.elapsed() > START_TIMEOUT {
                return Err(failed(&action, "timed out waiting for its listener"));
            }
            std::thread::sleep(Duration::from_millis(10));
        }
        Ok(())
    }
}

/// Spawns `command` with its output redirected to a new log file in `dir`. Its standard input is a pipe
/// that closes when this process ends, for `quorate serve --until-stdin-ends`.
fn spawn_logged(name: &str, command: &mut Command, dir: &Path) -> Result<Process, Failure> {
    let log = fs::File::create(dir.join(LOG_FILE)).and_then(|file| log_to(command, file));
    log.map_err(|error| failed("create a log file", error))?;
    let child = Process::spawn(command.stdin(Stdio::piped()));
    child.map_err(|error| failed(&format!("start {name}"), error))
}

/// The largest value that `read` returns for the PID of any of `brokers`.
pub(super) fn largest(
    brokers: &[BrokerProcess],
    read: fn(u32) -> Result<u64, Failure>,
) -> Result<u64, Failure> {
    brokers.iter().try_fold(0, |max, broker| Ok(read(broker.pid())?.max(max)))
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

/// The `[cluster]` TOML table for the member that listens on `members[index]`.
pub(super) fn cluster_table(members: &[SocketAddr], index: usize) -> String {
    let member = |(node, address)| format!("{{ node = {node}, address = \"{address}\" }}");
    let list = (1..).zip(members).map(member).collect::<Vec<_>>().join(", ");
    let (node, listen) = (index + 1, members[index]);
    format!("[cluster]\nname = \"bench\"\nnode = {node}\nlisten = \"{listen}\"\nmembers = [{list}]\n")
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
