//! Resolves the former ID of a member that has rejoined, and so has a higher ID than in its configuration.
//!
//! Every command accepts a former ID, except those that remove the member. An operator who removes a former
//! ID may mean the lost node and not its healthy successor, so these commands fail and name the current ID.

use broker_core::ids::NodeId;
use broker_core::membership::{ClusterMetadata, MemberChange};
use quorate_common::config::configured_id;
use quorate_common::error::Failure;

/// The ID that `node` has among `members`, or `node` itself if it has no successor.
pub(super) fn current_id(node: NodeId, members: impl Iterator<Item = NodeId>) -> NodeId {
    members.filter(|id| *id >= node && configured_id(*id) == configured_id(node)).min().unwrap_or(node)
}

/// Returns `change` with the current ID of its member.
///
/// # Errors
/// If `change` removes a member by a former ID.
pub(crate) fn resolve(mut change: MemberChange, metadata: &ClusterMetadata) -> Result<MemberChange, Failure> {
    // Without `recovery.rejoin`, a cluster can have a node 1002 that never was node 2.
    let current = |node: NodeId| match metadata.is_former(node) {
        true => current_id(node, metadata.members().keys().copied()),
        false => node,
    };
    match &mut change {
        MemberChange::Drain(node) | MemberChange::Serve(node) | MemberChange::Address { node, .. } => {
            *node = current(*node);
        }
        // A completed replacement can be repeated.
        MemberChange::Replace { old, new, .. } if current(*old) == *new => {}
        MemberChange::Leave(old) | MemberChange::Replace { old, .. } if current(*old) != *old => {
            let new = current(*old);
            return Err(Failure::run(format!(
                "node {old} has rejoined as node {new}; to remove that member, repeat the command with {new}"
            )));
        }
        MemberChange::Leave(_)
        | MemberChange::Replace { .. }
        | MemberChange::Join { .. }
        | MemberChange::Replicas(_) => {}
    }
    Ok(change)
}
