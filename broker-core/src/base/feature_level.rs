//! Feature levels: which formats and behavior a build supports, and which a cluster has enabled.
//!
//! During a rolling upgrade, the members of a cluster run different versions. Each new format or
//! new behavior of the replicated state machine belongs to a feature level. It is used only after
//! the cluster has reached that level, which requires every member to support it.
//!
//! Levels 1 to 6 are released, and must not change. New formats belong to level 7. Clients are served only from
//! [`FeatureLevel::OLDEST_SERVED`] on. The capabilities of lower levels matter only where stored entries are
//! decoded or replayed, which must give the same state as it did in the release that wrote them.

use serde::{Deserialize, Serialize};
use std::fmt;

/// A feature level. Each level includes all lower levels.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct FeatureLevel(u16);

impl FeatureLevel {
    /// The baseline formats and behavior. Builds at this level predate feature levels and do not
    /// advertise one.
    pub const FIRST: FeatureLevel = FeatureLevel(1);
    /// Sessions are owned by the user who created them, and every stored or transmitted type has
    /// its own format version.
    pub const OWNED_SESSIONS: FeatureLevel = FeatureLevel(2);
    // Use `SECOND` to `SEVENTH` only in tables of format versions. Feature checks use the named constants.
    pub(crate) const SECOND: FeatureLevel = FeatureLevel::OWNED_SESSIONS;
    pub(crate) const THIRD: FeatureLevel = FeatureLevel(3);
    pub(crate) const FOURTH: FeatureLevel = FeatureLevel(4);
    pub(crate) const FIFTH: FeatureLevel = FeatureLevel(5);
    pub(crate) const SIXTH: FeatureLevel = FeatureLevel(6);
    pub(crate) const SEVENTH: FeatureLevel = FeatureLevel(7);

    /// A new federated peer gets no copy of a retained message that is still in its queue.
    pub(crate) const RETAINED_ONCE_PER_PEER: FeatureLevel = FeatureLevel::FIFTH;

    /// The WAL records the offset between the wall clock and shard time.
    pub(crate) const CLOCK_OFFSETS: FeatureLevel = FeatureLevel::SECOND;
    /// A gateway can query whether a shard holds a QoS 2 packet identifier, without releasing it.
    pub(crate) const PACKET_ID_QUERIES: FeatureLevel = FeatureLevel::SECOND;
    /// Every stored or transmitted type has its own format version.
    pub(crate) const VERSIONED_FORMATS: FeatureLevel = FeatureLevel::SECOND;
    /// QoS 1 and 2 publishes for clean sessions bypass the Raft log.
    pub(crate) const UNLOGGED_PUBLISHES: FeatureLevel = FeatureLevel::SECOND;

    /// Replicated settings, exports and an administrator's operations on shards.
    pub(crate) const ADMINISTRATION: FeatureLevel = FeatureLevel::THIRD;
    /// Members compare their cluster ID and shard key, and fence a member that has lost its data.
    pub(crate) const CLUSTER_IDENTITY: FeatureLevel = FeatureLevel::THIRD;
    /// A migrated session keeps all its subscriptions, and restarts its expiry.
    pub(crate) const LOSSLESS_MIGRATION: FeatureLevel = FeatureLevel::THIRD;
    /// The replica count and a member's address can change.
    pub(crate) const MEMBER_CHANGES: FeatureLevel = FeatureLevel::THIRD;
    /// Long queues are stored in message segments.
    pub(crate) const MESSAGE_SEGMENTS: FeatureLevel = FeatureLevel::THIRD;
    /// One entry carries the delivery progress of several sessions.
    pub(crate) const PROGRESS_BATCHES: FeatureLevel = FeatureLevel::THIRD;
    /// Shards store the read permissions of shared subscribers, and a subscriber can decline a message.
    pub(crate) const READ_RULES: FeatureLevel = FeatureLevel::THIRD;
    /// No Local also applies to the retained messages of a subscription.
    pub(crate) const RETAINED_NO_LOCAL: FeatureLevel = FeatureLevel::THIRD;
    /// Only the first levels of a topic select its shard.
    pub(crate) const SHARD_KEYS: FeatureLevel = FeatureLevel::THIRD;

