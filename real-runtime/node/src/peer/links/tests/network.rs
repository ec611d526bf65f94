//! Simulated TCP connections: ordered bytes each way, with the faults of a [`FaultPlan`].

use super::faults::FaultPlan;
use super::world::Event;
use crate::peer::links::ConnectionId;
use bytes::Bytes;
use sans_io_sim::parts::EventQueue;
use sans_io_sim::parts::{Pipe, Segment};
use sans_io_sim::{Duration, Instant, Rng};
use std::collections::BTreeMap;

/// One end of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct SocketId {
    pub(super) connection: usize,
    pub(super) is_dialler: bool,
}

impl SocketId {
    pub(super) fn remote(self) -> Self {
        SocketId { is_dialler: !self.is_dialler, ..self }
    }
}

#[derive(Debug, Default)]
pub(super) struct Socket {
    /// The index of the node that this socket belongs to.
    pub(super) node: usize,
    /// The boot epoch of the process that owns or owned the socket.
    pub(super) boot_epoch: u64,
    pub(super) state: SocketState,
    /// A reset has arrived, so the next write fails.
    pub(super) is_reset: bool,
    pub(super) incoming: Pipe<Bytes>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum SocketState {
    /// No process owns the socket: it is not accepted yet, or is the source of a replayed
    /// handshake.
    #[default]
    Unowned,
    Connecting(ConnectionId),
    Open(ConnectionId),
    Closed,
}

#[derive(Debug, Default)]
struct Connection {
    /// The two ends of the connection: the acceptor's at index 0, and the dialler's at index 1.
    sockets: [Socket; 2],
    is_black_hole: bool,
    /// Whether a write to a connection that drops all packets causes a reset once fault injection
    /// has ended. This models TCP's retransmission timeout, which older releases need to recover.
    times_out: bool,
    /// The dialler's first two writes (its handshake messages), recorded for replay.
    handshake: Vec<Bytes>,
}

#[derive(Debug)]
pub(super) struct Network {
    pub(super) agenda: EventQueue<Event>,
    pub(super) plan: FaultPlan,
    rng: Rng,
    latency_us: (u64, u64),
    connections: Vec<Connection>,
    /// Until when the packets from one node to another are held.
    stalls: BTreeMap<(usize, usize), Instant>,
}

impl Network {
    pub(super) fn new(plan: FaultPlan, mut rng: Rng) -> Self {
        let max = *rng.pick(&[100, 2_000, 20_000, 60_000]);
        let latency_us = (*rng.pick(&[1, max / 2, max]), max);
        let (agenda, connections, stalls) = Default::default();
        Network { agenda, plan, rng, latency_us, connections, stalls }
    }

    pub(super) fn socket(&mut self, id: SocketId) -> &mut Socket {
        &mut self.connections[id.connection].sockets[usize::from(id.is_dialler)]
    }

    /// Creates an unused connection and returns the dialler's end.
    pub(super) fn create(&mut self, from: usize, to: usize, times_out: bool) -> SocketId {
        let sockets = [to, from].map(|node| Socket { node, ..Socket::default() });
        self.connections.push(Connection { sockets, times_out, ..Connection::default() });
        SocketId { connection: self.connections.len() - 1, is_dialler: true }
    }

    /// Draws whether to inject a packet fault with a probability of `percent`.
    pub(super) fn strikes(&mut self, percent: u64) -> bool {
        percent > 0 && self.agenda.now < self.plan.end && self.rng.chance(percent, 100)
    }

    /// Draws the extra delay of a packet or address lookup.
    pub(super) fn delay(&mut self, max_ms: u64) -> Duration {
        if !self.strikes(self.plan.packets.delay) {
            return Duration::ZERO;
        }
        self.plan.duration(self.agenda.now, max_ms, &mut self.rng)
    }

    pub(super) fn send(&mut self, from: SocketId, piece: Segment<Bytes>) {
        let now = self.agenda.now;
        let is_swallowed = self.strikes(self.plan.packets.black_hole);
        let connection = &mut self.connections[from.connection];
        if let Segment::Data(bytes) = &piece
            && from.is_dialler
            && connection.handshake.len() < 2
        {
            connection.handshake.push(bytes.clone());
        }
        connection.is_black_hole |= is_swallowed;
        if connection.is_black_hole {
            if connection.times_out && now >= self.plan.end {
                self.reset(from);
            }
            return;
        }
        if self.strikes(self.plan.packets.reset) {
            return self.reset_both(from.connection);
        }
        let latency = self.latency(from.remote());
        let pipe = &mut self.socket(from.remote()).incoming;
        pipe.put(now, latency, piece);
        if let Some(at) = pipe.last_arrival() {
            self.agenda.schedule(at, Event::Readable(from.remote()));
        }
    }

    /// Closes a socket. If `is_silent`, its host is gone and the other end is not notified.
    pub(super) fn close(&mut self, id: SocketId, is_silent: bool) {
        self.socket(id).state = SocketState::Closed;
        if !is_silent && !self.strikes(self.plan.packets.lose_close) {
            self.send(id, Segment::End);
        }
    }

    /// Sends a reset to `to`.
    pub(super) fn reset(&mut self, to: SocketId) {
        let latency = self.latency(to);
        self.agenda.after(latency, Event::Reset(to));
    }

    /// Handles a TCP reset at socket `id`: discards a random-length suffix of the unread data.
    pub(super) fn on_reset(&mut self, id: SocketId) {
        let (now, pieces) = (self.agenda.now, self.socket(id).incoming.segments());
        let keep = self.rng.index(pieces + 1);
        let socket = self.socket(id);
        socket.is_reset = true;
        socket.incoming.break_after(now, Duration::ZERO, keep);
        let at = socket.incoming.last_arrival().unwrap_or(now);
        self.agenda.schedule(at, Event::Readable(id));
    }

    /// Breaks a connection and sends a TCP reset to both ends. Either reset may be lost.
    pub(super) fn reset_both(&mut self, connection: usize) {
        self.connections[connection].is_black_hole = true;
        for is_dialler in [true, false] {
            if !self.strikes(self.plan.packets.lose_close) {
                self.reset(SocketId { connection, is_dialler });
            }
        }
    }

    pub(super) fn make_black_hole(&mut self, connection: usize) {
        self.connections[connection].is_black_hole = true;
    }

    pub(super) fn stall(&mut self, from: usize, to: usize, until: Instant) {
        self.stalls.insert((from, to), until);
    }

    /// Replays a part of the dialler's handshake on a new connection, which then stays silent.
    pub(super) fn duplicate(&mut self, connection: usize) {
        let original = &self.connections[connection];
        let mut messages = original.handshake.clone();
        let copy = self.create(original.sockets[1].node, original.sockets[0].node, false);
        messages.truncate(self.rng.index(3));
        self.send(copy, Segment::Open);
        messages.into_iter().for_each(|message| self.send(copy, Segment::Data(message)));
    }

    /// Picks one of the four most recent connections at random.
    pub(super) fn pick_connection(&mut self) -> Option<usize> {
        self.connections.len().checked_sub(1 + self.rng.index(4))
    }

    fn latency(&mut self, to: SocketId) -> Duration {
        let path = (self.socket(to.remote()).node, self.socket(to).node);
        let held =
            self.stalls.get(&path).map_or(Duration::ZERO, |until| until.saturating_since(self.agenda.now));
        let usual = Duration::from_micros(self.rng.between(self.latency_us.0, self.latency_us.1));
        usual + held.max(self.delay(5_000))
    }
}
