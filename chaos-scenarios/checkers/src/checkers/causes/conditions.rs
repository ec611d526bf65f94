//! The conditions under which a broker may refuse service, derived from the injected faults.
//!
//! In simulated runs, the broker's own events never count as a cause. Otherwise a faulty node could justify
//! its refusals by starting an election or by reporting a full disk.

use super::backlog::ClientBacklogs;
use super::disks::DiskSpaceBounds;
use super::period::Period;
use crate::checkers::messages::UnstablePeriods;
use crate::model::availability::{
    Availability, ImpairmentKind, ImpairmentTarget, Interval, LEASE, NEVER, RENEWAL_INTERVAL, RequiredShards,
    coalesce, deadline,
};
use crate::model::{Conn, FaultWindow, Model};
use broker_core::TopicName;
use broker_core::auth::{Action, Permissions};
use broker_core::event::Event;
use broker_core::ids::{NodeId, ShardId};
use broker_core::limits::Limits;
use broker_core::membership::{META, ShardMap};
use broker_core::time::{Duration, Instant};
use sim::history::{ClientIndex, EventKind};
use sim::scenario::{Architecture, BuggifyPoint, FaultKind};
use std::cell::OnceCell;
use std::collections::BTreeSet;

/// The time that a cluster needs after a fault to restore its links and to elect leaders.
const RECOVERY: Duration = Duration::from_secs(4);

/// A gateway gives up its lease this long after it sent the last renewal that was confirmed.
const GATEWAY_LEASE: Duration = Duration::from_secs(8);

/// The shortest outage that can expire a gateway's lease: the lease duration of 8 s, minus the renewal
/// interval of 1.5 s and a margin.
const LEASE_OUTAGE: Duration = Duration::from_millis(6_300);

/// The time until all nodes know that a drain has ended, or that a disk has space again. A node checks
/// its disk every second.
const NEWS: Duration = Duration::from_millis(2_500);

/// The time after which the simulated operator retries an admin request that was lost in an outage.
const OPERATOR_RETRY: Duration = Duration::from_secs(6);

/// The time until a snapshot has released the disk space of delivered messages.
const COMPACTION: Duration = Duration::from_secs(6);

/// The allowance for scheduling delays in runs outside the deterministic simulator.
const NOISE: Duration = Duration::from_secs(2);

/// Added latency up to this value cannot make a heartbeat or a lease renewal time out.
const HARMLESS_DELAY_MS: u64 = 50;

/// The worst effect of a fault on the service of the nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ServiceImpact {
    /// Leaders may change and updates may reach nodes late, but every node keeps its quorum.
    Minor,
    /// This node is unreachable. The others fail over.
    Failure(NodeId),
    /// Any node may lack a quorum.
    Outage,
    /// Writes may wait for disk space.
    DiskSpace,
}

/// The faults of a run, indexed to answer whether a reason to refuse service existed in a period.
pub(super) struct FaultIndex<'m, 'a> {
    pub(super) model: &'m Model<'a>,
    /// Whether the run comes from the deterministic simulator, where only injected faults cause delays.
    pub(super) is_simulated: bool,
    /// The longest time from a healthy node's action, such as a refusal or a close, until its client observes
    /// it.
    pub(super) transit: Duration,
    recovery: Duration,
    placement: ShardMap,
    /// The nodes that have reported their membership in a Raft cluster.
    members: BTreeSet<NodeId>,
    disruptions: Vec<(Period, ServiceImpact)>,
    backlogs: OnceCell<ClientBacklogs<'a>>,
    disks: OnceCell<DiskSpaceBounds>,
    stability: OnceCell<UnstablePeriods>,
    /// The availability for lease renewals, which tolerate more faults than requests with a deadline do.
    renewals: OnceCell<Option<Availability>>,
}

