//! Implements [`Architecture`] for a cluster member.

use super::Ownership;
use crate::api::DiskSpace;
use crate::architecture::Architecture;
use crate::architecture::admin::AdminBackend;
use crate::architecture::inspect::Inspect;
use crate::base::ids::{NodeId, WriteId};
use crate::base::time::{Instant, WallTime};
use crate::gateway::{Gateway, Intent, LeaderTotals};
use crate::membership::{Change, Directory};
use crate::message::Message;
use crate::shard::ShardState;
use crate::view::health::Health;
use crate::view::{ShardStats, ShardView};
use crate::wal::message_files::SegmentPort;
use bytes::Bytes;

impl Architecture for Ownership {
    fn machines(&self) -> Vec<&ShardState> {
        Ownership::shard_states(self).collect()
    }

    fn life(&self) -> u64 {
        Ownership::boot_epoch(self)
    }

    fn directory(&self) -> Option<&Directory> {
        Some(Ownership::directory(self))
    }

    fn segment_port(&mut self) -> Option<&mut SegmentPort> {
        Some(&mut self.segment_files.port)
    }

    fn advance_backlog(&mut self, gateway: &mut Gateway) -> bool {
        self.advance_segments(gateway)
    }

    fn admin(&self) -> Option<&dyn AdminBackend> {
        Some(self)
    }

    fn admin_mut(&mut self) -> Option<&mut dyn AdminBackend> {
        Some(self)
    }

    fn inspect(&self) -> Option<&dyn Inspect> {
        Some(self)
    }

    fn on_intent(&mut self, intent: Intent, gateway: &mut Gateway) {
        Ownership::on_intent(self, intent, gateway);
    }

    fn on_persisted(&mut self, write: WriteId, gateway: &mut Gateway) {
        self.disk_stalls.on_synced(self.log.unsynced_age(gateway.now()));
        Ownership::on_persisted(self, write);
    }

    fn on_snapshot(&mut self, is_stored: bool) {
        if is_stored { self.on_snapshot_stored() } else { self.on_snapshot_discarded() }
    }

    fn on_timer(&mut self, now: Instant, gateway: &mut Gateway) {
        gateway.expire_barriers();
        Ownership::on_timer(self, now, gateway);
    }

    fn on_peer_up(&mut self, peer: NodeId, _: &mut Gateway) {
        Ownership::on_peer_up(self, peer);
    }

    fn on_peer_frame(&mut self, peer: NodeId, frame: &Bytes, gateway: &mut Gateway) {
        Ownership::on_peer_frame(self, peer, frame, gateway);
    }

    fn on_peer_down(&mut self, peer: NodeId, gateway: &mut Gateway) {
        self.ticks.restore_skipped_tick(gateway.now());
        Ownership::on_peer_down(self, peer);
    }

    fn on_change(&mut self, request: u64, change: Change, gateway: &mut Gateway) {
        Ownership::on_change(self, request, change, gateway);
    }

    fn set_wall(&mut self, now: Instant, wall: WallTime, _: &Gateway) {
        Ownership::set_wall(self, now, wall);
    }

    fn set_room(&mut self, now: Instant, space: DiskSpace, gateway: &mut Gateway) {
        Ownership::set_disk_space(self, now, space, gateway);
    }

    fn advance(&mut self, gateway: &mut Gateway) {
        self.flush_requests(gateway);
    }

    fn advance_turn(&mut self, gateway: &mut Gateway) {
        Ownership::advance(self, gateway);
        gateway.pump_queue_caches();
    }

    fn drain(&mut self, now: Instant, gateway: &mut Gateway) {
        Ownership::drain(self, now, gateway);
    }

    fn led(&self) -> LeaderTotals {
        Ownership::leader_totals(self)
    }

    fn led_machines(&self) -> Vec<&ShardState> {
        Ownership::led_shard_states(self).collect()
    }

    fn shards(&self, _: NodeId, summarize: fn(&ShardState) -> ShardStats) -> Vec<ShardView> {
        Ownership::shards(self, summarize)
    }

    fn health(&self, _: NodeId) -> Health {
        Ownership::health(self)
    }

    fn is_reporting(&self) -> bool {
        Ownership::is_reporting(self)
    }

    fn report(&mut self, messages: Vec<Message>, gateway: &Gateway) {
        Ownership::report(self, messages, gateway);
    }

    fn stop(&mut self, now: Instant) {
        Ownership::stop(self, now);
    }

    fn may_stop(&self) -> bool {
        Ownership::may_stop(self)
    }
}
