//! The links of one node with the other members, as a sans-IO state machine. It decides when to
//! dial, runs the handshakes, pairs connections into links and times them out. It knows no sockets,
//! addresses or clocks.
//!
//! ```text
//!            one connection is established        the other one is: Up
//!   down ───────────────────────────────► unpaired ────────────────────► up
//!    ▲                                       │ it ends or times out      │
//!    └───────────────────────────────────────┴───────────────────────────┘
//!                                   either ends: both are closed, Down
//! ```
//!
//! Safety: frames are delivered only between `ActiveLink` and `Down`, a connection belongs to at most one
//! such period, and both connections of a link lead to the same boot epoch of the member.
//!
//! Liveness: a connection that is not part of a link times out unless its dialler keeps sending on
//! it, and every dial that ends is followed by another one after a backoff.

mod api;
mod backoff;
mod established;
mod member;
#[cfg(test)]
mod tests;

#[cfg(test)]
pub(crate) use api::KEEP_ALIVE_TIMEOUT;
pub(crate) use api::{CloseMode, CloseReason, ConnectionId, LinkAction, ReadInterest};

use super::handshake::{
    HANDSHAKE_TIMEOUT, HandshakeError, HandshakeExchange, HandshakeOutcome, HandshakeStep, INVITED, Identity,
    Nonce, OPERATOR,
};
use backoff::Backoff;
use broker_core::ids::NodeId;
use broker_core::internal::base::rng::Rng;
use broker_core::time::{Duration, Instant};
use bytes::Bytes;
use established::EstablishedLink;
use member::{ActiveLink, MemberLink, OutboundState};
use std::collections::{BTreeMap, VecDeque};
use std::io;

/// How long the link with a removed member stays open, so that the member can learn of its removal.
/// Shorter than the keep-alive timeout.
const REMOVAL_GRACE_PERIOD: Duration = Duration::from_secs(2);

/// The links of one node.
///
/// After every call that takes `&mut self`, the driver carries out [`LinkManager::poll_action`] until it
/// returns `None`. It calls [`LinkManager::on_timer`] at [`LinkManager::deadline`], and
/// [`LinkManager::on_connection_timer`] at each [`LinkManager::connection_deadline`]. Events of a connection
/// that was released are ignored.
#[derive(Debug)]
pub(crate) struct LinkManager {
    identity: Identity,
    rng: Rng,
    members: BTreeMap<NodeId, MemberLink>,
    connections: BTreeMap<ConnectionId, ConnectionState>,
    last_id: ConnectionId,
    actions: VecDeque<LinkAction>,
    /// See [`LinkManager::with_expiring_boot_epochs`].
    expires_boot_epochs: bool,
}

#[derive(Debug)]
enum ConnectionState {
    /// The address is being resolved. No deadline is needed, since the resolver has its own
    /// timeout.
    Resolving(DialAttempt),
    Connecting {
        dial: DialAttempt,
        deadline: Instant,
    },
    /// The handshake is in progress. `dial` is `None` for an inbound connection.
    Handshaking {
        dial: Option<DialAttempt>,
        exchange: HandshakeExchange,
        deadline: Instant,
    },
    Established(EstablishedLink),
}

/// An attempt to reach a member.
#[derive(Clone, Copy, Debug)]
struct DialAttempt {
    peer: NodeId,
    begun: Instant,
}

impl LinkManager {
    /// Creates the state of a node without other members. `seed` determines the backoff jitter.
    pub(crate) fn new(identity: Identity, seed: u64) -> Self {
        LinkManager {
            identity,
            rng: Rng::from_seed(seed),
            members: BTreeMap::new(),
            connections: BTreeMap::new(),
            last_id: ConnectionId::default(),
            actions: VecDeque::new(),
            expires_boot_epochs: false,
        }
    }

    /// Whether a lower boot epoch is admitted after a member has been gone for a while, because the core
    /// checks the member's data itself. Only the core's refusal is durable, and only the core can tell the
    /// original data directory from a copy that was restarted more often.
    pub(crate) fn with_expiring_boot_epochs(self, expires_boot_epochs: bool) -> Self {
        LinkManager { expires_boot_epochs, ..self }
    }

    /// This node's ID.
    pub(crate) fn own(&self) -> NodeId {
        self.identity.node
    }

    /// The connection on which to send frames to `peer`. `None` while the link is down.
    pub(crate) fn send_connection(&self, peer: NodeId) -> Option<ConnectionId> {
        Some(self.members.get(&peer)?.up?.send_connection)
    }

