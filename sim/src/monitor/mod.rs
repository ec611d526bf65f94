//! The state monitor: checks the internal state of all nodes, and their disks, while a run proceeds.
//!
//! The monitor keeps its own copy of each node's WAL (`journal`, `image`) and of each group's committed
//! log (`group`). A replay of that log (`reference`) is the expected state of every replica (`replica`)
//! and of every snapshot (`snapshots`). `cluster` and `standalone` run these checks after each turn, and
//! `progress` looks for stuck work after the heal. `prefixes` tries restarts from torn writes.
//! `crash_points` tries power losses within the WAL's operations. `elections` and `membership` check
//! votes, promotions and the metadata. `gateways` compares the subscriptions of a gateway with the shards.
//! `links` compares a gateway with the leaders. `appends` explains a violation from the WAL records.
//! `forwarding` looks for loops between federated nodes.
//!
//! The monitor changes nothing and draws no random numbers of the run. It records its first violation in
//! the history and then stops, because later violations are consequences.

mod appends;
mod cluster;
mod crash_points;
mod difference;
mod elections;
mod forwarding;
mod gateways;
mod group;
mod image;
mod journal;
mod links;
mod membership;
mod prefixes;
mod progress;
#[cfg(test)]
mod raft_tests;
mod reference;
mod replica;
mod snapshots;
mod standalone;
#[cfg(test)]
mod tests;

pub(crate) use crash_points::MonitoredDisk;
pub(crate) use forwarding::LoopDetector;

use crate::context::{BrokerTimeScheduler, SimContext};
use crate::history::{EventKind, StateInvariant, StateViolation};
use crate::scenario::{Architecture, FaultKind, NodeSpec, Scenario};
use broker_core::broker::Node;
use broker_core::ids::{Lsn, NodeId, Term};
use broker_core::internal::inspect::{ReplicaView, StateView};

use broker_core::time::{Duration, Instant};
use broker_core::wal::{Recovered, ScrubState, Snapshot, Wal, WalError, WalRecord};
use broker_core::{Broker, Input, Output, Setup};
use cluster::ClusterMonitor;
use crash_points::CrashPoints;
use journal::WalJournal;
use links::LinkCounters;
use prefixes::WalTruncationSampler;
use progress::{OutstandingWork, ProgressMonitor};
use sans_io_sim::disk::Disk;
use standalone::StandaloneMonitor;
use std::collections::BTreeMap;

/// The interval at which the shards of a cluster are checked against each other.
const CROSS_SHARD_INTERVAL: Duration = Duration::from_secs(2);

/// The interval at which the volatile Raft state of a node is checked.
const RAFT_STATE_INTERVAL: Duration = Duration::from_millis(100);

type CheckResult = Result<(), StateViolation>;

/// The parts of a running node that the monitor inspects between the node's event loop iterations.
pub(crate) struct RunningNode<'a> {
    pub(crate) spec: &'a NodeSpec,
    pub(crate) broker: &'a dyn Broker,
    pub(crate) is_low_on_space: bool,
    /// The number of distinct segment files that the process has written.
    pub(crate) written_segments: usize,
}

#[derive(Debug, Default)]
pub(crate) struct StateMonitor {
    /// Whether checks have stopped. True after a violation or an injected loss of synced data, and if the
    /// broker under test does not expose its internal state.
    is_disabled: bool,
    journals: BTreeMap<NodeId, WalJournal>,
    /// The nodes whose disks a fault has damaged. Their recovery may lose synced data.
    damaged: Vec<NodeId>,
    cluster: Option<ClusterMonitor>,
    standalones: BTreeMap<NodeId, StandaloneMonitor>,
    next_cross_shard_check: Instant,
    links: LinkCounters,
    progress: ProgressMonitor,
    /// The parameters with which each member last started, for trial restarts from prefixes of its WAL.
    setups: BTreeMap<NodeId, Setup>,
    /// Chooses the WAL prefixes for trial restarts. Created with the seed of the first member that starts.
    sampler: Option<WalTruncationSampler>,
    crash_points: CrashPoints,
}

