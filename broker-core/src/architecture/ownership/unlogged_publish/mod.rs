//! Unlogged publishes: QoS 1 and 2 messages whose only subscribers are clean sessions. No durable
//! queue needs them, so they bypass the Raft log.
//!
//! An unlogged publish is acknowledged when both conditions hold:
//! - Every subscriber gateway has received the message.
//! - A quorum still follows this leader. A newer leader could have accepted other subscriptions.
//!
//! If a condition fails or times out, the publisher's gateway retries through the log. The first
//! publish of each connection is also logged, because that entry fences the client's earlier
//! connections on all replicas and future leaders.
//!
//! This module holds the state of each role: `publisher` at the publisher's gateway, `tracker` and
//! `retry_barrier` at the leader, and `dedup` at the subscriber's gateway. The leader and the shard
//! client drive it from their own `unlogged_publish` modules.

mod batch;
mod dedup;
mod publisher;
mod retry_barrier;
mod tracker;

pub(super) use batch::batches;
pub(super) use dedup::UnloggedDedup;
pub(super) use publisher::{PendingUnlogged, PublishPath, UnloggedPublishes};
pub(super) use tracker::UnloggedTracker;
