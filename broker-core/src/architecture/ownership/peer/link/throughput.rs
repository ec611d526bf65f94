//! Compares the throughput of a saturated link with that of the node's other links.
//!
//! A link without a backlog need not be faster than a saturated one, because it may just have less to carry.
//! It is known to be faster only once it has delivered more in the same time.

use super::PeerLinks;
use crate::base::ids::NodeId;
use std::collections::{BTreeMap, BTreeSet};

/// By how many send windows a link must get ahead of a saturated link to count as faster. Equally fast links
/// can differ by a few windows, because acknowledgements are sparse and wait behind the peer's own data.
const LEAD_WINDOWS: u64 = 6;

/// How the other links compare with one link, since that link's backlog began.
#[derive(Debug, Default)]
pub(super) struct RelativeThroughput {
    /// The link's acknowledged bytes at the last tick.
    acked: u64,
    /// For each peer, the most bytes by which its link has delivered more, in any period up to the last tick.
    leads: BTreeMap<NodeId, u64>,
    faster: BTreeSet<NodeId>,
}

impl RelativeThroughput {
    /// Whether the link to `peer` has proved to be faster than this link.
    pub(super) fn is_slower_than(&self, peer: NodeId) -> bool {
        self.faster.contains(&peer)
    }

    /// Records a tick in which this link had a backlog. `own` is the link's peer, and `delivered` has the
    /// bytes that each link delivered in the tick.
    fn compare(&mut self, own: NodeId, delivered: &BTreeMap<NodeId, u64>, window_bytes: u64) {
        for (&peer, bytes) in delivered {
            let lead = self.leads.entry(peer).or_default();
            *lead = (*lead + bytes).saturating_sub(delivered[&own]);
            if *lead > LEAD_WINDOWS * window_bytes {
                self.faster.insert(peer);
            }
        }
    }
}

impl PeerLinks {
    /// Called each tick. Compares each link that has a backlog with the others.
    pub(super) fn compare_throughput(&mut self) {
        let mut delivered = BTreeMap::new();
        if self.0.values().any(|link| link.sender.has_backlog()) {
            for (&peer, link) in &self.0 {
                delivered.insert(peer, link.sender.window().acked() - link.throughput.acked);
            }
        }
        for (&peer, link) in &mut self.0 {
            let window = link.sender.window();
            if link.sender.has_backlog() {
                link.throughput.compare(peer, &delivered, window.burst_bytes());
            } else {
                link.throughput = RelativeThroughput::default();
            }
            link.throughput.acked = window.acked();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{BTreeMap, NodeId, RelativeThroughput};

    /// Whether the link to node 2 proves faster than the saturated link to node 1, given the kilobytes that
    /// the two deliver in each tick.
    fn proves_faster(ticks: impl IntoIterator<Item = (u64, u64)>) -> bool {
        let mut throughput = RelativeThroughput::default();
        for (own, other) in ticks {
            let mut delivered = BTreeMap::new();
            delivered.insert(NodeId(1), own << 10);
            delivered.insert(NodeId(2), other << 10);
            throughput.compare(NodeId(1), &delivered, 64 << 10);
        }
        throughput.is_slower_than(NodeId(2))
    }

    #[test]
    fn link_that_carries_no_more_is_not_faster() {
        assert!(!proves_faster([(12, 8); 200]));
        assert!(!proves_faster([(0, 64), (64, 0)].repeat(100)));
    }

    #[test]
    fn link_that_carries_more_is_faster_for_the_rest_of_the_backlog() {
        assert!(proves_faster([(12, 16); 200]));
        assert!(proves_faster([(900, 0), (12, 900), (900, 0)]));
    }
}
