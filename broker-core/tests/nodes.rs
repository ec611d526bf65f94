//! An in-memory test cluster. Frames have no latency unless they are blocked, and disk writes
//! complete instantly.

use broker_core::auth::{Decision, Permissions};
use broker_core::broker::{Node, OpenError};
use broker_core::event::Event;
use broker_core::ids::{ConnId, NodeId, ShardId};
use broker_core::limits::{GroupLimits, Limits};
use broker_core::membership::{Member, Placement};
use broker_core::time::{Duration, Instant, WallTime};
use broker_core::view::View;
use broker_core::view::health::Health;
use broker_core::wal::Recovered;
use broker_core::{
    Broker, ClusterSetup, Durability, FeatureLevel, Federation, Input, Output, Setup, TopicName, broker,
};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;
use std::sync::Arc;

/// The first byte of PUBACK.
const PUBACK: u8 = 0x40;
/// The first byte of CONNACK.
const CONNACK: u8 = 0x20;
/// The type byte of a Raft frame.
const RAFT: u8 = 0;
const CONN: ConnId = ConnId(1);
/// The connection of the client of [`Nodes::subscribe`].
const SUBSCRIBER: ConnId = ConnId(2);
const TICK: Duration = Duration::from_millis(100);
pub(crate) const SHARDS: u16 = 8;

/// A leadership event reported by a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct LeadershipEvent {
    pub(crate) at: Instant,
    pub(crate) node: NodeId,
    pub(crate) shard: ShardId,
    /// The target of a leadership transfer, or `None` if the node itself became leader.
    pub(crate) transfer_to: Option<NodeId>,
}

#[derive(Default)]
pub(crate) struct Nodes {
    founders: u32,
    /// Makes the nodes that start from now on federated.
    pub(crate) federation: Option<Federation>,
    /// The seed of the next node that starts.
    seed: u64,
    /// The persisted data of each node.
    pub(crate) disks: BTreeMap<NodeId, Recovered>,
    /// The log size at which nodes that start from now on take a snapshot.
    pub(crate) snapshot_log_bytes: u64,
    pub(crate) events: Vec<(NodeId, Event)>,
    /// The return codes of all CONNACKs.
    pub(crate) connacks: Vec<u8>,
    pub(crate) now: Instant,
    nodes: BTreeMap<NodeId, Node>,
    frames: VecDeque<(NodeId, NodeId, Bytes)>,
    /// Links that drop all frames, as (sender, receiver) pairs.
    pub(crate) blocked: BTreeSet<(NodeId, NodeId)>,
    pub(crate) leadership_events: Vec<LeadershipEvent>,
    /// The number of PUBACKs that the client received.
    pub(crate) acknowledged: usize,
    /// The bytes that the client of [`Nodes::subscribe`] received after its SUBACK.
    pub(crate) delivered: Vec<u8>,
    /// Whether the node has paused reading from the client.
    pub(crate) is_read_paused: bool,
    /// The number of Raft messages sent immediately in response to a frame, rather than on a tick.
    pub(crate) immediate_raft_messages: usize,
}

impl Nodes {
    /// A running cluster of `count` fully connected nodes, numbered from 1.
    pub(crate) fn new(count: u32, seed: u64) -> Self {
        let mut nodes = Nodes::stopped(count, seed);
        (1..=count).for_each(|node| nodes.start(NodeId(node)));
        nodes.settle();
        nodes
    }

    /// A cluster of founding members numbered from 1, none of which is running yet.
    pub(crate) fn stopped(founders: u32, seed: u64) -> Self {
        Nodes { founders, seed, snapshot_log_bytes: 1 << 20, ..Nodes::default() }
    }

    /// Starts a node on its disk, and links it to all running nodes.
    pub(crate) fn start(&mut self, node: NodeId) {
        self.start_as(FeatureLevel::NEWEST, node).expect("the node opens");
    }