    /// Messages carry their arrival time, and can be queued with QoS 0.
    pub(crate) const ANNOTATIONS: FeatureLevel = FeatureLevel::FOURTH;
    /// A shard's queue for a gateway's clean sessions (clean-session queue) applies backpressure instead of
    /// dropping.
    pub(crate) const LOSSLESS_CLEAN_QUEUES: FeatureLevel = FeatureLevel::FOURTH;
    /// The long queue of an ended session is freed incrementally instead of all at once.
    pub(crate) const RETIRED_QUEUES: FeatureLevel = FeatureLevel::FOURTH;
    /// A retained will message that is published late does not replace a newer retained message.
    pub(crate) const LATE_WILLS: FeatureLevel = FeatureLevel::FOURTH;
    /// A shared subscription has a queue of its own, from which its members take messages.
    pub(crate) const GROUP_QUEUES: FeatureLevel = FeatureLevel::FOURTH;
    /// Message segments record expiry times, and expired messages are removed before they reach the head of
    /// their queue.
    pub(crate) const EAGER_EXPIRY: FeatureLevel = FeatureLevel::FOURTH;
    /// Leaders record in the Raft log which sessions have exceeded their share of a node's disk.
    pub(crate) const DISK_BUDGET: FeatureLevel = FeatureLevel::FOURTH;
    /// The retained messages of a subscription may exceed the limits of a session's queue.
    pub(crate) const PACED_RETAINED: FeatureLevel = FeatureLevel::FOURTH;
    /// Members send and store only the changes of the settings, which may exceed 4 MiB.
    pub(crate) const SETTINGS_DELTAS: FeatureLevel = FeatureLevel::FOURTH;

    /// Leaders suspend the delivery to the connections of a suspected gateway, and members send each other a
    /// frame with every heartbeat.
    pub(crate) const SUSPENSIONS: FeatureLevel = FeatureLevel::FIFTH;
    /// Snapshots have the slots of queues and the indexes of message segments in compressed columns.
    pub(crate) const COMPRESSED_INDEXES: FeatureLevel = FeatureLevel::FIFTH;
    /// A majority of the replicas decides the length of a downtime, and can correct it after the restart.
    pub(crate) const CLOCK_AGREEMENT: FeatureLevel = FeatureLevel::FIFTH;
    /// The shards divide the window of a shared subscription's member among them.
    pub(crate) const MEMBER_WINDOWS: FeatureLevel = FeatureLevel::FIFTH;
    /// A subscription that matches many retained messages gets them in batches, through a cursor.
    pub(crate) const RETAINED_CURSORS: FeatureLevel = FeatureLevel::FIFTH;
    /// Gateways mark the copies of old retained messages, and the messages whose QoS they have raised.
    pub const MESSAGE_MARKS: FeatureLevel = FeatureLevel::FIFTH;
    /// QoS 0 is also queued for bridges, and for groups whose members all subscribe with QoS 0.
    pub(crate) const QOS0_FOR_ALL_QUEUES: FeatureLevel = FeatureLevel::FIFTH;
    /// The shard of a filter answers a SUBSCRIBE that changes no subscription.
    pub(crate) const RESUBSCRIPTIONS: FeatureLevel = FeatureLevel::FIFTH;
    /// Shards publish the presence events, and record the messages on which sessions are stuck.
    pub(crate) const CONNECTION_REPORTS: FeatureLevel = FeatureLevel::FIFTH;

