//! Counts the bytes between sites: the frames of nodes, and the MQTT packets of remote clients and of bridges.

use super::{MeasurementEnvironment, Wan};
use crate::history::ClientIndex;
use crate::scenario::Scenario;
use broker_core::ids::{ConnId, NodeId};
use broker_core::internal::architecture::{split_by_purpose, traffic::TrafficClass};
use broker_core::time::Instant;
use std::collections::BTreeMap;
use std::ops::Range;

/// The bytes from one site to another, without the headers of TCP and of frames.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LinkBytes {
    /// Messages, with their acknowledgements and their replication.
    pub data: u64,
    /// Sessions and their subscriptions.
    pub subscriptions: u64,
    /// Heartbeats, elections, pings, and the control messages of an overlay.
    pub upkeep: u64,
    /// Like `subscriptions`, before the measurement window.
    pub initial_subscriptions: u64,
}

#[derive(Debug)]
pub(crate) struct TrafficMeter {
    wan: Wan,
    node_sites: BTreeMap<NodeId, usize>,
    window: Range<Instant>,
    /// The open connections that cross sites: the stream to the node, and the stream back.
    streams: BTreeMap<ConnId, [PacketStream; 2]>,
    pub(crate) links: BTreeMap<(usize, usize), LinkBytes>,
}

/// One direction of an MQTT connection.
#[derive(Debug)]
struct PacketStream {
    sites: (usize, usize),
    /// The incomplete fixed header of the next packet.
    header: Vec<u8>,
    /// The bytes of the current packet that have yet to pass.
    remaining: usize,
}

impl TrafficMeter {
    pub(crate) fn new(scenario: &Scenario, environment: &MeasurementEnvironment) -> Self {
        let (wan, nodes) = (environment.wan.clone(), scenario.topology.nodes.iter().map(|spec| spec.node));
        let whole_run = Instant::ZERO..scenario.phases.end_at();
        TrafficMeter {
            node_sites: nodes.zip(wan.node_sites.iter().copied()).collect(),
            wan,
            window: environment.cpu.as_ref().map_or(whole_run, |cpu| cpu.counted.clone()),
            streams: BTreeMap::new(),
            links: BTreeMap::new(),
        }
    }

    pub(crate) fn on_frame(&mut self, now: Instant, from: NodeId, to: NodeId, frame: &[u8]) {
        let sites = self.node_sites.get(&from).copied().zip(self.node_sites.get(&to).copied());
        if let Some(sites) = sites.filter(|(from, to)| from != to && now < self.window.end) {
            split_by_purpose(frame, &mut |purpose, bytes| self.count(now, sites, purpose, bytes));
        }
    }

    pub(crate) fn on_open(&mut self, now: Instant, conn: ConnId, client: ClientIndex, node: NodeId) {
        if !self.wan.uplinks.is_empty() {
            self.follow(conn, self.wan.site_at(client, now), self.node_sites[&node]);
        }
    }

    pub(crate) fn on_bridge_dialled(&mut self, conn: ConnId, from: NodeId, to: NodeId) {
        if !self.wan.uplinks.is_empty() {
            self.follow(conn, self.node_sites[&from], self.node_sites[&to]);
        }
    }

    /// Counts the packets of a connection if it crosses sites.
    fn follow(&mut self, conn: ConnId, from: usize, to: usize) {
        if from != to {
            let stream = |sites| PacketStream { sites, header: Vec::new(), remaining: 0 };
            self.streams.insert(conn, [(from, to), (to, from)].map(stream));
        }
    }

    pub(crate) fn on_sent(&mut self, now: Instant, conn: ConnId, bytes: &[u8]) {
        self.on_bytes(now, conn, 0, bytes);
    }

    pub(crate) fn on_received(&mut self, now: Instant, conn: ConnId, bytes: &[u8]) {
        self.on_bytes(now, conn, 1, bytes);
    }

    fn on_bytes(&mut self, now: Instant, conn: ConnId, direction: usize, bytes: &[u8]) {
        let Some(stream) = self.streams.get_mut(&conn).map(|streams| &mut streams[direction]) else { return };
        let (sites, packets) = (stream.sites, stream.split(bytes));
        packets.into_iter().for_each(|(purpose, bytes)| self.count(now, sites, purpose, bytes));
    }

    fn count(&mut self, now: Instant, sites: (usize, usize), purpose: TrafficClass, bytes: usize) {
        let link = self.links.entry(sites).or_default();
        let counter = match purpose {
            TrafficClass::Subscriptions if now < self.window.start => &mut link.initial_subscriptions,
            _ if !self.window.contains(&now) => return,
            TrafficClass::Data => &mut link.data,
            TrafficClass::Subscriptions => &mut link.subscriptions,
            TrafficClass::Upkeep => &mut link.upkeep,
        };
        *counter += bytes as u64;
    }
}

impl PacketStream {
    /// The purpose and the length of each packet whose fixed header ends in `bytes`.
    fn split(&mut self, mut bytes: &[u8]) -> Vec<(TrafficClass, usize)> {
        let mut packets = Vec::new();
        loop {
            let skipped = self.remaining.min(bytes.len());
            self.remaining -= skipped;
            let Some((&byte, rest)) = bytes[skipped..].split_first() else { return packets };
            bytes = rest;
            self.header.push(byte);
            // The Remaining Length has up to four bytes. Its last byte has no continuation bit.
            if self.header.len() == 5 || (self.header.len() > 1 && byte < 0x80) {
                let digits = self.header[1..].iter().rev();
                self.remaining = digits.fold(0, |length, digit| length << 7 | usize::from(digit & 0x7F));
                packets.push((TrafficClass::of_packet(self.header[0]), self.header.len() + self.remaining));
                self.header.clear();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{PacketStream, TrafficClass};

    #[test]
    fn packets_are_counted_wherever_the_stream_is_cut() {
        let bytes = [&[0x30, 0x80, 0x01][..], &[0xC0; 128], &[0xC0, 0], &[0x82, 1, 0x30]].concat();
        for size in 1..bytes.len() {
            let mut stream = PacketStream { sites: (0, 1), header: Vec::new(), remaining: 0 };
            let packets: Vec<_> = bytes.chunks(size).flat_map(|chunk| stream.split(chunk)).collect();
            assert_eq!(
                packets,
                [(TrafficClass::Data, 131), (TrafficClass::Upkeep, 2), (TrafficClass::Subscriptions, 3)]
            );
        }
    }
}