    /// Like [`Nodes::start`], but simulates a build that supports feature levels up to `max_level`.
    pub(crate) fn start_as(&mut self, max_level: FeatureLevel, node: NodeId) -> Result<(), OpenError> {
        // A node that joins later is configured without founders.
        let founders = (1..=self.founders).map(NodeId).filter(|_| node.0 <= self.founders);
        let founders = founders.map(|node| (node, Member::plain(node, ""))).collect();
        self.seed += 1;
        let setup = Setup {
            node,
            seed: self.seed,
            limits: Limits::default(),
            durability: Durability::Sync,
            snapshot_log_bytes: self.snapshot_log_bytes,
            report_every: None,
            wall: WallTime::default() + self.now.saturating_since(Instant::ZERO),
            cluster: Some(ClusterSetup {
                founders,
                shards: SHARDS,
                replicas: 3,
                groups: GroupLimits::default(),
            }),
        };
        let disk = self.disks.entry(node).or_default().clone();
        let opened = match self.federation {
            Some(federation) => broker::open_federated(federation, setup, disk, self.now)?,
            None => broker::open_as(max_level, setup, disk, self.now)?,
        };
        let others: Vec<NodeId> = self.nodes.keys().copied().collect();
        self.nodes.insert(node, opened);
        others.into_iter().for_each(|other| self.link(node, other));
        Ok(())
    }

    pub(crate) fn link(&mut self, one: NodeId, other: NodeId) {
        self.input(one, Input::PeerUp { peer: other });
        self.input(other, Input::PeerUp { peer: one });
    }

    pub(crate) fn unlink(&mut self, one: NodeId, other: NodeId) {
        let between = |from: NodeId, to: NodeId| (from, to) == (one, other) || (from, to) == (other, one);
        self.frames.retain(|(from, to, _)| !between(*from, *to));
        for (node, peer) in [(one, other), (other, one)] {
            if self.nodes.contains_key(&node) {
                self.input(node, Input::PeerDown { peer });
            }
        }
    }

    /// Feeds one input to a node and processes its outputs. Outgoing frames are queued, not
    /// delivered.
    pub(crate) fn input(&mut self, to: NodeId, input: Input) {
        let (now, node) = (self.now, self.nodes.get_mut(&to).expect("the node is running"));
        let disk = self.disks.entry(to).or_default();
        let mut inputs = VecDeque::from([input]);
        while let Some(input) = inputs.pop_front() {
            node.handle(now, input);
            let mut outputs = Vec::new();
            node.drain(&mut outputs);
            for output in outputs {
                match output {
                    Output::Persist { write, records, .. } => {
                        disk.records.extend(records);
                        inputs.push_back(Input::Persisted { write });
                    }
                    Output::Snapshot(snapshot) => {
                        inputs.push_back(Input::SnapshotStored { upto: snapshot.upto });
                        disk.records.retain(|record| record.lsn > snapshot.upto);
                        disk.snapshot = Some(snapshot);
                    }
                    Output::SendPeer { peer, frame } => self.frames.push_back((to, peer, frame)),
                    Output::Event(Event::Leading { shard, .. }) => {
                        self.leadership_events.push(LeadershipEvent {
                            at: now,
                            node: to,
                            shard,
                            transfer_to: None,
                        });
                    }
                    Output::Event(Event::HandingOver { shard, to: requested }) => {
                        self.leadership_events.push(LeadershipEvent {
                            at: now,
                            node: to,
                            shard,
                            transfer_to: Some(requested),
                        });
                    }
                    Output::Event(event) => self.events.push((to, event)),
                    Output::Authenticate { conn, .. } => {
                        let decision = Decision::Allowed(Arc::new(Permissions::all()));
                        inputs.push_back(Input::Authenticated { conn, decision });
                    }
                    Output::ReadClient { on, .. } => self.is_read_paused = !on,
                    Output::SendClient { conn: SUBSCRIBER, bytes } => {
                        self.delivered.extend_from_slice(&bytes);
                    }
                    Output::SendClient { bytes, .. } if bytes[0] == CONNACK => self.connacks.push(bytes[3]),
                    Output::SendClient { bytes, .. } => self.acknowledged += usize::from(bytes[0] == PUBACK),
                    _ => {}
                }
            }
        }
    }

