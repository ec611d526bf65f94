//! The types of the route that balances clients.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// One round of balancing. The lists declare clients that reconnect and can reach the other nodes,
/// in addition to those in each node's configuration.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct BalanceRequest {
    /// Report the plan, and move no client.
    pub dry_run: bool,
    /// Prefixes of client identifiers. The empty prefix declares all clients.
    pub prefixes: Vec<String>,
    /// IP addresses, or networks such as `10.0.0.0/8`.
    pub addresses: Vec<String>,
}

/// The state of the cluster before a round, and the round's effect.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct BalanceReport {
    pub nodes: Vec<NodeBalance>,
    /// The moves of this round and of all later rounds. It may include clients that turn out to have
    /// a QoS 0 subscription.
    pub plan: Vec<ClientMoves>,
    /// The number of clients that were disconnected.
    pub moved: u64,
    /// Whether the ready nodes differ by at most 10 % of their mean, or by one client.
    pub is_balanced: bool,
}

/// The clients of one node.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct NodeBalance {
    pub node: u32,
    /// Why the node neither gives nor takes clients; null if it is ready.
    pub unready: Option<String>,
    pub clients: u64,
    /// The node's connection limit.
    pub clients_max: u64,
    /// The number of clients that may be moved.
    pub movable: u64,
    /// The numbers of the other clients, by reason.
    pub pinned: BTreeMap<PinReason, u64>,
    /// The intended node of each moved client that is still reconnecting.
    pub in_transit: Vec<u32>,
    /// The moved clients that have not reconnected within 30 s. They suspend the node's moves.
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
    /// It is not declared able to reach another node.
    Undeclared,
    /// It would lose its session.
    Session,
    /// Its will would be published.
    Will,
    /// It would lose QoS 0 messages.
    Qos0,
    /// An earlier move did not take it to the intended node.
    Returned,
}
