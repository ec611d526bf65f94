//! The snapshot format of a shard: a version byte, then postcard
//! (<https://postcard.jamesmunns.com/wire-format>).
//!
//! At feature level 1, a snapshot contains only [`OwnedState`]. At higher levels, [`Added`]
//! follows. Both are written by [`FrozenMachine`](encoder::ShardSnapshotEncoder).

pub(super) mod encoder;

use super::by_session::BySession;
use super::deduplication::Streams;
use super::entry::QueueLimits;
use super::hub::HubQueue;
use super::message_store::MessageLog;
use super::outbox::Outboxes;
use super::participant::Participant;
use super::publisher_fencing::PublisherFencing;
use super::request_id::{GatewayId, UnloggedPublishId};
use super::session::SessionRecord;
use super::session::owner::Owner;
use super::session::read_rules::ReadRules;
use super::shared_groups::Groups;
use crate::base::feature_level::FeatureLevel;
use crate::base::format::{self, Versions};
use crate::base::ids::{Incarnation, Offset, Position, ShardId};
use crate::base::lazy_box::LazyBox;
use crate::base::shared_map::SharedMap;
use crate::base::time::{ClockOffset, WallTime};
use crate::topic::TopicName;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;
use std::rc::Rc;

/// The format versions, each with the feature level that introduced it.
pub(super) const VERSIONS: Versions = Versions(&[
    (3, FeatureLevel::FIRST),
    (10, FeatureLevel::OWNED_SESSIONS),
    (WITH_REPEATED, FeatureLevel::OWNED_SESSIONS),
    (WITH_READ_RULES, FeatureLevel::THIRD),
]);

/// The format version of a snapshot that includes [`Added::repeated`].
pub(super) const WITH_REPEATED: u8 = 11;

/// The format version of a snapshot that includes [`Added::repeated`] and [`Added::read_rules`].
pub(super) const WITH_READ_RULES: u8 = 17;

/// The part of a snapshot that is present at every feature level.
#[derive(Deserialize)]
#[cfg_attr(test, derive(Debug, Serialize))]
pub(super) struct OwnedState {
    pub(super) shard: ShardId,
    pub(super) shards: u16,
    pub(super) limits: QueueLimits,
    pub(super) time: WallTime,
    pub(super) streams: Streams,
    pub(super) outboxes: Outboxes,
    pub(super) next_incarnation: Incarnation,
    pub(super) sessions: Vec<SessionRecord>,
    pub(super) log: MessageLog,
    pub(super) participants: BySession<Participant>,
    pub(super) retired: SharedMap<Incarnation, WallTime>,
    pub(super) authors: PublisherFencing,
    pub(super) groups: Groups,
    pub(super) hubs: BTreeMap<GatewayId, HubQueue>,
    pub(super) retained: Vec<(TopicName, Offset)>,
}

/// The shard state introduced by feature level [`FeatureLevel::OWNED_SESSIONS`] and later levels.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Added {
    /// The feature level at which entries are applied.
    pub(super) level: FeatureLevel,
    /// The owner of each session. A session that is not listed has no owner yet.
    pub(super) owners: SharedMap<Incarnation, LazyBox<Owner>>,
    /// The wall clock offset of a standalone node.
    pub(super) clock: ClockOffset,
    /// The messages in hub queues that may already have been delivered through the unlogged path.
    /// Encoded after the fields above, in format versions that include them.
    #[serde(skip)]
    pub(super) repeated: Repeated,
    /// The read rules of shared subscription members that may not read every topic. Encoded after
    /// `repeated`, from feature level 3 on.
    #[serde(skip)]
    pub(super) read_rules: SharedMap<Incarnation, Rc<ReadRules>>,
}

/// The unlogged publish ID of queued messages, keyed by gateway and hub queue position.
pub(super) type Repeated = SharedMap<(GatewayId, Position), UnloggedPublishId>;

/// An error restoring a shard snapshot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SnapshotError {
    /// The snapshot has a format version that this binary does not support.
    Version(u8),
    /// The snapshot cannot be decoded, or is inconsistent.
    Malformed,
    /// The snapshot is from a cluster with a different number of shards.
    Shards {
        /// The number of shards recorded in the snapshot.
        held: u16,
        /// The configured number of shards.
        expected: u16,
    },
}

impl fmt::Display for SnapshotError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            SnapshotError::Version(version) => write!(
                f,
                "the snapshot has state version {version}, and this program reads versions up to {}; use the program that wrote it, or begin with an empty data folder",
                VERSIONS.newest(FeatureLevel::NEWEST)
            ),
            SnapshotError::Shards { held, expected } => write!(
                f,
                "the snapshot is of a cluster of {held} shards, and this one is to have {expected}; the number of shards cannot change: set it back"
            ),
            SnapshotError::Malformed => f.write_str("the snapshot's state cannot be decoded"),
        }
    }
}

impl std::error::Error for SnapshotError {}

/// Decodes a shard snapshot.
pub(super) fn decode(chunks: &[Bytes]) -> Result<(OwnedState, Added), SnapshotError> {
    check(FeatureLevel::NEWEST, chunks)?;
    let bytes = chunks.concat();
    let (state, added) = match bytes.split_first() {
        Some((&version, state)) if version == VERSIONS.of(FeatureLevel::FIRST) => {
            (format::exactly(state), Added::default())
        }
        Some((&WITH_REPEATED, state)) => format::exactly(state)
            .map_or((None, Added::default()), |(state, added, repeated)| {
                (Some(state), Added { repeated, ..added })
            }),
        Some((&WITH_READ_RULES, state)) => format::exactly(state)
            .map_or((None, Added::default()), |(state, added, repeated, read_rules)| {
                (Some(state), Added { repeated, read_rules, ..added })
            }),
        Some((_, state)) => {
            format::exactly(state).map_or((None, Added::default()), |(state, added)| (Some(state), added))
        }
        None => return Err(SnapshotError::Malformed),
    };
    let state = state.map(|state: OwnedState| OwnedState { log: state.log.counted(), ..state });
    state.map(|state| (state, added)).ok_or(SnapshotError::Malformed)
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
