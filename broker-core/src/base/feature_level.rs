//! Feature levels: which formats and behavior a build supports, and which a cluster has enabled.
//!
//! During a rolling upgrade, the members of a cluster run different versions. Each new format or
//! new behavior of the replicated state machine belongs to a feature level. It is used only after
//! the cluster has reached that level, which requires every member to support it.
//!
//! Levels 1 to 6 are released, and must not change. New formats belong to level 7.

use serde::{Deserialize, Serialize};
use std::fmt;

/// A feature level. Each level includes all lower levels.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct FeatureLevel(u16);

impl FeatureLevel {
    /// The baseline formats and behavior. Builds at this level predate feature levels and do not
    /// advertise one.
    pub const FIRST: FeatureLevel = FeatureLevel(1);
    /// Sessions are owned by the user who created them, and every stored or transmitted type has
    /// its own format version.
    pub const OWNED_SESSIONS: FeatureLevel = FeatureLevel(2);
    // Use `SECOND` to `SEVENTH` only in tables of format versions. Feature checks use the named constants.
    const SECOND: FeatureLevel = FeatureLevel::OWNED_SESSIONS;
    pub(crate) const THIRD: FeatureLevel = FeatureLevel(3);
    pub(crate) const FOURTH: FeatureLevel = FeatureLevel(4);
    pub(crate) const FIFTH: FeatureLevel = FeatureLevel(5);
    pub(crate) const SIXTH: FeatureLevel = FeatureLevel(6);
    pub(crate) const SEVENTH: FeatureLevel = FeatureLevel(7);

    /// A member records each of its starts, and stays fenced once its data is known to be rolled back.
    /// Depends on the binaries, not on the cluster's level.
    pub(crate) const START_HISTORY: FeatureLevel = FeatureLevel::FIFTH;
    /// A new leader tells a lost message segment from an obsolete one. Depends only on its own binary.
    pub(crate) const LOST_SEGMENTS: FeatureLevel = FeatureLevel::FIFTH;
    /// A new federated peer gets no copy of a retained message that is still in its queue.
    pub(crate) const RETAINED_ONCE_PER_PEER: FeatureLevel = FeatureLevel::FIFTH;

    /// The WAL records the offset between the wall clock and shard time.
    pub(crate) const CLOCK_OFFSETS: FeatureLevel = FeatureLevel::SECOND;
    /// One frame carries the heartbeats of all idle groups.
    pub(crate) const COALESCED_HEARTBEATS: FeatureLevel = FeatureLevel::SECOND;
    /// A gateway can query whether a shard holds a QoS 2 packet identifier, without releasing it.
    pub(crate) const PACKET_ID_QUERIES: FeatureLevel = FeatureLevel::SECOND;
    /// Every stored or transmitted type has its own format version.
    pub(crate) const VERSIONED_FORMATS: FeatureLevel = FeatureLevel::SECOND;
    /// QoS 1 and 2 publishes for clean sessions bypass the Raft log.
    pub(crate) const UNLOGGED_PUBLISHES: FeatureLevel = FeatureLevel::SECOND;

