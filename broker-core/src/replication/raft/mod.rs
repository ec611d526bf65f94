//! Consensus: a Raft group a shard, by the crate `raft`, behind a face of our own.
//!
//! From the ground up: `ids` (nodes as the crate numbers them), `setup` (settings, and what comes
//! out), `wire` (what replicas say to each other, in our own format), `tail` (the entries in
//! memory), `check` (whether what another replica says can be true), `transfer` (machines sent in
//! pieces), `install` (and received), `gathered` and `propose` (what a leader proposes), `keep`
//! (what is kept for others), `group` (the order of things), `elections` (when a replica campaigns),
//! `members` (who is in the group, whom a leader hands over to), `divergence` (replicas that were
//! rolled back).
//!
//! What must be kept, because the crate does not enforce it:
//! - the only randomness in it is the election timeout; it is set from the seed before every tick;
//! - messages are never batched by it: with links that reorder, an append then carried entries that
//!   do not follow its previous one. Proposals are batched instead;
//! - what a replica says is sent when it is on disk; only a leader's appends may go before;
//! - no entry is applied here before it is on disk here;
//! - it panics on messages that contradict what it knows, so they are checked before it sees them.

mod check;
mod disk_demand;
mod divergence;
mod elections;
mod gathered;
mod group;
mod ids;
mod install;
mod keep;
mod members;
mod outgoing;
mod propose;
mod setup;
mod tail;
#[cfg(test)]
mod tests;
mod transfer;
mod wire;

pub use check::StepError;
pub(crate) use disk_demand::DiskDemand;
pub use group::RaftGroup;
pub use setup::{Commit, GroupSetup, ProposeError, Reader, Role, TICK};
pub(crate) use wire::{may_wait, told};
