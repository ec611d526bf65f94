//! Applies the queue limits to an absent session as a whole while disk space is low.
//!
//! A shard knows only its own part of a session's queue. So its leader adds up the parts in all local replicas,
//! and logs the sessions that have reached a limit. The queues of an absent session do not drain, so a lagging
//! replica cannot make a session count as full too early.

use crate::architecture::ownership::Ownership;
use crate::base::feature_level::FeatureLevel;
use crate::gateway::Gateway;
use crate::shard::backlog::BacklogOp;
use crate::shard::{Attachment, ShardState};
use std::cell::OnceCell;
use std::collections::BTreeSet;

impl Ownership {
    /// Updates the list of full sessions in each shard that this node leads. Returns whether it proposed an entry.
    pub(super) fn propose_full_sessions(&mut self, gateway: &Gateway) -> bool {
        let is_bounded_by_disk =
            self.segment_files.port.options.is_some_and(|options| options.policy.is_unlimited);
        let (full, mut changes) = (OnceCell::new(), Vec::new());
        for (shard, replica) in self.replicas.iter().filter(|(_, replica)| replica.serving_since().is_some())
        {
            let state = &replica.state;
            let is_limited = state.segments().policy().is_some_and(|policy| !policy.is_unlimited);
            let applies = is_bounded_by_disk && is_limited && state.level() >= FeatureLevel::FOURTH;
            let mut sessions =
                if applies { full.get_or_init(|| self.full_sessions()).clone() } else { Vec::new() };
            sessions.retain(|session| backlog_of(*session, state).is_some());
            if sessions != state.full_sessions() {
                changes.push((shard, BacklogOp::SetFullSessions(sessions)));
            }
        }
        let mut has_proposed = false;
        for (shard, op) in changes {
            has_proposed |= self.propose_backlog_op(shard, op, gateway);
        }
        has_proposed
    }

    /// The absent sessions whose queues on this node have reached a limit together, in ascending order.
    fn full_sessions(&self) -> Vec<Attachment> {
        let is_full = |count: u64, bytes: u64| {
            count >= self.limits.queue_messages_max.into() || bytes >= self.limits.queue_bytes_max
        };
        // A full session has at least an even share of a limit in some shard.
        let (shards, mut candidates) = (u64::from(self.placement.shards()), BTreeSet::new());
        for (incarnation, participant) in self.shard_states().flat_map(ShardState::participants) {
            let (count, bytes) = participant.queue.backlog();
            if is_full(u64::from(count) * shards, bytes.saturating_mul(shards)) {
                candidates.insert(Attachment { incarnation, epoch: participant.epoch });
            }
        }
        let full = candidates.into_iter().filter(|session| {
            let parts = self.shard_states().filter_map(|state| backlog_of(*session, state));
            let (count, bytes) = parts.fold((0, 0), |sum, part| (sum.0 + u64::from(part.0), sum.1 + part.1));
            is_full(count, bytes)
        });
        full.collect()
    }
}

/// The messages and bytes that a shard queues for a session, if `last` was its last connection and has ended.
fn backlog_of(last: Attachment, state: &ShardState) -> Option<(u32, u64)> {
    let participant = state.participant(last.incarnation)?;
    participant.is_absent_since(last.epoch).then(|| participant.queue.backlog())
}
