//! Replays a standalone node's log past lost entries.
//!
//! The later entries refer to queue positions, connection epochs and session IDs that the lost ones
//! may have shifted. This replay therefore errs towards delivering a message again.

use super::ShardState;
use crate::base::ids::SessionId;
use crate::shard::deadlines::TimeoutAction;
use crate::shard::entry::{Op, QueueLimits, ShardEntry};

/// No limits apply after a gap: subscribers' acknowledgements are then ignored, so the queues only grow.
const UNLIMITED: QueueLimits = QueueLimits {
    queue_messages_max: u32::MAX,
    queue_bytes_max: u64::MAX,
    subscriptions_max: u32::MAX,
    sessions_max: u32::MAX,
    retained_messages_max: u32::MAX,
    retained_bytes_max: u64::MAX,
};

/// The outcome of replaying an entry after a gap.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReplayOutcome {
    /// The entry was applied or safely ignored.
    Applied,
    /// The entry adds a subscription to a session that is unknown.
    OrphanedSubscription,
    /// The entry shows that the gap created this many more sessions than assumed. Nothing changed.
    MissingSessions(u64),
}

impl ShardState {
    /// The ID that the next new session will get.
    pub(crate) fn next_session(&self) -> SessionId {
        self.sessions.next_session_id()
    }

    /// Accounts for lost entries that created `sessions` sessions. Any client may have reconnected
    /// in them, so running expiry intervals stop.
    pub(crate) fn skip_gap(&mut self, sessions: u64) {
        self.sessions.skip_ids(sessions);
        let expiring = self.sessions().filter(|record| record.expires_at.is_some());
        for session in expiring.map(|record| record.session_id).collect::<Vec<_>>() {
            let expires_at = self.sessions.get_mut(session).and_then(|record| record.expires_at.take());
            self.context.deadlines.cancel(expires_at, || TimeoutAction::Session(session));
        }
    }

    /// Applies an entry that follows a gap.
    pub(crate) fn apply_after_gap(&mut self, entry: &ShardEntry) -> ReplayOutcome {
        let mut op = entry.op.clone();
        let is_subscribe = matches!(op, Op::Subscribe { .. });
        let session = match &mut op {
            Op::Publish(publish) => Some(&mut publish.session),
            Op::Detach(detach) => Some(&mut detach.session),
            Op::Subscribe { session, .. }
            | Op::Unsubscribe { session, .. }
            | Op::Progress { session, .. }
            | Op::Release { session, .. }
            | Op::SetReadRules { session, .. } => Some(session),
            _ => None,
        };
        if let Some(session) = session {
            if let Some(beyond) = session.session_id.0.checked_sub(self.next_session().0) {
                return ReplayOutcome::MissingSessions(beyond.saturating_add(1));
            }
            match self.session(session.session_id) {
                Some(record) => *session = record.fencing_token(),
                None if is_subscribe => return ReplayOutcome::OrphanedSubscription,
                None => {}
            }
        }
        let op = match op {
            // Bypass fencing and QoS 2 deduplication, which could discard the message if the gap held a
            // CONNECT or PUBREL.
            Op::Publish(publish) => Op::Report(publish.message),
            Op::Progress { .. } => Op::Tick,
            op => op,
        };
        self.context.limits = UNLIMITED;
        self.apply(&ShardEntry { at: entry.at, stamp: None, op }, &mut Vec::new());
        ReplayOutcome::Applied
    }
}
