//! The broker processes of a measurement. Each has its own loopback address and directory.

use crate::error::{Error, Result};
use crate::files;
use crate::process::{self, CommandExt};
use quorate_process::{Cluster, Node};
use std::io::{self, PipeReader, PipeWriter};
use std::net::SocketAddr;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;
use std::{env, fmt, fs};
use tempfile::TempDir;

pub(super) const STANDALONE: &str = "127.0.61.1";
pub(super) const CLUSTER: [&str; 3] = ["127.0.62.1", "127.0.62.2", "127.0.62.3"];
const RMQTT: [&str; 3] = ["127.0.63.1", "127.0.63.2", "127.0.63.3"];
const MOSQUITTO: &str = "127.0.64.1";
const BASELINE: &str = "127.0.65.1";
const MQTT_PORT: u16 = 21883;
const PEER_PORT: u16 = 27883;
const PROBE_INTERVAL: Duration = Duration::from_millis(200);

/// A cleanup script that waits until its standard input is closed, then removes the directory `$0` and kills
/// its process group, which contains the brokers. It works even if a signal ends xtask.
const JANITOR_SCRIPT: &str = r#"read -r _; rm -rf "$0"; kill -KILL 0"#;

/// The running brokers. Dropping this kills them and removes their files.
pub(super) struct Testbed {
    /// The workload that checks whether a broker is ready.
    pub(super) probe_workload: &'static str,
    quorate: PathBuf,
    dir: PathBuf,
    /// The name of each broker is its IP address.
    brokers: Cluster,
    /// The arguments of `quorate bench` that select all started brokers.
    bench_targets: Vec<String>,
    /// The cleanup process, which runs [`JANITOR_SCRIPT`]. It leads a process group that contains only itself
    /// and the brokers.
    janitor: Child,
    janitor_input: Option<PipeWriter>,
    /// The standard input of the brokers, which ends only with the cleanup process.
    janitor_output: PipeReader,
}

/// The MQTT addresses of the brokers on `hosts`.
pub(super) fn addresses(hosts: &[&str]) -> Vec<String> {
    hosts.iter().map(|host| format!("{host}:{MQTT_PORT}")).collect()
}

impl Testbed {
    pub(super) fn new(quorate: PathBuf) -> Result<Self> {
        // The cleanup process removes the directory.
        let dir = TempDir::with_prefix("quorate-measure-").map_err(Error::file(env::temp_dir()))?.keep();
        let spawn_error = |source| Error::Spawn { command: "sh".to_owned(), source };
        let (reader, writer) = io::pipe().map_err(spawn_error)?;
        let (janitor_output, stdout) = io::pipe().map_err(spawn_error)?;
        let mut janitor = Command::new("sh");
        janitor.args(["-c", JANITOR_SCRIPT]).arg(&dir).stdin(reader).stdout(stdout).process_group(0);
        Ok(Testbed {
            probe_workload: "pairs",
            brokers: Cluster::new(&quorate, &dir).map_err(failure)?,
            quorate,
            dir,
            bench_targets: Vec::new(),
            janitor: janitor.spawn().map_err(spawn_error)?,
            janitor_input: Some(writer),
            janitor_output,
        })
    }

    /// Starts a standalone Quorate node, whose results are the first column of every comparison table.
    pub(super) fn start_standalone(&mut self) -> Result<()> {
        self.add_quorate(&[STANDALONE], "error")?;
        self.add_target(None, &[STANDALONE])
    }

    pub(super) fn start_cluster(&mut self, log_level: &str) -> Result<()> {
        self.add_quorate(&CLUSTER, log_level)?;
        self.add_target(Some("three"), &CLUSTER)
    }

