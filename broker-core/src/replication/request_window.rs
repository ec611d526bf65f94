//! The stream of sequenced requests from this gateway to the current leader of one shard.
//!
//! Requests are pipelined in order. After a leader change, all unanswered requests are resent in
//! order, and the shard deduplicates them by sequence number. Each request is therefore applied
//! once, and in order.

use super::receipt::CommitProof;
use crate::base::ids::NodeId;
use std::collections::VecDeque;

/// The sequence number of a request in its stream, starting at 1.
pub type RequestSequence = u64;

/// An outstanding request. `T` is context that the caller gets back with the response.
#[derive(Debug)]
struct OutstandingRequest<O, T> {
    sequence: RequestSequence,
    op: O,
    /// The caller's context for the request. `None` once the request is answered; it then stays in
    /// the queue until all earlier requests are answered too.
    on_commit: Option<T>,
}

/// A stream of requests of type `O`.
#[derive(Debug)]
pub struct RequestWindow<O, T> {
    leader: Option<NodeId>,
    term: u64,
    next: RequestSequence,
    /// All requests from the oldest unanswered one on, in order.
    unanswered: VecDeque<OutstandingRequest<O, T>>,
    /// Requests with a lower sequence number have been sent to the current leader.
    sent: RequestSequence,
    /// The first request that has not been sent to any leader.
    never_sent: RequestSequence,
}

/// A request to send.
#[derive(Debug, PartialEq, Eq)]
pub struct OutgoingRequest<'a, O> {
    /// The sequence number.
    pub sequence: RequestSequence,
    /// All requests below this sequence number have been answered, so the shard may discard their
    /// cached responses.
    pub answered: RequestSequence,
    /// The requested operation.
    pub op: &'a O,
}

impl<O, T> RequestWindow<O, T> {
    /// Creates an empty stream with no known leader.
    pub(crate) fn new() -> Self {
        RequestWindow { leader: None, term: 0, next: 1, unanswered: VecDeque::new(), sent: 1, never_sent: 1 }
    }

    /// Queues a request and returns its sequence number.
    pub(crate) fn request(&mut self, op: O, on_commit: T) -> RequestSequence {
        let sequence = self.next;
        self.next += 1;
        self.unanswered.push_back(OutstandingRequest { sequence, op, on_commit: Some(on_commit) });
        sequence
    }

    /// The shard's leader, if known.
    pub(crate) fn leader(&self) -> Option<NodeId> {
        self.leader
    }

    /// The shard's leader, if known, and the latest term known to have had a leader.
    pub(crate) fn leadership(&self) -> (Option<NodeId>, u64) {
        (self.leader, self.term)
    }

    /// Returns the `CommitProof` token that permits replying to a client, without waiting. Use it
    /// only for a reply that needs no request to the shard and need not follow any outstanding
    /// request.
    pub(crate) fn at_once(&self) -> CommitProof {
        CommitProof(())
    }

    /// Marks the requests from number `sequence` on for resending. Call this when `sequence` is the
    /// next request that the shard has yet to apply.
    pub(crate) fn resend_from(&mut self, sequence: RequestSequence) {
        self.sent = self.sent.min(sequence);
    }

    /// Records that `node` leads the shard in `term`. Returns true if this is new information, in
    /// which case all unanswered requests are marked for sending.
    pub(crate) fn on_leader(&mut self, node: NodeId, term: u64) -> bool {
        if term < self.term || (term == self.term && self.leader == Some(node)) {
            return false;
        }
        // The old leader's entries may never commit. Resending is safe, because the shard deduplicates.
        (self.leader, self.term, self.sent) = (Some(node), term, 0);
        true
    }

    /// Handles the loss of the link to `node`. If `node` is the leader, sending pauses until a
    /// leader is announced again.
    pub(crate) fn on_link_down(&mut self, node: NodeId) {
        // Requests in flight are lost. The next announcement must resend them, even in the same term.
        if self.leader == Some(node) {
            self.leader = None;
        }
    }

    /// Whether there may be requests that have not been sent to the leader. False while no leader
    /// is known.
    pub(crate) fn has_unsent(&self) -> bool {
        self.leader.is_some() && self.sent < self.next
    }

