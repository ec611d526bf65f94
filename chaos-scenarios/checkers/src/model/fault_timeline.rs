//! The conditions of a run: which faults were active when, when nodes were down, and how wrong the
//! clocks may have been.

mod clocks;

use super::RecordIndex;
use super::admin::AdminLog;
use super::availability::Availability;
use broker_core::event::Event;
use broker_core::ids::{ConnId, NodeId};
use broker_core::time::{Duration, Instant};
use broker_core::{Durability, FeatureLevel};
use clocks::ClockErrors;
use sim::history::{ClientIndex, DownReason, EventKind, History, SocketTimes};
use sim::scenario::{Architecture, FaultKind, Scenario};
use std::collections::BTreeMap;
use std::sync::OnceLock;

/// After a crash, the broker may record a session's disconnect time up to this much too late, because it
/// estimates the time of the crash from the last log entry on disk (`docs/internals/shards.md`).
pub const LATE_DETACH: Duration = Duration::from_secs(10);

/// How long a cluster must be free of faults until every earlier change has reached all nodes. This is longer
/// than a gateway's lease and an election together.
pub const SETTLING: Duration = Duration::from_secs(12);

/// How long a fault-free cluster takes, elections included, to propagate one shard's committed change to all
/// other shards.
const CATCHING_UP: Duration = Duration::from_secs(3);

/// How long nodes take to elect new leaders after a disturbance.
const ELECTION: Duration = Duration::from_secs(5);

/// The faults, node downtimes and clock errors of a run, for use by the checkers.
#[derive(Debug)]
pub struct FaultTimeline<'a> {
    pub(super) scenario: &'a Scenario,
    /// The faults, each with the time during which it was active. Administrative commands, changes of the
    /// settings, and the faults of the archive and the alerts are omitted, because they must disturb nothing else.
    pub windows: Vec<FaultWindow<'a>>,
    pub(crate) admin: AdminLog<'a>,
    /// When nodes went down, in order.
    pub downs: Vec<NodeOutage<'a>>,
    /// When nodes came up, in order.
    pub ups: Vec<(RecordIndex, NodeId)>,
    /// When the nodes of a cluster were disturbed: by faults, by nodes that were down, by links
    /// that came up or broke, or by a change of leader. Unordered. Empty for a single node.
    disturbances: Vec<(Instant, Instant)>,
    /// The same without the faults of clients.
    node_disturbances: Vec<(Instant, Instant)>,
    /// Each downtime of a node: the node, when it went down, and when it was up again.
    outages: Vec<(NodeId, Instant, Instant)>,
    /// The first report of each connection that its gateway has refused or removed.
    pub(super) gateway_closes: BTreeMap<ConnId, ConnectionClose>,
    pub(super) sockets: Option<&'a BTreeMap<ConnId, SocketTimes>>,
    clock_errors: ClockErrors,
    has_exact_timing: bool,
    /// The cache of `Model::availability`.
    pub(super) availability: OnceLock<Option<Availability>>,
    /// When a node reported that it had won an election.
    elections: Vec<Instant>,
    /// The record at which all faults ended.
    pub healed: Option<RecordIndex>,
    /// The end of the run, if it has one.
    pub end: Option<RecordIndex>,
    /// When the last record was made.
    pub last_at: Instant,
}

/// A fault and the time during which it was active.
#[derive(Debug)]
pub struct FaultWindow<'a> {
    /// The kind of the fault.
    pub kind: &'a FaultKind,
    /// The start of the fault.
    pub from: Instant,
    /// The end of the fault.
    pub until: Instant,
}

impl FaultWindow<'_> {
    pub(crate) fn overlaps(&self, from: Instant, until: Instant) -> bool {
        self.from <= until && from <= self.until
    }

    /// Whether the fault is an operator action that moves replicas, such as adding, removing or draining a
    /// node.
    pub(crate) fn changes_membership(&self) -> bool {
        changes_membership(self.kind)
    }
}

/// The moment at which a node refused or removed a connection, and its MQTT 5 reason code.
///
/// A report never justifies a close. It only narrows the search for a cause: a full disk cannot excuse a close
/// that the node has reported as a takeover, although an MQTT 3.1.1 client sees no difference.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ConnectionClose {
    pub(crate) at: Instant,
    pub(crate) code: u8,
}

