//! Answers to gateway requests that are delayed until other shards have applied the outbox entries
//! (the messages between shards) that the request depends on.
//!
//! Each answer is indexed by one of its unmet conditions. A shard's confirmation therefore visits
//! only the answers that it affects, however many are waiting.

use crate::base::ids::ShardId;
use crate::shard::GatewayId;
use std::collections::BTreeMap;

/// A condition for sending an answer: the given shard must have confirmed this shard's outbox up to
/// the given sequence number.
pub(super) type OutboxWatermark = (ShardId, u64);

/// A gateway, and the sequence number of its request.
pub(super) type GatewayRequestId = (GatewayId, u64);

/// The answers that a leader delays until other shards have confirmed its outbox entries.
#[derive(Debug, Default)]
pub(super) struct DelayedResponses {
    /// The delayed answers, grouped by the shard whose confirmation they await. The inner key is
    /// the awaited outbox sequence number and the request. The value lists the remaining
    /// conditions.
    by_shard: BTreeMap<ShardId, BTreeMap<(u64, GatewayRequestId), Vec<OutboxWatermark>>>,
}

impl DelayedResponses {
    /// Delays the answer to `request` until all `conditions` are met. Returns false, and stores
    /// nothing, if they are already met.
    pub(super) fn hold(
        &mut self,
        request: GatewayRequestId,
        mut conditions: Vec<OutboxWatermark>,
        is_met: &impl Fn(OutboxWatermark) -> bool,
    ) -> bool {
        while let Some((shard, upto)) = conditions.pop() {
            if !is_met((shard, upto)) {
                self.by_shard.entry(shard).or_default().insert((upto, request), conditions);
                return true;
            }
        }
        false
    }

    /// The requests whose answers are delayed.
    pub(super) fn requests(&self) -> impl Iterator<Item = GatewayRequestId> {
        self.by_shard.values().flat_map(BTreeMap::keys).map(|(_, request)| *request)
    }

    /// Called when `shard` has confirmed more outbox entries. Removes and returns the requests that
    /// have no unmet condition left, so that they can be answered.
    pub(super) fn release(
        &mut self,
        shard: ShardId,
        is_met: &impl Fn(OutboxWatermark) -> bool,
    ) -> Vec<GatewayRequestId> {
        let mut released = Vec::new();
        while let Some(first) = self.by_shard.get_mut(&shard).and_then(BTreeMap::first_entry)
            && is_met((shard, first.key().0))
        {
            let ((_, request), conditions) = first.remove_entry();
            if !self.hold(request, conditions, is_met) {
                released.push(request);
            }
        }
        released
    }
}

#[cfg(test)]
mod tests {
    use super::{DelayedResponses, GatewayId, OutboxWatermark, ShardId};
    use std::cell::Cell;

    const SHARDS: u16 = 15;

    /// Registers `count` answers that each wait for all shards. The shards then confirm one outbox
    /// sequence number at a time, taking turns in `order`. Returns the number of condition checks.
    fn checks_for_burst(count: u64, order: &[u16]) -> u64 {
        let confirmed = vec![Cell::new(0); SHARDS.into()];
        let checks = Cell::new(0);
        let is_met = |(shard, upto): OutboxWatermark| {
            checks.set(checks.get() + 1);
            confirmed[usize::from(shard.0)].get() >= upto
        };
        let (mut waiting, gateway) = (DelayedResponses::default(), GatewayId::default());
        for number in 1..=count {
            let conditions = (0..SHARDS).map(|shard| (ShardId(shard), number)).collect();
            assert!(waiting.hold((gateway, number), conditions, &is_met));
        }
        for number in 1..=count {
            for shard in order {
                confirmed[usize::from(*shard)].set(number);
                let released = waiting.release(ShardId(*shard), &is_met);
                let is_last = order.last() == Some(shard);
                assert_eq!(released, Vec::from_iter(is_last.then_some((gateway, number))));
            }
        }
        checks.get()
    }

    #[test]
    fn work_per_answer_is_independent_of_backlog() {
        let rising: Vec<u16> = (0..SHARDS).collect();
        let falling: Vec<u16> = (0..SHARDS).rev().collect();
        for (count, order) in [(10, &rising), (500, &rising), (10, &falling), (500, &falling)] {
            let checks = checks_for_burst(count, order);
            assert!(checks <= 3 * u64::from(SHARDS) * count, "{checks} checks for {count} answers");
        }
    }

    #[test]
    fn an_answer_whose_conditions_are_met_is_not_held() {
        let (mut waiting, request) = (DelayedResponses::default(), (GatewayId::default(), 1));
        assert!(!waiting.hold(request, vec![(ShardId(1), 7)], &|_| true));
        assert_eq!(waiting.release(ShardId(1), &|_| true), []);
    }
}
