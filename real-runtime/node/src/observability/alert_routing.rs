//! The destinations of a node's alerts, and its knowledge of those of the other members.

use broker_core::ids::NodeId;
use quorate_common::admin_types::node::Alert;
use quorate_common::config::definitions::DestinationOptions;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

#[derive(Debug, Default)]
pub struct AlertRouting {
    /// The destinations in this node's file.
    pub file: Vec<DestinationOptions>,
    /// The names of the destinations that this node notifies.
    pub in_use: BTreeSet<String>,
    /// The result of the latest poll of all members, ordered by ID. `None` if a member did not respond.
    pub members: Vec<(NodeId, Option<MemberAlerts>)>,
    /// The bridges and destinations in which the members' files differ.
    pub differences: Vec<TableDifference>,
}

/// The destinations that a member notifies, and the active alerts that it reports.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct MemberAlerts {
    pub destinations: BTreeSet<String>,
    pub reported: Vec<Alert>,
}

/// A bridge or a destination that some members' files lack, or define differently.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TableDifference {
    /// Such as "bridge central".
    pub about: String,
    /// The problem and its remedy.
    pub text: String,
}
