//! The [`Architecture`] implementation of a standalone node.

mod unawaited;

use super::CentralizedNode;
use crate::api::DiskSpace;
use crate::architecture::Architecture;
use crate::architecture::admin::AdminBackend;
use crate::architecture::inspect::{
    NodeInspector, ReplicaView, StateView, full_without_messages, overdue_deadline,
};
use crate::base::ids::{LogIndex, NodeId, WriteId};
use crate::base::time::{Instant, WallTime};
use crate::gateway::{ClientIntent, Gateway, LeaderTotals};
use crate::message::Message;
use crate::shard::ShardState;
use crate::view::health::Health;
use crate::wal::message_files::SegmentIoQueues;

impl Architecture for CentralizedNode {
    fn machines(&self) -> Vec<&ShardState> {
        vec![self.shard_state()]
    }

    fn health(&self, own: NodeId) -> Health {
        Health { backlog: self.backlog_usage(), ..Health::unreplicated(own, []) }
    }

    fn segment_port(&mut self) -> Option<&mut SegmentIoQueues> {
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

    fn inspect(&self) -> Option<&dyn NodeInspector> {
        Some(self)
    }

    fn on_intent(&mut self, intent: ClientIntent, gateway: &mut Gateway) {
        self.on_intent_deferring(intent, gateway);
    }

    fn on_persisted(&mut self, write: WriteId, gateway: &mut Gateway) {
        CentralizedNode::on_persisted(self, write, gateway);
    }

    fn request_snapshot(&mut self) {
        self.snapshots.request();
    }

    fn on_snapshot(&mut self, is_stored: bool) {
        self.snapshots.end(is_stored);
    }

    fn on_timer(&mut self, now: Instant, gateway: &mut Gateway) {
        CentralizedNode::on_timer(self, now, gateway);
    }

    fn set_wall(&mut self, _: Instant, wall: WallTime, gateway: &Gateway) {
        CentralizedNode::set_wall(self, wall, gateway);
    }

    fn set_room(&mut self, _: Instant, space: DiskSpace, gateway: &mut Gateway) {
        self.disk_quota.set(space).into_iter().for_each(|event| gateway.event(event));
    }

    fn advance(&mut self, gateway: &mut Gateway) {
        CentralizedNode::advance(self, gateway);
        gateway.pump(self.shard_state());
    }

    fn drain(&mut self, now: Instant, gateway: &mut Gateway) {
        self.end_long_deferral(now);
        CentralizedNode::drain(self, now, gateway);
    }

    fn led(&self) -> LeaderTotals {
        LeaderTotals::of(&self.state)
    }

    fn is_reporting(&self) -> bool {
        CentralizedNode::is_reporting(self)
    }

    fn report(&mut self, messages: Vec<Message>, gateway: &Gateway) {
        CentralizedNode::report(self, messages, gateway);
    }
}

impl NodeInspector for CentralizedNode {
    fn visit_replicas<'a>(&'a self, visit: &mut dyn FnMut(ReplicaView<'a>)) {
        let (group, applied) = (self.state.shard(), LogIndex(self.group.applied().0));
        visit(ReplicaView { group, applied, state: StateView::Shard(&self.state), raft: None });
    }

    fn outstanding_work(&self, gateway: &Gateway) -> Vec<String> {
        let mut work = full_without_messages(&self.state, &[&self.state]);
        work.extend(overdue_deadline(&self.state, gateway.wall()));
        work
    }
}
