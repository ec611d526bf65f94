//! Decides when each packet arrives.
//!
//! All of turmoil's links are on hold for the whole run, and [`Network`] releases packets one by one. So:
//!
//! - Every packet is traced, and is an injection point.
//! - A partition delays TCP. turmoil's own would drop a segment for good, and hang its stream.
//! - A crash is deterministic, although tokio drops tasks, and thus closes their sockets, in an order that
//!   depends on a process-wide counter.
//! - A host can crash during a step. It runs until the step ends, but its later packets are dropped.

use crate::fault::{ActiveFaults, InlineLabel, LinkFaults};
use crate::host::Node;
use crate::rng::{RandomRange, RngStream};
use crate::time::{Duration, Instant};
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::pin::pin;
use std::task::{Context, Poll, Waker};
use turmoil::net::UdpSocket;
use turmoil::{Datagram, Protocol, Segment, SentRef, Sim};

/// The latency of a packet without faults, in microseconds.
const LATENCY_US: RandomRange = RandomRange { min: 50, max: 3_000 };

/// The payload of a datagram that separates a host's packets from before and after its crash.
const CRASH_MARKER: &[u8] = b"\0sans-io-sim: the sender has crashed";

/// A packet as the trace and the fault search see it.
#[derive(Clone, Copy)]
pub(super) struct PacketHeader {
    /// Identifies the packet in the trace.
    pub(super) number: u64,
    pub(super) from: Node,
    pub(super) to: Node,
    pub(super) label: InlineLabel,
}

