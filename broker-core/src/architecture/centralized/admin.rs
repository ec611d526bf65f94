//! Administration of a standalone node.

use super::{CentralizedNode, CommitAction, SHARD};
use crate::admin::{AdminError, ReadBarrier, Settings};
use crate::architecture::admin::{AdminBackend, AdminStep, AdminStepResult, AdminStepResults};
use crate::architecture::disk_quota::deletes_retained;
use crate::architecture::exports::OpenExports;
use crate::base::ids::{LogIndex, NodeId};
use crate::gateway::Gateway;
use crate::membership::ShardMap;
use crate::shard::admin::{AdminOp, AdminOpResult, BarrierId};
use crate::shard::{ApplyResult, Op};

/// The administrative work in progress.
#[derive(Default)]
pub(super) struct AdminRequests {
    responses: AdminStepResults,
    pub(super) exports: OpenExports,
    pub(super) is_federated: bool,
}

impl AdminRequests {
    /// Records the verdict of the committed entry of request `number`.
    pub(super) fn on_commit(&mut self, number: u64, verdict: Option<ApplyResult>) {
        let response = match verdict {
            Some(ApplyResult::Admin(AdminOpResult::Settings(result))) => {
                result.map(AdminStepResult::Settings).map_err(AdminError::from)
            }
            Some(verdict) => Ok(AdminStepResult::Shard(verdict)),
            None => Err(AdminError::Undecided),
        };
        self.responses.push((number, response));
    }
}

impl AdminBackend for CentralizedNode {
    fn settings(&self) -> &Settings {
        self.state.settings()
    }

    fn placement(&self) -> ShardMap {
        ShardMap::new(SHARD.0 + 1)
    }

    fn is_federated(&self) -> bool {
        self.admin.is_federated
    }

    fn start_read_barrier(&mut self) -> ReadBarrier {
        if self.deferred_publishes().next().is_none() {
            return ReadBarrier::default();
        }
        self.group.request_sync();
        ReadBarrier(vec![(SHARD, LogIndex(self.group.proposed().0))])
    }

    fn has_reached(&self, barrier: &ReadBarrier) -> bool {
        barrier.0.iter().all(|(_, index)| index.0 <= self.group.applied().0)
    }

    fn submit(&mut self, number: u64, request: AdminStep, gateway: &mut Gateway) -> Result<(), AdminError> {
        let op = match request {
            AdminStep::Settings(change) => Op::Admin(Box::new(AdminOp::ChangeSettings(change))),
            // Everything acknowledged is already applied, so a full disk need not prevent a backup.
            AdminStep::Shard(_, Op::Admin(op)) if *op == AdminOp::Barrier => {
                self.admin.on_commit(
                    number,
                    Some(ApplyResult::Admin(AdminOpResult::Barrier(BarrierId::default()))),
                );
                return Ok(());
            }
            AdminStep::Export(request) => {
                let state = |_| Some((&self.state, gateway.wall()));
                let chunk = self.admin.exports.read(request, NodeId::default(), state, gateway.now())?;
                self.admin.responses.push((number, Ok(AdminStepResult::Chunk(chunk))));
                return Ok(());
            }
            AdminStep::Shard(_, Op::Report(mut message)) => {
                self.mark_clean_subscriber(&mut message, gateway);
                Op::Report(message)
            }
            AdminStep::Shard(_, op) => op,
        };
        if op.level() > self.max_level {
            return Err(AdminError::NotUpgraded);
        }
        if !self.has_space_for_admin(&op, gateway) {
            return Err(AdminError::DiskFull);
        }
        self.propose(gateway, op, CommitAction::Admin { number }, true);
        Ok(())
    }

    fn take_responses(&mut self) -> AdminStepResults {
        std::mem::take(&mut self.admin.responses)
    }
}

impl CentralizedNode {
    /// Records that this broker is the local part of a federated node.
    pub(crate) fn mark_federated(&mut self) {
        self.admin.is_federated = true;
    }

    /// Operations that store no messages may use the reserve, so that an administrator can free
    /// space and lock out users while the disk is full.
    fn has_space_for_admin(&mut self, op: &Op, gateway: &mut Gateway) -> bool {
        let pending = self.group.unwritten_bytes();
        match op {
            Op::Report(message) if !deletes_retained(message) => self.has_space_for(message.size(), gateway),
            Op::Admin(op) if op.loads_data() => self.has_space_for(op.bytes(), gateway),
            Op::Admin(op) if op.bytes() > 0 => self.disk_quota.for_clients(pending) > op.bytes(),
            _ => self.has_space_to_continue(),
        }
    }
}
