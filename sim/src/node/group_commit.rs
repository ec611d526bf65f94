//! Group commit. It tracks which writes wait for a sync, and which sync is running.

use broker_core::ids::WriteId;
use broker_core::time::{Duration, Instant};

/// Appended writes and their sync, as a disk thread would see them.
#[derive(Debug, Default)]
pub(super) struct GroupCommit {
    /// The last write that was appended, and that no sync covers yet.
    waiting: Option<WriteId>,
    /// Whether somebody waits for one of the waiting writes.
    urgent: bool,
    /// When the waiting writes are synced, even if nobody waits for them.
    due: Option<Instant>,
    /// The last write that the running sync covers.
    under_way: Option<WriteId>,
}

/// What to do next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Next {
    /// Start a sync now.
    Sync,
    /// Look again at this time.
    Later(Instant),
}

impl GroupCommit {
    /// A write was appended.
    pub(super) fn appended(&mut self, now: Instant, write: WriteId, urgent: bool, patience: Duration) {
        self.waiting = Some(write);
        self.urgent |= urgent;
        if !urgent && self.due.is_none() {
            self.due = Some(now + patience);
        }
    }

    /// A write comes while a sync runs. It is appended after that, and keeps its urgency.
    pub(super) fn held_back(&mut self, urgent: bool) {
        self.urgent |= urgent;
    }

    /// Whether a sync runs.
    pub(super) fn is_syncing(&self) -> bool {
        self.under_way.is_some()
    }

    /// Whether a sync must start. If so, it counts as running from now on.
    pub(super) fn next(&mut self, now: Instant) -> Option<Next> {
        if self.is_syncing() {
            return None;
        }
        let write = self.waiting?;
        match self.due {
            Some(due) if !self.urgent && due > now => Some(Next::Later(due)),
            _ => {
                *self = GroupCommit { under_way: Some(write), ..GroupCommit::default() };
                Some(Next::Sync)
            }
        }
    }

    /// The running sync ended. Returns the last write that it covers.
    ///
    /// # Panics
    /// If no sync was running.
    pub(super) fn done(&mut self) -> WriteId {
        self.under_way.take().expect("a sync that ends was under way")
    }

    /// Whether every appended write is on disk.
    pub(super) fn is_idle(&self) -> bool {
        self.waiting.is_none() && self.under_way.is_none()
    }
}

#[cfg(test)]
mod tests {
    use super::{Duration, GroupCommit, Instant, Next, WriteId};

    const PATIENCE: Duration = Duration::from_millis(50);

    #[test]
    fn writes_that_arrive_during_a_sync_share_the_next_one() {
        let mut commit = GroupCommit::default();
        let now = Instant::ZERO;
        commit.appended(now, WriteId(1), true, PATIENCE);
        assert_eq!(commit.next(now), Some(Next::Sync));
        commit.appended(now, WriteId(2), false, PATIENCE);
        commit.held_back(true);
        assert_eq!(commit.next(now), None);
        assert_eq!(commit.done(), WriteId(1));
        commit.appended(now, WriteId(3), false, PATIENCE);
        assert_eq!(commit.next(now), Some(Next::Sync));
        assert_eq!(commit.done(), WriteId(3));
        assert!(commit.is_idle());
    }

    #[test]
    fn a_lazy_write_waits_for_company_but_not_for_ever() {
        let mut commit = GroupCommit::default();
        commit.appended(Instant::ZERO, WriteId(1), false, PATIENCE);
        let due = Instant::from_millis(50);
        assert_eq!(commit.next(Instant::ZERO), Some(Next::Later(due)));
        assert_eq!(commit.next(due), Some(Next::Sync));
        assert_eq!(commit.done(), WriteId(1));
        commit.appended(due, WriteId(2), false, PATIENCE);
        commit.appended(due, WriteId(3), true, PATIENCE);
        assert_eq!(commit.next(due), Some(Next::Sync));
        assert_eq!(commit.done(), WriteId(3));
    }
}