    /// The correction of a downtime spares the messages from between two outages in quick succession.
    pub(crate) const REPEATED_OUTAGES: FeatureLevel = FeatureLevel::SIXTH;
    /// A bridge forwards a deletion in place of a retained message that has expired in its queue.
    pub(crate) const BRIDGED_EXPIRY: FeatureLevel = FeatureLevel::SIXTH;
    /// A recording subscription queues QoS 0, keeps expired messages, and is told of dropped ones.
    pub(crate) const RECORDING: FeatureLevel = FeatureLevel::SIXTH;
    /// Members keep copies of the archive.
    pub const ARCHIVE: FeatureLevel = FeatureLevel::SIXTH;
    /// Withdrawing a read permission locks the queued messages instead of dropping them.
    pub(crate) const LOCKED_QUEUES: FeatureLevel = FeatureLevel::SEVENTH;

    /// A recording subscription does not get a bridge's copy of the current retained message.
    pub(crate) const UNRECORDED_COPIES: FeatureLevel = FeatureLevel::SEVENTH;
    /// A filter of the archive can shorten the retention of a wider one, and its retention outlasts its removal.
    pub const RETENTION_RULES: FeatureLevel = FeatureLevel::SEVENTH;
    /// The archive's policy lists the imports, so that a copy notices the ones that it has missed.
    pub(crate) const LISTED_IMPORTS: FeatureLevel = FeatureLevel::SEVENTH;
    /// A copy of the archive has schema 2, which compresses its readings.
    pub const COMPRESSED_ARCHIVE: FeatureLevel = FeatureLevel::SEVENTH;
    /// The archive's deletions can have measured times.
    pub(crate) const MEASURED_TIMES: FeatureLevel = FeatureLevel::SEVENTH;
    /// Members compare and query their copies of the archive through peer frames. Two members use these as soon as
    /// both support them, because nothing stores them.
    pub(crate) const ARCHIVE_FRAMES: FeatureLevel = FeatureLevel::SEVENTH;

    /// A publish is refused if no queue or subscriber takes it, and a retained publish beyond the limits is
    /// delivered unless it is refused.
    pub const LOSSLESS_QUEUES: FeatureLevel = FeatureLevel::SEVENTH;
    /// One entry carries several changes of a gateway's subscriptions.
    pub(crate) const CLEAN_BATCHES: FeatureLevel = FeatureLevel::SEVENTH;
    /// The search for a batch of retained messages skips the topics whose last level cannot match.
    pub(crate) const LAST_LEVEL_SEARCH: FeatureLevel = FeatureLevel::SEVENTH;
    /// A clean session takes no chunk of a migrating one.
    pub(crate) const CLEAN_START_ENDS_MIGRATION: FeatureLevel = FeatureLevel::SEVENTH;

    /// The lowest feature level at which a node serves clients, and which its peers must support.
    pub const OLDEST_SERVED: FeatureLevel = FeatureLevel::SIXTH;
    /// The highest feature level that this build supports.
    pub const NEWEST: FeatureLevel = FeatureLevel::SEVENTH;

    /// The feature level with the given number.
    pub const fn new(number: u16) -> Self {
        FeatureLevel(number)
    }

    /// The level's number, starting at 1.
    pub const fn number(self) -> u16 {
        self.0
    }

    /// Explains why a node whose binary supports up to this level cannot be a member of a cluster that
    /// requires `required`, and how to upgrade it.
    pub fn describe_refusal(self, required: FeatureLevel) -> String {
        if self >= FeatureLevel::OLDEST_SERVED {
            return format!(
                "the installed binary supports feature levels up to {self}, but the cluster uses feature \
                 level {required}; upgrade the node to the version that the other members run"
            );
        }
        format!(
            "the installed binary supports feature levels up to {self}, and this release links only to \
             members that support level {}; either stop all members, upgrade them and start them again, or \
             first upgrade them one by one to release c8cb122c (docs/guide/operations.md#from-a-release-before-c8cb122c)",
            FeatureLevel::OLDEST_SERVED
        )
    }
}

impl Default for FeatureLevel {
    /// The level assumed for a peer or stored value that specifies none.
    fn default() -> Self {
        FeatureLevel::FIRST
    }
}

impl fmt::Display for FeatureLevel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}
