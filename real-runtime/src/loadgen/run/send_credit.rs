//! Credit-based flow control for a publisher: how many messages it may have sent so far.

use std::cell::Cell;
use tokio::sync::Notify;

/// The send credit of one publisher. Granting credit wakes the publisher's task.
#[derive(Debug, Default)]
pub(crate) struct SendCredit {
    sent: Cell<u64>,
    allowed: Cell<u64>,
    /// The value of `allowed` at the previous stall check, in `grant_if_stalled`.
    seen: Cell<u64>,
    /// Settled deliveries that do not yet add up to the credit for one message.
    copies: Cell<u64>,
    greets: Cell<bool>,
    changed: Notify,
}

impl SendCredit {
    /// The number of messages sent.
    pub(crate) fn sent(&self) -> u64 {
        self.sent.get()
    }

    /// Whether the publisher has used all its credit.
    pub(crate) fn is_done(&self) -> bool {
        self.sent.get() >= self.allowed.get()
    }

    /// Consumes one credit and returns the next sequence number, or `None` if there is no credit.
    pub(crate) fn next(&self) -> Option<u64> {
        (self.sent.get() < self.allowed.get()).then(|| self.sent.replace(self.sent.get() + 1))
    }

    /// Grants credit for `more` messages.
    pub(crate) fn allow(&self, more: u64) {
        self.allow_until(self.allowed.get().saturating_add(more));
    }

    /// Raises the cumulative credit to `total` messages. Never lowers it.
    pub(crate) fn allow_until(&self, total: u64) {
        if total > self.allowed.get() {
            self.allowed.set(total);
            self.changed.notify_one();
        }
    }

    /// Records `copies` settled deliveries, and grants one credit for every `a_message` of them.
    pub(crate) fn settle(&self, copies: u64, a_message: u64) {
        let copies = self.copies.get() + copies;
        self.copies.set(copies % a_message);
        self.allow(copies / a_message);
    }

    /// Grants `window` more credits if all credit is used and none was granted since the previous
    /// call. Otherwise messages that the broker loses would stall the publisher forever.
    pub(crate) fn grant_if_stalled(&self, window: u64) {
        let allowed = self.allowed.get();
        if self.seen.replace(allowed) == allowed && self.sent.get() == allowed {
            self.allow(window);
        }
    }

    /// Requests a probe message (a greeting), which is not counted in the results.
    pub(crate) fn request_probe(&self) {
        self.greets.set(true);
        self.changed.notify_one();
    }

    /// Returns whether a probe message was requested, and clears the request.
    pub(crate) fn greets(&self) -> bool {
        self.greets.take()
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
        let pace = SendCredit::default();
        assert_eq!(pace.next(), None);
        pace.allow(2);
        assert_eq!([pace.next(), pace.next(), pace.next()], [Some(0), Some(1), None]);
        // The first check only records the baseline.
        pace.grant_if_stalled(2);
        assert_eq!(pace.next(), None);
        pace.grant_if_stalled(2);
        assert_eq!([pace.next(), pace.next(), pace.next()], [Some(2), Some(3), None]);
        pace.allow_until(3);
        assert_eq!((pace.next(), pace.sent()), (None, 4));
    }
}
