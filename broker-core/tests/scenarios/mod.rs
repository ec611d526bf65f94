//! Scenario tests of a single node, checked against the timeline of client traffic.
//!
//! Packet identifiers from 32768 up belong to messages from the shard's queue. Lower ones belong to
//! a clean session's queue in the gateway.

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
