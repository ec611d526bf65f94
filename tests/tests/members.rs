//! Nodes join, drain, leave and are replaced under traffic. No acknowledged message is lost, no QoS 2 message
//! is duplicated, and no replica moves unnecessarily.

use broker_core::codec::{QoS, ReasonCode, Version};
use std::collections::BTreeMap;
use std::time::Instant;
use tests::workload::{PublisherSpec, SubscriberSpec, Workload};
use tests::{Cluster, FinishedProcess, connack, v5};

/// The number of replicas: three for each of 16 shards and for the meta group.
const REPLICAS: usize = 17 * 3;

const PUBLISHERS: [PublisherSpec; 4] = [
    (1, Version::V3, "numbers/a/1", QoS::AtLeastOnce),
    (1, Version::V5, "numbers/a/2", QoS::ExactlyOnce),
    (2, Version::V5, "numbers/b/1", QoS::AtLeastOnce),
    (3, Version::V3, "numbers/b/2", QoS::ExactlyOnce),
];

const SUBSCRIBERS: [SubscriberSpec; 3] = [
    (1, Version::V5, "all", "numbers/#", &[0, 1, 2, 3]),
    (2, Version::V3, "of a", "numbers/a/+", &[0, 1]),
    (3, Version::V5, "of 2", "numbers/+/2", &[1, 3]),
];

const SETTLED: &str = "everything is where it should be";

#[test]
fn membership_changes_under_traffic_lose_and_duplicate_nothing() {
    let mut cluster = Cluster::of_three();
    let workload = Workload::start(&cluster, &PUBLISHERS, &SUBSCRIBERS);
    change_members(&mut cluster, &workload);
    let sent = workload.finish().assert_delivered();
    println!("{sent} messages, all acknowledged and received");
}

/// Applies the membership changes while the clients run.
fn change_members(cluster: &mut Cluster, workload: &Workload) {
    workload.await_all_clients(None);
    let before = table(&cluster.members(1, ""));
    assert_eq!(before.keys().copied().collect::<Vec<_>>(), [1, 2, 3]);

    // A fourth node joins. It gets its share of the replicas, and no other replica moves.
    cluster.start_joiner(4, "");
    let refusal = cluster.process(4).await_output("the handshake with a member failed");
    assert!(refusal.contains("add it with `quorate members join`"), "{refusal}");
    let address = cluster.peer_address(4);
    let (moved, lines) = change(cluster, 1, &format!("join 4 {address}"));
    assert_eq!(lines[0], "node 4 joins");
    assert_eq!(moved, REPLICAS / 4, "exactly a quarter of the replicas must move to the fourth node");
    cluster.await_ready(4);
    workload.add_node(cluster, 4);
    let after = table(&cluster.members(4, ""));
    assert_eq!(after[&4], row(cluster, 4, "serves", moved, "12.8"));
    let held = |table: &BTreeMap<u8, MemberRow>, node: u8| table[&node].replicas;
    let given: usize = (1..=3).map(|node| held(&before, node) - held(&after, node)).sum();
    assert_eq!(given, moved, "replicas must move only to the fourth node: {after:?}");
    workload.await_all_clients(None);

    // Node 1 is drained: its clients move, and it holds no replica.
    let (_, lines) = change(cluster, 2, "drain 1");
    assert_eq!(lines[0], "node 1 is drained");
    assert_eq!(table(&cluster.members(2, ""))[&1], row(cluster, 1, "drained", 0, "0.0"));
    assert_eq!(connack(cluster.address(1), v5("late")), [0, ReasonCode::UseAnotherServer.code()]);
    workload.remove_node(1);
    workload.await_all_clients(Some(1));

    // Two requests are refused: one that would leave too few members, and one with a wrong cluster secret.
    let refused = cluster.members(2, "leave 2");
    let error = "quorate: 2 serving members would remain, but each shard needs 3 replicas; \
                 add a member first, or replace this one";
    assert_eq!((refused.status.code(), &refused.lines[..]), (Some(1), &[error.to_owned()][..]));
    cluster.write("wrong", "another secret of some length");
    cluster.write("other.toml", cluster.read("2.toml").replace("'secret'", "'wrong'"));
    let refused = cluster.run("members --config other.toml");
    let error = format!(
        "quorate: node 1 at {}: the cluster secrets differ; give all members the same `cluster.secret_file`",
        cluster.peer_address(1)
    );
    assert_eq!((refused.status.code(), &refused.lines[..]), (Some(1), &[error][..]));

    // Node 1 leaves, and is stopped.
    let (moved, lines) = change(cluster, 1, "leave 1");
    assert_eq!((moved, lines[0].as_str()), (0, "node 1 leaves"));
    cluster.process(1).await_output(
        "this node is no member of the cluster any more, and holds no data: it may be switched off",
    );
    cluster.stop(1);
    workload.await_all_clients(None);

    // Node 3 loses its disk, and is refused with an empty one. Node 5 replaces it, and only node 3's replicas
    // move.
    let held = table(&cluster.members(2, ""))[&3].replicas;
    workload.remove_node(3);
    cluster.wipe(3);
    cluster.start_node(3);
    cluster
        .process(3)
        .await_output("refuses this node: the data directory was lost or replaced with a new one");
    cluster
        .process(2)
        .await_output("claims to be member 3: the data directory was lost or replaced with a new one");
    cluster.kill(3);
    cluster.start_joiner(5, "");
    let address = cluster.peer_address(5);
    let (moved, lines) = change(cluster, 5, &format!("replace 3 5 {address}"));
    assert_eq!((moved, lines[0].as_str()), (held, "node 5 takes the place of node 3"));
    cluster.await_ready(5);
    workload.add_node(cluster, 5);
    let last = table(&cluster.members(4, ""));
    assert_eq!(last.keys().copied().collect::<Vec<_>>(), [2, 4, 5]);
    assert_eq!(last[&5], row(cluster, 5, "serves", held, "17.0"));
    let refused = cluster.members(4, &format!("join 3 {address}"));
    let error = "quorate: node ID 3 belonged to a removed member and cannot be reused; choose a new node ID";
    assert_eq!((refused.status.code(), &refused.lines[..]), (Some(1), &[error.to_owned()][..]));
    let refused = cluster.members(4, &format!("join 6 {address}"));
    assert_eq!(refused.status.code(), Some(1));
    assert!(refused.lines[0].contains(&format!("node 5 is already a member at {address}")), "{refused:?}");
    workload.await_all_clients(None);
}

