//! Tests crash recovery by starting a throwaway broker core from prefixes of a member's WAL.
//!
//! A power loss can end the WAL after any unsynced record, also between two records of one operation.
//! An injected power loss seldom tears a write at exactly that point, so the monitor tries such prefixes
//! itself. It samples them by the kinds of the records on both sides of the cut.

use super::difference::FirstDifference;
use super::group::GroupHistory;
use super::image::ReplayedNode;
use super::{core_of, replicas_of};
use crate::history::group_name;
use crate::markers::CoreHooks;
use crate::{BrokerFactory, CoreFactory};
use broker_core::broker::OpenOptions;
use broker_core::ids::{LogIndex, ShardId};
use broker_core::internal::inspect::{MemberRecord, MetadataChange, RaftView, ReplicaView};
use broker_core::internal::markers::install;
use broker_core::internal::replication::replica::EntryKind;
use broker_core::time::Instant;
use broker_core::wal::Recovered;
use broker_core::{Input, Output, Setup};
use sans_io_sim::panics;
use sans_io_sim::rng::Rng;
use std::collections::BTreeMap;
use std::rc::Rc;

/// The maximum number of trial restarts from a WAL prefix in one run.
const TRIALS_MAX: u32 = 8;

/// The kind of a WAL record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum RecordKind {
    HardState,
    Entries,
    /// Entries that replace synced entries.
    Truncation,
    /// Entries with a commit index beyond the last of them: the start of an append that spans several WAL
    /// records.
    EntriesBelowCommit,
    /// Entries that include a configuration change.
    ConfigurationChange,
    SnapshotPiece,
    /// A record that creates a replica, either empty or with the initial state of its Raft group.
    NewReplica,
    InstalledSnapshot,
    RemovedReplica,
    Metadata,
    NodeState,
}

/// Classifies a WAL truncation point by the kinds of the last surviving record and the first lost record.
pub(super) type TruncationKind = (RecordKind, RecordKind);

impl RecordKind {
    /// Classifies a new WAL record. `durable` is the node's state according to its synced records.
    pub(super) fn of(record: &MemberRecord, durable: &ReplayedNode) -> Self {
        match record {
            MemberRecord::Update { entries, .. } if entries.is_empty() => RecordKind::HardState,
            MemberRecord::Update { group, hard, first, entries } => {
                if hard.is_some_and(|hard| hard.commit.0 >= first.0 + entries.len() as u64) {
                    RecordKind::EntriesBelowCommit
                } else if durable.replicas.get(group).is_some_and(|replica| *first <= replica.last()) {
                    RecordKind::Truncation
                } else if entries.iter().any(|entry| entry.kind == EntryKind::Members) {
                    RecordKind::ConfigurationChange
                } else {
                    RecordKind::Entries
                }
            }
            MemberRecord::Piece { .. } => RecordKind::SnapshotPiece,
            MemberRecord::Base { base, .. } if base.index.0 <= 1 => RecordKind::NewReplica,
            MemberRecord::Base { .. } => RecordKind::InstalledSnapshot,
            MemberRecord::Removed { .. } => RecordKind::RemovedReplica,
            MemberRecord::Metadata(MetadataChange::Metadata(_) | MetadataChange::MetadataUpdate(_)) => {
                RecordKind::Metadata
            }
            MemberRecord::Metadata(_) => RecordKind::NodeState,
        }
    }

    /// The monitor initially tests a restart from a WAL that is truncated at one in this many records of this
    /// kind. Kinds that occur in every run get a low probability.
    fn one_in(self) -> u64 {
        match self {
            RecordKind::InstalledSnapshot | RecordKind::RemovedReplica => 2,
            RecordKind::Truncation | RecordKind::EntriesBelowCommit => 4,
            RecordKind::ConfigurationChange => 16,
            RecordKind::SnapshotPiece | RecordKind::NewReplica | RecordKind::Metadata => 32,
            RecordKind::HardState | RecordKind::Entries | RecordKind::NodeState => 64,
        }
    }
}

/// Chooses the WAL prefixes for trial restarts. The more often a pair of record kinds occurs around the
/// truncation point, the less often it is tried.
#[derive(Debug)]
pub(super) struct WalTruncationSampler {
    rng: Rng,
    occurrences: BTreeMap<TruncationKind, u64>,
    trials: u32,
}

impl WalTruncationSampler {
    pub(super) fn new(seed: u64) -> Self {
        WalTruncationSampler {
            rng: Rng::from_seed(seed).fork("WAL prefixes"),
            occurrences: BTreeMap::new(),
            trials: 0,
        }
    }

    /// Counts an occurrence of this kind of WAL truncation point, and randomly decides whether to test a
    /// restart there.
    pub(super) fn is_due(&mut self, cut: TruncationKind) -> bool {
        let occurrences = self.occurrences.entry(cut).or_default();
        *occurrences += 1;
        let one_in = *occurrences * cut.0.one_in().min(cut.1.one_in());
        let is_due = self.trials < TRIALS_MAX && self.rng.chance(1, one_in);
        self.trials += u32::from(is_due);
        is_due
    }
}