impl<'m, 'a> FaultIndex<'m, 'a> {
    pub(super) fn new(model: &'m Model<'a>) -> Self {
        let faults = &model.faults;
        let records = &model.history.records;
        let is_simulated = faults.has_exact_timing();
        let transit = faults.healthy_delay() + if is_simulated { Duration::ZERO } else { NOISE };
        let recovery = if faults.is_cluster() { RECOVERY + transit } else { transit };
        let windows = faults.windows.iter().filter_map(|window| disruption(model, window));
        let downs = faults.downs.iter().map(|down| {
            let up = faults.ups.iter().find(|(index, node)| *index > down.index && *node == down.node);
            let until = up.map_or(faults.last_at, |(index, _)| model.at(*index));
            (Period::new(down.at, until), ServiceImpact::Failure(down.node))
        });
        let start = (Period::new(Instant::ZERO, Instant::ZERO), ServiceImpact::Outage);
        let mut disruptions: Vec<_> = windows.chain(downs).chain([start]).collect();
        if !is_simulated {
            let noise = records.iter().filter(|record| {
                matches!(
                    record.kind,
                    EventKind::PeerDown { .. } | EventKind::Broker { event: Event::Leading { .. }, .. }
                )
            });
            disruptions
                .extend(noise.map(|record| (Period::ending(record.at, RECOVERY), ServiceImpact::Outage)));
        }
        let (backlogs, disks, renewals) = Default::default();
        let members = records.iter().filter_map(|record| match record.kind {
            EventKind::Cluster { node, .. } if model.scenario.has_leaders() => Some(node),
            _ => None,
        });
        let (placement, members) = (model.scenario.placement(), members.collect());
        FaultIndex {
            model,
            is_simulated,
            transit,
            recovery,
            placement,
            members,
            disruptions,
            backlogs,
            disks,
            stability: OnceCell::new(),
            renewals,
        }
    }

    /// Whether even QoS 0 messages had to arrive during `period`.
    pub(super) fn is_stable(&self, period: Period) -> bool {
        self.stability.get_or_init(|| UnstablePeriods::new(self.model)).holds(period.from, period.until)
    }

    pub(super) fn disks(&self) -> &DiskSpaceBounds {
        self.disks.get_or_init(|| DiskSpaceBounds::new(self.model))
    }

