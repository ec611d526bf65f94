//! Tests the HTTP API and the commands for clients, sessions and messages, on real nodes.

mod commands;
pub(crate) mod nodes;
mod probes;
mod routes;
mod set_aside;
