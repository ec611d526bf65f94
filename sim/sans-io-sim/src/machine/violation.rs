//! The result of a check that fails.

use super::api::RequestId;
use crate::host::Node;

/// The reason why an invariant does not hold. Any string converts into it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    pub(crate) message: String,
    pub(crate) requests: Vec<RequestId>,
    pub(crate) nodes: Vec<Node>,
}

impl<T: Into<String>> From<T> for Violation {
    fn from(message: T) -> Self {
        Violation { message: message.into(), requests: Vec::new(), nodes: Vec::new() }
    }
}

impl Violation {
    /// Names the requests that are involved in the violation. List the request that exposes it last. Reports
    /// and timelines highlight these requests.
    #[must_use]
    pub fn about(mut self, requests: impl IntoIterator<Item = RequestId>) -> Self {
        self.requests.extend(requests);
        self
    }

    /// Names the nodes that are involved in the violation. List the node that exposes it last.
    #[must_use]
    pub fn at_nodes(mut self, nodes: impl IntoIterator<Item = Node>) -> Self {
        self.nodes.extend(nodes);
        self
    }
}
