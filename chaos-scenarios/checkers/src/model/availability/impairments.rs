//! The ground truth about nodes and links. It comes from the injected faults and from the simulator's
//! records of processes and links.

use super::budget::{ELECTION_MAX, LINK_TIMEOUT, LatencyBudget};
use crate::model::{FaultWindow, Model};
use broker_core::event::Event;
use broker_core::ids::NodeId;
use broker_core::time::{Duration, Instant};
use sim::history::{DownReason, EventKind};
use sim::scenario::{BuggifyPoint, FaultKind};
use std::collections::BTreeMap;

/// The end of an interval that lasts beyond the run.
pub(crate) const NEVER: Instant = Instant::from_nanos(u64::MAX / 2);

/// A clock that deviates more than this may cause elections.
const TOLERATED_DRIFT_PPM: u32 = 200_000;
/// A node notices free disk space within this time, and tells its peers.
const SPACE_CHECK: Duration = Duration::from_millis(1_500);

/// The longest time that a snapshot transfer may take, including one retry after a timeout of 2 s.
const SNAPSHOT_TRANSFER: Duration = Duration::from_secs(3);

/// If a run's snapshot chunks are smaller than this, the checkers put no time limit on snapshot transfers.
const SMALL_PIECE_BYTES: usize = 4 << 10;

/// The node or link that an impairment (a fault's effect) applies to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ImpairmentTarget {
    Node(NodeId),
    /// Both directions between two nodes.
    Link(NodeId, NodeId),
}

impl ImpairmentTarget {
    /// Whether the traffic between two nodes passes through this node or link.
    pub(crate) fn is_on_path(self, one: NodeId, other: NodeId) -> bool {
        match self {
            ImpairmentTarget::Node(node) => node == one || node == other,
            ImpairmentTarget::Link(a, b) => (a, b) == (one, other) || (a, b) == (other, one),
        }
    }
}

/// How a fault affects a node or a link.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ImpairmentKind {
    /// The node or link may work, but with an unbounded delay.
    Slow,
    /// The node or link does not work, and its peers may not know that.
    Silent,
    /// The node or link does not work, and its peers know that.
    Down,
    /// The node is not a member.
    Absent,
}

/// An interval in which a node or a link does not work properly.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Impairment {
    pub(crate) target: ImpairmentTarget,
    pub(crate) effect: ImpairmentKind,
    pub(crate) from: Instant,
    pub(crate) until: Instant,
}

impl Impairment {
    pub(crate) fn overlaps(&self, from: Instant, until: Instant) -> bool {
        self.from <= until && from <= self.until
    }

    /// Whether the node or link certainly does not work.
    pub(crate) fn is_total(&self) -> bool {
        self.effect != ImpairmentKind::Slow
    }

    pub(super) fn is_slow_node(&self) -> bool {
        matches!(self.target, ImpairmentTarget::Node(_)) && !self.is_total()
    }
}

/// All impairments of a run, unordered.
pub(super) fn read(
    model: &Model<'_>,
    budget: &LatencyBudget,
    is_harmless: fn(&FaultKind) -> bool,
) -> Vec<Impairment> {
    let nodes = model.scenario.topology.nodes.iter().map(|spec| spec.node).collect();
    let mut reader = ImpairmentCollector { model, budget, nodes, found: Vec::new() };
    reader.read_processes();
    reader.read_links();
    for window in model.faults.windows.iter().filter(|window| !is_harmless(window.kind)) {
        reader.read_fault(window);
    }
    reader.read_snapshots();
    reader.read_thresholds();
    reader.read_repairs();
    reader.found
}

struct ImpairmentCollector<'m, 'a> {
    model: &'m Model<'a>,
    budget: &'m LatencyBudget,
    nodes: Vec<NodeId>,
    found: Vec<Impairment>,
}

impl ImpairmentCollector<'_, '_> {
    fn add(&mut self, target: ImpairmentTarget, effect: ImpairmentKind, from: Instant, until: Instant) {
        self.found.push(Impairment { target, effect, from, until });
    }

    fn links(&self) -> Vec<(NodeId, NodeId)> {
        let pairs = self.nodes.iter().flat_map(|a| self.nodes.iter().map(move |b| (*a, *b)));
        pairs.filter(|(a, b)| a < b && self.model.scenario.nodes_have_links()).collect()
    }

