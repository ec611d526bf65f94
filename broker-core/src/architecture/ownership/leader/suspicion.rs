//! The leader's failure detector for gateways. It logs its suspicions, which
//! [suspend](crate::shard::session_state::suspension) the delivery to their connections.

use super::ShardLeader;
use crate::architecture::ownership::clock::ClockReading;
use crate::architecture::ownership::peer::liveness::PeerLivenessTable;
use crate::base::ids::NodeId;
use crate::raft::RaftGroup;
use crate::replication::node_log::NodeLog;
use crate::shard::suspension_op::{SuspensionOp, UNREACHABLE};
use crate::shard::{Op, ShardEntry, ShardState};
use std::collections::BTreeMap;

/// The proposals of [`Op::Suspension`] that are not applied yet.
#[derive(Debug, Default)]
pub(super) struct PendingSuspensions {
    /// Whether a link or a gateway's request has changed since the last review, which then cannot wait for
    /// the next tick.
    pub(super) is_stale: bool,
    proposed: BTreeMap<NodeId, u64>,
    is_resuming: bool,
}

impl PendingSuspensions {
    pub(super) fn on_applied(&mut self, op: &SuspensionOp) {
        self.proposed.retain(|node, alive_from| !op.alive_from.contains(&(*node, *alive_from)));
        self.is_resuming &= op.resumed.is_empty();
        self.is_stale = true;
    }

    pub(super) fn awaits_proposal(&self) -> bool {
        self.is_resuming || !self.proposed.is_empty()
    }
}

impl ShardLeader {
    pub(crate) fn must_review_gateways(&self) -> bool {
        self.suspicions.is_stale
    }

    /// Proposes to suspect the gateways that are unreachable or have restarted, and to resume the connections
    /// whose gateway is back and has asked for their queue. A refused proposal is repeated at the next tick.
    pub(crate) fn review_gateways(
        &mut self,
        state: &ShardState,
        group: &mut RaftGroup,
        log: &NodeLog,
        contacts: &PeerLivenessTable,
        clock: ClockReading,
    ) {
        let Some(op) = self.due_suspension(state, group.node(), log, contacts, clock) else { return };
        // The shard dates the wills of a suspected gateway by the time at which it was last alive.
        let suspects_gateway = state.gateways().any(|gateway| {
            op.alive_from
                .iter()
                .any(|&(node, alive_from)| gateway.node == node && gateway.boot_epoch < alive_from)
        });
        if suspects_gateway {
            self.log_liveness(state, group, contacts, clock);
        }
        let entry = ShardEntry { at: clock.time, stamp: None, op: Op::Suspension(Box::new(op.clone())) };
        if self.propose(group, &entry, clock.now) {
            self.suspicions.is_resuming |= !op.resumed.is_empty();
            self.suspicions.proposed.extend(op.alive_from);
        }
    }

    fn due_suspension(
        &mut self,
        state: &ShardState,
        own: NodeId,
        log: &NodeLog,
        contacts: &PeerLivenessTable,
        clock: ClockReading,
    ) -> Option<SuspensionOp> {
        self.suspicions.is_stale = false;
        let alive_from = |node| match log.hello_of(node) {
            _ if node == own => log.boot_epoch(),
            Some(hello) if contacts.is_current(node, clock.now) => hello.boot_epoch,
            _ => UNREACHABLE,
        };
        let mut changes = BTreeMap::new();
        for node in log.introduced().chain(state.gateways().map(|gateway| gateway.node)).chain([own]) {
            let logged = self.suspicions.proposed.get(&node).copied();
            if logged.unwrap_or_else(|| state.alive_from(node)) != alive_from(node) {
                changes.insert(node, alive_from(node));
            }
        }
        // Only a request for the queue proves that the connection still exists. A node that was paused is
        // back with the same boot epoch, but may have closed its clients.
        let resumable = state.suspended_sessions().filter_map(|session| {
            let (fencing_token, node) = self.pushes.locate_session(session, state)?;
            node.filter(|node| alive_from(*node) != UNREACHABLE).map(|_| fencing_token)
        });
        let resumed = if self.suspicions.is_resuming { Vec::new() } else { resumable.collect() };
        (!changes.is_empty() || !resumed.is_empty())
            .then(|| SuspensionOp { alive_from: changes.into_iter().collect(), resumed })
    }
}
