//! The replicated state machine of a shard: its state, and the log entries that change it.
//!
//! [`ShardState::apply`] is a deterministic function of the state and the entry, with no access to
//! connections, clocks or disks. The consequences for connected clients are returned as a
//! [`Verdict`] and [`Effect`]s.
//!
//! Sessions and topics are both distributed over the shards. A session's *home shard* holds its
//! [`SessionRecord`]. Each shard whose topics the session uses holds a [`Participant`] with the
//! session's queue for those topics.

pub mod admin;
pub mod backlog;
mod by_session;
pub(crate) mod connection_op;
pub(crate) mod deadlines;
mod deduplication;
pub(crate) mod downtime;
pub mod entry;
pub mod hub;
pub(crate) mod late_wills;
mod message_store;
mod outbox;
pub mod participant;
pub mod peer;
pub(crate) mod presence;
mod publisher_fencing;
pub mod queue;
mod request_id;
mod retained;
pub(crate) mod retained_cursors;
pub(crate) mod retained_op;
pub mod session;
mod shard_set;
mod shared_subscriptions;
mod snapshot;
pub mod state;
pub(crate) mod stuck;
pub(crate) mod suspension_op;
#[cfg(test)]
pub(crate) mod tests;
mod verdict;

pub use entry::{
    Attach, DeliveryStep, Detach, Entry, Expected, OldConnection, Op, Publish, QueueLimits, SentUpto,
};
pub use hub::{HubEntry, HubQueue};
pub use participant::Participant;
pub use peer::PeerOp;
pub(crate) use publisher_fencing::PublisherFencing;
pub use request_id::{Attachment, GatewayId, Producer, Stamp, UnloggedPublishId};
pub use session::SessionRecord;
pub use session::migration::MigrationChunk;
pub use session::owner::{Claim, Owner};
pub use session::read_rules::ReadRules;
pub use shard_set::ShardSet;
pub(crate) use shared_subscriptions::peers::Presence;
pub(crate) use shared_subscriptions::queues::is_subqueue;
pub(crate) use shared_subscriptions::window::window_share;
pub use snapshot::SnapshotError;
pub use snapshot::encoder::ShardSnapshotEncoder;
pub(crate) use snapshot::encoder::snapshot_chunk_bytes;
pub use state::ShardState;
pub use verdict::{CachedResponse, Effect, Verdict};