    /// Adds each node's impairments from its process state: before its first start, during graceful
    /// shutdowns, and while it was down.
    fn read_processes(&mut self) {
        let model = self.model;
        for spec in &model.scenario.topology.nodes {
            let (node, target) = (spec.node, ImpairmentTarget::Node(spec.node));
            let start_after = |after| {
                let start = model.faults.ups.iter().find(|(index, up)| *up == node && *index >= after);
                start.map_or(NEVER, |(index, _)| model.at(*index))
            };
            let mut started_at = start_after(0);
            self.add(target, ImpairmentKind::Down, Instant::ZERO, started_at);
            if spec.joins {
                self.read_join(node);
            }
            for down in model.faults.downs.iter().filter(|down| down.node == node) {
                let is_stopped = *down.why == DownReason::Stopped;
                let began_at = self.shutdown_requests(node).filter(|at| {
                    started_at < *at && *at <= down.at && (is_stopped || down.at <= *at + 2 * ELECTION_MAX)
                });
                if let Some(began_at) = began_at.min() {
                    self.add(target, ImpairmentKind::Slow, began_at, down.at);
                }
                started_at = start_after(down.index);
                let effect = if *down.why == DownReason::PowerLost {
                    ImpairmentKind::Silent
                } else {
                    ImpairmentKind::Down
                };
                // A stopped node stays a voter until its removal is committed.
                let is_gone = is_stopped && started_at == NEVER && model.faults.is_gone_for_good(node);
                match self.removed_at(node).filter(|_| is_gone) {
                    Some(removed_at) => {
                        if down.at < removed_at {
                            self.add(target, effect, down.at, removed_at);
                        }
                        self.add(target, ImpairmentKind::Absent, removed_at.max(down.at), NEVER);
                    }
                    None => self.add(target, effect, down.at, started_at),
                }
            }
        }
    }

    /// The times at which a node may have been asked to shut down gracefully.
    fn shutdown_requests(&self, node: NodeId) -> impl Iterator<Item = Instant> {
        let stops = self.model.faults.windows.iter().filter(move |window| {
            let stops =
                matches!(window.kind, FaultKind::Stop { .. }) || window.kind.upgrades_from().is_some();
            stops && window.kind.node() == Some(node)
        });
        stops.flat_map(|window| [window.from, window.until])
    }

    /// Marks a joining node as absent until the operator adds it, and then as slow until it learns that it is
    /// a member.
    fn read_join(&mut self, node: NodeId) {
        let added = self.model.faults.windows.iter().find(|window| {
            matches!(window.kind, FaultKind::Join { node: new } | FaultKind::Replace { new, .. } if *new == node)
        });
        let added_at = added.map_or(NEVER, |window| window.from);
        let mut records = self.model.history.records.iter();
        let joined =
            records.find(|record| matches!(record.kind, EventKind::Cluster { node: at, .. } if at == node));
        self.add(ImpairmentTarget::Node(node), ImpairmentKind::Absent, Instant::ZERO, added_at);
        self.add(
            ImpairmentTarget::Node(node),
            ImpairmentKind::Slow,
            added_at,
            joined.map_or(NEVER, |record| record.at),
        );
    }

    /// Marks a leaving node as slow from the time when any member reports its removal, because it then shuts
    /// down. Until then the node works normally.
    fn read_removal(&mut self, node: NodeId) {
        if let Some(at) = self.removed_at(node) {
            self.add(ImpairmentTarget::Node(node), ImpairmentKind::Slow, at, NEVER);
        }
    }

    /// When a member first reported the removal of `node` that the operator had requested.
    fn removed_at(&self, node: NodeId) -> Option<Instant> {
        let request = self.model.faults.windows.iter().find(|window| {
            matches!(window.kind, FaultKind::Leave { node: old } | FaultKind::Replace { old, .. } if *old == node)
        })?;
        let mut records = self.model.history.records[self.model.index_at(request.from)..].iter();
        let removed = records.find(|record| {
            matches!(&record.kind, EventKind::Cluster { members, .. } if !members.is_empty() && !members.contains(&node))
        });
        Some(removed?.at)
    }