/// A node that went down.
#[derive(Debug)]
pub struct NodeOutage<'a> {
    /// The index of the history record that reports the node as down.
    pub index: RecordIndex,
    /// When the node went down.
    pub at: Instant,
    /// The node that went down.
    pub node: NodeId,
    /// Why the node went down.
    pub why: &'a DownReason,
}

impl<'a> FaultTimeline<'a> {
    pub(super) fn new(scenario: &'a Scenario, history: &'a History) -> Self {
        let last_at = history.records.last().map_or(Instant::ZERO, |record| record.at);
        let mut faults = FaultTimeline {
            scenario,
            windows: Vec::new(),
            admin: AdminLog::new(scenario, history),
            downs: Vec::new(),
            ups: Vec::new(),
            disturbances: Vec::new(),
            node_disturbances: Vec::new(),
            outages: Vec::new(),
            gateway_closes: BTreeMap::new(),
            sockets: None,
            clock_errors: ClockErrors::default(),
            has_exact_timing: false,
            availability: OnceLock::new(),
            elections: Vec::new(),
            healed: None,
            end: None,
            last_at,
        };
        for (index, record) in history.records.iter().enumerate() {
            match &record.kind {
                EventKind::FaultStarted { fault } => {
                    let until = history.records[index..].iter().find_map(|later| match later.kind {
                        EventKind::FaultEnded { fault: ended } if ended == *fault => Some(later.at),
                        _ => None,
                    });
                    // A low threshold and an administrative command are normal operation, and excuse nothing.
                    if let Some(kind) = scenario.faults.iter().find(|known| known.id == *fault)
                        && !matches!(
                            kind.kind,
                            FaultKind::LowThreshold { .. }
                                | FaultKind::AnnotateMessages { .. }
                                | FaultKind::Configure { .. }
                                | FaultKind::Mqtt31 { .. }
                                | FaultKind::Admin { .. }
                                | FaultKind::Archive { .. }
                                | FaultKind::ArchiveStore { .. }
                                | FaultKind::Alert { .. }
                                | FaultKind::ChangeSettings { .. }
                        )
                    {
                        let until = last_move_at(history, &kind.kind).or(until).unwrap_or(last_at);
                        let from = record.at;
                        faults.windows.push(FaultWindow { kind: &kind.kind, from, until });
                    }
                }
                EventKind::NodeDown { node, why } => {
                    faults.downs.push(NodeOutage { index, at: record.at, node: *node, why });
                }
                EventKind::NodeUp { node } => faults.ups.push((index, *node)),
                EventKind::Broker {
                    event: Event::Disconnected { conn, code, .. } | Event::Refused { conn, code, .. },
                    ..
                } => {
                    faults
                        .gateway_closes
                        .entry(*conn)
                        .or_insert(ConnectionClose { at: record.at, code: *code });
                }
                EventKind::Broker { event: Event::Leading { .. }, .. } => faults.elections.push(record.at),
                EventKind::Sockets(sockets) => faults.sockets = Some(sockets),
                EventKind::ExactTiming => faults.has_exact_timing = true,
                EventKind::Healed => faults.healed = Some(index),
                EventKind::End { .. } => faults.end = Some(index),
                _ => {}
            }
        }
        faults.outages = outages(&faults, history);
        faults.clock_errors = ClockErrors::new(&faults, history, scenario);
        if faults.is_cluster() {
            faults.disturbances = disturbances(&faults, history, |_| true);
            faults.node_disturbances = disturbances(&faults, history, |kind| kind.client().is_none());
        }
        faults
    }

    /// The node's report of the end of `conn`. `None` outside the simulator, where a report can be late.
    pub(crate) fn reported_close(&self, conn: ConnId) -> Option<ConnectionClose> {
        self.gateway_closes.get(&conn).copied().filter(|_| self.has_exact_timing)
    }

    /// Whether the nodes are members of one cluster.
    pub fn is_cluster(&self) -> bool {
        self.scenario.architecture != Architecture::Centralized
    }

