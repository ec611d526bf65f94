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
//! Safety: frames are delivered only between `Up` and `Down`, a connection belongs to at most one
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
pub(crate) use api::{Action, CloseReason, ConnectionId, Interest, Release};

use super::handshake::{
    Exchange, HANDSHAKE_TIMEOUT, HandshakeError, HandshakeOutcome, INVITED, Identity, Nonce, OPERATOR, Step,
};
use backoff::Backoff;
use broker_core::ids::NodeId;
use broker_core::internal::base::rng::Rng;
use broker_core::time::{Duration, Instant};
use bytes::Bytes;
use established::Established;
use member::{Member, Outbound, Up};
use std::collections::{BTreeMap, VecDeque};
use std::io;

/// How long the link with a removed member stays open, so that the member can learn of its removal.
/// Shorter than the keep-alive timeout.
const REMOVAL_GRACE_PERIOD: Duration = Duration::from_secs(2);

/// The links of one node.
///
/// After every call that takes `&mut self`, the driver carries out [`Links::poll_action`] until it
/// returns `None`. It calls [`Links::on_timer`] at [`Links::deadline`], and
/// [`Links::on_connection_timer`] at each [`Links::connection_deadline`]. Events of a connection
/// that was released are ignored.
#[derive(Debug)]
pub(crate) struct Links {
    identity: Identity,
    rng: Rng,
    members: BTreeMap<NodeId, Member>,
    connections: BTreeMap<ConnectionId, Connection>,
    last_id: ConnectionId,
    actions: VecDeque<Action>,
    /// See [`Links::with_expiring_boot_epochs`].
    expires_boot_epochs: bool,
}

#[derive(Debug)]
enum Connection {
    /// The address is being resolved. No deadline is needed, since the resolver has its own
    /// timeout.
    Resolving(Dial),
    Connecting {
        dial: Dial,
        deadline: Instant,
    },
    /// The handshake is in progress. `dial` is `None` for an inbound connection.
    Handshaking {
        dial: Option<Dial>,
        exchange: Exchange,
        deadline: Instant,
    },
    Established(Established),
}

/// An attempt to reach a member.
#[derive(Clone, Copy, Debug)]
struct Dial {
    peer: NodeId,
    begun: Instant,
}

impl Links {
    /// Creates the state of a node without other members. `seed` determines the backoff jitter.
    pub(crate) fn new(identity: Identity, seed: u64) -> Self {
        Links {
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
        Links { expires_boot_epochs, ..self }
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
        let is_counted =
            |connection: &&Connection| matches!(connection, Connection::Handshaking { dial: None, .. });
        self.connections.values().filter(is_counted).count()
    }

    /// The next action for the driver.
    pub(crate) fn poll_action(&mut self) -> Option<Action> {
        self.actions.pop_front()
    }

    /// Starts dialling `peer` and accepting its connections. Cancels a pending removal.
    pub(crate) fn add_member(&mut self, peer: NodeId) {
        let member =
            self.members.entry(peer).or_insert_with(|| Member::new(self.rng.fork(&peer.to_string())));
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
            member.outbound = Outbound::Waiting { until: now };
        }
    }

