//! Compares the health that nodes report with the simulator's ground truth (checker 48).
//!
//! The truth comes from the history: which processes run, which links are up at both ends, and which
//! node won the latest election. Only a node itself knows that it has stepped down, so the winner of
//! an election counts as the leader while it says so and is linked to a majority of the voters.
//!
//! A health report may be wrong for [`LAG_MAX`] after each change in the cluster.

use super::{Checker, Verdict, Violation};
use crate::checkers::cases::is_judged;
use crate::model::{FaultWindow, Model, RecordIndex};
use broker_core::event::Event;
use broker_core::ids::{NodeId, ShardId};
use broker_core::membership::META;
use broker_core::time::Duration;
use broker_core::view::health::{GroupHealth, Health};
use sim::history::{EventKind, HEALTH_SAMPLE_PERIOD};
use sim::scenario::FaultKind;
use std::collections::{BTreeMap, BTreeSet};

/// Exemptions:
/// - While a fault delays frames, disks or timers, because the lag has no bound then. Packet loss
///   delays a frame by up to 6.2 s.
/// - While a node reports a problem, because a link whose handshake was refused is up but unused. The checker
///   then only requires that a refused node reports its problem and is not ready, and that a report of a
///   stalled disk or slow links ends with its cause: within 4 s, or 14 s for links.
pub(super) const HEALTH_ACCURATE: Checker = Checker {
    number: 48,
    name: "HealthAccurate",
    statement: "within 4 s of a change, each member reports the true links, leaders, readiness and failure tolerance, and no slow disk or link without a fault",
    clause: "ours",
    check: |model| {
        let found = lasting_error(model).or_else(|| unreported_refusal(model));
        Verdict::first(found.or_else(|| problem_without_cause(model)))
    },
};

/// How long a health report may lag: a silent link is closed after 3 s, and the simulator's sample of the
/// report may be 0.7 s old.
pub(super) const LAG_MAX: Duration = Duration::from_secs(4);

/// The problems that only a delaying fault can cause, each with the time for which it may outlast that fault.
/// Slow links are reported for 10 s longer, so that leaderships do not move back and forth.
const TEMPORARY_PROBLEMS: [(&str, Duration); 2] =
    [("disk_stalled", LAG_MAX), ("links_too_slow", Duration::from_secs(14))];

/// The first wrong health report that outlasts [`LAG_MAX`].
fn lasting_error(model: &Model<'_>) -> Option<Violation> {
    let mut truth = ActualClusterState::default();
    let mut wrong: Option<(RecordIndex, String)> = None;
    for (index, record) in model.history.records.iter().enumerate() {
        if let Some((since, what)) = &mut wrong
            && record.at.saturating_since(model.at(*since)) > LAG_MAX
        {
            if !is_delayed(model, *since, index) {
                return Some(Violation::at(model, *since, what.clone()));
            }
            model.cases.exempt("comparisons", "a fault delayed frames, disks or timers");
            // The report must be corrected once the delay has ended.
            *since = index;
        }
        match truth.apply(&record.kind) {
            HealthChange::Nothing => {}
            HealthChange::World => wrong = truth.first_error(model).map(|what| (index, what)),
            HealthChange::Report => {
                let since = wrong.map_or(index, |(since, _)| since);
                wrong = truth.first_error(model).map(|what| (since, what));
            }
        }
    }
    None
}

/// A temporary problem that a node keeps reporting although no fault delays anything.
fn problem_without_cause(model: &Model<'_>) -> Option<Violation> {
    // By reporting node, affected node and kind: the record from which a cause is required.
    let mut reported: BTreeMap<(NodeId, NodeId, (&str, Duration)), RecordIndex> = BTreeMap::new();
    for (index, record) in model.history.records.iter().enumerate() {
        for (&(node, subject, (kind, lag)), since) in &mut reported {
            if record.at.saturating_since(model.at(*since)) <= lag {
                continue;
            }
            if !is_delayed(model, *since, index) {
                let what = format!("node {node} reported `{kind}` for node {subject} without a cause");
                return Some(Violation::at(model, *since, what));
            }
            *since = index;
        }
        match &record.kind {
            EventKind::NodeDown { node, .. } => reported.retain(|(reporter, ..), _| reporter != node),
            EventKind::Health(health) => {
                let current = health.problems.iter().filter_map(|problem| {
                    let kind = TEMPORARY_PROBLEMS.into_iter().find(|(kind, _)| *kind == problem.kind)?;
                    Some((health.node, problem.node, kind))
                });
                let current: Vec<_> = current.collect();
                reported.retain(|key, _| key.0 != health.node || current.contains(key));
                for key in current {
                    reported.entry(key).or_insert(index);
                }
            }
            _ => {}
        }
    }
    None
}

