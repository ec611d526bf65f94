//! A model of the link logic of the released versions (commits 9b8caab and 0726505). In this model
//! they differ only in their nonces.
//!
//! Those versions do not read an unpaired inbound connection, never time out an unpaired
//! connection, and skip the backoff whenever the member dials them.

use super::endpoint::Endpoint;
use crate::peer::frames::Splitter;
use crate::peer::handshake::{Exchange, HandshakeOutcome, Identity, Nonce, Step};
use crate::peer::links::{Action, CloseReason, ConnectionId, Interest, Links, Release};
use broker_core::ids::NodeId;
use broker_core::internal::base::rng::Rng;
use broker_core::time::{Duration, Instant};
use bytes::Bytes;
use std::collections::{BTreeMap, VecDeque};

const WAIT_MIN_MS: u64 = 50;
const SECOND: Duration = Duration::from_secs(1);
/// Both the handshake timeout and the keep-alive timeout.
const TIMEOUT: Duration = Duration::from_secs(3);

pub(super) struct Released {
    identity: Identity,
    rng: Rng,
    members: BTreeMap<NodeId, Member>,
    connections: BTreeMap<ConnectionId, Connection>,
    last_id: ConnectionId,
    actions: VecDeque<Action>,
}

#[derive(Default)]
struct Member {
    boot_epoch: u64,
    outbound: Option<ConnectionId>,
    inbound: Option<ConnectionId>,
    /// When to dial next. `None` while a dial is in progress or its connection is open.
    dial_at: Option<Instant>,
    dialled_at: Instant,
    wait_ms: u64,
    has_dialled_us: bool,
}

#[derive(Default)]
struct Connection {
    /// The member that this node has dialled.
    dialled: Option<NodeId>,
    exchange: Option<Exchange>,
    outcome: Option<HandshakeOutcome>,
    is_paired: bool,
    splitter: Splitter,
    deadline: Option<Instant>,
}

impl Member {
    fn dial_due(&self) -> Option<Instant> {
        self.dial_at.map(|at| if self.has_dialled_us { Instant::ZERO } else { at })
    }
}

impl Released {
    pub(super) fn new(identity: Identity, peers: &[NodeId], seed: u64) -> Self {
        let member = || Member { dial_at: Some(Instant::ZERO), wait_ms: WAIT_MIN_MS, ..Member::default() };
        Released {
            identity,
            rng: Rng::from_seed(seed),
            members: peers.iter().map(|peer| (*peer, member())).collect(),
            connections: BTreeMap::new(),
            last_id: ConnectionId::default(),
            actions: VecDeque::new(),
        }
    }

    fn member(&mut self, peer: NodeId) -> &mut Member {
        self.members.get_mut(&peer).expect("a member")
    }

    fn connection(&mut self, id: ConnectionId) -> &mut Connection {
        self.connections.get_mut(&id).expect("an open connection")
    }

    fn insert(&mut self, connection: Connection) -> ConnectionId {
        self.last_id.0 += 1;
        self.connections.insert(self.last_id, connection);
        self.last_id
    }

    fn close(&mut self, now: Instant, id: ConnectionId) {
        let connection = self.connections.remove(&id).expect("an open connection");
        self.actions.push_back(Action::Release { id, how: Release::Abort });
        let Some(member) = connection.dialled.and_then(|peer| self.members.get_mut(&peer)) else { return };
        if connection.outcome.is_some() && now.saturating_since(member.dialled_at) >= SECOND {
            member.wait_ms = WAIT_MIN_MS;
        }
        let wait_us = self.rng.between(500 * member.wait_ms, 1_000 * member.wait_ms);
        member.dial_at = Some(now + Duration::from_micros(wait_us));
        member.wait_ms = (2 * member.wait_ms).min(1_000);
    }

    fn disconnect(&mut self, now: Instant, peer: NodeId) {
        let member = self.member(peer);
        let both = [member.outbound.take(), member.inbound.take()];
        both.into_iter().flatten().for_each(|id| self.close(now, id));
        if !both.contains(&None) {
            self.actions.push_back(Action::Down { peer, why: CloseReason::Closed });
        }
    }

    fn on_authenticated(&mut self, now: Instant, id: ConnectionId, outcome: HandshakeOutcome) {
        let peer = outcome.peer.node;
        let is_outbound = self.connection(id).dialled.is_some();
        let member = self.member(peer);
        if outcome.peer.life < member.boot_epoch {
            return self.close(now, id);
        }
        if outcome.peer.life > member.boot_epoch || (!is_outbound && member.inbound.is_some()) {
            member.boot_epoch = outcome.peer.life;
            self.disconnect(now, peer);
        }
        let member = self.member(peer);
        if is_outbound {
            member.outbound = Some(id);
        } else {
            member.inbound = Some(id);
        }
        member.has_dialled_us = member.outbound.is_none();
        let connection = self.connection(id);
        (connection.exchange, connection.outcome) = (None, Some(outcome));
        connection.deadline = is_outbound.then_some(now + SECOND);
        if let Some([outbound, inbound]) = self.connections(peer) {
            self.actions.push_back(Action::Up { peer });
            self.connection(inbound).deadline = Some(now + TIMEOUT);
            for id in [outbound, inbound] {
                self.connection(id).is_paired = true;
                self.actions.push_back(Action::Resume { id });
            }
        }
    }
}

