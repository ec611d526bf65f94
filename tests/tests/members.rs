//! Nodes join, drain, leave and are replaced under traffic. No acknowledged message is lost, no QoS 2 message
//! is duplicated, and no replica moves unnecessarily.

use broker_core::codec::packet::Connect;
use broker_core::codec::{QoS, ReasonCode, Version};
use std::collections::BTreeMap;
use std::fs;
use std::net::SocketAddr;
use std::sync::mpsc::{self, Receiver, Sender};
use std::thread;
use std::time::{Duration, Instant};
use tests::cluster::Cluster;
use tests::installed::has_loopback_network;
use tests::link::Link;
use tests::numbered::{NumberedSubscriber, Publisher, violations};
use tests::process::Finished;
use tests::stage::{AbandonOnPanic, Stage};

/// The timeout for an acknowledgement or a failover.
const LIMIT: Duration = Duration::from_secs(60);

/// The number of replicas: three for each of 16 shards and for the meta group.
const REPLICAS: usize = 17 * 3;

/// The protocol version, topic and QoS of each publisher.
const PUBLISHERS: [(Version, &str, QoS); 4] = [
    (Version::V3, "numbers/a/1", QoS::AtLeastOnce),
    (Version::V5, "numbers/a/2", QoS::ExactlyOnce),
    (Version::V5, "numbers/b/1", QoS::AtLeastOnce),
    (Version::V3, "numbers/b/2", QoS::ExactlyOnce),
];

/// The protocol version, name and filter of each subscriber, and the publishers that it matches.
const SUBSCRIBERS: [(Version, &str, &str, &[usize]); 3] = [
    (Version::V5, "all", "numbers/#", &[0, 1, 2, 3]),
    (Version::V3, "of a", "numbers/a/+", &[0, 1]),
    (Version::V5, "of 2", "numbers/+/2", &[1, 3]),
];

/// The node that each client begins with, publishers first.
const PLACES: [u8; 7] = [1, 1, 2, 3, 1, 2, 3];

const SETTLED: &str = "everything is where it should be";

#[test]
fn membership_changes_under_traffic_lose_and_duplicate_nothing() {
    if !has_loopback_network() {
        return;
    }
    let mut cluster = Cluster::start(3);
    let stage = Stage::new(&cluster, &PLACES);
    let mut subscribers = SUBSCRIBERS.map(|(version, name, ..)| NumberedSubscriber::new(version, name));
    for (subscriber, (_, _, filter, _)) in subscribers.iter_mut().zip(SUBSCRIBERS) {
        subscriber.subscribe(cluster.address(2), &[filter]).expect("the subscription is granted");
    }
    let (teller, news) = mpsc::channel();
    let (publishers, subscribers) = thread::scope(|scope| {
        let _abandon = AbandonOnPanic(&stage);
        let stage = &stage;
        let listening: Vec<_> = (PUBLISHERS.len()..)
            .zip(subscribers)
            .map(|(client, mut subscriber)| {
                let (_, _, _, hears) = SUBSCRIBERS[client - PUBLISHERS.len()];
                let teller = teller.clone();
                scope.spawn(move || {
                    let mut run =
                        |address| subscriber.run(address, hears.len(), || tell(&teller, client, address));
                    stage.persist(client, &mut run);
                    subscriber
                })
            })
            .collect();
        let publishing = [0, 1, 2, 3].map(|client| {
            let teller = teller.clone();
            scope.spawn(move || {
                let (version, topic, qos) = PUBLISHERS[client];
                let mut publisher = Publisher::new(version, topic, topic, qos);
                stage.persist(client, |address| {
                    publisher.run(address, || stage.goes_on(), || tell(&teller, client, address))
                });
                publisher
            })
        });
        change_members(&mut cluster, stage, &news);
        let begun = Instant::now();
        stage.finish();
        let publishers = publishing.map(|thread| thread.join().expect("the publisher finishes"));
        let subscribers = listening.into_iter().map(|thread| thread.join().expect("the subscriber finishes"));
        let subscribers = subscribers.collect::<Vec<_>>();
        println!("the clients finished after {} ms", begun.elapsed().as_millis());
        (publishers, subscribers)
    });
    for (subscriber, (_, name, _, hears)) in subscribers.iter().zip(SUBSCRIBERS) {
        for publisher in hears.iter().map(|client| &publishers[*client]) {
            let received = subscriber.received(publisher.topic());
            let found = violations(publisher.qos(), publisher.sent(), publisher.acknowledged(), received);
            assert!(found.is_empty(), "{name}, {}: {found:#?}", publisher.topic());
        }
    }
    let sent: u64 = publishers.iter().map(Publisher::sent).sum();
    let acknowledged: usize = publishers.iter().map(|publisher| publisher.acknowledged().len()).sum();
    assert_eq!(acknowledged as u64, sent, "all messages are acknowledged at the end");
    println!("{sent} messages, all acknowledged and received");
}

