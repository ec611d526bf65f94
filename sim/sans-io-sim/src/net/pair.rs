//! Two nodes that have a link to each other.

use crate::host::Node;

/// The two nodes of a link, ordered by node index.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct NodePair {
    low: Node,
    high: Node,
}

/// One of the two ends of a link.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum LinkSide {
    /// The node with the lower index.
    Low,
    /// The node with the higher index.
    High,
}

impl NodePair {
    /// The pair of two nodes. `None` if both are the same node.
    pub(crate) fn of(one: Node, other: Node) -> Option<Self> {
        (one != other).then(|| NodePair { low: one.min(other), high: one.max(other) })
    }

    /// The node on this side.
    pub(crate) const fn node(self, side: LinkSide) -> Node {
        match side {
            LinkSide::Low => self.low,
            LinkSide::High => self.high,
        }
    }

    /// The side of the pair that `node` is on.
    pub(crate) fn side(self, node: Node) -> Option<LinkSide> {
        [LinkSide::Low, LinkSide::High].into_iter().find(|side| self.node(*side) == node)
    }
}

impl LinkSide {
    /// Both sides.
    pub(crate) const BOTH: [LinkSide; 2] = [LinkSide::Low, LinkSide::High];

    /// The side of the other node.
    pub(crate) const fn other(self) -> LinkSide {
        match self {
            LinkSide::Low => LinkSide::High,
            LinkSide::High => LinkSide::Low,
        }
    }
}
