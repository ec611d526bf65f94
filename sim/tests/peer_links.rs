//! Tests the links between nodes with a stub core: the events that nodes receive, their order, and
//! the time at which a link goes down.

use crate::support::peers;
use broker_core::ids::{NodeId, ShardId};
use broker_core::internal::base::rng::Rng;
use broker_core::time::{Duration, Instant};
use peers::{EventLog, LinkEvent, LoggedEvent, TestFrame, stub_cores};
use sim::history::{EventKind, Record};
use sim::scenario::{FaultKind, RandomRange, Scenario};
use sim::{RunOptions, RunOutcome, run};
use std::collections::BTreeMap;
use std::ops::Range;

/// A cluster of stub cores, without clients.
fn cluster(seed: u64, nodes: u32) -> Scenario {
    let mut scenario = Scenario::cluster("talkers", seed, nodes, 4, 3);
    scenario.phases.safety_ms = 8_000;
    scenario.topology.peers.latency_us = RandomRange { min: 100, max: 20_000 };
    scenario
}

/// Runs `scenario` on stub cores, and asserts the link invariants.
fn simulate(scenario: &Scenario) -> (RunOutcome, EventLog) {
    let (factory, log) = stub_cores();
    let outcome = run(scenario, &factory, RunOptions::default());
    drop(factory);
    assert_eq!(outcome.crash, None, "seed {}", scenario.seed);
    let log = std::rc::Rc::into_inner(log).expect("the run is over").into_inner();
    assert_in_order(scenario.seed, &log);
    (outcome, log)
}

/// Like [`simulate`], for a cluster with one fault.
fn with_fault(seed: u64, nodes: u32, during_ms: Range<u64>, kind: FaultKind) -> (RunOutcome, EventLog) {
    let mut scenario = cluster(seed, nodes);
    scenario.fault(during_ms.start, during_ms.end, kind);
    simulate(&scenario)
}

/// The events that each process received from each peer, in order.
fn by_link(log: &EventLog) -> BTreeMap<(NodeId, u32, NodeId), Vec<&LoggedEvent>> {
    let mut links: BTreeMap<_, Vec<&LoggedEvent>> = BTreeMap::new();
    for entry in &log.received {
        links.entry((entry.0, entry.1, entry.3)).or_default().push(entry);
    }
    links
}

/// Asserts the link invariants. `Up` and `Down` alternate, and frames arrive only while the link is up. The
/// frames between an `Up` and the next `Down` come from one connection of the sender, begin with its first
/// frame and have no gaps. No frame of that connection arrives after the `Down`.
fn assert_in_order(seed: u64, log: &EventLog) {
    for ((node, epoch, peer), entries) in by_link(log) {
        let about = format!("seed {seed}: node {node}, boot {epoch}, from node {peer}");
        let mut up = false;
        let mut before: Option<TestFrame> = None;
        let mut over: Option<TestFrame> = None;
        for (_, _, _, _, received) in entries {
            match received {
                LinkEvent::Up => {
                    assert!(!up, "{about}: up twice");
                    (up, over) = (true, None);
                }
                LinkEvent::Down => {
                    assert!(up, "{about}: down without a link");
                    up = false;
                }
                LinkEvent::Frame(frame) => {
                    assert!(up, "{about}: {frame:?} without a link");
                    let next = over.map_or(0, |last| last.number + 1);
                    assert_eq!(frame.number, next, "{about}: a gap before {frame:?}");
                    if let Some(last) = over {
                        assert_eq!((last.epoch, last.link), (frame.epoch, frame.link), "{about}");
                    } else if let Some(last) = before {
                        let later = (frame.epoch, frame.link) > (last.epoch, last.link);
                        assert!(later, "{about}: {frame:?} after {last:?} of an earlier link");
                    }
                    (over, before) = (Some(*frame), Some(*frame));
                }
            }
        }
    }
}

/// The times, on the simulator's global clock, at which `node` saw its link to `peer` go down.
fn downs(outcome: &RunOutcome, node: u32, peer: u32) -> Vec<Instant> {
    let records = outcome.history.records.iter();
    let matching = records.filter(|record| {
        matches!(record.kind, EventKind::PeerDown { node: local, peer: remote } if (local, remote) == (NodeId(node), NodeId(peer)))
    });
    matching.map(|record| record.at).collect()
}

