//! Sets up the in-memory testbed for an architecture, and restarts its nodes in an orderly way.

use broker_core::codec::Packet;
use broker_core::ids::ConnId;
use broker_core::internal::inspect::StateView;
use broker_core::time::{Duration, Instant, WallTime};
use broker_core::{Broker, FeatureLevel, Input};
use quorate_testbed::{ClusterSize, Config, SINGLE, Testbed, TestbedEvent};
use sim::scenario::Architecture;
use std::collections::BTreeMap;

/// Upper bound on the duration of a start or restart, including the elections.
pub(super) const RESTART_MAX: Duration = Duration::from_secs(9);
/// The time for which a restarted node is down.
const DOWNTIME: Duration = Duration::from_millis(700);
/// The interval at which a start or stop is polled for completion.
const POLL: Duration = Duration::from_millis(100);

/// An event on a client's connection.
#[derive(Clone, Debug)]
pub(super) struct ConnectionEvent {
    pub(super) at: Instant,
    pub(super) conn: ConnId,
    /// A packet and its size on the wire, or `None` if the broker closed the connection.
    pub(super) packet: Option<(Packet, usize)>,
}

/// The configuration of `architecture` with `nodes` nodes, unless it is standalone, and at most `shards_max`
/// shards.
pub(super) fn config(architecture: Architecture, nodes: usize, shards_max: u16) -> Config {
    let (shape, federation) = match architecture {
        Architecture::Centralized => (SINGLE, None),
        Architecture::Ownership { shards, replicas } => {
            (ClusterSize::cluster(nodes as u32, shards.min(shards_max), replicas), None)
        }
        Architecture::Federated(federation) => (ClusterSize::cluster(nodes as u32, 1, 1), Some(federation)),
    };
    Config { federation, wall_at_zero: WallTime::from_millis(1_700_000_000_000), ..Config::minimal(shape) }
}

/// Starts all nodes, and waits until they serve.
pub(super) fn start(config: Config) -> Testbed {
    let nodes: Vec<u32> = config.shape.nodes().collect();
    let mut testbed = Testbed::stopped(config);
    testbed.transcript = Some(Vec::new());
    let level = testbed.config.max_level;
    start_nodes(&mut testbed, &nodes, Instant::ZERO, level);
    testbed
}

/// Shuts `nodes` down, starts them from their disks, and waits until all nodes serve at `level` or above.
pub(super) fn restart(testbed: &mut Testbed, nodes: &[u32], level: FeatureLevel) {
    let began = testbed.now;
    nodes.iter().for_each(|node| testbed.input(*node, Input::Shutdown));
    testbed.settle();
    while !nodes.iter().all(|node| testbed.node(*node).may_stop()) {
        assert!(testbed.now < began + RESTART_MAX, "a node does not finish its shutdown");
        testbed.advance(POLL);
    }
    nodes.iter().for_each(|node| testbed.kill(*node));
    testbed.advance(DOWNTIME);
    start_nodes(testbed, nodes, began, level);
}

/// Runs the nodes until they are idle, and returns the clients' observations since the last call.
pub(super) fn observe(testbed: &mut Testbed) -> Vec<ConnectionEvent> {
    testbed.settle();
    let transcript = testbed.transcript.as_mut().expect("the testbed keeps a transcript");
    let observations = transcript.drain(..).filter_map(|(at, observed)| match observed {
        TestbedEvent::Packet(conn, packet, size) => {
            Some(ConnectionEvent { at, conn, packet: Some((packet, size)) })
        }
        TestbedEvent::Closed(conn) => Some(ConnectionEvent { at, conn, packet: None }),
        TestbedEvent::Reading(..) | TestbedEvent::Authenticate(_) | TestbedEvent::Event(_) => None,
    });
    observations.collect()
}

fn start_nodes(testbed: &mut Testbed, nodes: &[u32], began: Instant, level: FeatureLevel) {
    for node in nodes {
        let seed = testbed.rng.next_u64();
        testbed.try_start(*node, seed).unwrap_or_else(|error| panic!("a node refuses its data: {error}"));
    }
    testbed.settle();
    while !knows_all_leaders(testbed) {
        assert!(testbed.now + POLL * 5 < began + RESTART_MAX, "a shard has no leader after a start");
        testbed.advance(POLL);
    }
    // Two heartbeat intervals, in which the nodes exchange their status and feature levels.
    testbed.advance(POLL * 4);
    while !has_reached(testbed, level) {
        assert!(testbed.now + POLL < began + RESTART_MAX, "a shard stays below feature level {level}");
        testbed.advance(POLL);
    }
}

fn knows_all_leaders(testbed: &Testbed) -> bool {
    let mut views = testbed.nodes().map(|(_, node)| node.view());
    views.all(|view| view.is_some_and(|view| view.shards().iter().all(|shard| shard.leader.is_some())))
}

/// Whether every shard has committed `level`, or a higher one.
pub(super) fn has_reached(testbed: &Testbed, level: FeatureLevel) -> bool {
    let mut is_raised = BTreeMap::new();
    for internals in testbed.nodes().map(|(_, node)| node.internals()) {
        internals.visit_replicas(&mut |replica| {
            if let StateView::Shard(state) = replica.state {
                *is_raised.entry(replica.group).or_insert(false) |= state.level() >= level;
            }
        });
    }
    is_raised.into_values().all(|is_raised| is_raised)
}
