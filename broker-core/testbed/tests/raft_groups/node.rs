//! The process of a simulated node: its Raft groups, and their WAL on the simulator's disk.

use super::state_machine::{SafetyChecker, TestCommand, TestStateMachine};
use broker_core::ids::{Lsn, NodeId, ShardId, WriteId};
use broker_core::internal::raft::{CommittedItem, GroupSetup, RaftGroup, RaftRole};
use broker_core::internal::replication::NodeLog;
use broker_core::limits::GroupLimits;
use broker_core::membership::ReplicaAssignment;
use broker_core::time::Instant as NodeTime;
use broker_core::wal::{Recovered, Snapshot, WalRecord};
use bytes::{Buf as _, Bytes};
use sans_io_sim::disk::{Disk, DiskError, PendingSync};
use sans_io_sim::{Instant, Node};
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// The WAL size at which the node takes a snapshot.
const SNAPSHOT_LOG_BYTES: u64 = 3_000;

/// The number of retained log entries. It is small, so that a lagging replica needs a snapshot.
const KEPT_ENTRIES_MAX: usize = 20;

/// The node's two append-only files. Each item has a checksum, a length, an LSN and a body.
const RECORDS: &str = "records";
const SNAPSHOTS: &str = "snapshots";

pub(crate) type ShardAssignments = BTreeMap<ShardId, ReplicaAssignment>;

#[derive(Clone)]
pub(crate) struct RaftFrame {
    pub(crate) shard: ShardId,
    pub(crate) bytes: Bytes,
}

impl AsRef<[u8]> for RaftFrame {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

pub(crate) struct TestReplica {
    pub(crate) group: RaftGroup,
    pub(crate) machine: TestStateMachine,
}

/// The in-memory state of a node, which is lost in a crash.
pub(crate) struct NodeProcess {
    pub(crate) id: NodeId,
    pub(crate) replicas: BTreeMap<ShardId, TestReplica>,
    seed: u64,
    log: NodeLog,
    disk: Disk,
    /// The syncs in progress, oldest first. The sync of a snapshot has no write ID.
    syncs: VecDeque<(PendingSync, Option<WriteId>)>,
    /// Commands that this node proposed as leader and has not seen applied.
    proposed: BTreeSet<TestCommand>,
}

/// The output of one event-loop turn.
#[derive(Default)]
pub(crate) struct TurnOutput {
    pub(crate) frames: Vec<(Node, RaftFrame)>,
    /// The number of syncs that have begun.
    pub(crate) syncs: usize,
    /// The number of snapshots installed.
    pub(crate) installs: usize,
}

pub(crate) fn node_id(node: Node) -> NodeId {
    NodeId(node.0 as u32)
}

impl NodeProcess {
    /// Recovers the node's state from `disk`.
    pub(crate) fn open(node: Node, seed: u64, disk: Disk) -> Self {
        let [mut records, mut snapshots] =
            [RECORDS, SNAPSHOTS].map(|file| recover(&disk, file).expect("no I/O error"));
        let snapshot = snapshots.pop().map(|WalRecord { lsn: upto, body }| {
            records.retain(|record| record.lsn > upto);
            Snapshot { upto, chunks: postcard::from_bytes(&body).expect("the snapshot is intact") }
        });
        let opened = NodeLog::open(&Recovered { snapshot, records }).expect("the written log is readable");
        let (replicas, syncs, proposed) = Default::default();
        let mut process =
            NodeProcess { id: node_id(node), replicas, seed, log: opened.log, disk, syncs, proposed };
        process.log.increment_boot_epoch();
        for (shard, replica) in opened.replicas {
            process.insert(shard, RaftGroup::open(process.setup(shard), replica, &process.log));
        }
        process
    }

    /// Creates the replicas assigned to this node, and removes those whose move elsewhere has completed.
    /// Returns the number of replicas that join an existing group.
    pub(crate) fn reconcile_replicas(&mut self, view: &ShardAssignments) -> usize {
        let mut joins = 0;
        for (&shard, assignment) in view {
            let (is_assigned, setup) = (assignment.replicas.contains(&self.id), self.setup(shard));
            if is_assigned && !self.replicas.contains_key(&shard) {
                let group = if assignment.epoch == 0 && !self.log.was_replica_removed(shard) {
                    RaftGroup::bootstrap(setup, &assignment.replicas, Vec::new(), &mut self.log)
                } else {
                    joins += 1;
                    RaftGroup::join(setup, &mut self.log)
                };
                self.insert(shard, group);
            } else if !is_assigned
                && assignment.settled
                && let Some(replica) = self.replicas.remove(&shard)
            {
                replica.group.destroy(&mut self.log);
            }
        }
        joins
    }

    /// Returns the groups that this node leads and whose membership matches their assignment.
    pub(crate) fn tick(&mut self, view: &ShardAssignments) -> Vec<ShardId> {
        let reached = self.replicas.iter_mut().filter_map(|(shard, TestReplica { group, .. })| {
            group.tick();
            group.reconfigure_towards(&view[shard].replicas, view[shard].epoch).then_some(*shard)
        });
        reached.collect()
    }

    pub(crate) fn receive(&mut self, from: Node, frame: &RaftFrame) {
        if let Some(replica) = self.replicas.get_mut(&frame.shard) {
            replica.group.step(node_id(from), &frame.bytes).expect("messages from members are valid");
        }
    }

    pub(crate) fn propose(&mut self, shard: ShardId, command: TestCommand) {
        if self.group(shard).propose(Bytes::copy_from_slice(&command)).is_ok() {
            self.proposed.insert(command);
        }
    }

