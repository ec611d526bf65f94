//! When each shard had to serve each gateway, derived from the injected faults.
//!
//! ```text
//!   faults, process and link records ──► impairments ──► segments: who is connected to whom
//!                                                              │
//!   `Leading` events: which node won each election ────────────┤
//!                                                              ▼
//!                                       outages of each shard, and of each path to its leader
//! ```
//! Outside these outages, an operation is bounded by the run's [`LatencyBudget`]. The broker's events only
//! name the leader. A false or missing event excuses nothing: elections have their own bound.

mod budget;
mod connectivity;
mod first_rise;
mod impairments;
mod leadership;
mod throttling;

pub(crate) use budget::{DRAIN_TIMEOUT, LEASE, LEASE_SURVIVES, LatencyBudget, RENEWAL_INTERVAL};
pub(crate) use impairments::{Impairment, ImpairmentKind, ImpairmentTarget, NEVER};
pub(crate) use leadership::{LeaderTerm, LeadershipHistory};

use super::Model;
use broker_core::event::Event;
use broker_core::ids::{NodeId, ShardId};
use broker_core::membership::{ClusterMetadata, ShardMap};
use broker_core::time::{Duration, Instant};
use connectivity::{NodeSet, Quorum, StableInterval};
use leadership::LeadershipInputs;
use sim::history::EventKind;
use sim::scenario::{Architecture, FaultKind};
use std::collections::BTreeSet;
use throttling::ThrottledWorkload;

/// A time interval, as its start and its end.
pub(crate) type Interval = (Instant, Instant);

/// The time `span` before `at`, or the start of the run.
pub(crate) fn before(at: Instant, span: Duration) -> Instant {
    Instant::from_nanos(at.as_nanos().saturating_sub(span.as_nanos() as u64))
}

/// Appends an interval to an ordered list, or extends the last interval if they touch.
fn extend(intervals: &mut Vec<Interval>, from: Instant, until: Instant) {
    match intervals.last_mut() {
        Some((_, end)) if from <= *end => *end = until.max(*end),
        _ => intervals.push((from, until)),
    }
}

/// Orders the intervals, and joins neighbours that are less than `gap` apart.
pub(crate) fn coalesce(mut intervals: Vec<Interval>, gap: Duration) -> Vec<Interval> {
    intervals.sort_unstable();
    intervals.dedup_by(|(from, until), (_, end)| {
        let is_near = from.saturating_since(*end) < gap;
        if is_near {
            *end = (*until).max(*end);
        }
        is_near
    });
    intervals
}

/// The end of the first stretch of `length`, from `from` on, that overlaps no `excused` interval. In effect,
/// each excused interval restarts the timeout.
pub(crate) fn deadline(mut from: Instant, length: Duration, mut excused: Vec<Interval>) -> Instant {
    excused.sort_unstable();
    for (begin, end) in excused {
        if begin >= from + length {
            break;
        }
        from = from.max(end);
    }
    from + length
}

/// The shards that an operation needs.
#[derive(Clone, Copy, Debug)]
pub(crate) enum RequiredShards<'s> {
    /// The operation needs these shards, but no links between their leaders.
    Shards(&'s [ShardId]),
    /// The operation needs all shards, and the links between their leaders.
    All,
}

/// The availability of a run's shards.
#[derive(Debug)]
pub(crate) struct Availability {
    pub(crate) budget: LatencyBudget,
    pub(crate) placement: ShardMap,
    pub(crate) impairments: Vec<Impairment>,
    /// The leadership of each shard. Empty for a single node.
    pub(crate) shards: Vec<LeadershipHistory>,
    /// When the operator first changed the membership.
    pub(crate) reconfigured_at: Instant,
    nodes: Vec<NodeId>,
    throttling: Option<ThrottledWorkload>,
    /// By node and shard: when the node, or its link to the shard's leader, was not healthy, or the node
    /// waited for the feature level at which it serves.
    unreachable: Vec<Vec<Vec<Interval>>>,
    /// When the leaders of two shards were not connected.
    leaders_apart: Vec<Interval>,
    /// For each node, the intervals in which it was not part of a healthy majority of every shard's voters.
    outside_majority: Vec<Vec<Interval>>,
}

