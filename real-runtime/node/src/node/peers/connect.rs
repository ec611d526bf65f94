//! Dials the connections that the link state machine requests, and accepts connections from members
//! and admin clients.

use super::PeerConnections;
use super::connection::{PeerConnection, serve};
use crate::node::{Node, SharedNode};
use crate::peer::handshake::{Identity, member_nonce, now_s};
use crate::peer::links::{CloseReason, ConnectionId, LinkManager};
use crate::transport::{Listener, Net, Stream, connect_to_any};
use crate::util::deadline_timer::DeadlineTimer;
use broker_core::ids::NodeId;
use quorate_common::address::Address;
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::task::spawn_local;
use tokio::time::sleep;

/// Limit on inbound handshakes and admin connections combined. Further connections are closed
/// immediately.
const INBOUND_UNLINKED_MAX: usize = 64;
/// Backoff after an accept fails with an operating system error.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);

/// A node's configuration as a cluster member.
#[derive(Clone, Debug)]
pub struct MemberConfig {
    /// This node's identity.
    pub identity: Identity,
    /// The configured peer addresses of the members. They serve as the member list until the core
    /// reports its own. After that, an address here only overrides the one that the core reports
    /// for the same member. This node's own address is ignored.
    pub addresses: BTreeMap<NodeId, Address>,
    /// Number of shards in the cluster. 0 if the architecture is not sharded.
    pub shards: u16,
    /// The link to a member is closed when its send queue exceeds this many bytes.
    pub queue_bytes_max: u64,
    /// Seed for the jitter of the reconnect backoff.
    pub seed: u64,
}

impl<S: Stream> Node<S> {
    /// Starts maintaining links to the other members: dials them over `net`, accepts their
    /// connections on `listener`, and follows membership changes.
    ///
    /// This continues as long as the node's thread runs, even during shutdown, because completing
    /// clients' pending operations may need the other members.
    pub fn join<N>(shared: &SharedNode<S>, net: &N, listener: N::Listener, membership: MemberConfig)
    where
        N: Net<Stream = S> + Clone + 'static,
    {
        let MemberConfig { identity, addresses, shards, queue_bytes_max, seed } = membership;
        shared.borrow_mut().events.set_node(identity.node);
        // `peers` is replaced below. Keep the waker of any task that is already waiting in
        // `leaders_known` for this node to become ready.
        let readiness_waker = shared.borrow().peers.readiness_waker.clone();
        let links = LinkManager::new(identity, seed).with_expiring_boot_epochs(shards > 0);
        shared.borrow_mut().peers = PeerConnections {
            queue_bytes_max: usize::try_from(queue_bytes_max).unwrap_or(usize::MAX),
            readiness_waker,
            ..PeerConnections::configured(links, addresses, shards)
        };
        spawn_local(accept_peers(listener, shared.clone()));
        spawn_local(start_dials(net.clone(), shared.clone()));
    }

    /// Drives the timer of the link state machine. Ready with the next dial to spawn a task for.
    fn poll_dial(
        &mut self,
        deadline_timer: &mut DeadlineTimer,
        context: &mut Context<'_>,
    ) -> Poll<(ConnectionId, Address)> {
        self.drive_links(LinkManager::on_timer);
        if let Some(dial) = self.peers.dials.pop_front() {
            return Poll::Ready(dial);
        }
        self.peers.dial_waker.clone_from(context.waker());
        if let Some(deadline) = self.peers.links.deadline()
            && deadline_timer.poll(self.peers.clock.timer(deadline), context).is_ready()
        {
            context.waker().wake_by_ref();
        }
        Poll::Pending
    }

    /// Begins the handshake of an accepted connection. Returns `None` if the connection is closed
    /// instead.
    fn accept_peer(&mut self, stream: S, from: SocketAddr) -> Option<ConnectionId> {
        // Closing a connection over the limit is safe, because a member dials again.
        if self.peers.links.inbound_handshakes() + self.peers.released_inbound >= INBOUND_UNLINKED_MAX {
            return None;
        }
        let nonce = member_nonce().map_err(|error| self.inbound_failed(from, &error.into())).ok()?;
        let id = self.drive_links(|links, now| links.on_accepted(now, now_s(), nonce));
        self.peers.connections.insert(id, PeerConnection::accepted(stream, from));
        Some(id)
    }
}

/// Spawns a task for each dial. Never returns.
async fn start_dials<N: Net + Clone + 'static>(net: N, node: SharedNode<N::Stream>) {
    let mut deadline_timer = DeadlineTimer::new();
    loop {
        let (id, address) =
            poll_fn(|context| node.borrow_mut().poll_dial(&mut deadline_timer, context)).await;
        let (net, node) = (net.clone(), node.clone());
        spawn_local(async move {
            dial(&net, &node, id, &address).await;
            serve(node, id).await;
        });
    }
}

/// Connects to `address` and reports the result, unless the link state machine cancels the dial
/// first.
async fn dial<N: Net>(net: &N, node: &SharedNode<N::Stream>, id: ConnectionId, address: &Address) {
    let mut connecting = pin!(async {
        // The DNS lookup has its own timeout, and continues in the background if cancelled.
        let resolved = net.look_up(address).await?;
        node.borrow_mut().drive_links(|links, now| links.on_resolved(now, id));
        let stream = connect_to_any(net, address, &resolved).await?;
        Ok((stream, member_nonce()?))
    });
    let mut deadline_timer = DeadlineTimer::new();
    poll_fn(|context| {
        let Poll::Ready(connected) = connecting.as_mut().poll(context) else {
            return node.borrow_mut().poll_connection(id, &mut deadline_timer, context).map(drop);
        };
        let mut node = node.borrow_mut();
        match connected {
            Ok((stream, nonce)) => {
                node.peer_connection(id).attach(stream);
                node.drive_links(|links, _| links.on_connected(id, nonce));
            }
            Err(error) => node.drive_links(|links, now| links.on_closed(now, id, CloseReason::Failed(error))),
        }
        Poll::Ready(())
    })
    .await;
}

/// Accepts connections on the cluster port. Never returns.
async fn accept_peers<L>(mut listener: L, node: SharedNode<L::Stream>)
where
    L: Listener,
    L::Stream: Stream,
{
    loop {
        match listener.accept().await {
            Ok((stream, from)) => {
                let accepted = node.borrow_mut().accept_peer(stream, from);
                if let Some(id) = accepted {
                    spawn_local(serve(node.clone(), id));
                }
            }
            // The peer closed the connection before we accepted it.
            Err(error) if error.kind() == io::ErrorKind::ConnectionAborted => {}
            Err(error) => {
                if node.borrow_mut().on_accept_error("members", error) {
                    sleep(ACCEPT_BACKOFF).await;
                }
            }
        }
    }
}
