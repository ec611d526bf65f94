//! The architectures: `centralized`, `ownership` and `federated`. An architecture decides where a
//! session lives, which nodes receive a publish, when it is acknowledged, and what survives a
//! crash.
//!
//! [`crate::broker`] selects the implementation at startup, and afterwards uses it only through the
//! [`Architecture`] trait.

pub mod admin;
mod backlog_budget;
pub mod centralized;
mod disk_quota;
mod effects;
mod expiry_search;
mod exports;
pub mod federated;
pub(crate) mod inspect;
mod local_retained;
pub mod ownership;
pub(crate) mod segment_files;
mod snapshot_encoder;
mod snapshot_policy;
mod startup_clock;
pub mod traffic;

use crate::api::{DiskSpace, Output};
use crate::base::ids::{LogIndex, NodeId, ShardId, WriteId};
use crate::base::time::{Instant, WallTime};
use crate::extension::RoutingOptions;
use crate::gateway::{ClientIntent, Gateway, LedShardTotals};
use crate::membership::{ClusterMetadata, MemberChange};
use crate::message::Message;
use crate::shard::ShardState;
use crate::view::health::Health;
use crate::view::{ShardStats, ShardView};
use crate::wal::message_files::SegmentIoQueues;
use bytes::Bytes;

/// The only shard of a standalone node.
const SHARD: ShardId = ShardId(0);

/// The architecture-specific behaviour of a node. The gateway owns the connections; the
/// architecture makes all decisions about routing, storage and replication.
pub trait Architecture {
    /// Returns the state machine of each shard that this node replicates.
    fn machines(&self) -> Vec<&ShardState>;

    /// Returns the node's boot epoch, which increases at each start on the same data. Always 0 for
    /// a standalone node.
    fn boot_epoch(&self) -> u64 {
        0
    }

    /// Applies the `[routing]` section, before the first input.
    fn configure_routing(&mut self, _options: RoutingOptions, _gateway: &Gateway) {}

    /// The cluster metadata, if there is one.
    fn metadata(&self) -> Option<&ClusterMetadata> {
        None
    }

    /// The commit index of each Raft group in which this node votes. `None` while one of them is unknown.
    fn commit_indexes(&self) -> Option<Vec<(ShardId, LogIndex)>> {
        Some(Vec::new())
    }

    /// Whether this node has applied these [commit indexes](Architecture::commit_indexes).
    fn has_applied(&self, _commits: &[(ShardId, LogIndex)]) -> bool {
        true
    }

    /// Returns the internals that the simulator checks.
    fn inspect(&self) -> &dyn inspect::NodeInspector;

    /// The backend that executes administrative commands.
    fn admin(&self) -> &dyn admin::AdminBackend;

    /// Like [`Architecture::admin`], for submitting requests.
    fn admin_mut(&mut self) -> &mut dyn admin::AdminBackend;

    /// The queues for the I/O of message segments.
    fn segment_port(&mut self) -> &mut SegmentIoQueues;

    /// See [`Broker::needs_sync_wakeup`](crate::Broker::needs_sync_wakeup).
    fn needs_sync_wakeup(&self) -> bool {
        true
    }

    /// Handles completed segment I/O and requests more. Returns true if the turn has more work.
    fn advance_backlog(&mut self, gateway: &mut Gateway) -> bool;

    /// Handles a client's request.
    fn on_intent(&mut self, intent: ClientIntent, gateway: &mut Gateway);

    /// Handles the completion of a WAL write, which makes it and all earlier writes durable.
    fn on_persisted(&mut self, write: WriteId, gateway: &mut Gateway);

    /// See [`Broker::request_snapshot`](crate::Broker::request_snapshot).
    fn request_snapshot(&mut self);

    /// Handles the outcome of a snapshot: stored, or discarded for lack of disk space.
    fn on_snapshot(&mut self, is_stored: bool);

    /// Handles the expiry of the deadline set by [`Architecture::drain`].
    fn on_timer(&mut self, now: Instant, gateway: &mut Gateway);

    /// Handles a newly established link to a peer.
    fn on_peer_up(&mut self, _peer: NodeId, _gateway: &mut Gateway) {}

    /// Handles a frame from a peer.
    fn on_peer_frame(&mut self, _peer: NodeId, _frame: &Bytes, _gateway: &mut Gateway) {}

    /// Handles the loss of the link to a peer.
    fn on_peer_down(&mut self, _peer: NodeId, _gateway: &mut Gateway) {}

    /// Handles an operator's request for a membership change.
    fn on_change(&mut self, _request: u64, _change: MemberChange, _gateway: &mut Gateway) {}

    /// Reports the wall-clock time at `now`.
    fn set_wall(&mut self, now: Instant, wall: WallTime, gateway: &Gateway);

    /// Updates the free disk space for the WAL.
    fn set_room(&mut self, now: Instant, space: DiskSpace, gateway: &mut Gateway);

    /// Applies committed entries, and delivers queued messages as far as flow control allows.
    fn advance(&mut self, gateway: &mut Gateway);

    /// Runs work that is batched until the end of the event-loop turn. The gateway may have new
    /// client requests to handle afterwards.
    fn advance_turn(&mut self, _gateway: &mut Gateway) {}

    /// Ends the event-loop turn: emits the WAL write and sets the next deadline.
    fn drain(&mut self, now: Instant, gateway: &mut Gateway);

    /// Inspects and may rewrite the outputs of an event-loop turn before they reach the driver.
    fn release(&mut self, _out: &mut Vec<Output>, _gateway: &mut Gateway) {}

    /// Returns the totals of the shards that this node leads, for the `$SYS` statistics.
    fn led(&self) -> LedShardTotals;

    /// Returns the state machines of the shards that this node leads.
    fn led_states(&self) -> Vec<&ShardState> {
        self.machines()
    }

    /// Returns a view of every shard as known to this node, `own`. `summarize` extracts the details
    /// of each shard that this node leads.
    fn shards(&self, own: NodeId, summarize: fn(&ShardState) -> ShardStats) -> Vec<ShardView> {
        let view = |state: &ShardState| ShardView {
            shard: state.shard(),
            leader: Some(own),
            term: 0,
            held: Some(ShardStats { behind: [(own, Some(0))].into(), ..summarize(state) }),
        };
        self.led_states().into_iter().map(view).collect()
    }

    /// Returns the health of the members and Raft groups as observed by this node, `own`.
    fn health(&self, own: NodeId) -> Health;

    /// Whether the previous `$SYS` report is still pending.
    fn is_reporting(&self) -> bool;

    /// Publishes broker-generated messages, such as `$SYS` statistics.
    fn report(&mut self, messages: Vec<Message>, gateway: &Gateway);

    /// Starts a graceful shutdown.
    fn stop(&mut self, _now: Instant) {}

    /// Whether the shutdown may complete because other members no longer need this node.
    fn may_stop(&self) -> bool {
        true
    }
}

/// Routes pending intents, applies committed entries and sends deliverable messages, until no work is left.
pub(crate) fn settle(routing: &mut dyn Architecture, gateway: &mut Gateway) {
    loop {
        while let Some(intent) = gateway.next_intent() {
            routing.on_intent(intent, gateway);
        }
        routing.advance(gateway);
        if !gateway.has_intents() {
            return;
        }
    }
}

/// Calls `count` with the purpose and the length of each part of an encoded frame of any architecture.
pub fn split_by_purpose(frame: &[u8], count: &mut dyn FnMut(traffic::TrafficClass, usize)) {
    match federated::purpose(frame) {
        Some(purpose) => count(purpose, frame.len()),
        None => ownership::split_by_purpose(frame, count),
    }
}
