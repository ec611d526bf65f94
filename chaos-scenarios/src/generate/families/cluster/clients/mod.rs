//! Scenarios of sessions, subscriptions and wills in a cluster.

pub(super) mod clean_session_burst;
pub(super) mod delegated_ack;
pub(super) mod gateways;
pub(super) mod identifiers;
pub(super) mod partial_fanout;
pub(super) mod presence;
pub(super) mod queued;
pub(super) mod resumed;
pub(super) mod retained;
pub(super) mod shared;
pub(super) mod sleeping_devices;
pub(super) mod subscribing;
pub(super) mod takeover;
pub(super) mod wills;
