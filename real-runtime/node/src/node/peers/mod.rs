//! The I/O driver for this node's links with other members. The sans-IO state machine [`LinkManager`]
//! makes all decisions. This module owns the sockets, reports their events to the state machine,
//! and executes its actions.

mod connect;
mod connection;
mod log;
mod members;

pub use connect::MemberConfig;

use super::{Node, SharedNode};
use crate::peer::Refusal;
use crate::peer::handshake::{HandshakeError, Identity};
use crate::peer::links::{CloseReason, ConnectionId, LinkAction, LinkManager};
use crate::transport::Stream;
use crate::util::clock::Clock;
use broker_core::Input;
use broker_core::ids::{NodeId, ShardId};
use broker_core::membership::MemberState;
use broker_core::time::Instant;
use bytes::Bytes;
use connection::PeerConnection;
use log::PeerLog;
use quorate_common::address::Address;
use quorate_common::secret::Secret;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::future::poll_fn;
use std::net::SocketAddr;
use std::task::{Poll, Waker};

/// All other members, and the connections with them.
pub(super) struct PeerConnections<S> {
    links: LinkManager,
    /// The clock for `links`. It follows tokio's clock, so converting a deadline to a timer is
    /// cheaper than with the node's suspend-aware clock.
    clock: Clock,
    /// The current members, without this node.
    members: BTreeMap<NodeId, PeerInfo>,
    /// The other members in the configuration, and their addresses.
    configured: BTreeMap<NodeId, Address>,
    /// Whether this node has learned that it was removed from the cluster.
    has_left: bool,
    /// Open connections. Only a connection's own task removes its entry.
    connections: BTreeMap<ConnectionId, PeerConnection<S>>,
    /// Requested outbound connections for which no connect task has been spawned yet.
    dials: VecDeque<(ConnectionId, Address)>,
    /// Wakes the task that starts dials and runs the timer of `links`.
    dial_waker: Waker,
    /// Number of inbound connections that are still open but no longer managed by `links`, mostly
    /// admin connections.
    released_inbound: usize,
    queue_bytes_max: usize,
    /// Connections to flush at the end of the current turn.
    to_flush: Vec<ConnectionId>,
    /// Wakers of the tasks whose reads are paused by storage backpressure.
    stalled: Vec<Waker>,
    log: PeerLog,
    /// The shards whose leader this node has not learned yet. `None` before this node joins its
    /// cluster.
    leaderless: Option<BTreeSet<ShardId>>,
    /// Members that this node must link with at least once before it is ready. Initially all other
    /// members if the cluster has no shards, otherwise empty.
    never_linked: BTreeSet<NodeId>,
    readiness_waker: Waker,
}

/// The address of another cluster member, and when its link was last lost.
struct PeerInfo {
    address: Address,
    /// When the link was last lost. `None` if that has never happened.
    lost_at: Option<Instant>,
}

impl<S> Default for PeerConnections<S> {
    /// The state of a node that has not joined a cluster.
    fn default() -> Self {
        let placeholder =
            Identity { cluster: String::new(), node: NodeId(0), boot_epoch: 0, secret: Secret::none() };
        PeerConnections {
            links: LinkManager::new(placeholder, 0),
            clock: Clock::start(),
            members: BTreeMap::new(),
            configured: BTreeMap::new(),
            has_left: false,
            connections: BTreeMap::new(),
            dials: VecDeque::new(),
            dial_waker: Waker::noop().clone(),
            released_inbound: 0,
            queue_bytes_max: 0,
            to_flush: Vec::new(),
            stalled: Vec::new(),
            log: PeerLog::default(),
            leaderless: None,
            never_linked: BTreeSet::new(),
            readiness_waker: Waker::noop().clone(),
        }
    }
}

impl<S> PeerConnections<S> {
    /// Resumes reading after storage backpressure has ended.
    pub(super) fn resume(&mut self) {
        self.stalled.drain(..).for_each(Waker::wake);
    }

    /// Whether this node knows every shard's leader or, without shards, has linked with every
    /// member.
    fn is_ready(&self) -> bool {
        self.leaderless.as_ref().is_some_and(BTreeSet::is_empty) && self.never_linked.is_empty()
    }

    /// Records that this node knows the leader of `shard`.
    pub(super) fn leader_known(&mut self, shard: ShardId) {
        if let Some(leaderless) = &mut self.leaderless
            && leaderless.remove(&shard)
            && leaderless.is_empty()
        {
            self.readiness_waker.wake_by_ref();
        }
    }

    /// Applies `operation` to a connection, and reports its failure to the state machine.
    fn operate(
        &mut self,
        id: ConnectionId,
        operation: impl FnOnce(&mut PeerConnection<S>) -> Result<(), CloseReason>,
    ) {
        if let Some(Err(why)) = self.connections.get_mut(&id).map(operation) {
            self.links.on_closed(self.clock.now(), id, why);
        }
    }
}

