//! A simulated node: its Raft groups, their WAL, and a disk that loses unsynced writes in a crash.

use super::machine::{SafetyChecker, TestStateMachine};
use broker_core::ids::{Index, NodeId, ShardId, WriteId};
use broker_core::internal::raft::{Commit, GroupSetup, RaftGroup, Role};
use broker_core::internal::replication::NodeLog;
use broker_core::internal::replication::node_log::Opened;
use broker_core::limits::GroupLimits;
use broker_core::membership::Assignment;
use broker_core::time::Instant;
use broker_core::wal::{Record, Recovered, Snapshot};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// The WAL size at which the node takes a snapshot.
const SNAPSHOT_LOG_BYTES: u64 = 3_000;

/// The number of retained log entries. It is small, so that a lagging replica needs a snapshot.
const KEPT_ENTRIES_MAX: usize = 20;

/// A disk operation. Operations complete in order.
#[derive(Clone, Debug)]
pub(crate) enum DiskJob {
    Write { id: WriteId, records: Vec<Record> },
    Snapshot(Snapshot),
}

/// The in-memory state of a node, which is lost in a crash.
struct Process {
    log: NodeLog,
    groups: BTreeMap<ShardId, RaftGroup>,
    machines: BTreeMap<ShardId, TestStateMachine>,
    /// Commands that this node proposed as leader and has not seen applied.
    proposed: BTreeSet<(ShardId, u64)>,
    snapshot_pending: bool,
}

/// A simulated node.
pub(crate) struct Node {
    pub(crate) id: NodeId,
    /// This node's view of each group's replica assignment.
    view: BTreeMap<ShardId, Assignment>,
    seed: u64,
    disk: Recovered,
    /// Disk operations that were submitted but are not yet durable.
    jobs: VecDeque<DiskJob>,
    process: Option<Process>,
    /// The number of snapshots installed from a leader.
    pub(crate) installs: usize,
    /// The number of writes that lost records in a crash.
    pub(crate) losses: usize,
    /// The number of times that the node joined an existing group as a new replica.
    pub(crate) joins: usize,
}

/// The output of one event-loop turn.
#[derive(Default)]
pub(crate) struct Turn {
    pub(crate) frames: Vec<(NodeId, ShardId, Bytes)>,
    /// Groups led by this node whose membership matches their assignment, with the assignment's
    /// epoch.
    pub(crate) settled: Vec<(ShardId, u64)>,
    /// The number of disk operations submitted.
    pub(crate) disk_jobs: usize,
}

impl Node {
    pub(crate) fn new(id: NodeId, view: BTreeMap<ShardId, Assignment>, seed: u64) -> Self {
        Node {
            id,
            view,
            seed,
            disk: Recovered::default(),
            jobs: VecDeque::new(),
            process: None,
            installs: 0,
            losses: 0,
            joins: 0,
        }
    }

    pub(crate) fn is_up(&self) -> bool {
        self.process.is_some()
    }

    /// Starts the node and recovers its state from disk.
    pub(crate) fn start(&mut self, checker: &mut SafetyChecker, now: Instant) -> Turn {
        let Opened { mut log, replicas, .. } =
            NodeLog::open(&self.disk, now).expect("the written log is readable");
        log.increment_boot_epoch();
        let mut process = Process {
            log,
            groups: BTreeMap::new(),
            machines: BTreeMap::new(),
            proposed: BTreeSet::new(),
            snapshot_pending: false,
        };
        for (shard, replica) in replicas {
            process.groups.insert(shard, RaftGroup::open(self.setup(shard), replica, &process.log));
            process.machines.insert(shard, TestStateMachine::default());
        }
        self.process = Some(process);
        self.reconcile_replicas();
        let installs = self.installs;
        let turn = self.end_turn(checker, now);
        self.installs = installs;
        turn
    }

    /// Crashes the node. Only the first `kept` unsynced records survive.
    pub(crate) fn crash(&mut self, mut kept: usize) {
        self.process = None;
        for job in std::mem::take(&mut self.jobs) {
            let DiskJob::Write { records, .. } = job else { continue };
            let survive = records.len().min(kept);
            kept -= survive;
            self.losses += usize::from(survive < records.len());
            self.disk.records.extend(records.into_iter().take(survive));
        }
    }

    /// Completes the oldest disk operation.
    pub(crate) fn synced(&mut self, checker: &mut SafetyChecker, now: Instant) -> Turn {
        match self.jobs.pop_front().expect("a disk operation is pending") {
            DiskJob::Write { id, records } => {
                self.disk.records.extend(records);
                if let Some(process) = &mut self.process {
                    process.log.persisted(id);
                }
            }
            DiskJob::Snapshot(snapshot) => {
                self.disk.records.retain(|record| record.lsn > snapshot.upto);
                self.disk.snapshot = Some(snapshot);
                if let Some(process) = &mut self.process {
                    process.snapshot_pending = false;
                }
            }
        }
        self.end_turn(checker, now)
    }

    pub(crate) fn tick(&mut self, checker: &mut SafetyChecker, now: Instant) -> Turn {
        let mut settled = Vec::new();
        for (shard, group) in self.process.iter_mut().flat_map(|process| &mut process.groups) {
            group.tick();
            let wanted = &self.view[shard];
            if group.reconfigure_towards(&wanted.replicas, wanted.epoch) {
                settled.push((*shard, wanted.epoch));
            }
        }
        Turn { settled, ..self.end_turn(checker, now) }
    }

    /// Updates the node's view of the assignments.
    pub(crate) fn learn(&mut self, view: BTreeMap<ShardId, Assignment>) {
        self.view = view;
        self.reconcile_replicas();
    }