/// The times, on the simulator's global clock, at which `node` saw its link to `peer` come up.
fn ups(outcome: &RunOutcome, node: u32, peer: u32) -> Vec<Instant> {
    let records = outcome.history.records.iter();
    let matching = records.filter(|record| {
        matches!(record.kind, EventKind::PeerUp { node: local, peer: remote } if (local, remote) == (NodeId(node), NodeId(peer)))
    });
    matching.map(|record| record.at).collect()
}

const MS: Duration = Duration::from_millis(1);

#[test]
fn all_nodes_connect_and_frames_keep_their_order() {
    for seed in 0..20 {
        let scenario = cluster(seed, 5);
        let (outcome, log) = simulate(&scenario);
        assert_eq!(by_link(&log).len(), 20, "seed {seed}: each of five nodes must have four peers");
        for ((node, _, peer), entries) in by_link(&log) {
            assert_eq!(ups(&outcome, node.0, peer.0).len(), 1, "seed {seed}: a healthy link comes up once");
            assert!(entries.len() > 300, "seed {seed}: node {node} received {} from {peer}", entries.len());
        }
        assert!(log.setups.iter().all(|setup| setup.founders.len() == 5 && setup.shards == 4));
    }
}

#[test]
fn a_standalone_node_has_no_links() {
    let scenario = Scenario::single_node("alone", 1);
    let (factory, log) = stub_cores();
    let outcome = run(&scenario, &factory, RunOptions::default());
    let refused =
        outcome.history.records.iter().any(|record| matches!(record.kind, EventKind::NodeRefused { .. }));
    assert!(refused, "the stub refuses a setup without a cluster");
    assert!(log.borrow().received.is_empty());
}

#[test]
fn a_killed_process_is_detected_at_once_and_reconnects() {
    for seed in 0..50 {
        let (outcome, _) = with_fault(seed, 3, 2_000..4_000, FaultKind::Kill { node: NodeId(2) });
        for peer in [1, 3] {
            let downs = downs(&outcome, peer, 2);
            assert_eq!(downs.len(), 1, "seed {seed}");
            let late = downs[0].saturating_since(Instant::from_millis(2_000));
            assert!(late <= 100 * MS, "seed {seed}: a reset takes {late:?}");
            let again = ups(&outcome, peer, 2)[1];
            assert!(again <= Instant::from_millis(4_200), "seed {seed}: reconnected at {again:?}");
        }
        assert!(downs(&outcome, 1, 3).is_empty(), "seed {seed}: nodes 1 and 3 must keep their link");
    }
}

#[test]
fn a_power_loss_is_detected_by_timeout() {
    for seed in 0..50 {
        let (outcome, _) = with_fault(seed, 3, 2_000..6_000, FaultKind::PowerLoss { node: NodeId(2) });
        assert_eq!(downs(&outcome, 1, 2), [Instant::from_millis(5_000)], "seed {seed}");
        assert_eq!(ups(&outcome, 1, 2).len(), 2, "seed {seed}");
    }
}

#[test]
fn a_host_that_restarts_before_the_timeout_resets_the_old_link() {
    for seed in 0..50 {
        let (outcome, _) = with_fault(seed, 3, 2_000..2_500, FaultKind::PowerLoss { node: NodeId(2) });
        let downs = downs(&outcome, 1, 2);
        assert_eq!(downs.len(), 1, "seed {seed}");
        assert!(
            (Instant::from_millis(2_500)..Instant::from_millis(2_700)).contains(&downs[0]),
            "seed {seed}"
        );
    }
}

#[test]
fn a_paused_process_times_out_and_sees_the_link_down_when_it_resumes() {
    for seed in 0..20 {
        let (outcome, log) = with_fault(seed, 3, 1_000..5_500, FaultKind::Pause { node: NodeId(2) });
        assert_eq!(downs(&outcome, 1, 2), [Instant::from_millis(4_000)], "seed {seed}");
        let received: Vec<&LoggedEvent> = by_link(&log)[&(NodeId(2), 1, NodeId(1))].clone();
        let down = received.iter().find(|entry| entry.4 == LinkEvent::Down).expect("the link must go down");
        assert!(down.2 >= Instant::from_millis(5_500), "seed {seed}: received an event while paused");
        let (short, _) = with_fault(seed, 3, 1_000..3_500, FaultKind::Pause { node: NodeId(2) });
        assert!(downs(&short, 1, 2).is_empty(), "seed {seed}: timed out too early");
    }
}