    /// Returns the requests not yet sent to the leader, in order, and marks them as sent. Empty
    /// while no leader is known.
    pub(crate) fn unsent(&mut self) -> impl Iterator<Item = OutgoingRequest<'_, O>> {
        let known = self.leader.is_some();
        let answered = self.answered();
        let from = if known { self.sent } else { RequestSequence::MAX };
        if known {
            self.sent = self.next;
            self.never_sent = self.next;
        }
        let sent = self.unanswered.partition_point(|one| one.sequence < from);
        let open = self.unanswered.range(sent..).filter(|one| one.on_commit.is_some());
        open.map(move |one| OutgoingRequest { sequence: one.sequence, answered, op: &one.op })
    }

    /// Completes a request and returns the context that was passed to [`RequestWindow::request`], with a
    /// proof of commit. `None` if the response is a duplicate or the request is unknown.
    pub(crate) fn on_answer(&mut self, sequence: RequestSequence) -> Option<(T, CommitProof)> {
        let first = self.unanswered.front()?.sequence;
        let index = usize::try_from(sequence.checked_sub(first)?).ok()?;
        let on_commit = self.unanswered.get_mut(index)?.on_commit.take()?;
        while self.unanswered.pop_front_if(|one| one.on_commit.is_none()).is_some() {}
        Some((on_commit, CommitProof(())))
    }

    /// The caller's context for each unanswered request, as passed to `request`.
    pub(crate) fn on_commits(&self) -> impl Iterator<Item = &T> {
        self.unanswered.iter().filter_map(|one| one.on_commit.as_ref())
    }

    /// The sequence numbers of the unanswered requests that were sent to the current leader.
    pub(crate) fn in_flight(&self) -> impl Iterator<Item = RequestSequence> {
        let sent = self.unanswered.iter().take_while(|one| one.sequence < self.sent);
        sent.filter(|one| one.on_commit.is_some()).map(|one| one.sequence)
    }

    /// The sequence number below which all requests have been answered.
    pub(crate) fn answered(&self) -> RequestSequence {
        self.unanswered.front().map_or(self.next, |one| one.sequence)
    }

    /// Closes the stream and returns the caller's context for each unanswered request, in order.
    pub(crate) fn abandon(self) -> impl Iterator<Item = T> {
        self.unanswered.into_iter().filter_map(|one| one.on_commit)
    }

    /// The newest request, if no leader can have seen it, so that it may still be changed.
    pub(crate) fn last_never_sent(&mut self) -> Option<(&mut O, &mut T)> {
        // A request that was sent may be applied already, and the shard would ignore a changed resend.
        let last = self.unanswered.back_mut().filter(|last| last.sequence >= self.never_sent)?;
        Some((&mut last.op, last.on_commit.as_mut()?))
    }
}

impl<O, T> Default for RequestWindow<O, T> {
    fn default() -> Self {
        RequestWindow::new()
    }
}

#[cfg(test)]
mod tests {
    use super::{NodeId, RequestWindow};

    fn unsent<T>(stream: &mut RequestWindow<char, T>) -> String {
        stream.unsent().map(|request| *request.op).collect()
    }

    #[test]
    fn unanswered_requests_are_resent_in_order_to_new_leader() {
        let mut stream = RequestWindow::new();
        for op in "abcd".chars() {
            stream.request(op, ());
        }
        assert_eq!(unsent(&mut stream), "", "no leader is known");
        assert!(stream.on_leader(NodeId(1), 5));
        assert_eq!(unsent(&mut stream), "abcd");
        assert_eq!(unsent(&mut stream), "");
        assert!(stream.on_answer(2).is_some());
        assert!(stream.on_answer(2).is_none(), "a duplicate response is ignored");
        assert!(!stream.on_leader(NodeId(2), 4), "a leader of an earlier term is ignored");
        assert!(stream.on_leader(NodeId(2), 6));
        assert_eq!(unsent(&mut stream), "acd", "answered requests are not resent");
        stream.request('e', ());
        assert_eq!(unsent(&mut stream), "e");
    }

    #[test]
    fn requests_are_resent_after_reconnecting_to_leader() {
        let mut stream = RequestWindow::new();
        stream.request('a', ());
        assert!(stream.on_leader(NodeId(1), 1));
        assert_eq!(unsent(&mut stream), "a");
        stream.on_link_down(NodeId(2));
        assert!(!stream.on_leader(NodeId(1), 1), "another link was lost");
        stream.on_link_down(NodeId(1));
        stream.request('b', ());
        assert_eq!(unsent(&mut stream), "");
        assert!(stream.on_leader(NodeId(1), 1));
        assert_eq!(unsent(&mut stream), "ab");
    }

    #[test]
    fn out_of_order_responses_advance_watermark_only_when_contiguous() {
        let mut stream: RequestWindow<char, ()> = RequestWindow::new();
        for op in "abc".chars() {
            stream.request(op, ());
        }
        assert!(stream.on_answer(3).is_some());
        assert_eq!(stream.answered(), 1);
        assert!(stream.on_answer(1).is_some());
        assert_eq!(stream.answered(), 2);
        assert!(stream.on_answer(2).is_some());
        assert_eq!(stream.answered(), 4);
        assert!(stream.on_answer(9).is_none(), "the request is unknown");
    }

    #[test]
    fn stream_reports_leader_and_unsent_requests() {
        let mut stream = RequestWindow::new();
        stream.request('a', 1);
        stream.request('b', 2);
        assert_eq!((stream.leadership(), stream.has_unsent()), ((None, 0), false), "no leader is known");
        assert!(stream.on_leader(NodeId(7), 5));
        assert_eq!((stream.leader(), stream.leadership()), (Some(NodeId(7)), (Some(NodeId(7)), 5)));
        assert!(stream.has_unsent());
        assert_eq!((unsent(&mut stream), stream.has_unsent()), ("ab".to_owned(), false));
        stream.resend_from(2);
        assert_eq!((stream.has_unsent(), unsent(&mut stream)), (true, "b".to_owned()));
        assert!(stream.on_answer(1).is_some());
        assert_eq!(stream.on_commits().collect::<Vec<_>>(), [&2]);
        assert_eq!(stream.abandon().collect::<Vec<_>>(), [2]);
    }
}