/// The reason why new packets are on the links.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum PacketOrigin {
    Step,
    /// The tasks of a crashed host were dropped.
    Destructors,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum PacketKind {
    Syn,
    Data,
    Fin,
    Rst,
    Udp,
    CrashMarker,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum PacketState {
    Due(Instant),
    /// A fault holds the packet back.
    Held,
    /// The packet is delivered in the next step.
    Arrived,
    /// The packet is never delivered. turmoil can remove only all packets of a link at once.
    Lost,
}

struct SimPacket {
    header: PacketHeader,
    kind: PacketKind,
    /// The source and the destination port.
    ports: (u16, u16),
    bytes: usize,
    state: PacketState,
    /// In each step, at most one paced packet arrives in each direction of a link.
    is_paced: bool,
}

/// One direction of a link.
struct LinkRoute {
    rng: RngStream,
    last_arrival: Instant,
}

pub(super) struct Network {
    nodes: BTreeMap<IpAddr, Node>,
    /// The packets on each link, in the order of turmoil's queue.
    links: BTreeMap<(IpAddr, IpAddr), Vec<SimPacket>>,
    routes: BTreeMap<(Node, Node), LinkRoute>,
    pub(super) powered_off: BTreeSet<Node>,
    packets_sent: u64,
}

impl Network {
    /// Puts all links between `addresses`, those of the nodes, on hold.
    pub(super) fn new(sim: &Sim<'_>, addresses: &[IpAddr], seed: u64) -> Self {
        let nodes: BTreeMap<IpAddr, Node> = addresses.iter().copied().zip((0..).map(Node)).collect();
        let mut routes = BTreeMap::new();
        for (source, from) in &nodes {
            for (destination, to) in nodes.iter().filter(|(_, to)| *to != from) {
                sim.hold(*source, *destination);
                let rng = RngStream::new(seed, &format!("route {from} {to}"));
                routes.insert((*from, *to), LinkRoute { rng, last_arrival: Instant::ZERO });
            }
        }
        Network { nodes, links: BTreeMap::new(), routes, powered_off: BTreeSet::new(), packets_sent: 0 }
    }

    pub(super) fn reseed(&mut self, seed: u64) {
        self.routes.values_mut().for_each(|route| route.rng.reseed(seed));
    }

    pub(super) fn is_idle(&self) -> bool {
        self.links.values().all(Vec::is_empty)
    }

    /// Schedules the packets that are new on turmoil's links, and returns them with their descriptions.
    ///
    /// # Errors
    /// If packets have left a link without being released.
    pub(super) fn collect(
        &mut self,
        sim: &Sim<'_>,
        now: Instant,
        faults: &ActiveFaults,
        origin: PacketOrigin,
    ) -> Result<Vec<(PacketHeader, String)>, &'static str> {
        let (mut sent, mut is_intact) = (Vec::new(), true);
        sim.links(|links| {
            for mut link in links {
                let packets = self.links.entry(link.pair()).or_default();
                let known = packets.len();
                is_intact &= link.by_ref().take(known).count() == known;
                let (new, texts): (Vec<_>, Vec<_>) =
                    link.map(|sent| SimPacket::new(&sent, &self.nodes)).unzip();
                packets.extend(new);
                let mut new: Vec<(&mut SimPacket, String)> = packets[known..].iter_mut().zip(texts).collect();
                let mut closing = take_after_crash(&mut new, origin);
                keep_closing_packets(&mut closing, &self.powered_off);
                new.append(&mut closing);
                for (packet, text) in new {
                    self.packets_sent += 1;
                    packet.header.number = self.packets_sent;
                    let PacketHeader { from, to, .. } = packet.header;
                    let route = self.routes.get_mut(&(from, to)).expect("all nodes are linked");
                    packet.state = route.due(now, faults.link_faults(from, to));
                    sent.push((packet.header, text));
                }
            }
        });
        is_intact.then_some(sent).ok_or(
            "the program changes turmoil's links; remove its calls of `turmoil::partition`, `repair` and \
             `release`, and use `Campaign::inject`",
        )
    }

    /// Applies the active faults, and returns the packets that arrive in the next step.
    pub(super) fn arrivals(&mut self, now: Instant, faults: &ActiveFaults) -> Vec<PacketHeader> {
        let mut arrivals = Vec::new();
        for packets in self.links.values_mut().filter(|packets| !packets.is_empty()) {
            let mut packets: Vec<_> =
                packets.iter_mut().filter(|packet| packet.state != PacketState::Lost).collect();
            packets.sort_by_key(|packet| packet.header.number);
            // turmoil orders the data of a stream, but would let an RST overtake that data.
            let mut waiting_streams = BTreeSet::new();
            let mut paced_senders = BTreeSet::new();
            for packet in packets {
                let (PacketHeader { from, to, .. }, is_udp) = (packet.header, packet.kind == PacketKind::Udp);
                let route = self.routes.get_mut(&(from, to)).expect("all nodes are linked");
                let link = faults.link_faults(from, to);
                let is_cut = link.blocked || self.powered_off.contains(&to);
                packet.state = match packet.state {
                    _ if is_cut && is_udp => PacketState::Lost,
                    _ if is_cut || link.clogged => PacketState::Held,
                    PacketState::Held => {
                        // Abandoned connection attempts pile up, and turmoil panics if a backlog overflows.
                        packet.is_paced |= packet.kind == PacketKind::Syn;
                        route.due(now, link)
                    }
                    PacketState::Due(at)
                        if route.transmitted_at(at, packet.bytes, link) <= now
                            && (is_udp || !waiting_streams.contains(&(from, packet.ports)))
                            && (!packet.is_paced || paced_senders.insert(from)) =>
                    {
                        route.last_arrival = now;
                        arrivals.push(packet.header);
                        PacketState::Arrived
                    }
                    state => state,
                };
                if !is_udp && packet.state != PacketState::Arrived {
                    waiting_streams.insert((from, packet.ports));
                }
            }
        }
        arrivals
    }

    /// Hands the arrived packets to turmoil. Call this immediately before a step.
    pub(super) fn release(&mut self, sim: &Sim<'_>) {
        for (&(a, b), packets) in self.links.iter_mut().filter(|(_, packets)| !packets.is_empty()) {
            if packets.iter().all(|packet| packet.state == PacketState::Lost) {
                packets.clear();
                sim.partition(a, b);
                sim.hold(a, b);
            }
        }
        sim.links(|links| {
            for link in links {
                let Some(packets) = self.links.get_mut(&link.pair()) else { continue };
                let arrived =
                    link.zip(packets.iter()).filter(|(_, packet)| packet.state == PacketState::Arrived);
                arrived.for_each(|(sent, _)| sent.deliver());
                packets.retain(|packet| packet.state != PacketState::Arrived);
            }
        });
    }
}