impl Model<'_> {
    /// `None` unless the simulator ran a single node or one replicated cluster. Other engines add delays
    /// that the scenario does not name, and federated nodes have no quorums.
    pub(crate) fn availability(&self) -> Option<&Availability> {
        let analyze = || match self.scenario.bridge_count() {
            0 => Availability::ignoring(self, |_| false),
            _ => None,
        };
        self.faults.availability.get_or_init(analyze).as_ref()
    }

    /// The time by which all shards have learned of a change that the gateway `node` requested at `at`,
    /// unless the request was lost.
    pub(crate) fn announced_at(&self, node: NodeId, at: Instant) -> Option<Instant> {
        let availability = self.availability()?;
        let bound = availability.budget.commits(6) + availability.budget.deferral + availability.queueing(at);
        Some(deadline(at, bound, availability.outages(node, RequiredShards::All, at)))
    }
}

impl Availability {
    /// Like [`Model::availability`], for an operation that the selected faults do not disturb. It also
    /// describes the first of several bridged sites, if all other sites are standalone nodes.
    pub(crate) fn ignoring(model: &Model<'_>, is_harmless: fn(&FaultKind) -> bool) -> Option<Self> {
        let nodes: Vec<NodeId> = model.scenario.topology.nodes.iter().map(|spec| spec.node).collect();
        let is_supported = match model.scenario.architecture {
            Architecture::Centralized => true,
            Architecture::Ownership { .. } => {
                let scenario = model.scenario;
                let mut remote =
                    scenario.topology.nodes.iter().filter(|spec| scenario.site_of(spec.node) > 0);
                remote.all(|spec| scenario.cluster_setup(spec).is_none())
                    && model.history.records.iter().any(|record| matches!(record.kind, EventKind::Health(_)))
            }
            Architecture::Federated(_) => false,
        };
        if !is_supported || !model.faults.has_exact_timing() || nodes.len() > NodeSet::BITS as usize {
            return None;
        }
        let budget = LatencyBudget::new(model);
        let changes = model.faults.windows.iter().filter(|window| window.changes_membership());
        let mut availability = Availability {
            budget,
            placement: model.scenario.placement(),
            impairments: impairments::read(model, &budget, is_harmless),
            shards: read_terms(model),
            reconfigured_at: changes.map(|window| window.from).min().unwrap_or(NEVER),
            nodes,
            throttling: ThrottledWorkload::new(model),
            unreachable: Vec::new(),
            leaders_apart: Vec::new(),
            outside_majority: Vec::new(),
        };
        let terms = availability.shards.iter().flat_map(|shard| &shard.terms);
        let splits = terms.map(|term| term.from).chain([availability.reconfigured_at]);
        let (nodes, impairments) = (&availability.nodes, &availability.impairments);
        let catch_up = if model.faults.is_cluster() { budget.catch_up() } else { budget.commit };
        let segments = connectivity::segments(nodes, impairments, catch_up, splits, model.faults.last_at);
        availability.analyze_shards(model, &segments);
        availability.analyze_paths(&segments);
        if model.faults.is_cluster() {
            for (node, by_shard) in availability.nodes.iter().zip(&mut availability.unreachable) {
                let waits = first_rise::waits(model, *node);
                by_shard.iter_mut().for_each(|intervals| intervals.extend(&waits));
            }
        }
        Some(availability)
    }

    /// The intervals in which the node `gateway` may have been unable to use the shards of `scope`. Intervals
    /// that end by `from` are omitted.
    pub(crate) fn outages(&self, gateway: NodeId, scope: RequiredShards<'_>, from: Instant) -> Vec<Interval> {
        let index = self.nodes.iter().position(|node| *node == gateway).expect("a node of the topology");
        let (shards, apart): (Vec<ShardId>, &[Interval]) = match scope {
            RequiredShards::Shards(shards) => (shards.to_vec(), &[]),
            RequiredShards::All => (self.placement.all().collect(), &self.leaders_apart),
        };
        let of_shards = shards.iter().flat_map(|shard| {
            self.shard_outages(*shard).iter().chain(&self.unreachable[index][usize::from(shard.0)])
        });
        of_shards.chain(apart).copied().filter(|(_, until)| *until > from).collect()
    }