    /// Marks each link as down for the times during which either of its nodes had no connection to the other.
    fn read_links(&mut self) {
        let ends = self.links().into_iter().flat_map(|(a, b)| [(a, b), (b, a)]);
        let mut down_since: BTreeMap<(NodeId, NodeId), Instant> =
            ends.map(|end| (end, Instant::ZERO)).collect();
        for record in &self.model.history.records {
            match record.kind {
                EventKind::PeerDown { node, peer } => _ = down_since.entry((node, peer)).or_insert(record.at),
                EventKind::NodeDown { node, .. } => {
                    for peer in self.nodes.iter().filter(|peer| **peer != node) {
                        down_since.entry((node, *peer)).or_insert(record.at);
                    }
                }
                EventKind::PeerUp { node, peer } => {
                    if let Some(from) = down_since.remove(&(node, peer)) {
                        self.add(ImpairmentTarget::Link(node, peer), ImpairmentKind::Down, from, record.at);
                    }
                }
                _ => {}
            }
        }
        for ((node, peer), from) in down_since {
            self.add(ImpairmentTarget::Link(node, peer), ImpairmentKind::Down, from, NEVER);
        }
    }

    fn read_fault(&mut self, window: &FaultWindow<'_>) {
        let FaultWindow { kind, from, until } = *window;
        let after = |extra_ms: u64| until + Duration::from_millis(2 * extra_ms);
        match *kind {
            // Nothing to add: the history's process and link records already show the effect of these faults.
            FaultKind::Kill { .. }
            | FaultKind::PowerLoss { .. }
            | FaultKind::CrashLeader { .. }
            | FaultKind::CrashAtDiskOp { .. }
            | FaultKind::CrashInRecovery { .. }
            | FaultKind::PermanentFailure { .. }
            | FaultKind::FailSync { .. }
            | FaultKind::FailWrite { .. }
            | FaultKind::Stop { .. }
            | FaultKind::Upgrade { .. }
            | FaultKind::UpgradeFrom { .. }
            | FaultKind::PeerReset { .. }
            // These faults impair no node and no link.
            | FaultKind::WallJump { .. }
            | FaultKind::SegmentRot { .. }
            | FaultKind::Join { .. }
            | FaultKind::Salvage { .. }
            | FaultKind::Drain { .. }
            | FaultKind::Backup { .. } | FaultKind::BridgedSites { .. }
            | FaultKind::BridgeRules { .. } | FaultKind::AdministerBridges { .. }
            | FaultKind::ChangeSettings { .. }
            | FaultKind::Admin { .. }
            | FaultKind::Archive { .. } | FaultKind::ArchiveStore { .. } | FaultKind::Alert { .. }
            | FaultKind::SetReplicas { .. } => {}
            FaultKind::ClockRate { ppm, .. } if ppm.unsigned_abs() <= TOLERATED_DRIFT_PPM => {}
            FaultKind::Pause { node } => self.add(ImpairmentTarget::Node(node), ImpairmentKind::Silent, from, until),
            FaultKind::SlowSync { node, extra_ms } => {
                self.add(ImpairmentTarget::Node(node), ImpairmentKind::Slow, from, after(extra_ms));
            }
            FaultKind::DiskFull { node } => self.add(ImpairmentTarget::Node(node), ImpairmentKind::Slow, from, until + SPACE_CHECK),
            // A small disk has no effect until the first node runs out of space.
            FaultKind::SmallDisk { node, .. } => {
                if let Some((at, ..)) = self.model.history.events().find(|(.., event)| **event == Event::DiskFull) {
                    self.add(ImpairmentTarget::Node(node), ImpairmentKind::Slow, at.max(from), NEVER);
                }
            }
            FaultKind::BitRot { node, .. }
            | FaultKind::Wipe { node }
            | FaultKind::RestoreCopy { node } => self.add(ImpairmentTarget::Node(node), ImpairmentKind::Slow, from, NEVER),
            FaultKind::Leave { node } | FaultKind::Replace { old: node, .. } => self.read_removal(node),
            FaultKind::PeerLatency { from: a, to: b, extra_ms } => {
                self.add(ImpairmentTarget::Link(a, b), ImpairmentKind::Slow, from, after(extra_ms));
            }
            FaultKind::PeerBandwidth { from: a, to: b, .. } | FaultKind::PacketLoss { from: a, to: b, .. } => {
                self.add(ImpairmentTarget::Link(a, b), ImpairmentKind::Slow, from, until);
            }
            FaultKind::PeerBlock { .. }
            | FaultKind::Partition { .. }
            | FaultKind::Isolate { .. }
            | FaultKind::Bridge { .. }
            | FaultKind::MajoritiesRing { .. } => self.cut(window, |a, b| kind.cuts(a, b) || kind.cuts(b, a)),
            FaultKind::Flap { a, b, .. } => {
                let closed_at = self.closed_between(a, b, until, until + LINK_TIMEOUT);
                self.add(ImpairmentTarget::Link(a, b), ImpairmentKind::Slow, from, closed_at.unwrap_or(until));
            }
            FaultKind::Clog { node } => self.cut(window, |a, b| a == node || b == node),
            FaultKind::IsolateLeader { shard, otherwise } => {
                let earlier = self.model.history.events().take_while(|(at, ..)| *at <= from);
                let elected = earlier
                    .filter(|(.., event)| matches!(event, Event::Leading { shard: led, .. } if *led == shard));
                let node = elected.last().map_or(otherwise, |(_, node, _)| node);
                self.cut(window, |a, b| a == node || b == node);
            }
            // Only the listed buggify points can delay requests indefinitely. The others impair nothing.
            FaultKind::Buggify { point, .. }
                if !matches!(
                    point,
                    BuggifyPoint::RefuseProposal
                        | BuggifyPoint::RefuseInternalProposal
                        | BuggifyPoint::SmallOutboxWindow
                ) => {}
            _ if kind.client().is_some() => {}
            // Any other fault counts as slowing down its node, or all nodes if the fault names none.
            _ => {
                for node in kind.node().map_or_else(|| self.nodes.clone(), |node| vec![node]) {
                    self.add(ImpairmentTarget::Node(node), ImpairmentKind::Slow, from, until + SPACE_CHECK);
                }
            }
        }
    }

