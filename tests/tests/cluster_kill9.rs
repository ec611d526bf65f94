//! Repeated `kill -9` of cluster members under traffic. Clients fail over, no acknowledged message is lost,
//! and no QoS 2 message is duplicated.
//!
//! The environment variable `QUORATE_KILL_ROUNDS` overrides the number of rounds. CI sets 20.

use broker_core::codec::{QoS, Version};
use broker_core::internal::base::rng::Rng;
use std::env;
use std::net::SocketAddr;
use std::sync::mpsc::{self, Receiver, Sender};
use std::thread;
use std::time::{Duration, Instant};
use tests::cluster::Cluster;
use tests::installed::has_loopback_network;
use tests::numbered::{NumberedSubscriber, Publisher, violations};
use tests::stage::{AbandonOnPanic, Stage};

const NODES: u8 = 3;

/// The default number of rounds.
const ROUNDS: u64 = 4;

/// The timeout for an acknowledgement or a failover.
const LIMIT: Duration = Duration::from_secs(60);

/// The protocol version, topic and QoS of each publisher.
const PUBLISHERS: [(Version, &str, QoS); 2] =
    [(Version::V3, "numbers/1", QoS::AtLeastOnce), (Version::V5, "numbers/2", QoS::ExactlyOnce)];

/// The clients' indexes in [`Stage`]. The publishers are 0 and 1.
const SUBSCRIBER: usize = 2;

/// The node or nodes to kill in each round.
#[derive(Clone, Copy, Debug)]
enum Victim {
    NodeOfTheSubscriber,
    NodeOfAPublisher,
    LeaderOfTheBusiestShard,
    All,
}

#[test]
fn killing_the_node_with_the_subscriber_loses_and_duplicates_nothing() {
    survives(Victim::NodeOfTheSubscriber, 1);
}

#[test]
fn killing_the_node_with_a_publisher_loses_and_duplicates_nothing() {
    survives(Victim::NodeOfAPublisher, 2);
}

#[test]
fn killing_the_leader_of_the_busiest_shard_loses_and_duplicates_nothing() {
    survives(Victim::LeaderOfTheBusiestShard, 3);
}

#[test]
fn killing_all_nodes_at_once_loses_and_duplicates_nothing() {
    survives(Victim::All, 4);
}

/// Kills `victim` in every round, and checks the received messages.
fn survives(victim: Victim, seed: u64) {
    if !has_loopback_network() {
        return;
    }
    let rounds = env::var("QUORATE_KILL_ROUNDS").map_or(ROUNDS, |text| text.parse().expect("a number"));
    let mut cluster = Cluster::start(NODES);
    let stage = Stage::new(&cluster, &[1, 1, 2]);
    let mut subscriber = NumberedSubscriber::new(Version::V5, "subscriber");
    subscriber.subscribe(cluster.address(2), &["numbers/#"]).expect("the subscription is granted");
    let (teller, news) = mpsc::channel();
    let begun = Instant::now();
    let (publishers, subscriber, pauses) = thread::scope(|scope| {
        let _abandon = AbandonOnPanic(&stage);
        let received = teller.clone();
        let stage = &stage;
        let listening = scope.spawn(move || {
            stage.persist(SUBSCRIBER, |address| {
                subscriber.run(address, PUBLISHERS.len(), || tell(&received, News::Received(address)))
            });
            subscriber
        });
        let publishing = [0, 1].map(|number| {
            let acknowledged = teller.clone();
            scope.spawn(move || publish(stage, number, &acknowledged))
        });
        let mut rng = Rng::from_seed(seed);
        let mut pauses = Vec::new();
        let mut counts = [0; 2];
        for _ in 0..rounds {
            count(rng.between(20, 300), &news, &mut counts);
            pauses.push(kill(victim, &mut cluster, stage, &news, &mut counts));
        }
        stage.finish();
        let publishers = publishing.map(|thread| thread.join().expect("the publisher finishes"));
        (publishers, listening.join().expect("the subscriber finishes"), pauses)
    });

    let mut sent = 0;
    for publisher in &publishers {
        let received = subscriber.received(publisher.topic());
        let found = violations(publisher.qos(), publisher.sent(), publisher.acknowledged(), received);
        assert!(found.is_empty(), "{}, {} sent: {found:#?}", publisher.topic(), publisher.sent());
        assert_eq!(
            publisher.acknowledged().len() as u64,
            publisher.sent(),
            "all messages are acknowledged at the end"
        );
        sent += publisher.sent();
    }
    let acknowledged = pauses.iter().map(|pauses| pauses.acknowledged).collect();
    let received = pauses.iter().filter_map(|pauses| pauses.received).collect();
    println!(
        "{victim:?}: {rounds} rounds and {sent} messages in {} s; after a kill publishers were acknowledged again {}, the subscriber of \
         the killed node received again {}",
        begun.elapsed().as_secs(),
        spread(acknowledged),
        spread(received)
    );
}

