//! A cluster of real `quorate serve` processes on this machine.

use crate::broker::quorate_binary;
use crate::process::{Finished, Process};
use broker_core::TopicName;
use broker_core::ids::ShardId;
use broker_core::internal::architecture::ownership::FoundingKey;
use broker_core::membership::Placement;
use chaos_scenarios::run::engines::loopback::{CLIENTS_PORT, MEMBERS_PORT, free_net, host_of};
use std::collections::BTreeMap;
use std::env;
use std::fmt::Write as _;
use std::fs;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::thread;
use std::time::{Duration, Instant};
use tempfile::TempDir;

/// The timeout for a node's start, and for the elections of a cluster.
const LIMIT: Duration = Duration::from_secs(30);

/// The maximum number of nodes in a test.
const NODES_MAX: u8 = 9;

/// The defaults of `cluster.shards` and `cluster.replicas`.
const SHAPE: (u16, u8) = (16, 3);

/// The cluster settings that tests vary.
#[derive(Clone, Debug)]
pub struct Settings {
    /// The executable of the nodes.
    pub binary: PathBuf,
    /// The loopback /24 of the cluster. The last byte of an address is the node's number.
    pub net: Ipv4Addr,
    /// `cluster.shards` and `cluster.replicas`.
    pub shape: (u16, u8),
    /// The options of `[storage]`.
    pub storage: &'static str,
    /// The options of `[limits]`.
    pub limits: &'static str,
    /// Whether peer links use TLS.
    pub encrypted: bool,
}

impl Default for Settings {
    /// This build's executable with default settings, on an unused loopback network.
    fn default() -> Self {
        let storage = "segment_bytes = 1048576\nsnapshot_log_bytes = 4194304\n";
        let limits = "connections_max = 900\n";
        Settings {
            binary: binary(),
            net: free_net(NODES_MAX),
            shape: SHAPE,
            storage,
            limits,
            encrypted: false,
        }
    }
}

/// A cluster. Dropping it kills all nodes.
pub struct Cluster {
    folder: TempDir,
    settings: Settings,
    processes: BTreeMap<u8, Option<Process>>,
    placement: Placement,
}

impl Cluster {
    /// Starts a cluster with the given number of nodes, and waits until each knows a leader for every shard.
    ///
    /// # Panics
    /// If it is not ready in time.
    pub fn start(nodes: u8) -> Self {
        Cluster::found(nodes, Settings::default())
    }

    /// As [`Cluster::start`], with these settings.
    ///
    /// # Panics
    /// If it is not ready in time.
    pub fn found(nodes: u8, settings: Settings) -> Self {
        let mut cluster = Cluster::new(settings);
        let nodes: Vec<u8> = (1..=nodes).collect();
        nodes.iter().for_each(|node| cluster.configure(*node, &nodes, ""));
        cluster.start_all();
        cluster
    }

    /// A cluster without nodes.
    ///
    /// # Panics
    /// If its temporary directory cannot be created.
    pub fn new(settings: Settings) -> Self {
        let folder = tempfile::tempdir().expect("a temporary directory can be created");
        fs::write(folder.path().join("secret"), "a secret of one test run\n")
            .expect("the test owns the file");
        let placement = Placement::new(settings.shape.0).with_key_levels(FoundingKey::DEFAULT.levels);
        Cluster { folder, settings, processes: BTreeMap::new(), placement }
    }

    /// Starts every node that does not run, and waits until each knows a leader for every shard.
    ///
    /// # Panics
    /// If they are not ready in time.
    pub fn start_all(&mut self) {
        let down: Vec<u8> = self.nodes().filter(|node| self.processes[node].is_none()).collect();
        down.iter().for_each(|node| self.start_node(*node));
        down.iter().for_each(|node| self.await_ready(*node));
    }

    /// Sets the executable for all nodes that start from now on.
    pub fn install(&mut self, binary: &Path) {
        binary.clone_into(&mut self.settings.binary);
    }

    /// Starts a joining node, with the running nodes as its contacts and `more` in its `[cluster]` section.
    /// The node still needs `quorate members join` to become a member.
    ///
    /// # Panics
    /// If it does not listen in time.
    pub fn start_joiner(&mut self, node: u8, more: &str) {
        let seeds: Vec<u8> = self.running().collect();
        self.configure(node, &seeds, &format!("joins = true\n{more}"));
        self.start_node(node);
    }

    /// Runs `quorate members` with the configuration of `node` until it exits.
    ///
    /// # Panics
    /// If it does not end in time.
    pub fn members(&self, node: u8, arguments: &[&str]) -> Finished {
        self.members_by(&self.configuration(node), arguments)
    }

    /// Like [`Cluster::members`], with a text replacement in the configuration.
    ///
    /// # Panics
    /// If it does not end in time.
    pub fn members_with(&self, node: u8, what: &str, by: &str) -> Finished {
        let text = fs::read_to_string(self.configuration(node)).expect("the file exists");
        assert!(text.contains(what), "{what} is in {text}");
        let path = self.folder.path().join("other.toml");
        fs::write(&path, text.replace(what, by)).expect("the folder is writable");
        self.members_by(&path, &[])
    }