    /// Replicated settings, exports and an administrator's operations on shards.
    pub(crate) const ADMINISTRATION: FeatureLevel = FeatureLevel::THIRD;
    /// Shards verify the epoch of a bridge.
    pub(crate) const BRIDGES: FeatureLevel = FeatureLevel::THIRD;
    /// Members compare their cluster ID and shard key, and fence a member that has lost its data.
    pub(crate) const CLUSTER_IDENTITY: FeatureLevel = FeatureLevel::THIRD;
    /// Members report their disk space, and a full follower may drop appends.
    pub(crate) const DISK_STATUS: FeatureLevel = FeatureLevel::THIRD;
    /// A frame can carry several frames, or several pushes that share their messages.
    pub(crate) const FRAME_BATCHES: FeatureLevel = FeatureLevel::THIRD;
    /// A migrated session keeps all its subscriptions, and restarts its expiry.
    pub(crate) const LOSSLESS_MIGRATION: FeatureLevel = FeatureLevel::THIRD;
    /// The replica count and a member's address can change.
    pub(crate) const MEMBER_CHANGES: FeatureLevel = FeatureLevel::THIRD;
    /// Members report their links and the groups that they lead.
    pub(crate) const MEMBER_STATUS: FeatureLevel = FeatureLevel::THIRD;
    /// Long queues are stored in message segments.
    pub(crate) const MESSAGE_SEGMENTS: FeatureLevel = FeatureLevel::THIRD;
    /// One entry carries the delivery progress of several sessions.
    pub(crate) const PROGRESS_BATCHES: FeatureLevel = FeatureLevel::THIRD;
    /// QoS 0 frames carry the leader's term and the publisher's connection, so that stale ones are fenced.
    pub(crate) const QOS0_FENCING: FeatureLevel = FeatureLevel::THIRD;
    /// Shards store the read permissions of shared subscribers, and a subscriber can decline a message.
    pub(crate) const READ_RULES: FeatureLevel = FeatureLevel::THIRD;
    /// No Local also applies to the retained messages of a subscription.
    pub(crate) const RETAINED_NO_LOCAL: FeatureLevel = FeatureLevel::THIRD;
    /// Only the first levels of a topic select its shard.
    pub(crate) const SHARD_KEYS: FeatureLevel = FeatureLevel::THIRD;
    /// A gateway's query for a session carries the Raft term of the leader that it is meant for.
    pub(crate) const SESSION_QUERY_TERMS: FeatureLevel = FeatureLevel::THIRD;

    /// Messages carry their arrival time, and can be queued with QoS 0.
    pub(crate) const ANNOTATIONS: FeatureLevel = FeatureLevel::FOURTH;
    /// Shard leadership is transferred away from members whose link to each other is broken.
    pub(crate) const BROKEN_LINKS: FeatureLevel = FeatureLevel::FOURTH;
    /// The topics below `$dead-letter` are reserved for the messages that bridges could not forward.
    pub(crate) const DEAD_LETTER: FeatureLevel = FeatureLevel::FOURTH;
    /// Members report their disk latency.
    pub(crate) const DISK_LATENCY: FeatureLevel = FeatureLevel::FOURTH;
    /// A shard's queue for a gateway's clean sessions (hub queue) applies backpressure instead of dropping.
    pub(crate) const LOSSLESS_HUB_QUEUES: FeatureLevel = FeatureLevel::FOURTH;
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
    /// A gateway can ask a shard's leader to confirm that it has sent a session's queued messages.
    pub(crate) const FEED_FLUSH: FeatureLevel = FeatureLevel::FOURTH;
    /// Links carry large frames in chunks, and a leader renews a lease before the gateway's first request.
    pub(crate) const LINK_LANES: FeatureLevel = FeatureLevel::FOURTH;
    /// The retained messages of a subscription may exceed the limits of a session's queue.
    pub(crate) const PACED_RETAINED: FeatureLevel = FeatureLevel::FOURTH;
    /// Members run the bridges and use the alert destinations in the replicated settings.
    #[doc(hidden)]
    pub const REPLICATED_BRIDGES: FeatureLevel = FeatureLevel::FOURTH;
    /// Members send and store only the changes of the settings, which may exceed 4 MiB.
    pub(crate) const SETTINGS_DELTAS: FeatureLevel = FeatureLevel::FOURTH;

