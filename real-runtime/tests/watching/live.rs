//! Tests that `/ready`, metrics, alerts, `/api`, `quorate members` and `quorate top` agree, on real
//! nodes.

use crate::support::{Client, LONG, Running, dial, quorate, run};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::fmt::Debug;
use std::fs;
use std::io::{Read as _, Write as _};
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::path::PathBuf;
use std::thread;
use std::time::{Duration, Instant};
use tempfile::TempDir;

/// The configurations and processes of the nodes under test.
struct Nodes {
    running: BTreeMap<usize, Running>,
    /// The MQTT, peer and monitoring addresses of each node, starting with node 1.
    addresses: Vec<[SocketAddr; 3]>,
    folder: TempDir,
}

impl Nodes {
    /// Starts a cluster of `count` nodes and eight shards, or a standalone node if `count` is 1.
    fn start(count: usize, options: &str) -> Self {
        let folder = tempfile::tempdir().expect("a temporary directory");
        let mut nodes = Nodes { running: BTreeMap::new(), addresses: Vec::new(), folder };
        nodes.start_at_new_addresses(count, options);
        nodes
    }

    fn start_at_new_addresses(&mut self, count: usize, options: &str) {
        let bind = |()| TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a free port");
        let listeners: Vec<_> = (0..count).map(|_| [(); 3].map(bind)).collect();
        self.running.clear();
        self.addresses =
            listeners.into_iter().map(|three| three.map(|one| one.local_addr().expect("bound"))).collect();
        let members = (1..)
            .zip(&self.addresses)
            .map(|(node, [_, peers, _])| format!("{{ node = {node}, address = '{peers}' }}"));
        let members = members.collect::<Vec<_>>().join(", ");
        for (node, [mqtt, peers, http]) in (1..).zip(&self.addresses) {
            let cluster = match count {
                1 => String::new(),
                _ => format!(
                    "[cluster]\nname = 'lab'\nnode = {node}\nlisten = '{peers}'\nshards = 8\nmembers = [{members}]"
                ),
            };
            let data = self.data(node);
            let text = format!(
                "listen = ['{mqtt}']\ndata = {data:?}\n[monitoring]\nlisten = ['{http}']\n{cluster}\n{options}"
            );
            fs::write(self.config(node), text).expect("writable");
        }
        (1..=count).for_each(|node| self.start_node(node));
        (1..=count).for_each(|node| eventually(|| self.get(node, "/ready"), |answer| answer == "ready\n"));
    }

    fn start_node(&mut self, node: usize) {
        let mut process = Running::start(quorate().arg("serve").arg("--config").arg(self.config(node)));
        process.address();
        self.running.insert(node, process);
    }

    fn config(&self, node: usize) -> PathBuf {
        self.folder.path().join(format!("{node}.toml"))
    }

    fn data(&self, node: usize) -> PathBuf {
        self.folder.path().join(format!("data-{node}"))
    }

    /// Sends a GET request to `node` and returns the response body.
    fn get(&self, node: usize, path: &str) -> String {
        let address = self.addresses[node - 1][2];
        let (mut stream, mut response) = (dial(address), String::new());
        write!(stream, "GET {path} HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n\r\n").expect("sent");
        stream.read_to_string(&mut response).expect("a response");
        response.split_once("\r\n\r\n").expect("a body").1.to_owned()
    }

    fn api(&self, path: &str) -> Value {
        serde_json::from_str(&self.get(1, path)).expect("JSON")
    }

    fn metric(&self, node: usize, name: &str) -> Option<usize> {
        self.get(node, "/metrics")
            .lines()
            .find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.parse().ok())
    }

    /// The output of `quorate members` or `quorate top` for node 1.
    fn command(&self, name: &str) -> String {
        run(quorate().args([name, "--config"]).arg(self.config(1))).stdout
    }
}

/// Polls `observe` until its value satisfies `is_wanted`. Panics on timeout.
fn eventually<T: Debug>(observe: impl Fn() -> T, is_wanted: impl Fn(&T) -> bool) {
    let end = Instant::now() + LONG;
    loop {
        let observed = observe();
        if is_wanted(&observed) {
            return;
        }
        assert!(Instant::now() < end, "it stays {observed:?}");
        thread::sleep(Duration::from_millis(100));
    }
}

const HEALTHY: &str =
    "tolerates 1 node failure as configured, 1 right now\neverything is where it should be\n";

