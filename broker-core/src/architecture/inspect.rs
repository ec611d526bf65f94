//! The read-only view of an architecture's internals, for the simulator's state monitor.

use crate::base::ids::{LogIndex, NodeId, QueuePos, SessionId, ShardId, Term};
use crate::base::time::WallTime;
use crate::gateway::Gateway;
use crate::gateway::inspect::QueueView;
use crate::membership::ClusterMetadata;
use crate::raft::RaftView;
use crate::shard::{FencingToken, GatewayId, ShardState};
use crate::topic::TopicFilter;

/// The internals of a node. No method changes the node, and a production driver calls none.
pub trait NodeInspector {
    /// Visits each replica of the node. A standalone node has one.
    fn visit_replicas<'a>(&'a self, visit: &mut dyn FnMut(ReplicaView<'a>));

    /// Describes the node's outstanding work, all of which a healthy cluster completes promptly. A
    /// description stays the same while its work makes no progress.
    fn outstanding_work(&self, gateway: &Gateway) -> Vec<String>;

    /// The number of segment files that this member has yet to verify for the replica moves that it leads.
    fn unverified_segments(&self) -> usize {
        0
    }

    /// The ID under which the node's gateway uses `shard`, and the filters of its clean sessions.
    /// `None` for a standalone node.
    fn gateway_at(&self, _shard: ShardId) -> Option<(GatewayId, Vec<&TopicFilter>)> {
        None
    }

    /// The number of requests that the node's gateway has made to `shard` under its current ID. `None`
    /// while a request is unanswered, and for a standalone node.
    fn answered_requests(&self, _shard: ShardId) -> Option<u64> {
        None
    }

    /// The connections of the node's gateway whose session records are in `shard`. Empty for a standalone
    /// node.
    fn fencing_tokens_at(&self, _shard: ShardId) -> Vec<FencingToken> {
        Vec::new()
    }

    /// Whether this member's link to `node`, which may be the member itself, is up and has no frame left to
    /// send or to handle. False for a standalone node, and before the cluster has the feature level for
    /// serving clients.
    fn is_drained_towards(&self, _node: NodeId, _gateway: &Gateway) -> bool {
        false
    }

    /// Checks the gateway's counters, timers and wake-ups, after all outputs have been taken.
    ///
    /// # Errors
    /// A description of the inconsistency, worded to follow the node's name.
    fn audit(&self, _gateway: &Gateway) -> Result<(), String> {
        Ok(())
    }

    /// The state that this node keeps for the gateway of `node`, if it serves as the leader of `shard`.
    fn leader_view(&self, _shard: ShardId, _node: NodeId) -> Option<LeaderView<'_>> {
        None
    }

    /// The state that the node's gateway keeps for `shard`. `None` for a standalone node.
    fn stream_view(&self, _shard: ShardId, _gateway: &Gateway) -> Option<StreamView> {
        None
    }
}

/// The volatile state that a shard's leader keeps for the gateway of one node.
#[derive(Clone, Debug)]
pub struct LeaderView<'a> {
    /// The leader's term.
    pub term: Term,
    /// The last applied entry.
    pub applied: LogIndex,
    /// The applied state.
    pub state: &'a ShardState,
    /// Whether the leader has applied all its proposals, has sent all its frames, and has asked for the
    /// resend of all requests that it has refused.
    pub is_idle: bool,
    /// The session queues that the leader pushes to the gateway. A push that has started also has its next
    /// queue position and the end of its send window.
    pub feeds: Vec<(FencingToken, Option<(QueuePos, QueuePos)>)>,
    /// The queues for the gateway's clean sessions that the leader pushes, each with its next position.
    pub clean_cursors: Vec<(GatewayId, QueuePos)>,
    /// The requests whose answers wait for other shards.
    pub held_answers: Vec<(GatewayId, u64)>,
    /// The connections whose close a takeover waits for.
    pub awaited_closes: Vec<FencingToken>,
}

/// The volatile state that a gateway keeps for one shard.
#[derive(Clone, Debug, Default)]
pub struct StreamView {
    /// The ID under which the gateway uses the shard.
    pub gateway: GatewayId,
    /// The leader to which the gateway sends requests, and that leader's term.
    pub leader: Option<(NodeId, Term)>,
    /// The highest term that a leader has announced.
    pub announced_term: Term,
    /// The sequence numbers of the unanswered requests that the gateway has sent to `leader`.
    pub in_flight: Vec<u64>,
    /// Whether all the gateway's requests to the shard are answered.
    pub is_answered: bool,
    /// The next position in the shard's queue for the gateway's clean sessions. `None` while the gateway does
    /// not read that queue.
    pub clean_next: Option<QueuePos>,
    /// The gateway's connections whose session records are in the shard.
    pub fencing_tokens: Vec<FencingToken>,
    /// The session queues that the gateway's connections read from the shard.
    pub queues: Vec<QueueView>,
    /// The connections that are being taken over, and whose close the gateway will confirm to `leader`.
    pub yielding: Vec<FencingToken>,
}

/// One replica of a state machine.
#[derive(Clone, Copy, Debug)]
pub struct ReplicaView<'a> {
    /// The shard, or the meta group.
    pub group: ShardId,
    /// The last applied Raft entry, or the last applied WAL record of a standalone node.
    pub applied: LogIndex,
    /// The applied state.
    pub state: StateView<'a>,
    /// The Raft state. `None` for a standalone node.
    pub raft: Option<RaftView<'a>>,
}

/// The state of a replica.
#[derive(Clone, Copy, Debug)]
pub enum StateView<'a> {
    /// The state of a shard.
    Shard(&'a ShardState),
    /// The state of the meta group.
    Meta(&'a ClusterMetadata),
}

/// Describes the earliest deadline of `state`, if it has passed at the shard time `now`.
pub(super) fn overdue_deadline(state: &ShardState, now: WallTime) -> Option<String> {
    let due = state.next_deadline().filter(|due| *due < now)?;
    Some(format!("an expiry or will of shard {} that was due at {due:?}", state.shard()))
}

/// Describes the sessions and shared subscriptions that `state` counts as full, although their queues are
/// empty in all `replicas` of the node. A message that has passed through a queue counts as progress, because
/// it may have renewed the cause.
pub(super) fn full_without_messages(state: &ShardState, replicas: &[&ShardState]) -> Vec<String> {
    let describe = |session: &SessionId| {
        let name = state.session_state(*session).map(|session_state| &session_state.client_id);
        let parts = replicas.iter().copied().flat_map(ShardState::session_states);
        let mut passed = 0;
        for (_, part) in parts.filter(|(_, part)| Some(&part.client_id) == name) {
            if part.queue.backlog().0 > 0 {
                return None;
            }
            passed += part.queue.tail().0;
        }
        let shard = state.shard();
        Some(format!(
            "{session:?} full in shard {shard}, although its queues are empty after {passed} messages"
        ))
    };
    state.full_sessions().iter().filter_map(describe).collect()
}
