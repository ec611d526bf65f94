//! A member's behaviour while disk space is low, on this node or on its peers.
//!
//! Members exchange their [`DiskStatus`]. Every gateway refuses publishes for a shard unless a
//! majority of its replicas has space. This keeps the disk reserve for consumer progress and
//! snapshots.
//!
//! A member with a full disk transfers its leaderships. Its clients are still served, because other
//! members store their entries. As a follower it stops storing messages, and catches up later: see
//! [`follower`].

mod follower;

use super::OwnershipNode;
use super::peer::frame::{DiskStatus, Frame, OutgoingFrame};
use crate::architecture::disk_quota::ENTRY_BYTES;
use crate::base::collect::CollectBTree as _;
use crate::base::ids::{NodeId, ShardId};
use crate::base::time::{Duration, Instant};
use crate::gateway::LoopTurn;
use crate::membership::META;
use crate::shard::Op;
use crate::wal::DiskSpace;
use std::collections::BTreeMap;

/// Grace period in which a peer whose disk has become full can transfer its leaderships.
/// Afterwards, publishes for the shards that it still leads are refused.
const TRANSFER_GRACE: Duration = Duration::from_secs(1);
/// A credit (the allowed bytes of in-flight publishes) of at least this size counts as unlimited.
const CREDIT_BYTES_MAX: u64 = 2 << 30;
/// The publish credit (the allowed bytes of in-flight publishes) is rounded down to this many
/// significant bits, so that it seldom changes and needs few status updates.
const CREDIT_BITS: u32 = 3;
/// The publish credit (the allowed bytes of in-flight publishes) may exceed the unreserved disk
/// space by a margin: the space still available for client connects, divided by this number.
const OVERSHOOT_SHARE: u64 = 8;

/// The default status of a member that has reported none: unlimited space.
static AMPLE: DiskStatus = DiskStatus { is_full: false, credit_bytes: u64::MAX, stalled: BTreeMap::new() };

/// The disk status of this node and of its connected peers.
#[derive(Debug)]
pub(super) struct DiskStatuses {
    own: DiskStatus,
    /// The disk status of each peer, except for peers with unlimited space ([`AMPLE`]).
    peers: BTreeMap<NodeId, DiskStatus>,
    /// The shards that this node had stalled when the publish limits were last computed.
    limits_stalled: Vec<ShardId>,
    /// The disk status last sent to each peer. No entry means unlimited space ([`AMPLE`]).
    sent: BTreeMap<NodeId, DiskStatus>,
    /// The reachable nodes and the metadata version for which the per-shard publish limits were
    /// last computed. `None` forces a recomputation.
    limits_basis: Option<(Vec<NodeId>, u64)>,
    /// Bytes accepted in this event-loop turn. The groups append them to the WAL only when the turn
    /// ends.
    accepted_bytes: u64,
}

impl Default for DiskStatuses {
    fn default() -> Self {
        let (peers, sent) = (BTreeMap::new(), BTreeMap::new());
        DiskStatuses {
            own: AMPLE.clone(),
            peers,
            sent,
            limits_basis: None,
            limits_stalled: Vec::new(),
            accepted_bytes: 0,
        }
    }
}

impl DiskStatuses {
    /// Discards the status exchanged with a disconnected peer. Both sides report again on the next
    /// link.
    pub(super) fn on_peer_down(&mut self, peer: NodeId) {
        self.peers.remove(&peer);
        self.sent.remove(&peer);
        self.limits_basis = None;
    }

    /// The peers that drop the appends of `shard` for lack of space.
    pub(super) fn stalled_peers(&self, shard: ShardId) -> Vec<NodeId> {
        let stalled = self.peers.iter().filter(|(_, status)| status.stalled.contains_key(&shard));
        stalled.map(|(node, _)| *node).collect()
    }

    /// Whether this node drops the appends of `shard` for lack of space.
    pub(super) fn is_stalled(&self, shard: ShardId) -> bool {
        self.own.stalled.contains_key(&shard)
    }

    /// The members whose disks are full. `own` is this node.
    pub(super) fn full_members(&self, own: NodeId) -> Vec<NodeId> {
        let all = self.peers.iter().chain([(&own, &self.own)]);
        all.filter(|(_, status)| status.is_full).map(|(node, _)| *node).collect()
    }

    fn of_peer(&self, peer: NodeId) -> &DiskStatus {
        self.peers.get(&peer).unwrap_or(&AMPLE)
    }
}

