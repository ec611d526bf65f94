//! The log operation that [suspends](super::session_state::suspension) and resumes deliveries.

use super::request_id::FencingToken;
use crate::base::ids::NodeId;
use serde::{Deserialize, Serialize};

/// The value of [`SuspensionOp::alive_from`] that suspects every gateway of a node.
pub(crate) const UNREACHABLE: u64 = u64::MAX;

/// A leader's change of the suspected gateways and the suspended connections.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct SuspensionOp {
    /// Nodes, each with the lowest boot epoch whose gateways are not suspected from now on.
    pub(crate) alive_from: Vec<(NodeId, u64)>,
    /// The suspended connections whose gateway still reads their queue.
    pub(crate) resumed: Vec<FencingToken>,
}
