//! The publishing gateway's bookkeeping for unlogged publishes, which bypass the Raft log.

use super::ack_order::PublishSequence;
use crate::base::ids::{ConnId, NodeId};
use crate::base::time::Instant;
use crate::shard::Publish;
use std::collections::{BTreeSet, VecDeque};

/// Selects the logged or the unlogged path for one connection's publishes to one shard. To preserve
/// order, no publish is sent on one path while another is unanswered on the other path.
#[derive(Debug, Default)]
pub(super) struct PublishPath {
    /// The number of unanswered logged publishes.
    pub(super) entries: u32,
    /// The number of unanswered unlogged publishes.
    pub(super) passing: u32,
    /// The leader's term when a logged publish was last answered. The first publish to each new
    /// leader must be logged.
    known_in: u64,
    /// The earliest time at which the unlogged path may be used again.
    from: Option<Instant>,
}

impl PublishPath {
    /// Whether the next publish may take the unlogged path, provided that the message qualifies.
    pub(super) fn may_pass(&self, leadership: (Option<NodeId>, u64), now: Instant) -> bool {
        leadership.0.is_some() && leadership.1 == self.known_in && self.from.is_none_or(|from| from <= now)
    }

    /// Records that an unlogged publish falls back to the log, and disables the unlogged path until
    /// `from`.
    pub(super) fn on_fallback_to_log(&mut self, from: Option<Instant>) {
        self.passing -= 1;
        self.known_in = 0;
        self.from = from.or(self.from);
    }

    /// Clears the backoff on a leader change. The previous leader may have refused an unlogged
    /// publish only because it was transferring leadership.
    pub(super) fn on_leader(&mut self) {
        self.from = None;
    }

    /// Records that a logged publish was answered in `term`.
    pub(super) fn on_entry(&mut self, term: u64) {
        self.entries = self.entries.checked_sub(1).expect("what is answered was counted");
        self.known_in = term;
    }
}

/// An unlogged publish that was sent to the leader, or is about to be.
#[derive(Debug)]
pub(super) struct Handed {
    pub(super) conn: ConnId,
    pub(super) turn: Option<PublishSequence>,
    pub(super) publish: Publish,
    pub(super) since: Instant,
}

/// The unlogged publishes from this gateway to one shard, numbered from 0.
#[derive(Debug, Default)]
pub(super) struct UnloggedPublishes {
    /// The publishes in order, starting at the oldest unanswered one. Answered slots are `None`.
    open: VecDeque<Option<Handed>>,
    /// The number of the first publish in `open`.
    first: u64,
    /// How many publishes at the end of `open` have not been sent yet.
    unsent: usize,
    /// The numbers of publishes that were sent unlogged and are being retried through the log. Some
    /// subscribers may already have received them.
    repeated: BTreeSet<u64>,
}

impl UnloggedPublishes {
    pub(super) fn push(&mut self, handed: Handed) {
        self.open.push_back(Some(handed));
        self.unsent += 1;
    }

    pub(super) fn take(&mut self, number: u64) -> Option<Handed> {
        let index = usize::try_from(number.checked_sub(self.first)?).ok()?;
        let handed = self.open.get_mut(index)?.take();
        while self.open.pop_front_if(|handed| handed.is_none()).is_some() {
            self.first += 1;
        }
        handed
    }

    /// Removes and returns all unanswered publishes, each with its number if it was already sent.
    pub(super) fn take_all(&mut self) -> Vec<(Option<u64>, Handed)> {
        let sent = self.open.len() - std::mem::take(&mut self.unsent);
        let first = self.first;
        self.first += self.open.len() as u64;
        let numbers = (first..).zip(0..).map(|(number, index)| (index < sent).then_some(number));
        numbers.zip(self.open.drain(..)).filter_map(|(number, handed)| Some((number, handed?))).collect()
    }

    /// The time at which the oldest unanswered publish was queued.
    pub(super) fn oldest_pending_since(&self) -> Option<Instant> {
        self.open.front()?.as_ref().map(|handed| handed.since)
    }

    /// Records that an already sent publish is being retried through the log.
    pub(super) fn repeat(&mut self, number: u64) {
        self.repeated.insert(number);
    }

    /// Records that the logged retry of a publish was answered or abandoned.
    pub(super) fn settled(&mut self, number: u64) {
        self.repeated.remove(&number);
    }

    /// The number below which all publishes are answered, on either path.
    pub(super) fn answered(&self) -> u64 {
        self.repeated.first().map_or(self.first, |repeated| self.first.min(*repeated))
    }

    /// Whether any publish has not been sent to the leader yet.
    pub(super) fn has_unsent(&self) -> bool {
        self.unsent > 0
    }

    /// Marks the unsent publishes as sent. Returns the number of the first one, and the publishes.
    pub(super) fn take_unsent(&mut self) -> (u64, impl Iterator<Item = &Publish>) {
        let sent = self.open.len() - std::mem::take(&mut self.unsent);
        let unsent = self.open.range(sent..).flatten();
        (self.first + sent as u64, unsent.map(|handed| &handed.publish))
    }
}

#[cfg(test)]
mod tests {
    use super::{Instant, NodeId, PublishPath};

    #[test]
    fn leader_change_clears_unlogged_backoff() {
        let (now, later) = (Instant::from_millis(1), Instant::from_millis(2));
        let mut way = PublishPath { entries: 2, passing: 1, ..PublishPath::default() };
        way.on_fallback_to_log(Some(later));
        way.on_entry(1);
        assert!(!way.may_pass((Some(NodeId(1)), 1), now));
        way.on_leader();
        assert!(!way.may_pass((Some(NodeId(2)), 2), now), "the new leader wants an entry first");
        way.on_entry(2);
        assert!(way.may_pass((Some(NodeId(2)), 2), now));
    }
}
