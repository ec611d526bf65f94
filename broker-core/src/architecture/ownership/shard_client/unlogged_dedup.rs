//! Deduplicates unlogged publishes at the subscriber's gateway. If a delivered publish is retried
//! through the Raft log, clean sessions must not receive it twice.

use super::ShardClient;
use crate::base::ids::{NodeId, ShardId};
use crate::shard::{GatewayId, UnloggedPublishId};
use std::cmp::Ordering;
use std::collections::{BTreeMap, VecDeque};

/// The locally delivered unlogged publishes from one gateway to one shard.
#[derive(Debug)]
struct Passed {
    from: GatewayId,
    /// Publish numbers in ascending order. Numbers that can no longer be retried are removed.
    numbers: VecDeque<u64>,
}

/// The locally delivered unlogged publishes, by shard and publisher's node.
#[derive(Debug, Default)]
pub(super) struct UnloggedDedup(BTreeMap<(ShardId, NodeId), Passed>);

impl UnloggedDedup {
    /// Records the delivery of a message. Returns false if it is a duplicate.
    fn note(&mut self, shard: ShardId, passage: UnloggedPublishId) -> bool {
        let UnloggedPublishId { gateway: from, number } = passage;
        let new = || Passed { from, numbers: VecDeque::new() };
        let passed = self.0.entry((shard, from.node)).or_insert_with(new);
        // The shard rejects retries from an earlier boot epoch or generation of the gateway, so
        // only the latest is tracked.
        match passed.from.cmp(&from) {
            Ordering::Less => *passed = new(),
            Ordering::Equal => {}
            Ordering::Greater => return true,
        }
        let place = passed.numbers.binary_search(&number);
        if let Err(place) = place {
            passed.numbers.insert(place, number);
        }
        place.is_err()
    }

    fn has(&self, shard: ShardId, passage: UnloggedPublishId) -> bool {
        let passed = self.0.get(&(shard, passage.gateway.node));
        passed.is_some_and(|passed| {
            passed.from == passage.gateway && passed.numbers.binary_search(&passage.number).is_ok()
        })
    }

    /// Discards the publish numbers of gateway `from` below `answered`. Those publishes were
    /// answered, so they cannot be retried.
    fn forget(&mut self, shard: ShardId, from: GatewayId, answered: u64) {
        if let Some(passed) = self.0.get_mut(&(shard, from.node)).filter(|passed| passed.from == from) {
            while passed.numbers.pop_front_if(|number| *number < answered).is_some() {}
        }
    }
}

impl ShardClient {
    /// Records the delivery of an unlogged message. Returns false if it is a duplicate.
    pub(in crate::architecture::ownership) fn record_unlogged_delivery(
        &mut self,
        shard: ShardId,
        passage: UnloggedPublishId,
    ) -> bool {
        self.passed_here.note(shard, passage)
    }

    /// Discards deduplication state: each listed gateway has the answers to all its publishes below
    /// the given number.
    pub(in crate::architecture::ownership) fn prune_unlogged_dedup(
        &mut self,
        shard: ShardId,
        answered: &[(GatewayId, u64)],
    ) {
        for (from, answered) in answered {
            self.passed_here.forget(shard, *from, *answered);
        }
    }

    /// Whether a message from the hub queue was already delivered here as an unlogged publish.
    pub(in crate::architecture::ownership) fn was_delivered_unlogged(
        &self,
        shard: ShardId,
        passage: UnloggedPublishId,
    ) -> bool {
        self.passed_here.has(shard, passage)
    }
}

#[cfg(test)]
mod tests {
    use super::{GatewayId, NodeId, ShardId, UnloggedDedup, UnloggedPublishId};

    #[test]
    fn delivered_publish_is_remembered_until_it_cannot_be_retried() {
        let (shard, mut passed) = (ShardId(1), UnloggedDedup::default());
        let gateway = |life| GatewayId { node: NodeId(2), life, generation: 0 };
        let from = |life, number| UnloggedPublishId { gateway: gateway(life), number };
        assert!([4, 5, 7].iter().all(|number| passed.note(shard, from(1, *number))));
        assert!(!passed.note(shard, from(1, 5)));
        assert!(passed.has(shard, from(1, 7)) && !passed.has(shard, from(1, 6)));
        assert!(!passed.has(ShardId(2), from(1, 7)) && !passed.has(shard, from(2, 7)));
        passed.forget(shard, gateway(1), 7);
        assert!(passed.has(shard, from(1, 7)) && !passed.has(shard, from(1, 5)));
        assert!(passed.note(shard, from(2, 0)), "the node has started again");
        assert!(!passed.has(shard, from(1, 7)));
        assert!(passed.note(shard, from(1, 8)), "it was under way");
        assert!(passed.note(shard, from(2, 8)), "another message has the same number");
    }
}