    /// A window of a few messages for each round trip delays a burst without a bound.
    fn read_thresholds(&mut self) {
        if self.model.scenario.is_throttled() {
            for node in self.nodes.clone() {
                self.add(ImpairmentTarget::Node(node), ImpairmentKind::Slow, Instant::ZERO, NEVER);
            }
        }
    }

    /// A leader cannot deliver from a damaged segment until a peer has supplied a copy. Once nothing else is
    /// impaired, that may take as long as closing a dead link and retrying one request. A follower's files
    /// delay no client. A replica that receives the leader's snapshot needs the same copy, so the damage and
    /// the loss of the third replica are two failures.
    fn read_repairs(&mut self) {
        let (history, heal_at) = (self.model.history, self.model.scenario.phases.heal_at());
        let bound = LINK_TIMEOUT + SNAPSHOT_TRANSFER;
        let mut others: Vec<_> = self.found.iter().map(|one| (one.from, one.until.min(heal_at))).collect();
        others.sort_unstable();
        for (at, node, event) in history.events() {
            let Event::SegmentDamaged { file: damaged, .. } = event else { continue };
            let repair = history.events().find(|(later, of, event)| {
                *later >= at
                    && *of == node
                    && matches!(event, Event::SegmentRepaired { file } if file == damaged)
            });
            let limit =
                others.iter().fold(
                    at + bound,
                    |limit, &(from, until)| {
                        if from <= limit { limit.max(until + bound) } else { limit }
                    },
                );
            let until = repair.map_or(limit, |(at, ..)| at.min(limit));
            let is_in = |shard: u16| damaged.starts_with(&format!("messages-{shard:02x}-"));
            for (taken_at, follower, event) in history.events() {
                let Event::StateTaken { shard, from } = event else { continue };
                if *from == node && (at..=until + SNAPSHOT_TRANSFER).contains(&taken_at) && is_in(shard.0) {
                    self.add(ImpairmentTarget::Node(follower), ImpairmentKind::Slow, at, until.min(taken_at));
                }
            }
            // The first time from `at` on at which the node leads the file's shard.
            let mut leads_from = None;
            for (elected_at, leader, event) in history.events().take_while(|(later, ..)| *later <= until) {
                let Event::Leading { shard, .. } = event else { continue };
                let may_change = leads_from.is_none() || elected_at < at;
                if may_change && is_in(shard.0) {
                    leads_from = (leader == node).then_some(elected_at.max(at));
                }
            }
            if let Some(from) = leads_from {
                self.add(ImpairmentTarget::Node(node), ImpairmentKind::Slow, from, until);
            }
        }
    }