    pub(super) fn backlogs(&self) -> &ClientBacklogs<'a> {
        self.backlogs.get_or_init(|| ClientBacklogs::new(self.model, self.transit))
    }

    /// An upper bound on the number of the archive's sessions. A former holder keeps its session for a while.
    pub(super) fn archive_sessions(&self) -> u64 {
        let scenario = self.model.scenario;
        if self.model.archive.commands.is_empty() { 0 } else { scenario.topology.nodes.len() as u64 }
    }

    /// The bytes that the broker may store in `period`, for clients and in the archive's queues.
    pub(super) fn stored_bytes(&self, period: Period) -> u64 {
        let backlogs = self.backlogs();
        backlogs.stored_bytes(period) + self.archive_sessions() * backlogs.undrained_bytes(period.until)
    }

    /// The time by which the requests of the closed connection `conn` had reached their shards, or were lost.
    pub(super) fn requests_end_at(&self, conn: &Conn<'_>) -> Option<Instant> {
        let faults = &self.model.faults;
        let closed_at = if self.is_simulated { conn.removed_at(faults) } else { conn.noticed_at(faults) };
        let exact = closed_at.zip(self.model.availability()).map(|(at, availability)| {
            let length = availability.budget.connack() + availability.queueing(at);
            deadline(at, length, availability.outages(conn.node, RequiredShards::All, at))
        });
        let after_exit =
            closed_at.filter(|_| self.is_simulated).and_then(|at| self.unlinked_at(conn.node, at));
        let overtaken = closed_at.and_then(|at| self.next_attach_at(conn, at));
        exact.into_iter().chain(after_exit).chain(overtaken).chain(conn.settled_at(faults)).min()
    }

    /// The first CONNACK for a CONNECT after `at` that had the node and the shard of `conn`. A link keeps the
    /// order of its frames, so no earlier request can arrive after that.
    fn next_attach_at(&self, conn: &Conn<'_>, at: Instant) -> Option<Instant> {
        let shard = self.session_shard(conn)?;
        let later = self.model.conns.values().filter(|it| it.node == conn.node && it.opened_at > at);
        let accepted = later.filter(|it| self.session_shard(it) == Some(shard)).find_map(Conn::accepted);
        Some(self.model.at(accepted?))
    }

    /// The shard with the session of `conn`, if the run's placement is known.
    pub(super) fn session_shard(&self, conn: &Conn<'_>) -> Option<ShardId> {
        let scenario = self.model.scenario;
        let is_known = self.is_simulated && !self.is_federated() && scenario.site_of(conn.node) == 0;
        let client_id = conn
            .client_id()
            .filter(|_| is_known && (scenario.bridge_count() == 0 || self.members.contains(&conn.node)))?;
        Some(self.placement.session_shard(client_id))
    }

    /// The shard of a topic, if the run's placement is known.
    pub(super) fn topic_shard(&self, topic: &str) -> Option<ShardId> {
        Some(self.model.availability()?.placement.topic_shard(&TopicName::parse(topic.into()).ok()?))
    }

    /// The first time from `at` on at which `node` is down, and no peer can still receive its frames.
    fn unlinked_at(&self, node: NodeId, at: Instant) -> Option<Instant> {
        let (mut is_up, mut peers) = (false, BTreeSet::new());
        let mut since = Instant::ZERO;
        for record in &self.model.history.records {
            if record.at > at && !is_up && peers.is_empty() {
                return Some(since.max(at));
            }
            since = record.at;
            match record.kind {
                EventKind::NodeUp { node: up } if up == node => is_up = true,
                EventKind::NodeDown { node: down, .. } if down == node => is_up = false,
                EventKind::NodeDown { node: down, .. } => _ = peers.remove(&down),
                EventKind::PeerUp { node: reporter, peer } if peer == node => _ = peers.insert(reporter),
                EventKind::PeerDown { node: reporter, peer } if peer == node => _ = peers.remove(&reporter),
                _ => {}
            }
        }
        None
    }

    /// The time by which the gateway of `conn` has completed a takeover that a shard began at `at`. That
    /// includes the connection's own handshake, and one retry.
    pub(super) fn takeover_ends_at(&self, conn: &Conn<'_>, at: Instant) -> Option<Instant> {
        let (availability, from) = (self.model.availability()?, at.max(conn.connack?.1));
        let length = availability.budget.connack() + availability.queueing(from) + RENEWAL_INTERVAL;
        let end = deadline(from, length, availability.outages(conn.node, RequiredShards::All, from));
        Some(self.next_attach_at(conn, from + RENEWAL_INTERVAL).map_or(end, |at| at.min(end)))
    }

    pub(super) fn is_federated(&self) -> bool {
        matches!(self.model.scenario.architecture, Architecture::Federated(_))
    }

    /// The lowest value of a limit among the nodes.
    pub(super) fn limit<T: Into<u64>>(&self, of: impl Fn(&Limits) -> T) -> u64 {
        let nodes = self.model.scenario.topology.nodes.iter();
        nodes.map(|node| of(&node.limits).into()).min().unwrap_or(u64::MAX)
    }

    /// Whether a topic name or filter is too long or too deep for some node.
    pub(super) fn exceeds_topic_limits(&self, topic: &str) -> bool {
        self.model.scenario.topology.nodes.iter().any(|node| !node.limits.allow_topic(topic))
    }

    /// Whether a fault that satisfies `is_cause` was active in `period`.
    pub(super) fn has_fault(&self, period: Period, is_cause: impl Fn(&FaultKind) -> bool) -> bool {
        let mut windows = self.model.faults.windows.iter();
        windows.any(|window| is_cause(window.kind) && Period::of(window).overlaps(period))
    }

    /// Whether a fault that satisfies `is_cause` had begun by `at`.
    pub(super) fn had_fault(&self, at: Instant, is_cause: impl Fn(&FaultKind) -> bool) -> bool {
        self.has_fault(Period::new(Instant::ZERO, at + self.transit), is_cause)
    }

    /// Whether a fault of a node or a link, or the recovery from one, overlaps `period`.
    pub(super) fn is_disrupted(&self, period: Period) -> bool {
        self.disruptions.iter().any(|(during, _)| during.overlaps(period.since(self.recovery)))
    }

    /// Extends `period` backwards to cover the outdated cluster state that a node may still act on. A state
    /// update takes `delay` to reach the node, and is held up for the length of any node failure or outage.
    pub(super) fn with_stale_news(&self, period: Period, delay: Duration) -> Period {
        let mut period = period.since(delay + self.transit);
        loop {
            let blocking = self.disruptions.iter().filter(|(during, impact)| {
                matches!(impact, ServiceImpact::Failure(_) | ServiceImpact::Outage)
                    && during.overlaps(period.since(self.recovery))
            });
            match blocking.map(|(during, _)| during.since(delay).from).min() {
                Some(from) if from < period.from => period.from = from,
                _ => return period,
            }
        }
    }

    /// Whether the gateway of `node` can have been without a quorum for long enough to lose a lease
    /// with one of the candidate shards in `period`.
    pub(super) fn may_lose_lease(
        &self,
        node: NodeId,
        is_candidate: impl Fn(ShardId) -> bool,
        period: Period,
    ) -> bool {
        let Architecture::Ownership { replicas, .. } = self.model.scenario.architecture else {
            return false;
        };
        if !self.placement.all().any(&is_candidate)
            || self.is_in_majority(node, period.since(LEASE))
            || !self.has_long_outage(node, is_candidate, period)
        {
            return false;
        }
        let tolerated = self.tolerated_failures(replicas, period.until);
        let outages = self.disruptions.iter().filter_map(|&(during, impact)| {
            let until = match impact {
                ServiceImpact::Minor => return None,
                ServiceImpact::Failure(other) if other != node && self.failed_nodes(during) <= tolerated => {
                    during.from
                }
                ServiceImpact::Failure(_) | ServiceImpact::Outage | ServiceImpact::DiskSpace => during.until,
            };
            Some(Period::new(during.from, until + self.recovery))
        });
        let mut outages: Vec<Period> = outages.filter(|outage| outage.from <= period.until).collect();
        outages.sort_unstable_by_key(|outage| outage.from);
        outages.dedup_by(|next, merged| {
            let is_contiguous = next.from <= merged.until;
            if is_contiguous {
                merged.until = merged.until.max(next.until);
            }
            is_contiguous
        });
        let drift = self.drift();
        outages.iter().any(|outage| {
            let lasted = |from| Period::new(from, outage.until.min(period.until)).length();
            let is_long = |from| lasted(from) + drift + self.transit >= LEASE_OUTAGE;
            outage.overlaps(period)
                && (is_long(outage.from) || self.unrenewed_leader_change(outage.from).is_some_and(is_long))
        })
    }

    /// Whether `node` was surely in a healthy majority throughout `period`. Its cluster must then serve it,
    /// whatever happens to the other members.
    pub(super) fn is_in_majority(&self, node: NodeId, period: Period) -> bool {
        self.model.faults.is_cluster()
            && self.model.availability().is_some_and(|it| it.is_in_majority(node, period.from, period.until))
    }

    /// Whether the shards may have been unreachable from `node` for long enough to expire its gateway's lease
    /// in `period`. Consecutive outages count as one if no lease renewal fits between them.
    fn has_long_outage(&self, node: NodeId, is_candidate: impl Fn(ShardId) -> bool, period: Period) -> bool {
        // A standalone node has no leases.
        let scenario = self.model.scenario;
        if scenario
            .topology
            .nodes
            .iter()
            .any(|spec| spec.node == node && scenario.cluster_setup(spec).is_none())
        {
            return false;
        }
        // Leases begin with the process.
        let mut starts =
            self.model.faults.ups.iter().filter(|(_, up)| *up == node).map(|it| self.model.at(it.0));
        let started_at = starts.rfind(|at| *at <= period.from + self.transit).unwrap_or_default();
        if self.is_simulated && period.until + self.drift_until(period.until) < started_at + GATEWAY_LEASE {
            return false;
        }
        let renewals = self.renewals.get_or_init(|| Availability::ignoring(self.model, spares_leases));
        renewals.as_ref().is_none_or(|availability| {
            let gap = RENEWAL_INTERVAL + availability.budget.commits(3);
            let is_long = |outages| {
                coalesce(outages, gap).into_iter().any(|(from, until)| {
                    let outage = Period::new(from, until + gap);
                    let ended_at = outage.until.min(period.until);
                    outage.overlaps(period)
                        && from + GATEWAY_LEASE <= ended_at + gap + self.drift_until(period.until)
                })
            };
            let mut shards = availability.placement.all().filter(|shard| is_candidate(*shard));
            shards.any(|shard| {
                let served = self.handshakes(shard);
                let ready_at = self.ready_to_renew_at(node, &served, period.until).unwrap_or(NEVER);
                is_long(availability.outages(node, RequiredShards::Shards(&[shard]), Instant::ZERO))
                    && is_long(availability.unrenewed(node, shard, &served, ready_at))
            })
        })
    }

    /// The time from which the process that `node` runs at `at` needs no disk write to renew its lease with the
    /// shard that has `served` these handshakes. The process must have accepted a client, which needs its first
    /// sync. `None` also if a member may have been fenced or removed.
    fn ready_to_renew_at(&self, node: NodeId, served: &[Interval], at: Instant) -> Option<Instant> {
        let model = self.model;
        if self.had_fault(at, |kind| {
            damaged_node(kind).is_some()
                || matches!(kind, FaultKind::Leave { .. } | FaultKind::Replace { .. })
        }) {
            return None;
        }
        let started = model.faults.ups.iter().rfind(|(index, up)| *up == node && model.at(*index) <= at)?.0;
        let conns = model.conns.values().filter(|conn| conn.node == node && conn.opened > started);
        let synced_at = model.at(conns.filter_map(Conn::accepted).min()?);
        served.iter().map(|(_, answered_at)| synced_at.max(*answered_at)).min()
    }

    /// The intervals from CONNECT to CONNACK of the connections that `shard` has accepted.
    fn handshakes(&self, shard: ShardId) -> Vec<Interval> {
        let conns = self.model.conns.values().filter(|conn| self.session_shard(conn) == Some(shard));
        conns.filter_map(|conn| Some((conn.opened_at, self.model.at(conn.accepted()?)))).collect()
    }

    /// The time of the earliest shard election within one lease renewal interval before `at`. A gateway's
    /// renewal can be lost in that election, and the next one is not due by `at`.
    fn unrenewed_leader_change(&self, at: Instant) -> Option<Instant> {
        let recent = Period::ending(at, RENEWAL_INTERVAL + self.transit);
        self.model.history.events().find_map(|(elected_at, _, event)| {
            let is_change = matches!(event, Event::Leading { shard, .. } if *shard != META);
            (is_change && (recent.from..=recent.until).contains(&elected_at)).then_some(elected_at)
        })
    }

    /// The number of nodes that can fail while every group keeps its quorum.
    fn tolerated_failures(&self, replicas: u8, at: Instant) -> usize {
        let founders = self.model.scenario.topology.nodes.iter().filter(|node| !node.joins).count();
        if self.had_fault(at, changes_groups) || self.model.scenario.bridge_count() > 0 {
            0
        } else {
            founders.min(replicas.into()).saturating_sub(1) / 2
        }
    }

    /// The number of nodes that are unreachable or catching up at some time in `period`, or have a damaged
    /// segment. Such a node cannot send a snapshot to the replica that its quorum needs.
    fn failed_nodes(&self, period: Period) -> usize {
        let failed = self.disruptions.iter().filter_map(|(during, impact)| match impact {
            ServiceImpact::Failure(node) => {
                during.since(self.recovery).overlaps(period.since(self.recovery)).then_some(*node)
            }
            ServiceImpact::Minor | ServiceImpact::Outage | ServiceImpact::DiskSpace => None,
        });
        let mut damaged = BTreeSet::new();
        for (at, node, event) in self.model.history.events().take_while(|(at, ..)| *at <= period.until) {
            match event {
                Event::SegmentDamaged { file, .. } => damaged.insert((node, file)),
                Event::SegmentRepaired { file } if at < period.from => damaged.remove(&(node, file)),
                _ => continue,
            };
        }
        failed.chain(damaged.into_iter().map(|(node, _)| node)).collect::<BTreeSet<NodeId>>().len()
    }

    /// The largest error of a duration that a node measures with its monotonic clock.
    pub(super) fn drift(&self) -> Duration {
        self.drift_until(NEVER)
    }

    /// Like [`FaultIndex::drift`], for a duration that ends by `at`.
    fn drift_until(&self, at: Instant) -> Duration {
        let drifts = self.model.faults.windows.iter().map(|window| match window.kind {
            FaultKind::ClockRate { ppm, .. } => {
                Period::new(window.from, window.until.min(at)).length() * ppm.unsigned_abs() / 1_000_000
            }
            _ => Duration::ZERO,
        });
        drifts.sum()
    }

    /// Whether a disk that a request at `node` depends on may have lacked space in `period`.
    pub(super) fn lacks_disk_space_for(&self, node: NodeId, period: Period) -> bool {
        let nodes = self.model.scenario.topology.nodes.iter().map(|spec| spec.node);
        let scenario = self.model.scenario;
        let nodes = nodes.filter(|member| scenario.site_of(*member) == scenario.site_of(node));
        nodes.filter(|member| *member == node || scenario.has_leaders()).any(|member| {
            let may_be_full = || {
                let needed = self.backlogs().unanswered_bytes(node, period.since(self.transit));
                // A member rounds its space down by up to a quarter before it tells the gateways.
                let least = self.disks().least_space(member, self.with_link_delay(member, node, period));
                least.is_some_and(|bytes| bytes / 4 * 3 <= needed)
            };
            self.lacks_disk_space(member, period) && (!self.is_simulated || may_be_full())
        })
    }

    /// Whether `node` may have refused a CONNECT or a SUBSCRIBE for lack of disk space in `period`. The member
    /// of a cluster lets both wait instead.
    pub(super) fn may_refuse_for_space(&self, node: NodeId, period: Period) -> bool {
        !(self.is_simulated && self.members.contains(&node)) && self.lacks_disk_space_for(node, period)
    }

    /// Extends `period` backwards by the time that a frame from `sender` can take to reach `receiver`.
    fn with_link_delay(&self, sender: NodeId, receiver: NodeId, period: Period) -> Period {
        let Some(availability) = self.model.availability() else {
            return self.with_stale_news(period, Duration::ZERO);
        };
        let delays = availability.impairments.iter().filter(|one| {
            let delays_frames = match one.target {
                ImpairmentTarget::Node(_) => one.effect == ImpairmentKind::Silent,
                ImpairmentTarget::Link(..) => one.effect != ImpairmentKind::Down,
            };
            delays_frames && one.target.is_on_path(sender, receiver)
        });
        let delays = coalesce(delays.map(|one| (one.from, one.until + self.transit)).collect(), self.transit);
        let current = delays.iter().find(|(from, until)| (*from..=*until).contains(&period.from));
        Period::new(current.map_or(period.from, |(from, _)| *from), period.until).since(self.transit)
    }

    /// Whether the disk of `node` may have lacked space in `period`.
    pub(super) fn lacks_disk_space(&self, node: NodeId, period: Period) -> bool {
        self.model.faults.windows.iter().any(|window| match *window.kind {
            FaultKind::DiskFull { node: full } if full == node => {
                Period::of(window).overlaps(self.with_stale_news(period, NEWS))
            }
            // A node that cannot zero its next segment has no space. Writes fail until its process ends.
            FaultKind::FailWrite { node: failing } if failing == node => {
                let mut downs = self.model.faults.downs.iter();
                let exit = downs.find(|down| down.node == node && window.from <= down.at);
                let until = exit.map_or(self.model.faults.last_at, |down| down.at).max(window.until);
                Period::new(window.from, until).overlaps(self.with_stale_news(period, NEWS))
            }
            FaultKind::SmallDisk { node: small, bytes } if small == node && window.from <= period.until => {
                self.disk_demand(node, self.with_stale_news(period, COMPACTION)) >= bytes
            }
            _ => false,
        })
    }

    /// An upper bound on the disk space that `node` needs in `period`. Stored messages take space in
    /// the log, in two snapshots and in the reserve for the next one.
    fn disk_demand(&self, node: NodeId, period: Period) -> u64 {
        let spec = self.model.scenario.topology.nodes.iter().find(|spec| spec.node == node);
        // The reserve file, the spare files and the active segment.
        let preallocated = spec.map_or(0, |spec| 8 * spec.segment_bytes);
        preallocated + 5 * self.stored_bytes(period)
    }

    /// Whether `node` may have refused new sessions and subscriptions for lack of memory in `period`.
    pub(super) fn is_short_of_memory(&self, node: NodeId, period: Period) -> bool {
        self.has_fault(
            period.since(self.transit),
            |kind| matches!(*kind, FaultKind::MemoryPressure { node: short, .. } if short == node),
        )
    }

    /// Whether `node` may have refused messages for lack of memory in `period`.
    pub(super) fn is_out_of_memory(&self, node: NodeId, period: Period) -> bool {
        self.has_fault(period.since(self.transit), |kind| {
            *kind == FaultKind::MemoryPressure { node, exhausted: true }
        })
    }

    /// Whether `node` may have been draining, or no longer a member, in `period`.
    pub(super) fn is_draining(&self, node: NodeId, period: Period) -> bool {
        // Use the scenario's fault times. The model's fault timeline would end a drain at the last replica
        // move, not when the operator ends it.
        let retried = self.with_stale_news(period, NEWS + OPERATOR_RETRY);
        let had_outage = retried.from < period.since(NEWS + OPERATOR_RETRY + self.transit).from;
        let stale = if had_outage { retried } else { self.with_stale_news(period, NEWS) };
        let mut faults = self.model.scenario.faults_that_happen();
        faults.any(|fault| match fault.kind {
            FaultKind::Drain { node: drained } => {
                drained == node && Period::new(fault.from, fault.until).overlaps(stale)
            }
            FaultKind::Leave { node: old } | FaultKind::Replace { old, .. } => {
                old == node && fault.from <= period.until
            }
            _ => false,
        })
    }

    /// Whether the process that `node` ran in `period` had been told to shut down.
    pub(super) fn is_stopping(&self, node: NodeId, period: Period) -> bool {
        let faults = &self.model.faults;
        let starts = faults.ups.iter().filter(|(_, up)| *up == node).map(|(index, _)| self.model.at(*index));
        let earliest = if self.is_simulated { period.from } else { period.since(self.transit).from };
        // A stop that ends with a start concerns the previous process.
        let started = starts.filter(|at| *at < earliest).max().unwrap_or_default() + Duration::from_nanos(1);
        let is_stopped = self.has_fault(Period::new(started, period.until), |kind| {
            matches!(kind, FaultKind::Stop { .. } | FaultKind::Upgrade { .. } | FaultKind::UpgradeFrom { .. })
                && kind.node() == Some(node)
        });
        let is_leaving = self.had_fault(period.until, |kind| {
            matches!(*kind, FaultKind::Leave { node: old } | FaultKind::Replace { old, .. } if old == node)
        });
        // A leaving node serves until its removal is committed.
        let is_removed = || {
            let mut records =
                self.model.history.records.iter().take_while(|it| it.at <= period.until + self.transit);
            records
                .any(|it| matches!(&it.kind, EventKind::Cluster { members, .. } if !members.contains(&node)))
        };
        is_stopped || (is_leaving && (!self.is_simulated || is_removed()))
    }

    /// Whether a fault had erased, damaged or rolled back the disk of `node` by `at`.
    pub(super) fn has_lost_data(&self, node: NodeId, at: Instant) -> bool {
        self.had_fault(at, |kind| damaged_node(kind) == Some(node))
    }

    /// Whether the predicate `allows` is false for the permissions of `client` at some time in `period`.
    pub(super) fn denies(
        &self,
        client: ClientIndex,
        period: Period,
        allows: impl Fn(&Permissions) -> bool,
    ) -> bool {
        let scenario = self.model.scenario;
        let changes =
            scenario.acl.iter().map(|list| list.from).filter(|at| period.from < *at && *at <= period.until);
        [period.from].into_iter().chain(changes).any(|at| !allows(&scenario.permissions(client, at)))
    }

    /// Whether the node of `conn` refuses messages on `topic` as invalid.
    pub(super) fn refuses_topic(&self, conn: &Conn<'_>, topic: &str) -> bool {
        self.exceeds_topic_limits(topic) || self.model.refuses_characters(conn, topic)
    }

    /// Whether `client` may have lacked the right to publish to `topic` in `period`.
    pub(super) fn denies_publish(&self, client: ClientIndex, topic: &str, period: Period) -> bool {
        let Ok(name) = TopicName::parse(topic.into()) else { return false };
        topic.split('/').next() == Some("$SYS")
            || self.denies(client, period, |rules| rules.allows(Action::Publish, &name))
    }

    /// The start of the earliest fault in `period` that can delay or lose the bytes of `conn`.
    pub(super) fn delayed_since(&self, conn: &Conn<'_>, period: Period) -> Option<Instant> {
        let windows = self.model.faults.windows.iter().filter(|window| {
            let ends = match window.kind {
                // A half-open connection never recovers, so a fault at any time since it was opened counts.
                FaultKind::HalfOpen { .. } => Period::new(conn.opened_at, period.until),
                FaultKind::Latency { extra_ms, .. } => period.since(Duration::from_millis(2 * extra_ms)),
                _ => period,
            };
            let delays = match window.kind {
                FaultKind::Pause { node } | FaultKind::RateLimit { node, .. } => *node == conn.node,
                FaultKind::LateAck { .. } | FaultKind::NoAck { .. } | FaultKind::Stranger { .. } => false,
                FaultKind::Reset { .. } | FaultKind::ClientCrash { .. } | FaultKind::EnhancedAuth { .. } => {
                    false
                }
                kind => kind.client() == Some(conn.client),
            };
            delays && Period::of(window).overlaps(ends.since(self.transit))
        });
        windows.map(|window| window.from).min()
    }
}

