//! The actions that the nemesis may take on a broker, and their translation to the faults of a scenario.

use crate::history::ClientIndex;
use crate::scenario::{BuggifyPoint, Direction, FaultKind, Scenario};
use crate::time;
use broker_core::ids::NodeId;
use broker_core::time::Duration;
use sans_io_sim::fault::Fault;
use sans_io_sim::nemesis::{Action, Limits};
use sans_io_sim::{FaultClass, Instant, Node, Rng};

/// How long a forced snapshot stays enabled: long enough for a busy node to finish one event loop iteration.
pub(super) const SNAPSHOT_WINDOW: Duration = Duration::from_millis(30);

/// The engine's actions. Each has its relative frequency at all points, and at rare markers.
const ENGINE_ACTIONS: [(Action, [u64; 2]); 17] = [
    (Action::Kill, [8, 6]),
    (Action::PowerLoss, [6, 6]),
    (Action::PowerLossGroup, [1, 1]),
    (Action::PowerLossStaggered, [5, 2]),
    (Action::Stop, [2, 1]),
    (Action::Any(FaultClass::CrashesAtDisk), [5, 2]),
    (Action::Any(FaultClass::FailingDisks), [1, 0]),
    (Action::Any(FaultClass::FullDisks), [3, 0]),
    (Action::Any(FaultClass::SlowDisks), [4, 0]),
    (Action::Any(FaultClass::Pauses), [4, 1]),
    (Action::Isolate, [4, 4]),
    (Action::IsolatePair, [2, 1]),
    (Action::Clog, [4, 1]),
    (Action::ResumeOutdated, [4, 0]),
    (Action::CutLink, [8, 2]),
    (Action::Reset, [6, 4]),
    (Action::Latency, [5, 0]),
];

/// The actions that are specific to the broker, with frequencies as in [`ENGINE_ACTIONS`]. The index is the
/// number of an [`Action::Custom`].
pub(super) const BROKER_ACTIONS: [(BrokerAction, [u64; 2]); 8] = [
    (BrokerAction::Snapshot, [3, 0]),
    (BrokerAction::FallBehind, [10, 0]),
    (BrokerAction::TransferLeadership, [4, 4]),
    (BrokerAction::Backpressure, [2, 0]),
    (BrokerAction::ResetClient, [6, 3]),
    (BrokerAction::TakeOverClient, [6, 3]),
    (BrokerAction::CrashClient, [2, 0]),
    (BrokerAction::StallClient, [3, 0]),
];

#[derive(Clone, Copy)]
pub(super) enum BrokerAction {
    /// The target takes a snapshot at once.
    Snapshot,
    /// The target node is down or isolated while the other replicas compact their logs, so it needs
    /// snapshots.
    FallBehind,
    /// The target node transfers the leadership of its Raft groups.
    TransferLeadership,
    /// The target refuses proposals, as under backpressure.
    Backpressure,
    ResetClient,
    /// The client reconnects, and the broker is not told that the old connection has ended.
    TakeOverClient,
    CrashClient,
    StallClient,
}

/// The nodes and the client that an action affects.
pub(super) struct ActionTargets {
    pub(super) node: NodeId,
    /// All nodes except the target node, in random order.
    pub(super) others: Vec<NodeId>,
    pub(super) client: ClientIndex,
}

/// The actions that `scenario` supports, and the broker's time scale. Also returns the actions for rare
/// markers.
pub(super) fn limits(scenario: &Scenario) -> (Limits, Vec<(Action, u64)>) {
    let engine =
        ENGINE_ACTIONS.into_iter().filter(|(action, _)| scenario.nodes_have_links() || !action.needs_peers());
    let own = BROKER_ACTIONS.into_iter().enumerate().filter(|(_, (action, _))| action.applies_to(scenario));
    let custom = |(number, (action, weights))| {
        (Action::Custom { number, is_outage: matches!(action, BrokerAction::FallBehind) }, weights)
    };
    let all: Vec<_> = engine.chain(own.map(custom)).collect();
    let [actions, marker_actions] =
        [0, 1].map(|column| all.iter().map(|(action, weights)| (*action, weights[column])).collect());
    let millis = Duration::from_millis;
    let limits = Limits {
        nodes: scenario.topology.nodes.len(),
        domains: Vec::new(),
        actions,
        durations: [(1, 64), (60, 900), (900, 2_500), (2_500, 12_000)]
            .map(|(min, max)| (millis(min), millis(max))),
        length_weights: [[7, 12, 9, 4]; 2],
        latency_max: millis(1_000),
        start_at: Instant::ZERO,
        heal_at: time::to_engine(scenario.phases.heal_at()),
    };
    (limits, marker_actions)
}

