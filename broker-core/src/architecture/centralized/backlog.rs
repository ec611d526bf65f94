//! The message segments of a standalone node.

use super::{ALIVE_PERIOD, Centralized, SHARD, Ticket};
use crate::architecture::backlog_budget::NodeBacklog;
use crate::architecture::segment_files::Usage;
use crate::base::feature_level::FeatureLevel;
use crate::base::ids::Term;
use crate::base::time::Instant;
use crate::gateway::Gateway;
use crate::shard::Op;
use crate::shard::backlog::BacklogOp;
use crate::view::health::BacklogUsage;

impl Centralized {
    /// Returns true if the turn has more work.
    pub(super) fn advance_segments(&mut self, gateway: &mut Gateway) -> bool {
        let proposed = self.group.proposed();
        let free_bytes = self.disk_quota.space().unreserved();
        self.segment_files.complete(gateway.turn());
        self.sweep_segments(free_bytes, gateway);
        if self.state.segments().is_idle() {
            return self.group.proposed() > proposed;
        }
        if let Some((op, bytes)) = self.segment_files.next_compaction(self.state.segments())
            && self.disk_quota.for_clients(self.group.unwritten_bytes()) >= bytes
        {
            self.propose_backlog_op(op, gateway);
        }
        let woken = self.segment_files.serve(SHARD, self.state.segments_mut(), free_bytes, gateway.turn());
        woken.iter().flatten().for_each(|session| gateway.set_ready(*session, SHARD));
        woken.is_some() || self.group.proposed() > proposed
    }

    pub(in crate::architecture) fn backlog_usage(&self) -> Option<BacklogUsage> {
        self.backlog_gauge.usage.clone()
    }

    /// When an idle node must wake up for a sweep.
    pub(super) fn sweep_deadline(&self, gateway: &Gateway) -> Option<Instant> {
        self.segment_files.deadline().or_else(|| {
            let wait = self.state.earliest_expiry()?.saturating_since(gateway.wall());
            Some(self.segment_files.next_sweep().max(gateway.now() + wait.min(ALIVE_PERIOD)))
        })
    }

    fn sweep_segments(&mut self, free_bytes: u64, gateway: &Gateway) {
        let (files, segments) = (&mut self.segment_files, self.state.segments());
        let usage = |id| segments.get(id).map_or(Usage::Garbage, |segment| Usage::Live(segment, true));
        let log = (self.group.applied(), self.group.durable());
        if !files.sweep(usage, log, self.disk_quota.is_short(), gateway.now()) {
            return;
        }
        files.report_missing();
        let leadership = (SHARD, Term::default());
        if self.max_level >= FeatureLevel::MESSAGE_SEGMENTS
            && let Some(policy) = files.next_policy(leadership, segments, free_bytes)
        {
            files.on_policy_proposed(leadership, policy);
            self.propose_backlog_op(BacklogOp::SetPolicy(policy), gateway);
        }
        let backlog =
            NodeBacklog::new(vec![&self.state], self.state.queue_limits(), self.segment_files.port.options);
        self.backlog_gauge.refresh(&backlog, free_bytes, gateway.now());
        if let Some(op) = backlog.update(&self.state, free_bytes) {
            self.propose_backlog_op(op, gateway);
        }
        for (_, op) in self.expiry_search.sweep([(&self.state, gateway.wall())].into_iter()) {
            self.propose_backlog_op(op, gateway);
        }
    }

    fn propose_backlog_op(&mut self, op: BacklogOp, gateway: &Gateway) {
        self.propose(gateway, Op::Backlog(Box::new(op)), Ticket::Silent, true);
    }
}