/// Applies the membership changes while the clients run.
fn change_members(cluster: &mut Cluster, stage: &Stage, news: &Receiver<News>) {
    await_all(news, "with three nodes");
    let before = table(&cluster.members(1, &[]));
    assert_eq!(before.keys().copied().collect::<Vec<_>>(), [1, 2, 3]);

    // A fourth node joins. It gets its share of the replicas, and no other replica moves.
    cluster.start_joiner(4, "");
    let not_yet = cluster.await_line(4, "the handshake with a member failed");
    assert!(not_yet.contains("add it with `quorate members join`"), "{not_yet}");
    let address = cluster.members_address(4).to_string();
    let (moved, lines) = change(cluster, 1, &["join", "4", &address]);
    assert_eq!(lines[0], "node 4 joins");
    assert_eq!(moved, REPLICAS / 4, "the fourth node's share, as in the core's test of the rebalancing plan");
    cluster.await_ready(4);
    stage.open(4, cluster.address(4));
    let after = table(&cluster.members(4, &[]));
    assert_eq!(after[&4], row(cluster, 4, "serves", moved, "12.8"));
    let held = |table: &BTreeMap<u8, Row>, node: u8| table[&node].replicas;
    let given: usize = (1..=3).map(|node| held(&before, node) - held(&after, node)).sum();
    assert_eq!(given, moved, "replicas moved only to the fourth node: {after:?}");
    await_all(news, "with four nodes");

    // Node 1 is drained: its clients move, and it holds no replica.
    let (_, lines) = change(cluster, 2, &["drain", "1"]);
    assert_eq!(lines[0], "node 1 is drained");
    assert_eq!(table(&cluster.members(2, &[]))[&1], row(cluster, 1, "drained", 0, "0.0"));
    let refused =
        Link::open(cluster.address(1), Connect::new(Version::V5, "late")).expect_err("node 1 is drained");
    assert_eq!(Link::sent_away_with(&refused), Some(ReasonCode::UseAnotherServer), "{refused}");
    stage.close(1);
    await_elsewhere(cluster.address(1), stage, news);

    // Two requests are refused: one that would leave too few members, and one with a wrong cluster secret.
    let refused = cluster.members(2, &["leave", "2"]);
    let sentence = "quorate: 2 serving members would remain, but each shard needs 3 replicas; add a member first, or replace this one";
    assert_eq!((refused.status.code(), &refused.lines[..]), (Some(1), &[sentence.to_owned()][..]));
    fs::write(cluster.folder().join("wrong"), "another secret of some length")
        .expect("the folder is writable");
    let refused = cluster.members_with(2, "/secret\"", "/wrong\"");
    let sentence = format!(
        "quorate: node 1 at {}: the cluster secrets differ; give all members the same `cluster.secret_file`",
        cluster.members_address(1)
    );
    assert_eq!((refused.status.code(), &refused.lines[..]), (Some(1), &[sentence][..]));

    // Node 1 leaves, and is stopped.
    let (moved, lines) = change(cluster, 1, &["leave", "1"]);
    assert_eq!((moved, lines[0].as_str()), (0, "node 1 leaves"));
    cluster.await_line(
        1,
        "this node is no member of the cluster any more, and holds no data: it may be switched off",
    );
    cluster.stop(1);
    await_all(news, "without the first node");

    // Node 3 loses its disk, and is refused with an empty one. Node 5 replaces it, and only node 3's replicas
    // move.
    let held = table(&cluster.members(2, &[]))[&3].replicas;
    stage.close(3);
    cluster.lose(3);
    cluster.start_node(3);
    cluster.await_line(3, "refuses this node: the data directory was lost or replaced with a new one");
    cluster.await_line(2, "claims to be member 3: the data directory was lost or replaced with a new one");
    cluster.kill_9(3);
    cluster.start_joiner(5, "");
    let address = cluster.members_address(5).to_string();
    let (moved, lines) = change(cluster, 5, &["replace", "3", "5", &address]);
    assert_eq!((moved, lines[0].as_str()), (held, "node 5 takes the place of node 3"));
    cluster.await_ready(5);
    stage.open(5, cluster.address(5));
    let last = table(&cluster.members(4, &[]));
    assert_eq!(last.keys().copied().collect::<Vec<_>>(), [2, 4, 5]);
    assert_eq!(last[&5], row(cluster, 5, "serves", held, "17.0"));
    let refused = cluster.members(4, &["join", "3", &address]);
    let sentence =
        "quorate: node ID 3 belonged to a removed member and cannot be reused; choose a new node ID";
    assert_eq!((refused.status.code(), &refused.lines[..]), (Some(1), &[sentence.to_owned()][..]));
    let refused = cluster.members(4, &["join", "6", &address]);
    assert_eq!(refused.status.code(), Some(1));
    assert!(refused.lines[0].contains(&format!("node 5 is already a member at {address}")), "{refused:?}");
    await_all(news, "with the new node");
}

