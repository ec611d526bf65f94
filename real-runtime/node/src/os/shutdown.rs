//! The interface through which a process or a simulation requests a shutdown.

use std::task::{Context, Poll};

/// A source of shutdown requests. The first starts a graceful shutdown, the second stops the node
/// immediately.
pub trait ShutdownSignal {
    /// Polls for the next shutdown request and returns its name, such as `SIGTERM`.
    fn poll_next(&mut self, context: &mut Context<'_>) -> Poll<&'static str>;
}
