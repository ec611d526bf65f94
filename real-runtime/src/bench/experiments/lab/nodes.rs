//! The three nodes of the lab, and the single node of its second site. They run the output of
//! `quorate prepare`, to which the full workload adds queued QoS 0 and the bridge.

use super::accounts::{Accounts, RULES};
use super::hung_disk::HungDisk;
use super::roster::{Client, NODES, REMOTE_NODE, Workload};
use crate::experiments::brokers::{BrokerProcess, quorate, temp_dir};
use crate::experiments::failed;
use crate::experiments::prepared::{CLIENT_PORT, configure, free_hosts, prepare, text};
use quorate_common::error::Failure;
use quorate_loadgen::Endpoint;
use quorate_process::{Signal, StatusLine};
use std::fs;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::time::{Duration, Instant};
use tempfile::TempDir;
use tokio::time::sleep;

/// The index of the node whose disk can hang.
pub(super) const HUNG_NODE: usize = 1;
const NAMES: [&str; NODES + 1] = ["node 1", "node 2", "node 3", "node 4 (the second site)"];
/// The directory for the second site's output of `quorate prepare`.
const REMOTE_DIR: &str = "remote";
const QUEUE_QOS0: &str = "\n[messages]\nqueue_qos0 = [\"lab/#\"]\n";
/// Timeout for a node to start, to stop, or to report a change of its disk.
const TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The interval between runs of a command such as `quorate health`.
const PROBE_INTERVAL: Duration = Duration::from_millis(500);

/// On drop, the processes are killed, and then their files are removed.
pub(super) struct Nodes {
    brokers: Vec<BrokerProcess>,
    /// The output of each node's earlier processes.
    earlier_logs: [String; NODES + 1],
    pub(super) disk: HungDisk,
    dir: TempDir,
}

impl Nodes {
    /// Prepares the sites that `workload` needs, and spawns their nodes.
    pub(super) fn start(workload: Workload, accounts: &Accounts) -> Result<Self, Failure> {
        let (dir, hosts) = (temp_dir()?, free_hosts::<{ NODES + 1 }>()?);
        let bridge_password = &*accounts.passwords[&Client::Bridge];
        let files =
            [("passwords", &*accounts.file), ("rules.toml", RULES), ("bridge-password", bridge_password)];
        for (name, text) in files {
            fs::write(dir.path().join(name), text)
                .map_err(|error| failed(&format!("write {name}"), error))?;
        }
        prepare(dir.path(), &[".", "--acl", "rules.toml"], &hosts[..NODES])?;
        let disk = HungDisk::build(dir.path())?;
        let mut nodes = Nodes { brokers: Vec::new(), earlier_logs: Default::default(), disk, dir };
        if workload == Workload::Full {
            let arguments = [REMOTE_DIR, "--architecture", "centralized", "--acl", "rules.toml"];
            prepare(nodes.dir.path(), &arguments, &hosts[NODES..])?;
            configure(&nodes.dir_of(REMOTE_NODE), QUEUE_QOS0)?;
            let options = format!("{QUEUE_QOS0}{}", bridge_table(nodes.dir.path(), hosts[REMOTE_NODE]));
            (0..NODES).try_for_each(|node| configure(&nodes.dir_of(node), &options))?;
        }
        for (node, host) in
            hosts.into_iter().enumerate().take(NODES + usize::from(workload == Workload::Full))
        {
            let mut command = nodes.command(node, &["serve", "--until-stdin-ends"])?;
            if node == HUNG_NODE {
                nodes.disk.attach(&mut command);
            }
            let endpoint =
                Endpoint::encrypted((host, CLIENT_PORT).into(), &nodes.dir_of(node).join("ca.crt"))?;
            nodes.brokers.push(BrokerProcess::spawn(NAMES[node], command, endpoint, temp_dir()?)?);
        }
        Ok(nodes)
    }

    pub(super) fn endpoints(&self) -> Vec<Endpoint> {
        self.brokers.iter().map(|broker| broker.endpoint().clone()).collect()
    }

    /// The processes of the cluster.
    pub(super) fn pids(&self) -> Vec<u32> {
        self.brokers[..NODES].iter().map(BrokerProcess::pid).collect()
    }

    /// Fails if the process of a node has exited.
    pub(super) fn check_running(&mut self) -> Result<(), Failure> {
        self.brokers.iter_mut().try_for_each(BrokerProcess::check_running)
    }

    pub(super) fn kill(&mut self, node: usize) {
        self.brokers[node].kill();
    }

    pub(super) fn signal(&mut self, node: usize, signal: Signal) -> Result<(), Failure> {
        self.brokers[node].signal(signal)
    }

    /// Waits until a terminated node has exited with status 0.
    pub(super) async fn wait_until_stopped(&mut self, node: usize) -> Result<(), Failure> {
        let (action, started) = (format!("stop {}", NAMES[node]), Instant::now());
        while started.elapsed() < TIMEOUT {
            match self.brokers[node].exit_status()? {
                Some(status) if status.success() => return Ok(()),
                Some(status) => return Err(failed(&action, status)),
                None => sleep(POLL_INTERVAL).await,
            }
        }
        Err(failed(&action, format!("it still runs after {TIMEOUT:?}")))
    }