impl OwnershipNode {
    /// Handles the driver's report of the free disk space for the WAL.
    pub(crate) fn set_disk_space(&mut self, now: Instant, space: DiskSpace, turn: &mut LoopTurn) {
        self.disk_quota.set(space).into_iter().for_each(|event| turn.event(event));
        let is_full = self.disk_quota.is_short();
        let credit_bytes =
            credit(space.unreserved().saturating_add(self.disk_quota.for_clients(0) / OVERSHOOT_SHARE));
        if (is_full, credit_bytes) == (self.disks.own.is_full, self.disks.own.credit_bytes) {
            return;
        }
        if is_full != self.disks.own.is_full {
            self.shard_client.admission.full_leaders.extend(is_full.then_some((self.node, now)));
            self.update_leadership_avoidance(now);
        }
        (self.disks.own.is_full, self.disks.own.credit_bytes) = (is_full, credit_bytes);
        self.update_limits();
    }

    /// Handles a peer's disk status.
    pub(super) fn on_disk_status(&mut self, peer: NodeId, status: DiskStatus, now: Instant) {
        match (self.disks.of_peer(peer).is_full, status.is_full) {
            (false, true) => {
                self.shard_client.admission.full_leaders.insert(peer, now + TRANSFER_GRACE);
            }
            // Retry the leadership transfers, which the peer may have declined while it was full.
            (true, false) if self.disks.own.is_full => self.update_leadership_avoidance(now),
            _ => {}
        }
        if status == AMPLE {
            self.disks.peers.remove(&peer);
        } else {
            self.disks.peers.insert(peer, status);
        }
        self.update_limits();
    }

    /// Sends this node's disk status to the peers that do not have it yet. Called at the end of
    /// each event-loop turn.
    pub(super) fn share_disk_status(&mut self, turn: &mut LoopTurn) {
        self.disks.accepted_bytes = 0;
        let basis = self.disks.limits_basis.as_ref();
        if basis.is_none_or(|(linked, version)| {
            *linked != self.peers.linked() || *version != self.metadata.version()
        }) || !self.disks.own.stalled.keys().eq(&self.disks.limits_stalled)
        {
            self.update_limits();
        }
        let DiskStatuses { own, sent, .. } = &mut self.disks;
        own.stalled.retain(|shard, _| {
            self.replicas.get(*shard).is_some_and(|replica| replica.serving_since().is_none())
        });
        if *own == AMPLE && sent.is_empty() {
            return;
        }
        let mut out = Vec::new();
        for &to in self.peers.up() {
            if sent.get(&to).unwrap_or(&AMPLE) != own {
                out.push(OutgoingFrame { to, frame: Frame::Disk(own.clone()) });
                sent.insert(to, own.clone());
            }
        }
        sent.retain(|_, status| *status != AMPLE);
        self.send(out, turn);
    }

    /// Recomputes, from the disk status of each shard's replicas, whether the gateway refuses
    /// publishes to the shard and how many bytes of publishes it may have in flight.
    fn update_limits(&mut self) {
        self.disks.limits_basis = Some((self.peers.linked().to_vec(), self.metadata.version()));
        self.disks.limits_stalled = self.disks.own.stalled.keys().copied().collect();
        let status = |node| if node == self.node { &self.disks.own } else { self.disks.of_peer(node) };
        let shards = self.metadata.assignments().iter().filter(|(shard, _)| **shard != META);
        let limits = shards.filter_map(|(shard, assigned)| {
            let linked = assigned.replicas.iter().filter(|node| self.peers.linked().contains(node));
            let limit =
                shard_limit(*shard, assigned.replicas.len(), linked.map(|node| status(*node)).collect())?;
            Some((*shard, limit))
        });
        self.shard_client.admission.limits = limits.collect_btree();
        self.shard_client.admission.full_leaders.retain(|node, _| status(*node).is_full);
    }

    /// Whether the leader of `shard` has disk space for a CONNECT of this client.
    pub(super) fn may_connect(&self, shard: ShardId, client_id: &str) -> bool {
        self.replicas.get(shard).is_none_or(|replica| {
            self.disk_quota.may_connect(&replica.state, client_id, 2 * ENTRY_BYTES, self.pending_bytes())
        })
    }

