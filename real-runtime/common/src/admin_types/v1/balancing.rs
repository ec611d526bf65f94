//! The types of the route that balances clients.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// One round of moving clients between nodes. The lists select the clients that may be moved, because they
/// reconnect and can reach the other nodes. They add to the lists in each node's configuration.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct BalanceRequest {
    /// Report the plan, and move no client.
    pub dry_run: bool,
    /// Prefixes of the identifiers of clients that may be moved. The empty prefix selects all clients.
    pub prefixes: Vec<String>,
    /// The IP addresses of clients that may be moved, or networks such as `10.0.0.0/8`.
    pub addresses: Vec<String>,
}

/// The distribution of clients before a round of balancing, and the round's effect.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct BalanceReport {
    pub nodes: Vec<NodeBalance>,
    /// The client moves of this and all later balancing rounds. The plan may count clients that turn out to
    /// be unmovable because of a QoS 0 subscription.
    pub plan: Vec<ClientMoves>,
    /// The number of clients that were disconnected.
    pub moved: u64,
    /// Whether the client counts of the ready nodes differ by at most 10 % of their mean, or by one.
    pub is_balanced: bool,
}

/// The clients of one node.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct NodeBalance {
    pub node: u32,
    /// Why no clients are moved to or from this node; null if it is ready.
    pub unready: Option<String>,
    pub clients: u64,
    /// The node's connection limit.
    pub clients_max: u64,
    /// The number of clients that may be moved.
    pub movable: u64,
    /// The number of clients that may not be moved, by reason.
    pub pinned: BTreeMap<PinReason, u64>,
    /// The intended node of each moved client that is still reconnecting.
    pub in_transit: Vec<u32>,
    /// The moved clients that have not reconnected within 30 s. While there are any, this node moves no
    /// further clients.
    pub missing: Vec<String>,
    /// The Server Reference for clients that are moved to this node.
    pub server_reference: Option<String>,
}

/// A number of clients to move between two nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ClientMoves {
    pub from: u32,
    pub to: u32,
    pub clients: u64,
}

/// Why a client is not moved.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum PinReason {
    /// The operator has not declared that the client can reach another node.
    Undeclared,
    /// The client would lose its session.
    Session,
    /// The client's will message would be published.
    Will,
    /// The client would lose QoS 0 messages.
    Qos0,
    /// After an earlier move, the client did not reconnect to the intended node.
    Returned,
}
