//! A rolling upgrade from the last release under load, while the archive records. Each node is stopped
//! gracefully or killed, and restarts with the current version. Further restarts happen in between.
//! `ci/upgrade` runs this.

use crate::fixtures::releases::{Release, await_level};
use broker_core::FeatureLevel;
use broker_core::codec::{QoS, Version};
use broker_core::internal::base::rng::Rng;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use tests::numbered::{NumberedPublisher, NumberedSubscriber};
use tests::workload::{PublisherSpec, SubscriberSpec, Workload, WorkloadOutcome};
use tests::{Cluster, Workdir, binary_under_test, eventually, number_from_env};

/// The default number of upgrades.
const UPGRADES: u64 = 10;

/// The number of acknowledgements that count as progress of a publisher.
const PROGRESS_MIN: u32 = 20;

pub(crate) const PUBLISHERS: [PublisherSpec; 4] = [
    (1, Version::V3, "numbers/1", QoS::AtLeastOnce),
    (2, Version::V5, "numbers/2", QoS::ExactlyOnce),
    (3, Version::V5, "numbers/3", QoS::AtLeastOnce),
    (1, Version::V3, "numbers/4", QoS::ExactlyOnce),
];

pub(crate) const SUBSCRIBERS: [SubscriberSpec; 2] = [
    (2, Version::V5, "subscriber", "numbers/#", &[0, 1, 2, 3]),
    (3, Version::V3, "subscriber of 3.1.1", "numbers/#", &[0, 1, 2, 3]),
];

/// A shared subscription whose members stay offline throughout. Its backlog must reach a member that joins
/// later.
const GROUP: &str = "$share/workers/numbers/#";

/// The orders in which nodes can be replaced.
const ORDERS: [[u8; 3]; 6] = [[1, 2, 3], [3, 1, 2], [2, 3, 1], [3, 2, 1], [1, 3, 2], [2, 1, 3]];

#[test]
#[ignore = "ci/upgrade runs it: it needs the released program"]
fn rolling_upgrades_lose_and_duplicate_nothing() {
    let (release, released) = Release::from_environment();
    let upgrades = number_from_env("QUORATE_UPGRADES", UPGRADES);
    let (mut lost, mut duplicated, mut violations, mut longest) = (0, 0, Vec::new(), Duration::ZERO);
    for seed in 1..=upgrades {
        let report = upgrade(seed, &released, release.level);
        println!("upgrade {seed}: {report}");
        lost += report.lost;
        duplicated += report.duplicated;
        violations.extend(report.violations);
        longest = longest.max(report.published).max(report.received);
    }
    println!(
        "{upgrades} upgrades: {lost} lost, {duplicated} duplicated, longest pause {} ms",
        longest.as_millis()
    );
    assert!(violations.is_empty(), "{violations:#?}");
}

/// The result of one upgrade.
#[derive(Debug, Default)]
struct UpgradeReport {
    /// The restarts, in order.
    steps: String,
    messages: u64,
    /// The number of acknowledged messages that were never received.
    lost: usize,
    /// The number of QoS 2 messages that were received twice.
    duplicated: usize,
    /// All violations.
    violations: Vec<String>,
    /// The longest time in which a publisher received no acknowledgement.
    published: Duration,
    /// The longest time in which a subscriber received nothing.
    received: Duration,
    /// The time from the last node's readiness until all nodes knew the new feature level, if it rose.
    rose_in: Option<Duration>,
}

