//! The routes through which `quorate members` reaches a cluster.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The members that a node knows.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct MemberAddresses {
    /// The responding node comes first. Empty for a standalone node.
    pub members: Vec<MemberAddress>,
    /// Whether the architecture cannot change its membership at run time.
    pub is_static: bool,
}

/// The cluster port of a member.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct MemberAddress {
    pub node: u32,
    pub address: String,
}

/// Selects the member that receives a relayed request.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RelayTarget {
    /// The member's node ID.
    pub node: u32,
}

/// Selects a member, and a part of its view of the cluster.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct MemberViewQuery {
    /// The member's node ID.
    pub node: u32,
    /// `members`, `links`, `directory`, `health` or `node`.
    pub part: String,
}