#[test]
fn all_nodes_and_commands_count_the_same_shards_without_a_quorum() {
    let mut nodes = Nodes::start(5, "replicas = 3");
    eventually(|| nodes.command("members"), |shown| shown.ends_with(HEALTHY));
    let shards = |nodes: &Nodes| nodes.api("/api/cluster")["shards"].as_array().expect("a list").clone();
    let is_on_both = |shard: &&Value| {
        let replicas = shard["replicas"].as_array().expect("a list");
        replicas.iter().filter(|replica| replica["node"].as_u64() >= Some(4)).count() == 2
    };
    let lost = shards(&nodes).iter().filter(is_on_both).count();
    assert!((2..8).contains(&lost), "the placement must spare some shards: {lost}");
    nodes.running.retain(|node, _| *node < 4);
    for node in 1..=3 {
        eventually(
            || nodes.get(node, "/ready"),
            |why| *why == format!("{lost} of 8 shards have no leader\n"),
        );
        let names = ["shards_without_leader", "shards_without_quorum", "tolerated_failures", "ready"];
        let metrics = || names.map(|name| nodes.metric(node, &format!("quorate_{name}")));
        eventually(metrics, |metrics| *metrics == [lost, lost, 0, 0].map(Some));
    }
    eventually(
        || nodes.command("members"),
        |shown| shown.contains(&format!("\n{lost} shards have no quorum")),
    );
    eventually(
        || nodes.command("top"),
        |shown| shown.contains(&format!("{lost} of 8 shards WITHOUT QUORUM")),
    );
    eventually(
        || shards(&nodes).iter().filter(|shard| shard["sessions"].is_null()).count(),
        |unknown| *unknown == lost,
    );
    assert_eq!(nodes.api("/api/sessions")["is_complete"], false);
}

#[test]
fn founders_that_moved_are_healthy_at_their_new_addresses() {
    let mut nodes = Nodes::start(3, "");
    nodes.start_at_new_addresses(3, "");
    eventually(|| nodes.command("members"), |shown| shown.ends_with(HEALTHY));
    let shown = nodes.command("members");
    assert!(nodes.addresses.iter().all(|[_, peers, _]| shown.contains(&peers.to_string())), "{shown}");
}

#[test]
fn a_member_that_lost_its_data_is_broken_everywhere() {
    let mut nodes = Nodes::start(3, "");
    eventually(|| nodes.command("members"), |shown| shown.ends_with(HEALTHY));
    nodes.running.remove(&3);
    fs::remove_dir_all(nodes.data(3)).expect("removable");
    nodes.start_node(3);
    let problem = "node 3 cannot serve: the data directory was lost";
    eventually(|| nodes.get(3, "/ready"), |why| why.starts_with(problem));
    eventually(|| nodes.get(1, "/ready"), |why| why == "ready\n");
    for command in ["members", "top"] {
        let has_all =
            |shown: &String| [problem, " broken ", "0 right now"].iter().all(|text| shown.contains(text));
        eventually(|| nodes.command(command), has_all);
    }
    for node in [1, 3] {
        eventually(|| nodes.metric(node, "quorate_alert_active{alert=\"node_problem\"}"), Option::is_some);
    }
}

#[test]
fn a_drained_member_is_not_ready() {
    let nodes = Nodes::start(2, "replicas = 1");
    let drained = run(quorate().args(["members", "drain", "2", "--config"]).arg(nodes.config(1)));
    assert!(drained.status.success(), "{drained:?}");
    eventually(|| nodes.get(2, "/ready"), |why| why.contains("drained"));
}

#[test]
fn a_federation_reports_a_missing_node_and_no_quorums() {
    let mut nodes = Nodes::start(2, "architecture = 'flooding'");
    nodes.running.remove(&2);
    eventually(|| nodes.command("top"), |shown| shown.starts_with("lab: 1 of 2 nodes up\n"));
    assert_eq!((&*nodes.get(1, "/ready"), nodes.metric(1, "quorate_tolerated_failures")), ("ready\n", None));
}

#[test]
fn users_and_retained_messages_are_shown_and_the_first_drop_raises_an_alert() {
    let mut nodes = Nodes::start(1, "[limits]\nqueue_messages_max = 1");
    let mqtt = nodes.addresses[0][0];
    let (mut logger, _) = Client::connect(mqtt, "logger", false, Some(("alice", "any")));
    logger.subscribe("lab/#");
    drop(logger);
    eventually(
        || nodes.api("/api/sessions")["sessions"][0].clone(),
        |row| row["user"] == "alice" && row["connected_to"].is_null(),
    );
    let (mut sensor, _) = Client::connect(mqtt, "sensor", true, None);
    sensor.publish("lab/1", "kept", true);
    sensor.publish("lab/2", "dropped", false);
    eventually(
        || nodes.api("/api/topics?search=%24SYS")["retained_total"].as_u64(),
        |total| *total > Some(0),
    );
    assert_eq!(nodes.metric(1, "quorate_retained_messages"), Some(1));
    assert_eq!(nodes.api("/api/topics")["retained_total"], json!(1));
    let node = nodes.running.get_mut(&1).expect("it runs");
    node.log_line("dropped at full queues, 1 in the last minute, most recently for client \"logger\"");
}