/// Marks the moment of the current host's crash on its link to `peer`. turmoil's links cannot be inspected
/// during a step, but they keep their packets in the order of sending.
pub(super) fn mark_crash(peer: IpAddr) {
    let any: IpAddr =
        if peer.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let bound = pin!(UdpSocket::bind((any, 0))).poll(&mut Context::from_waker(Waker::noop()));
    let Poll::Ready(Ok(socket)) = bound else { unreachable!("turmoil binds a free port at once") };
    socket.try_send_to(CRASH_MARKER, (peer, 0)).expect("all nodes are linked");
}

/// Removes and returns the packets that their hosts sent after crashing.
fn take_after_crash<'a>(
    packets: &mut Vec<(&'a mut SimPacket, String)>,
    origin: PacketOrigin,
) -> Vec<(&'a mut SimPacket, String)> {
    let mut crashed = BTreeSet::new();
    let after_crash = packets.extract_if(.., |(packet, _)| {
        crashed.extend((packet.kind == PacketKind::CrashMarker).then_some(packet.header.from));
        origin == PacketOrigin::Destructors || crashed.contains(&packet.header.from)
    });
    after_crash.collect()
}

/// Of the packets that a host has sent after its crash, keeps those that its kernel would send: one
/// FIN or RST for each stream, unless the host has lost power. Their order in turmoil's queue is random, so
/// they are sorted, and paced so that they arrive in different steps.
fn keep_closing_packets(packets: &mut Vec<(&mut SimPacket, String)>, powered_off: &BTreeSet<Node>) {
    packets.retain(|(packet, _)| {
        !powered_off.contains(&packet.header.from) && matches!(packet.kind, PacketKind::Fin | PacketKind::Rst)
    });
    packets.sort_by_key(|(packet, _)| (packet.header.from, packet.ports, packet.kind == PacketKind::Fin));
    packets.dedup_by_key(|(packet, _)| (packet.header.from, packet.ports));
    packets.iter_mut().for_each(|(packet, _)| packet.is_paced = true);
}

impl LinkRoute {
    fn due(&mut self, now: Instant, link: LinkFaults) -> PacketState {
        PacketState::Due(now + self.rng.micros(LATENCY_US) + link.extra)
    }

    /// The time at which a packet that is due at `at` has passed a link with limited bandwidth.
    fn transmitted_at(&self, at: Instant, bytes: usize, link: LinkFaults) -> Instant {
        let transmission = |rate: u64| Duration::from_micros(bytes as u64 * 1_000 / rate.max(1));
        link.bytes_per_ms.map_or(at, |rate| at.max(self.last_arrival) + transmission(rate))
    }
}

impl SimPacket {
    /// A packet that is lost unless it is scheduled, and its description.
    fn new(sent: &SentRef<'_>, nodes: &BTreeMap<IpAddr, Node>) -> (Self, String) {
        let (kind, name, payload): (_, _, &[u8]) = match sent.protocol() {
            Protocol::Tcp(Segment::Syn(_)) => (PacketKind::Syn, "SYN", &[]),
            Protocol::Tcp(Segment::Data(_, bytes)) => (PacketKind::Data, "data", bytes),
            Protocol::Tcp(Segment::Fin(_)) => (PacketKind::Fin, "FIN", &[]),
            Protocol::Tcp(Segment::Rst) => (PacketKind::Rst, "RST", &[]),
            Protocol::Udp(Datagram(bytes)) if bytes == CRASH_MARKER => (PacketKind::CrashMarker, "", &[]),
            Protocol::Udp(Datagram(bytes)) => (PacketKind::Udp, "a datagram", bytes),
        };
        let (source, destination) = sent.pair();
        let ports = (source.port(), destination.port());
        let content = if payload.is_empty() { name.to_owned() } else { payload.escape_ascii().to_string() };
        let (from, to) = (nodes[&source.ip()], nodes[&destination.ip()]);
        let header = PacketHeader { number: 0, from, to, label: keyword(payload).unwrap_or(name).into() };
        let packet = SimPacket {
            header,
            kind,
            ports,
            bytes: payload.len(),
            state: PacketState::Lost,
            is_paced: false,
        };
        (packet, format!("{content} (port {} to {})", ports.0, ports.1))
    }
}

/// The word in capitals with which a message of a text protocol begins, such as `POST`.
fn keyword(payload: &[u8]) -> Option<&str> {
    let length = payload.iter().take_while(|byte| byte.is_ascii_uppercase()).count();
    str::from_utf8(&payload[..length]).ok().filter(|word| word.len() >= 3)
}