    /// Starts a three-node RMQTT cluster, if RMQTT is installed, with its Raft plugin and no session
    /// database.
    pub(super) fn start_rmqtt_if_installed(&mut self) -> Result<()> {
        let Some(program) = find_or_skip("rmqttd") else { return Ok(()) };
        let peers =
            |port| (1..).zip(RMQTT).map(|(node, host)| format!("{node}@{host}:{port}")).collect::<Vec<_>>();
        let raft = format!(
            "node_grpc_addrs = {:?}\nraft_peer_addrs = {:?}\nleader_id = 1\nraft.grpc_reuseaddr = true\n",
            peers(25363),
            peers(26003)
        );
        files::write(self.dir.join("rmqtt-cluster-raft.toml"), raft)?;
        for (node, host) in (1..).zip(RMQTT) {
            let config = format!(
                r#"node = {{ id = {node}, busy.check_enable = false }}
rpc.server_addr = "{host}:25363"
log = {{ to = "console", level = "error" }}
plugins.dir = {:?}
plugins.default_startups = ["rmqtt-cluster-raft"]
plugins.disabled_default_startups = ["rmqtt-http-api", "rmqtt-acl", "rmqtt-counter"]
[listener.tcp.external]
addr = "{host}:{MQTT_PORT}"
allow_anonymous = true
max_mqueue_len = 100000
max_inflight = 1000
"#,
                self.dir
            );
            self.add_program(host, &program, &["--config", "broker.toml"], &config)?;
        }
        self.add_target(Some("rmqtt"), &RMQTT)
    }

    pub(super) fn start_mosquitto_if_installed(&mut self) -> Result<()> {
        let Some(program) = find_or_skip("mosquitto") else { return Ok(()) };
        let config = format!(
            "listener {MQTT_PORT} {MOSQUITTO}\nallow_anonymous true\nlog_type none\nset_tcp_nodelay true\n"
        );
        self.add_program(MOSQUITTO, &program, &["-c", "broker.toml"], &config)?;
        self.add_target(Some("mosquitto"), &[MOSQUITTO])
    }

    /// Starts the example `bare`, a tokio server that answers CONNECT without parsing it.
    pub(super) fn start_baseline(&mut self, program: &Path) -> Result<()> {
        self.add_program(BASELINE, program, &[&format!("{BASELINE}:{MQTT_PORT}")], "")?;
        self.add_target(Some("tokio"), &[BASELINE])
    }

    /// Runs `quorate bench` with `options` against all started brokers, and prints the results.
    pub(super) fn compare(&self, options: &str) -> Result<()> {
        self.bench(&self.bench_targets, options)?.run()?;
        println!();
        Ok(())
    }

    /// The command `quorate bench` for `targets`, with the space-separated `options`.
    pub(super) fn bench(&self, targets: &[String], options: &str) -> Result<BenchCommand> {
        let mut command = Command::new(&self.quorate);
        command.arg("bench").args(targets).args(options.split_whitespace());
        // The cleanup process kills the brokers when its input pipe closes. Give the benchmark a handle to
        // that pipe, so that it can finish and print its results after Ctrl-C has ended xtask.
        let input = self.janitor_input.as_ref().expect("the pipe is closed only on drop").try_clone();
        command.stdin(input.map_err(|source| Error::Spawn { command: "quorate bench".to_owned(), source })?);
        Ok(BenchCommand(command))
    }

    /// Waits until a trial `quorate bench` run against all brokers on `hosts` succeeds.
    pub(super) fn wait_until_serving(&mut self, hosts: &[&str]) -> Result<()> {
        let options = format!("--workload {} --rate 100 --seconds 1 --warm-up 0", self.probe_workload);
        let BenchCommand(mut bench) = self.bench(&addresses(hosts), &options)?;
        let probe = |_: &mut Cluster| {
            bench
                .capture()
                .and_then(|run| if run.status.success() { Ok(()) } else { Err(run.into_error()) })
                .map_err(|error| io::Error::other(error.to_string()))
        };
        let served = self.brokers.wait_until(PROBE_INTERVAL, probe);
        served.map_err(|error| failure(format!("{error}\nIs another measurement running?")))
    }