    /// Leaders suspend the delivery to the connections of a suspected gateway, and members send each other a
    /// frame with every heartbeat.
    pub(crate) const SUSPENSIONS: FeatureLevel = FeatureLevel::FIFTH;
    /// Snapshots have the slots of queues and the indexes of message segments in compressed columns.
    pub(crate) const COMPRESSED_INDEXES: FeatureLevel = FeatureLevel::FIFTH;
    /// A member whose disk is often slow transfers its leaderships, and its peers do not return them.
    pub(crate) const SLOW_DISK_TRANSFERS: FeatureLevel = FeatureLevel::FIFTH;
    /// A majority of the replicas decides the length of a downtime, and can correct it after the restart.
    pub(crate) const CLOCK_AGREEMENT: FeatureLevel = FeatureLevel::FIFTH;
    /// The shards divide the window of a shared subscription's member among them.
    pub(crate) const MEMBER_WINDOWS: FeatureLevel = FeatureLevel::FIFTH;
    /// A subscription that matches many retained messages gets them in batches, through a cursor.
    pub(crate) const RETAINED_CURSORS: FeatureLevel = FeatureLevel::FIFTH;
    /// Gateways mark the copies of old retained messages, and the messages whose QoS they have raised.
    #[doc(hidden)]
    pub const MESSAGE_MARKS: FeatureLevel = FeatureLevel::FIFTH;
    /// QoS 0 is also queued for bridges, and for groups whose members all subscribe with QoS 0.
    pub(crate) const QOS0_FOR_ALL_QUEUES: FeatureLevel = FeatureLevel::FIFTH;
    /// Replicas defer the syncs that nobody waits for.
    pub(crate) const DEFERRED_SYNCS: FeatureLevel = FeatureLevel::FIFTH;
    /// The shard of a filter answers a SUBSCRIBE that changes no subscription.
    pub(crate) const RESUBSCRIPTIONS: FeatureLevel = FeatureLevel::FIFTH;
    /// Shards publish the presence events, and record the messages on which sessions are stuck.
    pub(crate) const CONNECTION_REPORTS: FeatureLevel = FeatureLevel::FIFTH;

    /// A leader delivers the QoS 0 messages in flight before it transfers its leadership.
    pub(crate) const DRAINED_TRANSFERS: FeatureLevel = FeatureLevel::SIXTH;
    /// The correction of a downtime spares the messages from between two outages in quick succession.
    pub(crate) const REPEATED_OUTAGES: FeatureLevel = FeatureLevel::SIXTH;
    /// The CONNECT of a client that has hung up does not take over a later connection at another node.
    pub(crate) const SESSION_QUERY_AGES: FeatureLevel = FeatureLevel::SIXTH;
    /// Logged QoS 0 messages without a connected subscriber share a later sync.
    pub(crate) const DEFERRED_QOS0: FeatureLevel = FeatureLevel::SIXTH;
    /// A bridge forwards a deletion in place of a retained message that has expired in its queue.
    pub(crate) const BRIDGED_EXPIRY: FeatureLevel = FeatureLevel::SIXTH;
    /// A recording subscription queues QoS 0, keeps expired messages, and is told of dropped ones.
    pub(crate) const RECORDING: FeatureLevel = FeatureLevel::SIXTH;
    /// Members keep copies of the archive.
    #[doc(hidden)]
    pub const ARCHIVE: FeatureLevel = FeatureLevel::SIXTH;
    /// A message from another site's bridge can keep its arrival time.
    pub(crate) const ORIGIN_TIMES: FeatureLevel = FeatureLevel::SIXTH;
    /// A rule for silent topics can exclude topics.
    #[doc(hidden)]
    pub const WATCH_EXCLUSIONS: FeatureLevel = FeatureLevel::SIXTH;
    /// Withdrawing a read permission locks the queued messages instead of dropping them.
    pub(crate) const LOCKED_QUEUES: FeatureLevel = FeatureLevel::SEVENTH;

    /// A recording subscription does not get a bridge's copy of the current retained message.
    pub(crate) const UNRECORDED_COPIES: FeatureLevel = FeatureLevel::SEVENTH;
    /// A filter of the archive can shorten the retention of a wider one, and its retention outlasts its removal.
    #[doc(hidden)]
    pub const RETENTION_RULES: FeatureLevel = FeatureLevel::SEVENTH;

    /// A publish is refused if no queue or subscriber takes it, and a retained publish beyond the limits is
    /// delivered unless it is refused.
    #[doc(hidden)]
    pub const LOSSLESS_QUEUES: FeatureLevel = FeatureLevel::SEVENTH;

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
}

impl Default for FeatureLevel {
    /// The level assumed for a peer or stored value that specifies none.
    fn default() -> Self {
        FeatureLevel::FIRST
    }
}

// Prints `Level(n)`, the type's former name, because the simulator's trace hashes depend on this
// output.
impl fmt::Debug for FeatureLevel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Level").field(&self.0).finish()
    }
}

impl fmt::Display for FeatureLevel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}