    /// Claims `bytes` of disk space for a Raft message or a request that a gateway has already
    /// accepted. Both may use the disk reserve. Returns false if the reserve is exhausted too.
    pub(super) fn take_disk_space(&mut self, bytes: u64) -> bool {
        let has_space = self.disk_quota.has_space_to_continue(bytes, self.pending_bytes());
        if has_space {
            self.disks.accepted_bytes = self.disks.accepted_bytes.saturating_add(bytes);
        }
        has_space
    }

    /// The bytes that were admitted for the WAL but not yet passed to the I/O driver, and are
    /// therefore missing from its free-space report.
    fn pending_bytes(&self) -> u64 {
        self.disks.accepted_bytes.max(self.log.unwritten_bytes())
    }
}

/// Whether a shard is full, and its credit, given the status of its reachable replicas. Only the
/// majority of replicas with the most space counts: the shard is full if one of them is, and has
/// the smallest of their credits. `None` if there is no limit, or if no majority is reachable, in
/// which case publishes wait for a quorum as usual.
fn shard_limit(shard: ShardId, replicas: usize, mut reachable: Vec<&DiskStatus>) -> Option<(bool, u64)> {
    // A replica that drops the shard's appends comes last, whatever its space. The others form the quorum
    // meanwhile, and a full one among them would use up its reserve, after which nothing could be consumed.
    reachable.sort_by_key(|status| {
        (status.stalled.contains_key(&shard), status.is_full, std::cmp::Reverse(status.credit_bytes))
    });
    let majority = reachable.get(..=replicas / 2)?;
    let is_full = majority.iter().any(|status| status.is_full);
    let credit_bytes = majority.iter().map(|status| status.credit_bytes).min()?;
    (is_full || credit_bytes < u64::MAX).then_some((is_full, credit_bytes))
}

/// The publish credit (the allowed bytes of in-flight publishes) for `bytes` of available disk
/// space: rounded down, or `u64::MAX` if there is enough space to need no limit.
fn credit(bytes: u64) -> u64 {
    if bytes >= CREDIT_BYTES_MAX {
        return u64::MAX;
    }
    let dropped_bits = (u64::BITS - bytes.leading_zeros()).saturating_sub(CREDIT_BITS);
    bytes >> dropped_bits << dropped_bits
}

/// The approximate WAL size of a request, in bytes.
pub(super) fn bytes_of(op: &Op) -> u64 {
    let message = match op {
        Op::Publish(publish) | Op::RetryUnlogged { publish, .. } => publish.message.size(),
        Op::Attach(attach) | Op::AttachAs { attach, .. } => {
            attach.will.as_ref().map_or(0, |will| will.message.size())
        }
        Op::Admin(op) => op.bytes(),
        Op::Connection(op) => op.bytes(),
        Op::CleanBatch(changes) => changes.iter().map(|it| 16 + it.filter().as_str().len() as u64).sum(),
        Op::ProgressBatch(batch) => batch.iter().map(|(_, steps)| 16 + 8 * steps.len() as u64).sum(),
        _ => 0,
    };
    message + ENTRY_BYTES
}

#[cfg(test)]
mod tests {
    use super::{AMPLE, DiskStatus, ShardId, shard_limit};

    const SHARD: ShardId = ShardId(0);

    #[test]
    fn a_shard_is_limited_by_the_majority_with_the_most_space() {
        let full = DiskStatus { is_full: true, credit_bytes: 10, ..AMPLE.clone() };
        let small = DiskStatus { credit_bytes: 500, ..AMPLE.clone() };
        assert_eq!(shard_limit(SHARD, 3, vec![&full, &AMPLE, &AMPLE]), None);
        assert_eq!(shard_limit(SHARD, 3, vec![&full, &AMPLE, &small]), Some((false, 500)));
        assert_eq!(shard_limit(SHARD, 3, vec![&full, &AMPLE, &full]), Some((true, 10)));
        assert_eq!(shard_limit(SHARD, 3, vec![&AMPLE, &full]), Some((true, 10)), "the third replica is down");
        assert_eq!(shard_limit(SHARD, 3, vec![&full]), None, "without a quorum publishes wait");
        let stalled = DiskStatus { stalled: [(SHARD, 0)].into(), ..AMPLE.clone() };
        assert_eq!(shard_limit(SHARD, 3, vec![&stalled, &AMPLE, &full]), Some((true, 10)));
        assert_eq!(shard_limit(ShardId(1), 3, vec![&stalled, &AMPLE, &full]), None);
    }
}
