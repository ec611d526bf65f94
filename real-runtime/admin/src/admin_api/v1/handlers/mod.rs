//! The handlers of the routes, one module for each kind of resource.

pub(super) mod access;
pub(super) mod alerts;
pub(super) mod backup;
pub(super) mod clients;
pub(super) mod messages;
pub(super) mod sessions;
pub(super) mod set_aside;
pub(super) mod status;
