//! The sockets of the nodes, built on the simulator's byte streams. Each connection is dialled by a separate
//! simulated client, so that a client fault affects exactly one connection.

use super::checker::Link;
use super::cluster::{SimCluster, SimEvent};
use super::faults::FaultPlan;
use crate::peer::links::ConnectionId;
use bytes::Bytes;
use sans_io_sim::fault::{ClientFault, Fault, FaultId};
use sans_io_sim::parts::{PipeSegment, SimPipe};
use sans_io_sim::world::{StreamId, World};
use sans_io_sim::{Duration, Instant, Node, Rng};
use std::collections::BTreeMap;

/// One end of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct SocketId {
    pub(super) stream: StreamId,
    pub(super) is_dialler: bool,
}

impl SocketId {
    pub(super) fn remote(self) -> Self {
        SocketId { is_dialler: !self.is_dialler, ..self }
    }
}

#[derive(Default)]
pub(super) struct SimSocket {
    pub(super) node: Node,
    /// The boot epoch of the process that owns or owned the socket.
    pub(super) boot_epoch: u64,
    /// `None` before the socket is accepted, after it is closed, and for the source of a replayed handshake.
    pub(super) owner: Option<ConnectionId>,
    /// The dialler waits for the SYN-ACK.
    pub(super) is_connecting: bool,
    /// The segments that have arrived and that the process has not read.
    pub(super) unread: SimPipe<Bytes>,
    /// The FIN or reset for this socket is lost, so the socket stays half open.
    misses_close: bool,
    /// The remote end's FIN or reset has arrived, or would have arrived by now if it had not been lost.
    is_remote_closed: bool,
    /// Nothing that this socket sends arrives.
    is_muted: bool,
}

#[derive(Default)]
struct SimConnection {
    /// The acceptor's socket at index 0, and the dialler's at index 1.
    sockets: [SimSocket; 2],
    is_black_hole: bool,
    /// The dialler's first two writes (its handshake messages), recorded for replay.
    handshake: Vec<Bytes>,
}

pub(super) struct SimSockets<'a> {
    plan: &'a FaultPlan,
    rng: Rng,
    /// The connections, indexed by stream.
    connections: Vec<SimConnection>,
    /// Until when the packets from one node to another are held.
    pub(super) stalls: BTreeMap<Link, Instant>,
    last_fault: FaultId,
}

impl<'a> SimSockets<'a> {
    pub(super) fn new(plan: &'a FaultPlan) -> Self {
        let (rng, (connections, stalls)) =
            (Rng::from_seed(plan.config.seed).fork("packets"), Default::default());
        // The IDs of packet faults start above those of the plan.
        SimSockets { plan, rng, connections, stalls, last_fault: FaultId(1_000) }
    }

    pub(super) fn get(&mut self, id: SocketId) -> &mut SimSocket {
        &mut self.connections[id.stream.0].sockets[usize::from(id.is_dialler)]
    }

    /// Sends a SYN, and returns the dialler's socket.
    pub(super) fn connect(&mut self, world: &mut World<SimCluster>, (from, to): Link) -> SocketId {
        assert!(self.connections.len() < self.plan.config.clients, "the nodes open too many connections");
        let id = SocketId { stream: world.connect(self.connections.len(), to), is_dialler: true };
        let sockets =
            [to, from].map(|node| SimSocket { node, is_connecting: node == from, ..SimSocket::default() });
        self.connections.push(SimConnection { sockets, ..SimConnection::default() });
        self.inject_packet_fault(world, id);
        id
    }

    pub(super) fn write(&mut self, world: &mut World<SimCluster>, id: SocketId, bytes: Bytes) {
        let (now, remote_node) = (world.now(), self.get(id.remote()).node);
        let SimConnection { sockets, is_black_hole, handshake } = &mut self.connections[id.stream.0];
        if id.is_dialler && handshake.len() < 2 {
            handshake.push(bytes.clone());
        }
        // A write to a half-open socket provokes a reset only if the packet reaches a host with power.
        let SimSocket { misses_close, is_remote_closed, is_muted, .. } = sockets[usize::from(id.is_dialler)];
        let stays_half_open = misses_close && (*is_black_hole || world.host(remote_node).is_powered_off());
        if is_remote_closed && !stays_half_open {
            let round_trip =
                Duration::from_micros(self.rng.below(2 * self.plan.config.client_latency_us.max));
            return world
                .context
                .schedule(now + round_trip + self.delay(now, 5_000), SimEvent::WriteFailed(id));
        }
        if is_muted {
            return;
        }
        if id.is_dialler {
            world.client_write(id.stream, bytes);
        } else {
            world.server_write(id.stream, bytes);
        }
        self.inject_packet_fault(world, id);
    }