impl StateMonitor {
    pub(crate) fn new(is_enabled: bool) -> Self {
        StateMonitor { is_disabled: !is_enabled, ..StateMonitor::default() }
    }

    /// Turns all checks off.
    pub(crate) fn disable(&mut self) {
        self.is_disabled = true;
    }

    /// Wraps the disk of a new process, so that the monitor can try power losses within WAL operations.
    pub(crate) fn watch(&self, seed: u64, spec: &NodeSpec, disk: Disk) -> MonitoredDisk {
        self.crash_points.watch(seed, spec, disk)
    }

    /// Notes an injected fault that may destroy synced data on a disk.
    pub(crate) fn on_fault(&mut self, kind: &FaultKind) {
        if let FaultKind::Wipe { node } | FaultKind::BitRot { node, .. } | FaultKind::RestoreCopy { node } =
            *kind
        {
            self.damaged.push(node);
        }
    }

    /// Checks the result of reading the WAL of `node`.
    pub(crate) fn on_recovery(
        &mut self,
        context: &mut SimContext,
        node: NodeId,
        read: Result<&Recovered, &WalError>,
    ) {
        self.check(context, |monitor| {
            let is_damaged = monitor.damaged.contains(&node);
            let problem = match read {
                Ok(recovered) => monitor.journals.entry(node).or_default().check(recovered).err(),
                Err(WalError::Disk(_)) => None,
                Err(_) if is_damaged => None,
                Err(error) => Some(format!("fails, although no fault damaged the disk; {error}")),
            };
            let Some(problem) = problem else { return Ok(()) };
            if is_damaged {
                // Stops all checks: a fault has destroyed synced data, which the invariants rely on.
                monitor.is_disabled = true;
                return Ok(());
            }
            Err(StateViolation::new(
                StateInvariant::RecoveryComplete,
                format!("the recovery of the WAL of node {node} {problem}"),
            ))
        });
    }

    /// Checks the state of a broker that has just started from the `recovered` WAL data, once that data is
    /// synced.
    pub(crate) fn on_start(
        &mut self,
        context: &mut SimContext,
        setup: Setup,
        recovered: &Recovered,
        broker: &dyn Broker,
    ) {
        self.progress.reset();
        self.links.on_start(setup.node);
        self.check(context, |monitor| {
            let Some(core) = core_of(broker) else {
                monitor.is_disabled = true;
                return Ok(());
            };
            let node = setup.node;
            let journal = monitor.journals.entry(node).or_default();
            journal.restart(recovered);
            let replicas = replicas_of(core);
            let Some(metadata) = broker.metadata() else {
                let new = || StandaloneMonitor::new(node, setup.durability);
                let standalone = monitor.standalones.entry(node).or_insert_with(new);
                return replicas
                    .into_iter()
                    .try_for_each(|replica| standalone.on_start(recovered, journal, replica));
            };
            let cluster = monitor.cluster.get_or_insert_with(|| ClusterMonitor::new(metadata.placement()));
            monitor.sampler.get_or_insert_with(|| WalTruncationSampler::new(setup.seed));
            monitor.setups.insert(node, setup);
            cluster.on_start(node, journal.last(), core.boot_epoch(), metadata, &replicas)
        });
    }

    /// Notes an input that `node` handles, to count the frames in transit on its peer links.
    pub(crate) fn on_input(&mut self, node: NodeId, input: &Input) {
        self.links.on_input(node, input);
    }

