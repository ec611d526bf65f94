//! Two nodes that have a link to each other.

use crate::host::Node;

/// The two nodes of a link, ordered by node index.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Pair {
    low: Node,
    high: Node,
}

/// One of the two ends of a link.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Side {
    /// The node with the lower index.
    Low,
    /// The node with the higher index.
    High,
}

impl Pair {
    /// The pair of two nodes. `None` if both are the same node.
    pub(crate) fn of(one: Node, other: Node) -> Option<Self> {
        (one != other).then(|| Pair { low: one.min(other), high: one.max(other) })
    }

    /// The node on this side.
    pub(crate) const fn node(self, side: Side) -> Node {
        match side {
            Side::Low => self.low,
            Side::High => self.high,
        }
    }

    /// The side of the pair that `node` is on.
    pub(crate) fn side(self, node: Node) -> Option<Side> {
        [Side::Low, Side::High].into_iter().find(|side| self.node(*side) == node)
    }
}

impl Side {
    /// Both sides.
    pub(crate) const BOTH: [Side; 2] = [Side::Low, Side::High];

    /// The side of the other node.
    pub(crate) const fn other(self) -> Side {
        match self {
            Side::Low => Side::High,
            Side::High => Side::Low,
        }
    }
}
