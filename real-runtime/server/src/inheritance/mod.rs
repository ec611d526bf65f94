//! The options and files that a member sends to an invited node.

pub mod error;
mod listeners;
pub(crate) mod revocations;
pub mod settings;
mod tables;
