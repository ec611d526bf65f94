//! The shard's outbox, and the leader's read access to request streams.

use super::{Effect, GatewayId, Op, PeerOp, Producer, ShardSet, ShardState};
use crate::base::ids::ShardId;
use crate::membership::FilterShards;
use crate::shard::verdict::CachedResponse;
use crate::topic::TopicFilter;

impl ShardState {
    /// The unconfirmed operations for shard `to`, in order, starting at `from_sequence`.
    pub fn outbox(&self, to: ShardId, from_sequence: u64) -> impl Iterator<Item = (u64, &PeerOp)> {
        self.outboxes.from(to, from_sequence)
    }

    /// The shards with unconfirmed operations in the outbox.
    pub fn outbox_shards(&self) -> impl Iterator<Item = ShardId> {
        self.outboxes.waiting()
    }

    /// The sequence number of a producer's last applied request, or 0.
    pub fn last_of(&self, producer: Producer) -> u64 {
        self.streams.last_of(producer)
    }

    /// The gateways that have a request stream to this shard.
    pub fn gateways(&self) -> impl Iterator<Item = GatewayId> {
        self.streams.gateways()
    }

    /// The cached response to a gateway's request, if the request was applied and the gateway has
    /// not confirmed the response.
    pub fn answer(&self, producer: Producer, sequence: u64) -> Option<&CachedResponse> {
        self.streams.answer(producer, sequence)
    }

    /// Sends an operation to shard `to` through the outbox, or applies it immediately if `to` is
    /// this shard.
    pub(super) fn tell(&mut self, to: ShardId, op: PeerOp, effects: &mut Vec<Effect>) {
        if to == self.shard {
            self.on_peer(&op, effects);
        } else {
            self.outboxes.push(to, op);
            self.told.insert(to);
        }
    }

    /// The shards in which a filter can match.
    pub(super) fn shards_of(&self, filter: &TopicFilter) -> ShardSet {
        match self.placement.filter_shards(filter) {
            FilterShards::One(shard) => [shard].into_iter().collect(),
            FilterShards::All => self.placement.all().collect(),
        }
    }

    /// The outbox sequence numbers that other shards must confirm before the response to `op` may
    /// be sent.
    ///
    /// SUBSCRIBE and UNSUBSCRIBE wait for all pending operations for the shards of their filters,
    /// including those of earlier requests. Otherwise UNSUBACK could be sent before the route is
    /// removed.
    ///
    /// CONNECT waits for the client's pending wills. Otherwise an earlier "offline" will could
    /// overwrite a retained "online" message that the client publishes after reconnecting.
    pub(super) fn awaited(&self, op: &Op) -> Vec<(ShardId, u64)> {
        let shards = match op {
            Op::Subscribe { filters, .. } => self.shards_of_all(filters.iter().map(|(filter, _)| filter)),
            Op::Unsubscribe { filters, .. } => self.shards_of_all(filters.iter()),
            Op::Attach(attach) | Op::AttachAs { attach, .. } => {
                return self.outboxes.wills_of(&attach.client_id);
            }
            _ => return Vec::new(),
        };
        let last = |shard| self.outboxes.last_unconfirmed(shard).map(|last| (shard, last));
        shards.iter().filter_map(last).collect()
    }

    fn shards_of_all<'f>(&self, filters: impl Iterator<Item = &'f TopicFilter>) -> ShardSet {
        filters.fold(ShardSet::default(), |all, filter| all.union(self.shards_of(filter)))
    }
}