    /// The number of accepted connections that are still in their handshake.
    pub(crate) fn inbound_handshakes(&self) -> usize {
        let is_counted = |connection: &&ConnectionState| {
            matches!(connection, ConnectionState::Handshaking { dial: None, .. })
        };
        self.connections.values().filter(is_counted).count()
    }

    /// The next action for the driver.
    pub(crate) fn poll_action(&mut self) -> Option<LinkAction> {
        self.actions.pop_front()
    }

    /// Starts dialling `peer` and accepting its connections. Cancels a pending removal.
    pub(crate) fn add_member(&mut self, peer: NodeId) {
        let member =
            self.members.entry(peer).or_insert_with(|| MemberLink::new(self.rng.fork(&peer.to_string())));
        member.forget_at = None;
    }

    /// Stops dialling `peer` and accepting its connections. Its link stays open for
    /// `REMOVAL_GRACE_PERIOD`.
    pub(crate) fn remove_member(&mut self, now: Instant, peer: NodeId) {
        self.cancel_dial(now, peer);
        if let Some(member) = self.members.get_mut(&peer) {
            member.forget_at.get_or_insert(now + REMOVAL_GRACE_PERIOD);
        }
    }

    /// Closes all connections with `peer` and dials it at once, because its address has changed.
    pub(crate) fn on_address_changed(&mut self, now: Instant, peer: NodeId) {
        self.cancel_dial(now, peer);
        self.disconnect(now, peer, CloseReason::AddressChanged);
        if let Some(member) = self.members.get_mut(&peer) {
            member.backoff = Backoff::default();
            member.outbound = OutboundState::Waiting { until: now };
        }
    }

