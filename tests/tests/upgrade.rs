//! A rolling upgrade from a released version under load. Each node is stopped gracefully or killed, and
//! restarts with the current version. Further restarts happen in between. `ci/upgrade` runs this.

use crate::fixtures::releases::{Release, await_level};
use broker_core::FeatureLevel;
use broker_core::codec::{QoS, Version};
use broker_core::internal::base::rng::Rng;
use std::collections::{BTreeMap, BTreeSet};
use std::env;
use std::fmt::Write as _;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{self, Receiver, Sender};
use std::thread;
use std::time::{Duration, Instant};
use tests::cluster::{self, Cluster, Settings};
use tests::numbered::{NumberedSubscriber, Publisher, violations};
use tests::stage::{AbandonOnPanic, Stage};

/// The default number of upgrades.
const UPGRADES: u64 = 10;

/// The timeout for an acknowledgement.
const LIMIT: Duration = Duration::from_secs(60);

/// The number of acknowledgements that count as progress of a publisher.
const SOME: u32 = 20;

/// The protocol version, topic and QoS of each publisher.
const PUBLISHERS: [(Version, &str, QoS); 4] = [
    (Version::V3, "numbers/1", QoS::AtLeastOnce),
    (Version::V5, "numbers/2", QoS::ExactlyOnce),
    (Version::V5, "numbers/3", QoS::AtLeastOnce),
    (Version::V3, "numbers/4", QoS::ExactlyOnce),
];

/// The subscribers, which match all publishers.
const SUBSCRIBERS: [(Version, &str); 2] = [(Version::V5, "subscriber"), (Version::V3, "subscriber of 3.1.1")];

/// A shared subscription whose members stay offline throughout. Its backlog must reach a member that joins
/// later.
const GROUP: &str = "$share/workers/numbers/#";

/// The node that each client begins with, publishers first.
const PLACES: [u8; 6] = [1, 2, 3, 1, 2, 3];

/// The orders in which nodes can be replaced.
const ORDERS: [[u8; 3]; 6] = [[1, 2, 3], [3, 1, 2], [2, 3, 1], [3, 2, 1], [1, 3, 2], [2, 1, 3]];

#[test]
#[ignore = "ci/upgrade runs it: it needs the released program"]
fn rolling_upgrades_lose_and_duplicate_nothing() {
    let (release, released) = Release::from_environment();
    let upgrades = env::var("QUORATE_UPGRADES").map_or(UPGRADES, |text| text.parse().expect("a number"));
    let (mut lost, mut doubled, mut wrong, mut longest) = (0, 0, Vec::new(), Duration::ZERO);
    for seed in 1..=upgrades {
        let done = upgrade(seed, &released, release.level);
        println!("upgrade {seed}: {done}");
        lost += done.lost;
        doubled += done.doubled;
        wrong.extend(done.wrong);
        longest = longest.max(done.published).max(done.received);
    }
    println!(
        "{upgrades} upgrades: {lost} lost, {doubled} duplicated, longest pause {} ms",
        longest.as_millis()
    );
    assert!(wrong.is_empty(), "{wrong:#?}");
}

/// The result of one upgrade.
#[derive(Debug, Default)]
struct Done {
    /// The restarts, in order.
    steps: String,
    messages: u64,
    /// The number of acknowledged messages that were never received.
    lost: usize,
    /// The number of QoS 2 messages that were received twice.
    doubled: usize,
    /// All violations.
    wrong: Vec<String>,
    /// The longest time in which a publisher received no acknowledgement.
    published: Duration,
    /// The longest time in which a subscriber received nothing.
    received: Duration,
    /// The time from the last node's readiness until all nodes knew the new feature level, if it rose.
    rose_in: Option<Duration>,
}

