//! A [`quorate_process::Cluster`] for tests: it panics on errors, and captures each node's output.

use crate::{FinishedProcess, Process, ProcessOutput, Workdir, free_address, poll_until};
use broker_core::TopicName;
use broker_core::internal::architecture::ownership::FoundingKey;
use broker_core::membership::ShardMap;
use quorate_process::loopback::{CLIENTS_PORT, MEMBERS_PORT, host_of};
use quorate_process::{Node, Signal, cluster_table, node_config, serve};
use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::ops::Deref;
use std::path::Path;

/// The default of `cluster.shards`.
const SHARDS: u16 = 16;

/// The settings of a [`Cluster`]. Options that are not set keep the defaults of `quorate`.
pub struct ClusterBuilder {
    founders: u8,
    dir: Workdir,
    name: &'static str,
    shards: Option<u16>,
    cluster_options: String,
    config: String,
    network: Option<Ipv4Addr>,
    has_tls: bool,
    is_standalone: bool,
}

impl ClusterBuilder {
    /// Runs the nodes in the existing working directory `dir`, using the `quorate` executable that `dir`
    /// names.
    pub fn dir(self, dir: &Workdir) -> Self {
        ClusterBuilder { dir: dir.clone(), ..self }
    }

    /// Sets `cluster.name`, which is otherwise `lab`.
    pub fn name(self, name: &'static str) -> Self {
        ClusterBuilder { name, ..self }
    }

    /// Sets `cluster.shards`.
    pub fn shards(self, shards: u16) -> Self {
        ClusterBuilder { shards: Some(shards), ..self }
    }

    /// Sets further options of the `[cluster]` section.
    pub fn cluster_options(self, options: &str) -> Self {
        ClusterBuilder { cluster_options: options.to_owned(), ..self }
    }

    /// Sets the rest of each configuration: top-level options, then sections. `{node}` stands for the
    /// node's number, and `{mqtt}`, `{http}` and `{https}` for its addresses.
    pub fn config(self, config: &str) -> Self {
        ClusterBuilder { config: config.to_owned(), ..self }
    }

    /// Gives node N the default ports on host N of a loopback /24, in place of free ports of 127.0.0.1.
    pub fn network(self, network: Ipv4Addr) -> Self {
        ClusterBuilder { network: Some(network), ..self }
    }

    /// Enables TLS on peer links and adds a TLS listener, with the certificates `certs/node-N.crt`.
    pub fn tls(self) -> Self {
        ClusterBuilder { has_tls: true, ..self }
    }

    /// Omits the `[cluster]` section if there is only one node.
    pub fn standalone_if_single(self) -> Self {
        ClusterBuilder { is_standalone: self.founders == 1, ..self }
    }

    /// Writes the configurations of the founders, without starting them.
    pub fn build(self) -> Cluster {
        self.dir.write("secret", "a secret of one test run\n");
        let mut cluster = Cluster { processes: self.no_processes(), nodes: BTreeMap::new(), settings: self };
        cluster.configure_founders();
        cluster
    }

    /// Starts the founders, and waits until they are ready.
    pub fn start(self) -> Cluster {
        let mut cluster = self.build();
        cluster.start_all();
        cluster
    }

    fn no_processes(&self) -> quorate_process::Cluster {
        quorate_process::Cluster::new(&self.dir.binary, self.dir.root()).expect("the executable has a path")
    }
}

/// Nodes numbered from 1, each with the file `N.toml` and the data directory `N` in a shared [`Workdir`].
/// Dropping the cluster kills them.
pub struct Cluster {
    processes: quorate_process::Cluster,
    nodes: BTreeMap<u8, Member>,
    settings: ClusterBuilder,
}

struct Member {
    /// The index in [`Cluster::processes`].
    index: usize,
    /// The output, while the node is running.
    output: Option<ProcessOutput>,
    mqtt: SocketAddr,
    peers: SocketAddr,
    http: SocketAddr,
    https: SocketAddr,
}

impl Deref for Cluster {
    type Target = Workdir;

    fn deref(&self) -> &Workdir {
        &self.settings.dir
    }
}

impl Cluster {
    /// The configuration for tests with traffic: frequent snapshots, and the log lines that name leaders.
    pub const FOR_TRAFFIC: &str = "log.level = 'debug'\nlimits.connections_max = 900\n\
                                   storage.segment_bytes = 1048576\nstorage.snapshot_log_bytes = 4194304\n";

    /// Begins the settings of a cluster with this number of founders.
    pub fn builder(founders: u8) -> ClusterBuilder {
        ClusterBuilder {
            founders,
            dir: Workdir::new(),
            name: "lab",
            shards: None,
            cluster_options: String::new(),
            config: String::new(),
            network: None,
            has_tls: false,
            is_standalone: false,
        }
    }

