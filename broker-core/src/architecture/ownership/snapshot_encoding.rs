//! Encodes snapshots of shard state: of all shards for the node's snapshot, and of one shard for a
//! lagging follower. Both are encoded incrementally, one chunk per event-loop turn.

use super::OwnershipNode;
use crate::api::Output;
use crate::architecture::snapshot_encoder::{PAUSE, SnapshotEncoder};
use crate::base::time::Instant;
use crate::event::Event;
use crate::gateway::LoopTurn;
use crate::membership::META;
use crate::replication::node_log::NodeSnapshot;
use crate::replication::replica::SnapshotMeta;
use std::collections::BTreeMap;

/// The snapshots that are being encoded.
#[derive(Debug, Default)]
pub(super) struct SnapshotEncoders {
    snapshot: Option<(NodeSnapshot, SnapshotEncoder)>,
    /// The snapshot for a shard's lagging followers, with its log position.
    follower_snapshot: Option<(SnapshotMeta, SnapshotEncoder)>,
}

impl OwnershipNode {
    pub(super) fn begin_snapshot(&mut self, now: Instant, turn: &mut LoopTurn) {
        let (mut replicas, mut states) = (BTreeMap::new(), Vec::new());
        for (shard, replica) in self.replicas.iter() {
            let (recorded, state) = replica.freeze();
            replicas.insert(shard, recorded);
            states.extend(state.map(|state| (shard, state)));
        }
        replicas.extend(self.replicas.meta().map(|meta| (META, meta.group.replica(|| meta.snapshot()))));
        let (snapshot, bytes) = (self.log.begin_snapshot(replicas), self.replicas.state_bytes());
        self.snapshots.begin(bytes);
        turn.event(Event::Snapshot { upto: snapshot.upto() });
        self.encoders.snapshot = Some((snapshot, SnapshotEncoder::new(states, bytes, now)));
    }

    /// For fault injection: begins a snapshot while a replica has a change that is not yet durable.
    pub(super) fn snapshot_if_changing(&mut self, now: Instant, turn: &mut LoopTurn) {
        let is_changing =
            self.replicas.raft_groups().any(|(_, group)| group.has_unsynced_change(self.log.durable()));
        if is_changing && self.snapshots.may_start_early(&self.disk_quota) {
            self.begin_snapshot(now, turn);
        }
    }

    /// Encodes the next chunk if it is due, and returns the deadline for the following one. A
    /// follower's snapshot has priority, because the follower provides no redundancy until it has
    /// caught up.
    pub(super) fn encode(&mut self, now: Instant, turn: &mut LoopTurn) -> Option<Instant> {
        if self.encoders.follower_snapshot.is_none() {
            self.encoders.follower_snapshot =
                self.replicas.next_needing_snapshot().map(|(shard, replica)| {
                    let (base, state, bytes) = replica.begin_snapshot();
                    (base, SnapshotEncoder::new([(shard, state)], bytes, now))
                });
        }
        let mut next_follower_at = None;
        if let Some((_, encoding)) = &mut self.encoders.follower_snapshot {
            if !encoding.encode_step(now) {
                return Some(encoding.next_at());
            }
            self.finish_follower_snapshot();
            // Another shard's follower may be waiting, and must not wait for the next tick.
            next_follower_at = Some(now + PAUSE);
        }
        let Some((_, encoding)) = &mut self.encoders.snapshot else { return next_follower_at };
        if !encoding.encode_step(now) {
            return Some(encoding.next_at());
        }
        let (snapshot, encoding) = self.encoders.snapshot.take()?;
        let snapshot = snapshot.complete(encoding.into_encoded());
        self.snapshots.note_size(snapshot.chunks.iter().map(|chunk| chunk.len() as u64).sum());
        turn.output(Output::Snapshot(snapshot));
        next_follower_at
    }

    fn finish_follower_snapshot(&mut self) {
        let Some((base, encoding)) = self.encoders.follower_snapshot.take() else { return };
        for (shard, chunks) in encoding.into_encoded() {
            // The replica may have been removed in the meantime.
            if let Some(replica) = self.replicas.get_mut(shard) {
                // `base` is where the state was frozen. The replica may have applied more entries since.
                replica.group_mut().provide_snapshot_at(base.clone(), &chunks);
            }
        }
    }
}
