//! Shows the internals of a cluster member to the simulator's state monitor.

use super::OwnershipNode;
use super::cluster::meta_group;
use super::peer::frame::SegmentFrame;
use crate::architecture::backlog_budget::queue_memory_bytes;
use crate::architecture::inspect::{
    LeaderView, NodeInspector, ReplicaView, StateView, StreamView, full_without_messages, overdue_deadline,
};
use crate::base::format::FormatError;
use crate::base::ids::{NodeId, ShardId, Term};
use crate::gateway::Gateway;
use crate::membership::{ClusterMetadata, META};
use crate::raft::{self, RaftGroup, RaftView, SenderStateClaim};
use crate::shard::{FencingToken, GatewayId};
use crate::topic::TopicFilter;
use crate::wal::message_files::SegmentId;

/// The variant index of `Frame::Raft`, which postcard writes first.
const RAFT_FRAME: u8 = 0;
/// The variant index of `Frame::DeferrableAppend`, which has the same fields.
const DEFERRABLE_APPEND_FRAME: u8 = 0x3e;

impl NodeInspector for OwnershipNode {
    fn visit_replicas<'a>(&'a self, visit: &mut dyn FnMut(ReplicaView<'a>)) {
        let view = |group, raft: &'a RaftGroup, state| ReplicaView {
            group,
            applied: raft.applied(),
            state,
            raft: Some(RaftView(raft)),
        };
        for (shard, replica) in self.replicas.iter() {
            visit(view(shard, replica.group(), StateView::Shard(&replica.state)));
        }
        if let Some(meta) = self.replicas.meta() {
            visit(view(META, &meta.group, StateView::Meta(meta.metadata())));
        }
    }

    fn outstanding_work(&self, gateway: &Gateway) -> Vec<String> {
        let mut work = self.shard_client.outstanding_work(gateway);
        work.extend(self.outstanding_catch_up());
        let states: Vec<_> = self.replicas.iter().map(|(_, replica)| &replica.state).collect();
        for (shard, replica) in self.replicas.iter().filter(|(_, replica)| replica.serving_since().is_some())
        {
            let state = &replica.state;
            work.extend(overdue_deadline(state, replica.time(gateway.now(), gateway.wall())));
            work.extend(full_without_messages(state, &states));
            let is_limited = state.segments().policy().is_some_and(|policy| !policy.is_unlimited);
            let may_lift_limits = is_limited
                && self.backlog.files.port.options.is_some_and(|options| {
                    options.policy.is_unlimited
                        && self.majority_free_bytes(shard) / 2 >= options.margin_bytes
                        && queue_memory_bytes(&states) <= options.memory_budget_bytes / 2
                });
            if may_lift_limits {
                work.push(format!(
                    "the queue limits of shard {shard}, although its replicas have disk space and memory"
                ));
            }
            for to in state.outbox_shards() {
                let oldest = state.outbox(to, 0).next().map(|(sequence, _)| sequence);
                work.extend(oldest.map(|number| {
                    format!("operation {number} in the outbox of shard {shard} for shard {to}")
                }));
            }
        }
        for (id, group) in self.replicas.raft_groups() {
            work.extend(group.outstanding_work());
            if group.avoids_leadership()
                && !self.disk_quota.is_short()
                && !self.peers.slow_members().is_blamed(gateway.now())
            {
                work.push(format!("avoiding the leadership of group {id}, although its disk has space"));
            }
        }
        work
    }

    fn unverified_segments(&self) -> usize {
        self.backlog.files.unverified_count()
    }

    fn gateway_at(&self, shard: ShardId) -> Option<(GatewayId, Vec<&TopicFilter>)> {
        self.shard_client.gateway_at(shard)
    }

    fn answered_requests(&self, shard: ShardId) -> Option<u64> {
        self.shard_client.answered_requests(shard)
    }

    fn fencing_tokens_at(&self, shard: ShardId) -> Vec<FencingToken> {
        self.shard_client.fencing_tokens_at(shard)
    }

    fn is_drained_towards(&self, node: NodeId, gateway: &Gateway) -> bool {
        let is_member = self.fenced_by.is_none() && self.shard_client.is_boot_epoch_durable;
        is_member
            && self.serves_clients()
            && (node == self.node || self.peers.is_up(node))
            && !self.peers.has_loopback()
            && gateway.is_drained()
    }

    fn audit(&self, gateway: &Gateway) -> Result<(), String> {
        gateway.audit().and_then(|()| self.shard_client.audit(gateway))
    }

    fn leader_view(&self, shard: ShardId, node: NodeId) -> Option<LeaderView<'_>> {
        // Return no view while frames are held for batching: the simulator cannot see them in transit.
        self.replicas.get(shard)?.leader_view(node).filter(|_| !self.peers.holds_frames())
    }

    fn stream_view(&self, shard: ShardId, gateway: &Gateway) -> Option<StreamView> {
        self.shard_client
            .stream_view(shard, self.leaders.term(shard), gateway)
            .filter(|_| !self.peers.holds_frames())
    }
}

/// The group and term of the Raft message in an encoded frame, and the state that the message claims to be
/// durable. `None` if the frame makes no such claim.
pub fn raft_claim(frame: &[u8]) -> Option<(ShardId, Term, SenderStateClaim)> {
    let [_version, RAFT_FRAME | DEFERRABLE_APPEND_FRAME, fields @ ..] = frame else { return None };
    let (group, message): (ShardId, &[u8]) = postcard::from_bytes(fields).ok()?;
    raft::claim_of(message).map(|(term, claim)| (group, term, claim))
}

/// The message segment that an encoded frame reports as obsolete, and its shard.
pub fn obsolete_claim(frame: &[u8]) -> Option<(ShardId, SegmentId)> {
    /// The variant index of `Frame::Segment`, which the golden files fix.
    const SEGMENT_FRAME: u8 = 0x32;
    let [_version, SEGMENT_FRAME, fields @ ..] = frame else { return None };
    let SegmentFrame::Obsolete(id) = postcard::from_bytes::<SegmentFrame>(fields).ok()? else { return None };
    Some((id.shard, id))
}

/// The frames within an encoded frame, if it is a batch.
pub fn batched_frames(frame: &[u8]) -> Option<Vec<&[u8]>> {
    /// The variant index of `Frame::Batch`, which the golden files fix.
    const BATCH_FRAME: u8 = 0x35;
    let [_version, BATCH_FRAME, frames @ ..] = frame else { return None };
    postcard::from_bytes(frames).ok()
}

/// Applies an encoded entry of the meta group, and returns whether the metadata accepted it.
///
/// # Errors
/// If the entry is malformed.
pub fn apply_meta_entry(metadata: &mut ClusterMetadata, data: &[u8]) -> Result<bool, FormatError> {
    Ok(metadata.apply(&meta_group::decode_op(data)?).is_ok())
}

/// Decodes a snapshot of the meta group.
///
/// # Errors
/// If the snapshot is malformed.
pub fn restore_meta(snapshot: &[u8]) -> Result<ClusterMetadata, FormatError> {
    ClusterMetadata::decode(snapshot)
}
