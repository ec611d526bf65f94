//! Applies the queue limits to an absent session or an unattended group as a whole while disk space is low.
//!
//! A shard knows only its own part of a session's queue. So its leader adds up the parts in all local replicas,
//! and logs the sessions that have reached a limit. The queues of an absent session do not drain, so a lagging
//! replica cannot make a session count as full too early.

use crate::architecture::ownership::Ownership;
use crate::base::feature_level::FeatureLevel;
use crate::base::ids::Epoch;
use crate::gateway::Gateway;
use crate::shard::backlog::BacklogOp;
use crate::shard::{Attachment, ShardState, is_lane};
use crate::topic::TopicFilter;
use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet};

impl Ownership {
    /// Updates the list of full sessions in each shard that this node leads. Returns whether it proposed an entry.
    pub(super) fn propose_full_sessions(&mut self, gateway: &Gateway) -> bool {
        let is_bounded_by_disk =
            self.segment_files.port.options.is_some_and(|options| options.policy.is_unlimited);
        let (full, groups, mut changes) = (OnceCell::new(), OnceCell::new(), Vec::new());
        for (shard, replica) in self.replicas.iter().filter(|(_, replica)| replica.serving_since().is_some())
        {
            let state = &replica.state;
            let is_limited = state.segments().policy().is_some_and(|policy| !policy.is_unlimited);
            let applies = is_bounded_by_disk && is_limited && state.level() >= FeatureLevel::FOURTH;
            let mut sessions =
                if applies { full.get_or_init(|| self.full_sessions()).clone() } else { Vec::new() };
            sessions.retain(|session| backlog_of(*session, state).is_some());
            if applies {
                sessions.extend(lanes_of(groups.get_or_init(|| self.full_groups()), state));
            }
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
        // A full session has at least an even share of a limit in some shard.
        let (shards, mut candidates) = (u64::from(self.placement.shards()), BTreeSet::new());
        for (incarnation, participant) in self.shard_states().flat_map(ShardState::participants) {
            let (count, bytes) = participant.queue.backlog();
            if self.is_full(u64::from(count) * shards, bytes.saturating_mul(shards)) && !is_lane(incarnation)
            {
                candidates.insert(Attachment { incarnation, epoch: participant.epoch });
            }
        }
        let full = candidates.into_iter().filter(|session| {
            let parts = self.shard_states().filter_map(|state| backlog_of(*session, state));
            let (count, bytes) = parts.fold((0, 0), |sum, part| (sum.0 + u64::from(part.0), sum.1 + part.1));
            self.is_full(count, bytes)
        });
        full.collect()
    }

    /// The groups without a connected member whose queues on this node have reached a limit together.
    fn full_groups(&self) -> Vec<&TopicFilter> {
        let mut sums: BTreeMap<&TopicFilter, (u64, u64)> = BTreeMap::new();
        for (group, _, (count, bytes)) in self.shard_states().flat_map(ShardState::unattended_groups) {
            let sum = sums.entry(group).or_default();
            *sum = (sum.0 + count, sum.1 + bytes);
        }
        sums.into_iter().filter(|(_, sum)| self.is_full(sum.0, sum.1)).map(|(group, _)| group).collect()
    }

    fn is_full(&self, count: u64, bytes: u64) -> bool {
        count >= self.limits.queue_messages_max.into() || bytes >= self.limits.queue_bytes_max
    }
}

/// The lanes that a shard has for `groups`, in ascending order. They sort after all sessions.
fn lanes_of(groups: &[&TopicFilter], state: &ShardState) -> Vec<Attachment> {
    let listed = state.unattended_groups().into_iter().filter(|(group, ..)| groups.contains(group));
    let lanes = listed.flat_map(|(_, lanes, _)| lanes);
    let mut lanes: Vec<_> = lanes.map(|incarnation| Attachment { incarnation, epoch: Epoch(0) }).collect();
    lanes.sort_unstable();
    lanes
}

/// The messages and bytes that a shard queues for a session, if `last` was its last connection and has ended.
fn backlog_of(last: Attachment, state: &ShardState) -> Option<(u32, u64)> {
    let participant = state.participant(last.incarnation)?;
    participant.is_absent_since(last.epoch).then(|| participant.queue.backlog())
}
