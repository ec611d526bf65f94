//! Consensus: one Raft group per shard, built on raft-rs (the `raft` crate) behind our own
//! interface.
//!
//! Start with `group`, which persists state, sends messages and returns committed entries. It
//! builds on `log_storage` (the in-memory log), `wire` (the message format) and `validate`. The
//! other modules each add one feature to [`RaftGroup`], such as `elections` or `log_compaction`.
//!
//! Rules that this module must uphold, because raft-rs does not:
//! - The election timeout, the only randomness in raft-rs, is set from the seed before every tick.
//! - Append batching in raft-rs stays off: over links that reorder messages, it can produce an
//!   append whose entries do not follow its previous index. Proposals are batched instead.
//! - Messages are sent only after the state they depend on is synced, except a leader's appends,
//!   which wait only for its term.
//! - No entry is applied before it is synced to the local disk.
//! - raft-rs panics on messages that contradict its state, so messages are validated first.

mod convert;
mod deferred_sync;
mod disk_demand;
mod divergence;
mod elections;
mod group;
mod inspect;
mod log_compaction;
mod log_storage;
mod members;
mod message;
mod proposal_batch;
mod setup;
mod snapshot_install;
mod snapshot_transfer;
mod standby_appends;
mod sync_state;
#[cfg(test)]
mod tests;
mod unsynced;
mod validate;

pub(crate) use disk_demand::FollowerDiskDemand;
pub use group::RaftGroup;
pub(crate) use inspect::claim_of;
pub use inspect::{RaftView, SenderStateClaim};
pub(crate) use message::{describe_message, is_heartbeat_response, is_ordered, replicated_entries};
pub use setup::{CommittedItem, FormatValidator, GroupSetup, ProposeError, RaftRole, TICK};
pub use validate::StepError;