/// A node that a peer refuses, and whose next health report shows no problem.
fn unreported_refusal(model: &Model<'_>) -> Option<Violation> {
    let mut refused: BTreeMap<(NodeId, NodeId), RecordIndex> = BTreeMap::new();
    let mut reporting: BTreeSet<NodeId> = BTreeSet::new();
    for (index, record) in model.history.records.iter().enumerate() {
        for (&(node, peer), &since) in &refused {
            let is_due = record.at.saturating_since(model.at(since)) > 2 * HEALTH_SAMPLE_PERIOD;
            if is_due && !reporting.contains(&node) && !is_delayed(model, since, index) {
                let what = format!("node {node} reported no problem, although node {peer} refused it");
                return Some(Violation::at(model, since, what));
            }
        }
        match &record.kind {
            EventKind::Broker { node, event: Event::IdentityRejected { peer, .. } } => {
                refused.insert((*node, *peer), index);
            }
            EventKind::PeerDown { node, peer } => drop(refused.remove(&(*node, *peer))),
            EventKind::NodeDown { node, .. } => refused.retain(|(end, _), _| end != node),
            EventKind::Health(health) if health.is_broken(health.node) && health.why_unready().is_some() => {
                reporting.insert(health.node);
            }
            EventKind::Health(health) => drop(reporting.remove(&health.node)),
            _ => {}
        }
    }
    None
}

/// Whether a fault delayed frames, disks or timers between two records.
fn is_delayed(model: &Model<'_>, from: RecordIndex, until: RecordIndex) -> bool {
    let windows = model.faults.windows.iter();
    // An fsync that begins during the slow-disk fault is delayed even if the fault ends first.
    let end = |window: &FaultWindow<'_>| match *window.kind {
        FaultKind::SlowSync { extra_ms, .. } => window.until + Duration::from_millis(extra_ms),
        _ => window.until,
    };
    windows.filter(|window| window.from <= model.at(until) && model.at(from) < end(window)).any(|window| {
        matches!(
            window.kind,
            FaultKind::Pause { .. }
                | FaultKind::ClockRate { .. }
                | FaultKind::SlowSync { .. }
                | FaultKind::DiskFull { .. }
                | FaultKind::PeerLatency { .. }
                | FaultKind::PeerBandwidth { .. }
                | FaultKind::PacketLoss { .. }
                | FaultKind::Clog { .. }
        )
    })
}

/// The effect of a history record on the comparison of health reports with the true cluster state.
enum HealthChange {
    Nothing,
    /// The true cluster state has changed, so health reports may lag for a while.
    World,
    /// A node's health report has changed.
    Report,
}

/// The state of the simulated cluster, and the latest health reports of its nodes.
#[derive(Default)]
struct ActualClusterState<'a> {
    /// The ends of links that are up, as (node, peer).
    link_ends: BTreeSet<(NodeId, NodeId)>,
    /// The latest term of each Raft group, and the leader elected in it (`None` once that node has gone
    /// down).
    elected: BTreeMap<ShardId, (u64, Option<NodeId>)>,
    /// The latest health report of each running node.
    reports: BTreeMap<NodeId, &'a Health>,
}

impl<'a> ActualClusterState<'a> {
    fn apply(&mut self, kind: &'a EventKind) -> HealthChange {
        match kind {
            EventKind::Health(health) => {
                self.reports.insert(health.node, health);
                return HealthChange::Report;
            }
            EventKind::PeerUp { node, peer } => drop(self.link_ends.insert((*node, *peer))),
            EventKind::PeerDown { node, peer } => drop(self.link_ends.remove(&(*node, *peer))),
            EventKind::NodeDown { node, .. } => {
                self.reports.remove(node);
                self.link_ends.retain(|(end, _)| end != node);
                self.elected
                    .values_mut()
                    .for_each(|(_, winner)| *winner = winner.filter(|winner| winner != node));
            }
            EventKind::Broker { node, event: Event::Leading { shard, term } } => {
                let latest = self.elected.entry(*shard).or_default();
                *latest = (*latest).max((*term, Some(*node)));
            }
            EventKind::Cluster { .. }
            | EventKind::NodeUp { .. }
            | EventKind::FaultStarted { .. }
            | EventKind::FaultEnded { .. } => {}
            _ => return HealthChange::Nothing,
        }
        HealthChange::World
    }

