//! Administration of a cluster from one member: sends changes of the settings to the meta group's
//! leader, and shard operations through the gateway's request streams.

use crate::admin::backup::ExportRequest;
use crate::admin::{AdminError, ReadBarrier, Settings, SettingsChange};
use crate::architecture::admin::{AdminBackend, AdminStep, AdminStepResult, AdminStepResults};
use crate::architecture::exports::OpenExports;
use crate::architecture::ownership::peer::admin_frame::AdminFrame;
use crate::architecture::ownership::peer::frame::{Frame, Frames, OutgoingFrame};
use crate::architecture::ownership::{CHANGE_TIMEOUT, OwnershipNode};
use crate::archive::error::CopyError;
use crate::base::feature_level::FeatureLevel;
use crate::base::ids::{NodeId, ShardId};
use crate::base::time::{Duration, Instant, WallTime};
use crate::gateway::Gateway;
use crate::membership::settings::ChangeId;
use crate::membership::{META, ShardMap};
use crate::raft::RaftGroup;
use bytes::Bytes;
use std::collections::BTreeMap;

/// The interval at which an unanswered change of the settings is resent.
const RESEND_INTERVAL: Duration = Duration::from_millis(300);

/// The administrative work in progress on a member.
#[derive(Default)]
pub(crate) struct AdminRequests {
    /// The unanswered changes of the settings, by request number.
    changes: BTreeMap<u64, PendingSettingsChange>,
    /// The unanswered requests for chunks, by request number, each with the time that it was sent.
    reads: BTreeMap<u64, Instant>,
    exports: OpenExports,
    responses: AdminStepResults,
    archive_frames: Vec<(NodeId, Bytes)>,
}

struct PendingSettingsChange {
    change: SettingsChange,
    since: Instant,
    resend_at: Instant,
}

impl AdminBackend for OwnershipNode {
    fn settings(&self) -> &Settings {
        self.metadata.settings()
    }

    fn placement(&self) -> ShardMap {
        self.placement
    }

    fn cluster_number(&self) -> Option<u64> {
        Some(self.cluster_id()?.number())
    }

    fn introduced_members(&self) -> Vec<NodeId> {
        self.log.introduced().collect()
    }

    fn is_level_raise_pending(&self) -> bool {
        self.peers.target_level(&self.metadata) > self.metadata.level()
    }

    fn start_read_barrier(&mut self) -> ReadBarrier {
        let last_deferred = |shard| Some((shard, self.replicas.led_group(shard)?.last_deferred()?));
        let deferred: Vec<_> = self.placement.all().filter_map(last_deferred).collect();
        for (shard, _) in &deferred {
            self.replicas.group_mut(*shard).into_iter().for_each(RaftGroup::expedite);
        }
        ReadBarrier(deferred)
    }

    fn has_reached(&self, barrier: &ReadBarrier) -> bool {
        let mut entries = barrier.0.iter();
        entries.all(|(shard, index)| self.replicas.led_group(*shard).is_none_or(|it| it.applied() >= *index))
    }

    fn shard_time(&self, shard: ShardId, gateway: &Gateway) -> WallTime {
        let (now, wall) = (gateway.now(), gateway.wall());
        self.replicas.get(shard).map_or(wall, |replica| replica.time(now, wall))
    }

    fn submit(&mut self, number: u64, request: AdminStep, gateway: &mut Gateway) -> Result<(), AdminError> {
        if self.fenced_by.is_some() {
            return Err(AdminError::Unavailable);
        }
        if matches!(&request, AdminStep::Shard(_, op) if op.level() > self.metadata.required_level()) {
            return Err(AdminError::NotUpgraded);
        }
        let (now, mut out) = (gateway.now(), Vec::new());
        match request {
            AdminStep::Shard(shard, op) => self.shard_client.submit_admin(number, shard, op, now)?,
            AdminStep::Export(request) => {
                let holder = match request {
                    ExportRequest::Open { shard, .. } => self.leaders.leader(shard).filter(|_| shard != META),
                    ExportRequest::Next { holder, .. } => Some(holder),
                };
                let to = holder
                    .filter(|holder| self.peers.linked().contains(holder))
                    .ok_or(AdminError::Unavailable)?;
                self.admin.reads.insert(number, now);
                let frame = AdminFrame::Export { id: (self.log.boot_epoch(), number), request };
                out.push(OutgoingFrame { to, frame: Frame::Admin(Box::new(frame)) });
            }
            AdminStep::Settings(change) => {
                self.admin
                    .changes
                    .insert(number, PendingSettingsChange { change, since: now, resend_at: now });
                self.poll_admin(now, &mut out);
            }
        }
        self.send(out, gateway.turn());
        Ok(())
    }

