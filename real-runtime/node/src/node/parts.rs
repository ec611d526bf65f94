//! The components and limits with which a node is created.

use super::auth::Authenticator;
use crate::storage::Storage;
use crate::util::clock::Clock;
use broker_core::Broker;
use std::time::Duration;

/// The components from which a node is built.
pub struct NodeParts {
    /// The sans-IO broker core.
    pub broker: Box<dyn Broker>,
    /// The storage backend.
    pub storage: Box<dyn Storage>,
    /// Authenticates connecting clients.
    pub authenticator: Authenticator,
    /// The clock that supplied the core's start time.
    pub clock: Clock,
    /// Limits of the event loop.
    pub bounds: EventLoopLimits,
}

/// Limits of the event loop. The broker's own limits are configured in the core.
#[derive(Clone, Copy, Debug)]
pub struct EventLoopLimits {
    /// Maximum number of client connections that the core accepts.
    pub connections_max: u32,
    /// Backpressure threshold: a connection is not read while its outbox holds more bytes than
    /// this.
    pub outbox_bytes_max: u32,
    /// Maximum time to flush and drain a connection that is being closed.
    pub close_timeout: Duration,
}
