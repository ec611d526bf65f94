//! Gives connections to other threads, if there are any.

use super::Node;
use crate::net::Stream;
use broker_core::time::Instant;

/// Threads that can serve the sockets of a busy node.
pub trait Spread<S> {
    /// Called in each turn: decides how many connections move next.
    fn look(&mut self, now: Instant);
    /// Called for a connection that was just read or written. If it is to move, puts something into
    /// the place of `stream` that reads and writes as that did, and returns true.
    fn take(&mut self, stream: &mut S) -> bool;
}

impl<S: Stream> Node<S> {
    /// Lets these threads help with the sockets.
    pub fn spread_over(&mut self, threads: Box<dyn Spread<S>>) {
        self.spread = Some(threads);
    }
}