/// The period and the severity of a fault's effect on the nodes. `None` if it affects no node's availability,
/// and for crashes, which the caller reads from the history's `NodeDown` records.
fn disruption(model: &Model<'_>, window: &FaultWindow<'_>) -> Option<(Period, ServiceImpact)> {
    let last_at = model.faults.last_at;
    let (period, for_good) = (Period::of(window), Period::new(window.from, last_at));
    if let Some(node) = damaged_node(window.kind) {
        return Some((for_good, ServiceImpact::Failure(node)));
    }
    let impact = match *window.kind {
        FaultKind::SmallDisk { node, .. } | FaultKind::DiskFull { node } => {
            let until =
                if matches!(window.kind, FaultKind::SmallDisk { .. }) { last_at } else { period.until };
            // The fault takes effect only when a write finds the disk full.
            let mut events = model.history.events().skip_while(|(at, ..)| *at < window.from);
            let full = events.find(|(_, of, event)| *of == node && matches!(event, Event::DiskFull));
            let from = if model.faults.has_exact_timing() { full?.0 } else { window.from };
            return (from <= until).then_some((Period::new(from, until), ServiceImpact::DiskSpace));
        }
        FaultKind::Pause { node } | FaultKind::Isolate { node } | FaultKind::Clog { node } => {
            ServiceImpact::Failure(node)
        }
        FaultKind::SlowSync { extra_ms, .. } | FaultKind::PeerLatency { extra_ms, .. }
            if extra_ms <= HARMLESS_DELAY_MS =>
        {
            ServiceImpact::Minor
        }
        FaultKind::Stop { .. }
        | FaultKind::Upgrade { .. }
        | FaultKind::UpgradeFrom { .. }
        | FaultKind::Drain { .. }
        | FaultKind::Buggify { .. }
        | FaultKind::ClockRate { .. } => ServiceImpact::Minor,
        ref kind if changes_groups(kind) => ServiceImpact::Minor,
        FaultKind::Kill { .. }
        | FaultKind::PowerLoss { .. }
        | FaultKind::CrashLeader { .. }
        | FaultKind::CrashAtDiskOp { .. }
        | FaultKind::CrashInRecovery { .. }
        | FaultKind::FailSync { .. }
        | FaultKind::FailWrite { .. }
        | FaultKind::PermanentFailure { .. }
        | FaultKind::MemoryPressure { .. }
        | FaultKind::RateLimit { .. }
        | FaultKind::SegmentRot { .. }
        | FaultKind::WallJump { .. } => return None,
        ref kind if kind.client().is_some() => return None,
        _ => ServiceImpact::Outage,
    };
    Some((period, impact))
}

