//! Offloads client socket I/O to other threads, if any are configured.

use super::Node;
use super::link::Link;
use crate::transport::{OffloadPool, Stream};

impl<S: Stream> Node<S> {
    /// Enables offloading of sockets to `threads`.
    pub fn spread_over(&mut self, threads: Box<dyn OffloadPool<S>>) {
        self.spread = Some(threads);
    }

    /// Flushes every connection with new output. Offloaded connections go first, so that all
    /// threads make their system calls in parallel.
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
