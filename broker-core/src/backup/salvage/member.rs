//! Merges the salvaged logs of cluster members, by taking the most recent replica of each shard.

use super::{SalvagedShards, TimeFormatter};
use crate::admin::Settings;
use crate::architecture::ownership::inspect::{apply_meta_entry, restore_meta};
use crate::base::ids::{LogIndex, NodeId, ShardId, Term};
use crate::base::time::{ClockOffset, WallTime};
use crate::membership::identity::{ClusterAffiliation, ClusterId};
use crate::membership::{ClusterMetadata, META, ShardMap};
use crate::replication::local;
use crate::replication::node_log::{NodeLog, OpenedNodeLog};
use crate::replication::replica::{EntryKind, PersistentReplica};
use crate::shard::ShardState;
use crate::wal::Recovered;
use crate::wal::salvage::SalvagedWal;
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};

/// The most recent state found in the members' data directories that have been read so far.
#[derive(Default)]
pub(super) struct SalvagedMembers {
    metadata: Option<ClusterMetadata>,
    cluster: Option<ClusterId>,
    replicas: BTreeMap<ShardId, (PersistentReplica, ClockOffset)>,
    /// For each Raft group, the members whose replicas were read without loss.
    intact: BTreeMap<ShardId, BTreeSet<NodeId>>,
}

impl SalvagedMembers {
    pub(super) fn is_empty(&self) -> bool {
        self.metadata.is_none()
    }

    /// The most recent settings. A member records its copy of the metadata only after a change has been
    /// acknowledged, so the latest changes may be only in the meta group's log.
    pub(super) fn settings(&self) -> Option<Settings> {
        let replayed = self.replicas.get(&META).and_then(|(replica, _)| replay_meta(replica));
        let settings = self.metadata.iter().chain(&replayed).map(ClusterMetadata::settings);
        settings.max_by_key(|settings| settings.revision()).cloned()
    }

    /// Adds one member's log. Raft entries cannot be applied past a gap, so the log ends at the
    /// first lost record.
    pub(super) fn add(&mut self, found: SalvagedWal, findings: &mut Vec<String>) -> Result<(), String> {
        let SalvagedWal { node, snapshot, mut records, last, is_end_unreadable, .. } = found;
        let base = snapshot.as_ref().map_or(0, |snapshot| snapshot.upto.0);
        let usable = records.iter().zip(1..).take_while(|(record, nth)| record.lsn.0 - base == *nth).count();
        records.truncate(usable);
        let first_lost = base + usable as u64 + 1;
        if first_lost <= last.0 {
            findings.push(format!(
                "record {first_lost} is lost, so records {first_lost} to {last} cannot be used"
            ));
        }
        let OpenedNodeLog { log, replicas, metadata } =
            NodeLog::open(&Recovered { snapshot, records }).map_err(|error| error.to_string())?;
        let metadata =
            metadata.ok_or("the beginning of its log is lost; use the directory of another member")?;
        let cluster = match log.affiliation() {
            Some(ClusterAffiliation::Member(cluster)) => Some(cluster),
            Some(ClusterAffiliation::Fenced { .. }) => {
                return Err("the node was fenced, and has no data; omit it".to_owned());
            }
            None => None,
        };
        let is_foreign = cluster.zip(self.cluster).is_some_and(|(one, other)| one != other)
            || self.metadata.as_ref().is_some_and(|known| known.shape().0 != metadata.shape().0);
        if is_foreign {
            return Err("it belongs to another cluster than the earlier directories".to_owned());
        }
        self.cluster = self.cluster.or(cluster);
        if self.metadata.as_ref().is_none_or(|known| known.version() < metadata.version()) {
            self.metadata = Some(metadata);
        }
        let is_intact = first_lost > last.0 && !is_end_unreadable;
        // A replica that has not received its first snapshot is empty.
        for (group, replica) in replicas.into_iter().filter(|(_, replica)| replica.base.index > LogIndex(0)) {
            self.intact.entry(group).or_default().extend(node.filter(|_| is_intact));
            if self.replicas.get(&group).is_none_or(|(known, _)| recency(known) < recency(&replica)) {
                self.replicas.insert(group, (replica, log.clocks().get(&group).copied().unwrap_or_default()));
            }
        }
        Ok(())
    }

