//! The name and the targets of a fault: its node or client, and the links that it cuts.

use super::FaultKind;
use crate::history::ClientNo;
use broker_core::FeatureLevel;
use broker_core::ids::NodeId;
use sans_io_sim::Node;

impl FaultKind {
    /// All names, in alphabetical order.
    pub const ALL_NAMES: &[&str] = &[
        "backup",
        "bit rot",
        "block between nodes",
        "bridge",
        "bridged sites",
        "buggify",
        "client crash",
        "client stall",
        "clock rate",
        "clogged node",
        "crash at disk op",
        "crash in recovery",
        "crash of a leader",
        "drained node",
        "enhanced authentication",
        "failing sync",
        "failing write",
        "flapping link between nodes",
        "fragments",
        "full disk",
        "half-open",
        "isolated leader",
        "isolated node",
        "kill",
        "late acknowledgements",
        "latency",
        "latency between nodes",
        "lost node that is replaced",
        "memory pressure",
        "narrow road between nodes",
        "no acknowledgements",
        "node that joins",
        "node that leaves",
        "packet loss between nodes",
        "partition",
        "pause",
        "permanent failure",
        "power loss",
        "rate limit",
        "replaced node",
        "replica count change",
        "reset",
        "reset between nodes",
        "restored copy",
        "ring of majorities",
        "settings change",
        "slow reader",
        "slow sync",
        "small disk",
        "stall",
        "stop",
        "stranger",
        "upgrade",
        "wall clock jump",
        "wiped disk",
    ];