    /// Starts three founders with [`Cluster::FOR_TRAFFIC`].
    pub fn of_three() -> Self {
        Cluster::builder(3).config(Cluster::FOR_TRAFFIC).start()
    }

    /// The numbers of all nodes.
    pub fn nodes(&self) -> impl Iterator<Item = u8> + use<> {
        Vec::from_iter(self.nodes.keys().copied()).into_iter()
    }

    /// The numbers of the running nodes.
    pub fn running(&self) -> impl Iterator<Item = u8> + use<> {
        Vec::from_iter(self.nodes().filter(|node| self.nodes[node].output.is_some())).into_iter()
    }

    /// The MQTT addresses of the running nodes.
    pub fn addresses(&self) -> Vec<SocketAddr> {
        self.running().map(|node| self.address(node)).collect()
    }

    /// The MQTT address of a node.
    pub fn address(&self, node: u8) -> SocketAddr {
        self.nodes[&node].mqtt
    }

    /// The address of a node's listener for other members.
    pub fn peer_address(&self, node: u8) -> SocketAddr {
        self.nodes[&node].peers
    }

    /// The address that `{http}` stands for.
    pub fn http_address(&self, node: u8) -> SocketAddr {
        self.nodes[&node].http
    }

    /// The address that `{https}` stands for.
    pub fn https_address(&self, node: u8) -> SocketAddr {
        self.nodes[&node].https
    }

    /// The output of a running node.
    #[track_caller]
    pub fn process(&mut self, node: u8) -> &mut ProcessOutput {
        self.slot(node).as_mut().expect("the node is running")
    }

    /// Takes the process of a running node. The cluster then counts the node as stopped.
    #[track_caller]
    pub fn take(&mut self, node: u8) -> Process {
        let output = self.slot(node).take().expect("the node is running");
        Process { child: self.real(node).take_process().expect("the node is running"), output }
    }

    /// Runs `quorate members` with the configuration of `node`.
    pub fn members(&self, node: u8, line: &str) -> FinishedProcess {
        self.run(&format!("members --config {node}.toml {line}"))
    }

    /// Sets the executable for all processes that start from now on.
    pub fn install(&mut self, binary: &Path) {
        binary.clone_into(&mut self.settings.dir.binary);
    }

    /// Starts a stopped node, and waits until it listens.
    pub fn start_node(&mut self, node: u8) {
        assert!(self.slot(node).is_none(), "node {node} is already running");
        self.real(node).command = serve(self.command(""), format!("{node}.toml"));
        let child = self.real(node).start_piped().expect("the node starts");
        let mut output = ProcessOutput::capture(format!("node {node}"), child);
        output.address();
        if !self.settings.is_standalone {
            output.await_output("listening peers ");
        }
        *self.slot(node) = Some(output);
    }

    /// Waits until a started member knows a leader for every shard.
    #[track_caller]
    pub fn await_ready(&mut self, node: u8) {
        if !self.settings.is_standalone {
            self.process(node).expect_cluster_ready();
        }
    }

    /// Starts the stopped `nodes`, and waits until they are ready.
    pub fn start_nodes(&mut self, nodes: &[u8]) {
        nodes.iter().for_each(|node| self.start_node(*node));
        nodes.iter().for_each(|node| self.await_ready(*node));
    }

    /// Starts all stopped nodes, and waits until they are ready.
    pub fn start_all(&mut self) {
        self.start_nodes(&Vec::from_iter(self.nodes().filter(|node| self.nodes[node].output.is_none())));
    }

    /// Starts a joining node, with the running nodes as its contacts and with further `[cluster]` options.
    /// The node still needs `quorate members join` to become a member.
    pub fn start_joiner(&mut self, node: u8, options: &str) {
        self.configure(node, &Vec::from_iter(self.running()), &format!("joins = true\n{options}"));
        self.start_node(node);
    }

    /// Kills a node with SIGKILL.
    pub fn kill(&mut self, node: u8) {
        self.take(node).kill();
    }

    /// Kills all running nodes with SIGKILL.
    pub fn kill_all(&mut self) {
        self.running().for_each(|node| self.kill(node));
    }

    /// Kills a node with SIGKILL, and deletes its data.
    pub fn wipe(&mut self, node: u8) {
        self.kill(node);
        self.real(node).wipe().expect("the data can be deleted");
    }

    /// Stops a node gracefully.
    pub fn stop(&mut self, node: u8) {
        self.take(node).stop();
    }

    /// Stops all running nodes gracefully, at the same time.
    pub fn stop_all(&mut self) {
        self.running().for_each(|node| self.real(node).signal(Signal::TERM).expect("the node is running"));
        self.running().for_each(|node| _ = self.take(node).finish().assert_success());
    }

