//! The state that the archive's tasks share, and their access to the rest of the node.

use super::calls::{CallTable, PendingCall, PendingCalls};
use super::feed::Feed;
use super::frame::{Call, ReplyValue};
use super::local_copy::LocalCopy;
use super::oneshot::{self, Receiver, Sender};
use super::turn::{ArchiveTurn, interval};
use crate::admin::AdminError;
use crate::architecture::Architecture;
use crate::architecture::admin::{AdminStep, AdminStepResult};
use crate::archive::api::ArchiveOptions;
use crate::archive::error::{ArchiveError, CopyError, CopyProblem};
use crate::archive::gaps::ArchiveGap;
use crate::archive::policy::ArchivePolicy;
use crate::base::feature_level::FeatureLevel;
use crate::base::ids::{ARCHIVE_ID_PREFIX, NodeId};
use crate::base::time::Instant;
use crate::gateway::Gateway;
use crate::shard::Op;
use crate::shard::admin::AdminOp;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::task::Poll;

pub(super) type CommandResult = Result<AdminStepResult, AdminError>;

/// A state machine that runs until it has its result. It is polled in every pass, and not after it was ready.
pub(super) trait Task<T, E> {
    fn poll(&mut self, cx: &mut ArchiveContext<'_>) -> Poll<Result<T, E>>;
}

/// The latest results of the periodic tasks.
#[derive(Default)]
pub(super) struct Findings {
    pub(super) barrier_error: Option<CopyError>,
    pub(super) repair_error: Option<(NodeId, CopyError)>,
    /// A complete copy whose settled hours differ from this one's.
    pub(super) differs_from: Option<NodeId>,
    /// The start of the last round of comparisons that has ended.
    pub(super) compared_at: Option<Instant>,
    /// The arrival and the deadline of the last query that waits for a round of its own.
    pub(super) awaited: Option<(Instant, Instant)>,
    /// The latest gap that no copy could fill, and when this node has found that out.
    pub(super) new_gap: Option<(ArchiveGap, Instant)>,
    /// Whether a query has failed, so that the scrub should start now.
    pub(super) is_suspect: bool,
}

pub(super) struct ArchiveContext<'a> {
    pub(super) turn: &'a mut ArchiveTurn,
    pub(super) options: &'a ArchiveOptions,
    /// The policy, if the cluster has an archive and can keep one.
    pub(super) policy: Option<&'a Rc<ArchivePolicy>>,
    pub(super) copy: &'a mut LocalCopy,
    pub(super) feed: &'a mut Feed,
    pub(super) calls: &'a mut CallTable,
    /// The requests to the shards and the settings that have no response yet.
    pub(super) commands: &'a mut BTreeMap<u64, Sender<CommandResult>>,
    pub(super) findings: &'a mut Findings,
    pub(super) gateway: &'a mut Gateway,
    pub(super) routing: &'a mut dyn Architecture,
}

impl<'a> ArchiveContext<'a> {
    /// The policy, if this node is one of its holders.
    pub(super) fn holder_policy(&self) -> Option<&'a Rc<ArchivePolicy>> {
        self.policy.filter(|policy| policy.holders.contains(&self.turn.own.0))
    }

    /// Whether all members know the parts of the policy that are new in `level`. An older member would drop them.
    pub(super) fn has_level(&self, level: FeatureLevel) -> bool {
        self.routing.metadata().is_none_or(|metadata| metadata.level() >= level)
    }

    /// Whether `node` is this node, or has a link to it.
    pub(super) fn is_reachable(&self, node: NodeId) -> bool {
        node == self.turn.own || self.routing.admin().is_linked(node)
    }

    /// All members, including this node.
    pub(super) fn members(&self) -> Vec<NodeId> {
        let listed = self.routing.metadata().into_iter().flat_map(|it| it.members().keys().copied());
        listed.filter(|node| *node != self.turn.own).chain([self.turn.own]).collect()
    }

    pub(super) fn call<T>(&mut self, to: NodeId, call: Call) -> PendingCall<T> {
        self.calls.send(self.turn, to, call)
    }

    pub(super) fn call_all<T: ReplyValue>(&mut self, call: &Call) -> PendingCalls<T> {
        PendingCalls::new(self.members().into_iter().map(|to| (to, self.call(to, call.clone()))).collect())
    }

    /// Starts a request to the settings or a shard. Without a quorum there may be no response.
    pub(super) fn submit(&mut self, step: AdminStep) -> Receiver<CommandResult> {
        let (number, (sender, receiver)) = (self.turn.next_id(), oneshot::channel());
        self.commands.retain(|_, sender| sender.is_awaited());
        match self.routing.admin_mut().submit(number, step, self.gateway) {
            Ok(()) => drop(self.commands.insert(number, sender)),
            Err(error) => sender.send(Err(error)),
        }
        self.turn.has_node_work = true;
        receiver
    }

    /// Deletes the session of `holder`, with its queues.
    pub(super) fn delete_session(&mut self, holder: NodeId) -> Receiver<CommandResult> {
        let name = crate::base::ids::archive_session_name(holder);
        let shard = self.routing.admin().placement().session_shard(&name);
        self.submit(AdminStep::Shard(shard, Op::Admin(Box::new(AdminOp::DeleteSession(name)))))
    }

    /// Why this holder's copy may lack readings that another one has.
    pub(super) fn problem(&self) -> Option<CopyProblem> {
        if let Some(error) = &self.copy.error {
            return Some(CopyProblem::Unusable(error.clone()));
        }
        let file = self.copy.file();
        if file.is_some_and(|file| file.is_over_budget()) {
            return Some(CopyProblem::OverBudget);
        }
        let Some(file) = file.filter(|_| self.feed.is_attached()) else {
            return Some(CopyProblem::Disconnected(self.feed.error.clone()));
        };
        if self.feed.passed_at().is_none_or(|at| self.turn.now > at + 2 * interval()) {
            return Some(CopyProblem::Lagging(self.findings.barrier_error.clone()));
        }
        let gap = file.state.gaps.iter().find(|gap| gap.is_unresolved())?;
        Some(CopyProblem::Fetching(gap.reason, self.findings.repair_error.clone()))
    }

    pub(super) fn is_complete(&self) -> bool {
        self.holder_policy().is_some() && self.problem().is_none()
    }
}

/// Fails if the cluster cannot keep an archive.
pub(super) fn check_supported(routing: &dyn Architecture) -> Result<(), ArchiveError> {
    if routing.admin().is_federated() {
        Err(ArchiveError::Federated)
    } else if routing.metadata().is_some_and(|metadata| metadata.level() < FeatureLevel::OLDEST_SERVED) {
        Err(ArchiveError::NotServing)
    } else {
        Ok(())
    }
}

/// The number of messages and of bytes in each holder's queues, over all replicas of this node.
pub(super) fn queues(routing: &dyn Architecture) -> BTreeMap<NodeId, (u64, u64)> {
    let mut totals = BTreeMap::<NodeId, (u64, u64)>::new();
    for (name, (messages, bytes)) in routing.machines().into_iter().flat_map(|it| it.archive_queues()) {
        if let Some(node) = name.strip_prefix(ARCHIVE_ID_PREFIX).and_then(|id| id.parse().ok()) {
            let total = totals.entry(NodeId(node)).or_default();
            *total = (total.0 + u64::from(messages), total.1 + bytes);
        }
    }
    totals
}
