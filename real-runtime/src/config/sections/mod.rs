//! The sections of the configuration file, one module each.

pub(super) mod alerts;
pub(super) mod cluster;
pub(super) mod log;
pub(super) mod monitoring;
pub(super) mod protection;
pub(super) mod proxy;
pub(super) mod tls;
pub(super) mod websocket;
