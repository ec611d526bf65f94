//! The state of a shard as bytes: a version byte, then postcard
//! (<https://postcard.jamesmunns.com/wire-format>).
//!
//! A machine of the first level has nothing but [`OwnedState`]; one of a higher level has [`Added`]
//! behind it. They are written by [`FrozenMachine`](super::frozen::FrozenMachine).

use super::authors::Authors;
use super::by_session::BySession;
use super::entry::QueueLimits;
use super::groups::Groups;
use super::hub::HubQueue;
use super::log::MessageLog;
use super::outbox::Outboxes;
use super::owner::Owner;
use super::participant::Participant;
use super::read_rules::ReadRules;
use super::session::SessionRecord;
use super::stream::{GatewayId, Passage};
use super::streams::Streams;
use crate::base::format::{self, Versions};
use crate::base::ids::{Incarnation, Offset, Position, ShardId};
use crate::base::level::Level;
use crate::base::seldom::Seldom;
use crate::base::shared_map::SharedMap;
use crate::base::time::{ClockOffset, WallTime};
use crate::topic::TopicName;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;
use std::rc::Rc;

/// The versions, each with the level that began it.
pub(super) const VERSIONS: Versions = Versions(&[
    (3, Level::FIRST),
    (10, Level::OWNED_SESSIONS),
    (WITH_REPEATED, Level::OWNED_SESSIONS),
    (WITH_READ_RULES, Level::THIRD),
]);

/// The version of a state with [`Added::repeated`].
pub(super) const WITH_REPEATED: u8 = 11;

/// The version of a state with [`Added::repeated`] and [`Added::read_rules`].
pub(super) const WITH_READ_RULES: u8 = 17;

/// What a snapshot holds.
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
    pub(super) authors: Authors,
    pub(super) groups: Groups,
    pub(super) hubs: BTreeMap<GatewayId, HubQueue>,
    pub(super) retained: Vec<(TopicName, Offset)>,
}

/// What a machine holds from [`Level::OWNED_SESSIONS`] on.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Added {
    /// The level at which it decides.
    pub(super) level: Level,
    /// Whom its sessions belong to. One that is not named belongs to nobody yet.
    pub(super) owners: SharedMap<Incarnation, Seldom<Owner>>,
    /// The offset of the node's wall clock, if the node holds everything itself.
    pub(super) clock: ClockOffset,
    /// Which messages in the queues of hubs may have been handed out before. They stand behind the
    /// rest, if there are any.
    #[serde(skip)]
    pub(super) repeated: Repeated,
    /// From level 3 on, behind `repeated`: the rules of members of shared subscriptions that may not
    /// read every topic.
    #[serde(skip)]
    pub(super) read_rules: SharedMap<Incarnation, Rc<ReadRules>>,
}

/// Messages by the hub and the position in its queue.
pub(super) type Repeated = SharedMap<(GatewayId, Position), Passage>;

/// A snapshot that cannot be read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SnapshotError {
    /// It has a version that this program does not know.
    Version(u8),
    /// Its bytes are not what they should be.
    Malformed,
    /// It is of a cluster with another number of shards.
    Shards {
        /// How many the snapshot is of.
        held: u16,
        /// How many there are to be.
        expected: u16,
    },
}

impl fmt::Display for SnapshotError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            SnapshotError::Version(version) => write!(
                f,
                "the snapshot has state version {version}, and this program reads versions up to {}; use the program that wrote it, or begin with an empty data folder",
                VERSIONS.newest(Level::NEWEST)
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

/// The state that was encoded as `chunks`.
pub(super) fn decode(chunks: &[Bytes]) -> Result<(OwnedState, Added), SnapshotError> {
    check(Level::NEWEST, chunks)?;
    let bytes = chunks.concat();
    let (state, added) = match bytes.split_first() {
        Some((&version, state)) if version == VERSIONS.of(Level::FIRST) => {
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

/// Whether a program whose newest level is `program` can go on with the state that was encoded as
/// `chunks`.
pub(super) fn check(program: Level, chunks: &[Bytes]) -> Result<(), SnapshotError> {
    match chunks.iter().flatten().next() {
        Some(&version) if VERSIONS.are_read_by(program, version) => Ok(()),
        Some(&version) => Err(SnapshotError::Version(version)),
        None => Err(SnapshotError::Malformed),
    }
}
