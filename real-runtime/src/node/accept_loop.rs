//! The accept loop of a client listener.

use crate::node::{Node, SharedNode};
use crate::transport::{Listener, Stream};
use std::io;
use std::time::Duration;

/// Delay before retrying after `accept` fails, usually because the process is out of file
/// descriptors.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);

/// Accepts connections from `listener` and hands them to `node`. Never returns.
pub async fn accept<L>(mut listener: L, node: SharedNode<L::Stream>)
where
    L: Listener,
    L::Stream: Stream,
{
    loop {
        match listener.accept().await {
            Ok((stream, peer)) => {
                let user = L::user_of(&stream).map(str::to_owned);
                listener.on_revocation(&stream, node.borrow().next_client_disconnector());
                Node::open_as(&node, stream, peer, user.as_deref());
            }
            // The peer closed the connection before this node accepted it.
            Err(error) if error.kind() == io::ErrorKind::ConnectionAborted => {}
            Err(error) => {
                if node.borrow_mut().on_accept_error("clients", error) {
                    tokio::time::sleep(ACCEPT_BACKOFF).await;
                }
            }
        }
    }
}