    /// Waits until the latest leader of the shard of `topic` is a running node. Needs the log level `debug`.
    pub fn leader_of(&mut self, topic: &str) -> u8 {
        let shards = self.settings.shards.unwrap_or(SHARDS);
        let placement = ShardMap::new(shards).with_key_levels(FoundingKey::DEFAULT.levels);
        let shard = placement.topic_shard(&TopicName::parse(topic.into()).expect("the topic is valid"));
        let running = Vec::from_iter(self.running());
        let latest = || {
            let outputs = self.nodes.values_mut().filter_map(|node| node.output.as_mut());
            let known = outputs.flat_map(|output| output.lines().filter_map(leader_known));
            known.filter(|known| known.shard == shard.0).max_by_key(|known| known.term)
        };
        let found = poll_until(latest, |known| known.is_some_and(|known| running.contains(&known.leader)));
        found.expect("a leader is known").leader
    }

    /// Kills all nodes, and configures the founders with new addresses. Their data stays.
    pub fn configure_founders(&mut self) {
        self.processes = self.settings.no_processes();
        self.nodes.clear();
        let founders = Vec::from_iter(1..=self.settings.founders);
        founders.iter().for_each(|node| self.configure(*node, &founders, ""));
    }

    /// Writes the configuration of a node, with these `members` and further `[cluster]` options.
    pub fn configure(&mut self, node: u8, members: &[u8], options: &str) {
        members.iter().chain([&node]).for_each(|member| self.add_member(*member));
        let Member { mqtt, peers, http, https, .. } = self.nodes[&node];
        let ClusterBuilder { name, shards, cluster_options, config, .. } = &self.settings;
        let mut text = node_config(Some(mqtt), &node.to_string(), config);
        text = text.replace("{node}", &node.to_string());
        for (placeholder, address) in [("{mqtt}", mqtt), ("{http}", http), ("{https}", https)] {
            text = text.replace(placeholder, &address.to_string());
        }
        if !self.settings.is_standalone {
            text += &cluster_table(name, node, peers, members.iter().map(|it| (*it, self.peer_address(*it))));
            text += &format!("secret_file = 'secret'\n{cluster_options}\n{options}\n");
            text.extend(shards.map(|shards| format!("shards = {shards}\n")));
        }
        if self.settings.has_tls {
            self.succeed(&format!("certs certs node-{node},{}", peers.ip()));
            text += &format!(
                "ca = 'certs/ca.crt'\n[tls]\nlisten = ['127.0.0.1:0']\n\
                 certificate = 'certs/node-{node}.crt'\nkey = 'certs/node-{node}.key'\n"
            );
        }
        self.write(&format!("{node}.toml"), text);
    }

    /// Allocates the addresses of a node, unless it has some.
    fn add_member(&mut self, node: u8) {
        let (config, data_dir) = (self.path(&format!("{node}.toml")), self.path(&node.to_string()));
        let network = self.settings.network;
        let address = |port| network.map_or_else(free_address, |net| (host_of(net, node), port).into());
        self.nodes.entry(node).or_insert_with(|| {
            let [mqtt, peers, http, https] = [CLIENTS_PORT, MEMBERS_PORT, 9883, 9884].map(address);
            self.processes.add_configured(config, data_dir).name = format!("node {node}");
            Member { index: self.processes.len() - 1, output: None, mqtt, peers, http, https }
        });
    }

    fn real(&mut self, node: u8) -> &mut Node {
        &mut self.processes[self.nodes[&node].index]
    }

    fn slot(&mut self, node: u8) -> &mut Option<ProcessOutput> {
        &mut self.nodes.get_mut(&node).expect("the node is configured").output
    }
}

/// The fields of a log line that names a shard's leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct LeaderLogLine {
    shard: u16,
    leader: u8,
    term: u64,
}

fn leader_known(line: &str) -> Option<LeaderLogLine> {
    let (_, fields) = line.split_once("leader known ")?;
    let field = |name: &str| fields.split(' ').find_map(|field| field.strip_prefix(name)?.strip_prefix('='));
    Some(LeaderLogLine {
        shard: field("shard")?.parse().ok()?,
        leader: field("leader")?.parse().ok()?,
        term: field("term")?.parse().ok()?,
    })
}

#[cfg(test)]
mod tests {
    use super::{LeaderLogLine, leader_known};

    #[test]
    fn leader_log_lines_are_parsed() {
        let line = "2026-11-23T06:58:16.341862Z DEBUG shard leader known shard=3 leader=2 term=17";
        assert_eq!(leader_known(line), Some(LeaderLogLine { shard: 3, leader: 2, term: 17 }));
        assert_eq!(
            leader_known("2026-11-23T06:58:16.341862Z DEBUG became the shard leader shard=3 term=17"),
            None
        );
    }
}