    /// Creates the replicas assigned to this node, and removes those whose move elsewhere has
    /// completed.
    fn reconcile_replicas(&mut self) {
        for (shard, assignment) in self.view.clone() {
            let setup = self.setup(shard);
            let Some(process) = &mut self.process else { return };
            let (is_assigned, has) =
                (assignment.replicas.contains(&self.id), process.groups.contains_key(&shard));
            if is_assigned && !has {
                let bootstraps = assignment.epoch == 0 && !process.log.was_replica_removed(shard);
                let group = if bootstraps {
                    RaftGroup::bootstrap(setup, &assignment.replicas, Vec::new(), &mut process.log)
                } else {
                    self.joins += 1;
                    RaftGroup::join(setup, &mut process.log)
                };
                process.groups.insert(shard, group);
                process.machines.insert(shard, TestStateMachine::default());
            } else if !is_assigned && has && assignment.settled {
                process.machines.remove(&shard);
                process.groups.remove(&shard).expect("the replica exists").destroy(&mut process.log);
            }
        }
    }

    fn setup(&self, shard: ShardId) -> GroupSetup {
        let limits = GroupLimits { kept_entries_max: KEPT_ENTRIES_MAX, ..GroupLimits::default() };
        GroupSetup { group: shard, node: self.id, seed: self.seed, limits }
    }

    pub(crate) fn receive(
        &mut self,
        from: NodeId,
        shard: ShardId,
        frame: &[u8],
        checker: &mut SafetyChecker,
        now: Instant,
    ) -> Turn {
        let group = self.process.as_mut().and_then(|process| process.groups.get_mut(&shard));
        if let Some(group) = group {
            group.step(from, frame).expect("messages from members are valid");
        }
        self.end_turn(checker, now)
    }

    pub(crate) fn unreachable(&mut self, peer: NodeId) {
        for group in self.groups() {
            group.unreachable(peer);
        }
    }

    /// Proposes a command. The node must be the leader.
    pub(crate) fn propose(
        &mut self,
        shard: ShardId,
        command: u64,
        checker: &mut SafetyChecker,
        now: Instant,
    ) -> Turn {
        if let Some(process) = &mut self.process {
            let group = process.groups.get_mut(&shard).expect("the node leads the shard");
            if group.propose(Bytes::copy_from_slice(&command.to_le_bytes())).is_ok() {
                process.proposed.insert((shard, command));
            }
        }
        self.end_turn(checker, now)
    }

    /// Transfers leadership of `shard` to `to`. The node must be the leader.
    pub(crate) fn transfer(
        &mut self,
        shard: ShardId,
        to: NodeId,
        checker: &mut SafetyChecker,
        now: Instant,
    ) -> Turn {
        if let Some(process) = &mut self.process {
            process.groups.get_mut(&shard).expect("the node leads the shard").transfer_leader(to);
        }
        self.end_turn(checker, now)
    }

    /// Whether this node is the leader of `shard`.
    pub(crate) fn leads(&self, shard: ShardId) -> bool {
        let role = self.process.as_ref().and_then(|process| Some(process.groups.get(&shard)?.role()));
        matches!(role, Some(Role::Leader { .. }))
    }

    pub(crate) fn applied(&self, shard: ShardId) -> Option<(Index, &TestStateMachine)> {
        let process = self.process.as_ref()?;
        Some((process.groups.get(&shard)?.applied(), &process.machines[&shard]))
    }

    fn groups(&mut self) -> impl Iterator<Item = &mut RaftGroup> {
        self.process.iter_mut().flat_map(|process| process.groups.values_mut())
    }

    /// Ends an event-loop turn like a production node: advances every group, applies committed
    /// entries, and submits new WAL records to the disk.
    pub(crate) fn end_turn(&mut self, checker: &mut SafetyChecker, now: Instant) -> Turn {
        let mut turn = Turn::default();
        let Some(process) = &mut self.process else { return turn };
        for (shard, group) in &mut process.groups {
            let mut out = Vec::new();
            loop {
                group.advance(&mut process.log, &mut out);
                let machine = process.machines.get_mut(shard).expect("every group has a state machine");
                while let Some(commit) = group.next_committed() {
                    match commit {
                        Commit::Machine { index, chunks } => {
                            *machine = TestStateMachine::of_chunks(&chunks);
                            checker.on_snapshot(*shard, index, machine);
                            self.installs += 1;
                        }
                        Commit::Entry { index, term, data } => {
                            let command = u64::from_le_bytes(data[..].try_into().expect("eight bytes"));
                            checker.on_applied(*shard, index, term, command);
                            machine.commands.push(command);
                            if process.proposed.remove(&(*shard, command)) {
                                checker.on_acknowledged(*shard, command);
                            }
                        }
                    }
                }
                if let Role::Leader { term } = group.role() {
                    checker.on_leader(*shard, term, self.id.0);
                }
                if group.needs_snapshot() {
                    group.provide_snapshot(&machine.chunks());
                }
                if !group.needs_advance() {
                    break;
                }
            }
            turn.frames.extend(out.into_iter().map(|(to, frame)| (to, *shard, frame)));
        }
        if let Some(write) = process.log.take_write(now) {
            self.jobs.push_back(DiskJob::Write { id: write.id, records: write.records });
            turn.disk_jobs += 1;
        }
        if !process.snapshot_pending && process.log.log_bytes() >= SNAPSHOT_LOG_BYTES {
            process.snapshot_pending = true;
            let replica = |(shard, group): (&ShardId, &RaftGroup)| {
                (*shard, group.replica(|| process.machines[shard].chunks()))
            };
            let replicas = process.groups.iter().map(replica).collect();
            self.jobs.push_back(DiskJob::Snapshot(process.log.snapshot(replicas)));
            turn.disk_jobs += 1;
        }
        turn
    }
}
