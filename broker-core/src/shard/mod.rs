//! The replicated state machine of a shard: its state, and the log entries that change it.
//!
//! [`Machine::apply`] is a deterministic function of the state and the entry, with no access to
//! connections, clocks or disks. The consequences for connected clients are returned as a
//! [`Verdict`] and [`Effect`]s.

mod attachment;
mod authors;
mod by_session;
pub mod entry;
mod frozen;
mod groups;
pub mod hub;
mod log;
pub mod machine;
mod moved;
mod outbox;
mod owner;
pub mod participant;
pub mod peer;
pub mod queue;
mod read_rules;
pub mod session;
mod shard_set;
mod snapshot;
mod stream;
mod streams;
mod subscription;
#[cfg(test)]
pub(crate) mod tests;
mod verdict;

pub use attachment::Attachment;
pub(crate) use authors::Authors;
pub use entry::{Attach, Detach, Entry, Expected, OldConnection, Op, Publish, QueueLimits, SentUpto, Step};
pub use frozen::FrozenMachine;
#[expect(deprecated, reason = "released programs may use the former name")]
pub use hub::Hub;
pub use hub::{HubEntry, HubQueue};
pub use machine::Machine;
pub use moved::Moved;
pub use owner::{Claim, Owner};
pub use participant::Participant;
pub use peer::PeerOp;
pub use read_rules::ReadRules;
pub use session::SessionRecord;
pub use shard_set::ShardSet;
pub use snapshot::SnapshotError;
pub use stream::{GatewayId, Passage, Producer, Stamp};
pub use verdict::{Answered, Effect, Verdict};