    fn members_by(&self, configuration: &Path, arguments: &[&str]) -> Finished {
        let mut command = Command::new(&self.settings.binary);
        command.args(["members", "--config"]).arg(configuration).args(arguments);
        Process::start("quorate members", &mut command).finish(LIMIT)
    }

    /// The directory with the configurations and data of all nodes.
    pub fn folder(&self) -> &Path {
        self.folder.path()
    }

    /// The numbers of all nodes that were ever configured.
    pub fn nodes(&self) -> impl Iterator<Item = u8> + use<> {
        self.processes.keys().copied().collect::<Vec<_>>().into_iter()
    }

    /// The numbers of the running nodes.
    pub fn running(&self) -> impl Iterator<Item = u8> + use<> {
        let running = self.processes.iter().filter(|(_, process)| process.is_some());
        running.map(|(node, _)| *node).collect::<Vec<_>>().into_iter()
    }

    /// The peer address of a node.
    pub fn members_address(&self, node: u8) -> SocketAddr {
        (host_of(self.settings.net, node), MEMBERS_PORT).into()
    }

    /// The MQTT address of a node.
    pub fn address(&self, node: u8) -> SocketAddr {
        (host_of(self.settings.net, node), CLIENTS_PORT).into()
    }

    /// Starts a stopped node, and waits until it listens.
    ///
    /// # Panics
    /// On a timeout.
    pub fn start_node(&mut self, node: u8) {
        let mut command = Command::new(&self.settings.binary);
        command.args(["serve", "--config"]).arg(self.configuration(node));
        let mut process = Process::start(format!("node {node}"), &mut command);
        let is_listening = |line: &str| line.starts_with("listening peers ").then_some(());
        process.expect("listening peers ADDR:PORT", LIMIT, is_listening);
        self.processes.insert(node, Some(process));
    }

    /// Waits until a node that was started knows a leader for every shard.
    ///
    /// # Panics
    /// On a timeout.
    pub fn await_ready(&mut self, node: u8) {
        let process = self.place(node).as_mut().expect("the process is running");
        process.expect("cluster ready", LIMIT, |line| (line == "cluster ready").then_some(()));
    }

    /// Kills a node with SIGKILL.
    ///
    /// # Panics
    /// If it does not run.
    pub fn kill_9(&mut self, node: u8) {
        self.place(node).take().expect("the process is running").kill_9();
    }

    /// Kills a node with SIGKILL, and deletes its data.
    ///
    /// # Panics
    /// If it does not run.
    pub fn lose(&mut self, node: u8) {
        self.kill_9(node);
        fs::remove_dir_all(self.folder.path().join(node.to_string())).expect("the node has a data directory");
    }

    /// Stops a node gracefully.
    ///
    /// # Panics
    /// If it does not run, or does not exit cleanly.
    pub fn stop(&mut self, node: u8) {
        let finished = self.place(node).take().expect("the process is running").stop(LIMIT);
        assert!(finished.status.success(), "{finished:?}");
    }

    /// Stops all running nodes gracefully, at the same time.
    ///
    /// # Panics
    /// If a node does not exit cleanly.
    pub fn stop_all(&mut self) {
        self.processes.values().flatten().for_each(Process::ask_to_end);
        for process in self.processes.values_mut().filter_map(Option::take) {
            let finished = process.finish(LIMIT);
            assert!(finished.status.success(), "{finished:?}");
        }
    }

    /// The number of lines with `text` that a running node has printed.
    ///
    /// # Panics
    /// If it does not run.
    pub fn said(&mut self, node: u8, text: &str) -> usize {
        self.place(node).as_mut().expect("the process is running").said(text)
    }

    /// Waits until a node has printed a line with `text`. Earlier output counts too.
    ///
    /// # Panics
    /// On a timeout.
    pub fn await_line(&mut self, node: u8, text: &str) -> String {
        let process = self.place(node).as_mut().expect("the process is running");
        let wanted = |line: &str| line.contains(text).then(|| line.to_owned());
        let heard = process.lines().iter().find_map(|line| wanted(line));
        heard.unwrap_or_else(|| process.expect(text, LIMIT, wanted))
    }

    /// The leader of the shard of `topic`, according to the nodes' logs. Waits until that leader is a running
    /// node.
    ///
    /// # Panics
    /// On a timeout.
    pub fn leader_of(&mut self, topic: &str) -> u8 {
        let shard = self.placement.topic_shard(&TopicName::parse(topic.into()).expect("a topic"));
        let end = Instant::now() + LIMIT;
        loop {
            match self.latest_leader(shard) {
                Some(leader) if self.place(leader).is_some() => return leader,
                other => assert!(Instant::now() < end, "shard {shard} is led by {other:?}"),
            }
            // The leader is known only from the logs, so poll them.
            thread::sleep(Duration::from_millis(10));
        }
    }

