//! Repeated `kill -9` of cluster members under traffic. Clients fail over, no acknowledged message is lost,
//! and no QoS 2 message is duplicated.
//!
//! The environment variable `QUORATE_KILL_ROUNDS` overrides the number of rounds.

use broker_core::codec::{QoS, Version};
use broker_core::internal::base::rng::Rng;
use std::time::{Duration, Instant};
use tests::workload::{ProgressEvent, PublisherSpec, Workload, median_and_maximum};
use tests::{Cluster, number_from_env};

/// The default number of rounds.
const ROUNDS: u64 = if cfg!(full_campaign) { 20 } else { 4 };

const PUBLISHERS: [PublisherSpec; 2] =
    [(1, Version::V3, "numbers/1", QoS::AtLeastOnce), (1, Version::V5, "numbers/2", QoS::ExactlyOnce)];

/// The subscriber's index in the workload, after the publishers.
const SUBSCRIBER: usize = 2;

/// The node or nodes to kill in each round.
#[derive(Clone, Copy, Debug)]
enum KillTarget {
    NodeOfTheSubscriber,
    NodeOfAPublisher,
    LeaderOfTheBusiestShard,
    All,
}

#[test]
fn killing_the_node_with_the_subscriber_loses_and_duplicates_nothing() {
    survives(KillTarget::NodeOfTheSubscriber, 1);
}

#[test]
fn killing_the_node_with_a_publisher_loses_and_duplicates_nothing() {
    survives(KillTarget::NodeOfAPublisher, 2);
}

#[test]
fn killing_the_leader_of_the_busiest_shard_loses_and_duplicates_nothing() {
    survives(KillTarget::LeaderOfTheBusiestShard, 3);
}

#[test]
fn killing_all_nodes_at_once_loses_and_duplicates_nothing() {
    survives(KillTarget::All, 4);
}

/// Kills `victim` in every round, and checks the received messages.
fn survives(victim: KillTarget, seed: u64) {
    let rounds = number_from_env("QUORATE_KILL_ROUNDS", ROUNDS);
    let mut cluster = Cluster::of_three();
    let workload =
        Workload::start(&cluster, &PUBLISHERS, &[(2, Version::V5, "subscriber", "numbers/#", &[0, 1])]);
    let (start, mut rng) = (Instant::now(), Rng::from_seed(seed));
    let round = |_| {
        workload.await_acknowledgements(rng.between(20, 300));
        kill(victim, &mut cluster, &workload)
    };
    let (acknowledged, received): (Vec<_>, Vec<_>) = (0..rounds).map(round).collect();
    let sent = workload.finish().assert_delivered();
    println!(
        "{victim:?}: {rounds} rounds and {sent} messages in {} s; after a kill publishers were acknowledged \
         again after {}, the subscriber of the killed node received again after {}",
        start.elapsed().as_secs(),
        median_and_maximum(acknowledged),
        median_and_maximum(received.into_iter().flatten().collect())
    );
}

/// Kills the victims, waits until all clients make progress, and restarts the victims. Returns the failover
/// time of the publishers, and that of the subscriber if only its node was killed.
fn kill(victim: KillTarget, cluster: &mut Cluster, workload: &Workload) -> (Duration, Option<Duration>) {
    let home = workload.node_of(SUBSCRIBER);
    let killed: Vec<u8> = match victim {
        KillTarget::NodeOfTheSubscriber => vec![home],
        KillTarget::NodeOfAPublisher => vec![workload.node_of(1)],
        KillTarget::LeaderOfTheBusiestShard => {
            let busiest = usize::from(workload.progress_count(1) > workload.progress_count(0));
            vec![cluster.leader_of(PUBLISHERS[busiest].2)]
        }
        KillTarget::All => cluster.nodes().collect(),
    };
    let restart = |cluster: &mut Cluster| {
        for node in &killed {
            cluster.start_node(*node);
            workload.add_node(cluster, *node);
        }
    };
    let start = Instant::now();
    for node in &killed {
        cluster.kill(*node);
        workload.remove_node(*node);
    }
    workload.discard_progress();
    let is_all_down = matches!(victim, KillTarget::All);
    if is_all_down {
        restart(cluster);
    }
    let (must_move, mut resumed) = (killed == [home], [None; 3]);
    workload.await_progress(|ProgressEvent { client, node }| {
        if client != SUBSCRIBER || must_move && node != home {
            resumed[client].get_or_insert_with(|| start.elapsed());
        }
        !resumed[..SUBSCRIBER + usize::from(must_move)].contains(&None)
    });
    workload.await_acknowledgements(20);
    if !is_all_down {
        restart(cluster);
    }
    killed.iter().for_each(|node| cluster.await_ready(*node));
    (resumed[0].max(resumed[1]).expect("both publishers have resumed"), resumed[SUBSCRIBER])
}