    /// Closes a socket. If its host has lost power, the other end is not notified.
    pub(super) fn close(&mut self, world: &mut World<SimCluster>, id: SocketId) {
        self.get(id).owner = None;
        let is_lost = self.get(id).is_muted
            || world.host(self.get(id).node).is_powered_off()
            || self.draw(world.now(), self.plan.packets.lose_close);
        self.get(id.remote()).misses_close |= is_lost;
        if id.is_dialler {
            world.client_close(id.stream, true);
        } else {
            world.server_close(id.stream);
        }
        self.inject_packet_fault(world, id);
    }

    /// Buffers the data that has arrived at a socket. `None` is a FIN or a reset.
    pub(super) fn receive(&mut self, now: Instant, id: SocketId, data: Option<Bytes>) {
        let socket = &mut self.connections[id.stream.0].sockets[usize::from(id.is_dialler)];
        socket.is_remote_closed |= data.is_none();
        match data {
            Some(bytes) => socket.unread.put(now, Duration::ZERO, PipeSegment::Data(bytes)),
            None if socket.misses_close => {}
            None if self.rng.chance(3, 4) => socket.unread.put(now, Duration::ZERO, PipeSegment::End),
            // A reset may discard unread data.
            None => {
                socket.unread.break_after(now, Duration::ZERO, self.rng.index(socket.unread.segments() + 1));
            }
        }
    }

    /// Breaks a connection and sends a reset to both ends. Either reset may be lost.
    pub(super) fn reset(&mut self, world: &mut World<SimCluster>, stream: StreamId) {
        for is_dialler in [true, false] {
            let is_lost = self.draw(world.now(), self.plan.packets.lose_close);
            self.get(SocketId { stream, is_dialler }).misses_close |= is_lost;
        }
        self.inject(world, stream, ClientFault::Reset, Duration::ZERO);
    }

    /// Drops everything that one end of a connection sends from now on. Does nothing in a run with an older
    /// release, which notices this fault only when TCP gives up.
    pub(super) fn mute(&mut self, stream: StreamId) {
        let is_dialler = self.rng.chance(1, 2);
        self.get(SocketId { stream, is_dialler }).is_muted = true;
    }

    /// Replays a part of the dialler's handshake on a new connection, which then stays silent.
    pub(super) fn duplicate(&mut self, world: &mut World<SimCluster>, stream: StreamId) {
        let SimConnection { sockets: [acceptor, dialler], handshake, .. } = &self.connections[stream.0];
        let (link, messages) = ((dialler.node, acceptor.node), handshake.clone());
        let copy = self.connect(world, link);
        for message in messages.into_iter().take(self.rng.index(3)) {
            self.write(world, copy, message);
        }
    }

    /// Picks one of the four most recent connections at random.
    pub(super) fn pick_recent(&mut self) -> Option<StreamId> {
        self.connections.len().checked_sub(1 + self.rng.index(4)).map(StreamId)
    }

    /// Starts a fault of one connection, before any packet in transit arrives.
    pub(super) fn inject(
        &mut self,
        world: &mut World<SimCluster>,
        stream: StreamId,
        fault: ClientFault,
        duration: Duration,
    ) {
        self.connections[stream.0].is_black_hole |=
            matches!(fault, ClientFault::HalfOpen | ClientFault::Reset);
        self.last_fault.0 += 1;
        let at = world.now() + Duration::from_nanos(1);
        world.context.add_fault(self.last_fault, at, duration, Fault::Client { client: stream.0, fault });
    }

    /// Draws whether to inject a packet fault with a probability of `percent`.
    pub(super) fn draw(&mut self, now: Instant, percent: u64) -> bool {
        percent > 0 && now < self.plan.end && self.rng.chance(percent, 100)
    }

    /// Draws the extra delay of a packet or address lookup.
    pub(super) fn delay(&mut self, now: Instant, max_ms: u64) -> Duration {
        let is_delayed = self.draw(now, self.plan.packets.delay);
        if is_delayed { self.plan.duration(now, max_ms, &mut self.rng) } else { Duration::ZERO }
    }

    /// Randomly decides which fault, if any, hits the packet that `from` has just sent.
    fn inject_packet_fault(&mut self, world: &mut World<SimCluster>, from: SocketId) {
        let now = world.now();
        if now >= self.plan.end || self.connections[from.stream.0].is_black_hole {
            return;
        }
        let link = (self.get(from).node, self.get(from.remote()).node);
        let stall = self.stalls.get(&link).map_or(Duration::ZERO, |until| until.saturating_since(now));
        let delay = stall.max(self.delay(now, 5_000));
        if self.draw(now, self.plan.packets.black_hole) {
            self.inject(world, from.stream, ClientFault::HalfOpen, Duration::ZERO);
        } else if self.draw(now, self.plan.packets.reset) {
            self.reset(world, from.stream);
        } else if !delay.is_zero() {
            let stall = ClientFault::Stall { to_server: from.is_dialler, to_client: !from.is_dialler };
            self.inject(world, from.stream, stall, delay);
        }
    }
}
