//! The sections of the configuration file, one module each.

pub(super) mod admin;
pub(super) mod alerts;
pub(super) mod archive;
pub(super) mod auth;
pub(super) mod backlog;
pub(super) mod backup;
pub(super) mod balancing;
pub(super) mod bridge;
pub(super) mod cluster;
pub(super) mod limits;
pub(super) mod listener;
pub(super) mod log;
pub(super) mod messages;
pub(super) mod monitoring;
pub(super) mod net;
pub(super) mod notifications;
pub(super) mod protection;
pub(super) mod proxy;
pub(super) mod recovery;
pub(super) mod routing;
pub(super) mod sharding;
pub(super) mod storage;
pub(super) mod tls;
pub(super) mod validation;
pub(super) mod websocket;
