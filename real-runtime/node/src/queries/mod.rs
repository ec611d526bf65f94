//! The member calls that scan a node's clients, sessions and retained messages for the admin API. A scan
//! blocks the event loop, so it belongs in this optimised crate.

pub mod clients;
pub mod dead_letters;
pub mod devices;
mod live_samples;
pub mod page;
pub mod payload;
pub mod search;
pub mod sessions;
pub mod stuck;
pub mod topic_tree;
pub mod topics;

/// An invalid query parameter. The message is a sentence for the operator.
#[derive(Debug)]
pub struct InvalidQuery(pub String);
