//! Short stories of one node, told as the timeline that the clients saw.
//!
//! Packet identifiers from 32768 on are those of the shard's queue, lower ones those of a clean
//! session's own.

mod anything;
mod basics;
mod bench;
mod clocks;
mod devices;
mod flow;
mod known_flaws;
mod lazy_writes;
mod limits;
mod proofs;
mod refusals;
mod refused_wills;
mod rights;
mod sessions;
mod shared_rights;
mod views;
