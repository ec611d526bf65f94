//! The snapshot format of a shard: a version byte, then postcard
//! (<https://postcard.jamesmunns.com/wire-format>).
//!
//! At feature level 1, a snapshot contains only [`BaseSnapshot`]. At higher levels, [`SnapshotExtension`]
//! follows. Both are written by [`ShardSnapshotEncoder`](encoder::ShardSnapshotEncoder), and read by [`decode`].

pub(super) mod encoder;
#[cfg(test)]
mod tests;

use super::admin::AdminState;
use super::clean_queue::{CleanSessionQueue, UnloggedIds};
use super::deduplication::DedupTable;
use super::downtime::DowntimeLog;
use super::entry::QueueLimits;
use super::late_wills::{RetainedWrites, WillTimes};
use super::message_store::MessageStore;
use super::outbox::ShardOutboxes;
use super::presence::PendingPresenceEvents;
use super::publisher_fencing::PublisherFencing;
use super::queue::Queue;
use super::queue::encoding::push_element;
use super::queue::slots::SlotDeque;
use super::request_id::GatewayId;
use super::retained_cursors::RetainedCursors;
use super::session::SessionRecord;
use super::session::owner::SessionOwner;
use super::session::read_rules::ReadRules;
use super::session_map::SessionMap;
use super::session_state::SessionShardState;
use super::session_state::locks::BacklogLock;
use super::session_state::recordings::UnreportedGap;
use super::session_state::suspension::DeliverySuspensions;
use super::shared_subscriptions::SharedGroups;
use super::shared_subscriptions::queues::GroupQueues;
use super::stuck_messages::StuckMessageRecord;
use crate::base::feature_level::FeatureLevel;
use crate::base::format::Versions;
use crate::base::ids::{Offset, SessionId, ShardId};
use crate::base::incremental::{SLOT_WORK, StepBudget};
use crate::base::lazy_box::LazyBox;
use crate::base::shared_map::SharedMap;
use crate::base::snapshot_reader::SnapshotReader;
use crate::base::time::{ClockOffset, WallTime};
use crate::topic::TopicName;
use bytes::Bytes;
use serde::Serialize;
use std::collections::BTreeMap;
use std::rc::Rc;

/// The format versions, each with the feature level that introduced it.
pub(super) const VERSIONS: Versions = Versions(&[
    (3, FeatureLevel::FIRST),
    (10, FeatureLevel::OWNED_SESSIONS),
    (WITH_UNLOGGED_IDS, FeatureLevel::UNLOGGED_PUBLISHES),
    (WITH_READ_RULES, FeatureLevel::READ_RULES),
    (WITH_ADMIN, FeatureLevel::ADMINISTRATION),
    (WITH_BACKLOG, FeatureLevel::MESSAGE_SEGMENTS),
    (WITH_RETIRED, FeatureLevel::RETIRED_QUEUES),
    (WITH_SUSPENSIONS, FeatureLevel::SUSPENSIONS),
    (WITH_GAPS, FeatureLevel::RECORDING),
    (WITH_REFUSALS, FeatureLevel::LOSSLESS_QUEUES),
]);

/// The format version of a snapshot that includes [`SnapshotExtension::unlogged_ids`].
pub(super) const WITH_UNLOGGED_IDS: u8 = 11;

/// The format version of a snapshot that includes [`SnapshotExtension::unlogged_ids`] and [`SnapshotExtension::read_rules`].
pub(super) const WITH_READ_RULES: u8 = 17;

/// The format version of a snapshot that also includes [`SnapshotExtension::admin`].
pub(super) const WITH_ADMIN: u8 = 20;

/// The format version of a snapshot that ends with message segments, and whose queues are packed.
pub(super) const WITH_BACKLOG: u8 = 21;

/// The format version of a snapshot with the state of feature level 4. The message segments follow as an
/// option, each with the expiry times of its messages.
pub(super) const WITH_RETIRED: u8 = 23;

/// The format version of a snapshot that also has the fields from [`SnapshotExtension::suspensions`] on.
pub(super) const WITH_SUSPENSIONS: u8 = 26;

/// The format version of a snapshot that also has [`SnapshotExtension::gaps`].
pub(super) const WITH_GAPS: u8 = 27;

/// The format version of a snapshot that also has the fields from [`SnapshotExtension::refused`] on.
pub(super) const WITH_REFUSALS: u8 = 28;

