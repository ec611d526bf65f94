//! The publishing gateway's bookkeeping for unlogged publishes, which bypass the Raft log.

use crate::base::ids::{ConnId, NodeId};
use crate::base::time::Instant;
use crate::shard::PublishOp;
use std::collections::{BTreeSet, VecDeque};

/// Selects the logged or the unlogged path for one connection's publishes to one shard. To preserve
/// order, no publish is sent on one path while another is unanswered on the other path.
#[derive(Debug, Default)]
pub(crate) struct PublishPath {
    /// The number of unanswered logged publishes.
    pub(crate) logged: u32,
    /// The number of unanswered unlogged publishes.
    pub(crate) unlogged: u32,
    /// The leader's term when a logged publish was last answered. The first publish to each new
    /// leader must be logged.
    admitted_term: u64,
    /// The earliest time at which the unlogged path may be used again.
    from: Option<Instant>,
}

impl PublishPath {
    /// Whether the next publish may take the unlogged path, provided that the message qualifies.
    pub(crate) fn may_skip_log(&self, leadership: (Option<NodeId>, u64), now: Instant) -> bool {
        leadership.0.is_some()
            && leadership.1 == self.admitted_term
            && self.from.is_none_or(|from| from <= now)
    }

    /// Records that an unlogged publish falls back to the log, and disables the unlogged path until
    /// `from`.
    pub(crate) fn on_fallback_to_log(&mut self, from: Option<Instant>) {
        self.unlogged -= 1;
        self.admitted_term = 0;
        self.from = from.or(self.from);
    }

    /// Clears the backoff on a leader change. The previous leader may have refused an unlogged
    /// publish only because it was transferring leadership.
    pub(crate) fn on_leader(&mut self) {
        self.from = None;
    }

    /// Records that a logged publish was answered in `term`.
    pub(crate) fn on_logged_answer(&mut self, term: u64) {
        self.logged =
            self.logged.checked_sub(1).expect("every answered request was counted when it was sent");
        self.admitted_term = term;
    }
}

/// An unlogged publish that was sent to the leader, or is about to be.
#[derive(Debug)]
pub(crate) struct SentUnloggedPublish<Ack> {
    pub(crate) conn: ConnId,
    /// The publish's position in its connection's queue of pending acknowledgements.
    pub(crate) ack_slot: Ack,
    pub(crate) publish: PublishOp,
    pub(crate) since: Instant,
}

/// The unlogged publishes from this gateway to one shard, numbered from 0.
#[derive(Debug, Default)]
pub(crate) struct UnloggedPublishes<Ack> {
    /// The publishes in order, starting at the oldest unanswered one. Answered slots are `None`.
    open: VecDeque<Option<SentUnloggedPublish<Ack>>>,
    /// The number of the first publish in `open`.
    first: u64,
    /// How many publishes at the end of `open` have not been sent yet.
    unsent: usize,
    /// The numbers of publishes that were sent unlogged and are being retried through the log. Some
    /// subscribers may already have received them.
    repeated: BTreeSet<u64>,
}

impl<Ack> UnloggedPublishes<Ack> {
    pub(crate) fn push(&mut self, pending: SentUnloggedPublish<Ack>) {
        self.open.push_back(Some(pending));
        self.unsent += 1;
    }

    pub(crate) fn take(&mut self, number: u64) -> Option<SentUnloggedPublish<Ack>> {
        let index = usize::try_from(number.checked_sub(self.first)?).ok()?;
        let pending = self.open.get_mut(index)?.take();
        while self.open.pop_front_if(|pending| pending.is_none()).is_some() {
            self.first += 1;
        }
        pending
    }

    /// Removes and returns all unanswered publishes, each with its number if it was already sent.
    pub(crate) fn take_all(&mut self) -> Vec<(Option<u64>, SentUnloggedPublish<Ack>)> {
        let sent = self.open.len() - std::mem::take(&mut self.unsent);
        let first = self.first;
        self.first += self.open.len() as u64;
        let numbers = (first..).zip(0..).map(|(number, index)| (index < sent).then_some(number));
        numbers.zip(self.open.drain(..)).filter_map(|(number, pending)| Some((number, pending?))).collect()
    }

    /// The time at which the oldest unanswered publish was queued.
    pub(crate) fn oldest_pending_since(&self) -> Option<Instant> {
        self.open.front()?.as_ref().map(|pending| pending.since)
    }

    /// Records that an already sent publish is being retried through the log.
    pub(crate) fn repeat(&mut self, number: u64) {
        self.repeated.insert(number);
    }

    /// Records that the logged retry of a publish was answered or abandoned.
    pub(crate) fn settled(&mut self, number: u64) {
        self.repeated.remove(&number);
    }

    /// The lowest publish number that is still outstanding. Every publish with a lower number is
    /// finished, including any retry through the Raft log.
    pub(crate) fn answered(&self) -> u64 {
        self.repeated.first().map_or(self.first, |repeated| self.first.min(*repeated))
    }

    /// The number of unanswered publishes of one connection.
    pub(crate) fn count_of(&self, conn: ConnId) -> usize {
        self.open.iter().flatten().filter(|pending| pending.conn == conn).count()
    }

    /// Checks the bookkeeping against the numbers of the publishes whose logged `retries` are outstanding.
    pub(crate) fn audit(&self, retries: &BTreeSet<u64>) -> Result<(), String> {
        let (answered, counted) = (self.answered(), &self.repeated);
        if retries == counted && retries.first().is_none_or(|oldest| answered <= *oldest) {
            return Ok(());
        }
        Err(format!(
            "has lost track of the retries of its unlogged publishes; {retries:?} are outstanding, but it counts \
             {counted:?} and reports all below {answered} as finished"
        ))
    }

    /// Whether any publish has not been sent to the leader yet.
    pub(crate) fn has_unsent(&self) -> bool {
        self.unsent > 0
    }

    /// Marks the unsent publishes as sent. Returns the number of the first one, and the publishes.
    pub(crate) fn take_unsent(&mut self) -> (u64, impl Iterator<Item = &PublishOp>) {
        let sent = self.open.len() - std::mem::take(&mut self.unsent);
        let unsent = self.open.range(sent..).flatten();
        (self.first + sent as u64, unsent.map(|pending| &pending.publish))
    }
}

#[cfg(test)]
mod tests {
    use super::{Instant, NodeId, PublishPath, UnloggedPublishes};

    #[test]
    fn audit_finds_untracked_and_leaked_retries() {
        let mut publishes = UnloggedPublishes::<()>::default();
        assert!(publishes.audit(&[3].into()).is_err());
        publishes.repeat(3);
        assert_eq!(publishes.audit(&[3].into()), Ok(()));
        assert!(publishes.audit(&[].into()).is_err());
    }

    #[test]
    fn leader_change_clears_unlogged_backoff() {
        let (now, later) = (Instant::from_millis(1), Instant::from_millis(2));
        let mut path = PublishPath { logged: 2, unlogged: 1, ..PublishPath::default() };
        path.on_fallback_to_log(Some(later));
        path.on_logged_answer(1);
        assert!(!path.may_skip_log((Some(NodeId(1)), 1), now));
        path.on_leader();
        assert!(!path.may_skip_log((Some(NodeId(2)), 2), now), "the first publish to a new leader is logged");
        path.on_logged_answer(2);
        assert!(path.may_skip_log((Some(NodeId(2)), 2), now));
    }
}
