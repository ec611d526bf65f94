//! Deduplicates unlogged publishes at the subscriber's gateway. If a delivered publish is retried
//! through the Raft log, clean sessions must not receive it twice.

use crate::base::ids::{NodeId, ShardId};
use crate::shard::{GatewayId, UnloggedPublishId};
use std::cmp::Ordering;
use std::collections::{BTreeMap, VecDeque};

/// The locally delivered unlogged publishes from one gateway to one shard.
#[derive(Debug)]
struct DeliveredPublishIds {
    from: GatewayId,
    /// Publish numbers in ascending order. Numbers that can no longer be retried are removed.
    numbers: VecDeque<u64>,
}

/// The locally delivered unlogged publishes, by shard and publisher's node.
#[derive(Debug, Default)]
pub(crate) struct UnloggedDedup(BTreeMap<(ShardId, NodeId), DeliveredPublishIds>);

impl UnloggedDedup {
    /// Records the delivery of a message. Returns false if it is a duplicate.
    pub(crate) fn note(&mut self, shard: ShardId, unlogged_id: UnloggedPublishId) -> bool {
        let UnloggedPublishId { gateway: from, number } = unlogged_id;
        let new = || DeliveredPublishIds { from, numbers: VecDeque::new() };
        let delivered = self.0.entry((shard, from.node)).or_insert_with(new);
        // A node gets a higher gateway ID after a restart or a lost lease. The shard rejects
        // retries from older IDs, so only the highest ID needs deduplication.
        match delivered.from.cmp(&from) {
            Ordering::Less => *delivered = new(),
            Ordering::Equal => {}
            Ordering::Greater => return true,
        }
        let place = delivered.numbers.binary_search(&number);
        if let Err(place) = place {
            delivered.numbers.insert(place, number);
        }
        place.is_err()
    }

    pub(crate) fn has(&self, shard: ShardId, unlogged_id: UnloggedPublishId) -> bool {
        let delivered = self.0.get(&(shard, unlogged_id.gateway.node));
        delivered.is_some_and(|delivered| {
            delivered.from == unlogged_id.gateway
                && delivered.numbers.binary_search(&unlogged_id.number).is_ok()
        })
    }

    /// Discards the publish numbers of gateway `from` below `answered`. Those publishes were
    /// answered, so they cannot be retried.
    pub(crate) fn forget(&mut self, shard: ShardId, from: GatewayId, answered: u64) {
        if let Some(delivered) =
            self.0.get_mut(&(shard, from.node)).filter(|delivered| delivered.from == from)
        {
            while delivered.numbers.pop_front_if(|number| *number < answered).is_some() {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{GatewayId, NodeId, ShardId, UnloggedDedup, UnloggedPublishId};

    #[test]
    fn delivered_publish_is_remembered_until_it_cannot_be_retried() {
        let (shard, mut delivered) = (ShardId(1), UnloggedDedup::default());
        let gateway = |boot_epoch| GatewayId { node: NodeId(2), boot_epoch, generation: 0 };
        let from = |boot_epoch, number| UnloggedPublishId { gateway: gateway(boot_epoch), number };
        assert!([4, 5, 7].iter().all(|number| delivered.note(shard, from(1, *number))));
        assert!(!delivered.note(shard, from(1, 5)));
        assert!(delivered.has(shard, from(1, 7)) && !delivered.has(shard, from(1, 6)));
        assert!(!delivered.has(ShardId(2), from(1, 7)) && !delivered.has(shard, from(2, 7)));
        delivered.forget(shard, gateway(1), 7);
        assert!(delivered.has(shard, from(1, 7)) && !delivered.has(shard, from(1, 5)));
        assert!(delivered.note(shard, from(2, 0)), "the node has restarted");
        assert!(!delivered.has(shard, from(1, 7)));
        assert!(delivered.note(shard, from(1, 8)), "a delayed message from the previous boot epoch");
        assert!(delivered.note(shard, from(2, 8)), "another message has the same number");
    }
}