/// The part of a snapshot that is present at every feature level.
#[cfg_attr(test, derive(Debug, Serialize))]
pub(super) struct BaseSnapshot {
    pub(super) shard: ShardId,
    pub(super) shards: u16,
    pub(super) limits: QueueLimits,
    pub(super) time: WallTime,
    pub(super) streams: DedupTable,
    pub(super) outboxes: ShardOutboxes,
    pub(super) next_session_id: SessionId,
    pub(super) sessions: Vec<SessionRecord>,
    pub(super) log: MessageStore,
    pub(super) session_states: SessionMap<SessionShardState>,
    pub(super) tombstones: SharedMap<SessionId, WallTime>,
    pub(super) publishers: PublisherFencing,
    pub(super) groups: SharedGroups,
    pub(super) clean_queues: BTreeMap<GatewayId, CleanSessionQueue>,
    pub(super) retained: Vec<(TopicName, Offset)>,
}

/// The shard state introduced by feature level [`FeatureLevel::OWNED_SESSIONS`] and later levels.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub(super) struct SnapshotExtension {
    /// The feature level at which entries are applied.
    pub(super) level: FeatureLevel,
    /// The owner of each session. A session that is not listed has no owner yet.
    pub(super) owners: SharedMap<SessionId, LazyBox<SessionOwner>>,
    /// The wall clock offset of a standalone node.
    pub(super) clock: ClockOffset,
    /// The IDs of messages queued for gateways that may already have been delivered without a log
    /// entry. Encoded after the fields above, in format versions that include them.
    #[serde(skip)]
    pub(super) unlogged_ids: UnloggedIds,
    /// The read rules of the subscribers that may not read every topic. Encoded after
    /// `unlogged_ids`, from feature level 3 on.
    #[serde(skip)]
    pub(super) read_rules: SharedMap<SessionId, Rc<ReadRules>>,
    /// The state that administrators change. Below level 4, it is omitted if it is empty and last.
    #[serde(skip)]
    pub(super) admin: AdminState,
    /// The queues of ended sessions that are not released yet.
    #[serde(skip)]
    pub(super) retired: SessionMap<SessionShardState>,
    /// The disconnect and write times that decide whether a retained publish supersedes a late will message.
    #[serde(skip)]
    pub(super) late_wills: (WillTimes, RetainedWrites),
    /// The index of the shared subscriptions' queues. The queues themselves are encoded as sessions.
    #[serde(skip)]
    pub(super) group_queues: GroupQueues,
    /// The sessions whose queues, summed over all shards, have reached their limit.
    #[serde(skip)]
    pub(super) full_sessions: Vec<SessionId>,
    /// The suspected gateways and the suspended connections.
    #[serde(skip)]
    pub(super) suspensions: DeliverySuspensions,
    /// The last outage, and the corrected downtimes.
    #[serde(skip)]
    pub(super) downtimes: DowntimeLog,
    /// The checksums of the payloads that the retained messages have replaced.
    #[serde(skip)]
    pub(super) replaced: SharedMap<Offset, u32>,
    /// The connections whose presence event `disconnected` is still to be published.
    #[serde(skip)]
    pub(super) announcements: PendingPresenceEvents,
    /// The messages at which connections have ended.
    #[serde(skip)]
    pub(super) stuck: SharedMap<SessionId, StuckMessageRecord>,
    /// The cursors through the retained messages.
    #[serde(skip)]
    pub(super) cursors: RetainedCursors,
    /// The dropped messages of which recording sessions have not been told.
    #[serde(skip)]
    pub(super) gaps: SharedMap<SessionId, UnreportedGap>,
    /// The connections whose publishes a full queue has refused lately.
    #[serde(skip)]
    pub(super) refused: PublisherFencing,
    /// The members of shared subscriptions that have clean sessions.
    #[serde(skip)]
    pub(super) clean_members: SharedMap<SessionId, ()>,
    /// The withdrawals of access that affect queued messages. Side queues are encoded as sessions.
    #[serde(skip)]
    pub(super) locks: SharedMap<SessionId, BacklogLock>,
}

/// An error restoring a shard snapshot.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SnapshotError {
    /// The snapshot has a format version that this binary does not support.
    #[error(
        "the shard snapshot has format version {0}, but this binary reads versions up to {newest}; run the \
         binary that wrote it, or start with an empty data directory",
        newest = VERSIONS.newest(FeatureLevel::NEWEST)
    )]
    Version(u8),
    /// The snapshot cannot be decoded, or is inconsistent.
    #[error("the shard snapshot is malformed and cannot be decoded")]
    Malformed,
    /// The snapshot is from a cluster with a different number of shards.
    #[error(
        "the snapshot is from a cluster of {held} shards, but {expected} are configured; the number of \
         shards cannot change, so configure {held} again"
    )]
    Shards {
        /// The number of shards recorded in the snapshot.
        held: u16,
        /// The configured number of shards.
        expected: u16,
    },
}

/// Decodes a shard snapshot.
pub(super) async fn decode(
    chunks: Vec<Bytes>,
    budget: StepBudget,
) -> Result<(BaseSnapshot, SnapshotExtension), SnapshotError> {
    check(FeatureLevel::NEWEST, &chunks)?;
    let mut reader = SnapshotReader::new(chunks, budget).await;
    read(&mut reader).await.filter(|_| reader.is_at_end()).ok_or(SnapshotError::Malformed)
}