impl std::fmt::Display for UpgradeReport {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let UpgradeReport { steps, messages, lost, duplicated, .. } = self;
        write!(
            f,
            "{steps}; {messages} messages, {lost} lost, {duplicated} duplicated, longest pause {} ms \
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
fn upgrade(seed: u64, released: &Path, level: FeatureLevel) -> UpgradeReport {
    let mut cluster =
        Cluster::builder(3).dir(&Workdir::with_binary(released)).config(Cluster::FOR_TRAFFIC).start();
    await_level(&mut cluster, level);
    // On a busy host, the command can time out before a copy records.
    eventually(|| cluster.run("archive add numbers/# --config 1.toml").status.success());
    for (version, name) in [(Version::V5, "absent worker"), (Version::V3, "absent worker of 3.1.1")] {
        NumberedSubscriber::subscribe(cluster.address(3), version, name, &[GROUP]);
    }
    let workload = Workload::start(&cluster, &PUBLISHERS, &SUBSCRIBERS);
    let (binaries, rng) =
        (cluster.nodes().map(|node| (node, released.to_owned())).collect(), Rng::from_seed(seed));
    let mut rolling =
        RollingUpgrade { cluster: &mut cluster, binaries, workload: &workload, rng, steps: String::new() };
    let order = ORDERS[usize::try_from(seed).expect("a small number") % ORDERS.len()];
    let mut report = UpgradeReport {
        rose_in: rolling.run(order, level),
        steps: rolling.steps,
        ..UpgradeReport::default()
    };
    let WorkloadOutcome { publishers, subscribers, longest_pauses } = workload.finish();
    let (published, received) = longest_pauses.split_at(PUBLISHERS.len());
    [report.published, report.received] =
        [published, received].map(|pauses| pauses.iter().copied().max().unwrap_or_default());
    let mut worker = NumberedSubscriber::subscribe(cluster.address(1), Version::V5, "new worker", &[GROUP]);
    worker.run(cluster.address(1), PUBLISHERS.len()).expect("the backlog of the group arrives");
    for publisher in &publishers {
        check(publisher, worker.received(publisher.topic()), "the group", &mut report);
        for node in cluster.nodes() {
            let archived = archived_numbers(&cluster, node, publisher.topic());
            check(publisher, &archived, &format!("the archive of node {node}"), &mut report);
        }
        report.messages += publisher.sent();
        for (subscriber, _) in &subscribers {
            check(publisher, subscriber.received(publisher.topic()), "a subscriber", &mut report);
        }
    }
    report
}

/// A cluster that is being upgraded.
struct RollingUpgrade<'a> {
    cluster: &'a mut Cluster,
    /// The executable of each node.
    binaries: BTreeMap<u8, PathBuf>,
    workload: &'a Workload,
    rng: Rng,
    steps: String,
}

impl RollingUpgrade<'_> {
    /// Upgrades each node. Returns how long the cluster then took to raise its feature level from
    /// `old_level`, or `None` if that is still the newest one.
    fn run(&mut self, order: [u8; 3], old_level: FeatureLevel) -> Option<Duration> {
        self.await_publishers();
        for node in order {
            if self.rng.chance(1, 2) {
                let other = self.random_node();
                self.restart(other, true, "same version");
            }
            let killed = self.rng.chance(1, 2);
            self.binaries.insert(node, binary_under_test());
            self.restart(node, killed, "replaced");
        }
        // A node logs the new feature level only if it is running when the cluster raises it, so check before
        // the next restart.
        let rose_in = (old_level < FeatureLevel::NEWEST).then(|| {
            let start = Instant::now();
            await_level(self.cluster, FeatureLevel::NEWEST);
            start.elapsed()
        });
        self.await_publishers();
        let last = self.random_node();
        self.restart(last, true, "after the upgrade");
        rose_in
    }

    /// Kills or gracefully stops a node, restarts it with its executable, and waits until it is ready and all
    /// publishers make progress.
    fn restart(&mut self, node: u8, killed: bool, reason: &str) {
        let comma = if self.steps.is_empty() { "" } else { ", " };
        let how = if killed { "killed" } else { "stopped" };
        write!(self.steps, "{comma}{node} {how} ({reason})").expect("writing to a string cannot fail");
        println!("node {node} is {how} ({reason})");
        self.workload.remove_node(node);
        if killed {
            self.cluster.kill(node);
        } else {
            self.cluster.stop(node);
        }
        self.await_publishers();
        self.cluster.install(&self.binaries[&node]);
        self.cluster.start_all();
        self.workload.add_node(self.cluster, node);
        self.await_publishers();
    }

    fn random_node(&mut self) -> u8 {
        *self.rng.pick(&[1, 2, 3])
    }

    /// Waits until each publisher has received several new acknowledgements.
    fn await_publishers(&mut self) {
        self.workload.discard_progress();
        let mut missing = [PROGRESS_MIN; PUBLISHERS.len()];
        self.workload.await_progress(|progress| {
            if let Some(missing) = missing.get_mut(progress.client) {
                *missing = missing.saturating_sub(1);
            }
            missing == [0; PUBLISHERS.len()]
        });
    }
}

/// The sorted numbers on `topic` in an export of `node`, which must report no gap.
fn archived_numbers(cluster: &Cluster, node: u8, topic: &str) -> Vec<u64> {
    let export =
        cluster.run(&format!("export {topic} --format jsonl --raw --config {node}.toml")).assert_success();
    // A publisher's last message has no number, which causes the only expected warning.
    assert!(export.stderr.lines().all(|line| line.contains("not a number")), "{}", export.stderr);
    let number = |line| {
        let row: Value = serde_json::from_str(line).expect(line);
        row["payload"].to_string().trim_matches('"').parse().ok()
    };
    let mut numbers = Vec::from_iter(export.stdout.lines().filter_map(number));
    numbers.sort_unstable();
    numbers
}

/// Counts the lost and duplicated messages among those that `receiver` has, and collects all violations.
fn check(publisher: &NumberedPublisher, received: &[u64], receiver: &str, report: &mut UpgradeReport) {
    let once: BTreeSet<u64> = received.iter().copied().collect();
    report.lost += publisher.acknowledged().difference(&once).count();
    if publisher.qos() == QoS::ExactlyOnce {
        report.duplicated += received.len() - once.len();
    }
    let found = publisher.violations(received);
    report.violations.extend(
        found.into_iter().map(|violation| format!("{} to {receiver}: {violation}", publisher.topic())),
    );
    publisher.assert_acknowledged();
}