/// Checks that a broker core starts from `recovered`, has the Raft state of `image`, and runs briefly without
/// a panic. Its replicas must then equal a replay of the logs in `groups`. The error is a phrase such as
/// "panic at its next start", to which the caller adds the subject.
pub(super) fn try_start(
    setup: Setup,
    recovered: Recovered,
    image: &ReplayedNode,
    groups: &mut BTreeMap<ShardId, GroupHistory>,
) -> Result<(), String> {
    // Separate hooks keep this throwaway core from affecting the run's coverage counts and buggify decisions.
    let _hooks = install(Rc::new(CoreHooks::default()));
    let start = || {
        let (now, wall) = (Instant::ZERO, setup.wall);
        let mut broker = CoreFactory
            .open(OpenOptions::default(), setup, recovered, now)
            .map_err(|error| format!("refuse to start; {error}"))?;
        for replica in core_of(&*broker).map(replicas_of).unwrap_or_default() {
            let (Some(raft), Some(image)) = (replica.raft, image.replicas.get(&replica.group)) else {
                continue;
            };
            image.check_recovered(raft).map_err(|problem| {
                format!("start with a replica of {} that {problem}", group_name(replica.group))
            })?;
        }
        let mut outputs = Vec::new();
        for _ in 0..2 {
            for output in outputs.drain(..) {
                if let Output::Persist { write, .. } = output {
                    broker.handle(now, Input::Persisted { write });
                }
            }
            broker.set_wall(now, wall);
            broker.drain(&mut outputs);
        }
        let replicas = core_of(&*broker).map(replicas_of).unwrap_or_default();
        replicas.into_iter().try_for_each(|replica| check_state(replica, groups))
    };
    panics::guarded(start).unwrap_or_else(|panic| Err(format!("panic at its next start; {panic}")))
}

/// Compares a replica after a trial restart with a replay of its group's log, as far as the log is known.
fn check_state(replica: ReplicaView<'_>, groups: &mut BTreeMap<ShardId, GroupHistory>) -> Result<(), String> {
    let Some(GroupHistory { reference, .. }) = groups.get_mut(&replica.group) else { return Ok(()) };
    let index = replica.applied;
    if replica.raft.is_none_or(RaftView::is_applying) || index <= LogIndex(1) || index > reference.last() {
        return Ok(());
    }
    let difference = reference
        .compare(index, replica.state)
        .map_err(|violation| format!("start from an inconsistent log; {}", violation.message))?;
    difference.map_or(Ok(()), |FirstDifference { field, values }| {
        let name = &reference.name;
        Err(format!(
            "restore a state of {name} that differs from the log in `{field}`; at index {index}, {values}"
        ))
    })
}

#[cfg(test)]
mod tests {
    use super::RecordKind::{Entries, HardState, InstalledSnapshot};
    use super::{BTreeMap, ReplayedNode, TRIALS_MAX, WalTruncationSampler, try_start};
    use crate::scenario::Scenario;
    use broker_core::Setup;
    use broker_core::ids::{Lsn, ShardId, Term};
    use broker_core::time::WallTime;
    use broker_core::wal::{Recovered, WalRecord};
    use bytes::Bytes;

    fn setup() -> Setup {
        let scenario = Scenario::cluster("prefixes", 1, 3, 2, 3);
        let spec = &scenario.topology.nodes[0];
        Setup {
            node: spec.node,
            seed: 1,
            limits: spec.limits.clone(),
            durability: spec.durability,
            snapshot_log_bytes: spec.snapshot_log_bytes,
            report_every: None,
            wall: WallTime::from_millis(spec.wall_ms),
            cluster: scenario.cluster_setup(spec),
        }
    }

    #[test]
    fn a_rare_cut_is_tried_although_frequent_cuts_precede_it() {
        let is_tried = |seed: &u64| {
            let mut sampler = WalTruncationSampler::new(*seed);
            let frequent = (0..5_000).filter(|_| sampler.is_due((Entries, HardState))).count();
            assert!(frequent < TRIALS_MAX as usize, "seed {seed}");
            sampler.is_due((InstalledSnapshot, HardState))
        };
        assert!((0..100).filter(is_tried).count() > 30);
    }

    #[test]
    fn a_trial_reports_a_refusal_and_a_forgotten_term() {
        let mut image = ReplayedNode::default();
        assert_eq!(try_start(setup(), Recovered::default(), &image, &mut BTreeMap::new()), Ok(()));
        let records = vec![WalRecord { lsn: Lsn(1), body: Bytes::from_static(&[0xff; 4]) }];
        let problem = try_start(setup(), Recovered { snapshot: None, records }, &image, &mut BTreeMap::new())
            .unwrap_err();
        assert!(problem.starts_with("refuse to start"), "{problem}");
        image.replicas.entry(ShardId(0)).or_default().term = Term(9);
        let problem = try_start(setup(), Recovered::default(), &image, &mut BTreeMap::new()).unwrap_err();
        assert!(problem.contains("forgets a term"), "{problem}");
    }
}