    /// When [`Links::on_timer`] is due.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        self.members.values().filter_map(Member::deadline).min()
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
                let id = self.insert(Connection::Resolving(Dial { peer, begun: now }));
                if self.expires_boot_epochs {
                    self.member(peer).expire_boot_epoch(now);
                }
                self.member(peer).begin_dial(now, id);
                self.actions.push_back(Action::Dial { id, peer });
            }
        }
    }

    /// Reports that the DNS lookup for outbound connection `id` has finished. Starts the timeout
    /// for connecting and the handshake.
    pub(crate) fn on_resolved(&mut self, now: Instant, id: ConnectionId) {
        if let Some(connection) = self.connections.get_mut(&id)
            && let Connection::Resolving(dial) = *connection
        {
            *connection = Connection::Connecting { dial, deadline: now + HANDSHAKE_TIMEOUT };
        }
    }

    /// Reports that outbound connection `id` is connected. `nonce` must be fresh and random.
    pub(crate) fn on_connected(&mut self, id: ConnectionId, nonce: Nonce) {
        if let Some(connection) = self.connections.get_mut(&id)
            && let Connection::Connecting { dial, deadline } = *connection
        {
            let (exchange, message) = Exchange::dial(&self.identity, dial.peer, nonce);
            *connection = Connection::Handshaking { dial: Some(dial), exchange, deadline };
            self.actions.push_back(Action::Send { id, message });
        }
    }

    /// Reports an accepted connection. `nonce` must be fresh and random. `wall_s` is the current
    /// Unix time in seconds.
    pub(crate) fn on_accepted(&mut self, now: Instant, wall_s: u64, nonce: Nonce) -> ConnectionId {
        let exchange = Exchange::accept(nonce, wall_s);
        self.insert(Connection::Handshaking { dial: None, exchange, deadline: now + HANDSHAKE_TIMEOUT })
    }

    /// How to read from a connection.
    pub(crate) fn interest(&self, id: ConnectionId) -> Interest {
        match self.connections.get(&id) {
            Some(Connection::Handshaking { exchange, .. }) => Interest::Handshake(exchange.bytes_wanted()),
            Some(Connection::Established(established)) => established.interest(),
            Some(Connection::Resolving(_) | Connection::Connecting { .. }) | None => Interest::Paused,
        }
    }

    /// Reports bytes received on connection `id`. The caller must not read more than
    /// [`Links::interest`] allows.
    pub(crate) fn on_bytes(&mut self, now: Instant, id: ConnectionId, mut bytes: Bytes) {
        match self.connections.get_mut(&id) {
            Some(Connection::Handshaking { dial, exchange, .. }) => {
                let min_boot_epoch = |peer| current(&self.members, peer).map(|member| member.boot_epoch);
                let (dial, step) = (*dial, exchange.receive(&mut bytes, &self.identity, min_boot_epoch));
                assert!(bytes.is_empty(), "the driver has read more than the handshake wanted");
                self.on_step(now, id, dial, step);
            }
            Some(Connection::Established(established)) => {
                let peer = established.peer;
                let deliver = |frame| self.actions.push_back(Action::Frame { peer, frame });
                if let Err(why) = established.receive(now, bytes, deliver) {
                    self.disconnect(now, peer, why);
                }
            }
            Some(Connection::Resolving(_) | Connection::Connecting { .. }) | None => {}
        }
    }

    /// Reports that backpressure has deferred a read. Restarts the keep-alive timeout, so that the
    /// pause is not blamed on the peer.
    pub(crate) fn on_read_deferred(&mut self, now: Instant, id: ConnectionId) {
        if let Some(Connection::Established(established)) = self.connections.get_mut(&id) {
            established.restart_keep_alive_timer(now);
        }
    }

    /// A connection has ended, or could not be made.
    pub(crate) fn on_closed(&mut self, now: Instant, id: ConnectionId, why: CloseReason) {
        match self.connections.get(&id) {
            Some(Connection::Established(established)) => self.disconnect(now, established.peer, why),
            Some(Connection::Resolving(dial) | Connection::Connecting { dial, .. }) => {
                self.fail(now, id, Some(*dial), why.into(), Release::Abort);
            }
            Some(Connection::Handshaking { dial, .. }) => {
                self.fail(now, id, *dial, why.into(), Release::Abort);
            }
            None => {}
        }
    }

    /// When [`Links::on_connection_timer`] is due.
    pub(crate) fn connection_deadline(&self, id: ConnectionId) -> Option<Instant> {
        match self.connections.get(&id)? {
            Connection::Resolving(_) => None,
            Connection::Connecting { deadline, .. } | Connection::Handshaking { deadline, .. } => {
                Some(*deadline)
            }
            Connection::Established(established) => Some(established.deadline()),
        }
    }

    /// Handles the deadline of a connection, if it has passed. The driver must read first, so that
    /// a process that was suspended does not time out a peer whose bytes are still unread.
    pub(crate) fn on_connection_timer(&mut self, now: Instant, id: ConnectionId) {
        if self.connection_deadline(id).is_none_or(|deadline| now < deadline) {
            return;
        }
        let Some(Connection::Established(established)) = self.connections.get_mut(&id) else {
            return self.on_closed(now, id, CloseReason::Failed(io::ErrorKind::TimedOut.into()));
        };
        let peer = established.peer;
        match established.on_timer(now) {
            Ok(()) => self.actions.push_back(Action::KeepAlive { id }),
            Err(why) => {
                if matches!(why, CloseReason::Unpaired) {
                    self.actions.push_back(Action::DialFailed { peer, error: CloseReason::Unpaired.into() });
                }
                self.disconnect(now, peer, why);
            }
        }
    }

    fn on_step(&mut self, now: Instant, id: ConnectionId, dial: Option<Dial>, step: Step) {
        let send = |message| Action::Send { id, message };
        match step {
            Step::Incomplete => {}
            Step::Reply(message) => self.actions.push_back(send(message)),
            Step::Done { outcome, reply } => {
                self.actions.extend(reply.map(send));
                self.on_authenticated(now, id, dial, outcome);
            }
            Step::Failed { error, reply } => {
                let how = if reply.is_some() { Release::Flush } else { Release::Abort };
                self.actions.extend(reply.map(send));
                self.fail(now, id, dial, error, how);
            }
        }
    }

    fn on_authenticated(
        &mut self,
        now: Instant,
        id: ConnectionId,
        dial: Option<Dial>,
        outcome: HandshakeOutcome,
    ) {
        let (peer, boot_epoch) = (outcome.peer.node, outcome.peer.life);
        let member = current(&self.members, peer);
        if dial.is_none() && (peer == OPERATOR || (peer == INVITED && member.is_none())) {
            return self.release(id, Release::Operator(peer));
        }
        // Detect a stale inbound connection. A member opens one connection at a time, so if a newer
        // connection from it has already been established, the member has abandoned `id`.
        let is_superseded = |member: &Member| dial.is_none() && id < member.inbound_latest;
        let Some(member) = member.filter(|member| boot_epoch >= member.boot_epoch && !is_superseded(member))
        else {
            return self.abandon(now, id, dial, Release::Abort);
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
            member.outbound = Outbound::Established(id);
            Established::outbound(now, own, outcome, dial.begun)
        } else {
            (member.inbound, member.inbound_latest) = (Some(id), id);
            Established::inbound(now, own, outcome)
        };
        self.connections.insert(id, Connection::Established(established));
        self.pair(now, peer);
    }

    /// Brings the link up if both connections are established.
    fn pair(&mut self, now: Instant, peer: NodeId) {
        let member = self.member(peer);
        let (Outbound::Established(outbound), Some(inbound)) = (member.outbound, member.inbound) else {
            return;
        };
        self.actions.push_back(Action::Up { peer });
        let mut is_duplex = self.identity.node > peer;
        for id in [outbound, inbound] {
            let Some(Connection::Established(established)) = self.connections.get_mut(&id) else {
                unreachable!("a member's connection is released only with its link");
            };
            is_duplex &= established.is_duplex;
            if established.interest() == Interest::Paused {
                self.actions.push_back(Action::Resume { id });
            }
            self.actions.extend(established.pair(now).into_iter().map(|frame| Action::Frame { peer, frame }));
        }
        self.member(peer).up =
            Some(Up { since: now, send_connection: if is_duplex { inbound } else { outbound } });
    }

    /// Closes the established connections with `peer`, and reports the link as down if it was up.
    fn disconnect(&mut self, now: Instant, peer: NodeId, why: CloseReason) {
        let Some(member) = self.members.get_mut(&peer) else { return };
        let was_up = member.up.is_some();
        for id in member.disconnect(now) {
            self.release(id, Release::Abort);
        }
        if was_up {
            self.actions.push_back(Action::Down { peer, why });
        }
    }

    fn cancel_dial(&mut self, now: Instant, peer: NodeId) {
        if let Some(member) = self.members.get_mut(&peer)
            && let Outbound::Dialling(id) = member.outbound
        {
            member.back_off(now);
            self.release(id, Release::Abort);
        }
    }

    /// Reports and abandons a connection that is not established.
    fn fail(
        &mut self,
        now: Instant,
        id: ConnectionId,
        dial: Option<Dial>,
        error: HandshakeError,
        how: Release,
    ) {
        self.actions.push_back(match dial {
            Some(Dial { peer, .. }) => Action::DialFailed { peer, error },
            None => Action::AcceptFailed { id, error },
        });
        self.abandon(now, id, dial, how);
    }

    fn abandon(&mut self, now: Instant, id: ConnectionId, dial: Option<Dial>, how: Release) {
        if let Some(dial) = dial {
            self.member(dial.peer).back_off(now);
        }
        self.release(id, how);
    }

    fn insert(&mut self, connection: Connection) -> ConnectionId {
        self.last_id.0 += 1;
        self.connections.insert(self.last_id, connection);
        self.last_id
    }

    fn release(&mut self, id: ConnectionId, how: Release) {
        self.connections.remove(&id);
        self.actions.push_back(Action::Release { id, how });
    }

    fn member(&mut self, peer: NodeId) -> &mut Member {
        self.members.get_mut(&peer).expect("a member is removed only after its connections are closed")
    }
}

/// Looks up a member, unless it has been removed.
fn current(members: &BTreeMap<NodeId, Member>, peer: NodeId) -> Option<&Member> {
    members.get(&peer).filter(|member| !member.is_removed())
}
