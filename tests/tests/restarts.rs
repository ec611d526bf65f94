//! Restarts of random members under load: every link is back within 5 s, and stays up.
//!
//! The test makes a few restarts, unless the environment variable `QUORATE_RESTARTS` gives another
//! number.

use broker_core::codec::{QoS, Version};
use broker_core::ids::NodeId;
use broker_core::internal::base::rng::Rng;
use quorate_common::secret::Secret;
use quorate_node::peer::admin_protocol::{AdminRequest, AdminResponse, decode, encode};
use quorate_node::peer::frames::read_frame;
use quorate_node::peer::handshake::{HandshakeError, Identity, OPERATOR, dial, nonce};
use std::thread;
use std::time::{Duration, Instant};
use tests::workload::{PublisherSpec, Workload, median_and_maximum};
use tests::{Cluster, block_on, number_from_env};
use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpStream;
use tokio::time::timeout;

/// The default number of restarts.
const RESTARTS: u64 = 6;

/// The time limit for all links to reconnect, from the restarted member's first response to a status query.
const RELINK_MAX: Duration = Duration::from_secs(5);

/// The timeout for a member's response to a status query.
const ANSWER_MAX: Duration = Duration::from_secs(60);

const PUBLISHERS: [PublisherSpec; 2] =
    [(1, Version::V5, "numbers/1", QoS::AtLeastOnce), (2, Version::V5, "numbers/2", QoS::ExactlyOnce)];

#[test]
fn every_link_is_back_within_five_seconds_of_a_restart_under_load() {
    let restarts = number_from_env("QUORATE_RESTARTS", RESTARTS);
    let mut cluster = Cluster::of_three();
    let workload =
        Workload::start(&cluster, &PUBLISHERS, &[(3, Version::V5, "subscriber", "numbers/#", &[0, 1])]);
    let mut rng = Rng::from_seed(1);
    let (relinks, totals) = (0..restarts).map(|_| restart(&mut cluster, &workload, &mut rng)).collect();
    println!(
        "{restarts} restarts and {} messages: all links were back {} after the first answer, {} after the \
         start of the process",
        workload.finish().assert_delivered(),
        median_and_maximum(relinks),
        median_and_maximum(totals)
    );
}

/// Restarts a random member. Returns how long its links took to come back: since its first answer,
/// and since the start of its process.
fn restart(cluster: &mut Cluster, workload: &Workload, rng: &mut Rng) -> (Duration, Duration) {
    let node = u8::try_from(rng.between(1, 3)).expect("a small number");
    workload.remove_node(node);
    if rng.chance(1, 4) {
        cluster.stop(node);
    } else {
        cluster.kill(node);
    }
    // Half of the restarts are immediate. The others happen during the peers' reconnect backoff.
    if rng.chance(1, 2) {
        workload.await_acknowledgements(rng.between(1, 200));
    }
    let started = Instant::now();
    cluster.start_node(node);
    // A node listens before its event loop can respond. Wait for its first response, so that this delay is
    // not counted as reconnection time.
    lost_members(cluster, node);
    let answered = Instant::now();
    loop {
        let missing = missing_links(cluster);
        assert!(answered.elapsed() <= RELINK_MAX, "node {node} was restarted; links missing: {missing:?}");
        if missing.is_empty() {
            break;
        }
        // Poll, because a member sends no notification when a link is established.
        thread::sleep(Duration::from_millis(10));
    }
    let times = (answered.elapsed(), started.elapsed());
    cluster.await_ready(node);
    workload.add_node(cluster, node);
    workload.await_acknowledgements(rng.between(20, 200));
    assert_eq!(missing_links(cluster), [], "links were lost again after the restart of node {node}");
    times
}

/// The pairs of a node and a member to which it has no link.
fn missing_links(cluster: &Cluster) -> Vec<(u8, NodeId)> {
    cluster
        .nodes()
        .flat_map(|node| lost_members(cluster, node).into_iter().map(move |peer| (node, peer)))
        .collect()
}

/// Asks `node` for the members that it has no link with.
fn lost_members(cluster: &Cluster, node: u8) -> Vec<NodeId> {
    let secret = Secret::read(&cluster.path("secret")).expect("the cluster has a secret");
    let operator = Identity { cluster: "lab".to_owned(), node: OPERATOR, boot_epoch: 0, secret };
    let request = async {
        let mut stream = TcpStream::connect(cluster.peer_address(node)).await?;
        dial(&mut stream, &operator, NodeId(node.into()), nonce()?, 0).await?;
        stream.write_all(&encode(&AdminRequest::Links)).await?;
        Ok::<_, HandshakeError>(read_frame(&mut stream).await?.and_then(|frame| decode(&frame)))
    };
    match block_on(async { timeout(ANSWER_MAX, request).await }) {
        Ok(Ok(Some(AdminResponse::Links(lost)))) => lost.into_keys().collect(),
        other => panic!("node {node} does not report its links: {other:?}"),
    }
}
