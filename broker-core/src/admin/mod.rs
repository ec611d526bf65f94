//! The administrative interface of a node: commands, their outcomes and their errors.
//!
//! A driver submits a [`AdminCommand`] at any member, and collects the outcome at the end of a later
//! event-loop turn. Without a quorum there may be no outcome, so the driver applies a timeout.

pub mod backup;

pub use crate::admin_error::AdminError;
pub use crate::membership::settings::{
    SETTINGS_BYTES_MAX, SETTINGS_TOTAL_BYTES_MAX, Settings, SettingsChange,
};
pub use crate::message::Message;
pub use crate::shard::state::locks::PermissionLookup;

use crate::base::ids::{ConnId, LogIndex, NodeId, ShardId};
use crate::base::time::Instant;
use crate::message::dead_letters::DeadLetter;
use crate::shard::stuck_messages::QueuedMessageId;
use bytestring::ByteString;

/// Correlates a [`AdminCommand`] with its outcome. Unique since the process started.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct RequestId(pub(crate) u64);

/// The log entries that a node must apply before a read of the shards that it leads.
#[derive(Debug, Default)]
pub struct ReadBarrier(pub(crate) Vec<(ShardId, LogIndex)>);

/// An administrator's request.
#[derive(Clone, Debug, PartialEq)]
pub enum AdminCommand {
    /// Changes the replicated settings. Results in [`AdminOutcome::Settings`].
    ChangeSettings(SettingsChange),
    /// Publishes a message without a session and without expiry. A retained message with an empty
    /// payload deletes the topic's retained message. Results in [`AdminOutcome::Published`].
    Publish(Message),
    /// Ends a session, closes its connection and drops its queue. Its will is published. Results in
    /// [`AdminOutcome::Deleted`].
    DeleteSession {
        /// The client identifier.
        client_id: ByteString,
    },
    /// Like [`AdminCommand::DeleteSession`], for all sessions that a user owns.
    DeleteSessionsOf {
        /// The user name.
        user: ByteString,
    },
    /// Like [`AdminCommand::DeleteSession`], but only if the session belongs to `user`.
    DeleteOwnedSession {
        /// The client identifier.
        client_id: ByteString,
        /// The user name.
        user: ByteString,
    },
    /// A step of a backup or a restore. Results in [`AdminOutcome::Backup`].
    Backup(backup::BackupRequest),
    /// Appends a dead letter to the queue of a bridge, and keeps the stored copy. Results in
    /// [`AdminOutcome::Published`], which is not `matched` if the bridge's queue is missing or full.
    ResendDeadLetter {
        /// The name of the bridge.
        bridge: String,
        /// The message.
        message: Box<DeadLetter>,
    },
    /// Deletes a dead letter. Results in [`AdminOutcome::Published`].
    DiscardDeadLetter {
        /// The name of the bridge.
        bridge: String,
        /// The message's ID.
        id: u64,
    },
    /// Stores a copy of a queued message as a dead letter of its session, without expiry. Results in
    /// [`AdminOutcome::Published`].
    StoreDeadLetter {
        /// The client identifier.
        client_id: ByteString,
        /// The message.
        message: Box<DeadLetter>,
    },
    /// Removes a message from a session's queue, as soon as the client is disconnected. Results in
    /// [`AdminOutcome::Skipped`].
    SkipMessage(QueuedMessageId),
}

/// The result of a [`AdminCommand`] that took effect.
#[derive(Clone, Debug, PartialEq)]
pub enum AdminOutcome {
    /// The change is committed. This node's copy of the settings may still be older.
    Settings {
        /// A revision that includes the change.
        revision: u64,
    },
    /// The message is committed.
    Published {
        /// Whether a durable session or a shared subscription matched, or a clean session with
        /// QoS 1 or 2 in a cluster.
        matched: bool,
    },
    /// The sessions have ended.
    Deleted {
        /// The number of sessions that existed.
        sessions: u64,
    },
    /// The step of a backup or a restore is complete.
    Backup(backup::BackupResponse),
    /// The message will not be sent again.
    Skipped,
}

/// Administration of a node and of its cluster.
pub trait AdminApi {
    /// This node's copy of the replicated settings.
    fn settings(&self) -> &Settings;
    /// Whether this node is linked with all members, and they all support a higher feature level
    /// than the cluster uses. The cluster is then about to raise its level.
    fn is_level_raise_pending(&self) -> bool;
    /// The nodes whose hello this node has stored. Its state depends on the messages of no other node.
    fn introduced_members(&self) -> Vec<NodeId>;
    /// Ends the deferral of the entries that this node has proposed as a leader, so that a read can include
    /// their effects. Returns `None` if no entry is deferred. Otherwise the driver must run an event-loop turn.
    fn start_read_barrier(&mut self) -> Option<ReadBarrier>;
    /// Whether this node has applied the entries of `barrier`, in the shards that it still leads.
    fn has_reached(&self, barrier: &ReadBarrier) -> bool;
    /// Starts a command. The driver must run an event-loop turn afterwards.
    fn submit(&mut self, now: Instant, command: AdminCommand) -> RequestId;
    /// Takes the outcomes of the commands that have finished since the last call.
    fn take_outcomes(&mut self) -> Vec<(RequestId, Result<AdminOutcome, AdminError>)>;
    /// Closes a client's connection with 0x98 (administrative action). Its session remains.
    fn disconnect(&mut self, now: Instant, conn: ConnId);
    /// Closes a client's connection with 0x9C (use another server), once its packets are answered.
    fn redirect(&mut self, now: Instant, conn: ConnId, server_reference: Option<ByteString>);
    /// Closes a banned client's connection: with 0x8A in CONNACK, or with 0x87 if it is connected.
    fn refuse_banned(&mut self, now: Instant, conn: ConnId);
    /// The remote address of a connection, as the driver reported it.
    fn peer_address(&self, conn: ConnId) -> Option<&str>;
    /// Sets whether clients without a user name may connect (on by default). If not, an existing
    /// anonymous session is claimed by the first user who resumes it.
    fn allow_anonymous(&mut self, allowed: bool);
    /// Makes a new connection anonymous: the user name and password of its CONNECT are discarded.
    fn ignore_credentials(&mut self, conn: ConnId);
    /// Sets whether all clients are refused with 0x88 (server unavailable) because a restore is expected.
    fn set_awaiting_restore(&mut self, is_awaiting: bool);
    /// Takes the sessions on which the clean start of another user was refused, as client identifier and owner.
    fn take_blocking_sessions(&mut self) -> Vec<(ByteString, ByteString)>;
    /// Updates the stored read rules of a limited number of disconnected sessions, and continues with the next ones
    /// in the next call. Call it periodically, and after a change of the access rules or the users. If it returns
    /// true, the driver must run an event-loop turn.
    fn review_absent_sessions(&mut self, now: Instant, current: PermissionLookup<'_>) -> bool;
}