impl std::fmt::Display for Done {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Done { steps, messages, lost, doubled, .. } = self;
        write!(
            f,
            "{steps}; {messages} messages, {lost} lost, {doubled} duplicated, longest pause {} ms \
             (publishers), {} ms (subscribers)",
            self.published.as_millis(),
            self.received.as_millis(),
        )?;
        match self.rose_in {
            Some(delay) => write!(f, ", at the new level after {} ms", delay.as_millis()),
            None => write!(f, ", at the same level"),
        }
    }
}

/// Upgrades one cluster. `level` is the newest feature level of the `released` version.
fn upgrade(seed: u64, released: &Path, level: FeatureLevel) -> Done {
    let mut cluster = Cluster::found(3, Settings { binary: released.to_owned(), ..Settings::default() });
    await_level(&mut cluster, level);
    let stage = Stage::new(&cluster, &PLACES);
    let mut subscribers = SUBSCRIBERS.map(|(version, name)| NumberedSubscriber::new(version, name));
    for subscriber in &mut subscribers {
        subscriber.subscribe(cluster.address(2), &["numbers/#"]).expect("the subscription is granted");
    }
    for (version, name) in [(Version::V5, "absent worker"), (Version::V3, "absent worker of 3.1.1")] {
        NumberedSubscriber::new(version, name)
            .subscribe(cluster.address(3), &[GROUP])
            .expect("the subscription is granted");
    }
    let (teller, news) = mpsc::channel();
    let mut done = Done::default();
    let (publishers, subscribers) = thread::scope(|scope| {
        let _abandon = AbandonOnPanic(&stage);
        let stage = &stage;
        let listening: Vec<_> = (PUBLISHERS.len()..)
            .zip(subscribers)
            .map(|(client, mut subscriber)| {
                scope.spawn(move || {
                    let mut pause = Pause::default();
                    stage.persist(client, |address| {
                        subscriber.run(address, PUBLISHERS.len(), || pause.ends())
                    });
                    (subscriber, pause.longest)
                })
            })
            .collect();
        let publishing = [0, 1, 2, 3].map(|client| {
            let teller = teller.clone();
            scope.spawn(move || publish(stage, client, &teller))
        });
        let binaries = cluster.nodes().map(|node| (node, released.to_owned())).collect();
        let rng = Rng::from_seed(seed);
        let mut roll =
            Roll { cluster: &mut cluster, binaries, stage, news: &news, rng, steps: String::new() };
        let order = ORDERS[usize::try_from(seed).expect("a small number") % ORDERS.len()];
        done.rose_in = roll.through(order, level);
        done.steps = roll.steps;
        stage.finish();
        let publishers = publishing.map(|thread| thread.join().expect("the publisher finishes"));
        let subscribers = listening.into_iter().map(|thread| thread.join().expect("the subscriber finishes"));
        (publishers, subscribers.collect::<Vec<_>>())
    });
    done.published = publishers.iter().map(|(_, pause)| *pause).max().unwrap_or_default();
    done.received = subscribers.iter().map(|(_, pause)| *pause).max().unwrap_or_default();
    let mut worker = NumberedSubscriber::new(Version::V5, "new worker");
    worker.subscribe(cluster.address(1), &[GROUP]).expect("the subscription is granted");
    worker.run(cluster.address(1), PUBLISHERS.len(), || {}).expect("the backlog of the group arrives");
    for (publisher, _) in &publishers {
        judge(publisher, &worker, &mut done);
        done.messages += publisher.sent();
        subscribers.iter().for_each(|(subscriber, _)| judge(publisher, subscriber, &mut done));
    }
    done
}

/// A cluster that is being upgraded.
struct Roll<'a> {
    cluster: &'a mut Cluster,
    /// The executable of each node.
    binaries: BTreeMap<u8, PathBuf>,
    stage: &'a Stage,
    /// Receives the index of each publisher that gets an acknowledgement.
    news: &'a Receiver<usize>,
    rng: Rng,
    steps: String,
}

