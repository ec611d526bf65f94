//! The replicated state machine of a shard: its state, and the log entries that change it.
//!
//! [`Machine::apply`] is a deterministic function of the state and the entry, with no access to
//! connections, clocks or disks. The consequences for connected clients are returned as a
//! [`Verdict`] and [`Effect`]s.

mod attachment;
mod by_session;
mod deduplication;
pub mod entry;
pub mod hub;
pub mod machine;
mod message_store;
mod migration;
mod outbox;
mod owner;
pub mod participant;
pub mod peer;
mod publisher_fencing;
pub mod queue;
mod read_rules;
mod request_id;
pub mod session;
mod shard_set;
mod shared_groups;
mod snapshot;
mod snapshot_encoder;
mod subscription;
#[cfg(test)]
pub(crate) mod tests;
mod verdict;

pub use attachment::Attachment;
pub use entry::{Attach, Detach, Entry, Expected, OldConnection, Op, Publish, QueueLimits, SentUpto, Step};
#[expect(deprecated, reason = "released programs may use the former name")]
pub use hub::Hub;
pub use hub::{HubEntry, HubQueue};
pub use machine::Machine;
pub use migration::Moved;
pub use owner::{Claim, Owner};
pub use participant::Participant;
pub use peer::PeerOp;
pub(crate) use publisher_fencing::Authors;
pub use read_rules::ReadRules;
pub use request_id::{GatewayId, Passage, Producer, Stamp};
pub use session::SessionRecord;
pub use shard_set::ShardSet;
pub use snapshot::SnapshotError;
pub use snapshot_encoder::FrozenMachine;
pub use verdict::{Answered, Effect, Verdict};
