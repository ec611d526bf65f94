//! Scenario tests of a single node, checked against the timeline of client traffic.
//!
//! Packet identifiers from 32768 up belong to messages from the shard's queue. Lower ones belong to
//! a clean session's queue in the gateway.

mod arbitrary_packets;
mod authorization;
mod basics;
mod clocks;
mod cve_regressions;
mod devices;
mod diagnostics;
mod enhanced_auth;
mod flow_control;
mod harness;
mod lazy_writes;
mod limits;
mod refusals;
mod refused_wills;
mod render;
mod sessions;
mod shared_authorization;
mod views;
