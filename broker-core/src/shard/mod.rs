//! The replicated state machine of a shard: its state, and the log entries that change it.
//!
//! [`ShardState::apply`] is a deterministic function of the state and the entry, with no access to
//! connections, clocks or disks. The consequences for connected clients are returned as a
//! [`ApplyResult`] and [`SideEffect`]s.
//!
//! Sessions and topics are both distributed over the shards. A session's *home shard* holds its
//! [`SessionRecord`]. Each shard whose topics the session uses holds a [`SessionShardState`] with the
//! session's queue for those topics.

pub mod admin;
mod apply_result;
pub mod backlog;
mod clean_batch;
pub mod clean_queue;
pub(crate) mod connection_op;
pub mod cross_shard;
pub(crate) mod deadlines;
mod deduplication;
pub(crate) mod downtime;
pub mod entry;
pub(crate) mod late_wills;
mod message_store;
mod outbox;
pub(crate) mod presence;
mod publisher_fencing;
pub mod queue;
mod request_id;
mod retained;
pub(crate) mod retained_cursors;
pub(crate) mod retained_op;
pub mod session;
mod session_map;
pub mod session_state;
mod session_totals;
mod shard_set;
mod shared_subscriptions;
mod snapshot;
pub mod state;
pub(crate) mod stuck_messages;
pub(crate) mod suspension_op;
#[cfg(test)]
pub(crate) mod tests;

pub use apply_result::{ApplyResult, CachedResponse, SideEffect};
pub use clean_batch::{CleanChange, CleanSubscribed};
pub use clean_queue::{CleanQueueEntry, CleanSessionQueue};
pub use cross_shard::CrossShardOp;
pub use entry::{
    AttachOp, AttachPrecondition, DeliveryStep, DetachOp, Op, PublishOp, QueueLimits, SendPositions,
    ShardEntry, TakeoverDeliveryState,
};
pub(crate) use publisher_fencing::PublisherFencing;
pub use request_id::{FencingToken, GatewayId, RequestSender, SequenceStamp, UnloggedPublishId};
pub use session::SessionRecord;
pub use session::migration::MigrationChunk;
pub use session::owner::{OwnerClaim, SessionOwner};
pub use session::read_rules::ReadRules;
pub use session_state::SessionShardState;
pub use shard_set::ShardSet;
pub(crate) use shared_subscriptions::peers::MemberAvailability;
pub(crate) use shared_subscriptions::queues::is_subqueue;
pub(crate) use shared_subscriptions::window::window_share;
pub use snapshot::SnapshotError;
pub use snapshot::encoder::ShardSnapshotEncoder;
pub(crate) use snapshot::encoder::snapshot_chunk_bytes;
pub use state::ShardState;
