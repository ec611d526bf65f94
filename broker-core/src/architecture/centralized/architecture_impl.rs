//! The [`Architecture`] implementation of a standalone node.

mod unawaited;

use super::Centralized;
use crate::api::DiskSpace;
use crate::architecture::Architecture;
use crate::architecture::admin::AdminBackend;
use crate::architecture::inspect::{
    Inspect, ReplicaView, StateView, full_without_messages, overdue_deadline,
};
use crate::base::ids::{Index, NodeId, WriteId};
use crate::base::time::{Instant, WallTime};
use crate::gateway::{Gateway, Intent, LeaderTotals};
use crate::message::Message;
use crate::shard::ShardState;
use crate::view::health::Health;
use crate::wal::message_files::SegmentPort;

impl Architecture for Centralized {
    fn machines(&self) -> Vec<&ShardState> {
        vec![self.shard_state()]
    }

    fn health(&self, own: NodeId) -> Health {
        Health { backlog: self.backlog_usage(), ..Health::unreplicated(own, []) }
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
        self.on_intent_deferring(intent, gateway);
    }

    fn on_persisted(&mut self, write: WriteId, gateway: &mut Gateway) {
        Centralized::on_persisted(self, write, gateway);
    }

    fn request_snapshot(&mut self) {
        self.snapshots.request();
    }

    fn on_snapshot(&mut self, is_stored: bool) {
        self.snapshots.end(is_stored);
    }

    fn on_timer(&mut self, now: Instant, gateway: &mut Gateway) {
        Centralized::on_timer(self, now, gateway);
    }

    fn set_wall(&mut self, _: Instant, wall: WallTime, gateway: &Gateway) {
        Centralized::set_wall(self, wall, gateway);
    }

    fn set_room(&mut self, _: Instant, space: DiskSpace, gateway: &mut Gateway) {
        self.disk_quota.set(space).into_iter().for_each(|event| gateway.event(event));
    }

    fn advance(&mut self, gateway: &mut Gateway) {
        Centralized::advance(self, gateway);
        gateway.pump(self.shard_state());
    }

    fn drain(&mut self, now: Instant, gateway: &mut Gateway) {
        self.end_long_deferral(now);
        Centralized::drain(self, now, gateway);
    }

    fn led(&self) -> LeaderTotals {
        LeaderTotals::of(&self.state)
    }

    fn is_reporting(&self) -> bool {
        Centralized::is_reporting(self)
    }

    fn report(&mut self, messages: Vec<Message>, gateway: &Gateway) {
        Centralized::report(self, messages, gateway);
    }
}

impl Inspect for Centralized {
    fn visit_replicas<'a>(&'a self, visit: &mut dyn FnMut(ReplicaView<'a>)) {
        let (group, applied) = (self.state.shard(), Index(self.group.applied().0));
        visit(ReplicaView { group, applied, state: StateView::Shard(&self.state), raft: None });
    }

    fn outstanding_work(&self, gateway: &Gateway) -> Vec<String> {
        let mut work = full_without_messages(&self.state, &[&self.state]);
        work.extend(overdue_deadline(&self.state, gateway.wall()));
        work
    }
}