    /// Returns the number of shards and the state of those that were found, and adds warnings on
    /// the missing and possibly stale ones.
    pub(super) fn merge(
        mut self,
        format_time: TimeFormatter,
        warnings: &mut Vec<String>,
    ) -> Result<(ShardMap, SalvagedShards), String> {
        let metadata = self.metadata.take().ok_or("no data directory was given")?;
        let count = metadata.shape().0;
        if !(1..=crate::api::SHARDS_MAX).contains(&count) {
            return Err("the cluster's directory is malformed".to_owned());
        }
        let placement = metadata.placement();
        let (mut shards, mut missing, mut stale) = (SalvagedShards::new(), Vec::new(), Vec::new());
        for shard in placement.all() {
            let replica = self.replicas.remove(&shard);
            match replica.and_then(|(replica, clock)| Some((replay(shard, placement, &replica)?, clock))) {
                Some(state) => drop(shards.insert(shard, state)),
                None => {
                    missing.push(shard);
                    continue;
                }
            }
            stale.extend((!self.has_every_commit(shard, &metadata)).then_some(shard));
        }
        let describe = |groups: &[ShardId]| self.describe(groups, &metadata);
        if !missing.is_empty() {
            let (shards, nodes) = describe(&missing);
            warnings.push(format!(
                "MISSING: {shards} no usable replica here, so their sessions, queues and retained messages are not \
                 in the backup. {nodes}"
            ));
        }
        if !stale.is_empty() {
            let last_entry = |shard| {
                shards.get(shard).map(|(state, clock): &(ShardState, ClockOffset)| clock.wall(state.time()))
            };
            let newest = stale.iter().filter_map(last_entry).max().unwrap_or(WallTime::default());
            let (shards, nodes) = describe(&stale);
            warnings.push(format!(
                "Possibly stale: {shards} too few intact replicas here to rule out that other members \
                 acknowledged more. Their newest entry is from {}. {nodes}",
                format_time(newest)
            ));
        }
        let is_unreadable =
            self.replicas.get(&META).is_some_and(|(replica, _)| replay_meta(replica).is_none());
        // Even empty settings may be stale, because their first change can be the missing one.
        if is_unreadable || !self.has_every_commit(META, &metadata) {
            warnings
                .push("Possibly stale: the users and access rules may lack their latest changes.".to_owned());
        }
        Ok((placement, shards))
    }

    /// Whether the intact replicas of `group` intersect every majority of its replicas.
    fn has_every_commit(&self, group: ShardId, metadata: &ClusterMetadata) -> bool {
        let Some((assignment, intact)) = metadata.assignments().get(&group).zip(self.intact.get(&group))
        else {
            return false;
        };
        let absent = assignment.replicas.iter().filter(|node| !intact.contains(node)).count();
        assignment.settled && absent <= assignment.replicas.len() / 2
    }

    /// Returns two parts of a warning: the phrase that names `groups`, and a sentence that names the other
    /// nodes with replicas of them.
    fn describe(&self, groups: &[ShardId], metadata: &ClusterMetadata) -> (String, String) {
        let list = |items: Vec<String>| items.join(", ");
        let count = metadata.shape().0;
        let subject = if groups.len() == usize::from(count) {
            format!("all {count} shards have")
        } else {
            format!(
                "{} of {count} shards ({}) have",
                groups.len(),
                list(groups.iter().map(ToString::to_string).collect())
            )
        };
        let mut holders = BTreeSet::new();
        for group in groups {
            let assigned =
                metadata.assignments().get(group).into_iter().flat_map(|assignment| &assignment.replicas);
            holders.extend(
                assigned.filter(|node| self.intact.get(group).is_none_or(|intact| !intact.contains(node))),
            );
        }
        let nodes = list(holders.into_iter().map(NodeId::to_string).collect());
        let advice = if nodes.is_empty() {
            "Replicas were being moved.".to_owned()
        } else {
            format!("Add any directory that remains of these nodes: {nodes}.")
        };
        (subject, advice)
    }
}

/// Orders replicas as a Raft election does. The greatest in a majority has all committed entries.
fn recency(replica: &PersistentReplica) -> (Term, LogIndex) {
    (replica.entries.last().map_or(replica.base.term, |entry| entry.term), replica.last())
}

/// Applies a replica's whole log. Entries beyond its commit index are included, because the commit
/// index is stored lazily, so they may have been acknowledged.
fn replay(shard: ShardId, placement: ShardMap, replica: &PersistentReplica) -> Option<ShardState> {
    let mut state = match &replica.state[..] {
        [] => ShardState::new(shard, placement),
        chunks => ShardState::restore(chunks, placement).ok().filter(|state| state.shard() == shard)?,
    };
    let mut effects = Vec::new();
    for entry in operations(replica) {
        state.apply(&local::decode_entry(entry).ok()?, &mut effects);
        effects.clear();
    }
    Some(state)
}

/// Like [`replay`], for a replica of the meta group.
fn replay_meta(replica: &PersistentReplica) -> Option<ClusterMetadata> {
    let mut metadata = restore_meta(&replica.state.concat()).ok()?;
    for entry in operations(replica) {
        apply_meta_entry(&mut metadata, entry).ok()?;
    }
    Some(metadata)
}

/// The encoded operations in a replica's log.
fn operations(replica: &PersistentReplica) -> impl Iterator<Item = &Bytes> {
    let entries = replica.entries.iter().filter(|entry| entry.kind == EntryKind::State);
    entries.map(|entry| &entry.data).filter(|data| !data.is_empty())
}
