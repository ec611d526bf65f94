//! The entry points of a cluster member. They pass the gateway to the shard client, and only the turn
//! context to everything else.

use super::cluster::cluster_id::FENCED;
use super::leader::NodeContext;
use super::peer::frame::Frames;
use super::{LEASE_RENEWAL_INTERVAL, OwnershipNode};
use crate::api::{DiskSpace, Output};
use crate::architecture::Architecture;
use crate::architecture::admin::AdminBackend;
use crate::architecture::inspect::NodeInspector;
use crate::base::collect::CollectBTree as _;
use crate::base::feature_level::FeatureLevel;
use crate::base::ids::{LogIndex, NodeId, ShardId, WriteId};
use crate::base::time::{Instant, WallTime};
use crate::event::Event;
use crate::gateway::{ClientIntent, Gateway, LedShardTotals, LoopTurn};
use crate::membership::{ClusterMetadata, MemberChange, MemberState};
use crate::message::Message;
use crate::raft::{RaftGroup, TICK};
use crate::shard::ShardState;
use crate::view::health::Health;
use crate::view::{ShardStats, ShardView};
use crate::wal::message_files::SegmentIoQueues;
use bytes::Bytes;

/// Maximum number of clients that a drained node disconnects per tick.
const DISCONNECTS_PER_TICK: usize = 64;

impl OwnershipNode {
    /// Applies committed entries and sends the resulting frames, until no work is left.
    pub(super) fn advance_replicas(&mut self, gateway: &mut Gateway) {
        // The boot epoch is part of the gateway ID. If a crash lost it, the next start would reuse the ID,
        // and the shards would take its requests for duplicates.
        self.shard_client.is_boot_epoch_durable = self.log.durable() >= self.boot_epoch_record;
        self.shard_client.has_new_waiter |= std::mem::take(&mut gateway.turn().has_new_waiter);
        while !self.is_idle() {
            let mut out = self.peers.take_frame_buffer();
            if self.recovery.is_some() {
                self.replay(gateway.turn(), &mut out);
            }
            let (leaders, linked) = (&self.leaders, self.peers.linked());
            let cx = &mut NodeContext { turn: gateway.turn(), leaders, linked, out: &mut out };
            let mut needs_advance = self.replicas.advance(&mut self.log, self.peers.contacts(), cx);
            self.emit_recovered(gateway.turn());
            needs_advance |= self.propose_configured_policies(&out, gateway.turn());
            let version = self.metadata.version();
            needs_advance |= self.advance_meta(gateway.turn(), &mut out);
            self.report_directory_since(version, gateway);
            self.introduce(gateway.turn());
            self.shard_client.send_all_requests(gateway.wall(), &mut out);
            self.shard_client.send_unlogged_publishes(gateway.wall(), &mut out);
            self.shard_client.send_yielded(gateway, &mut out);
            self.shard_client.expedite_for_waiters(gateway, &mut out);
            let idle = out.is_empty() && !self.peers.has_loopback() && !needs_advance;
            self.send(out, gateway.turn());
            while let Some(frame) = self.peers.next_loopback() {
                self.on_frame(self.node, frame, gateway);
            }
            if idle {
                return;
            }
        }
    }

    /// Whether [`OwnershipNode::advance_replicas`] would find nothing to do.
    fn is_idle(&self) -> bool {
        !self.peers.has_loopback()
            && !self.replicas.any_dirty()
            && self.recovery.is_none()
            && self.shard_client.is_idle()
            && !self.has_pending_hellos()
    }

    /// Calls [`OwnershipNode::report_membership`] if metadata after `version` has been adopted, and reports
    /// a rise of the feature level.
    pub(super) fn report_directory_since(&mut self, version: u64, gateway: &mut Gateway) {
        if self.metadata.version() == version {
            return;
        }
        let (has_served, level) = (self.serves_clients(), self.metadata.level());
        if std::mem::replace(&mut self.gateway_level, level) < level && self.serves_clients() {
            marker!(FeatureLevelRaised);
            gateway.event(Event::LevelRisen { level });
        }
        self.report_membership(gateway);
        if !has_served && self.serves_clients() {
            let mut out = self.peers.take_frame_buffer();
            for shard in self.placement.all() {
                if let (Some(leader), term) = self.leaders.get(shard) {
                    self.shard_client.on_leader_announced(leader, shard, term, gateway, &mut out);
                }
            }
            self.send(out, gateway.turn());
        }
    }

    /// Whether the cluster has the feature level for serving clients. Until then, the gateway learns of no
    /// leader, so its clients wait as they do during an election.
    pub(super) fn serves_clients(&self) -> bool {
        self.gateway_level >= FeatureLevel::OLDEST_SERVED
    }

