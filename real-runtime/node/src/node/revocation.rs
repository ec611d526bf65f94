//! Disconnects a client whose certificate is no longer accepted.

use super::Node;
use crate::transport::Stream;

impl<S: Stream> Node<S> {
    /// Returns a closure that disconnects one client: the one registered by the next call to
    /// [`Node::open`]. The disconnect reason is "not authorized". Call the closure only while
    /// that client's stream exists.
    pub(crate) fn next_client_disconnector(&self) -> impl FnOnce() + use<S> {
        let (node, conn) = (self.weak_self.clone(), self.last_conn.next());
        move || {
            let Some(node) = node.upgrade() else { return };
            let mut node = node.borrow_mut();
            node.broker.set_permissions(conn, None);
            node.schedule_turn();
        }
    }
}