    /// A replica that has fallen behind the leader's log is slow until it has installed a snapshot. Another
    /// impairment restarts a transfer, so the replica may have been behind since an earlier one.
    fn read_snapshots(&mut self) {
        let mut nodes = self.model.scenario.topology.nodes.iter();
        let has_small_pieces = nodes.any(|spec| spec.groups.piece_bytes_max < SMALL_PIECE_BYTES);
        let windows = &self.model.faults.windows;
        let is_hindered = |from, until| {
            has_small_pieces
                || windows.iter().filter(|window| window.overlaps(from, until)).any(|window| {
                    matches!(
                        window.kind,
                        FaultKind::Buggify {
                            point: BuggifyPoint::AbortSnapshotTransfer | BuggifyPoint::SlowSnapshotEncoding,
                            ..
                        }
                    )
                })
        };
        for (at, node, event) in self.model.history.events() {
            let Event::StateTaken { from: leader, .. } = event else { continue };
            let earlier =
                self.found.iter().filter(|one| one.target.is_on_path(node, *leader) && one.until <= at);
            let limit = if is_hindered(Instant::ZERO, at) {
                Instant::ZERO
            } else {
                super::before(at, SNAPSHOT_TRANSFER)
            };
            let mut earlier = Vec::from_iter(earlier.map(|one| (one.until, one.from)));
            earlier.sort_unstable();
            // Go back until a gap between two impairments was long enough for a whole transfer.
            let (mut from, mut restarted_at) = earlier.pop().unwrap_or((limit, limit));
            while let Some((end, begin)) = earlier
                .pop_if(|(end, _)| *end + SNAPSHOT_TRANSFER > restarted_at || is_hindered(*end, restarted_at))
            {
                (from, restarted_at) = (end, restarted_at.min(begin));
            }
            let from = from.max(limit);
            self.add(ImpairmentTarget::Node(node), ImpairmentKind::Slow, from, at);
        }
    }

    /// The first time in an interval at which either end closed a link.
    fn closed_between(&self, a: NodeId, b: NodeId, from: Instant, until: Instant) -> Option<Instant> {
        let closed = self.found.iter().filter(|one| {
            let is_link =
                one.target == ImpairmentTarget::Link(a, b) || one.target == ImpairmentTarget::Link(b, a);
            is_link && one.effect == ImpairmentKind::Down && (from..=until).contains(&one.from)
        });
        closed.map(|one| one.from).min()
    }

    /// Adds the links that a fault cuts. A connection whose state a router has dropped stays dead after
    /// the fault, until it times out or is reset.
    fn cut(&mut self, window: &FaultWindow<'_>, is_cut: impl Fn(NodeId, NodeId) -> bool) {
        let timeout_at = window.from + LINK_TIMEOUT + self.budget.commit;
        for (a, b) in self.links().into_iter().filter(|(a, b)| is_cut(*a, *b)) {
            // A paused node notices the timeout when it resumes.
            let pauses = self
                .model
                .faults
                .windows
                .iter()
                .filter(|it| matches!(*it.kind, FaultKind::Pause { node } if node == a || node == b));
            let timeout_at = pauses.fold(timeout_at, |at, pause| {
                if pause.from <= at { at.max(pause.until + self.budget.commit) } else { at }
            });
            let closed_at = self.closed_between(a, b, window.from, timeout_at);
            self.add(ImpairmentTarget::Link(a, b), ImpairmentKind::Silent, window.from, window.until);
            if let Some(closed_at) = closed_at.filter(|closed_at| *closed_at > window.until) {
                self.add(ImpairmentTarget::Link(a, b), ImpairmentKind::Slow, window.until, closed_at);
            }
        }
    }
}