impl<S: Stream> Node<S> {
    /// Completes once this member has learned a leader for every shard. If there are no shards,
    /// completes once this member has been linked with every other member. Never completes if the
    /// node stops first.
    pub async fn leaders_known(shared: &SharedNode<S>) {
        poll_fn(|context| {
            let node = &mut *shared.borrow_mut();
            if node.peers.is_ready() && !node.stopping {
                return Poll::Ready(());
            }
            node.peers.readiness_waker.clone_from(context.waker());
            Poll::Pending
        })
        .await;
    }

    /// Queues a frame, to be sent at the end of the turn. The frame is lost if the member is not
    /// connected.
    pub(super) fn send_peer(&mut self, peer: NodeId, frame: Bytes) {
        let peers = &mut self.peers;
        // During a membership change, the core can briefly send to a member that `LinkManager` has no
        // link with.
        let Some(id) = peers.links.send_connection(peer) else { return };
        if !peers.to_flush.contains(&id) {
            peers.to_flush.push(id);
        }
        let queue_bytes_max = peers.queue_bytes_max;
        peers.operate(id, |connection| connection.push_frame(frame, queue_bytes_max));
        self.run_link_actions();
    }

    /// Writes the frames that this turn has queued for each member.
    pub(super) fn flush_peers(&mut self) {
        let mut to_flush = std::mem::take(&mut self.peers.to_flush);
        for id in to_flush.drain(..) {
            self.peers.operate(id, PeerConnection::flush);
        }
        self.peers.to_flush = to_flush;
        self.run_link_actions();
    }

    /// Reports an event to the link state machine and executes the resulting actions.
    fn drive_links<T>(&mut self, event: impl FnOnce(&mut LinkManager, Instant) -> T) -> T {
        let result = event(&mut self.peers.links, self.peers.clock.now());
        self.run_link_actions();
        result
    }

    fn run_link_actions(&mut self) {
        while let Some(action) = self.peers.links.poll_action() {
            if !matches!(action, LinkAction::Frame { .. } | LinkAction::KeepAlive { .. }) {
                // The time of the next dial may have changed.
                self.peers.dial_waker.wake_by_ref();
            }
            self.run_link_action(action);
        }
    }

    fn run_link_action(&mut self, action: LinkAction) {
        let peers = &mut self.peers;
        match action {
            LinkAction::Dial { id, peer } => {
                let member = peers.members.get(&peer).expect("only current members are dialled");
                peers.dials.push_back((id, member.address.clone()));
                peers.connections.insert(id, PeerConnection::dialled());
            }
            LinkAction::Send { id, message } => {
                peers.operate(id, |connection| connection.send(message.into()));
            }
            LinkAction::KeepAlive { id } => peers.operate(id, PeerConnection::send_keep_alive),
            LinkAction::Resume { id } => {
                peers.connections.get(&id).into_iter().for_each(PeerConnection::wake);
            }
            LinkAction::Release { id, how } => {
                if let Some(connection) = peers.connections.get_mut(&id) {
                    connection.release(how);
                }
            }
            LinkAction::Up { peer } => {
                if peers.never_linked.remove(&peer) && peers.never_linked.is_empty() {
                    peers.readiness_waker.wake_by_ref();
                }
                peers.log.up(self.clock.now(), peer);
                self.handle(Input::PeerUp { peer });
            }
            LinkAction::Frame { peer, frame } => self.handle(Input::PeerFrame { peer, frame }),
            LinkAction::Down { peer, why } => {
                let now = self.clock.now();
                peers.log.down(now, peer, &why);
                if let Some(member) = peers.members.get_mut(&peer) {
                    member.lost_at = Some(now);
                }
                self.handle(Input::PeerDown { peer });
            }
            LinkAction::DialFailed { peer, error } => self.dial_failed(peer, &error),
            LinkAction::AcceptFailed { id, error } => {
                if let Some(from) = peers.connections.get(&id).and_then(PeerConnection::accepted_from) {
                    self.inbound_failed(from, &error);
                }
            }
        }
    }

    fn dial_failed(&mut self, peer: NodeId, error: &HandshakeError) {
        let (now, peers) = (self.clock.now(), &mut self.peers);
        let Some(PeerInfo { address, .. }) = peers.members.get(&peer) else { return };
        let member = self.broker.metadata().and_then(|metadata| metadata.members().get(&peer));
        let is_leaving = member.is_some_and(|member| member.standing == MemberState::Leaving);
        match error {
            HandshakeError::RefusedByThem(Some(Refusal::OtherNode)) if is_leaving => {
                peers.log.replaced(now, peer, address);
            }
            _ => peers.log.dial_failed(now, peers.links.own(), peer, address, error),
        }
    }

    fn inbound_failed(&mut self, from: SocketAddr, error: &HandshakeError) {
        let claimed = match error {
            // If the dialler claims the ID of a current member, the log line is rate-limited per
            // member. All other refusals share one limit.
            HandshakeError::Refused { who, .. } => who.filter(|node| self.peers.members.contains_key(node)),
            _ => None,
        };
        self.peers.log.inbound_failed(self.clock.now(), claimed, from, error);
    }
}

#[cfg(test)]
mod tests;
