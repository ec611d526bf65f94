//! A cluster of five keeps serving when two nodes fail, and the replica count of a running cluster
//! can change.

use broker_core::codec::packet::{Connect, Publish};
use std::net::SocketAddr;
use std::time::Duration;
use tests::installed::has_loopback_network;
use tests::{
    Client, Cluster, ConnectExt as _, Process, Workdir, await_ready, free_hosts, is_unavailable, poll_within,
    qos1, v5,
};

/// The timeout for the elections after a failure.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(60);
/// Enough topics to reach each of the 16 default shards.
const TOPICS: u16 = 200;

#[test]
fn a_prepared_cluster_of_five_keeps_serving_when_two_nodes_fail() {
    if !has_loopback_network() {
        return;
    }
    let (dir, hosts) = (Workdir::with_users(&[("alice", "secret")]), free_hosts::<5>());
    let output = dir.succeed(&format!("prepare lab {}", hosts.map(|host| host.to_string()).join(" ")));
    assert!(
        output.ends_with("\nthe cluster tolerates 2 node failures (5 replicas of each shard)\n"),
        "{output}"
    );

    // Use the prepared configurations unchanged. `--listen` adds a plaintext listener for the test's client.
    let start = |(node, host)| {
        dir.start_in(
            &format!("lab/node-{node}"),
            &format!("serve --config quorate.toml --listen {host}:1883"),
        )
    };
    let mut nodes: Vec<Process> = (1..).zip(hosts).map(start).collect();
    await_ready(&mut nodes);
    nodes.drain(3..).for_each(Process::kill);
    for host in &hosts[..3] {
        assert_serves((*host, 1883).into(), &v5(&host.to_string()).login(("alice", "secret")));
    }
}

#[test]
fn the_replica_count_of_a_running_cluster_is_raised_and_lowered() {
    let mut cluster =
        Cluster::builder(5).config(Cluster::FOR_TRAFFIC).shards(2).cluster_options("replicas = 3").start();
    let refused = cluster.members(1, "replicas 6");
    assert_eq!(refused.status.code(), Some(1), "{refused:?}");
    assert!(refused.lines[0].contains("need 6 serving members, and the cluster has 5"), "{refused:?}");
    for invalid in ["0", "-1", "256", "five"] {
        assert_eq!(cluster.members(1, &format!("replicas {invalid}")).status.code(), Some(2), "{invalid}");
    }
    for moved in [6, 0] {
        let last = change(&cluster, "replicas 5 --wait");
        assert_eq!(last, format!("everything is where it should be: {moved} of 15 replicas have moved"));
    }

    // Node 2 restarts with the new count in its configuration, and node 3 with the founding count.
    cluster.replace("2.toml", "replicas = 3", "replicas = 5");
    [2, 3].into_iter().for_each(|node| cluster.kill(node));
    cluster.start_all();
    [4, 5].into_iter().for_each(|node| cluster.kill(node));
    let connect = v5("sensor");
    assert_serves(cluster.address(2), &connect);

    change(&cluster, "replicas 3");
    change(&cluster, "leave 4");
    change(&cluster, "leave 5 --wait");
    cluster.kill(3);
    assert_serves(cluster.address(1), &connect);
}

/// Runs `quorate members`, and returns its last line.
fn change(cluster: &Cluster, arguments: &str) -> String {
    cluster.members(1, arguments).assert_success().lines.pop().expect("the command prints a result")
}

/// Asserts that the node acknowledges a retained message on every topic, once leaders are elected.
fn assert_serves(address: SocketAddr, connect: &Connect) {
    let message = |number| Publish { retain: true, ..qos1(&format!("alice/{number}"), "21.5") };
    let publish =
        || Client::try_connect(address, connect.clone())?.publish_batches(20, (1..=TOPICS).map(message));
    let result = poll_within(ELECTION_TIMEOUT, publish, |result| !result.as_ref().is_err_and(is_unavailable));
    result.unwrap_or_else(|error| panic!("{address}: {error}"));
}
