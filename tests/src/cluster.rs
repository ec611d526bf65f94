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

/// How long a node may take to serve, or a cluster to have its leaders.
const LIMIT: Duration = Duration::from_secs(30);

/// No test has more nodes.
const NODES_MAX: u8 = 9;

/// The defaults of `cluster.shards` and `cluster.replicas`.
const SHAPE: (u16, u8) = (16, 3);

/// What a cluster is like, as far as tests differ.
#[derive(Clone, Debug)]
pub struct Settings {
    /// The program of its nodes.
    pub binary: PathBuf,
    /// Where it is: nodes are told apart by the last byte.
    pub net: Ipv4Addr,
    /// `cluster.shards` and `cluster.replicas`.
    pub shape: (u16, u8),
    /// The options of `[storage]`.
    pub storage: &'static str,
    /// The options of `[limits]`.
    pub limits: &'static str,
    /// Whether members encrypt what they send each other.
    pub encrypted: bool,
}

impl Default for Settings {
    /// The program under test at addresses that nobody else uses, with the defaults of a cluster.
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
    /// Starts a cluster of so many nodes, and waits until each knows a leader for every shard.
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
    /// If there is no room for a folder.
    pub fn new(settings: Settings) -> Self {
        let folder = tempfile::tempdir().expect("there is room for a folder");
        fs::write(folder.path().join("secret"), "a secret of one test run\n").expect("it is ours");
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

    /// Whoever is started from now on runs this program.
    pub fn install(&mut self, binary: &Path) {
        binary.clone_into(&mut self.settings.binary);
    }

    /// Starts a node that is to join, with the others that run as those to ask, and `more` in its
    /// section of the cluster. It is not taken in by that.
    ///
    /// # Panics
    /// If it does not listen in time.
    pub fn start_joiner(&mut self, node: u8, more: &str) {
        let seeds: Vec<u8> = self.running().collect();
        self.configure(node, &seeds, &format!("joins = true\n{more}"));
        self.start_node(node);
    }

    /// Runs `quorate members` with the configuration of `node` to its end.
    ///
    /// # Panics
    /// If it does not end in time.
    pub fn members(&self, node: u8, arguments: &[&str]) -> Finished {
        self.members_by(&self.configuration(node), arguments)
    }

    /// As [`Cluster::members`], with a configuration of which something is replaced.
    ///
    /// # Panics
    /// If it does not end in time.
    pub fn members_with(&self, node: u8, what: &str, by: &str) -> Finished {
        let text = fs::read_to_string(self.configuration(node)).expect("it was written");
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

    /// The folder of everything that the cluster has.
    pub fn folder(&self) -> &Path {
        self.folder.path()
    }

    /// The numbers of all nodes that there ever were.
    pub fn nodes(&self) -> impl Iterator<Item = u8> + use<> {
        self.processes.keys().copied().collect::<Vec<_>>().into_iter()
    }

    /// The numbers of the nodes that run.
    pub fn running(&self) -> impl Iterator<Item = u8> + use<> {
        let running = self.processes.iter().filter(|(_, process)| process.is_some());
        running.map(|(node, _)| *node).collect::<Vec<_>>().into_iter()
    }

    /// Where other members reach a node.
    pub fn members_address(&self, node: u8) -> SocketAddr {
        (host_of(self.settings.net, node), MEMBERS_PORT).into()
    }

    /// Where a node listens for clients.
    pub fn address(&self, node: u8) -> SocketAddr {
        (host_of(self.settings.net, node), CLIENTS_PORT).into()
    }

    /// Starts a node that does not run, and waits until it listens.
    ///
    /// # Panics
    /// If it does not in time.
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
    /// If it does not in time.
    pub fn await_ready(&mut self, node: u8) {
        let process = self.place(node).as_mut().expect("it runs");
        process.expect("cluster ready", LIMIT, |line| (line == "cluster ready").then_some(()));
    }

    /// Ends a node as `kill -9` does.
    ///
    /// # Panics
    /// If it does not run.
    pub fn kill_9(&mut self, node: u8) {
        self.place(node).take().expect("it runs").kill_9();
    }

    /// Ends a node as `kill -9` does, and deletes its data.
    ///
    /// # Panics
    /// If it does not run.
    pub fn lose(&mut self, node: u8) {
        self.kill_9(node);
        fs::remove_dir_all(self.folder.path().join(node.to_string())).expect("it has data");
    }

    /// Ends a node in order.
    ///
    /// # Panics
    /// If it does not run, or does not end in order.
    pub fn stop(&mut self, node: u8) {
        let finished = self.place(node).take().expect("it runs").stop(LIMIT);
        assert!(finished.status.success(), "{finished:?}");
    }

    /// Ends all nodes that run at once, in order.
    ///
    /// # Panics
    /// If one does not end in order.
    pub fn stop_all(&mut self) {
        self.processes.values().flatten().for_each(Process::ask_to_end);
        for process in self.processes.values_mut().filter_map(Option::take) {
            let finished = process.finish(LIMIT);
            assert!(finished.status.success(), "{finished:?}");
        }
    }

    /// How many lines with `text` a node that runs has said so far.
    ///
    /// # Panics
    /// If it does not run.
    pub fn said(&mut self, node: u8, text: &str) -> usize {
        self.place(node).as_mut().expect("it runs").said(text)
    }

    /// Waits until a node says a line that has `text`, from the beginning on.
    ///
    /// # Panics
    /// If it does not in time.
    pub fn await_line(&mut self, node: u8, text: &str) -> String {
        let process = self.place(node).as_mut().expect("it runs");
        let wanted = |line: &str| line.contains(text).then(|| line.to_owned());
        let heard = process.lines().iter().find_map(|line| wanted(line));
        heard.unwrap_or_else(|| process.expect(text, LIMIT, wanted))
    }

    /// The node that leads the shard of `topic`, as the others know. Waits while it is one that
    /// does not run.
    ///
    /// # Panics
    /// If that lasts.
    pub fn leader_of(&mut self, topic: &str) -> u8 {
        let shard = self.placement.topic_shard(&TopicName::parse(topic.into()).expect("a topic"));
        let end = Instant::now() + LIMIT;
        loop {
            match self.latest_leader(shard) {
                Some(leader) if self.place(leader).is_some() => return leader,
                other => assert!(Instant::now() < end, "shard {shard} is led by {other:?}"),
            }
            // The log is what tells, and it does not wake anybody.
            thread::sleep(Duration::from_millis(10));
        }
    }

    /// Whoever led in the latest term that any node has logged.
    fn latest_leader(&mut self, shard: ShardId) -> Option<u8> {
        let running = self.processes.values_mut().flatten();
        let known = running.flat_map(|process| process.lines().iter().filter_map(|line| leader_known(line)));
        let of_shard = known.filter(|known| known.shard == shard.0);
        of_shard.max_by_key(|known| known.term).map(|known| known.leader)
    }

    /// The process of a node.
    ///
    /// # Panics
    /// If it does not run.
    pub fn pid(&self, node: u8) -> u32 {
        self.processes[&node].as_ref().expect("it runs").pid()
    }

    fn place(&mut self, node: u8) -> &mut Option<Process> {
        self.processes.get_mut(&node).expect("it was started once")
    }

    /// The path of a node's configuration file.
    pub fn configuration(&self, node: u8) -> PathBuf {
        self.folder.path().join(format!("{node}.toml"))
    }

    /// Writes the configuration of a node, with these members and `more` in its section of the
    /// cluster. It is one of the cluster's from now on, and does not run yet.
    ///
    /// # Panics
    /// If it runs.
    pub fn configure(&mut self, node: u8, members: &[u8], more: &str) {
        assert!(!matches!(self.processes.insert(node, None), Some(Some(_))), "node {node} runs");
        let folder = self.folder.path().display();
        let Settings { shape, storage, limits, encrypted, .. } = self.settings;
        let (tls, ca) = if encrypted { self.certify(node) } else { Default::default() };
        // `more` may give a node another shape than the usual one.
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
            write!(text, "{{ node = {member}, address = \"{address}\" }}, ").expect("a String takes it");
        }
        text.push_str("]\n");
        fs::write(self.configuration(node), text).expect("the folder is writable");
    }
}

impl Cluster {
    /// Has the program make a certificate for a node. Gives the section `[tls]` that uses it, and
    /// the option that has members encrypt.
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

/// A line of the log that tells who leads a shard.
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
    fn the_log_tells_who_leads() {
        let line = "2026-11-23T06:58:16.341862Z DEBUG shard leader known shard=3 leader=2 term=17";
        assert_eq!(leader_known(line), Some(LeaderKnown { shard: 3, leader: 2, term: 17 }));
        assert_eq!(
            leader_known("2026-11-23T06:58:16.341862Z DEBUG became the shard leader shard=3 term=17"),
            None
        );
    }
}
