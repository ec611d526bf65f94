//! The actions of the nemesis, and the faults that carry them out.

use crate::history::ClientNo;
use crate::scenario::{BuggifyPoint, Direction, FaultKind};
use broker_core::ids::NodeId;
use broker_core::time::Duration;
use sans_io_sim::Rng;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Action {
    Kill,
    PowerLoss,
    /// A majority of the nodes, including the target node, loses power at the same time.
    PowerLossOfMajority,
    PowerLossOfAll,
    Stop,
    /// The target crashes in one of its next disk calls.
    CrashInDiskCall,
    CrashInRecovery,
    DiskError,
    DiskFull,
    SlowSync,
    Pause,
    /// The target takes a snapshot at once.
    Snapshot,
    Isolate,
    /// The target node and one peer are partitioned from the other nodes.
    IsolatePair,
    Clog,
    /// The target is paused, and after that receives nothing from its peers for a while. It thus serves its
    /// clients from an outdated view.
    ResumeOutdated,
    CutLink,
    BlockOutbound,
    BlockInbound,
    ResetLink,
    DelayLink,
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

/// The feature that a scenario must have for a nemesis action to have an effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Needs {
    Node,
    Links,
    Leaders,
    Clients,
}

/// All actions, with their requirements and relative frequencies.
pub(super) const ACTIONS: [(Action, Needs, u64); 28] = [
    (Action::Kill, Needs::Node, 8),
    (Action::PowerLoss, Needs::Node, 6),
    (Action::PowerLossOfMajority, Needs::Links, 3),
    (Action::PowerLossOfAll, Needs::Links, 3),
    (Action::Stop, Needs::Node, 2),
    (Action::CrashInDiskCall, Needs::Node, 4),
    (Action::CrashInRecovery, Needs::Node, 1),
    (Action::DiskError, Needs::Node, 1),
    (Action::DiskFull, Needs::Node, 3),
    (Action::SlowSync, Needs::Node, 4),
    (Action::Pause, Needs::Node, 4),
    (Action::Snapshot, Needs::Node, 3),
    (Action::Isolate, Needs::Links, 4),
    (Action::IsolatePair, Needs::Links, 2),
    (Action::Clog, Needs::Links, 4),
    (Action::ResumeOutdated, Needs::Links, 4),
    (Action::CutLink, Needs::Links, 3),
    (Action::BlockOutbound, Needs::Links, 3),
    (Action::BlockInbound, Needs::Links, 2),
    (Action::ResetLink, Needs::Links, 6),
    (Action::DelayLink, Needs::Links, 5),
    (Action::FallBehind, Needs::Leaders, 10),
    (Action::TransferLeadership, Needs::Leaders, 4),
    (Action::Backpressure, Needs::Leaders, 2),
    (Action::ResetClient, Needs::Clients, 6),
    (Action::TakeOverClient, Needs::Clients, 6),
    (Action::CrashClient, Needs::Clients, 2),
    (Action::StallClient, Needs::Clients, 3),
];

/// The duration of a fault, relative to the broker's timeouts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Length {
    /// The fault lasts a few network round trips.
    RoundTrips,
    /// The fault is shorter than an election timeout.
    Ticks,
    /// The fault lasts long enough for a Raft election.
    Election,
    /// The fault lasts long enough for a silent peer link to time out.
    LinkTimeout,
    /// The fault lasts long enough for a gateway's lease at a shard leader to expire.
    Lease,
}

impl Length {
    pub(super) fn draw(rng: &mut Rng) -> Self {
        match rng.below(32) {
            0..7 => Length::RoundTrips,
            7..19 => Length::Ticks,
            19..28 => Length::Election,
            28..31 => Length::LinkTimeout,
            _ => Length::Lease,
        }
    }

    pub(super) fn duration(self, rng: &mut Rng) -> Duration {
        let (min_ms, max_ms) = match self {
            Length::RoundTrips => (1, 60),
            Length::Ticks => (60, 900),
            Length::Election => (900, 2_500),
            Length::LinkTimeout => (2_500, 6_000),
            Length::Lease => (7_500, 12_000),
        };
        Duration::from_micros(rng.between(min_ms * 1_000, max_ms * 1_000))
    }
}

/// The nodes and the client that an action affects.
pub(super) struct Targets {
    pub(super) node: NodeId,
    /// All nodes except the target node. An action on a link affects the link to the first of them.
    pub(super) others: Vec<NodeId>,
    pub(super) client: ClientNo,
}

/// A fault with its duration.
pub(super) type Timed = (FaultKind, Duration);

impl Action {
    /// Whether the action takes a node or a link out of service while it lasts.
    pub(super) fn is_outage(self) -> bool {
        !matches!(
            self,
            Action::SlowSync
                | Action::Snapshot
                | Action::ResetLink
                | Action::DelayLink
                | Action::TransferLeadership
                | Action::Backpressure
                | Action::ResetClient
                | Action::TakeOverClient
                | Action::CrashClient
                | Action::StallClient
        )
    }