    /// Completes the oldest sync.
    pub(crate) fn complete_sync(&mut self) {
        let (sync, write) = self.syncs.pop_front().expect("a sync is in progress");
        self.disk.finish_sync(&sync).expect("no I/O error");
        if let Some(write) = write {
            self.log.persisted(write);
        }
    }

    pub(crate) fn leads(&self, shard: ShardId) -> bool {
        self.replicas
            .get(&shard)
            .is_some_and(|replica| matches!(replica.group.role(), RaftRole::Leader { .. }))
    }

    pub(crate) fn group(&mut self, shard: ShardId) -> &mut RaftGroup {
        &mut self.replicas.get_mut(&shard).expect("the node has a replica").group
    }

    /// Ends an event-loop turn like a production node: advances the groups that have work, applies committed
    /// entries, and submits new WAL records to the disk.
    pub(crate) fn end_turn(&mut self, checkers: &mut [SafetyChecker], now: Instant) -> TurnOutput {
        let (mut turn, syncs_before) = (TurnOutput::default(), self.syncs.len());
        for (&shard, TestReplica { group, machine }) in &mut self.replicas {
            if group.is_settled(&self.log) && !group.needs_snapshot() {
                continue;
            }
            let (checker, mut out) = (&mut checkers[usize::from(shard.0)], Vec::new());
            loop {
                group.advance(&mut self.log, &mut out);
                while let Some(commit) = group.next_committed() {
                    match commit {
                        CommittedItem::State { index, chunks } => {
                            *machine = TestStateMachine::of_chunks(&chunks);
                            checker.on_snapshot(index, machine);
                            turn.installs += 1;
                        }
                        CommittedItem::Entry { index, term, data } => {
                            let command = data[..].try_into().expect("eight bytes");
                            checker.on_applied(index, term, command);
                            machine.commands.push(command);
                            if self.proposed.remove(&command) {
                                checker.acknowledged.push(command);
                            }
                        }
                    }
                }
                if let RaftRole::Leader { term } = group.role() {
                    checker.on_leader(term, self.id);
                }
                if group.needs_snapshot() {
                    group.provide_snapshot(&machine.chunks());
                }
                if !group.needs_advance() {
                    break;
                }
            }
            for (to, bytes) in out {
                turn.frames.push((Node(to.0 as usize), RaftFrame { shard, bytes }));
            }
        }
        if let Some(write) = self.log.take_write(NodeTime::from_nanos(now.as_nanos())) {
            self.append(RECORDS, &write.records, Some(write.id));
        }
        if self.log.log_bytes() >= SNAPSHOT_LOG_BYTES && self.syncs.iter().all(|(_, write)| write.is_some()) {
            let replicas =
                self.replicas.iter().map(|(shard, it)| (*shard, it.group.replica(|| it.machine.chunks())));
            let Snapshot { upto, chunks } = self.log.snapshot(replicas.collect());
            let body = postcard::to_allocvec(&chunks).expect("chunks can be encoded").into();
            self.append(SNAPSHOTS, &[WalRecord { lsn: upto, body }], None);
        }
        TurnOutput { syncs: self.syncs.len() - syncs_before, ..turn }
    }

    /// Appends `items` to `file`, and begins its sync.
    fn append(&mut self, file: &str, items: &[WalRecord], write: Option<WriteId>) {
        let mut bytes = Vec::new();
        for WalRecord { lsn, body } in items {
            let item = [&(body.len() as u32).to_be_bytes()[..], &lsn.0.to_be_bytes(), body].concat();
            bytes.extend_from_slice(&crc32c::crc32c(&item).to_be_bytes());
            bytes.extend_from_slice(&item);
        }
        let written = self.disk.len(file).and_then(|end| self.disk.write_at(file, end, &bytes));
        let sync = written.and_then(|()| self.disk.begin_sync(file)).expect("no I/O error");
        self.syncs.push_back((sync, write));
    }

    fn insert(&mut self, shard: ShardId, group: RaftGroup) {
        self.replicas.insert(shard, TestReplica { group, machine: TestStateMachine::default() });
    }

    fn setup(&self, shard: ShardId) -> GroupSetup {
        let limits = GroupLimits { kept_entries_max: KEPT_ENTRIES_MAX, ..GroupLimits::default() };
        GroupSetup { group: shard, node: self.id, seed: self.seed, limits }
    }
}

/// Reads the items of `file`, and truncates it at the first item that a power loss has damaged.
fn recover(disk: &Disk, file: &str) -> Result<Vec<WalRecord>, DiskError> {
    if !disk.list()?.iter().any(|name| name == file) {
        disk.create(file, 0)?;
        disk.sync_dir()?;
    }
    let bytes = disk.read_at(file, 0, usize::MAX)?;
    let (mut rest, mut items) = (&bytes[..], Vec::new());
    while let Some((header, tail)) = rest.split_at_checked(16)
        && let (checksum, len, lsn) =
            ((&header[..4]).get_u32(), (&header[4..]).get_u32(), (&header[8..]).get_u64())
        && let Some((body, tail)) = tail.split_at_checked(len as usize)
        && checksum == crc32c::crc32c_append(crc32c::crc32c(&header[4..]), body)
    {
        items.push(WalRecord { lsn: Lsn(lsn), body: Bytes::copy_from_slice(body) });
        rest = tail;
    }
    disk.truncate(file, (bytes.len() - rest.len()) as u64)?;
    disk.sync(file)?;
    Ok(items)
}
