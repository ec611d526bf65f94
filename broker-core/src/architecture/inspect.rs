//! The read-only view of an architecture's internals, for the simulator's state monitor.

use crate::base::ids::{Index, ShardId};
use crate::base::time::WallTime;
use crate::gateway::Gateway;
use crate::membership::Directory;
use crate::raft::RaftView;
use crate::shard::{Attachment, GatewayId, ShardState};
use crate::topic::TopicFilter;

/// The internals of a node. No method changes the node, and a production driver calls none.
pub trait Inspect {
    /// Visits each replica of the node. A standalone node has one.
    fn visit_replicas<'a>(&'a self, visit: &mut dyn FnMut(ReplicaView<'a>));

    /// Describes the node's outstanding work, all of which a healthy cluster completes promptly. A
    /// description stays the same while its work makes no progress.
    fn outstanding_work(&self, gateway: &Gateway) -> Vec<String>;

    /// The ID under which the node's gateway uses `shard`, and the filters of its clean sessions.
    /// `None` for a standalone node.
    fn gateway_at(&self, shard: ShardId) -> Option<(GatewayId, Vec<&TopicFilter>)> {
        let _ = shard;
        None
    }

    /// The number of requests that the node's gateway has made to `shard` under its current ID. `None`
    /// while a request is unanswered, and for a standalone node.
    fn answered_requests(&self, shard: ShardId) -> Option<u64> {
        let _ = shard;
        None
    }

    /// The connections of the node's gateway whose sessions have their home in `shard`. Empty for a
    /// standalone node.
    fn attachments_at(&self, shard: ShardId) -> Vec<Attachment> {
        let _ = shard;
        Vec::new()
    }
}

/// One replica of a state machine.
#[derive(Clone, Copy, Debug)]
pub struct ReplicaView<'a> {
    /// The shard, or the meta group.
    pub group: ShardId,
    /// The last applied Raft entry, or the last applied WAL record of a standalone node.
    pub applied: Index,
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
    Meta(&'a Directory),
}

/// Describes the earliest deadline of `state`, if it has passed at the shard time `now`.
pub(super) fn overdue_deadline(state: &ShardState, now: WallTime) -> Option<String> {
    let due = state.next_deadline().filter(|due| *due < now)?;
    Some(format!("an expiry or will of shard {} that was due at {due:?}", state.shard()))
}
