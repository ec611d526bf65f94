//! Chooses the members that keep a copy.

use super::context::ArchiveContext;
use crate::archive::policy::ArchivePolicy;
use crate::base::ids::NodeId;
use crate::membership::{Member, MemberState};
use std::collections::BTreeMap;

/// The number of copies in a cluster with enough members.
const COPIES: usize = 3;

pub(super) type MembersById = BTreeMap<NodeId, Member>;

/// The members, or this node if it is standalone.
pub(super) fn members(cx: &ArchiveContext<'_>) -> MembersById {
    let standalone = || [(cx.turn.own, Member::plain(cx.turn.own, ""))].into();
    cx.routing.metadata().map_or_else(standalone, |metadata| metadata.members().clone())
}

/// A policy without filters, for a new data set.
pub(super) fn new_policy(cx: &mut ArchiveContext<'_>) -> ArchivePolicy {
    ArchivePolicy {
        id: format!("{:012x}", cx.turn.rng.next_u64() >> 16),
        holders: plan_holders(&[], &members(cx), &|_| false, &|node| cx.is_reachable(node)),
        retention_ms: cx.turn.now_ms,
        ..ArchivePolicy::default()
    }
}

/// The next holders. A member that no longer serves keeps its copy until another one is complete.
pub(super) fn plan_holders(
    current: &[u32],
    members: &MembersById,
    is_complete: &dyn Fn(u32) -> bool,
    is_reachable: &dyn Fn(NodeId) -> bool,
) -> Vec<u32> {
    let state = |node: u32| members.get(&NodeId(node)).map(|member| member.standing);
    let mut holders = Vec::from_iter(current.iter().copied().filter(|node| state(*node).is_some()));
    let is_candidate =
        |node: &NodeId| state(node.0) == Some(MemberState::Serving) && !current.contains(&node.0);
    let mut candidates = Vec::from_iter(members.keys().copied().filter(is_candidate));
    let has_successor =
        holders.iter().any(|node| state(*node) == Some(MemberState::Serving) && is_complete(*node));
    let mut replacements = candidates.len().saturating_sub(COPIES.saturating_sub(holders.len()));
    holders.retain(|node| match state(*node) {
        Some(MemberState::Leaving) => !has_successor,
        Some(MemberState::Draining) if has_successor && replacements > 0 => {
            replacements -= 1;
            false
        }
        _ => true,
    });
    while holders.len() < COPIES {
        let shares_domain = |node: &NodeId| {
            let domain = &members[node].domain;
            !domain.is_empty() && holders.iter().any(|holder| members[&NodeId(*holder)].domain == *domain)
        };
        let rank = |node: &NodeId| (!is_reachable(*node), shares_domain(node), *node);
        let Some(best) = candidates.iter().copied().min_by_key(rank) else { break };
        candidates.retain(|node| *node != best);
        holders.push(best.0);
    }
    holders.sort_unstable();
    holders
}

#[cfg(test)]
mod tests {
    use super::MemberState::{Draining, Leaving, Serving};
    use super::{Member, MemberState, NodeId, plan_holders};

    /// The members have the IDs 1 and up, and the first two share a failure domain.
    fn plan(current: &[u32], states: &[MemberState], complete: &[u32]) -> Vec<u32> {
        let member = |(standing, id): (&MemberState, u32)| {
            let domain = if id <= 2 { "room".to_owned() } else { String::new() };
            (NodeId(id), Member { standing: *standing, domain, ..Member::plain(NodeId(id), "") })
        };
        plan_holders(
            current,
            &states.iter().zip(1..).map(member).collect(),
            &|node| complete.contains(&node),
            &|_| true,
        )
    }

    #[test]
    fn three_members_in_different_domains_become_holders() {
        assert_eq!(plan(&[], &[Serving], &[]), [1]);
        assert_eq!(plan(&[], &[Serving; 5], &[]), [1, 3, 4]);
        assert_eq!(plan(&[1, 2, 9], &[Serving; 3], &[]), [1, 2, 3]);
    }

    #[test]
    fn a_copy_moves_only_while_another_one_is_complete() {
        for state in [Draining, Leaving] {
            assert_eq!(plan(&[1, 2, 3], &[Serving, Serving, state, Serving], &[3]), [1, 2, 3]);
            assert_eq!(plan(&[1, 2, 3], &[Serving, Serving, state, Serving], &[1]), [1, 2, 4]);
        }
        assert_eq!(plan(&[1, 2, 3], &[Serving, Serving, Draining], &[1]), [1, 2, 3], "no member can take it");
    }
}