#[test]
fn a_node_with_another_shard_count_gets_a_remedy_and_can_be_removed() {
    if !has_loopback_network() {
        return;
    }
    let mut cluster = Cluster::start(3);
    cluster.start_joiner(4, "shards = 8\n");
    let address = cluster.members_address(4).to_string();
    let joined = cluster.members(1, &["join", "4", &address]);
    assert!(joined.status.success(), "{joined:?}");
    assert_eq!(joined.lines, ["node 4 joins", "12 replicas are still to move"]);
    let line = cluster.await_line(4, "ERROR");
    let expected = "the cluster has 16 shards of 3 replicas, and this node is configured for 8 of 3, so it cannot be a member: set \
                    `cluster.shards = 16` and `cluster.replicas = 3`, and restart it with an empty data directory";
    assert!(line.contains(expected), "{line}");
    change(&cluster, 1, &["leave", "4"]);
    assert_eq!(table(&cluster.members(1, &[])).keys().copied().collect::<Vec<_>>(), [1, 2, 3]);
}

/// Changes the membership, and waits until rebalancing is complete. Returns the number of moved replicas and
/// the command's output.
fn change(cluster: &Cluster, node: u8, change: &[&str]) -> (usize, Vec<String>) {
    let begun = Instant::now();
    let done = cluster.members(node, &[change, &["--wait"]].concat());
    println!("{}: {} ms", change.join(" "), begun.elapsed().as_millis());
    assert!(done.status.success(), "{change:?}: {done:?}");
    let last = done.lines.last().expect("the command prints a result");
    let moved = last.strip_prefix(SETTLED).and_then(|rest| {
        rest.strip_prefix(": ")?.strip_suffix(&format!(" of {REPLICAS} replicas have moved"))?.parse().ok()
    });
    (moved.unwrap_or_else(|| panic!("{change:?}: {done:?}")), done.lines)
}

/// A row of the table of `quorate members`.
#[derive(Debug, PartialEq, Eq)]
struct Row {
    address: String,
    standing: String,
    replicas: usize,
    share: String,
}

fn row(cluster: &Cluster, node: u8, standing: &str, replicas: usize, share: &str) -> Row {
    let (standing, share) = (standing.to_owned(), share.to_owned());
    Row { address: cluster.members_address(node).to_string(), standing, replicas, share }
}

/// Parses the table of `quorate members` for a balanced cluster.
fn table(printed: &Finished) -> BTreeMap<u8, Row> {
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
        (node.parse().expect("a number"), Row { address, standing, replicas, share })
    };
    rows.iter().map(row).collect()
}

/// A client received an acknowledgement or a message at this node.
struct News {
    client: usize,
    address: SocketAddr,
}

fn tell(teller: &Sender<News>, client: usize, address: SocketAddr) {
    // The receiver is gone if the test has failed.
    let _ = teller.send(News { client, address });
}

/// Waits until every client makes new progress.
fn await_all(news: &Receiver<News>, when: &str) {
    news.try_iter().for_each(drop);
    let mut waiting: Vec<usize> = (0..PLACES.len()).collect();
    let end = Instant::now() + LIMIT;
    while !waiting.is_empty() {
        let next = news.recv_timeout(end.saturating_duration_since(Instant::now()));
        let next =
            next.unwrap_or_else(|error| panic!("clients {waiting:?} made no progress {when}: {error}"));
        waiting.retain(|client| *client != next.client);
    }
    println!("all clients made progress {when}");
}

/// Waits until every client makes progress at another node than the drained one at `address`.
fn await_elsewhere(address: SocketAddr, stage: &Stage, news: &Receiver<News>) {
    await_all(news, "elsewhere");
    let mut here: Vec<usize> = (0..PLACES.len()).filter(|client| stage.node_of(*client) == 1).collect();
    let end = Instant::now() + LIMIT;
    while !here.is_empty() {
        let next = news.recv_timeout(end.saturating_duration_since(Instant::now()));
        let next = next.unwrap_or_else(|error| panic!("clients {here:?} are still at {address}: {error}"));
        here.retain(|client| *client != next.client || next.address == address);
    }
}
