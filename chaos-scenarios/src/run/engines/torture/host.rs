//! A node of a third-party broker: its process, or the commands that control it.

use super::recipe::{self, Recipe, RecipePlaceholders};
use crate::run::engines::run_context::SharedRunContext;
use broker_core::codec::packet::Connect;
use broker_core::codec::{self, Packet};
use broker_core::ids::NodeId;
use broker_core::time::{Duration, Instant};
use quorate_common::text_file;
use quorate_node::mqtt_client::MqttClient;
use quorate_process::{ChildProcess, Signal, log_to};
use sim::history::{DownReason, EventKind, Version};
use std::fs::{self, File};
use std::io;
use std::net::{SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

/// How long to wait before restarting a node that ended by itself.
const RESTART_DELAY: Duration = Duration::from_millis(200);
/// How long to wait for a connection to a node that may be listening.
const PROBE_TIMEOUT: Duration = Duration::from_millis(20);
/// How long to wait for the CONNACK of a warm-up connection.
const CONNACK_TIMEOUT: Duration = Duration::from_secs(5);
/// The file in a node's folder that holds its output.
const OUTPUT: &str = "output.log";
/// The most output that an error quotes.
const SHOWN_BYTES_MAX: u64 = 64 << 10;

/// A node.
pub(super) struct BrokerHost {
    node: NodeId,
    /// The addresses for clients that speak 5.0 and for clients that speak 3.1.1, in this order.
    addresses: [SocketAddr; 2],
    start: String,
    kill: Option<String>,
    pause: Option<String>,
    resume: Option<String>,
    folder: PathBuf,
    process: Option<ChildProcess>,
    /// Whether the node was started and has not been killed since.
    should_run: bool,
    /// Whether the node must not be started again.
    is_retired: bool,
    start_at: Option<Instant>,
    pub(super) serves: bool,
    /// Whether the node has ever served clients, which shows that its start command works.
    has_served: bool,
    is_paused: bool,
    /// The first unexpected exit of the node.
    pub(super) finding: Option<String>,
}

impl BrokerHost {
    /// Creates the node's folder and its files.
    pub(super) fn new(recipe: &Recipe, placeholders: RecipePlaceholders<'_>) -> io::Result<Self> {
        fs::create_dir_all(placeholders.dir)?;
        for (name, content) in &recipe.files {
            fs::write(placeholders.dir.join(name), placeholders.fill(content))?;
        }
        let address = |version| {
            let address = placeholders.address(recipe, version).map_err(io::Error::other)?;
            // Connect to see whether the address is taken. Do not bind it: processes that are being
            // started meanwhile would inherit the socket for a moment.
            let is_taken = recipe.kill.is_none() && listens(&address);
            let message =
                format!("{address} is already in use: give each run addresses of its own with {{host}}");
            if is_taken { Err(io::Error::other(message)) } else { Ok(address) }
        };
        let fill = |command: &Option<String>| command.as_ref().map(|command| placeholders.fill(command));
        Ok(BrokerHost {
            node: NodeId(placeholders.node.into()),
            addresses: [address(Version::V5)?, address(Version::V311)?],
            start: placeholders.fill(&recipe.start),
            kill: fill(&recipe.kill),
            pause: fill(&recipe.pause),
            resume: fill(&recipe.resume),
            folder: placeholders.dir.to_owned(),
            process: None,
            should_run: false,
            is_retired: false,
            start_at: Some(Instant::ZERO),
            serves: false,
            has_served: false,
            is_paused: false,
            finding: None,
        })
    }

    /// The address for clients that speak `version`.
    pub(super) fn address(&self, version: Version) -> SocketAddr {
        self.addresses[usize::from(version == Version::V311)]
    }

    /// Whether the node accepts an MQTT 3.1.1 client with a clean session. Blocks until it answers.
    pub(super) fn accepts_client(&self) -> bool {
        let id = format!("warmup{}", self.node.0);
        let connect = Connect { keep_alive_s: 60, ..Connect::new(codec::Version::V3, id) };
        let stream = TcpStream::connect_timeout(&self.address(Version::V311), CONNACK_TIMEOUT);
        let exchange = stream.and_then(|stream| {
            stream.set_read_timeout(Some(CONNACK_TIMEOUT))?;
            let mut client = MqttClient::new(stream, connect.version);
            client.blocking_send(&[Packet::Connect(Box::new(connect))])?;
            client.blocking_receive()
        });
        matches!(exchange, Ok(Some(Packet::ConnAck(ack))) if !ack.reason.is_error() && !ack.session_present)
    }

    /// Schedules a start of the node at `at`, unless it is already started.
    pub(super) fn start_at(&mut self, at: Instant) {
        if !self.should_run && !self.is_retired {
            self.start_at = Some(at);
        }
    }

    /// Starts the node if that is due. Notices when the node serves and when it has ended by
    /// itself. Pauses or resumes the node as the scenario says.
    pub(super) fn tick(&mut self, run_context: &SharedRunContext) -> io::Result<()> {
        let now = run_context.now();
        if self.start_at.take_if(|at| *at <= now).is_some() && !self.should_run {
            self.should_run = true;
            match self.kill {
                Some(_) => run(&self.start, &self.folder)?,
                None => self.process = Some(serve(&self.start, &self.folder)?),
            }
        }
        let ended = match &mut self.process {
            Some(process) => process.try_wait()?,
            None => None,
        };
        if let Some(status) = ended {
            (self.process, self.should_run) = (None, false);
            let mut message = format!("node {} exited unexpectedly: {status}", self.node);
            if !std::mem::take(&mut self.serves) {
                message.push_str(", before it listened");
                if !self.has_served {
                    let output = text_file::read_prefix(&self.folder.join(OUTPUT), SHOWN_BYTES_MAX);
                    let output = String::from_utf8_lossy(output.as_deref().unwrap_or_default());
                    return Err(io::Error::other(format!("{message}; its output: {output}")));
                }
            }
            self.start_at = Some(now + RESTART_DELAY);
            run_context.node_down(self.node, DownReason::DiskFailed(message.clone()));
            self.finding.get_or_insert(message);
        }
        if self.should_run && !self.serves && self.addresses.iter().all(listens) {
            (self.serves, self.has_served) = (true, true);
            run_context.record(EventKind::NodeUp { node: self.node });
        }
        let is_paused = run_context.node_faults(self.node).paused;
        if self.should_run && is_paused != self.is_paused {
            self.is_paused = is_paused;
            let (command, signal) =
                if is_paused { (&self.pause, Signal::STOP) } else { (&self.resume, Signal::CONT) };
            match command {
                Some(command) => run(command, &self.folder)?,
                None => self.process.iter().try_for_each(|process| process.signal(signal))?,
            }
        }
        Ok(())
    }

    /// Kills the node.
    pub(super) fn kill(&mut self, run_context: &SharedRunContext) -> io::Result<()> {
        self.start_at = None;
        if !std::mem::take(&mut self.should_run) {
            return Ok(());
        }
        self.end()?;
        if std::mem::take(&mut self.serves) {
            run_context.node_down(self.node, DownReason::Killed);
        }
        Ok(())
    }

    /// Kills the node, and never restarts it.
    pub(super) fn retire(&mut self, run_context: &SharedRunContext) -> io::Result<()> {
        self.is_retired = true;
        self.kill(run_context)
    }

    fn end(&mut self) -> io::Result<()> {
        self.is_paused = false;
        if let Some(command) = &self.kill {
            return run(command, &self.folder);
        }
        self.process.take().map_or(Ok(()), |mut process| process.kill().map(drop))
    }
}

impl Drop for BrokerHost {
    fn drop(&mut self) {
        // However the run ends, no process may be left. Errors are ignored, because a node that is
        // already gone cannot be ended.
        let _ = self.end();
    }
}

fn listens(address: &SocketAddr) -> bool {
    TcpStream::connect_timeout(address, PROBE_TIMEOUT).is_ok()
}

/// Starts a command that keeps running.
fn serve(command: &str, folder: &Path) -> io::Result<ChildProcess> {
    ChildProcess::spawn_group(&mut shell(&format!("exec {command}"), folder)?)
}

/// Runs a command to its end.
fn run(command: &str, folder: &Path) -> io::Result<()> {
    let status = shell(command, folder)?.status()?;
    match status.success() {
        true => Ok(()),
        false => Err(io::Error::other(format!("`{command}` failed: {status}"))),
    }
}

fn shell(command: &str, folder: &Path) -> io::Result<Command> {
    let log = File::options().create(true).append(true).open(folder.join(OUTPUT))?;
    let mut shell = recipe::shell(command);
    log_to(shell.current_dir(folder).stdin(Stdio::null()), log)?;
    Ok(shell)
}