    /// Whether `gateway` was in a healthy majority of every shard's voters throughout an interval. Unlike
    /// [`Availability::outages`], this does not depend on the elections and transfers that the broker chose.
    pub(crate) fn is_in_majority(&self, gateway: NodeId, from: Instant, until: Instant) -> bool {
        let mut nodes = self.nodes.iter().zip(&self.outside_majority);
        nodes.any(|(node, outside)| *node == gateway && outside.iter().all(|it| it.1 < from || until < it.0))
    }

    /// The intervals in which a shard of a cluster may have been unable to commit.
    pub(crate) fn shard_outages(&self, shard: ShardId) -> &[Interval] {
        self.shards.get(usize::from(shard.0)).map_or(&[], |shard| &shard.outages)
    }

    /// The intervals in which `gateway` may have been unable to renew its lease with `shard`. A leader confirms
    /// renewals without a commit, so a slow node only matters if the shard loses its leader. `served` has the
    /// intervals in which the shard is known to have answered a request. From `ready_at` on, the gateway has
    /// completed its start and is a member, so even a permanently slow node is harmless.
    pub(crate) fn unrenewed(
        &self,
        gateway: NodeId,
        shard: ShardId,
        served: &[Interval],
        ready_at: Instant,
    ) -> Vec<Interval> {
        let leadership = &self.shards[usize::from(shard.0)];
        let (mut intervals, mut led_until) = (Vec::new(), Instant::ZERO);
        for (index, term) in leadership.terms.iter().enumerate() {
            intervals.push((led_until, term.from));
            let next = leadership.successor(Some(index)).map_or(NEVER, |next| next.from);
            let requests = served.iter().filter(|(_, answered_at)| *answered_at < next);
            led_until = requests.map(|(sent_at, _)| *sent_at).fold(term.from, Instant::max);
            let on_path = self.impairments.iter().filter(|one| {
                let is_harmless = one.is_slow_node() && one.until < NEVER;
                // A starting node joins no shard before its first sync.
                let delays_start =
                    || self.impaired(one.from, one.until).any(|it| it.target == one.target && it.is_total());
                one.overlaps(term.from, next)
                    && one.target.is_on_path(gateway, term.leader)
                    && (!is_harmless || delays_start())
            });
            intervals.extend(on_path.filter_map(|one| {
                let limit = if one.is_slow_node() { next.min(ready_at) } else { next };
                let from = one.from.max(term.from);
                (from <= limit).then_some((from, one.until.min(limit)))
            }));
        }
        intervals.push((led_until, NEVER));
        intervals
    }

    /// How long a request that is pending at `at` may wait because leaders limit their uncommitted entries.
    pub(crate) fn queueing(&self, at: Instant) -> Duration {
        self.throttling.as_ref().map_or(Duration::ZERO, |throttling| throttling.delay(&self.budget, at))
    }

    /// The node and link failures or slowdowns that overlap an interval.
    pub(crate) fn impaired(&self, from: Instant, until: Instant) -> impl Iterator<Item = &Impairment> {
        self.impairments
            .iter()
            .filter(move |one| one.effect != ImpairmentKind::Absent && one.overlaps(from, until))
    }

