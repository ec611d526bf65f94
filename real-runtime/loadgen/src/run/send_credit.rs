//! Credit-based flow control for a benchmark publisher. Each credit allows it to send one message.

use std::cell::Cell;
use tokio::sync::Notify;

/// The send credit of one publisher. Granting credit wakes the publisher's task.
#[derive(Debug, Default)]
pub(crate) struct SendCredit {
    sent: Cell<u64>,
    allowed: Cell<u64>,
    /// The value of `allowed` at the previous stall check, in `grant_if_stalled`.
    allowed_at_last_check: Cell<u64>,
    /// Deliveries (arrived or presumed lost) that have not earned credit yet. One credit takes as
    /// many deliveries as a message has recipients.
    copies: Cell<u64>,
    probe_requested: Cell<bool>,
    changed: Notify,
}

impl SendCredit {
    /// The number of messages sent.
    pub(crate) fn sent(&self) -> u64 {
        self.sent.get()
    }

    /// Whether the publisher has used all its credit.
    pub(crate) fn is_exhausted(&self) -> bool {
        self.sent.get() >= self.allowed.get()
    }

    /// Consumes one credit and returns the next sequence number, or `None` if there is no credit.
    pub(crate) fn next(&self) -> Option<u64> {
        (self.sent.get() < self.allowed.get()).then(|| self.sent.replace(self.sent.get() + 1))
    }

    /// Grants credit for `more` messages.
    pub(crate) fn grant(&self, more: u64) {
        self.grant_until(self.allowed.get().saturating_add(more));
    }

    /// Raises the cumulative credit to `total` messages. Never lowers it.
    pub(crate) fn grant_until(&self, total: u64) {
        if total > self.allowed.get() {
            self.allowed.set(total);
            self.changed.notify_one();
        }
    }

    /// Records `copies` deliveries that arrived or are presumed lost, and grants credit for one
    /// message for every `copies_per_message` of them.
    pub(crate) fn settle(&self, copies: u64, copies_per_message: u64) {
        let copies = self.copies.get() + copies;
        self.copies.set(copies % copies_per_message);
        self.grant(copies / copies_per_message);
    }

    /// Grants `window` more credits if all credit is used and none was granted since the previous
    /// call. Otherwise messages that the broker loses would stall the publisher forever.
    pub(crate) fn grant_if_stalled(&self, window: u64) {
        let allowed = self.allowed.get();
        if self.allowed_at_last_check.replace(allowed) == allowed && self.sent.get() == allowed {
            self.grant(window);
        }
    }

    /// Asks the publisher to send a probe message, which checks that its subscribers are reachable
    /// and is not counted in the results.
    pub(crate) fn request_probe(&self) {
        self.probe_requested.set(true);
        self.changed.notify_one();
    }

    /// Returns whether a probe message was requested, and clears the request.
    pub(crate) fn take_probe_request(&self) -> bool {
        self.probe_requested.take()
    }

    /// Wakes the publisher without granting credit, for example when the stage changes.
    pub(crate) fn wake(&self) {
        self.changed.notify_one();
    }

    /// Waits for new credit, a probe request or a call of `wake`.
    pub(crate) async fn changed(&self) {
        self.changed.notified().await;
    }
}

#[cfg(test)]
mod tests {
    use super::SendCredit;

    #[test]
    fn publisher_respects_credit_and_recovers_from_lost_messages() {
        let credit = SendCredit::default();
        assert_eq!(credit.next(), None);
        credit.grant(2);
        assert_eq!([credit.next(), credit.next(), credit.next()], [Some(0), Some(1), None]);
        // The first stall check only records the current credit, and grants none.
        credit.grant_if_stalled(2);
        assert_eq!(credit.next(), None);
        credit.grant_if_stalled(2);
        assert_eq!([credit.next(), credit.next(), credit.next()], [Some(2), Some(3), None]);
        credit.grant_until(3);
        assert_eq!((credit.next(), credit.sent()), (None, 4));
    }
}
