//! The brokers under test. Each runs as a separate process in its own temporary directory.

use crate::failed;
use real_runtime::Failure;
use real_runtime::internal::loadgen::Endpoint;
use std::fs;
use std::io;
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

/// Timeout for a broker to start accepting connections.
const START_MAX: Duration = Duration::from_secs(30);

/// A broker and configuration to benchmark.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Subject {
    QuorateAsync,
    QuorateSync,
    QuorateTls,
    Mosquitto,
    Rumqttd,
}

impl Subject {
    pub(crate) const ALL: [Subject; 5] = [
        Subject::QuorateAsync,
        Subject::QuorateSync,
        Subject::QuorateTls,
        Subject::Mosquitto,
        Subject::Rumqttd,
    ];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Subject::QuorateAsync => "quorate async",
            Subject::QuorateSync => "quorate sync",
            Subject::QuorateTls => "quorate async, TLS",
            Subject::Mosquitto => "mosquitto",
            Subject::Rumqttd => "rumqttd",
        }
    }

    /// The path of the broker's executable, if it is installed.
    pub(crate) fn program(self) -> Option<PathBuf> {
        match self {
            Subject::QuorateAsync | Subject::QuorateSync | Subject::QuorateTls => quorate().ok(),
            Subject::Mosquitto => find("mosquitto"),
            Subject::Rumqttd => find("rumqttd"),
        }
    }

    /// Starts the broker and waits until it accepts connections.
    pub(crate) fn start(self) -> Result<Running, Failure> {
        let program = self.program().ok_or_else(|| failed("start", self.name()))?;
        let folder = new_folder()?;
        let address = free_addresses(1)?[0];
        let mut door = Endpoint::from(address);
        if self == Subject::QuorateTls {
            let certs = folder.path().join("certs");
            let names = ["broker,127.0.0.1"];
            let made =
                Command::new(&program).arg("certs").arg(&certs).args(names).stdout(Stdio::null()).status();
            if !made.map_err(|error| failed("make certificates", error))?.success() {
                return Err(failed("make certificates", "`quorate certs` failed"));
            }
            door = Endpoint::encrypted(address, &certs.join("ca.crt"))?;
        }
        let mut command = Command::new(program);
        self.configure(&mut command, folder.path(), address)?;
        let mut running = Running::begin(self.name(), command, door, folder)?;
        running.wait_until_listening()?;
        Ok(running)
    }

    /// Configures all brokers alike: anonymous clients, no logging, and the same number of messages
    /// in flight.
    fn configure(self, command: &mut Command, folder: &Path, address: SocketAddr) -> Result<(), Failure> {
        let port = address.port();
        let (name, text) = match self {
            Subject::QuorateAsync | Subject::QuorateSync | Subject::QuorateTls => {
                let durability = if self == Subject::QuorateSync { "sync" } else { "async" };
                let data = folder.join("data");
                let (plain, tls) = match self {
                    Subject::QuorateTls => {
                        let certs = folder.join("certs");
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
            Subject::Mosquitto => (
                "mosquitto.conf",
                format!(
                    "listener {port} 127.0.0.1\nallow_anonymous true\nlog_type none\nmax_inflight_messages 256\n\
                     max_queued_messages 100000\nset_tcp_nodelay true\nuser root\n"
                ),
            ),
            Subject::Rumqttd => (
                "rumqttd.toml",
                format!(
                    "id = 0\n[router]\nid = 0\nmax_connections = 10010\nmax_outgoing_packet_count = 200\n\
                     max_segment_size = 104857600\nmax_segment_count = 10\n[v4.1]\nname = \"v4-1\"\n\
                     listen = \"{address}\"\nnext_connection_delay_ms = 1\n[v4.1.connections]\n\
                     connection_timeout_ms = 60000\nmax_payload_size = 20480\nmax_inflight_count = 256\n"
                ),
            ),
        };
        let file = folder.join(name);
        fs::write(&file, text).map_err(|error| failed("write a configuration", error))?;
        match self {
            Subject::QuorateAsync | Subject::QuorateSync | Subject::QuorateTls => {
                command.args(["serve", "--config"]).arg(file)
            }
            Subject::Mosquitto | Subject::Rumqttd => command.arg("-c").arg(file),
        };
        Ok(())
    }
}

/// A broker process, which is killed on drop.
pub(crate) struct Running {
    name: &'static str,
    child: Child,
    door: Endpoint,
    folder: tempfile::TempDir,
}

impl Running {
    /// Starts a Quorate node that serves clients at `address` and logs only errors. `options` is
    /// appended to its configuration file.
    pub(crate) fn node(
        name: &'static str,
        address: SocketAddr,
        options: &str,
        folder: tempfile::TempDir,
    ) -> Result<Self, Failure> {
        let (file, data) = (folder.path().join("quorate.toml"), folder.path().join("data"));
        let text = format!("listen = [\"{address}\"]\ndata = {data:?}\nlog.level = \"error\"\n{options}");
        fs::write(&file, text).map_err(|error| failed("write a configuration", error))?;
        let mut command = Command::new(quorate()?);
        command.args(["serve", "--config"]).arg(file);
        Running::begin(name, command, Endpoint::from(address), folder)
    }

    /// Spawns a broker process that keeps its files in `folder`.
    fn begin(
        name: &'static str,
        mut command: Command,
        door: Endpoint,
        folder: tempfile::TempDir,
    ) -> Result<Self, Failure> {
        let child = command
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .map_err(|error| failed(&format!("start {name}"), error))?;
        Ok(Running { name, child, door, folder })
    }

    pub(crate) fn process(&self) -> u32 {
        self.child.id()
    }

    /// The directory that holds the broker's configuration and data.
    pub(crate) fn folder(&self) -> &Path {
        self.folder.path()
    }

    /// The broker's client endpoint.
    pub(crate) fn door(&self) -> &Endpoint {
        &self.door
    }

    pub(crate) fn wait_until_listening(&mut self) -> Result<(), Failure> {
        let (begun, doing) = (Instant::now(), format!("start {}", self.name));
        while TcpStream::connect(self.door.address()).is_err() {
            let ended = self.child.try_wait().map_err(|error| failed("ask for a process", error))?;
            if let Some(status) = ended {
                return Err(failed(&doing, format!("it ended with {status}")));
            }
            if begun.elapsed() > START_MAX {
                return Err(failed(&doing, "it does not listen"));
            }
            std::thread::sleep(Duration::from_millis(10));
        }
        Ok(())
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        // The process may have exited already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// The path of the `quorate` executable, which must be next to this one.
pub(crate) fn quorate() -> Result<PathBuf, Failure> {
    let ours = std::env::current_exe().map_err(|error| failed("find quorate", error))?;
    let program = Some(ours.with_file_name("quorate")).filter(|path| path.is_file());
    program.ok_or_else(|| failed("find quorate", "build it first: cargo build --release"))
}

/// The `[cluster]` TOML table for the member that listens on `members[index]`.
pub(crate) fn cluster_table(members: &[SocketAddr], index: usize) -> String {
    let member = |(node, address)| format!("{{ node = {node}, address = \"{address}\" }}");
    let list = (1..).zip(members).map(member).collect::<Vec<_>>().join(", ");
    let (node, listen) = (index + 1, members[index]);
    format!("[cluster]\nname = \"bench\"\nnode = {node}\nlisten = \"{listen}\"\nmembers = [{list}]\n")
}

/// Creates a temporary directory that is removed on drop.
pub(crate) fn new_folder() -> Result<tempfile::TempDir, Failure> {
    tempfile::tempdir().map_err(|error| failed("make a temporary folder", error))
}

/// Finds `count` loopback addresses with unused ports.
pub(crate) fn free_addresses(count: usize) -> Result<Vec<SocketAddr>, Failure> {
    // Keep every listener open until all are bound, so that the ports are distinct.
    let held: io::Result<Vec<TcpListener>> =
        (0..count).map(|_| TcpListener::bind((Ipv4Addr::LOCALHOST, 0))).collect();
    let addresses = held.and_then(|held| held.iter().map(TcpListener::local_addr).collect());
    addresses.map_err(|error| failed("find a port", error))
}

fn find(program: &str) -> Option<PathBuf> {
    let path = std::env::var_os("PATH")?;
    let system = [PathBuf::from("/usr/sbin")];
    std::env::split_paths(&path).chain(system).map(|folder| folder.join(program)).find(|path| path.is_file())
}
