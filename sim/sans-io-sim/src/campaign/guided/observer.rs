//! Records the fault injection sites and the coverage features that a run reaches.

use super::site::{ObservedNodeState, combine};
use crate::fault::{FaultPoint, PointKind};
use crate::host::Node;
use crate::nemesis::{FaultInjection, InjectionSite};
use crate::rng::mix;
use crate::time::Instant;
use std::collections::BTreeMap;

/// A position in a run: the number of injection points before it, and its time.
#[derive(Clone, Copy, Debug)]
pub(super) struct RunPosition {
    pub(super) index: u64,
    pub(super) at: Instant,
}

/// The coverage that a run reached, and the faults that were injected into it.
#[derive(Default)]
pub(super) struct CoverageLog {
    /// The injected faults, each with the sequence number of the injection point that triggered it.
    pub(super) injections: Vec<(u64, FaultInjection)>,
    /// The position in the run at which each coverage feature was first reached.
    pub(super) features: BTreeMap<u64, RunPosition>,
    /// The node and the position in the run of each process start.
    pub(super) starts: Vec<(Node, RunPosition)>,
}

pub(super) struct CoverageObserver {
    next_index: u64,
    nodes: Vec<ObservedNodeState>,
    pub(super) log: CoverageLog,
}

impl CoverageObserver {
    pub(super) fn new(nodes: usize) -> Self {
        CoverageObserver {
            next_index: 0,
            nodes: vec![ObservedNodeState::default(); nodes],
            log: CoverageLog::default(),
        }
    }

    pub(super) fn node(&self, node: Node) -> &ObservedNodeState {
        &self.nodes[node.0]
    }

    /// Records the coverage of an injection point, and returns its sequence number and its site. Returns
    /// `None` for the start or end of a fault, which is not an event of the system under test.
    ///
    /// The point yields two coverage features: its injection site, and its kind and label combined with the
    /// role and up/down status of all nodes. Renumbering the nodes does not change a feature.
    pub(super) fn observe(&mut self, at: Instant, point: &FaultPoint) -> Option<(u64, InjectionSite)> {
        let position = RunPosition { index: self.next_index, at };
        self.next_index += 1;
        let site = self.nodes[point.node.0].observe(point)?;
        self.log.features.entry(site).or_insert(position);
        let own = &self.nodes[point.node.0];
        let cluster = self.nodes.iter().map(|node| mix(node.status())).fold(0, u64::wrapping_add);
        self.log
            .features
            .entry(combine(combine(cluster, own.status()), own.latest_event()))
            .or_insert(position);
        if point.kind == PointKind::Start {
            self.log.starts.push((point.node, position));
        }
        Some((position.index, site))
    }
}