    /// Reports the member list to the driver, and configures the gateway: its feature level, and
    /// whether it accepts clients.
    pub fn report_membership(&mut self, gateway: &mut Gateway) {
        gateway.turn().annotator.level = self.metadata.required_level();
        self.shard_client.level = self.metadata.required_level();
        let members = self.metadata.members();
        let standing = members.get(&self.node).map(|member| member.standing);
        // A node that is not in the metadata yet is about to join, so it accepts clients.
        let serves =
            standing.map_or(!self.metadata.is_former(self.node), |state| state == MemberState::Serving);
        gateway.admission.set_draining(!serves);
        let members = members.iter().map(|(node, member)| (*node, member.address.clone())).collect_btree();
        gateway.output(Output::Members { version: self.metadata.version(), members });
    }

    /// Emits the pending WAL write, starts or continues a snapshot, and sets the next timer deadline.
    fn finish_turn(&mut self, now: Instant, turn: &mut LoopTurn) {
        self.share_disk_status(turn);
        // Only urgent writes measure the disk's latency, which decides whether a slow node may lead.
        if self.disk_stalls.was_last_write_slow() {
            self.log.request_sync(self.log.last());
        }
        if self.snapshots.needs_record(self.log.log_bytes(), &self.disk_quota, now) {
            self.log.append_noop();
        }
        self.log.set_sync_delay(turn.sync_delay);
        if let Some(write) = self.log.take_write(now) {
            turn.output(Output::Persist { write: write.id, records: write.records, urgent: write.urgent });
            if buggify!(SnapshotDuringChange) {
                self.snapshot_if_changing(now, turn);
            }
        }
        let state_bytes = || self.replicas.state_bytes();
        if self.snapshots.is_due(self.log.log_bytes(), state_bytes, &self.disk_quota, now) {
            self.begin_snapshot(now, turn);
        }
        let next_encoding = self.encode(now, turn);
        let next_decoding = self.replicas.decode(now, turn);
        turn.has_backlog |= next_encoding.is_some() || next_decoding.is_some();
        let next_batch = self.peers.send_paced(turn);
        let next = [next_encoding, next_decoding, next_batch, self.replicas.next_standby_deadline()]
            .into_iter()
            .flatten()
            .fold(self.ticks.next(), Instant::min);
        turn.wake_at(next);
    }

    #[inline]
    pub(super) fn send(&mut self, frames: Frames, turn: &mut LoopTurn) {
        self.peers.send(frames, self.placement, turn);
    }
}

impl Architecture for OwnershipNode {
    fn machines(&self) -> Vec<&ShardState> {
        self.shard_states().collect()
    }

    fn boot_epoch(&self) -> u64 {
        self.log.boot_epoch()
    }

    fn metadata(&self) -> Option<&ClusterMetadata> {
        Some(&self.metadata)
    }

    fn segment_port(&mut self) -> &mut SegmentIoQueues {
        &mut self.backlog.files.port
    }

    fn needs_sync_wakeup(&self) -> bool {
        !self.log.is_syncing_only(|group| self.replicas.group(group).is_some_and(RaftGroup::awaits_followers))
    }

    fn advance_backlog(&mut self, gateway: &mut Gateway) -> bool {
        self.advance_segments(gateway.turn())
    }

    fn admin(&self) -> &dyn AdminBackend {
        self
    }

    fn admin_mut(&mut self) -> &mut dyn AdminBackend {
        self
    }

    fn inspect(&self) -> &dyn NodeInspector {
        self
    }

    fn on_intent(&mut self, intent: ClientIntent, gateway: &mut Gateway) {
        if self.fenced_by.is_some()
            && let ClientIntent::Attach { receipt, .. } = &intent
        {
            return gateway.close_unavailable(receipt.conn(), FENCED);
        }
        let mut out = self.peers.take_frame_buffer();
        self.shard_client.on_intent(intent, gateway, &mut out);
        self.send(out, gateway.turn());
    }

    fn on_persisted(&mut self, write: WriteId, gateway: &mut Gateway) {
        // Only the driver knows when the sync of a deferred write began.
        if self.log.deferred_since().is_none() {
            self.disk_stalls.on_synced(self.log.unsynced_age(gateway.now()));
        }
        for shard in self.log.persisted(write) {
            self.replicas.on_persisted(shard);
        }
    }

    fn commit_indexes(&self) -> Option<Vec<(ShardId, LogIndex)>> {
        self.catch_up_targets()
    }

    fn has_applied(&self, commits: &[(ShardId, LogIndex)]) -> bool {
        self.has_reached_targets(commits)
    }

    fn request_snapshot(&mut self) {
        self.snapshots.request();
    }

    fn on_snapshot(&mut self, is_stored: bool) {
        self.snapshots.end(is_stored);
    }

