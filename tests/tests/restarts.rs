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
use std::env;
use std::sync::mpsc::{self, Receiver};
use std::thread;
use std::time::{Duration, Instant};
use tests::cluster::Cluster;
use tests::installed::has_loopback_network;
use tests::numbered::{NumberedSubscriber, Publisher, violations};
use tests::stage::{AbandonOnPanic, Stage};
use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpStream;
use tokio::time::timeout;

const NODES: u8 = 3;

/// The default number of restarts.
const RESTARTS: u64 = 6;

/// The time for all links to reconnect, from the restarted member's first answer to an operator.
const RELINK_MAX: Duration = Duration::from_secs(5);

/// The timeout for an acknowledgement, or for a member's answer.
const ANSWER_MAX: Duration = Duration::from_secs(60);

const PUBLISHERS: [(&str, QoS); 2] = [("numbers/1", QoS::AtLeastOnce), ("numbers/2", QoS::ExactlyOnce)];

/// The subscriber's index in [`Stage`], after the publishers.
const SUBSCRIBER: usize = 2;

#[test]
fn every_link_is_back_within_five_seconds_of_a_restart_under_load() {
    if !has_loopback_network() {
        return;
    }
    let restarts = env::var("QUORATE_RESTARTS").map_or(RESTARTS, |text| text.parse().expect("a number"));
    let mut cluster = Cluster::start(NODES);
    let stage = &Stage::new(&cluster, &[1, 2, 3]);
    let mut subscriber = NumberedSubscriber::new(Version::V5, "subscriber");
    subscriber.subscribe(cluster.address(3), &["numbers/#"]).expect("the subscription is granted");
    let (sender, acknowledgements) = mpsc::channel();
    let (publishers, (relinks, totals)) = thread::scope(|scope| {
        let _abandon = AbandonOnPanic(stage);
        scope.spawn(|| stage.persist(SUBSCRIBER, |address| subscriber.run(address, PUBLISHERS.len(), || {})));
        let publishing = [0, 1].map(|number| {
            let sender = &sender;
            scope.spawn(move || {
                let (topic, qos) = PUBLISHERS[number];
                let mut publisher = Publisher::new(Version::V5, topic, topic, qos);
                let acknowledged = || sender.send(()).expect("the receiver outlives the scope");
                stage.persist(number, |address| publisher.run(address, || stage.goes_on(), acknowledged));
                publisher
            })
        });
        let mut rng = Rng::from_seed(1);
        let times: (Vec<Duration>, Vec<Duration>) =
            (0..restarts).map(|_| restart(&mut cluster, stage, &acknowledgements, &mut rng)).collect();
        stage.finish();
        (publishing.map(|thread| thread.join().expect("the publisher finishes")), times)
    });
    for publisher in &publishers {
        let received = subscriber.received(publisher.topic());
        let found = violations(publisher.qos(), publisher.sent(), publisher.acknowledged(), received);
        assert!(found.is_empty(), "{}, {} sent: {found:#?}", publisher.topic(), publisher.sent());
    }
    println!(
        "{restarts} restarts and {} messages: all links were back {} after the first answer, {} after the \
         start of the process",
        publishers.iter().map(Publisher::sent).sum::<u64>(),
        spread(relinks),
        spread(totals)
    );
}

fn spread(mut times: Vec<Duration>) -> String {
    times.sort_unstable();
    format!(
        "{} ms (median), {} ms (longest)",
        times[times.len() / 2].as_millis(),
        times[times.len() - 1].as_millis()
    )
}

/// Restarts a random member. Returns how long its links took to come back: since its first answer,
/// and since the start of its process.
fn restart(
    cluster: &mut Cluster,
    stage: &Stage,
    acknowledgements: &Receiver<()>,
    rng: &mut Rng,
) -> (Duration, Duration) {
    let node = u8::try_from(rng.between(1, NODES.into())).expect("a small number");
    stage.close(node);
    if rng.chance(1, 4) {
        cluster.stop(node);
    } else {
        cluster.kill_9(node);
    }
    // Half of the restarts are immediate. The others happen during the peers' reconnect backoff.
    if rng.chance(1, 2) {
        await_acknowledgements(acknowledgements, rng.between(1, 200));
    }
    let started = Instant::now();
    cluster.start_node(node);
    // A node listens before its event loop can answer. That delay does not count against the links.
    lost_members(cluster, node);
    let answered = Instant::now();
    loop {
        let missing = missing_links(cluster);
        assert!(answered.elapsed() <= RELINK_MAX, "node {node} was restarted; links missing: {missing:?}");
        if missing.is_empty() {
            break;
        }
        // Members do not announce their links to operators.
        thread::sleep(Duration::from_millis(10));
    }
    let times = (answered.elapsed(), started.elapsed());
    cluster.await_ready(node);
    stage.open(node, cluster.address(node));
    await_acknowledgements(acknowledgements, rng.between(20, 200));
    assert_eq!(missing_links(cluster), [], "links were lost again after the restart of node {node}");
    times
}

/// Waits for `count` new acknowledgements.
fn await_acknowledgements(acknowledgements: &Receiver<()>, count: u64) {
    acknowledgements.try_iter().for_each(drop);
    for _ in 0..count {
        acknowledgements.recv_timeout(ANSWER_MAX).expect("the publishers make progress");
    }
}

/// Each node with each member that it has no link with.
fn missing_links(cluster: &Cluster) -> Vec<(u8, NodeId)> {
    cluster
        .nodes()
        .flat_map(|node| lost_members(cluster, node).into_iter().map(move |peer| (node, peer)))
        .collect()
}

/// Asks `node` for the members that it has no link with.
fn lost_members(cluster: &Cluster, node: u8) -> Vec<NodeId> {
    let secret = Secret::read(&cluster.folder().join("secret")).expect("the cluster has a secret");
    let operator = Identity { cluster: "kill".to_owned(), node: OPERATOR, life: 0, secret };
    let asking = async {
        let mut stream = TcpStream::connect(cluster.members_address(node)).await?;
        dial(&mut stream, &operator, NodeId(node.into()), nonce()?, 0).await?;
        stream.write_all(&encode(&AdminRequest::Links)).await?;
        Ok::<_, HandshakeError>(read_frame(&mut stream).await?.and_then(|frame| decode(&frame)))
    };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
    match runtime.block_on(async { timeout(ANSWER_MAX, asking).await }) {
        Ok(Ok(Some(AdminResponse::Links(lost)))) => lost.into_keys().collect(),
        other => panic!("node {node} does not report its links: {other:?}"),
    }
}