/// The links that are up after these records, as the nodes see them. A node that goes down has no
/// links.
fn linked<'a>(records: impl Iterator<Item = &'a Record>) -> Vec<(u32, u32)> {
    let mut links = Vec::new();
    for record in records {
        match record.kind {
            EventKind::PeerUp { node, peer } => links.push((node.0, peer.0)),
            EventKind::PeerDown { node, peer } => links.retain(|link| *link != (node.0, peer.0)),
            EventKind::NodeDown { node, .. } => links.retain(|(up, _)| *up != node.0),
            _ => {}
        }
    }
    links.sort_unstable();
    links
}

/// The links that are still up after `kind` has lasted for seven seconds.
fn left_by(seed: u64, nodes: u32, kind: FaultKind) -> Vec<(u32, u32)> {
    let (outcome, _) = with_fault(seed, nodes, 1_000..8_000, kind);
    let healed: Vec<Instant> = (2..=nodes).flat_map(|peer| ups(&outcome, 1, peer).last().copied()).collect();
    assert_eq!(healed.len(), nodes as usize - 1, "seed {seed}: all nodes must reconnect");
    linked(outcome.history.records.iter().take_while(|record| !matches!(record.kind, EventKind::Healed)))
}

#[test]
fn a_partition_ends_the_links_between_its_groups_and_no_others() {
    let ids = |names: &[u32]| names.iter().copied().map(NodeId).collect::<Vec<_>>();
    for seed in 0..10 {
        let groups = vec![ids(&[1, 2]), ids(&[3])];
        assert_eq!(left_by(seed, 3, FaultKind::Partition { groups }), [(1, 2), (2, 1)], "seed {seed}");
        let isolated = FaultKind::Isolate { node: NodeId(1) };
        assert_eq!(left_by(seed, 3, isolated), [(2, 3), (3, 2)], "seed {seed}");
        let leader = FaultKind::IsolateLeader { shard: ShardId(2), otherwise: NodeId(1) };
        assert_eq!(left_by(seed, 3, leader), [(1, 3), (3, 1)], "seed {seed}: node 2 is the leader");
        let no_leader = FaultKind::IsolateLeader { shard: ShardId(9), otherwise: NodeId(1) };
        assert_eq!(left_by(seed, 3, no_leader), [(2, 3), (3, 2)], "seed {seed}");
        let bridge = FaultKind::Bridge { bridge: NodeId(2), half: ids(&[1]) };
        assert_eq!(left_by(seed, 3, bridge), [(1, 2), (2, 1), (2, 3), (3, 2)], "seed {seed}");
        let ring = left_by(seed, 5, FaultKind::MajoritiesRing { order: ids(&[1, 2, 3, 4, 5]) });
        assert_eq!(ring.len(), 10, "seed {seed}: {ring:?}");
    }
}

#[test]
fn a_block_of_one_direction_ends_the_whole_link() {
    for seed in 0..20 {
        let (outcome, _) =
            with_fault(seed, 3, 1_000..7_000, FaultKind::PeerBlock { from: NodeId(1), to: NodeId(2) });
        assert_eq!(
            downs(&outcome, 2, 1),
            [Instant::from_millis(4_000)],
            "seed {seed}: the receiver times out"
        );
        let reset_at = downs(&outcome, 1, 2)[0];
        let late = reset_at.saturating_since(Instant::from_millis(4_000));
        assert!(late > Duration::ZERO && late < 100 * MS, "seed {seed}: the sender gets a reset");
        assert!(ups(&outcome, 2, 1)[1] >= Instant::from_millis(7_000), "seed {seed}");
    }
}

#[test]
fn a_short_partition_ends_a_link_only_if_it_is_black_holed() {
    let mut lost = 0;
    for seed in 0..60 {
        let (outcome, _) = with_fault(seed, 2, 1_000..2_000, FaultKind::Isolate { node: NodeId(1) });
        let down = downs(&outcome, 1, 2);
        assert!(down.iter().all(|at| *at >= Instant::from_millis(4_000)), "seed {seed}: {down:?}");
        lost += usize::from(!down.is_empty());
    }
    assert!((20..60).contains(&lost), "{lost} of 60 links were black-holed in some direction");
}

#[test]
fn a_clogged_node_receives_frames_late_and_keeps_its_links() {
    for seed in 0..20 {
        let (outcome, log) = with_fault(seed, 3, 1_000..3_500, FaultKind::Clog { node: NodeId(2) });
        assert!(downs(&outcome, 1, 2).is_empty() && downs(&outcome, 2, 3).is_empty(), "seed {seed}");
        let received = by_link(&log)[&(NodeId(2), 1, NodeId(1))]
            .iter()
            .filter(|entry| entry.2 > Instant::from_millis(1_010) && entry.2 < Instant::from_millis(3_500))
            .count();
        assert_eq!(received, 0, "seed {seed}: received frames while clogged");
    }
}