/// The median and the longest.
fn spread(mut pauses: Vec<Duration>) -> String {
    pauses.sort_unstable();
    match (pauses.get(pauses.len() / 2), pauses.last()) {
        (Some(median), Some(longest)) => {
            format!("after {} ms (median), {} ms (longest)", median.as_millis(), longest.as_millis())
        }
        _ => "(no samples)".to_owned(),
    }
}

/// A client's report of its progress.
enum News {
    /// This publisher received an acknowledgement.
    Acknowledged(usize),
    /// The subscriber received a message from the node at this address.
    Received(SocketAddr),
}

fn tell(teller: &Sender<News>, news: News) {
    // The receiver is gone if the test has failed.
    let _ = teller.send(news);
}

/// The failover times after each kill.
#[derive(Clone, Copy, Debug)]
struct Pauses {
    /// The time until each publisher received an acknowledgement.
    acknowledged: Duration,
    /// The time until the subscriber received a message from another node, if its node was killed.
    received: Option<Duration>,
}

/// Runs one publisher until it has finished.
fn publish(stage: &Stage, number: usize, teller: &Sender<News>) -> Publisher {
    let (version, topic, qos) = PUBLISHERS[number];
    let mut publisher = Publisher::new(version, topic, topic, qos);
    let note = || tell(teller, News::Acknowledged(number));
    stage.persist(number, |address| publisher.run(address, || stage.goes_on(), note));
    publisher
}

/// Kills the victims, waits until all clients make progress, and restarts the victims.
fn kill(
    victim: Victim,
    cluster: &mut Cluster,
    stage: &Stage,
    news: &Receiver<News>,
    counts: &mut [u64; 2],
) -> Pauses {
    let home = stage.node_of(SUBSCRIBER);
    let killed: Vec<u8> = match victim {
        Victim::NodeOfTheSubscriber => vec![home],
        Victim::NodeOfAPublisher => vec![stage.node_of(1)],
        Victim::LeaderOfTheBusiestShard => {
            let busiest = usize::from(counts[1] > counts[0]);
            vec![cluster.leader_of(PUBLISHERS[busiest].1)]
        }
        Victim::All => cluster.nodes().collect(),
    };
    let begun = Instant::now();
    for node in &killed {
        cluster.kill_9(*node);
        stage.close(*node);
    }
    // Discard earlier acknowledgements, which do not show progress after the kill.
    while let Ok(news) = news.try_recv() {
        note(&news, counts);
    }
    let all_down = killed.len() == usize::from(NODES);
    if all_down {
        restart(&killed, cluster, stage);
    }
    let pauses = await_all(cluster.address(home), killed == [home], begun, news, counts);
    count(20, news, counts);
    if !all_down {
        restart(&killed, cluster, stage);
    }
    killed.iter().for_each(|node| cluster.await_ready(*node));
    pauses
}

/// Waits until both publishers receive acknowledgements again. With `moves`, also waits until the subscriber
/// receives from another node than `home`.
fn await_all(
    home: SocketAddr,
    moves: bool,
    begun: Instant,
    news: &Receiver<News>,
    counts: &mut [u64; 2],
) -> Pauses {
    let (mut acknowledged, mut received) = ([None; 2], None);
    while acknowledged.contains(&None) || moves && received.is_none() {
        let next = next(news);
        note(&next, counts);
        let went_on = match next {
            News::Acknowledged(number) => &mut acknowledged[number],
            News::Received(address) if address != home => &mut received,
            News::Received(_) => continue,
        };
        went_on.get_or_insert_with(|| begun.elapsed());
    }
    let acknowledged = acknowledged.into_iter().flatten().max().expect("there are publishers");
    Pauses { acknowledged, received: received.filter(|_| moves) }
}

fn restart(nodes: &[u8], cluster: &mut Cluster, stage: &Stage) {
    for node in nodes {
        cluster.start_node(*node);
        stage.open(*node, cluster.address(*node));
    }
}

/// Waits for the given number of acknowledgements.
fn count(how_many: u64, news: &Receiver<News>, counts: &mut [u64; 2]) {
    let end = counts.iter().sum::<u64>() + how_many;
    while counts.iter().sum::<u64>() < end {
        note(&next(news), counts);
    }
}

fn note(news: &News, counts: &mut [u64; 2]) {
    if let News::Acknowledged(number) = news {
        counts[*number] += 1;
    }
}

fn next(news: &Receiver<News>) -> News {
    news.recv_timeout(LIMIT).unwrap_or_else(|error| panic!("no client made progress: {error}"))
}