    /// The faults that implement this action for `duration`. They start at the same time, in the returned
    /// order.
    pub(super) fn faults(self, targets: &Targets, duration: Duration, rng: &mut Rng) -> Vec<Timed> {
        let Targets { node, ref others, client } = *targets;
        let peer = others.first().copied().unwrap_or(node);
        let lasting = |kind| vec![(kind, duration)];
        let buggify = |point, node| FaultKind::Buggify { point, node, one_in: 1 };
        match self {
            Action::Kill => lasting(FaultKind::Kill { node }),
            Action::PowerLoss => lasting(FaultKind::PowerLoss { node }),
            Action::PowerLossOfMajority => {
                power_loss(node, &others[..others.len().div_ceil(2)], duration, rng)
            }
            Action::PowerLossOfAll => power_loss(node, others, duration, rng),
            Action::Stop => lasting(FaultKind::Stop { node }),
            Action::CrashInDiskCall => {
                let kind = FaultKind::CrashAtDiskOp {
                    node,
                    ops: log_uniform(1, 16, rng) as u32,
                    power: rng.chance(2, 3),
                };
                vec![(kind, duration.max(Duration::from_millis(100)))]
            }
            Action::CrashInRecovery => {
                let (ops, times) = (log_uniform(1, 16, rng) as u32, rng.between(1, 2) as u32);
                vec![(
                    FaultKind::CrashInRecovery { node, ops, times },
                    duration.max(Duration::from_millis(400)),
                )]
            }
            Action::DiskError if rng.chance(1, 2) => lasting(FaultKind::FailSync { node }),
            Action::DiskError => lasting(FaultKind::FailWrite { node }),
            // A WAL notices a full disk only when it needs a new file.
            Action::DiskFull => {
                vec![(FaultKind::DiskFull { node }, duration.max(Length::Election.duration(rng)))]
            }
            Action::SlowSync => lasting(FaultKind::SlowSync { node, extra_ms: log_uniform(10, 400, rng) }),
            Action::Pause => lasting(FaultKind::Pause { node }),
            Action::Snapshot => vec![(buggify(BuggifyPoint::EarlySnapshot, Some(node)), SNAPSHOT_WINDOW)],
            Action::Isolate => lasting(FaultKind::Isolate { node }),
            Action::IsolatePair => {
                lasting(FaultKind::Partition { groups: vec![vec![node, peer], others[1..].to_vec()] })
            }
            Action::Clog => lasting(FaultKind::Clog { node }),
            Action::ResumeOutdated => {
                let pause = duration.max(Length::Election.duration(rng) + Duration::from_secs(1));
                vec![
                    (FaultKind::Pause { node }, pause),
                    (FaultKind::Clog { node }, pause + Length::Ticks.duration(rng)),
                ]
            }
            Action::CutLink => vec![
                (FaultKind::PeerBlock { from: node, to: peer }, duration),
                (FaultKind::PeerBlock { from: peer, to: node }, duration),
            ],
            Action::BlockOutbound => lasting(FaultKind::PeerBlock { from: node, to: peer }),
            Action::BlockInbound => lasting(FaultKind::PeerBlock { from: peer, to: node }),
            Action::ResetLink => vec![(FaultKind::PeerReset { a: node, b: peer }, Duration::ZERO)],
            Action::DelayLink => {
                let (from, to) = *rng.pick(&[(node, peer), (peer, node)]);
                lasting(FaultKind::PeerLatency { from, to, extra_ms: log_uniform(10, 1_000, rng) })
            }
            Action::FallBehind => {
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
            Action::TransferLeadership => {
                let kind = buggify(BuggifyPoint::EarlyLeadershipTransfer, Some(node));
                vec![(kind, duration.clamp(Duration::from_millis(200), Duration::from_secs(2)))]
            }
            Action::Backpressure => {
                let kind = buggify(BuggifyPoint::RefuseProposal, Some(node));
                vec![(kind, duration.min(Duration::from_secs(1)))]
            }
            Action::ResetClient => vec![(FaultKind::Reset { client }, Duration::ZERO)],
            Action::TakeOverClient => vec![
                (FaultKind::HalfOpen { client }, Duration::ZERO),
                (FaultKind::ClientCrash { client }, Duration::ZERO),
            ],
            Action::CrashClient => lasting(FaultKind::ClientCrash { client }),
            Action::StallClient => {
                let direction = *rng.pick(&[Direction::ToBroker, Direction::ToClient, Direction::Both]);
                lasting(FaultKind::Stall { client, direction })
            }
        }
    }
}

/// How long a forced snapshot stays enabled: long enough for a busy node to finish one event loop iteration.
pub(super) const SNAPSHOT_WINDOW: Duration = Duration::from_millis(30);

/// Cuts the power of all given nodes at once, and restarts them at different times. The restart order
/// determines whose disks form the next majority.
fn power_loss(node: NodeId, others: &[NodeId], duration: Duration, rng: &mut Rng) -> Vec<Timed> {
    let nodes = [node].into_iter().chain(others.iter().copied());
    let late = Duration::from_millis(*rng.pick(&[0, 2_500]));
    let mut outage = |index: usize| {
        let is_late = rng.chance(if index == 0 { 2 } else { 1 }, 4);
        duration.min(Duration::from_secs(2)) * rng.between(1, 8) as u32 / 8
            + if is_late { late } else { Duration::ZERO }
    };
    nodes.enumerate().map(|(index, node)| (FaultKind::PowerLoss { node }, outage(index))).collect()
}

/// A number from `min` to `max`. Each power of two is about equally likely.
pub(super) fn log_uniform(min: u64, max: u64, rng: &mut Rng) -> u64 {
    let low = min << rng.below(u64::from((max / min).ilog2()).max(1));
    rng.between(low, if 4 * low > max { max } else { 2 * low })
}
