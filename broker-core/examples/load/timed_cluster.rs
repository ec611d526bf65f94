//! Three nodes whose links and disks take simulated time, so that writes share fsyncs as in a real node.

use crate::nodes;
use broker_core::auth::{Decision, Permissions};
use broker_core::broker::Node;
use broker_core::codec::packet::Ack;
use broker_core::codec::{Framer, PACKET_BYTES_MAX, Packet, ReasonCode, Version, decode, encode};
use broker_core::ids::{ConnId, NodeId, WriteId};
use broker_core::internal::architecture::ownership::FoundingKey;
use broker_core::time::{Duration, Instant};
use broker_core::{Broker, Durability, Input, Output};
use bytes::BytesMut;
use std::collections::VecDeque;
use std::sync::Arc;

/// The step of the clock, and the delay of a frame or a client's packet.
const STEP: Duration = Duration::from_micros(100);
/// The duration of an fsync. It is short, because a slower disk would batch more writes.
const SYNC_TIME: Duration = Duration::from_micros(300);
/// A member's default of `storage.sync_delay_max_ms`.
const SYNC_DELAY_MAX: Duration = Duration::from_millis(500);
/// The default of `sys_interval_s`.
pub(crate) const REPORT_INTERVAL: Duration = Duration::from_secs(10);
const REPLY_TIMEOUT: Duration = Duration::from_secs(5);

/// The nodes and their MQTT 3.1.1 clients, which acknowledge each delivery at once.
pub(crate) struct TimedCluster {
    hosts: Vec<TimedHost>,
    /// Indexed by the connection's identifier, less one.
    clients: Vec<Client>,
    pub(crate) now: Instant,
    pub(crate) delivered: usize,
}

struct TimedHost {
    node: Node,
    inputs: Vec<Input>,
    disk: TimedDisk,
}

struct Client {
    host: usize,
    framer: Framer,
    replies: VecDeque<Packet>,
}

/// Runs one fsync at a time, which covers all writes before its start.
#[derive(Default)]
struct TimedDisk {
    /// The last write that awaits an fsync, and when that fsync is due.
    queued: Option<(WriteId, Instant)>,
    /// The last write of the running fsync, and when that fsync ends.
    syncing: Option<(WriteId, Instant)>,
    fsyncs: u32,
}

impl TimedCluster {
    pub(crate) fn new() -> Self {
        let nodes = nodes::open(3, Durability::Sync, FoundingKey::DEFAULT, Some(REPORT_INTERVAL));
        let hosts =
            nodes.into_iter().map(|(node, inputs)| TimedHost { node, inputs, disk: TimedDisk::default() });
        TimedCluster { hosts: hosts.collect(), clients: Vec::new(), now: Instant::ZERO, delivered: 0 }
    }

    /// The fsyncs of all nodes so far.
    pub(crate) fn fsyncs(&self) -> u32 {
        self.hosts.iter().map(|host| host.disk.fsyncs).sum()
    }

    /// Opens a connection for the device with this number. Devices are spread over the nodes.
    pub(crate) fn open(&mut self, device: usize) -> ConnId {
        let host = device % self.hosts.len();
        self.clients.push(Client { host, framer: Framer::new(PACKET_BYTES_MAX), replies: VecDeque::new() });
        let conn = ConnId(self.clients.len() as u64);
        self.hosts[host].inputs.push(Input::ClientOpened { conn, peer: String::new() });
        conn
    }

    pub(crate) fn send(&mut self, conn: ConnId, packet: &Packet) {
        let mut bytes = BytesMut::new();
        encode(Version::V3, packet, &mut bytes);
        let host = self.client(conn).host;
        self.hosts[host].inputs.push(Input::ClientBytes { conn, bytes: bytes.freeze() });
    }

    /// Sends `packet`, and runs until the reply arrives.
    pub(crate) fn request(&mut self, conn: ConnId, packet: &Packet) -> Packet {
        self.send(conn, packet);
        let deadline = self.now + REPLY_TIMEOUT;
        loop {
            if let Some(reply) = self.client(conn).replies.pop_front() {
                return reply;
            }
            assert!(self.now < deadline, "no reply to {packet:?}");
            self.step();
        }
    }

    pub(crate) fn run_for(&mut self, time: Duration) {
        let end = self.now + time;
        while self.now < end {
            self.step();
        }
    }

    fn client(&mut self, conn: ConnId) -> &mut Client {
        &mut self.clients[conn.0 as usize - 1]
    }

    fn step(&mut self) {
        let now = self.now + STEP;
        self.now = now;
        let outputs: Vec<Vec<Output>> = self.hosts.iter_mut().map(|host| host.turn(now)).collect();
        for (index, outputs) in outputs.into_iter().enumerate() {
            for output in outputs {
                self.carry_out(index, output);
            }
            self.hosts[index].disk.start_due_sync(now);
        }
    }

    fn carry_out(&mut self, index: usize, output: Output) {
        match output {
            Output::SendClient { conn, bytes } => {
                self.hosts[index].inputs.push(Input::ClientSent { conn, bytes: bytes.len() });
                self.client(conn).framer.push(bytes);
                self.read_packets(conn);
            }
            Output::Authenticate { conn, .. } => {
                let decision = Decision::Allowed(Arc::new(Permissions::all()));
                self.hosts[index].inputs.push(Input::Authenticated { conn, decision });
            }
            Output::Persist { write, urgent, .. } => {
                let due = if urgent { self.now } else { self.now + SYNC_DELAY_MAX };
                self.hosts[index].disk.queue(write, due);
            }
            Output::SendPeer { peer, frame } => {
                let from = NodeId(u32::try_from(index).expect("few nodes") + 1);
                self.hosts[peer.0 as usize - 1].inputs.push(Input::PeerFrame { peer: from, frame });
            }
            _ => {}
        }
    }

    fn read_packets(&mut self, conn: ConnId) {
        while let Some(frame) = self.client(conn).framer.next_frame().expect("the frame is valid") {
            match decode(Version::V3, frame).expect("the packet is valid") {
                Packet::Publish(publish) => {
                    self.delivered += 1;
                    let id = publish.id.expect("deliveries have QoS 1");
                    self.send(conn, &Packet::PubAck(Ack::new(id, ReasonCode::Success)));
                }
                reply => self.client(conn).replies.push_back(reply),
            }
        }
    }
}

impl TimedHost {
    /// Runs an event-loop turn, if the node has any input.
    fn turn(&mut self, now: Instant) -> Vec<Output> {
        if let Some((write, _)) = self.disk.syncing.take_if(|(_, end)| *end <= now) {
            self.inputs.push(Input::Persisted { write });
        }
        if self.node.deadline().is_some_and(|(at, _)| at <= now) {
            self.inputs.push(Input::Wake);
        }
        let mut outputs = Vec::new();
        if !self.inputs.is_empty() {
            for input in self.inputs.drain(..) {
                self.node.handle(now, input);
            }
            self.node.drain(&mut outputs);
        }
        outputs
    }
}

impl TimedDisk {
    fn queue(&mut self, write: WriteId, due: Instant) {
        self.queued = Some((write, self.queued.map_or(due, |(_, earlier)| earlier.min(due))));
    }

    fn start_due_sync(&mut self, now: Instant) {
        if self.syncing.is_none()
            && let Some((write, _)) = self.queued.take_if(|(_, due)| *due <= now)
        {
            self.syncing = Some((write, now + SYNC_TIME));
            self.fsyncs += 1;
        }
    }
}
