//! Decides how many clients move between which nodes. Sans-IO.

use quorate_common::admin_types::v1::balancing::{ClientMoves, NodeBalance};
use std::collections::BTreeMap;

/// The tolerated difference between two nodes' client counts, in percent of the mean count.
const TOLERANCE_PERCENT: u64 = 10;

/// Plans client moves from the client counts of the ready nodes. A moved client that has not reconnected yet
/// counts towards its target node.
pub(super) struct BalancePlanner {
    loads: BTreeMap<u32, NodeLoad>,
    tolerance: u64,
}

#[derive(Clone, Copy)]
struct NodeLoad {
    clients: u64,
    clients_max: u64,
    movable: u64,
}

impl BalancePlanner {
    pub(super) fn new(nodes: &[NodeBalance]) -> Self {
        let mut loads = BTreeMap::new();
        for node in nodes.iter().filter(|node| node.unready.is_none()) {
            let movable = if node.missing.is_empty() { node.movable } else { 0 };
            loads.insert(
                node.node,
                NodeLoad { clients: node.clients, clients_max: node.clients_max, movable },
            );
        }
        for target in nodes.iter().flat_map(|node| &node.in_transit) {
            loads.entry(*target).and_modify(|load| load.clients += 1);
        }
        let mean = loads.values().map(|load| load.clients).sum::<u64>() / loads.len().max(1) as u64;
        BalancePlanner { loads, tolerance: (mean * TOLERANCE_PERCENT / 100).max(1) }
    }

    /// Whether `node` is ready, and its client count exceeds another ready node's by more than the tolerance.
    pub(super) fn is_overloaded(&self, node: u32) -> bool {
        let exceeds =
            |own: &NodeLoad| self.loads.values().any(|load| own.clients > load.clients + self.tolerance);
        self.loads.get(&node).is_some_and(exceeds)
    }

    pub(super) fn is_balanced(&self) -> bool {
        !self.loads.keys().any(|node| self.is_overloaded(*node))
    }

    /// Plans client moves until none reduces the imbalance. This terminates, because each move lowers the sum
    /// of the squared client counts.
    pub(super) fn plan(mut self) -> Vec<ClientMoves> {
        let mut moves = BTreeMap::new();
        while let Some(pair) = self.next_move() {
            *moves.entry(pair).or_default() += 1;
        }
        moves.into_iter().map(|((from, to), clients)| ClientMoves { from, to, clients }).collect()
    }

    /// Plans one move: from the fullest node with a movable client to the emptiest node with spare capacity.
    fn next_move(&mut self) -> Option<(u32, u32)> {
        let sources = self.loads.iter().filter(|(_, load)| load.movable > 0);
        let targets = self.loads.iter().filter(|(_, load)| load.clients < load.clients_max);
        let (&from, &source) = sources.max_by_key(|(_, load)| load.clients)?;
        let (&to, &target) = targets.min_by_key(|(_, load)| load.clients)?;
        if source.clients <= target.clients + self.tolerance {
            return None;
        }
        self.loads
            .insert(from, NodeLoad { clients: source.clients - 1, movable: source.movable - 1, ..source });
        self.loads.insert(to, NodeLoad { clients: target.clients + 1, ..target });
        Some((from, to))
    }
}