impl Endpoint for Released {
    fn poll_action(&mut self) -> Option<Action> {
        self.actions.pop_front()
    }

    fn next_deadline(&self) -> Option<Instant> {
        let timeouts = self.connections.values().filter_map(|connection| connection.deadline);
        timeouts.chain(self.members.values().filter_map(Member::dial_due)).min()
    }

    fn on_timers(&mut self, now: Instant) {
        let is_due = |at: Option<Instant>| at.is_some_and(|at| at <= now);
        while let Some((&id, connection)) = self.connections.iter_mut().find(|(_, it)| is_due(it.deadline)) {
            if connection.outcome.is_some() && connection.dialled.is_some() {
                connection.deadline = Some(now + SECOND);
                self.actions.push_back(Action::KeepAlive { id });
            } else {
                self.on_closed(now, id, CloseReason::KeepAliveTimeout);
            }
        }
        while let Some((&peer, member)) = self.members.iter_mut().find(|(_, it)| is_due(it.dial_due())) {
            (member.dial_at, member.dialled_at, member.has_dialled_us) = (None, now, false);
            let id = self.insert(Connection { dialled: Some(peer), ..Connection::default() });
            self.actions.push_back(Action::Dial { id, peer });
        }
    }

    fn on_resolved(&mut self, now: Instant, id: ConnectionId) {
        self.connection(id).deadline = Some(now + TIMEOUT);
    }

    fn on_connected(&mut self, id: ConnectionId, nonce: Nonce) {
        let peer = self.connection(id).dialled.expect("an outbound connection");
        let (exchange, message) = Exchange::dial(&self.identity, peer, nonce);
        self.connection(id).exchange = Some(exchange);
        self.actions.push_back(Action::Send { id, message });
    }

    fn on_accepted(&mut self, now: Instant, nonce: Nonce) -> ConnectionId {
        let exchange = Some(Exchange::accept(nonce, 0));
        self.insert(Connection { exchange, deadline: Some(now + TIMEOUT), ..Connection::default() })
    }

    fn interest(&self, id: ConnectionId) -> Interest {
        match &self.connections[&id] {
            Connection { exchange: Some(exchange), .. } => Interest::Handshake(exchange.bytes_wanted()),
            Connection { is_paired: true, .. } => Interest::Frames,
            // While an outbound connection waits for its inbound counterpart, read one byte from it
            // to detect a close.
            Connection { dialled: Some(_), splitter, .. } if splitter.is_empty() => Interest::Handshake(1),
            _ => Interest::Paused,
        }
    }

    fn on_bytes(&mut self, now: Instant, id: ConnectionId, mut bytes: Bytes) {
        let connection = self.connections.get_mut(&id).expect("an open connection");
        if let Some(exchange) = &mut connection.exchange {
            let send = |message| Action::Send { id, message };
            match exchange
                .receive(&mut bytes, &self.identity, |peer| Some(self.members.get(&peer)?.boot_epoch))
            {
                Step::Incomplete => {}
                Step::Reply(message) => self.actions.push_back(send(message)),
                Step::Done { outcome, reply } => {
                    self.actions.extend(reply.map(send));
                    self.on_authenticated(now, id, outcome);
                }
                Step::Failed { reply, .. } => {
                    self.actions.extend(reply.map(send));
                    self.close(now, id);
                }
            }
            return;
        }
        let HandshakeOutcome { peer, is_duplex, .. } = connection.outcome.expect("the handshake is done");
        if connection.dialled.is_none() {
            connection.deadline = Some(now + TIMEOUT);
        } else {
            assert!(
                is_duplex && self.identity.node < peer.node,
                "bytes came on a connection that only sends"
            );
        }
        let deliver = |frame| self.actions.push_back(Action::Frame { peer: peer.node, frame });
        connection.splitter.push(bytes, deliver).expect("the frames are short");
    }

    fn on_closed(&mut self, now: Instant, id: ConnectionId, _: CloseReason) {
        match self.connections.get(&id).map(|connection| connection.outcome) {
            Some(Some(outcome)) => self.disconnect(now, outcome.peer.node),
            Some(None) => self.close(now, id),
            None => {}
        }
    }

    fn send_connection(&self, peer: NodeId) -> Option<ConnectionId> {
        let [outbound, inbound] = self.connections(peer)?;
        Some(if self.connections[&inbound].outcome?.is_duplex && self.identity.node > peer {
            inbound
        } else {
            outbound
        })
    }

    fn connections(&self, peer: NodeId) -> Option<[ConnectionId; 2]> {
        let member = &self.members[&peer];
        Some([member.outbound?, member.inbound?])
    }

    fn as_links(&mut self) -> Option<&mut Links> {
        None
    }
}
