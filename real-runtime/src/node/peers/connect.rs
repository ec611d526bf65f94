//! Makes the connections that the state machine asks for, and accepts those of members and
//! operators.

use super::Peers;
use super::connection::{Connection, serve};
use crate::address::Address;
use crate::alarm::Alarm;
use crate::net::{Listener, Net, Stream, connect_to_any};
use crate::node::{Node, SharedNode};
use crate::peers::handshake::{Identity, member_nonce, now_s};
use crate::peers::links::{ConnectionId, Ending, Links};
use broker_core::ids::NodeId;
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::task::spawn_local;
use tokio::time::sleep;

/// How many connections may be in their handshake or belong to operators, together. Any further
/// connection is closed at once.
const GREETINGS_MAX: usize = 64;
/// How long to pause when the system cannot provide another connection.
const ACCEPT_AGAIN: Duration = Duration::from_millis(100);

/// What a node is told about the cluster that it is a member of.
#[derive(Clone, Debug)]
pub struct Membership {
    /// Who this node is.
    pub identity: Identity,
    /// Where the members listen for each other, according to the configuration. Until the core
    /// knows who the members are, they are the ones listed here. After that, an address listed here
    /// only replaces the one that the core names for the same member. This node's own address is
    /// not used.
    pub addresses: BTreeMap<NodeId, SocketAddr>,
    /// How many shards the cluster has. 0 if each member holds everything itself.
    pub shards: u16,
    /// When more than this many bytes wait to be sent to one member, the link with it is closed.
    pub queue_bytes_max: u64,
    /// The seed for the random part of the waits between attempts to connect.
    pub seed: u64,
}

impl<S: Stream> Node<S> {
    /// Has members dialled at these addresses, which may be names. Each replaces the one in
    /// [`Membership::addresses`]. To be called before [`Node::join`].
    pub fn reach_members_at(&mut self, addresses: BTreeMap<NodeId, Address>) {
        self.peers.configured = addresses;
    }

    /// Connects this node with the other members from now on. It dials them over `net` and accepts
    /// their connections through `listener`. It follows changes of the membership.
    ///
    /// This goes on for as long as the node's thread runs, even while the node stops, because
    /// keeping what was promised to clients may need the other members.
    pub fn join<N>(shared: &SharedNode<S>, net: &N, listener: N::Listener, membership: Membership)
    where
        N: Net<Stream = S> + Clone + 'static,
    {
        let Membership { identity, addresses, shards, queue_bytes_max, seed } = membership;
        // A task may already wait for the leaders.
        let waits_for_leaders = shared.borrow().peers.waits_for_leaders.clone();
        let mut addresses: BTreeMap<NodeId, Address> =
            addresses.into_iter().map(|(node, address)| (node, address.into())).collect();
        addresses.append(&mut shared.borrow_mut().peers.configured);
        shared.borrow_mut().peers = Peers {
            queue_bytes_max: usize::try_from(queue_bytes_max).unwrap_or(usize::MAX),
            waits_for_leaders,
            ..Peers::configured(Links::new(identity, seed), addresses, shards)
        };
        spawn_local(let_in(listener, shared.clone()));
        spawn_local(start_dials(net.clone(), shared.clone()));
    }

    /// Runs the timer of the state machine. Ready with the next dial that needs a task.
    fn poll_dial(&mut self, alarm: &mut Alarm, context: &mut Context<'_>) -> Poll<(ConnectionId, Address)> {
        self.drive_links(Links::on_timer);
        if let Some(dial) = self.peers.dials.pop_front() {
            return Poll::Ready(dial);
        }
        self.peers.dialler.clone_from(context.waker());
        if let Some(deadline) = self.peers.links.deadline()
            && alarm.poll(self.peers.clock.timer(deadline), context).is_ready()
        {
            context.waker().wake_by_ref();
        }
        Poll::Pending
    }

    /// Begins the handshake of an accepted connection. Returns `None` if the connection is closed
    /// instead.
    fn accept_peer(&mut self, stream: S, from: SocketAddr) -> Option<ConnectionId> {
        // Only members have business here, and they dial again.
        if self.peers.links.inbound_handshakes() + self.peers.released_inbound >= GREETINGS_MAX {
            return None;
        }
        let nonce = member_nonce().map_err(|error| self.turned_away(from, &error.into())).ok()?;
        let id = self.drive_links(|links, now| links.on_accepted(now, now_s(), nonce));
        self.peers.connections.insert(id, Connection::accepted(stream, from));
        Some(id)
    }
}

/// Starts a task for each dial, forever.
async fn start_dials<N: Net + Clone + 'static>(net: N, node: SharedNode<N::Stream>) {
    let mut alarm = Alarm::new();
    loop {
        let (id, address) = poll_fn(|context| node.borrow_mut().poll_dial(&mut alarm, context)).await;
        let (net, node) = (net.clone(), node.clone());
        spawn_local(async move {
            dial(&net, &node, id, &address).await;
            serve(node, id).await;
        });
    }
}

/// Connects to `address` and reports the result, unless the state machine gives up first.
async fn dial<N: Net>(net: &N, node: &SharedNode<N::Stream>, id: ConnectionId, address: &Address) {
    let mut connecting = pin!(async {
        // A lookup has a time limit of its own, and goes on in the background when it is given up.
        let numbers = net.look_up(address).await?;
        node.borrow_mut().drive_links(|links, now| links.on_resolved(now, id));
        let stream = connect_to_any(net, address, &numbers).await?;
        Ok((stream, member_nonce()?))
    });
    let mut alarm = Alarm::new();
    poll_fn(|context| {
        let Poll::Ready(connected) = connecting.as_mut().poll(context) else {
            return node.borrow_mut().poll_connection(id, &mut alarm, context).map(drop);
        };
        let mut node = node.borrow_mut();
        match connected {
            Ok((stream, nonce)) => {
                node.peer_connection(id).attach(stream);
                node.drive_links(|links, _| links.on_connected(id, nonce));
            }
            Err(error) => node.drive_links(|links, now| links.on_closed(now, id, Ending::Failed(error))),
        }
        Poll::Ready(())
    })
    .await;
}

/// Accepts connections, forever.
async fn let_in<L>(mut listener: L, node: SharedNode<L::Stream>)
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
                if node.borrow_mut().not_accepted("members", error) {
                    sleep(ACCEPT_AGAIN).await;
                }
            }
        }
    }
}
