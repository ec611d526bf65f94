//! Offloads client socket I/O to other threads, if any are configured.

use super::Node;
use super::client::ClientConnection;
use crate::transport::{OffloadPool, Stream};

impl<S: Stream> Node<S> {
    /// Enables offloading of sockets to `threads`.
    pub(crate) fn set_offload_pool(&mut self, threads: Box<dyn OffloadPool<S>>) {
        self.offload_pool = Some(threads);
    }

    /// Flushes every connection with new output. Offloaded connections go first, so that all
    /// threads make their system calls in parallel.
    pub(super) fn flush_clients(&mut self) {
        let mut to_flush = std::mem::take(&mut self.to_flush);
        to_flush.retain(|client| {
            let is_offloaded =
                self.offload_pool.as_deref().is_some_and(|threads| client.is_served_by(threads));
            if is_offloaded {
                self.flush_client(client);
            }
            !is_offloaded
        });
        if let Some(threads) = &self.offload_pool {
            threads.wake();
        }
        to_flush.drain(..).for_each(|client| self.flush_client(&client));
        self.to_flush = to_flush;
    }

    fn flush_client(&mut self, client: &ClientConnection<S>) {
        let sent = client.flush(&mut self.offload_pool);
        if sent > 0 {
            self.on_sent(client.conn(), sent);
        }
    }
}