    /// The fault's name, for lists and timelines.
    pub const fn name(&self) -> &'static str {
        match self {
            FaultKind::Kill { .. } => "kill",
            FaultKind::PowerLoss { .. } => "power loss",
            FaultKind::CrashLeader { .. } => "crash of a leader",
            FaultKind::Stop { .. } => "stop",
            FaultKind::Pause { .. } => "pause",
            FaultKind::CrashAtDiskOp { .. } => "crash at disk op",
            FaultKind::CrashInRecovery { .. } => "crash in recovery",
            FaultKind::SlowSync { .. } => "slow sync",
            FaultKind::FailSync { .. } => "failing sync",
            FaultKind::FailWrite { .. } => "failing write",
            FaultKind::DiskFull { .. } => "full disk",
            FaultKind::BitRot { .. } => "bit rot",
            FaultKind::Wipe { .. } => "wiped disk",
            FaultKind::Latency { .. } => "latency",
            FaultKind::Reset { .. } => "reset",
            FaultKind::HalfOpen { .. } => "half-open",
            FaultKind::Stall { .. } => "stall",
            FaultKind::SlowReader { .. } => "slow reader",
            FaultKind::Fragment { .. } => "fragments",
            FaultKind::WallJump { .. } => "wall clock jump",
            FaultKind::ClockRate { .. } => "clock rate",
            FaultKind::ClientCrash { .. } => "client crash",
            FaultKind::ClientStall { .. } => "client stall",
            FaultKind::LateAck { .. } => "late acknowledgements",
            FaultKind::NoAck { .. } => "no acknowledgements",
            FaultKind::PeerLatency { .. } => "latency between nodes",
            FaultKind::PeerBandwidth { .. } => "narrow road between nodes",
            FaultKind::PacketLoss { .. } => "packet loss between nodes",
            FaultKind::PeerReset { .. } => "reset between nodes",
            FaultKind::PeerBlock { .. } => "block between nodes",
            FaultKind::Partition { .. } => "partition",
            FaultKind::Isolate { .. } => "isolated node",
            FaultKind::IsolateLeader { .. } => "isolated leader",
            FaultKind::Bridge { .. } => "bridge",
            FaultKind::Buggify { .. } => "buggify",
            FaultKind::MajoritiesRing { .. } => "ring of majorities",
            FaultKind::Flap { .. } => "flapping link between nodes",
            FaultKind::Clog { .. } => "clogged node",
            FaultKind::Join { .. } => "node that joins",
            FaultKind::Leave { .. } => "node that leaves",
            FaultKind::Drain { .. } => "drained node",
            FaultKind::Replace { lost: false, .. } => "replaced node",
            FaultKind::Replace { lost: true, .. } => "lost node that is replaced",
            FaultKind::Upgrade { .. } | FaultKind::UpgradeFrom { .. } => "upgrade",
            FaultKind::Stranger { .. } => "stranger",
            FaultKind::MemoryPressure { .. } => "memory pressure",
            FaultKind::RateLimit { .. } => "rate limit",
            FaultKind::EnhancedAuth { .. } => "enhanced authentication",
            FaultKind::RestoreCopy { .. } => "restored copy",
            FaultKind::Backup { .. } => "backup",
            FaultKind::BridgedSites { .. } => "bridged sites",
            FaultKind::ChangeSettings { .. } => "settings change",
            FaultKind::SetReplicas { .. } => "replica count change",
            FaultKind::PermanentFailure { .. } => "permanent failure",
            FaultKind::SmallDisk { .. } => "small disk",
        }
    }

    /// A short description of the fault.
    pub const fn about(&self) -> &'static str {
        match self {
            FaultKind::Kill { .. } => {
                "the process of a node is gone; what its system had of its writes survives"
            }
            FaultKind::PowerLoss { .. } => {
                "a machine is off; un-synced writes are lost, torn, or survive out of order; nobody is told"
            }
            FaultKind::CrashLeader { .. } => {
                "the node that leads a shard was killed, or its machine lost power"
            }
            FaultKind::Stop { .. } => "a node was told to stop, and did so in order",
            FaultKind::Buggify { .. } => "the broker takes a legal but rare path at one buggify point",
            FaultKind::Pause { .. } => "a node stands still; its connections stay",
            FaultKind::CrashAtDiskOp { .. } => "a node goes down in the middle of one of its next disk calls",
            FaultKind::CrashInRecovery { .. } => "the next recoveries of a node lose power in the middle",
            FaultKind::SlowSync { .. } => "syncs take longer",
            FaultKind::FailSync { .. } => "a sync fails, which ends the process",
            FaultKind::FailWrite { .. } => "a write fails, which ends the process",
            FaultKind::DiskFull { .. } => "files cannot be created or grown",
            FaultKind::SmallDisk { .. } => "a disk has a fixed capacity that its node can fill, for good",
            FaultKind::BitRot { .. } => "bits of what was on disk have flipped",
            FaultKind::Wipe { .. } => "a node came back under its number with an empty disk",
            FaultKind::Latency { .. } => "what a client and its node say to each other takes longer",
            FaultKind::Reset { .. } => "a client's connection was reset",
            FaultKind::HalfOpen { .. } => {
                "a client's connection is dead and nobody is told; new ones are not answered"
            }
            FaultKind::Stall { .. } => {
                "what a client and its node say to each other arrives at the end, one way or both"
            }
            FaultKind::SlowReader { .. } => "a client reads slowly",
            FaultKind::Fragment { .. } => "bytes arrive in small pieces",
            FaultKind::WallJump { .. } => "a wall clock has jumped, for good",
            FaultKind::ClockRate { .. } => "a monotonic clock runs fast or slow",
            FaultKind::ClientCrash { .. } => {
                "a client is gone; its session store survives if it is persistent"
            }
            FaultKind::ClientStall { .. } => "a client stands still",
            FaultKind::Join { .. } => "a node is to be a member",
            FaultKind::Leave { .. } => "a member is to hold nothing, and then to be none",
            FaultKind::Drain { .. } => "a member is to hold nothing for a while",
            FaultKind::Replace { .. } => "a node is to take the place of a member",
            FaultKind::ChangeSettings { .. } => "the operator changes the replicated settings at a member",
            FaultKind::SetReplicas { .. } => "the operator changes the number of replicas of every group",
            FaultKind::PermanentFailure { .. } => "a member has lost power, and never comes back",
            FaultKind::MemoryPressure { .. } => "a node is low on memory, and sheds load",
            FaultKind::RateLimit { .. } => "a node throttles clients that exceed a rate",
            FaultKind::EnhancedAuth { .. } => "a client authenticates with AUTH packets",
            FaultKind::RestoreCopy { .. } => "a node restarts from an earlier copy of its data directory",
            FaultKind::Backup { .. } => "the operator takes a backup, and restores it into another cluster",
            FaultKind::BridgedSites { .. } => "the nodes form two sites, which an MQTT bridge connects",
            FaultKind::LateAck { .. } => "a client answers late",
            FaultKind::NoAck { .. } => "a client does not answer",
            FaultKind::PeerLatency { .. } => "frames from one node to another take longer",
            FaultKind::PeerBandwidth { .. } => "the road from one node to another is narrow",
            FaultKind::PacketLoss { .. } => {
                "packets from one node to another are lost, and TCP retransmits them"
            }
            FaultKind::PeerReset { .. } => "the link between two nodes was reset; what was under way is lost",
            FaultKind::PeerBlock { .. } => "nothing gets from one node to another; the other way is free",
            FaultKind::Partition { .. } => "nothing gets from one group of nodes to another",
            FaultKind::Isolate { .. } => "a node is cut off from all others",
            FaultKind::IsolateLeader { .. } => "the node that leads a shard is cut off from all others",
            FaultKind::Bridge { .. } => "two halves hear nothing of each other, but one node hears both",
            FaultKind::MajoritiesRing { .. } => "every node hears a majority, and no two the same",
            FaultKind::Flap { .. } => "the link between two nodes is cut and free in turns",
            FaultKind::Clog { .. } => {
                "what a node sends to others and is sent by them is held up, and arrives at the end"
            }
            FaultKind::Stranger { .. } => "a client asks for the session of another user",
            FaultKind::Upgrade { .. } | FaultKind::UpgradeFrom { .. } => {
                "a node that ran an older program is down, and is started with today's at the end"
            }
        }
    }

    /// The node that the fault concerns, if it concerns a single node.
    pub const fn node(&self) -> Option<NodeId> {
        match self {
            FaultKind::Kill { node }
            | FaultKind::PowerLoss { node }
            | FaultKind::Stop { node }
            | FaultKind::Pause { node }
            | FaultKind::CrashAtDiskOp { node, .. }
            | FaultKind::CrashInRecovery { node, .. }
            | FaultKind::SlowSync { node, .. }
            | FaultKind::FailSync { node }
            | FaultKind::FailWrite { node }
            | FaultKind::DiskFull { node }
            | FaultKind::SmallDisk { node, .. }
            | FaultKind::BitRot { node, .. }
            | FaultKind::Wipe { node }
            | FaultKind::MemoryPressure { node, .. }
            | FaultKind::RateLimit { node, .. }
            | FaultKind::RestoreCopy { node }
            | FaultKind::WallJump { node, .. }
            | FaultKind::ClockRate { node, .. }
            | FaultKind::UpgradeFrom { node, .. }
            | FaultKind::Upgrade { node, .. } => Some(*node),
            _ => None,
        }
    }

    /// The newest feature level of the old binary, if the fault is an upgrade.
    pub const fn upgrades_from(&self) -> Option<FeatureLevel> {
        match self {
            FaultKind::Upgrade { .. } => Some(FeatureLevel::FIRST),
            FaultKind::UpgradeFrom { level, .. } => Some(*level),
            _ => None,
        }
    }

    /// The same fault for another node. A fault that concerns no single node stays as it is.
    #[must_use]
    pub fn at_node(mut self, other: NodeId) -> Self {
        match &mut self {
            FaultKind::Kill { node }
            | FaultKind::PowerLoss { node }
            | FaultKind::Stop { node }
            | FaultKind::Pause { node }
            | FaultKind::CrashAtDiskOp { node, .. }
            | FaultKind::CrashInRecovery { node, .. }
            | FaultKind::SlowSync { node, .. }
            | FaultKind::FailSync { node }
            | FaultKind::FailWrite { node }
            | FaultKind::DiskFull { node }
            | FaultKind::SmallDisk { node, .. }
            | FaultKind::BitRot { node, .. }
            | FaultKind::Wipe { node }
            | FaultKind::MemoryPressure { node, .. }
            | FaultKind::RateLimit { node, .. }
            | FaultKind::RestoreCopy { node }
            | FaultKind::WallJump { node, .. }
            | FaultKind::ClockRate { node, .. }
            | FaultKind::Isolate { node }
            | FaultKind::Clog { node }
            | FaultKind::UpgradeFrom { node, .. }
            | FaultKind::Upgrade { node, .. } => *node = other,
            _ => {}
        }
        self
    }

    /// The same fault for another client. A fault that concerns no client stays as it is.
    #[must_use]
    pub fn at_client(mut self, other: ClientNo) -> Self {
        match &mut self {
            FaultKind::Latency { client, .. }
            | FaultKind::Reset { client }
            | FaultKind::HalfOpen { client }
            | FaultKind::Stall { client, .. }
            | FaultKind::SlowReader { client, .. }
            | FaultKind::Fragment { client, .. }
            | FaultKind::ClientCrash { client }
            | FaultKind::ClientStall { client }
            | FaultKind::EnhancedAuth { client }
            | FaultKind::LateAck { client, .. }
            | FaultKind::BridgedSites { client, .. }
            | FaultKind::NoAck { client } => *client = other,
            _ => {}
        }
        self
    }

    /// Restricts the fault to a cluster of `nodes`. `None` if it targets a node outside that
    /// cluster.
    pub fn among(mut self, nodes: &[NodeId]) -> Option<Self> {
        let here = |node: &NodeId| nodes.contains(node);
        let concerned = match &mut self {
            FaultKind::CrashLeader { otherwise, .. } | FaultKind::IsolateLeader { otherwise, .. } => {
                here(otherwise)
            }
            FaultKind::PeerLatency { from, to, .. }
            | FaultKind::PeerBandwidth { from, to, .. }
            | FaultKind::PacketLoss { from, to, .. }
            | FaultKind::PeerBlock { from, to } => here(from) && here(to),
            FaultKind::PeerReset { a, b } | FaultKind::Flap { a, b, .. } => here(a) && here(b),
            FaultKind::Partition { groups } => {
                groups.iter_mut().for_each(|group| group.retain(here));
                true
            }
            FaultKind::Bridge { bridge, half } => {
                half.retain(here);
                here(bridge)
            }
            FaultKind::MajoritiesRing { order } => {
                order.retain(here);
                true
            }
            FaultKind::Isolate { node }
            | FaultKind::Clog { node }
            | FaultKind::Join { node }
            | FaultKind::Leave { node }
            | FaultKind::ChangeSettings { node, .. }
            | FaultKind::Buggify { node: Some(node), .. }
            | FaultKind::PermanentFailure { node }
            | FaultKind::Drain { node } => here(node),
            FaultKind::Replace { old, new, .. } => here(old) && here(new),
            other => other.node().is_none_or(|node| here(&node)),
        };
        concerned.then_some(self)
    }

    /// Whether the fault concerns the traffic between nodes.
    pub const fn is_between_nodes(&self) -> bool {
        matches!(
            self,
            FaultKind::PeerLatency { .. }
                | FaultKind::PeerBandwidth { .. }
                | FaultKind::PacketLoss { .. }
                | FaultKind::PeerReset { .. }
                | FaultKind::PeerBlock { .. }
                | FaultKind::Partition { .. }
                | FaultKind::Isolate { .. }
                | FaultKind::IsolateLeader { .. }
                | FaultKind::Bridge { .. }
                | FaultKind::MajoritiesRing { .. }
                | FaultKind::Flap { .. }
                | FaultKind::Clog { .. }
        )
    }

    /// Whether the fault blocks all traffic from `from` to `to`. For [`FaultKind::Flap`], this
    /// holds while the link is cut. [`FaultKind::IsolateLeader`] is not covered, because its target
    /// depends on the run.
    pub fn cuts(&self, from: NodeId, to: NodeId) -> bool {
        let engine_node = |node: NodeId| Node(usize::try_from(node.0).expect("a usize has 32 bits or more"));
        self.to_engine(engine_node).cuts(engine_node(from), engine_node(to))
    }

    /// The link that the fault resets when it begins, and again at each later cut.
    pub(crate) const fn resets(&self) -> Option<(NodeId, NodeId)> {
        match *self {
            FaultKind::PeerReset { a, b } | FaultKind::Flap { a, b, .. } => Some((a, b)),
            _ => None,
        }
    }

    /// The client that the fault concerns, if there is one.
    pub const fn client(&self) -> Option<ClientNo> {
        match self {
            FaultKind::Latency { client, .. }
            | FaultKind::Reset { client }
            | FaultKind::HalfOpen { client }
            | FaultKind::Stall { client, .. }
            | FaultKind::SlowReader { client, .. }
            | FaultKind::Fragment { client, .. }
            | FaultKind::ClientCrash { client }
            | FaultKind::ClientStall { client }
            | FaultKind::EnhancedAuth { client }
            | FaultKind::LateAck { client, .. }
            | FaultKind::NoAck { client }
            | FaultKind::BridgedSites { client, .. }
            | FaultKind::Stranger { client } => Some(*client),
            _ => None,
        }
    }
}
