//! Tests the HTTP API and the commands for clients, sessions and messages, on real nodes.

mod commands;
mod nodes;
mod routes;
