//! The [`Architecture`] implementation of a standalone node.

mod unawaited;

use super::{ALIVE_PERIOD, CentralizedNode};
use crate::api::DiskSpace;
use crate::architecture::Architecture;
use crate::architecture::admin::AdminBackend;
use crate::architecture::effects::CommitAction;
use crate::architecture::inspect::{
    NodeInspector, ReplicaView, StateView, full_without_messages, overdue_deadline,
};
use crate::architecture::startup_clock::StartupClockReading;
use crate::base::ids::{LogIndex, Lsn, NodeId, WriteId};
use crate::base::time::{CORRECTION_WINDOW, ClockOffset, Duration, Instant, WallTime};
use crate::gateway::{ClientIntent, Gateway, LedShardTotals};
use crate::message::Message;
use crate::shard::downtime::DowntimeOp;
use crate::shard::{Op, ShardState};
use crate::view::health::Health;
use crate::wal::message_files::SegmentIoQueues;
use std::rc::Rc;

/// The requests for retained messages that one event-loop turn serves.
const RETAINED_REQUESTS_PER_TURN: usize = 8;

impl Architecture for CentralizedNode {
    fn machines(&self) -> Vec<&ShardState> {
        vec![self.shard_state()]
    }

    fn health(&self, own: NodeId) -> Health {
        Health { backlog: self.backlog_usage(), ..Health::unreplicated(own, []) }
    }

    fn segment_port(&mut self) -> &mut SegmentIoQueues {
        &mut self.segment_files.port
    }

    fn advance_backlog(&mut self, gateway: &mut Gateway) -> bool {
        self.advance_segments(gateway)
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
        self.on_intent_deferring(intent, gateway);
    }

    fn on_persisted(&mut self, write: WriteId, gateway: &mut Gateway) {
        self.group.persisted(write);
        CentralizedNode::advance(self, gateway);
    }

    fn request_snapshot(&mut self) {
        self.snapshots.request();
    }

    fn on_snapshot(&mut self, is_stored: bool) {
        self.snapshots.end(is_stored);
    }

    /// Proposes `Op::Tick` if an expiry is due, or to record in the log that the node is still
    /// running. If WAL writes have stalled for too long, closes the connections that have a session
    /// expiry or will delay.
    fn on_timer(&mut self, now: Instant, gateway: &mut Gateway) {
        self.admin.exports.drop_idle(now);
        for _ in 0..RETAINED_REQUESTS_PER_TURN {
            let Some((conn, op)) = self.retained_requests.pop_front() else { break };
            self.serve_retained(conn, op, gateway);
        }
        let due = self.state.next_deadline().is_some_and(|at| at <= gateway.wall());
        let silent = now.saturating_since(self.last_entry_at) >= ALIVE_PERIOD;
        let timed = self.state.timed_sessions().len() > 0;
        if self.stall_ends().is_some_and(|end| end <= now) {
            gateway.close_sessions(self.state.timed_sessions());
        }
        if !self.tick_proposed && (due || (silent && timed)) {
            self.tick_proposed = true;
            self.propose(gateway, Op::Tick, CommitAction::Tick, true);
        } else if silent {
            self.last_entry_at = now;
        }
    }

    /// If the system clock has jumped relative to the shard's monotonic clock, appends a log entry
    /// with the new offset between them. A jump soon after a restart also corrects the downtime.
    fn set_wall(&mut self, _: Instant, wall: WallTime, gateway: &Gateway) {
        let (now, time) = (gateway.now(), gateway.wall());
        let first = StartupClockReading { started_at: now, first_wall: wall, recorded: self.clock };
        let (startup, offset) = (*self.startup_clock.get_or_insert(first), ClockOffset::between(wall, time));
        if offset.is_step_from(self.clock) && !startup.is_unset(now, wall, time) {
            self.clock = offset;
            self.propose(gateway, Op::Clock(offset), CommitAction::Silent, true);
            // The offset comes first, or a crash between the two entries would count the downtime twice.
            if now < startup.started_at + CORRECTION_WINDOW
                && self.opened_at > Lsn(0)
                && let Some(op) = DowntimeOp::correction(time, startup.time_by_wall(wall), Duration::ZERO)
            {
                self.propose(gateway, Op::Downtime(op), CommitAction::Silent, true);
            }
        }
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

    fn led(&self) -> LedShardTotals {
        LedShardTotals::of(&self.state)
    }

    fn is_reporting(&self) -> bool {
        self.reports_pending > 0
    }

    /// Publishes broker-generated messages, such as `$SYS` statistics, unless disk space is low.
    fn report(&mut self, messages: Vec<Message>, gateway: &Gateway) {
        if self.disk_quota.is_short() {
            return;
        }
        for message in messages {
            self.reports_pending += 1;
            self.propose(gateway, Op::Report(Rc::new(message)), CommitAction::Report, false);
        }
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