    /// Connects the test's client (MQTT 3.1.1) to a node.
    pub(crate) fn connect(&mut self, node: NodeId) {
        self.input(node, Input::ClientOpened { conn: CONN, peer: String::new() });
        let connect = b"\x10\x0d\0\x04MQTT\x04\x02\0\0\0\x01c";
        self.input(node, Input::ClientBytes { conn: CONN, bytes: Bytes::from_static(connect) });
        self.settle();
    }

    /// Like [`Nodes::connect`], with a will.
    pub(crate) fn connect_with_will(&mut self, node: NodeId) {
        self.input(node, Input::ClientOpened { conn: CONN, peer: String::new() });
        let connect = b"\x10\x13\0\x04MQTT\x04\x06\0\0\0\x01c\0\x01w\0\x01x";
        self.input(node, Input::ClientBytes { conn: CONN, bytes: Bytes::from_static(connect) });
        self.settle();
    }

    /// Connects a second client, which subscribes to topic `a` with QoS 0.
    pub(crate) fn subscribe(&mut self, node: NodeId) {
        self.input(node, Input::ClientOpened { conn: SUBSCRIBER, peer: String::new() });
        let packets = b"\x10\x0d\0\x04MQTT\x04\x02\0\0\0\x01s\x82\x06\0\x01\0\x01a\0";
        self.input(node, Input::ClientBytes { conn: SUBSCRIBER, bytes: Bytes::from_static(packets) });
        self.settle();
        assert_eq!(
            std::mem::take(&mut self.delivered),
            b"\x20\x02\0\0\x90\x03\0\x01\0",
            "CONNACK and SUBACK"
        );
    }

    /// The client sends `packet`.
    pub(crate) fn send(&mut self, node: NodeId, packet: &'static [u8]) {
        self.input(node, Input::ClientBytes { conn: CONN, bytes: Bytes::from_static(packet) });
    }

    /// Removes the frame in flight that contains `bytes`.
    pub(crate) fn take_frame(&mut self, bytes: &[u8]) -> Bytes {
        let mut frames = self.frames.iter();
        let index = frames.position(|(_, _, frame)| frame.windows(bytes.len()).any(|part| part == bytes));
        index.and_then(|index| self.frames.remove(index)).expect("such a frame is in flight").2
    }

    /// The client sends DISCONNECT, and keeps its socket open.
    pub(crate) fn disconnect(&mut self, node: NodeId) {
        self.input(node, Input::ClientBytes { conn: CONN, bytes: Bytes::from_static(b"\xe0\0") });
    }

    /// The client closes its socket.
    pub(crate) fn hang_up(&mut self, node: NodeId) {
        self.input(node, Input::ClientClosed { conn: CONN });
    }

    /// The client publishes with QoS 1 to a topic of `shard`.
    pub(crate) fn publish(&mut self, node: NodeId, shard: ShardId) {
        self.send_publish(node, shard, 0x32);
    }

    /// Like [`Nodes::publish`], with RETAIN, so that the message needs a Raft log entry.
    pub(crate) fn publish_retained(&mut self, node: NodeId, shard: ShardId) {
        self.send_publish(node, shard, 0x33);
    }

    fn send_publish(&mut self, node: NodeId, shard: ShardId, first_byte: u8) {
        let placement = Placement::new(SHARDS);
        let names = ('a'..='z').flat_map(|one| ('a'..='z').map(move |other| format!("{one}{other}")));
        let is_of = |name: &String| {
            let topic = TopicName::parse(name.as_str().into()).expect("two letters");
            placement.topic_shard(&topic) == shard
        };
        let name = names.into_iter().find(is_of).expect("a topic of each shard");
        let bytes = [&[first_byte, 7, 0, 2], name.as_bytes(), &[0, 1, b'x']].concat().into();
        self.input(node, Input::ClientBytes { conn: CONN, bytes });
    }

    /// The client publishes a retained QoS 0 message.
    pub(crate) fn retain(&mut self, node: NodeId) {
        self.input(node, Input::ClientBytes { conn: CONN, bytes: Bytes::from_static(b"\x31\x04\0\x01aX") });
    }

