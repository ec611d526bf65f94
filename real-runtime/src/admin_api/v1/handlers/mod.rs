//! The handlers of the routes, one module for each kind of resource.

pub(super) mod alerts;
pub(super) mod status;
