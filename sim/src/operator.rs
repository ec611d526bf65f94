//! The cluster's operator, who requests membership changes one at a time and retries each request
//! until a node answers.

use crate::scenario::{FaultKind, OperatorCommand};
use broker_core::Input;
use broker_core::membership::{Member, MemberChange};
use broker_core::time::Duration;
use sans_io_sim::world::FaultPhase;
use std::collections::VecDeque;

/// The time after which the operator repeats a request at another node.
pub(crate) const REQUEST_TIMEOUT: Duration = Duration::from_secs(6);

#[derive(Debug, Default)]
pub(crate) struct SimOperator {
    /// The changes that have no answer yet. The first one is in progress.
    pending: VecDeque<MemberChange>,
    /// The number of the latest request.
    request: u64,
}

impl SimOperator {
    /// Queues the membership change, if any, that the start or the end of this fault requires. Returns
    /// whether the operator should send a request now.
    pub(crate) fn on_fault(&mut self, kind: &FaultKind, phase: FaultPhase) -> bool {
        let change = match (phase, kind) {
            (FaultPhase::Started, &FaultKind::Join { node }) => {
                MemberChange::Join { node, member: Member::plain(node, "") }
            }
            (FaultPhase::Started, &FaultKind::Leave { node }) => MemberChange::Leave(node),
            (FaultPhase::Started, &FaultKind::Drain { node }) => MemberChange::Drain(node),
            (FaultPhase::Ended, &FaultKind::Drain { node }) => MemberChange::Serve(node),
            (FaultPhase::Started, &FaultKind::Replace { old, new, .. }) => {
                MemberChange::Replace { old, new, address: String::new() }
            }
            (FaultPhase::Started, &FaultKind::SetReplicas { replicas }) => MemberChange::Replicas(replicas),
            (FaultPhase::Started, &FaultKind::Admin { node, command: OperatorCommand::SetAddress }) => {
                MemberChange::Address { node, address: format!("moved-{}:1", self.request) }
            }
            _ => return false,
        };
        self.pending.push_back(change);
        self.pending.len() == 1
    }

    /// Creates the next request for the membership change in progress, and returns it with its number.
    pub(crate) fn next_request(&mut self) -> Option<(u64, Input)> {
        let change = self.pending.front()?.clone();
        self.request += 1;
        Some((self.request, Input::ChangeMembers { request: self.request, change }))
    }

    /// Whether the operator waits for the answer to this request.
    pub(crate) fn awaits(&self, request: u64) -> bool {
        !self.pending.is_empty() && self.request == request
    }

    /// Removes the current membership change from the queue. The operator does not retry a refused change.
    pub(crate) fn complete(&mut self) {
        self.pending.pop_front();
    }
}
