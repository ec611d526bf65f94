//! The commands for clients, sessions and messages.

mod balance;
pub(in crate::commands) mod bridges;
pub(in crate::commands) mod clients;
mod dead_letters;
pub(in crate::commands) mod devices;
mod offline_sessions;
pub(in crate::commands) mod publish;
pub(in crate::commands) mod retained;
pub(in crate::commands) mod sessions;
pub(in crate::commands) mod topics;
pub(in crate::commands) mod trace;
mod watch;
