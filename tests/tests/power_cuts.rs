//! Power cuts under traffic. Unlike `kill -9`, they discard the page cache and the disk's write cache, so
//! they test the syncs. No acknowledged message is lost or reordered, and no QoS 2 message is duplicated.
//!
//! `QUORATE_POWER_CUT_SEED` selects the disks' speeds and the faults. It does not fix the timing.

use broker_core::codec::{QoS, Version};
use broker_core::internal::base::rng::Rng;
use quorate_process::{Cluster, DiskModel, Signal};
use std::net::SocketAddr;
use std::process::Command;
use std::thread;
use std::time::Duration;
use tests::numbered::NumberedSubscriber;
use tests::workload::{PublisherSpec, Workload, WorkloadOutcome};
use tests::{binary_under_test, eventually, number_from_env, succeed};

const PUBLISHERS: [PublisherSpec; 2] =
    [(1, Version::V3, "numbers/1", QoS::AtLeastOnce), (3, Version::V5, "numbers/2", QoS::ExactlyOnce)];
const SOURCES: &[usize] = &[0, 1];

/// Small files, so that cuts also hit new log segments and snapshots.
const OPTIONS: &str = "storage.segment_bytes = 65536\nstorage.snapshot_log_bytes = 262144\n";

/// More acknowledgements than can be left in the sockets of killed nodes.
const ACKNOWLEDGEMENTS_MIN: u64 = 40;

/// The moment at which all nodes lose their power.
#[derive(Clone, Copy, Debug)]
enum PowerCutMoment {
    /// A publisher has just received an acknowledgement.
    AtAcknowledgement,
    /// The nodes are starting after another cut.
    DuringRecovery,
    /// The nodes have recovered from `kill -9`, which left unsynced writes in the page cache.
    AfterKill,
    /// The nodes have just shut down gracefully.
    AfterShutdown,
    /// One node has returned from a cut of its own, and is catching up.
    AfterCutOfOneNode,
}

const CUTS: [PowerCutMoment; 6] = [
    PowerCutMoment::AfterShutdown,
    PowerCutMoment::AtAcknowledgement,
    PowerCutMoment::DuringRecovery,
    PowerCutMoment::AfterKill,
    PowerCutMoment::AtAcknowledgement,
    PowerCutMoment::AfterCutOfOneNode,
];

#[test]
#[ignore = "ci/power-cuts runs it: it needs root"]
fn one_node_loses_and_duplicates_nothing() {
    let sent = PowerCutCluster::start(1, "").run(&PUBLISHERS, &CUTS.repeat(6)).assert_delivered();
    println!("one node: all {sent} messages arrived");
}

#[test]
#[ignore = "ci/power-cuts runs it: it needs root"]
fn three_nodes_lose_and_duplicate_nothing() {
    let sent = PowerCutCluster::start(3, "").run(&PUBLISHERS, &CUTS.repeat(3)).assert_delivered();
    println!("three nodes: all {sent} messages arrived");
}

/// The control, which shows that the other tests can fail.
#[test]
#[ignore = "ci/power-cuts runs it: it needs root"]
fn async_durability_loses_acknowledged_messages() {
    // The shutdown persists the sessions, so only messages are lost.
    let cuts = [&[PowerCutMoment::AfterShutdown][..], &[PowerCutMoment::AtAcknowledgement; 5]].concat();
    let outcome = PowerCutCluster::start(1, "durability = 'async'").run(&PUBLISHERS[..1], &cuts);
    let publisher = &outcome.publishers[0];
    let (absent, _) = outcome.subscribers.last().expect("the absent subscriber is the last one");
    let received = absent.received(publisher.topic());
    let found = publisher.violations(received);
    let lost = found.iter().filter(|violation| violation.contains("never received")).count();
    println!("control: {lost} of {} messages were lost", publisher.sent());
    assert!(lost > 0, "the cuts have discarded no acknowledged message");
}

#[test]
#[ignore = "ci/power-cuts runs it: it needs root"]
fn cut_discards_unsynced_data_and_names() {
    let mut cluster = Cluster::temporary("sh".as_ref()).unwrap();
    cluster.add_program("shell", |_| Ok(Command::new("true"))).unwrap();
    cluster[0].add_disk(DiskModel::SD_CARD).unwrap();
    let data = cluster[0].data_dir();
    let shell = |script| succeed(Command::new("sh").args(["-ec", script]).current_dir(&data)).stdout;
    // The remount keeps ext4 from committing its journal in the background.
    shell("mount -o remount,commit=600 \"$PWD\"; echo old >a; sync a .; echo new 1<>a; mv a b; echo new >c");
    cluster.cut_power(&[0], &mut || false).unwrap();
    assert_eq!(shell("ls; cat a"), "a\nlost+found\nold\n");
}

