//! The handlers of the routes, one module for each kind of resource.

pub(super) mod access;
pub(super) mod alerts;
pub(super) mod archive;
pub(super) mod backup;
pub(super) mod clients;
pub(super) mod dead_letters;
pub(super) mod devices;
pub(super) mod members;
pub(super) mod messages;
pub(super) mod sessions;
pub(super) mod status;
