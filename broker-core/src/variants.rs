//! Lists the variants of log operations, WAL records, peer frames and commands, for the simulator's coverage.
//!
//! Each list becomes a `match` without a wildcard, so a new variant does not compile until it is listed.
//! The full cluster campaign then fails unless a run reaches that variant.

use crate::admin::AdminCommand;
use crate::admin::backup::BackupRequest;
use crate::architecture::ownership::peer::admin_frame::AdminFrame;
use crate::architecture::ownership::peer::frame::{Frame, SegmentFrame};
use crate::architecture::ownership::peer::link_frame::LinkFrame;
use crate::markers::{CoveredEnum, reach_variant};
use crate::membership::MemberChange;
use crate::membership::metadata::MetaOp;
use crate::replication::node_log::record::RecordBody;
use crate::shard::admin::AdminOp;
use crate::shard::admin::restore::RestoreOp;
use crate::shard::backlog::BacklogOp;
use crate::shard::connection_op::ConnectionOp;
use crate::shard::late_wills::WillOp;
use crate::shard::{CrossShardOp, Op};

/// A variant of a log operation, WAL record, peer frame or command.
#[derive(Clone, Copy, Debug)]
pub struct CoveredVariant {
    /// The variant's path, such as `Op::Publish`.
    pub name: &'static str,
    /// The reason why the variant cannot occur in a cluster, if there is one.
    pub not_in_cluster: Option<&'static str>,
}

/// `Name(inner)` also counts the variant of the field. `Name = "reason"` cannot occur in a cluster.
macro_rules! variants {
    (@reason) => { None };
    (@reason $reason:literal) => { Some($reason) };
    ($($kind:ident { $($variant:ident $(($inner:ident))? $(= $reason:literal)?,)* })*) => {
        impl CoveredVariant {
            /// All variants, in the order of the indexes that the hooks receive.
            pub const ALL: &[CoveredVariant] = &[$($(CoveredVariant {
                name: concat!(stringify!($kind), "::", stringify!($variant)),
                not_in_cluster: variants!(@reason $($reason)?),
            },)*)*];
        }

        $(impl CoveredEnum for $kind {
            fn count(&self) {
                match self {
                    $($kind::$variant { $(0: $inner,)? .. } => {
                        const INDEX: usize = index(concat!(stringify!($kind), "::", stringify!($variant)));
                        reach_variant(INDEX);
                        $($inner.count();)?
                    })*
                }
            }
        })*
    };
}

/// The index of the variant `name` in [`CoveredVariant::ALL`].
const fn index(name: &str) -> usize {
    let mut index = 0;
    while !CoveredVariant::ALL[index].name.as_bytes().eq_ignore_ascii_case(name.as_bytes()) {
        index += 1;
    }
    index
}

variants! {
    // Counted when a replica applies the entry.
    Op {
        Boot = "a cluster's leader logs `Lead` instead",
        Clock = "a member stores its clock offsets in `RecordBody::Clocks` instead",
        Adopt = "only federated nodes migrate sessions",
        Attach = "only logs of feature level 1 have it",
        Own = "only logs from the rise to feature level 2 have it",
        Tick, Detach, Publish, Release, Subscribe, Unsubscribe, Progress, Lead, GatewayLost, Touch,
        SubscribeClean, UnsubscribeClean, CleanProgress, StreamConfirmed, Peer(op), Report, Level, AttachAs, RetryUnlogged, AskTaken,
        SetReadRules, Admin(op), Connection(op), Backlog(op), ProgressBatch, Will(op), Suspension,
        Downtime,
        Retained, CleanBatch,
    }
    CrossShardOp { Bind, Unbind, Route, Unroute, Retire, Publish, ReadRules, PublishDue, CleanMember, }
    AdminOp {
        ChangeSettings = "a cluster changes its settings with `MetaOp::Settings`",
        DeleteOwnedSession = "the simulator removes no users",
        DeleteSession, DeleteSessionsOf, Barrier, Restore(op), ForgetExchanges, VerifyEpoch, MarkArchive,
    }
    RestoreOp { Query, Begin, Abort, Load, Finish, }
    BacklogOp {
        ForgoGroupQueues = "only a federated node does without the queues of shared subscriptions",
        SetPolicy, Compact, SetFullSessions, DropExpired,
    }
    WillOp { Closed, GatewaysAlive, }
    ConnectionOp {
        Connected, Closed, Stuck, Skip,
    }
    MetaOp { Change(change), Move, Settled, Gone, Lead, Raise, Settings, }
    MemberChange { Join, Drain, Serve, Leave, Replace, Replicas, Address, }

    // Counted when a member appends the record to its WAL.
    RecordBody {
        BootEpoch, GroupUpdate, SnapshotPiece, Base, ReplicaRemoved, Metadata, DataDirId, PeerHelloSeen,
        Cluster, Clocks, MetadataUpdate,
    }

    // Counted when a member decodes the frame of another member.
    Frame {
        Raft, LeaderAnnouncement, Request, Answer, StreamQueue, StreamStart, Push, StreamCleanQueue, CleanPush, Retired9 = "retired",
        Qos0Push, Evicted, OpenConnections, Renew, Renewed, Forward, Confirmed, Retired17 = "retired",
        Retired18 = "retired", Retired19 = "retired", Change, Changed, Settled, Returned, Recall, Recalled, Yield, Yielded,
        Hello, HandshakeRejected, EncodedMetadata, UnsupportedLevel, Retired32 = "retired",
        UserSessionResponse, UnloggedPublish, UnloggedAnswer, UnloggedPush, LeaderCheck, LeaderCheckResponse,
        CleanPushRetry, DelegateAnswer, DelegationDeclined, CoalescedHeartbeat, Identity, Disk, Status,
        Qos0PushFrom, Qos0PublishInTerm, SessionQueryInTerm, Admin(frame), Segment(frame), ShardKey,
        PushBatch, Batch, DiskLatency, FlushStream, StreamFlushed, Link(frame), StartQuery, StartResponse,
        Clocks,
        RetainedPending, DeferrableAppend, Expedite, Drain, Drained, SessionQueryWithAge, Superseded,
        RecordedFilters,
    }
    AdminFrame {
        ChangeSettings, SettingsChanged, Export, Exported, Exchanges, MetadataUpdate, MetadataRequest, Archive,
    }
    SegmentFrame { Fetch, File, Obsolete, Unavailable, }
    LinkFrame { Chunk, AckRequest, Ack, Lagging, Slow, }

    // Counted when the command is submitted.
    AdminCommand {
        StoreDeadLetter = "the simulated operator discards the messages that it skips",
        DeleteOwnedSession = "the simulator removes no users",
        ChangeSettings, Publish, DeleteSession, DeleteSessionsOf, Backup(request), ResendDeadLetter,
        DiscardDeadLetter, SkipMessage,
    }
    BackupRequest { Describe, Barrier, Export, Restore, }
}