    /// Drives elections, heartbeats, leases and other periodic work.
    fn on_timer(&mut self, now: Instant, gateway: &mut Gateway) {
        gateway.expire_barriers();
        let mut out = Vec::new();
        if now >= self.ticks.next() + TICK {
            self.peers.on_paused(self.ticks.next(), now);
        }
        if let Some(elapsed) = self.ticks.poll(now).filter(|_| !self.suspends_elections(now)) {
            let version = self.metadata.version();
            let is_idle = self.tick_groups(now, elapsed, gateway.turn(), &mut out);
            self.report_directory_since(version, gateway);
            gateway.redirect_clients(DISCONNECTS_PER_TICK);
            self.shard_client.expire_held_qos0(gateway, &mut out);
            self.shard_client.retry_superseded(gateway, &mut out);
            self.shard_client.expire_leases(gateway);
            self.shard_client.retry_timed_out_unlogged(now);
            self.shard_client.prompt_bytes = self.peers.links().prompt_bytes();
            // Send deferred and periodic frames together with the heartbeats.
            if elapsed.beats {
                self.peers.send_deferred(gateway.turn());
                self.unlogged.flush_confirmations(&mut out);
                self.share_status(&mut out);
                self.poll_clocks(gateway.turn(), &mut out);
                if self.next_renewal <= now {
                    self.next_renewal = now + LEASE_RENEWAL_INTERVAL;
                    self.shard_client.renew(gateway, &mut out);
                    self.shard_client.evict_idle_publishers(gateway.wall());
                }
            }
            if is_idle && !self.transfers.is_active() && !gateway.admission.is_draining() {
                self.ticks.skip_idle_tick();
            }
        }
        self.send(out, gateway.turn());
    }

    /// Starts the handshake on a new link to a node that claims to be the member `peer`.
    fn on_peer_up(&mut self, peer: NodeId, _: &mut Gateway) {
        self.peers.on_link_up(peer);
    }

    fn on_peer_frame(&mut self, peer: NodeId, frame: &Bytes, gateway: &mut Gateway) {
        OwnershipNode::on_peer_frame(self, peer, frame, gateway);
    }

    fn on_peer_down(&mut self, peer: NodeId, gateway: &mut Gateway) {
        self.ticks.restore_skipped_tick(gateway.now());
        OwnershipNode::on_peer_down(self, peer);
    }

    fn on_change(&mut self, request: u64, change: MemberChange, gateway: &mut Gateway) {
        self.request_change(request, change, gateway.turn());
    }

    fn set_wall(&mut self, now: Instant, wall: WallTime, _: &Gateway) {
        OwnershipNode::set_wall(self, now, wall);
    }

    fn set_room(&mut self, now: Instant, space: DiskSpace, gateway: &mut Gateway) {
        self.set_disk_space(now, space, gateway.turn());
    }

    /// Sends new requests and handles loopback frames until none are left. The replicas advance
    /// only at the end of the event-loop turn, so that each batches its work into one write and one
    /// message per peer.
    fn advance(&mut self, gateway: &mut Gateway) {
        while self.shard_client.has_requests() || self.peers.has_loopback() {
            let mut out = self.peers.take_frame_buffer();
            self.shard_client.send_all_requests(gateway.wall(), &mut out);
            self.send(out, gateway.turn());
            while let Some(frame) = self.peers.next_loopback() {
                self.on_frame(self.node, frame, gateway);
            }
        }
    }

    fn advance_turn(&mut self, gateway: &mut Gateway) {
        self.advance_replicas(gateway);
        gateway.pump_queue_caches();
    }

    fn drain(&mut self, now: Instant, gateway: &mut Gateway) {
        self.shed_leadership(now);
        self.advance_replicas(gateway);
        if self.replicas.expire_standby_deadlines(now) {
            self.advance_replicas(gateway);
        }
        self.finish_turn(now, gateway.turn());
    }

    fn led(&self) -> LedShardTotals {
        self.led_shard_states()
            .fold(LedShardTotals::default(), |sum, state| sum.and(LedShardTotals::of(state)))
    }

    fn led_states(&self) -> Vec<&ShardState> {
        self.led_shard_states().collect()
    }

    fn shards(&self, _: NodeId, summarize: fn(&ShardState) -> ShardStats) -> Vec<ShardView> {
        self.placement.all().map(|shard| self.shard_view(shard, summarize)).collect()
    }

    fn health(&self, _: NodeId) -> Health {
        OwnershipNode::health(self)
    }

    fn is_reporting(&self) -> bool {
        self.shard_client.is_reporting()
    }

    fn report(&mut self, messages: Vec<Message>, gateway: &Gateway) {
        // A joining node cannot map topics to shards yet.
        if self.known_key_levels().is_some() {
            self.shard_client.report(messages, gateway.now());
        }
    }

    fn stop(&mut self, now: Instant) {
        OwnershipNode::stop(self, now);
    }

    fn may_stop(&self) -> bool {
        OwnershipNode::may_stop(self)
    }
}