/// Each version has the sections of the previous one, and adds some.
async fn read(reader: &mut SnapshotReader) -> Option<(BaseSnapshot, SnapshotExtension)> {
    let version: u8 = reader.value().await?;
    let (mut base, mut extension) = (read_base(reader).await?, SnapshotExtension::default());
    if version > VERSIONS.of(FeatureLevel::FIRST) {
        extension.level = reader.value().await?;
        extension.owners = reader.map().await?;
        extension.clock = reader.value().await?;
    }
    if version >= WITH_UNLOGGED_IDS {
        extension.unlogged_ids = reader.map().await?;
    }
    if version >= WITH_READ_RULES {
        extension.read_rules = reader.map().await?;
    }
    if version >= WITH_ADMIN {
        extension.admin = reader.value().await?;
    }
    let mut has_backlog = version == WITH_BACKLOG;
    if version >= WITH_RETIRED {
        extension.retired = reader.session_states().await?;
        let will_times = WillTimes { alive_at: reader.value().await?, ends: reader.map().await? };
        let writes = RetainedWrites { stored_at: reader.map().await?, deletions: reader.value().await? };
        extension.late_wills = (will_times, writes);
        extension.group_queues = reader.value().await?;
        (extension.full_sessions, has_backlog) = reader.value().await?;
    }
    if version >= WITH_SUSPENSIONS {
        extension.suspensions =
            DeliverySuspensions { alive_from: reader.value().await?, pushed_end: reader.map().await? };
        extension.downtimes = reader.value().await?;
        extension.replaced = reader.map().await?;
        extension.announcements =
            PendingPresenceEvents { open: reader.map().await?, connected_at_min: reader.value().await? };
        extension.stuck = reader.map().await?;
        extension.cursors =
            RetainedCursors::from_parts(reader.map().await?, reader.map().await?, reader.value().await?);
    }
    if version >= WITH_GAPS {
        extension.gaps = reader.map().await?;
    }
    if version >= WITH_REFUSALS {
        extension.refused = PublisherFencing::from_parts(reader.map().await?, reader.queue().await?);
        extension.clean_members = reader.map().await?;
        extension.locks = reader.map().await?;
    }
    if has_backlog {
        base.log.read_backlog(base.shard, extension.level, reader).await?;
    }
    Some((base, extension))
}

async fn read_base(reader: &mut SnapshotReader) -> Option<BaseSnapshot> {
    let (shard, shards, limits, time) = reader.value().await?;
    let (streams, outboxes, next_session_id) = reader.value().await?;
    Some(BaseSnapshot {
        shard,
        shards,
        limits,
        time,
        streams,
        outboxes,
        next_session_id,
        sessions: reader.list().await?,
        log: MessageStore::read(reader).await?,
        session_states: reader.session_states().await?,
        tombstones: reader.map().await?,
        publishers: PublisherFencing::from_parts(reader.map().await?, reader.queue().await?),
        groups: reader.value().await?,
        clean_queues: reader.list::<(GatewayId, CleanSessionQueue)>().await?.into_iter().collect(),
        retained: reader.list().await?,
    })
}

/// Checks that a binary whose highest feature level is `program` supports the snapshot's format
/// version.
pub(super) fn check(program: FeatureLevel, chunks: &[Bytes]) -> Result<(), SnapshotError> {
    match chunks.iter().flatten().next() {
        Some(&version) if VERSIONS.is_readable_by(program, version) => Ok(()),
        Some(&version) => Err(SnapshotError::Version(version)),
        None => Err(SnapshotError::Malformed),
    }
}

impl SnapshotReader {
    /// Reads the session states, whose queues can be too long for one step.
    async fn session_states(&mut self) -> Option<SessionMap<SessionShardState>> {
        let mut session_states = SessionMap::default();
        for _ in 0..self.value::<usize>().await? {
            let (session, client_id, epoch, bound, span, routes, inbound) = self.value().await?;
            let queue = self.session_queue().await?;
            session_states
                .insert(session, SessionShardState { client_id, epoch, bound, span, routes, inbound, queue });
        }
        Some(session_states)
    }

    async fn session_queue(&mut self) -> Option<Queue> {
        let (base, count): (_, usize) = self.value().await?;
        let mut slots = SlotDeque::default();
        for _ in 0..count {
            let (element, len) = self.take()?;
            let added = push_element(&mut slots, base, element)?;
            self.budget.spend(len.max(added * SLOT_WORK)).await;
        }
        let (sent, waiting, bytes) = self.value().await?;
        Some(Queue::from_parts(base, slots, sent, waiting, bytes))
    }
}