#[test]
fn a_node_with_another_shard_count_gets_a_remedy_and_can_be_removed() {
    let mut cluster = Cluster::of_three();
    cluster.start_joiner(4, "shards = 8\n");
    let address = cluster.peer_address(4);
    let joined = cluster.members(1, &format!("join 4 {address}"));
    assert!(joined.status.success(), "{joined:?}");
    assert_eq!(joined.lines, ["node 4 joins", "12 replicas are still to move"]);
    let line = cluster.process(4).await_output("ERROR");
    let expected = "the cluster has 16 shards of 3 replicas, and this node is configured for 8 of 3, so it cannot be a member: set \
                    `cluster.shards = 16` and `cluster.replicas = 3`, and restart it with an empty data directory";
    assert!(line.contains(expected), "{line}");
    change(&cluster, 1, "leave 4");
    assert_eq!(table(&cluster.members(1, "")).keys().copied().collect::<Vec<_>>(), [1, 2, 3]);
}

/// Changes the membership, and waits until rebalancing is complete. Returns the number of moved replicas and
/// the command's output.
fn change(cluster: &Cluster, node: u8, change: &str) -> (usize, Vec<String>) {
    let start = Instant::now();
    let done = cluster.members(node, &format!("{change} --wait"));
    println!("{change}: {} ms", start.elapsed().as_millis());
    assert!(done.status.success(), "{change:?}: {done:?}");
    let last = done.lines.last().expect("the command prints a result");
    let moved = last.strip_prefix(SETTLED).and_then(|rest| {
        rest.strip_prefix(": ")?.strip_suffix(&format!(" of {REPLICAS} replicas have moved"))?.parse().ok()
    });
    (moved.unwrap_or_else(|| panic!("{change:?}: {done:?}")), done.lines)
}

/// A row of the table of `quorate members`.
#[derive(Debug, PartialEq, Eq)]
struct MemberRow {
    address: String,
    standing: String,
    replicas: usize,
    share: String,
}

fn row(cluster: &Cluster, node: u8, standing: &str, replicas: usize, share: &str) -> MemberRow {
    let (standing, share) = (standing.to_owned(), share.to_owned());
    MemberRow { address: cluster.peer_address(node).to_string(), standing, replicas, share }
}

/// Parses the table of `quorate members` for a balanced cluster.
fn table(printed: &FinishedProcess) -> BTreeMap<u8, MemberRow> {
    let (title, rows, last) = match &printed.lines[..] {
        [title, rows @ .., tolerance, last] if tolerance.starts_with("tolerates ") => (title, rows, last),
        other => panic!("{other:?}"),
    };
    assert!(title.starts_with("node  address ") && last == SETTLED, "{printed:?}");
    let row = |line: &String| {
        let words: Vec<&str> = line.split_whitespace().collect();
        let [node, address, standing, "1", "-", replicas, share] = words[..] else { panic!("{line}") };
        let (address, standing, share) = (address.to_owned(), standing.to_owned(), share.to_owned());
        let replicas = replicas.parse().expect("a number");
        (node.parse().expect("a number"), MemberRow { address, standing, replicas, share })
    };
    rows.iter().map(row).collect()
}
