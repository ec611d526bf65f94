//! The message segments and snapshots of a standalone node.

use super::{ALIVE_PERIOD, CentralizedNode, CommitAction, SHARD};
use crate::api::{Output, Snapshot};
use crate::architecture::backlog_budget::NodeBacklog;
use crate::architecture::segment_files::{SegmentFiles, SegmentStore, SegmentUsage};
use crate::architecture::snapshot_encoder::SnapshotEncoder;
use crate::base::ids::Term;
use crate::base::time::Instant;
use crate::event::Event;
use crate::gateway::{Gateway, LoopTurn};
use crate::shard::Op;
use crate::shard::backlog::BacklogOp;
use crate::view::health::BacklogUsage;
use bytes::Bytes;

impl SegmentStore for CentralizedNode {
    fn segment_files(&mut self) -> &mut SegmentFiles {
        &mut self.segment_files
    }
}

impl CentralizedNode {
    /// Handles segment file I/O and compaction. Returns true if the event-loop turn has more work.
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

    /// When an idle node must wake up for the periodic sweep of its segment files.
    pub(super) fn sweep_deadline(&self, gateway: &Gateway) -> Option<Instant> {
        self.segment_files.deadline().or_else(|| {
            // Otherwise a copy that has resumed would still refuse the next publish.
            if self.state.has_full_archive() {
                return Some(self.segment_files.next_sweep());
            }
            let wait = self.state.earliest_expiry()?.saturating_since(gateway.wall());
            Some(self.segment_files.next_sweep().max(gateway.now() + wait.min(ALIVE_PERIOD)))
        })
    }

    fn sweep_segments(&mut self, free_bytes: u64, gateway: &Gateway) {
        let (files, segments) = (&mut self.segment_files, self.state.segments());
        let usage =
            |id| segments.get(id).map_or(SegmentUsage::Garbage, |segment| SegmentUsage::Live(segment, true));
        let (last, durable) = (self.group.applied(), self.group.durable());
        if !files.sweep(usage, last, durable, self.disk_quota.is_short(), gateway.now()) {
            return;
        }
        files.report_missing();

        let headroom = self.backlog_gauge.headroom(free_bytes);
        if let Some(policy) = files.next_policy(SHARD, Term::default(), segments, headroom, self.max_level) {
            files.on_policy_proposed(SHARD, Term::default(), policy);
            self.propose_backlog_op(BacklogOp::SetPolicy(policy), gateway);
        }
        let backlog =
            NodeBacklog::new(vec![&self.state], self.state.queue_limits(), self.segment_files.port.options);
        self.backlog_gauge.refresh(&backlog, free_bytes, gateway.now());
        let headroom = self.backlog_gauge.headroom(free_bytes);
        if let Some(op) = backlog.update(&self.state, headroom, self.state.settings()) {
            self.propose_backlog_op(op, gateway);
        }
        for (_, op) in self.expiry_search.sweep([(&self.state, gateway.wall())].into_iter()) {
            self.propose_backlog_op(op, gateway);
        }
    }

    fn propose_backlog_op(&mut self, op: BacklogOp, gateway: &Gateway) {
        self.propose(gateway, Op::Backlog(Box::new(op)), CommitAction::Silent, true);
    }

    /// Starts a snapshot of the current shard state.
    pub(super) fn begin_snapshot(&mut self, now: Instant, turn: &mut LoopTurn) {
        let state_bytes = self.state.size();
        self.snapshots.begin(state_bytes);
        self.encoding = Some(SnapshotEncoder::new([(SHARD, self.state.freeze())], state_bytes, now));
        self.group.reset_log_bytes();
        self.snapshot_upto = self.group.applied();
        turn.event(Event::Snapshot { upto: self.snapshot_upto });
    }

    /// Encodes the next slice of the snapshot if one is due, and passes the finished snapshot to
    /// the driver.
    pub(super) fn continue_snapshot(&mut self, now: Instant, turn: &mut LoopTurn) {
        if let Some(encoding) = self.encoding.take_if(|encoding| encoding.encode_step(now)) {
            let chunks: Vec<Bytes> =
                encoding.into_encoded().into_iter().flat_map(|(_, chunks)| chunks).collect();
            self.snapshots.note_size(chunks.iter().map(|chunk| chunk.len() as u64).sum());
            // The state was frozen at `snapshot_upto`. Entries that were applied since must stay in the WAL.
            turn.output(Output::Snapshot(Snapshot { upto: self.snapshot_upto, chunks }));
        }
    }

    /// Returns the WAL bytes since the last snapshot, or 0 if no entry has been applied since.
    pub(super) fn new_log_bytes(&self) -> u64 {
        if self.group.applied() > self.snapshot_upto { self.group.log_bytes() } else { 0 }
    }
}
