//! Group commit. It tracks which writes wait for a sync, and which sync is running.

use broker_core::ids::WriteId;
use broker_core::time::{Duration, Instant};

/// Tracks the WAL writes that await a sync and the sync in progress, like the real runtime's disk thread.
#[derive(Debug, Default)]
pub(super) struct GroupCommit {
    /// The last write that was appended, and that no sync covers yet.
    unsynced: Option<WriteId>,
    /// Whether one of the unsynced writes is urgent.
    urgent: bool,
    /// The deadline for syncing the unsynced writes if none is urgent.
    due: Option<Instant>,
    /// The last write that the running sync covers.
    in_progress: Option<WriteId>,
}

/// The next action of the group commit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum GroupCommitStep {
    /// Start a sync now.
    Sync,
    /// Poll again at this time.
    Later(Instant),
}

impl GroupCommit {
    /// Records an appended write. A non-urgent write may wait `lazy_delay` for its sync.
    pub(super) fn appended(&mut self, now: Instant, write: WriteId, urgent: bool, lazy_delay: Duration) {
        self.unsynced = Some(write);
        self.urgent |= urgent;
        if !urgent && self.due.is_none() {
            self.due = Some(now + lazy_delay);
        }
    }

    /// Records the urgency of a write that arrives during a sync, and is appended after that sync.
    pub(super) fn held_back(&mut self, urgent: bool) {
        self.urgent |= urgent;
    }

    /// Whether a sync is in progress.
    pub(super) fn is_syncing(&self) -> bool {
        self.in_progress.is_some()
    }

    /// Decides whether a sync must start. If so, the sync counts as in progress from now on.
    pub(super) fn next(&mut self, now: Instant) -> Option<GroupCommitStep> {
        if self.is_syncing() {
            return None;
        }
        let write = self.unsynced?;
        match self.due {
            Some(due) if !self.urgent && due > now => Some(GroupCommitStep::Later(due)),
            _ => {
                *self = GroupCommit { in_progress: Some(write), ..GroupCommit::default() };
                Some(GroupCommitStep::Sync)
            }
        }
    }

    /// Completes the sync in progress. Returns the last write that it covers.
    ///
    /// # Panics
    /// If no sync was running.
    pub(super) fn done(&mut self) -> WriteId {
        self.in_progress.take().expect("a sync must be in progress")
    }

    /// Whether every appended write is on disk.
    pub(super) fn is_idle(&self) -> bool {
        self.unsynced.is_none() && self.in_progress.is_none()
    }
}

#[cfg(test)]
mod tests {
    use super::{Duration, GroupCommit, GroupCommitStep, Instant, WriteId};

    const LAZY_DELAY: Duration = Duration::from_millis(50);

    #[test]
    fn writes_that_arrive_during_a_sync_share_the_next_one() {
        let mut commit = GroupCommit::default();
        let now = Instant::ZERO;
        commit.appended(now, WriteId(1), true, LAZY_DELAY);
        assert_eq!(commit.next(now), Some(GroupCommitStep::Sync));
        commit.appended(now, WriteId(2), false, LAZY_DELAY);
        commit.held_back(true);
        assert_eq!(commit.next(now), None);
        assert_eq!(commit.done(), WriteId(1));
        commit.appended(now, WriteId(3), false, LAZY_DELAY);
        assert_eq!(commit.next(now), Some(GroupCommitStep::Sync));
        assert_eq!(commit.done(), WriteId(3));
        assert!(commit.is_idle());
    }

    #[test]
    fn a_lazy_write_is_synced_at_its_deadline_or_with_an_urgent_write() {
        let mut commit = GroupCommit::default();
        commit.appended(Instant::ZERO, WriteId(1), false, LAZY_DELAY);
        let due = Instant::from_millis(50);
        assert_eq!(commit.next(Instant::ZERO), Some(GroupCommitStep::Later(due)));
        assert_eq!(commit.next(due), Some(GroupCommitStep::Sync));
        assert_eq!(commit.done(), WriteId(1));
        commit.appended(due, WriteId(2), false, LAZY_DELAY);
        commit.appended(due, WriteId(3), true, LAZY_DELAY);
        assert_eq!(commit.next(due), Some(GroupCommitStep::Sync));
        assert_eq!(commit.done(), WriteId(3));
    }
}