    /// Whether the run is a simulation of one Quorate node or one Raft cluster that keeps its state.
    pub(crate) fn has_single_session_store(&self) -> bool {
        self.has_exact_timing
            && !matches!(self.scenario.architecture, Architecture::Federated(_))
            && self.forgetful().is_none()
    }

    /// The time by which everything that the nodes received up to `at` had certainly taken effect. On a
    /// single node that is `at`. A cluster must first run for [`SETTLING`] without faults or leader changes;
    /// `None` if it never did.
    pub fn settles_at(&self, at: Instant) -> Option<Instant> {
        self.undisturbed_for(&self.disturbances, at, SETTLING)
    }

    /// The time by which every shard had certainly learned of all changes that other shards committed up to
    /// `at`. `None` if that may never have happened.
    pub fn caught_up_at(&self, at: Instant) -> Option<Instant> {
        self.undisturbed_for(&self.disturbances, at, CATCHING_UP)
    }

    /// The end of the first `span` from `at` on in which no node or link was disturbed. `None` if there is none.
    pub(crate) fn nodes_undisturbed_for(&self, at: Instant, span: Duration) -> Option<Instant> {
        self.undisturbed_for(&self.node_disturbances, at, span)
    }

    /// Whether a cluster had a fault, a node or link that went down or up, or a leader change between the two
    /// times or shortly before. Always false for a single node.
    pub fn disturbed(&self, from: Instant, until: Instant) -> bool {
        is_disturbed(&self.disturbances, from, until)
    }

    /// Like [`Self::disturbed`], without the faults of clients.
    pub(crate) fn nodes_disturbed(&self, from: Instant, until: Instant) -> bool {
        is_disturbed(&self.node_disturbances, from, until)
    }

    fn undisturbed_for(
        &self,
        disturbances: &[(Instant, Instant)],
        at: Instant,
        span: Duration,
    ) -> Option<Instant> {
        if !self.is_cluster() {
            return Some(at);
        }
        let mut from = at;
        loop {
            let until = from + span;
            let disturbing = disturbances.iter().filter(|(begin, end)| *begin <= until && from < *end);
            match disturbing.map(|(_, end)| *end).max() {
                Some(end) => from = end,
                None => return (until <= self.last_at).then_some(until),
            }
        }
    }