/// Translates a fault of [`ENGINE_ACTIONS`], and adjusts its duration so that it can affect a broker.
pub(super) fn from_engine(scenario: &Scenario, fault: Fault, duration: Duration) -> (FaultKind, Duration) {
    let id = |node: Node| scenario.topology.nodes[node.0].node;
    let at_least = |millis| duration.max(Duration::from_millis(millis));
    match fault {
        Fault::Kill(node) => (FaultKind::Kill { node: id(node) }, duration),
        Fault::PowerLoss(node) => (FaultKind::PowerLoss { node: id(node) }, duration),
        Fault::Stop(node) => (FaultKind::Stop { node: id(node) }, duration),
        Fault::Pause(node) => (FaultKind::Pause { node: id(node) }, duration),
        Fault::CrashAtDiskOp { node, ops, power } => {
            (FaultKind::CrashAtDiskOp { node: id(node), ops, power }, at_least(100))
        }
        Fault::CrashInRecovery { node, ops, times } => {
            (FaultKind::CrashInRecovery { node: id(node), ops, times }, at_least(400))
        }
        Fault::FailSync(node) => (FaultKind::FailSync { node: id(node) }, duration),
        Fault::FailWrite(node) => (FaultKind::FailWrite { node: id(node) }, duration),
        // A WAL notices a full disk only when it needs a new file.
        Fault::DiskFull(node) => (FaultKind::DiskFull { node: id(node) }, at_least(1_700)),
        Fault::SlowSync { node, extra_ms } => (FaultKind::SlowSync { node: id(node), extra_ms }, duration),
        Fault::Isolate(node) => (FaultKind::Isolate { node: id(node) }, duration),
        Fault::Partition(groups) => {
            let groups = groups.into_iter().map(|group| group.into_iter().map(id).collect()).collect();
            (FaultKind::Partition { groups }, duration)
        }
        Fault::Clog(node) => (FaultKind::Clog { node: id(node) }, duration),
        Fault::Block(from, to) => (FaultKind::PeerBlock { from: id(from), to: id(to) }, duration),
        Fault::Reset(a, b) => (FaultKind::PeerReset { a: id(a), b: id(b) }, Duration::ZERO),
        Fault::Latency { from, to, extra_ms } => {
            (FaultKind::PeerLatency { from: id(from), to: id(to), extra_ms }, duration)
        }
        other => unreachable!("no action of the broker yields {other:?}"),
    }
}

impl BrokerAction {
    fn applies_to(self, scenario: &Scenario) -> bool {
        match self {
            Self::Snapshot => true,
            Self::FallBehind | Self::TransferLeadership | Self::Backpressure => has_raft_peers(scenario),
            Self::ResetClient | Self::TakeOverClient | Self::CrashClient | Self::StallClient => {
                !scenario.clients.is_empty()
            }
        }
    }

    /// The faults that implement this action for `duration`, each with its own duration. They start at the
    /// same time, in the returned order.
    pub(super) fn faults(
        self,
        targets: &ActionTargets,
        duration: Duration,
        rng: &mut Rng,
    ) -> Vec<(FaultKind, Duration)> {
        let ActionTargets { node, ref others, client } = *targets;
        let buggify = |point, node| FaultKind::Buggify { point, node, one_in: 1 };
        match self {
            Self::Snapshot => vec![(buggify(BuggifyPoint::EarlySnapshot, Some(node)), SNAPSHOT_WINDOW)],
            Self::FallBehind => {
                let kinds =
                    [FaultKind::Kill { node }, FaultKind::PowerLoss { node }, FaultKind::Isolate { node }];
                let away = rng.pick(&kinds).clone();
                // The outage must span several ticks, because replicas compact their logs once per tick. The
                // link resets below discard the appends in flight to an isolated node.
                let duration = duration.max(Duration::from_millis(500));
                let resets = others.iter().filter(|_| away == FaultKind::Isolate { node });
                let resets =
                    resets.map(|other| (FaultKind::PeerReset { a: node, b: *other }, Duration::ZERO));
                let compaction = buggify(BuggifyPoint::EarlyCompaction, None);
                [(away.clone(), duration), (compaction, duration)].into_iter().chain(resets).collect()
            }
            Self::TransferLeadership => {
                let kind = buggify(BuggifyPoint::EarlyLeadershipTransfer, Some(node));
                vec![(kind, duration.clamp(Duration::from_millis(200), Duration::from_secs(2)))]
            }
            Self::Backpressure => {
                let kind = buggify(BuggifyPoint::RefuseProposal, Some(node));
                vec![(kind, duration.min(Duration::from_secs(1)))]
            }
            Self::ResetClient => vec![(FaultKind::Reset { client }, Duration::ZERO)],
            Self::TakeOverClient => vec![
                (FaultKind::HalfOpen { client }, Duration::ZERO),
                (FaultKind::ClientCrash { client }, Duration::ZERO),
            ],
            Self::CrashClient => vec![(FaultKind::ClientCrash { client }, duration)],
            Self::StallClient => {
                let direction = *rng.pick(&[Direction::ToBroker, Direction::ToClient, Direction::Both]);
                vec![(FaultKind::Stall { client, direction }, duration)]
            }
        }
    }
}

/// Whether the nodes replicate their logs to each other.
pub(super) fn has_raft_peers(scenario: &Scenario) -> bool {
    scenario.has_leaders() && scenario.nodes_have_links()
}
