//! The lists of markers and buggify points. The macros accept only the names in these lists, and the
//! campaigns fail for a name that no run reaches.

use serde::{Deserialize, Serialize};

macro_rules! named_enum {
    ($(#[$doc:meta])* $kind:ident { $($(#[$variant_doc:meta])* $variant:ident = $name:literal,)* }) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
        pub enum $kind {
            $($(#[$variant_doc])* #[serde(rename = $name)] $variant,)*
        }

        impl $kind {
            /// All variants, in the order of their discriminants.
            pub const ALL: &[$kind] = &[$($kind::$variant),*];

            /// The name in reports and scenario files.
            pub const fn name(self) -> &'static str {
                match self {
                    $($kind::$variant => $name,)*
                }
            }
        }
    };
}

named_enum! {
    /// A place in the core where an operation is half done, or a rare path.
    Marker {
        /// A node has frozen its state for a snapshot.
        SnapshotStarted = "snapshot-started",
        /// A snapshot is encoded, and not stored yet.
        SnapshotEncoded = "snapshot-encoded",
        /// A slice of a snapshot is being encoded.
        SnapshotSliceEncoded = "snapshot-slice-encoded",
        /// A snapshot was discarded for lack of disk space.
        SnapshotDiscarded = "snapshot-discarded",
        /// A snapshot has its final file name.
        SnapshotStored = "snapshot-stored",
        /// The WAL releases the segments that the older of its two snapshots covers.
        WalCompacted = "wal-compacted",
        /// The WAL deletes its older snapshot for lack of disk space.
        WalFallbackReleased = "wal-fallback-released",
        /// The WAL has rolled over to a new segment.
        WalSegmentAdded = "wal-segment-added",
        /// A node starts to refuse data for lack of disk space.
        DiskFilled = "disk-filled",
        /// A node accepts data again.
        DiskFreed = "disk-freed",
        /// A follower drops an append for lack of disk space.
        FollowerStalled = "follower-stalled",
        /// A leader compacts its log so that a follower with a full disk gets a snapshot instead of entries.
        CompactedPastFollower = "compacted-past-follower",
        /// A candidate requests a vote.
        VoteRequested = "vote-requested",
        /// A replica grants its vote.
        VoteGranted = "vote-granted",
        /// A follower rejects an append that does not match its log.
        AppendRejected = "append-rejected",
        /// A follower has lost the link to its leader.
        LeaderLinkLost = "leader-link-lost",
        /// A replica has won an election, and has not committed an entry yet.
        LeaderElected = "leader-elected",
        /// A leader has applied the first entry of its term.
        LeaderServing = "leader-serving",
        /// A leader has stepped down.
        LeaderSteppedDown = "leader-stepped-down",
        /// A follower replaces entries of an earlier leader.
        LogTruncated = "log-truncated",
        /// A leader starts to transfer its leadership.
        LeadershipTransferStarted = "leadership-transfer-started",
        /// The target of a leadership transfer declines.
        LeadershipDeclined = "leadership-declined",
        /// A leader has frozen its state for a lagging follower.
        FollowerSnapshotStarted = "follower-snapshot-started",
        /// A leader has sent the first pieces of a snapshot.
        SnapshotSent = "snapshot-sent",
        /// A leader gives up a snapshot transfer.
        SnapshotTransferTimedOut = "snapshot-transfer-timed-out",
        /// A follower has some pieces of a snapshot.
        SnapshotPartlyReceived = "snapshot-partly-received",
        /// A follower has appended a received snapshot to its WAL, and has not synced it.
        SnapshotInstalling = "snapshot-installing",
        /// A follower has replaced its state with a received snapshot.
        SnapshotInstalled = "snapshot-installed",
        /// A leader proposes a membership change of its Raft group.
        ConfigurationProposed = "configuration-proposed",
        /// A replica applies a membership change of its Raft group.
        ConfigurationApplied = "configuration-applied",
        /// A replica enters a joint configuration.
        JointConsensusEntered = "joint-consensus-entered",
        /// A node adopts a newer cluster metadata, and has not synced it.
        MetadataAdopted = "directory-adopted",
        /// A node has created an empty replica of an existing group.
        ReplicaJoined = "replica-joined",
        /// A node has deleted a replica.
        ReplicaRemoved = "replica-removed",
        /// The leader of the meta group has proposed a higher feature level.
        FeatureLevelProposed = "feature-level-proposed",
        /// A gateway starts to use a higher feature level.
        FeatureLevelRaised = "feature-level-raised",
        /// A leader has proposed a higher feature level for its shard.
        ShardLevelProposed = "shard-level-proposed",
        /// A leader refuses a request, which the gateway must resend.
        RequestRefused = "request-refused",
        /// A leader asks a gateway to resend its refused requests.
        RequestsResumed = "requests-resumed",
        /// A shard skips a request that is a duplicate or out of order.
        RequestSkipped = "request-skipped",
        /// A leader forwards an operation to another shard.
        OutboxForwarded = "outbox-forwarded",
        /// A leader resends unconfirmed operations to another shard.
        OutboxRetransmitted = "outbox-retransmitted",
        /// A leader sends a response that was held until another shard confirmed a forwarded operation.
        HeldAnswerReleased = "held-answer-released",
        /// A SUBSCRIBE waits for several shards.
        SubscribeAcrossShards = "subscribe-across-shards",
        /// An UNSUBACK waits for the messages that precede it.
        UnsubscribeDraining = "unsubscribe-draining",
        /// A gateway has lost its lease with a shard.
        GatewayLeaseLost = "gateway-lease-lost",
        /// A leader has proposed to drop a gateway whose lease has ended.
        GatewayDropProposed = "gateway-drop-proposed",
        /// A gateway sends a publish that bypasses the log.
        UnloggedPublishSent = "unlogged-publish-sent",
        /// A leader passes an unlogged publish to its subscribers.
        UnloggedPublishAccepted = "unlogged-publish-accepted",
        /// A leader delegates the response to an unlogged publish to the only gateway with subscribers.
        UnloggedAnswerDelegated = "unlogged-answer-delegated",
        /// A subscribers' gateway has declined to respond to an unlogged publish on the leader's behalf.
        UnloggedDelegationDeclined = "unlogged-delegation-declined",
        /// A leader has all confirmations for an unlogged publish.
        UnloggedPublishConfirmed = "unlogged-publish-confirmed",
        /// A leader refuses an unlogged publish.
        UnloggedPublishRefused = "unlogged-publish-refused",
        /// A gateway retries an unlogged publish through the log.
        UnloggedPublishRetried = "unlogged-publish-retried",
        /// A gateway drops the retry of a message that it has delivered.
        UnloggedRetryDeduplicated = "unlogged-retry-deduplicated",
        /// A CONNECT waits until another gateway has closed the old connection.
        TakeoverWaiting = "takeover-waiting",
        /// A gateway closes a connection for a takeover, and has not reported its progress.
        TakeoverYielding = "takeover-yielding",
        /// A gateway suspends a connection for a takeover.
        ConnectionFrozen = "connection-frozen",
        /// A gateway asks a shard to attach a connection to its session.
        AttachRequested = "attach-requested",
        /// A gateway tests that a shard can commit, before it submits a CONNECT that has a will message.
        WillProbeSent = "will-probe-sent",
        /// A shard gives a connected session to a new connection.
        SessionTakenOver = "session-taken-over",
        /// A shard detaches a connection from its session.
        SessionDetached = "session-detached",
        /// A shard removes a session.
        SessionEnded = "session-ended",
        /// A shard removes a will message from its session and publishes it.
        WillSent = "will-sent",
        /// A shard detaches a session whose gateway is lost or has restarted.
        SessionOrphaned = "session-orphaned",
        /// A session's home shard adds a subscription, which the shards that own the topics do not know yet.
        SubscriptionAdded = "subscription-added",
        /// A gateway returns a QoS 0 message to the shard's leader, because the target connection has closed.
        Qos0Returned = "qos0-returned",
        /// A QoS 2 publish waits until the session's home shard has recorded which shard will hold its
        /// identifier.
        Qos2ShardRegistering = "qos2-shard-registering",
        /// A gateway sends PUBREC.
        Qos2PublishAnswered = "qos2-publish-answered",
        /// A PUBREL waits for several shards.
        Qos2ReleaseAcrossShards = "qos2-release-across-shards",
        /// Before it refuses a QoS 2 publish, a gateway checks that no shard holds the packet identifier.
        Qos2RefusalChecking = "qos2-refusal-checking",
        /// A subscriber's PUBREC is not committed yet.
        Qos2ReceiptCommitting = "qos2-receipt-committing",
        /// A gateway sends PUBREL.
        Qos2DeliveryReleased = "qos2-delivery-released",
        /// A standalone node applies a connect or disconnect before it is on disk.
        LazyCommit = "lazy-commit",
        /// A federated node asks a peer for a session.
        MigrationRequested = "migration-requested",
        /// A federated node asks for a session from a peer that was unreachable when the client connected.
        MigrationRequestedLate = "migration-requested-late",
        /// A federated node closes a session that a peer has asked for.
        MigrationStarted = "migration-started",
        /// A chunk of a migrating session is on its way.
        MigrationChunkSent = "migration-chunk-sent",
        /// A received chunk of a session is not on disk yet.
        MigrationChunkWriting = "migration-chunk-writing",
        /// A federated node deletes a chunk that its peer has stored.
        MigrationChunkDeleting = "migration-chunk-deleting",
        /// A federated node forwards messages that arrived during a migration.
        MigrationCatchingUp = "migration-catching-up",
        /// A federated node ends a session that has migrated.
        MigrationFinished = "migration-finished",
        /// A node attaches to the session of a bridge, to run that bridge.
        BridgeTakingOver = "bridge-taking-over",
        /// A bridge has the remote broker's CONNACK, and has yet to verify its epoch.
        BridgeVerifying = "bridge-verifying",
        /// A bridge subscribes only after its outgoing queue has drained.
        BridgeSubscriptionDeferred = "bridge-subscription-deferred",
        /// A bridge retransmits an outgoing message.
        BridgeRetransmitting = "bridge-retransmitting",
        /// A bridge forwards an incoming QoS 2 retransmission, whose identifier the local session holds.
        BridgeIdentifierHeld = "bridge-identifier-held",
        /// A bridge withholds the gateway's send credit, because the remote broker is behind.
        BridgeCongested = "bridge-congested",
        /// A broker has temporarily refused a request of a bridge.
        BridgeRefused = "bridge-refused",
        /// A bridge skips a message that has already visited its target.
        BridgeLoopDetected = "bridge-loop-detected",
        /// A bridge has identified a message on which the remote broker closes the connection.
        BridgeRejectionInferred = "bridge-rejection-inferred",
        /// A bridge has submitted a dead letter, and has yet to acknowledge its message.
        BridgeDeadLetterWriting = "bridge-dead-letter-writing",
        /// A bridge has received a dead letter that the operator has resent.
        BridgeDeadLetterResent = "bridge-dead-letter-resent",
        /// A bridge keeps a retained QoS 0 message in memory.
        BridgeRetainedBuffered = "bridge-retained-buffered",
        /// A bridge repeats a retained QoS 0 message that an older, queued one has replaced.
        BridgeRetainedCorrected = "bridge-retained-corrected",
        /// A node begins to write a message segment.
        MessageSegmentWriting = "message-segment-writing",
        /// A node has read a page of a message segment.
        MessagePageLoaded = "message-page-loaded",
        /// A node begins to delete message segments.
        MessageSegmentDeleting = "message-segment-deleting",
        /// A leader proposes the compaction of a message segment.
        MessageSegmentCompacting = "message-segment-compacting",
        /// A replica has received a message segment from a peer.
        MessageSegmentFetched = "message-segment-fetched",
        /// A node has an intact copy of a damaged message segment again.
        MessageSegmentRepaired = "message-segment-repaired",
        /// A shard's state is read from a snapshot that refers to message segments.
        MessageSegmentsRestored = "message-segments-restored",
        /// A shard drops an expired message that is in a message segment.
        SealedMessageExpired = "sealed-message-expired",
        /// A shard assigns a message from a message segment to a member of a shared subscription.
        SealedMessageShared = "sealed-message-shared",
        /// A leader proposes to change the sessions whose queues the disk budget stops.
        DiskBudgetProposed = "disk-budget-proposed",
        /// A shard packs a block of queue slots.
        QueueBlockPacked = "queue-block-packed",
        /// A shard defers a subscription, because its retained messages do not fit into the clean-session
        /// queue.
        SubscriptionDeferred = "subscription-deferred",
        /// A leader answers a publish that it has delayed for a congested clean-session queue.
        ThrottledAnswerReleased = "throttled-answer-released",
        /// A link between nodes sends several delayed frames as one batch.
        FramesBatched = "frames-batched",
        /// A subscription gets a cursor, because its retained messages exceed one batch.
        RetainedCursorOpened = "retained-cursor-opened",
        /// A live QoS 0 message waits until a cursor has delivered the retained messages of its subscription.
        HeldBehindRetainedCursor = "held-behind-retained-cursor",
        /// A job finds the archive's file damaged.
        ArchiveFileDamaged = "archive-file-damaged",
        /// A copy of the archive gets rows that it lacked from another member.
        ArchiveRowsRepaired = "archive-rows-repaired",
        /// A holder finds that no copy can fill a gap.
        ArchiveGapFinalized = "archive-gap-finalized",
        /// The coordinator moves a copy of the archive.
        ArchiveHoldersChanged = "archive-holders-changed",
        /// A query continues at another copy of the archive.
        ArchiveQueryFailedOver = "archive-query-failed-over",
        /// A holder reports that its copy has stopped for lack of space, or has resumed.
        ArchiveStopReported = "archive-stop-reported",
    }
}

named_enum! {
    /// A place where the core can take a legal path that is rare or absent in production.
    BuggifyPoint {
        /// A node takes a snapshot before the log has grown enough.
        EarlySnapshot = "early-snapshot",
        /// A node pauses for 25 ms between two slices of a snapshot that it encodes or decodes.
        SlowSnapshotEncoding = "slow-snapshot-encoding",
        /// A replica discards all applied entries, so that a lagging follower needs a snapshot.
        EarlyCompaction = "early-compaction",
        /// A leader gives up a snapshot transfer before its timeout.
        AbortSnapshotTransfer = "abort-snapshot-transfer",
        /// A member defers the fsync of a WAL write until a later write.
        DeferredSync = "deferred-sync",
        /// A leader transfers its leadership to any voter that has caught up.
        EarlyLeadershipTransfer = "early-leadership-transfer",
        /// A leader refuses a proposal, as it does under backpressure.
        RefuseProposal = "refuse-proposal",
        /// A gateway resends its unanswered requests.
        ResendRequests = "resend-requests",
        /// A leader resends its outbox before the timeout.
        EarlyOutboxRetransmit = "early-outbox-retransmit",
        /// A leader limits its requests to another shard to one in flight.
        SmallOutboxWindow = "small-outbox-window",
        /// A leader puts fewer messages than would fit into a frame for a gateway.
        SmallPushFrames = "small-push-frames",
        /// A batch of unlogged publishes ends early.
        SmallUnloggedBatches = "small-unlogged-batches",
        /// A leader makes a gateway retry an unlogged publish through the log.
        RefuseUnloggedPublish = "refuse-unlogged-publish",
        /// A leader stops waiting for the confirmations of its unlogged publishes.
        EarlyConfirmationTimeout = "early-confirmation-timeout",
        /// A gateway retries its unlogged publishes before the timeout.
        EarlyUnloggedRetry = "early-unlogged-retry",
        /// A connection returns to unlogged publishes without a backoff.
        SkipUnloggedBackoff = "skip-unlogged-backoff",
        /// A subscribers' gateway declines to respond to an unlogged publish on the leader's behalf.
        DeclineDelegation = "decline-delegation",
        /// A gateway proposes delivery progress almost at once.
        EarlyProgress = "early-progress",
        /// A gateway reports the progress of its clean sessions at once.
        EarlyCleanProgress = "early-hub-progress",
        /// A chunk of a migrating session ends early.
        SmallMigrationChunks = "small-migration-chunks",
        /// A leader refuses a proposal of its own, such as an expiry or a configuration change.
        RefuseInternalProposal = "refuse-internal-proposal",
        /// A leader pushes queue items again, as it does after a repeated request for the queue.
        ResendPushedItems = "resend-pushed-items",
        /// A snapshot in the WAL is preceded by a leftover piece of another snapshot, as after a torn write.
        OrphanedSnapshotPiece = "orphaned-snapshot-piece",
        /// A batch of Raft entries spans several WAL records or snapshot chunks, as a large batch does.
        SmallEntryBatches = "small-entry-batches",
        /// A node takes a snapshot while a new replica, a received snapshot or a configuration change is
        /// not synced.
        SnapshotDuringChange = "snapshot-during-change",
        /// A node delays and batches its frames to peers, as it does when many clients connect at once.
        ConnectStorm = "connect-storm",
        /// A shard evicts the cached pages of its message segments.
        EvictPages = "evict-pages",
        /// A running bridge restarts, as it does when its settings change.
        ReconfigureBridge = "reconfigure-bridge",
        /// A bridge applies backpressure as soon as one message is unacknowledged.
        SmallBridgeBuffer = "small-bridge-buffer",
    }
}