    /// The resident memory of the broker on `host`, in KiB.
    pub(super) fn resident_kib(&self, host: &str) -> Result<i64> {
        let path = format!("/proc/{}/status", self.pid(host));
        let status = files::read(&path)?;
        let kib = status
            .lines()
            .find_map(|line| line.strip_prefix("VmRSS:")?.split_whitespace().next()?.parse().ok());
        kib.ok_or_else(|| Error::format(path, "no VmRSS line"))
    }

    /// The logs of all brokers, concatenated.
    pub(super) fn logs(&self) -> Result<String> {
        self.brokers.logs().map_err(failure)
    }

    /// Starts the newest brokers, which are on `hosts`, and waits until they are ready. They become one target
    /// of `quorate bench`, which is one column in its results.
    fn add_target(&mut self, name: Option<&str>, hosts: &[&str]) -> Result<()> {
        for (node, host) in self.brokers.iter_mut().filter(|node| node.pid().is_none()).zip(hosts) {
            node.name = (*host).to_owned();
            node.command.stdin(self.janitor_output.try_clone().map_err(failure)?);
            node.command.process_group(self.janitor.id().cast_signed());
            node.start().map_err(failure)?;
        }
        self.wait_until_serving(hosts)?;
        match name {
            None => self.bench_targets.extend(addresses(hosts)),
            Some(name) => self.bench_targets.push(format!("--beside={name}={}", addresses(hosts).join(","))),
        }
        let prefix = name.map(|name| format!("{name}=")).unwrap_or_default();
        for host in hosts {
            self.bench_targets.push(format!("--process={prefix}{}", self.pid(host)));
        }
        Ok(())
    }

    fn pid(&self, host: &str) -> u32 {
        self.brokers
            .iter()
            .find(|node| node.name == host)
            .and_then(Node::pid)
            .expect("the broker was started")
    }

    fn add_quorate(&mut self, hosts: &[&str], log_level: &str) -> Result<()> {
        let ips = hosts.iter().map(|host| host.parse().expect("the host is an IP address"));
        let addresses =
            Vec::from_iter(ips.map(|ip| [MQTT_PORT, PEER_PORT].map(|port| SocketAddr::new(ip, port))));
        self.brokers
            .add_founders("measure", &addresses, &format!("log.level = '{log_level}'"))
            .map_err(failure)
    }

    /// Adds `program`, with a directory in which `config` is stored as `broker.toml`.
    fn add_program(&mut self, host: &str, program: &Path, args: &[&str], config: &str) -> Result<()> {
        let set_up = |dir: &Path| {
            let mut command = Command::new(program);
            command.args(args).current_dir(dir);
            fs::write(dir.join("broker.toml"), config).map(|()| command)
        };
        self.brokers.add_program(host, set_up).map_err(failure)
    }
}

fn failure(error: impl fmt::Display) -> Error {
    Error::Check(error.to_string())
}

impl Drop for Testbed {
    fn drop(&mut self) {
        // Kill the brokers before the cleanup process removes their files.
        if let Err(error) = self.brokers.kill_all() {
            eprintln!("{error}");
        }
        self.janitor_input = None;
        // An error means that the process has already exited.
        let _ = self.janitor.wait();
    }
}

/// A prepared `quorate bench` command. Both ways to run it fail unless the exit status is 0.
pub(super) struct BenchCommand(Command);

impl BenchCommand {
    /// Runs the benchmark, and prints its results.
    pub(super) fn run(mut self) -> Result<()> {
        self.0.stdout(Stdio::inherit()).read().map(drop)
    }

    /// Runs the benchmark, and discards its results.
    pub(super) fn run_quietly(mut self) -> Result<()> {
        self.0.read().map(drop)
    }
}

/// Looks for `program` on the `PATH` and in `/usr/sbin`, and reports it as skipped if it is missing.
fn find_or_skip(program: &str) -> Option<PathBuf> {
    let candidates = [PathBuf::from(program), Path::new("/usr/sbin").join(program)];
    let found = candidates.into_iter().find(|path| process::is_installed(path));
    if found.is_none() {
        println!("SKIPPED: {program} is not installed");
    }
    found
}