    /// Checks the internal consistency of the gateway of `node`, and compares the node's state with each peer
    /// that has no frames in transit to or from it. `running` lists the running nodes.
    pub(crate) fn check_links<'a>(
        &mut self,
        context: &mut SimContext,
        node: NodeId,
        running: impl FnOnce() -> Vec<RunningNode<'a>>,
    ) {
        let now = context.core_now();
        self.check(context, |monitor| {
            let Some(cluster) = &monitor.cluster else { return Ok(()) };
            let peers = monitor.links.due_peers(node, now);
            if peers.is_empty() {
                return Ok(());
            }
            let cores: Vec<_> =
                running().iter().filter_map(|one| Some((one.spec.node, core_of(one.broker)?))).collect();
            let drained = |id, peer| {
                cores.iter().copied().find(|(other, core)| *other == id && core.is_drained_towards(peer))
            };
            for peer in peers {
                let Some((own, other)) = drained(node, peer).zip(drained(peer, node)) else { continue };
                monitor.links.on_compared(node, peer, now);
                if peer == node {
                    own.1.audit().map_err(|problem| {
                        StateViolation::new(StateInvariant::StateConsistent, format!("node {node} {problem}"))
                    })?;
                } else {
                    links::compare(cluster, other, own, &cores)?;
                }
                links::compare(cluster, own, other, &cores)?;
            }
            Ok(())
        });
    }

    /// Checks a node after an event loop iteration, before its `outputs` take effect. Its WAL is synced up to
    /// `durable`.
    pub(crate) fn on_turn(
        &mut self,
        context: &mut SimContext,
        node: NodeId,
        broker: &dyn Broker,
        outputs: &[Output],
        durable: Lsn,
    ) {
        let now = context.core_now();
        self.check(context, |monitor| {
            monitor.check_turn(now, node, broker, outputs, durable).map_err(|violation| {
                let Some(cluster) = &monitor.cluster else { return violation };
                cluster.explain(violation, node, &core_of(broker).map(replicas_of).unwrap_or_default())
            })
        });
    }

    /// Verifies on the disk that the records up to `durable` are synced. If the WAL has just stored the
    /// snapshot `stored`, verifies that snapshot too.
    pub(crate) fn on_synced(
        &mut self,
        context: &mut SimContext,
        spec: &NodeSpec,
        disk: &Disk,
        durable: Lsn,
        stored: Option<&Snapshot>,
    ) {
        self.check(context, |monitor| {
            let journal = monitor.journals.entry(spec.node).or_default();
            journal.durable = durable;
            let replaces = stored.is_some_and(|snapshot| journal.on_snapshot_stored(snapshot));
            if monitor.damaged.contains(&spec.node) || (stored.is_none() && disk.is_synced()) {
                return Ok(());
            }
            journal.try_recovery(spec.node, spec.segment_bytes, disk)?;
            if replaces { journal.try_fallback(spec.node, spec.segment_bytes, disk) } else { Ok(()) }
        });
    }

    /// Runs a step of the scrub, which must find no damage on a disk that no fault has damaged.
    pub(crate) fn check_scrub(
        &mut self,
        context: &mut SimContext,
        node: NodeId,
        wal: &mut Wal<MonitoredDisk>,
        scrub: &mut ScrubState,
    ) {
        self.check(context, |monitor| {
            wal.scrub(scrub, &mut |_| {});
            let finding = scrub.damaged().first_key_value().filter(|_| !monitor.damaged.contains(&node));
            let Some((file, damage)) = finding else { return Ok(()) };
            let message = format!(
                "the scrub of node {node} reports damage, although no fault damaged the disk; {file}: {damage}"
            );
            Err(StateViolation::new(StateInvariant::RecoveryComplete, message))
        });
    }

    /// Records a violation for an internal consistency check (audit) that has failed in a broker core.
    pub(crate) fn on_failed_audit(&mut self, context: &mut SimContext, message: String) {
        self.check(context, |_| Err(StateViolation::new(StateInvariant::StateConsistent, message)));
    }

    /// Restarts the timers for stuck work, because a process has ended or a link has come up or gone down.
    pub(crate) fn on_topology_change(&mut self) {
        self.progress.reset();
    }

    /// Looks for stuck work. Called periodically after all faults have ended.
    pub(crate) fn check_progress(
        &mut self,
        context: &mut SimContext,
        scenario: &Scenario,
        running: &[RunningNode<'_>],
    ) {
        let now = context.core_now();
        let limit = progress::limit(scenario);
        self.check(context, |monitor| {
            let items = monitor.outstanding(scenario, running).unwrap_or_default();
            // If work is stuck, first compares all replicas: a corrupted state would be the root cause.
            monitor
                .progress
                .update(now, limit, items)
                .or_else(|stuck| monitor.compare_all(running).and(Err(stuck)))
        });
    }

    /// Compares all replicas at the end of the run.
    pub(crate) fn finish(&mut self, context: &mut SimContext, running: &[RunningNode<'_>]) {
        self.check(context, |monitor| monitor.compare_all(running));
    }

    fn check_turn(
        &mut self,
        now: Instant,
        node: NodeId,
        broker: &dyn Broker,
        outputs: &[Output],
        durable: Lsn,
    ) -> CheckResult {
        let Some(internals) = core_of(broker).map(Node::internals) else { return Ok(()) };
        self.journals.entry(node).or_default().durable = durable;
        if let Some(cluster) = &mut self.cluster {
            cluster.on_synced(node, durable)?;
        }
        for output in outputs {
            self.links.on_output(node, output);
            match output {
                Output::Persist { records, .. } => {
                    records.iter().try_for_each(|record| self.on_record(node, record))?;
                }
                Output::Snapshot(snapshot) => {
                    self.journals.entry(node).or_default().push_snapshot(snapshot);
                }
                _ => {}
            }
        }
        let (journal, mut result) = (&self.journals[&node], Ok(()));
        internals.visit_replicas(&mut |replica| {
            if result.is_ok() {
                result = match (&mut self.cluster, self.standalones.get_mut(&node)) {
                    (_, Some(standalone)) => standalone.on_turn(outputs, journal, replica),
                    (Some(cluster), None) => cluster.on_replica(node, replica),
                    (None, None) => Ok(()),
                };
            }
        });
        result?;
        if let Some(cluster) = &mut self.cluster
            && cluster.is_raft_check_due(node, now, RAFT_STATE_INTERVAL)
        {
            let mut replicas = core_of(broker).map(replicas_of).unwrap_or_default().into_iter();
            replicas.try_for_each(|replica| elections::check_volatile_state(node, replica))?;
        }
        let (Some(cluster), Some(metadata)) = (&mut self.cluster, broker.metadata()) else {
            return Ok(());
        };
        outputs.iter().try_for_each(|output| cluster.on_output(node, output))?;
        cluster.on_metadata(node, metadata)?;
        if now >= self.next_cross_shard_check {
            self.next_cross_shard_check = now + CROSS_SHARD_INTERVAL;
            cluster.check_across_shards()?;
            core_of(broker).map_or(Ok(()), |core| gateways::check_subscriptions(cluster, node, core))?;
        }
        Ok(())
    }

    /// Notes a WAL record that `node` is about to write, and may test a restart from the WAL without this
    /// record.
    fn on_record(&mut self, node: NodeId, record: &WalRecord) -> CheckResult {
        let journal = self.journals.entry(node).or_default();
        let last = journal.last();
        journal.push(record);
        let (Some(cluster), Some(sampler)) = (&mut self.cluster, &mut self.sampler) else { return Ok(()) };
        cluster.on_record(node, record)?;
        let Some((kept, lost)) = cluster.last_cut(node).filter(|cut| sampler.is_due(*cut)) else {
            return Ok(());
        };
        let (Some(setup), Some(recovered), Some(image)) =
            (self.setups.get(&node), journal.prefix(last), cluster.image_at(node, last))
        else {
            return Ok(());
        };
        prefixes::try_start(setup.clone(), recovered, &image, &mut cluster.groups).map_err(|problem| {
            let message = format!(
                "if a power loss kept WAL record {last} ({kept:?}) and dropped the next one ({lost:?}), node \
                 {node} would {problem}"
            );
            StateViolation::new(StateInvariant::RecoveryComplete, message)
        })
    }

    fn compare_all(&mut self, running: &[RunningNode<'_>]) -> CheckResult {
        for RunningNode { spec, broker, .. } in running {
            for replica in core_of(*broker).map(replicas_of).unwrap_or_default() {
                match (&mut self.cluster, self.standalones.get_mut(&spec.node)) {
                    (_, Some(standalone)) => standalone.compare(replica)?,
                    (Some(cluster), None) => cluster.compare(spec.node, replica, true)?,
                    (None, None) => {}
                }
            }
        }
        self.cluster.as_mut().map_or(Ok(()), ClusterMonitor::check_across_shards)
    }

    /// The unfinished work of the running nodes. `None` if no progress can be expected, because a disk is
    /// full or a Raft group has no quorum.
    fn outstanding(&self, scenario: &Scenario, running: &[RunningNode<'_>]) -> Option<OutstandingWork> {
        let metadata = self.cluster.as_ref().and_then(ClusterMonitor::metadata);
        let is_member = |node| metadata.is_none_or(|metadata| metadata.members().contains_key(&node));
        let (mut items, mut nodes) = (OutstandingWork::default(), BTreeMap::new());
        for node in running.iter().filter(|node| is_member(node.spec.node)) {
            let (id, core) = (node.spec.node, core_of(node.broker).filter(|_| !node.is_low_on_space)?);
            core.outstanding_work().iter().for_each(|item| items.add(id, item));
            if let Some(upto) = self.journals.get(&id)?.overdue_compaction(node.spec.snapshot_log_bytes) {
                items.add(id, &format!("its WAL after record {upto} without a snapshot"));
            }
            nodes.insert(id, core);
        }
        let replicas: Vec<(NodeId, ReplicaView<'_>)> = nodes
            .iter()
            .flat_map(|(id, core)| replicas_of(core).into_iter().map(|replica| (*id, replica)))
            .collect();
        let mut awaits_snapshot = false;
        for (group, history) in self.cluster.iter().flat_map(|cluster| &cluster.groups) {
            let members = history.configuration();
            if !members.is_majority(|node| nodes.contains_key(&node)) {
                return None;
            }
            // If the quorum depends on nodes that still receive a snapshot, only these nodes must make
            // progress. The other replicas cannot learn the commit index from a new leader meanwhile.
            let awaited = progress::snapshot_receivers_in_quorum(*group, history, &replicas);
            awaits_snapshot |= !awaited.is_empty();
            let can_progress = |node| awaited.is_empty() || awaited.contains(node);
            for node in nodes.keys().filter(|node| members.contains(**node) && can_progress(*node)) {
                let replica = replicas.iter().find(|(id, replica)| id == node && replica.group == *group);
                let segments =
                    running.iter().find(|it| it.spec.node == *node).map_or(0, |it| it.written_segments);
                items.add_replica(*node, replica.map(|(_, replica)| *replica), segments, history);
            }
            items.add_election(*group, history, &replicas);
        }
        if awaits_snapshot {
            return Some(items.only_replication());
        }
        if let Some(cluster) = &self.cluster {
            items.add_rebalancing(cluster, &nodes, &replicas);
        }
        for (id, replica) in &replicas {
            match (replica.state, replica.raft) {
                (StateView::Shard(state), Some(raft)) => {
                    raft.leader_term().into_iter().for_each(|term| items.add_gateways(state, term, &nodes));
                }
                (StateView::Shard(state), None) if scenario.architecture == Architecture::Centralized => {
                    items.add_sessions(state, Term(0), |_| nodes.get(id).copied());
                }
                _ => {}
            }
        }
        Some(items)
    }

    /// Checks recovery from each disk copy with a simulated power loss that was taken since the last check.
    /// The monitor's copies of the WALs (`journals`) have not changed since then.
    fn try_crash_points(&mut self) -> CheckResult {
        while let Some(point) = self.crash_points.next() {
            if !self.damaged.contains(&point.node) {
                let journal = self.journals.entry(point.node).or_default();
                point.check(journal)?;
            }
        }
        Ok(())
    }

    fn check(&mut self, context: &mut SimContext, check: impl FnOnce(&mut StateMonitor) -> CheckResult) {
        if !self.is_disabled
            && let Err(violation) = self.try_crash_points().and_then(|()| check(self))
        {
            self.is_disabled = true;
            context.record(EventKind::StateViolation(Box::new(violation)));
        }
    }
}

fn core_of(broker: &dyn Broker) -> Option<&Node> {
    broker.inspect()?.downcast_ref()
}

fn replicas_of(core: &Node) -> Vec<ReplicaView<'_>> {
    let mut replicas = Vec::new();
    core.internals().visit_replicas(&mut |replica| replicas.push(replica));
    replicas
}
