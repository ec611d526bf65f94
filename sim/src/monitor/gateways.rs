//! Compares a gateway's subscriptions with the committed state of the shards.
//!
//! Once all requests of a gateway are answered, the shard has applied them. The comparison is then exact,
//! whatever faults are active.

use super::CheckResult;
use super::cluster::ClusterMonitor;
use super::reference::GroupStateMachine;
use crate::history::{StateInvariant, StateViolation};
use broker_core::TopicFilter;
use broker_core::broker::Node;
use broker_core::ids::NodeId;
use broker_core::membership::META;
use std::collections::BTreeMap;

/// Checks that each shard counts as many subscribers for a filter as the gateway of `node` has clean
/// sessions with that filter.
pub(super) fn check_subscriptions(cluster: &mut ClusterMonitor, node: NodeId, core: &Node) -> CheckResult {
    let internals = core.internals();
    for (shard, history) in cluster.groups.iter_mut().filter(|(group, _)| **group != META) {
        let Some((requests, (gateway, filters))) =
            internals.answered_requests(*shard).zip(internals.gateway_at(*shard))
        else {
            continue;
        };
        let GroupStateMachine::Shard(state) = history.reference.state_at(history.reference.last())? else {
            continue;
        };
        // Skips a gateway whose state the shard has discarded: a node that was paused learns of that only
        // later.
        if requests > 0 && !state.gateways().any(|known| known == gateway) {
            continue;
        }
        let counted =
            state.clean_queue(gateway).into_iter().flat_map(|clean_queue| clean_queue.subscriber_counts());
        if let Some((filter, expected, found)) = first_mismatch(&filters, counted) {
            let message = format!(
                "shard {shard} and node {node} disagree on a subscription of clean sessions; the node has \
                 {expected} subscribers of '{filter}' and no unanswered request, but the shard counts {found}"
            );
            return Err(StateViolation::new(StateInvariant::StateConsistent, message));
        }
    }
    Ok(())
}

/// The first topic filter whose subscriber count in `wanted` differs from the shard's count, with both
/// counts.
fn first_mismatch<'a>(
    wanted: &[&'a TopicFilter],
    counted: impl Iterator<Item = (&'a TopicFilter, u32)>,
) -> Option<(&'a TopicFilter, u32, u32)> {
    let mut counts: BTreeMap<_, _> = counted.map(|(filter, count)| (filter, (0, count))).collect();
    for filter in wanted {
        counts.entry(*filter).or_default().0 += 1;
    }
    counts
        .into_iter()
        .find(|(_, (one, other))| one != other)
        .map(|(filter, (one, other))| (filter, one, other))
}

#[cfg(test)]
mod tests {
    use super::{TopicFilter, first_mismatch};

    #[test]
    fn missing_and_surplus_subscribers_are_mismatches() {
        let filter = &TopicFilter::parse(&"a/#".into()).expect("the filter is valid");
        assert_eq!(first_mismatch(&[filter, filter], [(filter, 2)].into_iter()), None);
        assert_eq!(first_mismatch(&[filter], [].into_iter()), Some((filter, 1, 0)));
        assert_eq!(first_mismatch(&[filter], [(filter, 2)].into_iter()), Some((filter, 1, 2)));
    }
}