    /// When [`LinkManager::on_timer`] is due.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        self.members.values().filter_map(MemberLink::deadline).min()
    }

    /// Dials the members whose backoff has elapsed, and drops removed members after their grace
    /// period.
    pub(crate) fn on_timer(&mut self, now: Instant) {
        let due = self.members.iter().filter(|(_, member)| member.deadline().is_some_and(|at| at <= now));
        let due: Vec<(NodeId, bool)> = due.map(|(peer, member)| (*peer, member.is_removed())).collect();
        for (peer, is_removed) in due {
            if is_removed {
                self.disconnect(now, peer, CloseReason::Left);
                self.members.remove(&peer);
            } else {
                let id = self.insert(ConnectionState::Resolving(DialAttempt { peer, begun: now }));
                if self.expires_boot_epochs {
                    self.member(peer).expire_boot_epoch(now);
                }
                self.member(peer).begin_dial(now, id);
                self.actions.push_back(LinkAction::Dial { id, peer });
            }
        }
    }

    /// Reports that the DNS lookup for outbound connection `id` has finished. Starts the timeout
    /// for connecting and the handshake.
    pub(crate) fn on_resolved(&mut self, now: Instant, id: ConnectionId) {
        if let Some(connection) = self.connections.get_mut(&id)
            && let ConnectionState::Resolving(dial) = *connection
        {
            *connection = ConnectionState::Connecting { dial, deadline: now + HANDSHAKE_TIMEOUT };
        }
    }

    /// Reports that outbound connection `id` is connected. `nonce` must be fresh and random.
    pub(crate) fn on_connected(&mut self, id: ConnectionId, nonce: Nonce) {
        if let Some(connection) = self.connections.get_mut(&id)
            && let ConnectionState::Connecting { dial, deadline } = *connection
        {
            let (exchange, message) = HandshakeExchange::dial(&self.identity, dial.peer, nonce);
            *connection = ConnectionState::Handshaking { dial: Some(dial), exchange, deadline };
            self.actions.push_back(LinkAction::Send { id, message });
        }
    }

    /// Reports an accepted connection. `nonce` must be fresh and random. `wall_s` is the current
    /// Unix time in seconds.
    pub(crate) fn on_accepted(&mut self, now: Instant, wall_s: u64, nonce: Nonce) -> ConnectionId {
        let exchange = HandshakeExchange::accept(nonce, wall_s);
        self.insert(ConnectionState::Handshaking { dial: None, exchange, deadline: now + HANDSHAKE_TIMEOUT })
    }

    /// How to read from a connection.
    pub(crate) fn interest(&self, id: ConnectionId) -> ReadInterest {
        match self.connections.get(&id) {
            Some(ConnectionState::Handshaking { exchange, .. }) => {
                ReadInterest::Handshake(exchange.bytes_wanted())
            }
            Some(ConnectionState::Established(established)) => established.interest(),
            Some(ConnectionState::Resolving(_) | ConnectionState::Connecting { .. }) | None => {
                ReadInterest::Paused
            }
        }
    }

    /// Reports bytes received on connection `id`. The caller must not read more than
    /// [`LinkManager::interest`] allows.
    pub(crate) fn on_bytes(&mut self, now: Instant, id: ConnectionId, mut bytes: Bytes) {
        match self.connections.get_mut(&id) {
            Some(ConnectionState::Handshaking { dial, exchange, .. }) => {
                let min_boot_epoch = |peer| current(&self.members, peer).map(|member| member.boot_epoch);
                let (dial, step) = (*dial, exchange.receive(&mut bytes, &self.identity, min_boot_epoch));
                assert!(bytes.is_empty(), "the driver has read more than the handshake wanted");
                self.on_step(now, id, dial, step);
            }
            Some(ConnectionState::Established(established)) => {
                let peer = established.peer;
                let deliver = |frame| self.actions.push_back(LinkAction::Frame { peer, frame });
                if let Err(why) = established.receive(now, bytes, deliver) {
                    self.disconnect(now, peer, why);
                }
            }
            Some(ConnectionState::Resolving(_) | ConnectionState::Connecting { .. }) | None => {}
        }
    }

    /// Reports that backpressure has deferred a read. Restarts the keep-alive timeout, so that the
    /// pause is not blamed on the peer.
    pub(crate) fn on_read_deferred(&mut self, now: Instant, id: ConnectionId) {
        if let Some(ConnectionState::Established(established)) = self.connections.get_mut(&id) {
            established.restart_keep_alive_timer(now);
        }
    }

    /// A connection has ended, or could not be made.
    pub(crate) fn on_closed(&mut self, now: Instant, id: ConnectionId, why: CloseReason) {
        match self.connections.get(&id) {
            Some(ConnectionState::Established(established)) => self.disconnect(now, established.peer, why),
            Some(ConnectionState::Resolving(dial) | ConnectionState::Connecting { dial, .. }) => {
                self.fail(now, id, Some(*dial), why.into(), CloseMode::Abort);
            }
            Some(ConnectionState::Handshaking { dial, .. }) => {
                self.fail(now, id, *dial, why.into(), CloseMode::Abort);
            }
            None => {}
        }
    }

    /// When [`LinkManager::on_connection_timer`] is due.
    pub(crate) fn connection_deadline(&self, id: ConnectionId) -> Option<Instant> {
        match self.connections.get(&id)? {
            ConnectionState::Resolving(_) => None,
            ConnectionState::Connecting { deadline, .. } | ConnectionState::Handshaking { deadline, .. } => {
                Some(*deadline)
            }
            ConnectionState::Established(established) => Some(established.deadline()),
        }
    }

    /// Handles the deadline of a connection, if it has passed. The driver must read first, so that
    /// a process that was suspended does not time out a peer whose bytes are still unread.
    pub(crate) fn on_connection_timer(&mut self, now: Instant, id: ConnectionId) {
        if self.connection_deadline(id).is_none_or(|deadline| now < deadline) {
            return;
        }
        let Some(ConnectionState::Established(established)) = self.connections.get_mut(&id) else {
            return self.on_closed(now, id, CloseReason::Failed(io::ErrorKind::TimedOut.into()));
        };
        let peer = established.peer;
        match established.on_timer(now) {
            Ok(()) => self.actions.push_back(LinkAction::KeepAlive { id }),
            Err(why) => {
                if matches!(why, CloseReason::Unpaired) {
                    self.actions
                        .push_back(LinkAction::DialFailed { peer, error: CloseReason::Unpaired.into() });
                }
                self.disconnect(now, peer, why);
            }
        }
    }

    fn on_step(&mut self, now: Instant, id: ConnectionId, dial: Option<DialAttempt>, step: HandshakeStep) {
        let send = |message| LinkAction::Send { id, message };
        match step {
            HandshakeStep::Incomplete => {}
            HandshakeStep::Reply(message) => self.actions.push_back(send(message)),
            HandshakeStep::Done { outcome, reply } => {
                self.actions.extend(reply.map(send));
                self.on_authenticated(now, id, dial, outcome);
            }
            HandshakeStep::Failed { error, reply } => {
                let how = if reply.is_some() { CloseMode::Flush } else { CloseMode::Abort };
                self.actions.extend(reply.map(send));
                self.fail(now, id, dial, error, how);
            }
        }
    }

    fn on_authenticated(
        &mut self,
        now: Instant,
        id: ConnectionId,
        dial: Option<DialAttempt>,
        outcome: HandshakeOutcome,
    ) {
        let (peer, boot_epoch) = (outcome.peer.node, outcome.peer.boot_epoch);
        let member = current(&self.members, peer);
        if dial.is_none() && (peer == OPERATOR || (peer == INVITED && member.is_none())) {
            return self.release(id, CloseMode::Operator(peer));
        }
        // Detect a stale inbound connection. A member opens one connection at a time, so if a newer
        // connection from it has already been established, the member has abandoned `id`.
        let is_superseded = |member: &MemberLink| dial.is_none() && id < member.inbound_latest;
        let Some(member) = member.filter(|member| boot_epoch >= member.boot_epoch && !is_superseded(member))
        else {
            return self.abandon(now, id, dial, CloseMode::Abort);
        };
        if boot_epoch > member.boot_epoch {
            self.disconnect(now, peer, CloseReason::Restarted);
            let member = self.member(peer);
            member.boot_epoch = boot_epoch;
            member.backoff.may_skip = true;
        } else if dial.is_none() && member.inbound.is_some() {
            self.disconnect(now, peer, CloseReason::Replaced);
        }
        let own = self.identity.node;
        let member = self.member(peer);
        let established = if let Some(dial) = dial {
            member.outbound = OutboundState::Established(id);
            EstablishedLink::outbound(now, own, outcome, dial.begun)
        } else {
            (member.inbound, member.inbound_latest) = (Some(id), id);
            EstablishedLink::inbound(now, own, outcome)
        };
        self.connections.insert(id, ConnectionState::Established(established));
        self.pair(now, peer);
    }

    /// Brings the link up if both connections are established.
    fn pair(&mut self, now: Instant, peer: NodeId) {
        let member = self.member(peer);
        let (OutboundState::Established(outbound), Some(inbound)) = (member.outbound, member.inbound) else {
            return;
        };
        self.actions.push_back(LinkAction::Up { peer });
        let mut is_duplex = self.identity.node > peer;
        for id in [outbound, inbound] {
            let Some(ConnectionState::Established(established)) = self.connections.get_mut(&id) else {
                unreachable!("a member's connection is released only with its link");
            };
            is_duplex &= established.is_duplex;
            if established.interest() == ReadInterest::Paused {
                self.actions.push_back(LinkAction::Resume { id });
            }
            self.actions
                .extend(established.pair(now).into_iter().map(|frame| LinkAction::Frame { peer, frame }));
        }
        self.member(peer).up =
            Some(ActiveLink { since: now, send_connection: if is_duplex { inbound } else { outbound } });
    }

    /// Closes the established connections with `peer`, and reports the link as down if it was up.
    fn disconnect(&mut self, now: Instant, peer: NodeId, why: CloseReason) {
        let Some(member) = self.members.get_mut(&peer) else { return };
        let was_up = member.up.is_some();
        for id in member.disconnect(now) {
            self.release(id, CloseMode::Abort);
        }
        if was_up {
            self.actions.push_back(LinkAction::Down { peer, why });
        }
    }

    fn cancel_dial(&mut self, now: Instant, peer: NodeId) {
        if let Some(member) = self.members.get_mut(&peer)
            && let OutboundState::Dialling(id) = member.outbound
        {
            member.back_off(now);
            self.release(id, CloseMode::Abort);
        }
    }

    /// Reports and abandons a connection that is not established.
    fn fail(
        &mut self,
        now: Instant,
        id: ConnectionId,
        dial: Option<DialAttempt>,
        error: HandshakeError,
        how: CloseMode,
    ) {
        self.actions.push_back(match dial {
            Some(DialAttempt { peer, .. }) => LinkAction::DialFailed { peer, error },
            None => LinkAction::AcceptFailed { id, error },
        });
        self.abandon(now, id, dial, how);
    }

    fn abandon(&mut self, now: Instant, id: ConnectionId, dial: Option<DialAttempt>, how: CloseMode) {
        if let Some(dial) = dial {
            self.member(dial.peer).back_off(now);
        }
        self.release(id, how);
    }

    fn insert(&mut self, connection: ConnectionState) -> ConnectionId {
        self.last_id.0 += 1;
        self.connections.insert(self.last_id, connection);
        self.last_id
    }

    fn release(&mut self, id: ConnectionId, how: CloseMode) {
        self.connections.remove(&id);
        self.actions.push_back(LinkAction::Release { id, how });
    }

    fn member(&mut self, peer: NodeId) -> &mut MemberLink {
        self.members.get_mut(&peer).expect("a member is removed only after its connections are closed")
    }
}

/// Looks up a member, unless it has been removed.
fn current(members: &BTreeMap<NodeId, MemberLink>, peer: NodeId) -> Option<&MemberLink> {
    members.get(&peer).filter(|member| !member.is_removed())
}