    /// Starts stopped nodes again, and waits until they are ready.
    pub(super) async fn restart(&mut self, nodes: &[usize]) -> Result<(), Failure> {
        for &node in nodes {
            let log = self.log(node)?;
            self.earlier_logs[node] += &log;
            self.brokers[node].restart()?;
        }
        for &node in nodes {
            self.wait_until_ready(node).await?;
        }
        Ok(())
    }

    /// Waits until the node prints `cluster ready`.
    pub(super) async fn wait_until_ready(&mut self, node: usize) -> Result<(), Failure> {
        let started = Instant::now();
        while !self.log(node)?.lines().any(|line| StatusLine::parse(line) == StatusLine::ClusterReady) {
            self.check_running()?;
            if started.elapsed() > TIMEOUT {
                return Err(Failure::run(format!("{} is not ready after {TIMEOUT:?}", NAMES[node])));
            }
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Waits until the output of `quorate health` for the node is `expected`.
    pub(super) async fn wait_for_health(&self, node: usize, expected: Health) -> Result<(), Failure> {
        let (goal, is_expected): (_, fn(&Output) -> bool) = match expected {
            Health::Ready => ("become ready", |output| output.status.success()),
            Health::DiskStalled => {
                ("report its disk", |output| !output.status.success() && text(output).contains("disk"))
            }
        };
        self.poll(node, &["health"], goal, |output| is_expected(output).then_some(())).await
    }

    /// Runs a subcommand for `node` until it succeeds.
    pub(super) async fn succeed(&self, node: usize, arguments: &[&str]) -> Result<(), Failure> {
        self.poll(node, arguments, "accept a command", |output| output.status.success().then_some(())).await
    }

    /// Runs a subcommand for `node` until `accept` returns a value. After a timeout, the error says that the
    /// node does not reach `goal`.
    pub(super) async fn poll<T>(
        &self,
        node: usize,
        arguments: &[&str],
        goal: &str,
        accept: impl Fn(&Output) -> Option<T>,
    ) -> Result<T, Failure> {
        let started = Instant::now();
        loop {
            let mut command = tokio::process::Command::from(self.command(node, arguments)?);
            let output = command.kill_on_drop(true).output().await;
            let output = output.map_err(|error| failed("run quorate", error))?;
            if let Some(value) = accept(&output) {
                return Ok(value);
            }
            if started.elapsed() > TIMEOUT {
                let (name, command, text) = (NAMES[node], arguments.join(" "), text(&output));
                return Err(Failure::run(format!(
                    "{name} does not {goal}; `quorate {command}` prints: {text}"
                )));
            }
            sleep(PROBE_INTERVAL).await;
        }
    }

    /// Writes the output of all nodes, and the `other` files, to a new directory that outlives this process.
    pub(super) fn save_logs(&self, other: [(&str, String); 2]) -> Result<PathBuf, Failure> {
        let dir = temp_dir()?.keep();
        let save =
            |name: &str, text| fs::write(dir.join(name), text).map_err(|error| failed("save a log", error));
        for (node, earlier) in self.earlier_logs.iter().enumerate().take(self.brokers.len()) {
            save(&format!("node-{}.log", node + 1), earlier.clone() + &self.log(node)?)?;
        }
        other.into_iter().try_for_each(|(name, text)| save(name, text))?;
        Ok(dir)
    }

    fn log(&self, node: usize) -> Result<String, Failure> {
        self.brokers[node].log().map_err(|error| failed("read a log", error))
    }

    /// A subcommand of `quorate` with the configuration of `node`.
    fn command(&self, node: usize, arguments: &[&str]) -> Result<Command, Failure> {
        let mut command = Command::new(quorate()?);
        command.args(arguments).args(["--config", "quorate.toml"]).current_dir(self.dir_of(node));
        Ok(command)
    }

    fn dir_of(&self, node: usize) -> PathBuf {
        match node {
            REMOTE_NODE => self.dir.path().join(REMOTE_DIR).join("node-1"),
            _ => self.dir.path().join(format!("node-{}", node + 1)),
        }
    }
}

/// A bridge that carries all topics in both directions. With MQTT 3.1.1, it cannot decline retained messages.
fn bridge_table(dir: &Path, remote: Ipv4Addr) -> String {
    let (user, password, ca) =
        (Client::Bridge, dir.join("bridge-password"), dir.join(REMOTE_DIR).join("certs/ca.crt"));
    format!(
        "\n[[bridge]]\nname = \"remote\"\naddress = \"{remote}:{CLIENT_PORT}\"\nprotocol = \"3.1.1\"\n\
         out = [\"lab/#\"]\nin = [\"lab/#\"]\nuser = \"{user}\"\npassword_file = {password:?}\nca = {ca:?}\n"
    )
}

/// A state that `quorate health` reports.
#[derive(Clone, Copy)]
pub(super) enum Health {
    Ready,
    DiskStalled,
}
