//! Tests that `/ready`, metrics, alerts, `/api`, `quorate members` and `quorate top` agree, on real
//! nodes.

use serde_json::{Value, json};
use tests::{Client, Cluster, ConnectExt as _, eventually, http, poll_until, v3};

/// Starts a cluster with eight shards and further `[cluster]` options.
fn start(count: u8, options: &str) -> Cluster {
    let mut nodes = Cluster::builder(count).shards(8).cluster_options(options).config(MONITORING).build();
    start_all(&mut nodes);
    nodes
}

/// Starts the nodes, and waits until `/ready` succeeds on each.
fn start_all(nodes: &mut Cluster) {
    nodes.start_all();
    nodes.nodes().for_each(|node| eventually(|| get(nodes, node, "/ready") == "ready\n"));
}

fn get(nodes: &Cluster, node: u8, path: &str) -> String {
    http::get(nodes.http_address(node), path)
}

fn api(nodes: &Cluster, path: &str) -> Value {
    serde_json::from_str(&get(nodes, 1, path)).expect("the response is JSON")
}

fn metric(nodes: &Cluster, node: u8, name: &str) -> Option<usize> {
    http::metric(&get(nodes, node, "/metrics"), name)
}

/// The output of `quorate members` or `quorate top` for node 1.
fn output(nodes: &Cluster, command: &str) -> String {
    nodes.run(&format!("{command} --config 1.toml")).stdout
}

const MONITORING: &str = "monitoring.listen = ['{http}']\n";

const HEALTHY: &str =
    "tolerates 1 node failure as configured, 1 right now\neverything is where it should be\n";

#[test]
fn all_nodes_and_commands_count_the_same_shards_without_a_quorum() {
    let mut nodes = start(5, "replicas = 3");
    poll_until(|| output(&nodes, "members"), |shown| shown.ends_with(HEALTHY));
    let shards = |nodes: &Cluster| api(nodes, "/api/cluster")["shards"].as_array().expect("a list").clone();
    let is_on_both = |shard: &&Value| {
        let replicas = shard["replicas"].as_array().expect("a list");
        replicas.iter().filter(|replica| replica["node"].as_u64() >= Some(4)).count() == 2
    };
    let lost = shards(&nodes).iter().filter(is_on_both).count();
    assert!((2..8).contains(&lost), "2 to 7 shards must have replicas on both nodes 4 and 5, but {lost} do");
    nodes.kill(4);
    nodes.kill(5);
    for node in 1..=3 {
        poll_until(
            || get(&nodes, node, "/ready"),
            |why| *why == format!("{lost} of 8 shards have no leader\n"),
        );
        let names = ["shards_without_leader", "shards_without_quorum", "tolerated_failures", "ready"];
        let metrics = || names.map(|name| metric(&nodes, node, &format!("quorate_{name}")));
        poll_until(metrics, |metrics| *metrics == [lost, lost, 0, 0].map(Some));
    }
    poll_until(
        || output(&nodes, "members"),
        |shown| shown.contains(&format!("\n{lost} shards have no quorum")),
    );
    poll_until(
        || output(&nodes, "top"),
        |shown| shown.contains(&format!("{lost} of 8 shards WITHOUT QUORUM")),
    );
    poll_until(
        || shards(&nodes).iter().filter(|shard| shard["sessions"].is_null()).count(),
        |unknown| *unknown == lost,
    );
    assert_eq!(api(&nodes, "/api/sessions")["is_complete"], false);
}

#[test]
fn founders_that_moved_are_healthy_at_their_new_addresses() {
    let mut nodes = start(3, "");
    nodes.configure_founders();
    start_all(&mut nodes);
    poll_until(|| output(&nodes, "members"), |shown| shown.ends_with(HEALTHY));
    let shown = output(&nodes, "members");
    assert!(nodes.nodes().all(|node| shown.contains(&nodes.peer_address(node).to_string())), "{shown}");
}

#[test]
fn a_member_that_lost_its_data_is_broken_everywhere() {
    let mut nodes = start(3, "");
    poll_until(|| output(&nodes, "members"), |shown| shown.ends_with(HEALTHY));
    nodes.wipe(3);
    nodes.start_node(3);
    let problem = "node 3 cannot serve: the data directory was lost";
    poll_until(|| get(&nodes, 3, "/ready"), |why| why.starts_with(problem));
    poll_until(|| get(&nodes, 1, "/ready"), |why| why == "ready\n");
    for command in ["members", "top"] {
        let has_all =
            |shown: &String| [problem, " broken ", "0 right now"].iter().all(|text| shown.contains(text));
        poll_until(|| output(&nodes, command), has_all);
    }
    for node in [1, 3] {
        poll_until(|| metric(&nodes, node, "quorate_alert_active{alert=\"node_problem\"}"), Option::is_some);
    }
}

#[test]
fn a_drained_member_is_not_ready() {
    let nodes = start(2, "replicas = 1");
    nodes.members(1, "drain 2").assert_success();
    poll_until(|| get(&nodes, 2, "/ready"), |why| why.contains("drained"));
}

#[test]
fn a_federation_reports_a_missing_node_and_no_quorums() {
    let mut nodes = start(2, "architecture = 'flooding'");
    nodes.kill(2);
    poll_until(|| output(&nodes, "top"), |shown| shown.starts_with("lab: 1 of 2 nodes up\n"));
    assert_eq!(
        (&*get(&nodes, 1, "/ready"), metric(&nodes, 1, "quorate_tolerated_failures")),
        ("ready\n", None)
    );
}

#[test]
fn users_and_retained_messages_are_shown_and_the_first_drop_raises_an_alert() {
    let mut nodes = Cluster::builder(1)
        .standalone_if_single()
        .config(&format!("{MONITORING}limits.queue_messages_max = 1\nbacklog.when_full = 'drop_newest'"))
        .build();
    start_all(&mut nodes);
    let mqtt = nodes.address(1);
    let mut logger = Client::connect(mqtt, v3("logger").durable().login(("alice", "any")));
    logger.subscribe("lab/#");
    drop(logger);
    poll_until(
        || api(&nodes, "/api/sessions")["sessions"][0].clone(),
        |row| row["user"] == "alice" && row["connected_to"].is_null(),
    );
    let mut sensor = Client::connect(mqtt, v3("sensor"));
    sensor.publish_retained("lab/1", "kept");
    sensor.publish("lab/2", "dropped");
    poll_until(
        || api(&nodes, "/api/topics?search=%24SYS")["retained_total"].as_u64(),
        |total| *total > Some(0),
    );
    assert_eq!(metric(&nodes, 1, "quorate_retained_messages"), Some(1));
    assert_eq!(api(&nodes, "/api/topics")["retained_total"], json!(1));
    nodes.process(1).expect_log(
        "dropped at full queues, 1 in the last minute, most recently for client \"logger\"; let the \
         subscriber catch up, delete its session, or free some disk space",
    );
}