    fn is_linked(&self, peer: NodeId) -> bool {
        self.peers.is_up(peer)
    }

    fn send_archive_frame(
        &mut self,
        to: NodeId,
        frame: Bytes,
        gateway: &mut Gateway,
    ) -> Result<(), CopyError> {
        let level = self.peers.level_of(to).filter(|_| self.peers.is_up(to)).ok_or(CopyError::Unreachable)?;
        if level.min(self.max_level) < FeatureLevel::ARCHIVE_FRAMES {
            return Err(CopyError::Outdated);
        }
        let frame = Frame::Admin(Box::new(AdminFrame::Archive(frame)));
        self.send(vec![OutgoingFrame { to, frame }], gateway.turn());
        Ok(())
    }

    fn take_archive_frames(&mut self) -> Vec<(NodeId, Bytes)> {
        std::mem::take(&mut self.admin.archive_frames)
    }

    fn take_responses(&mut self) -> AdminStepResults {
        let mut responses = std::mem::take(&mut self.admin.responses);
        responses.append(&mut self.shard_client.admin_responses);
        responses
    }
}

impl OwnershipNode {
    /// Sends the changes of the settings that are due, and fails the requests that have timed out.
    pub(crate) fn poll_admin(&mut self, now: Instant, out: &mut Frames) {
        let AdminRequests { changes, reads, exports, responses, .. } = &mut self.admin;
        exports.drop_idle(now);
        let unanswered = reads.extract_if(.., |_, since| now.saturating_since(*since) >= CHANGE_TIMEOUT);
        responses.extend(unanswered.map(|(number, _)| (number, Err(AdminError::Unavailable))));
        let expired =
            changes.extract_if(.., |_, pending| now.saturating_since(pending.since) >= CHANGE_TIMEOUT);
        responses.extend(expired.map(|(number, _)| (number, Err(AdminError::Undecided))));
        // The boot epoch is part of a change's ID, so it must survive a crash.
        let Some(to) = self.leaders.leader(META).filter(|_| self.shard_client.is_boot_epoch_durable) else {
            return;
        };
        for (request, pending) in changes.iter_mut().filter(|(_, pending)| pending.resend_at <= now) {
            pending.resend_at = now + RESEND_INTERVAL;
            let id = ChangeId { node: self.node, boot_epoch: self.log.boot_epoch(), request: *request };
            let frame = AdminFrame::ChangeSettings { id, change: pending.change.clone() };
            out.push(OutgoingFrame { to, frame: Frame::Admin(Box::new(frame)) });
        }
    }

    /// Handles an administrative frame from the member `from`, which may be this node.
    pub(crate) fn on_admin_frame(
        &mut self,
        from: NodeId,
        frame: AdminFrame,
        gateway: &mut Gateway,
        out: &mut Frames,
    ) {
        match frame {
            AdminFrame::ChangeSettings { id, change } => {
                if let Some(meta) = self.replicas.meta_mut().filter(|_| id.node == from) {
                    meta.on_settings_change(id, change);
                }
            }
            AdminFrame::Export { id, request } => {
                let (now, wall) = (gateway.now(), gateway.wall());
                let replica =
                    |shard| self.replicas.get(shard).map(|replica| (&replica.state, replica.time(now, wall)));
                let frame = AdminFrame::Exported {
                    id,
                    result: self.admin.exports.read(request, self.node, replica, now),
                };
                out.push(OutgoingFrame { to: from, frame: Frame::Admin(Box::new(frame)) });
            }
            AdminFrame::Exported { id: (boot_epoch, number), result } => {
                if boot_epoch == self.log.boot_epoch() && self.admin.reads.remove(&number).is_some() {
                    self.admin.responses.push((number, result.map(AdminStepResult::Chunk)));
                }
            }
            AdminFrame::Exchanges { session, exchanges } => {
                self.shard_client.exchanges.insert(from, session, exchanges);
            }
            AdminFrame::MetadataUpdate(update) => {
                let version = self.metadata.version();
                self.on_metadata_update(from, &update, gateway.turn(), out);
                self.report_directory_since(version, gateway);
            }
            AdminFrame::Archive(frame) => self.admin.archive_frames.push((from, frame)),
            AdminFrame::MetadataRequest { revision } => {
                out.push(OutgoingFrame { to: from, frame: self.metadata_answer(revision) });
            }
            AdminFrame::SettingsChanged { id, result } => {
                if id.boot_epoch == self.log.boot_epoch() && self.admin.changes.remove(&id.request).is_some()
                {
                    let response = result.map(AdminStepResult::Settings).map_err(AdminError::from);
                    self.admin.responses.push((id.request, response));
                }
            }
        }
    }
}