/// Nodes with a modelled disk each.
struct PowerCutCluster {
    cluster: Cluster,
    addresses: Vec<SocketAddr>,
    rng: Rng,
}

impl PowerCutCluster {
    fn start(nodes: usize, options: &str) -> Self {
        let mut rng = Rng::from_seed(number_from_env("QUORATE_POWER_CUT_SEED", 1));
        let mut cluster = Cluster::temporary(&binary_under_test()).unwrap();
        let addresses = cluster.add_nodes(nodes, &format!("{OPTIONS}{options}")).unwrap();
        for node in cluster.iter_mut() {
            // A slow flush widens the time in which a premature acknowledgement is exposed.
            let flush_time = Duration::from_millis(rng.between(3, 25));
            node.add_disk(DiskModel { flush_time, ..DiskModel::SD_CARD }).unwrap();
        }
        let mut site = PowerCutCluster { cluster, addresses, rng };
        site.start_nodes(None);
        site
    }

    /// Injects the `cuts`. One subscriber receives meanwhile, and another only afterwards, so all its
    /// messages come from the disks.
    fn run(mut self, publishers: &[PublisherSpec], cuts: &[PowerCutMoment]) -> WorkloadOutcome {
        let sources = &SOURCES[..publishers.len()];
        let mut absent =
            NumberedSubscriber::subscribe(self.addresses[0], Version::V5, "absent", &["numbers/#"]);
        let nodes = (1..).zip(self.addresses.iter().copied()).collect();
        let workload =
            Workload::start_at(nodes, publishers, &[(2, Version::V5, "present", "numbers/#", sources)]);
        for &cut in cuts {
            workload.await_all_clients(None);
            workload.await_acknowledgements(self.rng.between(ACKNOWLEDGEMENTS_MIN, 600));
            self.inject(cut, &workload);
        }
        let mut outcome = workload.finish();
        absent.run(self.addresses[0], sources.len()).expect("the absent subscriber gets its queue");
        outcome.subscribers.push((absent, sources));
        outcome
    }

    fn inject(&mut self, cut: PowerCutMoment, workload: &Workload) {
        let all = Vec::from_iter(0..self.cluster.len());
        let is_replicated = all.len() > 1;
        match cut {
            PowerCutMoment::AtAcknowledgement => {}
            PowerCutMoment::DuringRecovery => {
                self.cut_power(&all);
                self.cluster.start_all().unwrap();
                let delay_ms_max = *self.rng.pick(&[200, 2_000]);
                thread::sleep(Duration::from_millis(self.rng.below(delay_ms_max)));
                self.cluster.check_running().unwrap();
            }
            PowerCutMoment::AfterKill => {
                self.cluster.kill_all().unwrap();
                self.start_nodes(None);
                workload.await_acknowledgements(1);
            }
            PowerCutMoment::AfterShutdown => {
                self.cluster.iter().for_each(|node| node.signal(Signal::TERM).unwrap());
                eventually(|| self.cluster.iter_mut().all(|node| node.exit_status().unwrap().is_some()));
            }
            PowerCutMoment::AfterCutOfOneNode => {
                let node = *self.rng.pick(&all);
                self.cut_power(&[node]);
                if is_replicated {
                    workload.await_acknowledgements(self.rng.between(ACKNOWLEDGEMENTS_MIN, 600));
                }
                self.start_nodes(None);
                workload.await_acknowledgements(ACKNOWLEDGEMENTS_MIN);
            }
        }
        self.cut_power(&all);
        // Any majority must hold every acknowledged message, without the help of the remaining node.
        let late = (is_replicated && self.rng.chance(2, 3)).then(|| *self.rng.pick(&all));
        if late.is_some() {
            self.start_nodes(late);
            workload.await_acknowledgements(ACKNOWLEDGEMENTS_MIN);
        }
        self.start_nodes(None);
    }

    /// In half of the cuts, a random part of the disks' write caches survives.
    fn cut_power(&mut self, nodes: &[usize]) {
        let is_torn = self.rng.chance(1, 2);
        let mut blocks = Rng::from_seed(self.rng.next_u64());
        self.cluster.cut_power(nodes, &mut || is_torn && blocks.chance(1, 2)).unwrap();
    }

    /// Starts the stopped nodes other than `except`, and waits until they serve.
    fn start_nodes(&mut self, except: Option<usize>) {
        for (index, node) in self.cluster.iter_mut().enumerate() {
            if node.pid().is_none() && Some(index) != except {
                node.start().unwrap();
            }
        }
        self.cluster.wait_until_ready().unwrap();
    }
}

impl Drop for PowerCutCluster {
    fn drop(&mut self) {
        if thread::panicking() {
            eprintln!("{}", self.cluster.logs().unwrap_or_else(|error| error.to_string()));
        }
    }
}