    /// Delivers frames until none is in flight.
    pub(crate) fn settle(&mut self) {
        while let Some((from, to, frame)) = self.frames.pop_front() {
            if self.nodes.contains_key(&to) && !self.blocked.contains(&(from, to)) {
                let before = self.frames.len();
                self.input(to, Input::PeerFrame { peer: from, frame });
                self.immediate_raft_messages +=
                    self.frames.range(before..).filter(|(_, _, frame)| frame[1] == RAFT).count();
            }
        }
    }

    /// Advances time, tick by tick.
    pub(crate) fn advance(&mut self, time: Duration) {
        let end = self.now + time;
        while self.now < end {
            self.now = self.now + TICK;
            let all: Vec<NodeId> = self.nodes.keys().copied().collect();
            all.into_iter().for_each(|node| self.input(node, Input::Wake));
            self.settle();
        }
    }

    pub(crate) fn health(&self, node: NodeId) -> Health {
        self.nodes[&node].view().and_then(View::health).expect("a member reports its health")
    }

    /// Advances time, and wakes `node` only at its own deadlines.
    pub(crate) fn run_timers(&mut self, node: NodeId, time: Duration) {
        let end = self.now + time;
        while let Some((at, _)) = self.nodes[&node].deadline().filter(|(at, _)| *at <= end) {
            self.now = self.now.max(at);
            self.input(node, Input::Wake);
            self.settle();
        }
        self.now = end;
    }

    /// The unacknowledged positions of the hub queue that the leader of `shard` keeps for `gateway`.
    pub(crate) fn hub_queue(&self, shard: ShardId, gateway: NodeId) -> Range<u64> {
        let id = self.nodes[&gateway].stream_view(shard).expect("the node is a member").gateway;
        let leader = self.nodes[&self.leaders()[&shard]].internals().expect("the node is a member");
        let view = leader.leader_view(shard, gateway).expect("the node leads the shard");
        let hub = view.state.hub(id).expect("the gateway has subscribed");
        hub.base().0..hub.tail().0
    }

    pub(crate) fn may_stop(&self, node: u32) -> bool {
        self.nodes[&NodeId(node)].may_stop()
    }

    /// Kills a node's process and closes its links.
    pub(crate) fn kill(&mut self, node: NodeId) {
        self.nodes.remove(&node);
        let others: Vec<NodeId> = self.nodes.keys().copied().collect();
        others.into_iter().for_each(|other| self.unlink(node, other));
    }

    /// The preferred leader of each group.
    pub(crate) fn preferred(&self) -> BTreeMap<ShardId, NodeId> {
        let (_, node) = self.nodes.first_key_value().expect("there are nodes");
        node.directory().expect("the node is a cluster member").leaders()
    }

    /// The node that most recently reported becoming leader of each group.
    pub(crate) fn leaders(&self) -> BTreeMap<ShardId, NodeId> {
        let led = self.leadership_events.iter().filter(|event| event.transfer_to.is_none());
        led.map(|event| (event.shard, event.node)).collect()
    }

    /// The leadership transfers requested since `from`.
    pub(crate) fn transfers_since(&self, from: Instant) -> Vec<LeadershipEvent> {
        self.leadership_events
            .iter()
            .copied()
            .filter(|event| event.transfer_to.is_some() && event.at >= from)
            .collect()
    }

    /// Injects a frame in which `leader`, in `term`, asks the subscriber's gateway `subscriber` to
    /// acknowledge an unlogged publish to the `publisher` node. Returns the destination and type of
    /// each resulting frame.
    pub(crate) fn ask_to_vouch(
        &mut self,
        shard: ShardId,
        term: u8,
        (leader, subscriber, publisher): (NodeId, NodeId, NodeId),
    ) -> Vec<(NodeId, u8)> {
        let [shard, publisher] =
            [u32::from(shard.0), publisher.0].map(|number| u8::try_from(number).expect("the ID fits u8"));
        let frame = Bytes::copy_from_slice(&[6, 0x28, shard, term, 1, publisher, 1, 0, 1, 7]);
        self.input(subscriber, Input::PeerFrame { peer: leader, frame });
        // Ignore Raft frames that were piggybacked on the response.
        let event = self.frames.drain(..).filter(|(_, _, frame)| frame[1] != RAFT);
        event.map(|(_, to, frame)| (to, frame[1])).collect()
    }
}
