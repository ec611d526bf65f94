//! Processes the work that inputs have triggered, and ends the event-loop turn.

use super::Ownership;
use super::leader::LeaderContext;
use super::peer::frame::{Frame, OutgoingFrame};
use super::snapshot_encoding::size_of;
use crate::api::{Output, TimerKind};
use crate::base::feature_level::FeatureLevel;
use crate::base::time::Instant;
use crate::event::Event;
use crate::gateway::Gateway;
use crate::membership::{Directory, META};
use crate::shard::ShardState;

impl Ownership {
    /// Sends new requests and handles loopback frames until none are left. The replicas advance
    /// only at the end of the event-loop turn, so that each batches its work into one write and one
    /// message per peer.
    pub(super) fn flush_requests(&mut self, gateway: &mut Gateway) {
        while self.shard_client.has_requests() || !self.loopback.is_empty() {
            let mut out = self.take_frame_buffer();
            self.shard_client.send_all_requests(gateway.wall(), &mut out);
            self.send(out, gateway);
            while let Some(frame) = self.loopback.pop_front() {
                self.on_frame(self.node, frame, gateway);
            }
        }
    }

    /// Applies committed entries and sends the resulting frames, until no work is left.
    pub fn advance(&mut self, gateway: &mut Gateway) {
        self.shard_client.is_boot_epoch_durable = self.log.durable() >= self.boot_epoch_record;
        while !self.is_idle() {
            let mut out = self.take_frame_buffer();
            if self.recovery.is_some() {
                self.replay(gateway, &mut out);
            }
            let context = LeaderContext { leaders: &self.leaders, linked: &self.linked };
            let mut needs_advance = self.replicas.advance(&mut self.log, gateway, &context, &mut out);
            self.emit_recovered(gateway);
            needs_advance |= self.advance_meta(gateway, &mut out);
            self.introduce(gateway);
            self.shard_client.send_all_requests(gateway.wall(), &mut out);
            self.shard_client.send_unlogged_publishes(gateway.wall(), &mut out);
            self.shard_client.send_yielded(gateway, &mut out);
            let idle = out.is_empty() && self.loopback.is_empty() && !needs_advance;
            self.send(out, gateway);
            while let Some(frame) = self.loopback.pop_front() {
                self.on_frame(self.node, frame, gateway);
            }
            if idle {
                return;
            }
        }
    }

    /// Whether [`Ownership::advance`] would find nothing to do.
    fn is_idle(&self) -> bool {
        self.loopback.is_empty()
            && !self.replicas.any_dirty()
            && !self.is_meta_dirty
            && self.recovery.is_none()
            && self.shard_client.is_idle()
            && !self.has_pending_introductions()
    }

    /// Applies the recovered entries one shard at a time, and frees each shard's temporary memory before
    /// the next. Replay seals segments again, although most of them are on disk.
    fn replay(&mut self, gateway: &mut Gateway, out: &mut Vec<OutgoingFrame>) {
        self.segment_files.complete(gateway);
        let context = LeaderContext { leaders: &self.leaders, linked: &self.linked };
        for (_, replica) in self.replicas.iter_mut() {
            replica.advance(&mut self.log, gateway, &context, out);
            self.segment_files.store(replica.state.segments_mut(), 0);
            let state_bytes = replica.state.size();
            replica.group_mut().compact_log(state_bytes);
            replica.group_mut().release_recovery_buffers();
        }
        self.meta.iter_mut().for_each(|meta| meta.group.release_recovery_buffers());
    }

    /// Emits the recovery event once. Its session and message counts reflect the snapshot: the
    /// entries after the snapshot are not applied until they are known to be committed.
    fn emit_recovered(&mut self, gateway: &mut Gateway) {
        let Some((entries, last)) = self.recovery.take() else { return };
        let counts = self.shard_states().map(ShardState::counts);
        let (sessions, messages) = counts.fold((0, 0), |sum, each| (sum.0 + each.0, sum.1 + each.1));
        gateway.event(Event::Recovered {
            entries,
            last,
            sessions: sessions as u64,
            messages: messages as u64,
        });
        if let Some(by) = self.fenced_by {
            gateway.event(Event::EmptyMemberFenced { by });
        }
    }

    /// Advances the meta group, as [`Ownership::advance`] does for shards. Returns true if it needs
    /// another pass in this event-loop turn.
    fn advance_meta(&mut self, gateway: &mut Gateway, out: &mut Vec<OutgoingFrame>) -> bool {
        let dirty = std::mem::take(&mut self.is_meta_dirty);
        let Some(meta) = self.meta.as_mut().filter(|_| dirty) else { return false };
        let mut messages = Vec::new();
        meta.group.advance(&mut self.log, &mut messages);
        out.extend(messages.into_iter().map(|(to, message)| {
            let frame = Frame::Raft { shard: META, message };
            OutgoingFrame { to, frame }
        }));
        let (max_level, node, peer_levels) = (self.max_level, self.node, &self.peer_levels);
        let common_level =
            |directory: &Directory| Ownership::common_level(max_level, node, peer_levels, directory);
        meta.identity.candidate =
            (max_level >= FeatureLevel::CLUSTER_IDENTITY).then_some(self.identity_candidate);
        let directory =
            meta.advance(common_level, &self.linked, &self.disks.full_members(node), gateway, out);
        let needs_advance = meta.group.needs_advance();
        self.is_meta_dirty = !meta.group.is_settled(&self.log) || directory.is_some();
        if let Some(id) = meta.identity.decided.take() {
            self.adopt_identity(id, out);
        }
        if let Some(directory) = directory {
            self.on_directory(directory, gateway, out);
        }
        needs_advance
    }

    /// Ends the event-loop turn: emits the pending WAL write, starts a snapshot if the log has
    /// grown enough or continues encoding one, and sets the next timer deadline.
    pub fn drain(&mut self, now: Instant, gateway: &mut Gateway) {
        self.shed_leadership(now);
        self.advance(gateway);
        self.share_disk_status(gateway);
        if self.snapshots.needs_record(self.log.log_bytes(), &self.disk_quota, now) {
            self.log.append_noop();
        }
        if let Some(write) = self.log.take_write(now) {
            gateway.output(Output::Persist { write: write.id, records: write.records, urgent: write.urgent });
            if buggify!(SnapshotDuringChange) {
                self.snapshot_if_changing(now, gateway);
            }
        }
        let state_bytes = || size_of(&self.replicas);
        if self.snapshots.is_due(self.log.log_bytes(), state_bytes, &self.disk_quota, now) {
            self.begin_snapshot(now, gateway);
        }
        let next_slice = self.encode(now, gateway).into_iter().chain(self.decode(now, gateway)).min();
        let next_batch = self.piggyback.pacer.flush(gateway);
        let next = next_slice.into_iter().chain(next_batch).fold(self.ticks.next(), Instant::min);
        gateway.timers().set(TimerKind::Expiry, next);
    }
}
