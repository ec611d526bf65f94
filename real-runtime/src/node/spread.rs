//! Shares the work on clients' sockets with other threads, if there are any.

use super::Node;
use super::link::Link;
use crate::net::Stream;
use broker_core::time::Instant;

/// Threads that can serve the sockets of a busy node.
pub trait Spread<S> {
    /// Called in each turn: decides how many connections move next.
    fn look(&mut self, now: Instant);
    /// Called for a connection that was just read or written. If it is to move, puts something into
    /// the place of `stream` that reads and writes as that did, and returns true.
    fn take(&mut self, stream: &mut S) -> bool;
    /// Whether one of these threads has the socket of `stream`.
    fn serves(&self, stream: &S) -> bool {
        let _ = stream;
        false
    }
    /// Called when a turn has written to all sockets that these threads serve, and before it writes to others.
    fn wake(&self) {}
}

impl<S: Stream> Node<S> {
    /// Lets these threads help with the sockets.
    pub fn spread_over(&mut self, threads: Box<dyn Spread<S>>) {
        self.spread = Some(threads);
    }

    /// Writes to each touched connection. Those of other threads come first, so that all threads make
    /// their system calls at the same time.
    pub(super) fn flush_clients(&mut self) {
        let mut touched = std::mem::take(&mut self.touched);
        touched.retain(|link| {
            let is_away = self.spread.as_deref().is_some_and(|threads| link.is_served_by(threads));
            if is_away {
                self.flush_client(link);
            }
            !is_away
        });
        if let Some(threads) = &self.spread {
            threads.wake();
        }
        touched.drain(..).for_each(|link| self.flush_client(&link));
        self.touched = touched;
    }

    fn flush_client(&mut self, link: &Link<S>) {
        let sent = link.flush(&mut self.spread);
        if sent > 0 {
            self.sent(link.conn(), sent);
        }
    }
}