#[test]
fn a_flapping_link_goes_down_repeatedly() {
    for seed in 0..10 {
        let flap = FaultKind::Flap { a: NodeId(1), b: NodeId(2), period_ms: 1_000 };
        let (outcome, _) = with_fault(seed, 3, 1_000..6_000, flap);
        assert!(downs(&outcome, 1, 2).len() >= 3, "seed {seed}: {:?}", downs(&outcome, 1, 2));
        assert!(downs(&outcome, 1, 3).is_empty(), "seed {seed}");
    }
}

#[test]
fn latency_and_low_bandwidth_delay_frames_in_one_direction() {
    let frames_in_time = |kind: FaultKind, from: u32, to: u32| {
        let mut scenario = cluster(3, 2);
        scenario.topology.peers.latency_us = RandomRange { min: 100, max: 200 };
        scenario.fault(1_000, 8_000, kind);
        let (_, log) = simulate(&scenario);
        let received = &by_link(&log)[&(NodeId(to), 1, NodeId(from))];
        received.iter().filter(|entry| entry.2 < Instant::from_millis(1_400)).count()
    };
    let late = |extra_ms| FaultKind::PeerLatency { from: NodeId(1), to: NodeId(2), extra_ms };
    let narrow = |bytes_per_ms| FaultKind::PeerBandwidth { from: NodeId(1), to: NodeId(2), bytes_per_ms };
    let (usual, slow) = (frames_in_time(late(0), 1, 2), frames_in_time(late(300), 1, 2));
    assert!(slow + 10 < usual, "{slow} frames arrived in time with extra latency, and {usual} without");
    let (wide, thin) = (frames_in_time(narrow(100_000), 1, 2), frames_in_time(narrow(1), 1, 2));
    assert!(thin + 10 < wide, "{thin} frames arrived in time at 1 byte/ms, and {wide} at full bandwidth");
}

/// A scenario with random faults of nodes and of the network between them.
fn random_faults(seed: u64) -> Scenario {
    let mut rng = Rng::from_seed(seed).fork("peers");
    let nodes = u32::try_from(rng.between(2, 5)).expect("few");
    let mut scenario = cluster(seed, nodes);
    for _ in 0..rng.between(1, 10) {
        let mut some = || NodeId(u32::try_from(rng.between(1, nodes.into())).expect("few"));
        let (node, a, b) = (some(), some(), some());
        let kind = match rng.below(12) {
            0 => FaultKind::Kill { node },
            1 => FaultKind::PowerLoss { node },
            2 => FaultKind::Pause { node },
            3 => FaultKind::Isolate { node },
            4 => FaultKind::Clog { node },
            5 => FaultKind::Partition { groups: vec![vec![a], vec![b]] },
            6 if a != b => FaultKind::PeerReset { a, b },
            7 if a != b => FaultKind::Flap { a, b, period_ms: rng.between(2, 900) },
            8 => FaultKind::PeerLatency { from: a, to: b, extra_ms: rng.between(1, 400) },
            9 => FaultKind::PeerBandwidth { from: a, to: b, bytes_per_ms: rng.between(1, 50) },
            10 => FaultKind::Stop { node },
            _ => FaultKind::PeerBlock { from: a, to: b },
        };
        let from = rng.between(0, 6_000);
        let lasts = *rng.pick(&[0, 50, 500, 2_000, 4_000]);
        scenario.fault(from, from + lasts, kind);
    }
    scenario
}

#[test]
fn frames_keep_their_order_and_links_reconnect_under_random_faults() {
    for seed in 0..300 {
        let scenario = random_faults(seed);
        let (outcome, _) = simulate(&scenario);
        let nodes = scenario.topology.nodes.len();
        let up = linked(outcome.history.records.iter());
        assert_eq!(up.len(), nodes * (nodes - 1), "seed {seed}: all nodes must reconnect after the heal");
    }
}

#[test]
fn the_same_random_faults_give_the_same_trace() {
    for seed in 0..30 {
        let scenario = random_faults(seed);
        let (first, second) = (simulate(&scenario), simulate(&scenario));
        assert_eq!(first.0.trace, second.0.trace, "seed {seed}");
        assert_eq!(first.1.received, second.1.received, "seed {seed}");
    }
}