    fn analyze_shards(&mut self, model: &Model<'_>, segments: &[StableInterval]) {
        let founder = model.scenario.topology.nodes.iter().find(|spec| !spec.joins);
        let Some(setup) = founder.and_then(|spec| model.scenario.cluster_setup(spec)) else { return };
        let counts = model.faults.windows.iter().filter_map(|window| match window.kind {
            FaultKind::SetReplicas { replicas } => Some(*replicas),
            _ => None,
        });
        let fewest_replicas = counts.fold(setup.replicas, u8::min).max(1).into();
        let founders = setup.founders.len() as u32;
        let policy = model.scenario.founding_key().placement_policy();
        let metadata = ClusterMetadata::bootstrap_with(policy, setup.shards, setup.replicas, setup.founders);
        let (nodes, reconfigured_at) = (&self.nodes, self.reconfigured_at);
        let set_of = |replicas: &[NodeId]| {
            nodes
                .iter()
                .enumerate()
                .filter(|(_, node)| replicas.contains(node))
                .map(|(index, _)| 1 << index)
                .sum()
        };
        let local: Vec<NodeId> =
            nodes.iter().copied().filter(|node| model.scenario.site_of(*node) == 0).collect();
        let everyone: NodeSet = set_of(&local);
        let mut voter_sets = BTreeSet::new();
        self.outside_majority = vec![Vec::new(); nodes.len()];
        for (shard, leadership) in self.placement.all().zip(&mut self.shards) {
            let assigned: NodeSet = set_of(&metadata.assignments()[&shard].replicas);
            let quorum = |segment: &StableInterval| {
                if segment.from < reconfigured_at {
                    return Quorum { voters: assigned, size: assigned.count_ones() / 2 + 1 };
                }
                // After a membership change any member may be a voter, so tolerate only as many failures as
                // the smallest Raft group does.
                let voters = everyone & !segment.absent;
                let replicas = founders.min(fewest_replicas).min(voters.count_ones());
                Quorum { voters, size: voters.count_ones() - replicas.saturating_sub(1) / 2 }
            };
            if voter_sets.insert(assigned) {
                for (node, intervals) in self.outside_majority.iter_mut().enumerate() {
                    let outside =
                        segments.iter().filter(|segment| !segment.is_in_majority(node, quorum(segment)));
                    intervals.extend(outside.map(|segment| (segment.from, segment.until)));
                }
            }
            let (budget, time_of) = (&self.budget, &|index| model.at(index));
            leadership.analyze(&LeadershipInputs {
                nodes,
                segments,
                budget,
                reconfigured_at,
                quorum: &quorum,
                time_of,
            });
        }
    }

    fn analyze_paths(&mut self, segments: &[StableInterval]) {
        self.unreachable = vec![vec![Vec::new(); usize::from(self.placement.shards())]; self.nodes.len()];
        for segment in segments {
            let leader = |shard: &LeadershipHistory| {
                let leader = shard.leader_at(segment.from)?;
                self.nodes.iter().position(|node| *node == leader)
            };
            let leaders: Vec<Option<usize>> = self.shards.iter().map(leader).collect();
            for (gateway, by_shard) in self.unreachable.iter_mut().enumerate() {
                for (shard, intervals) in by_shard.iter_mut().enumerate() {
                    if !segment
                        .healthy
                        .connects(gateway, leaders.get(shard).copied().flatten().unwrap_or(gateway))
                    {
                        extend(intervals, segment.from, segment.until);
                    }
                }
            }
            let leading = leaders.iter().flatten().fold(0, |set: NodeSet, leader| set | 1 << leader);
            if !segment.healthy.has_clique(leading, leading.count_ones()) {
                extend(&mut self.leaders_apart, segment.from, segment.until);
            }
        }
    }
}

/// The Raft terms of each shard, with their leaders, as the broker's events report them.
fn read_terms(model: &Model<'_>) -> Vec<LeadershipHistory> {
    let count = if model.scenario.has_leaders() { model.scenario.shards() } else { 0 };
    let mut shards: Vec<LeadershipHistory> = (0..count).map(|_| LeadershipHistory::default()).collect();
    for (index, record) in model.history.records.iter().enumerate() {
        match record.kind {
            EventKind::Broker { node, event: Event::Leading { shard, term: number } } => {
                let Some(LeadershipHistory { terms, .. }) = shards.get_mut(usize::from(shard.0)) else {
                    continue;
                };
                if terms.last().is_none_or(|last| last.number < number) {
                    let (from, transfers) = (record.at, Vec::new());
                    terms.push(LeaderTerm { number, leader: node, index, from, exited_at: None, transfers });
                }
            }
            EventKind::Broker { node, event: Event::HandingOver { shard, .. } } => {
                let term = shards.get_mut(usize::from(shard.0)).and_then(|shard| shard.terms.last_mut());
                if let Some(term) = term.filter(|term| term.leader == node) {
                    term.transfers.push(index);
                }
            }
            EventKind::Broker { node, event: Event::ReplicaGivenUp { shard } } => {
                if let Some(shard) = shards.get_mut(usize::from(shard.0)) {
                    shard.removals.push((node, record.at));
                }
            }
            EventKind::NodeDown { node, .. } => {
                let current = shards.iter_mut().filter_map(|shard| shard.terms.last_mut());
                for term in current.filter(|term| term.leader == node) {
                    term.exited_at.get_or_insert(record.at);
                }
            }
            _ => {}
        }
    }
    shards
}
