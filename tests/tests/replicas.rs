//! A cluster of five keeps serving when two nodes fail, and the replica count of a running cluster
//! can change.

use broker_core::auth::Password;
use broker_core::codec::packet::{Connect, Publish};
use broker_core::codec::{Packet, QoS, Version};
use broker_core::ids::PacketId;
use chaos_scenarios::run::engines::loopback::{CLIENTS_PORT, free_net, host_of};
use std::net::SocketAddr;
use std::process::Command;
use std::time::{Duration, Instant};
use std::{fs, io, thread};
use tests::broker::quorate_binary;
use tests::cluster::{Cluster, Settings};
use tests::installed::has_loopback_network;
use tests::link::Link;
use tests::process::Process;

const LIMIT: Duration = Duration::from_secs(60);
/// Enough topics to reach each of the 16 default shards.
const TOPICS: u16 = 200;

#[test]
fn a_prepared_cluster_of_five_keeps_serving_when_two_nodes_fail() {
    if !has_loopback_network() {
        return;
    }
    let folder = tempfile::tempdir().expect("a temporary directory can be created");
    let net = free_net(5);
    let hosts = [1, 2, 3, 4, 5].map(|node| host_of(net, node));
    let addresses = hosts.map(|host| host.to_string()).join(" ");
    let script =
        format!("echo secret | \"$0\" passwd --stdin passwords alice && \"$0\" prepare lab {addresses}");
    let mut shell = Command::new("sh");
    shell.args(["-c", &script]).arg(quorate_binary()).current_dir(folder.path());
    let prepared = Process::start("quorate prepare", &mut shell).finish(LIMIT);
    let tolerance = "the cluster tolerates 2 node failures (5 replicas of each shard)";
    assert_eq!(prepared.lines.last().map(String::as_str), Some(tolerance), "{prepared:?}");

    // The files stay as they were prepared. The listener without TLS is for the test's client.
    let mut nodes: Vec<Process> = (1..)
        .zip(hosts)
        .map(|(node, host)| {
            let mut command = Command::new(quorate_binary());
            command.args([
                "serve",
                "--config",
                "quorate.toml",
                "--listen",
                &format!("{host}:{CLIENTS_PORT}"),
            ]);
            command.current_dir(folder.path().join(format!("lab/node-{node}")));
            Process::start(format!("node {node}"), &mut command)
        })
        .collect();
    for node in &mut nodes {
        node.expect("cluster ready", LIMIT, |line| (line == "cluster ready").then_some(()));
    }
    nodes.drain(3..).for_each(Process::kill_9);
    for host in &hosts[..3] {
        let password = Some(Password::new("secret"));
        let connect = Connect {
            user_name: Some("alice".into()),
            password,
            ..Connect::new(Version::V5, host.to_string())
        };
        assert_serves((*host, CLIENTS_PORT).into(), &connect);
    }
}

#[test]
fn the_replica_count_of_a_running_cluster_is_raised_and_lowered() {
    if !has_loopback_network() {
        return;
    }
    let mut cluster = Cluster::found(5, Settings { shape: (2, 3), ..Settings::default() });
    let refused = cluster.members(1, &["replicas", "6"]);
    assert_eq!(refused.status.code(), Some(1), "{refused:?}");
    assert!(refused.lines[0].contains("need 6 serving members, and the cluster has 5"), "{refused:?}");
    for nonsense in ["0", "-1", "256", "five"] {
        assert_eq!(cluster.members(1, &["replicas", nonsense]).status.code(), Some(2), "{nonsense}");
    }
    for moved in [6, 0] {
        let last = change(&cluster, &["replicas", "5", "--wait"]);
        assert_eq!(last, format!("everything is where it should be: {moved} of 15 replicas have moved"));
    }

    // Node 2 restarts with the new count in its configuration, and node 3 with the founding count.
    let path = cluster.folder().join("2.toml");
    let text = fs::read_to_string(&path).expect("the file exists");
    fs::write(&path, text.replace("replicas = 3", "replicas = 5")).expect("the folder is writable");
    [2, 3].into_iter().for_each(|node| cluster.kill_9(node));
    cluster.start_all();
    [4, 5].into_iter().for_each(|node| cluster.kill_9(node));
    let connect = Connect::new(Version::V5, "sensor");
    assert_serves(cluster.address(2), &connect);

    change(&cluster, &["replicas", "3"]);
    change(&cluster, &["leave", "4"]);
    change(&cluster, &["leave", "5", "--wait"]);
    cluster.kill_9(3);
    assert_serves(cluster.address(1), &connect);
}

/// Runs `quorate members`, and returns its last line.
fn change(cluster: &Cluster, arguments: &[&str]) -> String {
    let mut done = cluster.members(1, arguments);
    assert!(done.status.success(), "{arguments:?}: {done:?}");
    done.lines.pop().expect("the command prints a result")
}

/// Asserts that the node acknowledges a retained message on every topic, once leaders are elected.
fn assert_serves(address: SocketAddr, connect: &Connect) {
    let end = Instant::now() + LIMIT;
    while let Err(error) = publish_to_all_shards(address, connect) {
        assert!(Link::was_sent_away(&error) && Instant::now() < end, "{address}: {error}");
        thread::sleep(Duration::from_millis(100));
    }
}

fn publish_to_all_shards(address: SocketAddr, connect: &Connect) -> io::Result<()> {
    let (mut link, _) = Link::open(address, connect.clone())?;
    let numbers: Vec<u16> = (1..=TOPICS).collect();
    for batch in numbers.chunks(20) {
        let publish = |number: &u16| {
            let message = Publish::new(format!("alice/{number}"), "21.5");
            Packet::Publish(Publish {
                qos: QoS::AtLeastOnce,
                retain: true,
                id: PacketId::new(*number),
                ..message
            })
        };
        link.send(&batch.iter().map(publish).collect::<Vec<_>>())?;
        for _ in batch {
            let answer = link.receive()?;
            assert!(matches!(&answer, Packet::PubAck(ack) if !ack.reason.is_error()), "{answer:?}");
        }
    }
    Ok(())
}