    /// The leader of the latest term that any node has logged.
    fn latest_leader(&mut self, shard: ShardId) -> Option<u8> {
        let running = self.processes.values_mut().flatten();
        let known = running.flat_map(|process| process.lines().iter().filter_map(|line| leader_known(line)));
        let of_shard = known.filter(|known| known.shard == shard.0);
        of_shard.max_by_key(|known| known.term).map(|known| known.leader)
    }

    /// The process id of a node.
    ///
    /// # Panics
    /// If it does not run.
    pub fn pid(&self, node: u8) -> u32 {
        self.processes[&node].as_ref().expect("the process is running").pid()
    }

    fn place(&mut self, node: u8) -> &mut Option<Process> {
        self.processes.get_mut(&node).expect("the node has been started")
    }

    /// The path of a node's configuration file.
    pub fn configuration(&self, node: u8) -> PathBuf {
        self.folder.path().join(format!("{node}.toml"))
    }

    /// Writes the configuration of a node, with these members and `more` in its `[cluster]` section.
    /// Registers the node without starting it.
    ///
    /// # Panics
    /// If it runs.
    pub fn configure(&mut self, node: u8, members: &[u8], more: &str) {
        assert!(!matches!(self.processes.insert(node, None), Some(Some(_))), "node {node} runs");
        let folder = self.folder.path().display();
        let Settings { shape, storage, limits, encrypted, .. } = self.settings;
        let (tls, ca) = if encrypted { self.certify(node) } else { Default::default() };
        // `more` may override the shard and replica counts.
        let shape = match shape {
            SHAPE => String::new(),
            (shards, replicas) => format!("shards = {shards}\nreplicas = {replicas}\n"),
        };
        let mut text = format!(
            "listen = [\"{}\"]\ndata = \"{folder}/{node}\"\n\
             [log]\nlevel = \"debug\"\n\
             [limits]\n{limits}\
             [storage]\n{storage}\
             {tls}[cluster]\n{ca}name = \"kill\"\nnode = {node}\nsecret_file = \"{folder}/secret\"\nlisten = \"{}\"\n\
             {shape}{more}members = [",
            self.address(node),
            self.members_address(node)
        );
        for member in members {
            let address = self.members_address(*member);
            write!(text, "{{ node = {member}, address = \"{address}\" }}, ")
                .expect("writing to a string cannot fail");
        }
        text.push_str("]\n");
        fs::write(self.configuration(node), text).expect("the folder is writable");
    }
}

impl Cluster {
    /// Issues a certificate for a node with `quorate certs`. Returns its `[tls]` section, and the `[cluster]`
    /// option that enables TLS on peer links.
    fn certify(&self, node: u8) -> (String, String) {
        let folder = self.folder.path().join("certs");
        let mut command = Command::new(&self.settings.binary);
        let names = format!("{node},{}", self.members_address(node).ip());
        command.arg("certs").arg(&folder).arg(names);
        let made = Process::start("quorate certs", &mut command).finish(LIMIT);
        assert!(made.status.success(), "{made:?}");
        let folder = folder.display();
        let pair = format!("certificate = \"{folder}/{node}.crt\"\nkey = \"{folder}/{node}.key\"");
        let listen = SocketAddr::from((host_of(self.settings.net, node), 8883));
        (format!("[tls]\nlisten = [\"{listen}\"]\n{pair}\n"), format!("ca = \"{folder}/ca.crt\"\n"))
    }
}

/// Parses a log line that names a shard's leader.
#[derive(Debug, PartialEq, Eq)]
struct LeaderKnown {
    shard: u16,
    leader: u8,
    term: u64,
}

fn leader_known(line: &str) -> Option<LeaderKnown> {
    let (_, fields) = line.split_once("leader known ")?;
    let field = |name: &str| fields.split(' ').find_map(|field| field.strip_prefix(name)?.strip_prefix('='));
    Some(LeaderKnown {
        shard: field("shard")?.parse().ok()?,
        leader: field("leader")?.parse().ok()?,
        term: field("term")?.parse().ok()?,
    })
}

/// The `quorate` under test.
pub fn binary() -> PathBuf {
    match env::var_os("BROKER_UNDER_TEST") {
        Some(path) if Path::new(&path).is_absolute() => PathBuf::from(path),
        _ => quorate_binary().to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::{LeaderKnown, leader_known};

    #[test]
    fn leader_log_lines_are_parsed() {
        let line = "2026-11-23T06:58:16.341862Z DEBUG shard leader known shard=3 leader=2 term=17";
        assert_eq!(leader_known(line), Some(LeaderKnown { shard: 3, leader: 2, term: 17 }));
        assert_eq!(
            leader_known("2026-11-23T06:58:16.341862Z DEBUG became the shard leader shard=3 term=17"),
            None
        );
    }
}
