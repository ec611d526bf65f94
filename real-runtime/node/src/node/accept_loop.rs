//! The accept loop of a client listener.

use crate::node::{Node, SharedNode};
use crate::transport::{Listener, Stream};
use quorate_common::config::LoginPolicy;
use std::io;
use std::time::Duration;

/// Delay before retrying after `accept` fails, usually because the process is out of file
/// descriptors.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);

/// Accepts connections from `listener` and hands them to `node`. Never returns.
///
/// `login` overrides the policy of the node's authenticator.
pub(super) async fn accept_clients<L>(
    mut listener: L,
    node: SharedNode<L::Stream>,
    login: Option<LoginPolicy>,
) where
    L: Listener,
    L::Stream: Stream,
{
    // Wait for the bridges to subscribe. A standalone node could otherwise acknowledge messages that a new
    // bridge does not queue.
    if node.borrow().metadata().is_none() {
        Node::await_bridge_subscriptions(&node).await;
    }
    // The presence events report 0 for a listener without a port.
    let port = listener.local_addr().map_or(0, |address| address.port());
    loop {
        match listener.accept().await {
            Ok((stream, peer)) => {
                let (stream, user) = L::take_user(stream);
                listener.on_revocation(&stream, node.borrow().next_client_disconnector());
                if Node::open(&node, stream, peer, user.as_deref()) {
                    let mut node = node.borrow_mut();
                    node.set_port_of_last_client(port);
                    if let Some(login) = login {
                        node.set_policy_of_last_client(login);
                    }
                }
            }
            // The peer closed the connection before this node accepted it.
            Err(error) if error.kind() == io::ErrorKind::ConnectionAborted => {}
            Err(error) => {
                node.borrow_mut().record_failed_handshake(&error);
                if node.borrow_mut().on_accept_error("clients", error) {
                    tokio::time::sleep(ACCEPT_BACKOFF).await;
                }
            }
        }
    }
}
