//! Tests the planning and tracking of client moves, in isolation and in a model of a cluster.

use super::MovableClients;
use super::plan::BalancePlanner;
use super::tracker::{MoveTracker, PIN_TIME, RECONNECT_TIME, ROUND_INTERVAL};
use proptest::collection::vec;
use proptest::{prop_assert, proptest};
use quorate_common::admin_types::v1::balancing::{NodeBalance, PinReason};
use std::time::Instant;

fn node(node: u32, clients: u64) -> NodeBalance {
    NodeBalance { node, clients, movable: clients, clients_max: u64::MAX, ..NodeBalance::default() }
}

fn plan(nodes: &[NodeBalance]) -> Vec<(u32, u32, u64)> {
    BalancePlanner::new(nodes).plan().iter().map(|moves| (moves.from, moves.to, moves.clients)).collect()
}

#[test]
fn only_differences_above_the_tolerance_cause_moves() {
    assert_eq!(plan(&[node(1, 450), node(2, 450), node(3, 0)]), [(1, 3, 140), (2, 3, 140)]);
    assert_eq!(plan(&[node(1, 105), node(2, 95)]), []);
    assert_eq!(plan(&[node(1, 1), node(2, 0)]), []);
    assert_eq!(plan(&[]), []);
}

#[test]
fn plan_respects_the_state_of_both_nodes() {
    let to = |target| plan(&[node(1, 10), target]);
    assert_eq!(to(NodeBalance { unready: Some("draining".into()), ..node(2, 0) }), []);
    assert_eq!(to(NodeBalance { clients_max: 2, ..node(2, 0) }), [(1, 2, 2)]);
    let from = |source| plan(&[source, node(2, 0)]);
    assert_eq!(from(NodeBalance { movable: 3, ..node(1, 10) }), [(1, 2, 3)]);
    assert_eq!(from(NodeBalance { in_transit: vec![2; 8], ..node(1, 10) }), [(1, 2, 1)]);
    assert_eq!(from(NodeBalance { missing: vec!["a".into()], ..node(1, 10) }), []);
}

#[test]
fn declaration_matches_a_prefix_or_an_address() {
    let addresses = vec!["192.0.2.0/24".parse().expect("a network")];
    let declaration = MovableClients { prefixes: vec!["dev-".into()], addresses };
    assert!(declaration.includes("dev-1", "[::1]:5") && declaration.includes("x", "192.0.2.7:5"));
    assert!(!declaration.includes("x-dev-1", "[::1]:5"));
    assert!(!MovableClients::default().includes("dev-1", "192.0.2.7:5"));
}

#[test]
fn clients_that_stay_away_stop_the_moves() {
    let (start, mut tracker) = (Instant::now(), MoveTracker::default());
    for (round, client) in (0..).zip(["a", "b", "c"]) {
        let now = start + ROUND_INTERVAL * round;
        assert_eq!([tracker.start_batch(now, 1), tracker.start_batch(now, 1)], [1, 0]);
        tracker.on_moved(now, client.into(), 2);
    }
    let now = start + RECONNECT_TIME;
    assert_eq!(tracker.start_batch(now, 1), 0);
    assert_eq!([tracker.expire(now), tracker.missing()], [["a"]; 2]);
    assert!(tracker.expire(now).is_empty());
    tracker.on_seen(now, "a", 2);
    assert!(tracker.missing().is_empty());
    tracker.expire(now + PIN_TIME);
    assert!(tracker.pending().is_empty());
}

#[test]
fn returned_client_is_pinned_while_it_stays() {
    let (start, mut tracker) = (Instant::now(), MoveTracker::default());
    tracker.on_moved(start, "a".into(), 2);
    tracker.on_seen(start, "a", 1);
    for now in [start + PIN_TIME, start + PIN_TIME * 2] {
        assert_eq!(tracker.check_pin(now, "a"), Some(PinReason::Returned));
        tracker.expire(now);
    }
    tracker.expire(start + PIN_TIME * 3);
    assert_eq!(tracker.check_pin(start + PIN_TIME * 3, "a"), None);
}

struct ModelClient {
    id: String,
    node: u32,
    /// The time at which the client connects to `node`.
    arrival: Instant,
}

/// Runs balancing rounds until no move is planned and all clients have reconnected. Returns the client counts
/// and the number of moves. `reconnect` takes a moved client's index, its old node and its target node, and
/// returns the node to which the client actually connects.
fn converge(
    counts: &[u32],
    delay: u32,
    reconnect: impl Fn(usize, u32, u32) -> u32,
) -> (Vec<NodeBalance>, u32) {
    let (start, mut moved) = (Instant::now(), 0);
    let mut trackers: Vec<_> = counts.iter().map(|_| MoveTracker::default()).collect();
    let mut clients = Vec::new();
    for (node, count) in (0..).zip(counts) {
        clients.extend((0..*count).map(|index| ModelClient {
            id: format!("{node}-{index}"),
            node,
            arrival: start,
        }));
    }
    for now in (0..1_000).map(|round| start + ROUND_INTERVAL * round) {
        let mut loads = Vec::new();
        for (own, tracker) in (0..).zip(&mut trackers) {
            let mut load = node(own, 0);
            for client in clients.iter().filter(|client| client.arrival <= now) {
                tracker.on_seen(now, &client.id, client.node);
                load.clients += u64::from(client.node == own);
                load.movable += u64::from(client.node == own && tracker.check_pin(now, &client.id).is_none());
            }
            loads.push(NodeBalance { in_transit: tracker.in_transit(), ..load });
        }
        let plan = plan(&loads);
        if plan.is_empty() && loads.iter().all(|load| load.in_transit.is_empty()) {
            return (loads, moved);
        }
        for (from, to, count) in plan {
            let tracker = &mut trackers[from as usize];
            let mut left = count.min(tracker.start_batch(now, 10) as u64);
            for (index, client) in clients.iter_mut().enumerate() {
                let is_here = client.node == from && client.arrival <= now;
                if left > 0 && is_here && tracker.check_pin(now, &client.id).is_none() {
                    tracker.on_moved(now, client.id.clone(), to);
                    (client.node, client.arrival) =
                        (reconnect(index, from, to), now + ROUND_INTERVAL * delay);
                    (left, moved) = (left - 1, moved + 1);
                }
            }
        }
    }
    panic!("balancing does not converge");
}

proptest! {
    #[test]
    fn clients_that_follow_the_reference_converge(counts in vec(0..80u32, 1..7), delay in 1..6u32) {
        let (loads, moved) = converge(&counts, delay, |_, _, to| to);
        let mean = counts.iter().sum::<u32>() / counts.len() as u32;
        let tolerance = u64::from(mean / 10).max(1);
        prop_assert!(loads.iter().all(|load| load.clients.abs_diff(mean.into()) <= tolerance));
        prop_assert!(moved <= counts.iter().map(|count| count.saturating_sub(mean)).sum());
    }

    #[test]
    fn moves_end_wherever_clients_reconnect(
        counts in vec(0..40u32, 2..6),
        kinds in vec(0..4u8, 1..5),
        delay in 1..4u32,
    ) {
        converge(&counts, delay, |index, from, to| match kinds[index % kinds.len()] {
            0 => to,
            1 => from,
            2 => (from + 1) % 2,
            _ => (from + 1) % counts.len() as u32,
        });
    }
}
