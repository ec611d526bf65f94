//! The commands that administer a running cluster through the HTTP API, and their shared parts.

pub(super) mod access;
pub(super) mod alerts;
pub(super) mod api;
pub(super) mod confirm;
mod definitions;
mod listing;
pub(super) mod render;
pub(super) mod traffic;
