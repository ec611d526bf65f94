//! Routes operations from a session's home shard to the shards of the session's topics.

use super::context::ShardContext;
use super::topics::Topics;
use crate::base::ids::ShardId;
use crate::shard::outbox::Outboxes;
use crate::shard::peer::PeerOp;
use crate::shard::shard_set::ShardSet;
use crate::shard::verdict::Effect;

/// Sends the operations of a session's home shard to the shards of its topics. Borrows the parts of
/// the shard state that this changes while an entry is applied.
pub(super) struct PeerRouter<'a> {
    pub(super) context: &'a mut ShardContext,
    pub(super) topics: &'a mut Topics,
    pub(super) outboxes: &'a mut Outboxes,
    pub(super) dirty_outboxes: &'a mut ShardSet,
    pub(super) effects: &'a mut Vec<Effect>,
}

impl PeerRouter<'_> {
    /// Sends an operation to shard `to` through the outbox, or applies it immediately if `to` is
    /// this shard.
    pub(super) fn send(&mut self, to: ShardId, op: PeerOp) {
        if to == self.context.shard {
            self.topics.apply_peer_op(&op, self.context, self.effects);
        } else {
            self.outboxes.push(to, op);
            self.dirty_outboxes.insert(to);
        }
    }
}