impl Roll<'_> {
    /// Upgrades each node. Returns how long the cluster then took to rise from `old_level`, or `None` if that
    /// is still the newest level.
    fn through(&mut self, order: [u8; 3], old_level: FeatureLevel) -> Option<Duration> {
        self.await_all();
        for node in order {
            if self.rng.chance(1, 2) {
                let other = self.any();
                self.restart(other, true, "as it is");
            }
            let killed = self.rng.chance(1, 2);
            self.binaries.insert(node, cluster::binary());
            self.restart(node, killed, "replaced");
        }
        // A node logs the new level only if it is running when the level rises. No node has restarted since.
        let rose_in = (old_level < FeatureLevel::NEWEST).then(|| {
            let begun = Instant::now();
            await_level(self.cluster, FeatureLevel::NEWEST);
            begun.elapsed()
        });
        self.await_all();
        let last = self.any();
        self.restart(last, true, "after the upgrade");
        rose_in
    }

    /// Kills or gracefully stops a node, restarts it with its executable, and waits until it is ready and all
    /// publishers make progress.
    fn restart(&mut self, node: u8, killed: bool, why: &str) {
        let comma = if self.steps.is_empty() { "" } else { ", " };
        let how = if killed { "killed" } else { "stopped" };
        write!(self.steps, "{comma}{node} {how} ({why})").expect("writing to a string cannot fail");
        self.stage.close(node);
        if killed {
            self.cluster.kill_9(node);
        } else {
            self.cluster.stop(node);
        }
        self.await_all();
        self.cluster.install(&self.binaries[&node]);
        self.cluster.start_node(node);
        self.cluster.await_ready(node);
        self.stage.open(node, self.cluster.address(node));
        self.await_all();
    }

    fn any(&mut self) -> u8 {
        *self.rng.pick(&[1, 2, 3])
    }

    /// Waits until each publisher has received several new acknowledgements.
    fn await_all(&mut self) {
        while self.news.try_recv().is_ok() {}
        let mut missing = [SOME; PUBLISHERS.len()];
        while missing.iter().any(|missing| *missing > 0) {
            let client = self.news.recv_timeout(LIMIT);
            let client =
                client.unwrap_or_else(|error| panic!("no publisher made progress: {error}; {}", self.steps));
            missing[client] = missing[client].saturating_sub(1);
        }
    }
}

/// Counts the lost and duplicated messages, and collects all violations.
fn judge(publisher: &Publisher, subscriber: &NumberedSubscriber, done: &mut Done) {
    let received = subscriber.received(publisher.topic());
    let once: BTreeSet<u64> = received.iter().copied().collect();
    done.lost += publisher.acknowledged().difference(&once).count();
    if publisher.qos() == QoS::ExactlyOnce {
        done.doubled += received.len() - once.len();
    }
    let found = violations(publisher.qos(), publisher.sent(), publisher.acknowledged(), received);
    done.wrong.extend(found.into_iter().map(|what| format!("{}: {what}", publisher.topic())));
    assert_eq!(
        publisher.acknowledged().len() as u64,
        publisher.sent(),
        "in the end everything is acknowledged"
    );
}

/// Runs one publisher until it has finished. Returns its longest pause.
fn publish(stage: &Stage, client: usize, teller: &Sender<usize>) -> (Publisher, Duration) {
    let (version, topic, qos) = PUBLISHERS[client];
    let mut publisher = Publisher::new(version, topic, topic, qos);
    let mut pause = Pause::default();
    stage.persist(client, |address: SocketAddr| {
        let note = || {
            pause.ends();
            // The receiver is gone if the test has failed.
            let _ = teller.send(client);
        };
        publisher.run(address, || stage.goes_on(), note)
    });
    (publisher, pause.longest)
}

/// Measures the longest interval between two signs of progress.
#[derive(Debug, Default)]
struct Pause {
    last: Option<Instant>,
    longest: Duration,
}

impl Pause {
    fn ends(&mut self) {
        let now = Instant::now();
        let pause = self.last.replace(now).map_or(Duration::ZERO, |last| now - last);
        self.longest = self.longest.max(pause);
    }
}