    /// The reason why acknowledged data may legitimately have been lost in this run, or `None` if it must be
    /// durable. Either a node with asynchronous durability crashed, or a single node suffered bit rot, which
    /// looks like a torn write at the end of its log.
    pub fn forgetful(&self) -> Option<&'static str> {
        let background = self.scenario.topology.nodes.iter().any(|node| node.durability == Durability::Async);
        if background && self.crashes().next().is_some() {
            return Some("a node crashed with asynchronous durability");
        }
        let rot = self.windows.iter().any(|window| matches!(window.kind, FaultKind::BitRot { .. }));
        (rot && !self.is_cluster()).then_some("bit rot on the disk can look like a torn last write")
    }

    /// The times that a node went down without an orderly stop.
    pub fn crashes(&self) -> impl Iterator<Item = &NodeOutage<'a>> {
        self.downs.iter().filter(|down| *down.why != DownReason::Stopped)
    }

    /// Whether a node crashed or shut down between two records.
    pub fn went_down(&self, from: RecordIndex, until: RecordIndex) -> bool {
        self.downs.iter().any(|down| (from..until).contains(&down.index))
    }

    /// Whether the time from `from` to `until` was free of faults, node failures, link changes and elections.
    pub fn calm(&self, from: Instant, until: Instant) -> bool {
        self.are_nodes_calm(from, until) && !self.windows.iter().any(|window| window.overlaps(from, until))
    }

    /// Like [`Self::calm`], but ignores the faults of clients and their connections.
    pub(crate) fn are_nodes_calm(&self, from: Instant, until: Instant) -> bool {
        let faulty = self.windows.iter().any(|it| it.kind.client().is_none() && it.overlaps(from, until));
        let down = self.downs.iter().any(|down| from <= down.at && down.at <= until);
        !faulty && !down && !self.disturbed(from, until)
    }

    /// Whether a node is permanently gone: it was removed, or its host was lost. Another node takes its
    /// place, or the cluster does without it.
    pub fn is_gone_for_good(&self, node: NodeId) -> bool {
        self.windows.iter().any(|window| match window.kind {
            FaultKind::Leave { node: gone } | FaultKind::Replace { old: gone, .. } => *gone == node,
            FaultKind::PermanentFailure { node: gone } => *gone == node,
            _ => false,
        })
    }

    /// Whether a process of `node` that started at `at` ran an older version, because the node was not
    /// upgraded yet.
    pub fn starts_older(&self, node: NodeId, at: Instant) -> bool {
        self.program(node, at) < FeatureLevel::NEWEST
    }

    /// The highest feature level that a process of `node` supports if it started at `at`.
    pub(crate) fn program(&self, node: NodeId, at: Instant) -> FeatureLevel {
        let pending =
            self.windows.iter().filter(|window| window.kind.node() == Some(node) && at < window.until);
        pending.filter_map(|window| window.kind.upgrades_from()).min().unwrap_or(FeatureLevel::NEWEST)
    }

    /// Whether a half-open link of `client` began or lasted between the two times.
    pub fn half_open(&self, client: ClientIndex, from: Instant, until: Instant) -> bool {
        self.windows.iter().any(|window| {
            *window.kind == FaultKind::HalfOpen { client } && window.from <= until && from <= window.until
        })
    }

    /// The latest end of a fault that was active between the two times and delayed the traffic
    /// between `client` and `node`.
    pub fn delayed_until(
        &self,
        client: ClientIndex,
        node: NodeId,
        from: Instant,
        until: Instant,
    ) -> Option<Instant> {
        let delaying = self.windows.iter().filter(|window| match window.kind {
            FaultKind::Latency { client: whom, .. }
            | FaultKind::Stall { client: whom, .. }
            | FaultKind::SlowReader { client: whom, .. }
            | FaultKind::Fragment { client: whom, .. }
            | FaultKind::ClientStall { client: whom } => *whom == client && window.overlaps(from, until),
            _ => false,
        });
        delaying.map(|window| window.until).max().max(self.slowed_until(node, from, until))
    }

    /// The latest end of a fault that was active between the two times and made `node` slow to process the bytes
    /// that it had read.
    pub(crate) fn slowed_until(&self, node: NodeId, from: Instant, until: Instant) -> Option<Instant> {
        let slowing = self.windows.iter().filter(|window| match window.kind {
            FaultKind::Pause { node: which }
            | FaultKind::SlowSync { node: which, .. }
            | FaultKind::RateLimit { node: which, .. }
            | FaultKind::ClockRate { node: which, .. } => *which == node && window.overlaps(from, until),
            _ => false,
        });
        slowing.map(|window| window.until).max()
    }

    /// How long a healthy link, authentication and disk sync may take at most, with a margin.
    pub fn healthy_delay(&self) -> Duration {
        let node = self.scenario.topology.nodes.first();
        let node_us = node.map_or(0, |node| node.auth_us.max + 4 * node.sync_us.max);
        let peers = self.scenario.topology.peers.latency_us.max;
        let peers = if self.is_cluster() { Duration::from_micros(16 * peers) } else { Duration::ZERO };
        Duration::from_micros(4 * self.scenario.topology.latency_us.max + node_us)
            + Duration::from_millis(200)
            + peers
    }

    /// The time by which a write that a node issued at `at` had surely reached its operating system. Such a
    /// write waits for the fsync in progress, and for the end of any pause of the process.
    pub(crate) fn written_at(&self, node: NodeId, at: Instant) -> Instant {
        let spec = self.scenario.topology.nodes.iter().find(|spec| spec.node == node);
        let extra_ms = self.windows.iter().filter_map(|window| match window.kind {
            FaultKind::SlowSync { node: slow, extra_ms } if *slow == node && window.from <= at => {
                Some(extra_ms)
            }
            _ => None,
        });
        let due = at
            + Duration::from_micros(spec.map_or(0, |spec| spec.sync_us.max))
            + Duration::from_millis(extra_ms.sum());
        let pause = self.windows.iter().find(|window| {
            *window.kind == FaultKind::Pause { node } && window.from <= due && at < window.until
        });
        pause.map_or(due, |pause| self.written_at(node, pause.until))
    }

    /// By how much the nodes' clocks may be wrong over the whole run, plus the length of all pauses.
    pub fn clock_slack(&self) -> Duration {
        self.clock_slack_until(self.last_at)
    }

    /// Like [`Self::clock_slack`], without the faults that begin after `at`.
    pub(crate) fn clock_slack_until(&self, at: Instant) -> Duration {
        self.clock_errors.with_wall_clocks(at) + self.clock_errors.paused(Instant::ZERO, at)
    }

    /// By how much the broker may misjudge the time between `from` and `until`, plus the length of the
    /// pauses in that interval.
    pub(crate) fn clock_slack_between(&self, from: Instant, until: Instant) -> Duration {
        self.clock_skew_between(from, until) + self.clock_errors.paused(from, until)
    }

    /// By how much the broker may misjudge the time between `from` and `until`. It follows monotonic clocks,
    /// and reads a wall clock only when a process or a replica starts. So wall-clock errors count only if a
    /// restarted node or a new replica may have become leader in the interval.
    pub(crate) fn clock_skew_between(&self, from: Instant, until: Instant) -> Duration {
        let reads_wall_clock = match self.scenario.architecture {
            Architecture::Centralized => {
                self.outages.iter().any(|(_, down, up)| *down <= until && from <= *up)
            }
            Architecture::Ownership { .. } if self.has_exact_timing => {
                // A bridged site can be a single node, which has no elections.
                let has_election = self.scenario.bridge_count() > 0
                    || self.elections.iter().any(|at| (from..=until).contains(at));
                let is_read = |node, stepped_at| {
                    let mut restarts =
                        self.outages.iter().filter(|(.., up)| (stepped_at..=until).contains(up));
                    restarts.any(|(restarted, ..)| *restarted == node) || self.may_have_new_replica(until)
                };
                if has_election && self.may_have_read_wall_clock(until) {
                    return self.clock_errors.with_steps(until, is_read);
                }
                false
            }
            Architecture::Ownership { .. } => {
                self.may_have_read_wall_clock(until) && self.disturbed(from, until)
            }
            Architecture::Federated(_) => true,
        };
        match reads_wall_clock {
            true => self.clock_errors.with_wall_clocks(until),
            false => self.clock_errors.drift(from, until),
        }
    }

    /// The longest absence that the broker may have measured by `until` for a session that existed at `from`,
    /// however far wall clocks were set back since. Shard time never decreases, so such a step can only hide
    /// time that has passed in the run.
    pub(super) fn longest_absence(&self, from: Instant, until: Instant) -> Duration {
        let may_advance = |node: NodeId, at: Instant| {
            let is_forward = self.windows.iter().any(|window| {
                window.from == at
                    && matches!(*window.kind, FaultKind::WallJump { node: whose, by_ms: 1.. } if whose == node)
            });
            is_forward || at <= from
        };
        until.saturating_since(Instant::ZERO) + self.clock_errors.with_steps(until, may_advance)
    }

    /// The lifetime that a message from `from` may have lost by `until`, if it was stored before an outage
    /// and the clocks were stepped forward after it. This never applies to sessions and wills.
    pub(crate) fn corrected_downtime(&self, from: Instant, until: Instant) -> Duration {
        let spans_outage = self.outages.iter().any(|(_, down, up)| *down <= until && from <= *up);
        match spans_outage && !self.is_between_uncorrected_outages(from, until) {
            true => self.clock_errors.corrections(until),
            false => Duration::ZERO,
        }
    }

    /// Whether all nodes had been down together before `from`, and no wall clock was stepped before the last
    /// restart up to `until`. A later step may then belong to that earlier outage, which the message has not
    /// seen.
    fn is_between_uncorrected_outages(&self, from: Instant, until: Instant) -> bool {
        let nodes = &self.scenario.topology.nodes;
        let is_total = |at| nodes.iter().all(|spec| self.is_down_throughout(spec.node, at, at));
        let follows_outage = self.outages.iter().any(|(_, down, _)| *down < from && is_total(*down));
        let restarts = self.outages.iter().map(|(.., up)| *up);
        let restarted_at = restarts.filter(|up| *up <= until).max().unwrap_or(Instant::ZERO);
        let may_be_corrected = self
            .windows
            .iter()
            .any(|window| matches!(window.kind, FaultKind::WallJump { .. }) && window.from <= restarted_at);
        follows_outage && !may_be_corrected && self.forgetful().is_none()
    }

    /// Whether a member has restarted, or a new replica may have been created, by `at`. Such a replica
    /// follows its node's wall clock until it receives a log entry.
    pub(crate) fn may_have_read_wall_clock(&self, at: Instant) -> bool {
        self.outages.iter().any(|(.., up)| *up <= at) || self.may_have_new_replica(at)
    }

    fn may_have_new_replica(&self, at: Instant) -> bool {
        self.windows.iter().any(|window| window.changes_membership() && window.from <= at)
    }

    /// The drift of the monotonic clocks between two times.
    pub(crate) fn clock_drift_between(&self, from: Instant, until: Instant) -> Duration {
        self.clock_errors.drift(from, until)
    }

    /// Whether the run comes from the deterministic simulator, where all delays are specified by the
    /// scenario.
    pub(crate) fn has_exact_timing(&self) -> bool {
        self.has_exact_timing
    }

    fn is_down_throughout(&self, node: NodeId, from: Instant, until: Instant) -> bool {
        self.outages.iter().any(|(whose, down, up)| *whose == node && *down <= from && until < *up)
    }

    /// Whether a node was up from one time to the other.
    pub fn is_up_throughout(&self, node: NodeId, from: Instant, until: Instant) -> bool {
        let outages = self.outages.iter().filter(|(whose, ..)| *whose == node);
        !outages.into_iter().any(|(_, down, up)| *down <= until && from <= *up)
    }
}