    fn first_error(&self, model: &Model<'_>) -> Option<String> {
        let has_problem = self.reports.values().any(|report| !report.problems.is_empty());
        if self.reports.is_empty()
            || !is_judged!(model, "comparisons", has_problem => "a node reports a problem")
        {
            return None;
        }
        let mut reports = self.reports.values().filter(|report| report.is_member());
        reports.find_map(|report| Some(format!("node {} reported {}", report.node, self.error_in(report)?)))
    }

    fn error_in(&self, report: &Health) -> Option<String> {
        let node = report.node;
        let linked: Vec<NodeId> =
            report.members.iter().copied().filter(|peer| self.is_linked(node, *peer)).collect();
        if !report.reachable.iter().eq(&linked) {
            return Some(format!("links to {:?}, but had links to {linked:?}", report.reachable));
        }
        let (mut leaderless, mut configured, mut now) = (0, usize::MAX, usize::MAX);
        for group in &report.groups {
            let led = self.leader_of(group.group).filter(|(leader, _)| self.is_linked(node, *leader));
            let leader = led.map(|(leader, _)| leader);
            if group.leader != leader {
                let name = |leader: Option<NodeId>| {
                    leader.map_or_else(|| "nobody".to_owned(), |node| format!("node {node}"))
                };
                return Some(format!(
                    "that {} led group {}, but among itself and its linked peers, {} did",
                    name(group.leader),
                    group.group,
                    name(leader)
                ));
            }
            leaderless += usize::from(group.leader.is_none() && group.group != META);
            let (center, group) = led.unwrap_or((node, group));
            configured = configured.min(survived_failures(group, |_| true));
            // The state monitor compares `incomplete_copies` with the files on disk.
            let works = |voter| self.is_linked(center, voter) && !report.incomplete_copies.contains(&voter);
            now = now.min(survived_failures(group, works));
        }
        if report.shards_without_leader() != leaderless || (leaderless > 0 && report.why_unready().is_none())
        {
            return Some(format!(
                "{:?} as its readiness, while it could reach no leader of {leaderless} shards",
                report.why_unready()
            ));
        }
        let reported = report.tolerance().map(|tolerance| (tolerance.configured, tolerance.now));
        (reported != Some((configured, now))).then(|| {
            format!("a tolerance of {reported:?}, but it was {configured} as configured and {now} now")
        })
    }

    /// The leader of a Raft group, if it reaches a quorum, and the group's health as that leader reports it.
    fn leader_of(&self, group: ShardId) -> Option<(NodeId, &'a GroupHealth)> {
        let winner = self.elected.get(&group)?.1?;
        let own = self.reports.get(&winner)?.groups.iter().find(|own| own.group == group)?;
        let can_commit = has_majority(own, |voter| self.is_linked(winner, voter));
        (own.leader == Some(winner) && can_commit).then_some((winner, own))
    }

    fn is_linked(&self, node: NodeId, peer: NodeId) -> bool {
        node == peer || (self.link_ends.contains(&(node, peer)) && self.link_ends.contains(&(peer, node)))
    }
}

fn has_majority(group: &GroupHealth, works: impl Fn(NodeId) -> bool) -> bool {
    let decides = |voters: &[NodeId]| 2 * voters.iter().filter(|voter| works(**voter)).count() > voters.len();
    decides(&group.voters) && (group.outgoing.is_empty() || decides(&group.outgoing))
}

/// The number of further failures that a Raft group always survives. Tries every set of failed voters, so
/// that the result does not depend on the broker's own formula.
fn survived_failures(group: &GroupHealth, works: impl Fn(NodeId) -> bool) -> usize {
    let mut working: Vec<NodeId> =
        group.voters.iter().chain(&group.outgoing).copied().filter(|voter| works(*voter)).collect();
    working.sort_unstable();
    working.dedup();
    let is_fatal = |failed: &u32| {
        !has_majority(group, |voter| {
            working.iter().position(|other| *other == voter).is_some_and(|bit| failed >> bit & 1 == 0)
        })
    };
    let fewest = (0..1_u32 << working.len()).filter(is_fatal).map(u32::count_ones).min();
    fewest.map_or(0, |fewest| fewest.saturating_sub(1) as usize)
}