/// Whether a fault lets lease renewals succeed. The elections that it causes still count as outages.
fn spares_leases(kind: &FaultKind) -> bool {
    /// Several round trips and syncs with this delay fit into an election timeout.
    const DELAY_MS_MAX: u64 = 200;
    match *kind {
        FaultKind::SlowSync { extra_ms, .. } | FaultKind::PeerLatency { extra_ms, .. } => {
            extra_ms <= DELAY_MS_MAX
        }
        FaultKind::MemoryPressure { .. }
        | FaultKind::RateLimit { .. }
        | FaultKind::Buggify { point: BuggifyPoint::SmallOutboxWindow, .. } => true,
        _ => false,
    }
}

/// The node that loses data through a fault.
fn damaged_node(kind: &FaultKind) -> Option<NodeId> {
    kind.node().filter(|_| {
        matches!(kind, FaultKind::Wipe { .. } | FaultKind::BitRot { .. } | FaultKind::RestoreCopy { .. })
    })
}

/// Whether a fault changes the members or the size of Raft groups.
fn changes_groups(kind: &FaultKind) -> bool {
    matches!(
        kind,
        FaultKind::Join { .. }
            | FaultKind::Leave { .. }
            | FaultKind::Replace { .. }
            | FaultKind::SetReplicas { .. }
    )
}