/// The intervals in which each node was down.
fn outages(faults: &FaultTimeline<'_>, history: &History) -> Vec<(NodeId, Instant, Instant)> {
    let outage = |down: &NodeOutage<'_>| {
        let up = faults.ups.iter().find(|(index, node)| *index > down.index && *node == down.node);
        (down.node, down.at, up.map_or(faults.last_at, |(index, _)| history.records[*index].at))
    };
    faults.downs.iter().map(outage).collect()
}

/// The intervals and moments in which a cluster had a fault, a node or link that went down or up, or a leader
/// change.
fn disturbances(
    faults: &FaultTimeline<'_>,
    history: &History,
    counts: fn(&FaultKind) -> bool,
) -> Vec<(Instant, Instant)> {
    let windows =
        faults.windows.iter().filter(|window| counts(window.kind)).map(|window| (window.from, window.until));
    let downs = faults.outages.iter().map(|(_, down, up)| (*down, *up));
    let moments = history.records.iter().filter_map(|record| match record.kind {
        EventKind::NodeUp { .. }
        | EventKind::PeerUp { .. }
        | EventKind::PeerDown { .. }
        | EventKind::Broker { event: Event::Leading { .. }, .. } => Some((record.at, record.at)),
        _ => None,
    });
    windows.chain(downs).chain(moments).collect()
}

fn is_disturbed(disturbances: &[(Instant, Instant)], from: Instant, until: Instant) -> bool {
    disturbances.iter().any(|(begin, end)| *begin <= until && from <= *end + ELECTION)
}

/// For a fault that changes the membership, the time of the run's last replica move or election. The fault
/// counts as active until then, because leaders keep changing. `None` for other faults.
fn last_move_at(history: &History, kind: &FaultKind) -> Option<Instant> {
    if !changes_membership(kind) {
        return None;
    }
    let moves = |(_, _, event): &(Instant, NodeId, &Event)| {
        matches!(event, Event::ReplicaBegun { .. } | Event::ReplicaGivenUp { .. } | Event::Leading { .. })
    };
    history.events().filter(moves).map(|(at, ..)| at).last()
}

fn changes_membership(kind: &FaultKind) -> bool {
    matches!(
        kind,
        FaultKind::Join { .. }
            | FaultKind::Leave { .. }
            | FaultKind::Drain { .. }
            | FaultKind::SetReplicas { .. }
            | FaultKind::Replace { .. }
    )
}
