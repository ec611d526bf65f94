//! Suspends the delivery to connections whose gateway may have failed.
//!
//! A gateway keeps its sessions for a whole lease after its last frame. When they are then closed, every
//! message that the gateway could have received counts as possibly sent: QoS 0 is skipped, and a shared
//! subscription cannot reassign it. A suspension is a log entry from which on no leader pushes to these
//! connections, and no group assigns to them. So later messages are known to be unsent.
//!
//! ```text
//!   bound ── its gateway is suspected ──► suspended ── unbound: only the earlier messages count as sent
//!     ▲                                       │
//!     └── the gateway asks for the queue ─────┘
//! ```
//!
//! A wrong suspicion only delays the delivery, so it needs no lease.

use super::{SessionShardState, SessionShardStates};
use crate::base::ids::{NodeId, QueuePos, SessionId};
use crate::base::shared_map::SharedMap;
use crate::shard::request_id::{FencingToken, GatewayId};
use crate::shard::suspension_op::SuspensionOp;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The boot epoch of a node's first process.
const FIRST_BOOT_EPOCH: u64 = 1;

/// The suspected gateways of a shard, and its suspended connections. Every connection of a suspected gateway
/// is suspended.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(in crate::shard) struct DeliverySuspensions {
    pub(in crate::shard) alive_from: BTreeMap<NodeId, u64>,
    /// For each session with a suspended connection, the end of the positions that its gateway may have.
    pub(in crate::shard) pushed_end: SharedMap<SessionId, QueuePos>,
}

impl DeliverySuspensions {
    pub(in crate::shard) fn alive_from(&self, node: NodeId) -> u64 {
        self.alive_from.get(&node).copied().unwrap_or(FIRST_BOOT_EPOCH)
    }

    pub(in crate::shard) fn contains(&self, session: SessionId) -> bool {
        !self.pushed_end.is_empty() && self.pushed_end.contains_key(&session)
    }

    pub(in crate::shard) fn suspects(&self, gateway: GatewayId) -> bool {
        self.alive_from.get(&gateway.node).is_some_and(|alive_from| gateway.boot_epoch < *alive_from)
    }

    /// Handles a session's new connection, to which nothing has been pushed.
    pub(super) fn on_bound(&mut self, session: SessionId, gateway: Option<GatewayId>) {
        if gateway.is_some_and(|gateway| self.suspects(gateway)) {
            self.pushed_end.insert(session, QueuePos(0));
        } else {
            self.remove(session);
        }
    }

    /// Ends a suspension, and returns the end of the positions that the gateway may have.
    pub(super) fn remove(&mut self, session: SessionId) -> Option<QueuePos> {
        if self.pushed_end.is_empty() { None } else { self.pushed_end.remove(&session) }
    }
}

impl SessionShardStates {
    /// Applies `op`, and returns the sessions whose delivery resumes.
    pub(in crate::shard) fn apply_suspension(&mut self, op: &SuspensionOp) -> Vec<SessionId> {
        let SessionShardStates { by_session, suspensions, .. } = self;
        suspensions.alive_from.extend(op.alive_from.iter().copied());
        let is_bound = |session: &&FencingToken| {
            by_session.get(&session.session_id).is_some_and(|session_state| session_state.is_bound(**session))
        };
        let mut resumed: Vec<_> = op.resumed.iter().filter(is_bound).map(|it| it.session_id).collect();
        for (session, session_state) in by_session.iter().take_while(|_| !op.alive_from.is_empty()) {
            let Some(bound) = session_state.bound else { continue };
            if suspensions.suspects(bound.gateway) {
                // A leader pushes only applied messages within the send window, and both ends only grow. So
                // this bound also holds for a deposed leader, which has applied fewer entries.
                let pushed_end = session_state.send_end().min(session_state.queue.tail());
                suspensions.pushed_end.get_or_insert_with(session, || pushed_end);
            } else if is_only_publisher(session_state) {
                // Its gateway never asks for a queue.
                resumed.push(*session);
            }
        }
        resumed.retain(|session| {
            let is_suspected = by_session[session].bound.is_some_and(|it| suspensions.suspects(it.gateway));
            !is_suspected && suspensions.remove(*session).is_some()
        });
        resumed
    }

    /// Asserts that only connections are suspended, and all those of suspected gateways.
    pub(super) fn check_suspensions(&self) {
        for (session, _) in self.suspensions.pushed_end.iter() {
            let is_bound = self.get(*session).is_some_and(|session_state| session_state.bound.is_some());
            assert!(is_bound, "a suspension outlived its connection");
        }
        for (session, session_state) in &self.by_session {
            let is_suspected = session_state.bound.is_some_and(|it| self.suspensions.suspects(it.gateway));
            assert!(
                !is_suspected || self.suspensions.contains(*session),
                "{}: the gateway is suspected, but the connection is not suspended",
                session_state.client_id
            );
        }
    }
}

fn is_only_publisher(session_state: &SessionShardState) -> bool {
    session_state.routes.is_empty() && session_state.queue.slots().is_empty()
}
