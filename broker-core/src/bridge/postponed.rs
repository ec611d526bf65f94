//! The outgoing messages that can be neither forwarded nor dead-lettered, because the dead-letter store is
//! full.
//!
//! They stay unacknowledged in the bridge's queue, and are offered to the remote broker again until it
//! accepts them or the store has space. The gateway's send window bounds their number.

use crate::base::time::{Duration, Instant};
use crate::codec::packet::Publish;

const RETRY_INTERVAL: Duration = Duration::from_secs(2);

/// The postponed messages of one connection.
#[derive(Debug, Default)]
pub(super) struct PostponedMessages {
    /// The messages that were refused, followed by those that wait behind them.
    messages: Vec<Publish>,
    refused: usize,
    /// The time of the next retry, and why the last message was not forwarded. Both outlast a retry, so that
    /// the bridge does not appear healthy while it awaits the next refusal.
    retry: Option<(Instant, String)>,
}

impl PostponedMessages {
    pub(super) fn push(&mut self, publish: Publish, reason: String, now: Instant) {
        self.messages.insert(self.refused, publish);
        self.refused += 1;
        // Wait for the refusals of the other messages in flight, so that the retry keeps their order.
        self.retry = Some((now + RETRY_INTERVAL, reason));
    }

    /// Takes `publish` if it would overtake a postponed message on its topic, and returns it otherwise.
    pub(super) fn keep_order(&mut self, publish: Publish) -> Option<Publish> {
        if self.messages.iter().all(|earlier| earlier.topic != publish.topic) {
            return Some(publish);
        }
        self.messages.push(publish);
        None
    }

    /// Removes the messages, oldest first, if their retry is due.
    pub(super) fn take_due(&mut self, now: Instant) -> Vec<Publish> {
        let Some((_, reason)) = self.retry.take_if(|(at, _)| *at <= now) else { return Vec::new() };
        self.retry = (!self.messages.is_empty()).then_some((now + RETRY_INTERVAL, reason));
        self.refused = 0;
        std::mem::take(&mut self.messages)
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        self.retry.as_ref().map(|(at, _)| *at)
    }

    /// Why messages are postponed, if any are.
    pub(super) fn reason(&self) -> Option<&str> {
        self.retry.as_ref().map(|(_, reason)| reason.as_str())
    }

    /// The total size of the payloads.
    pub(super) fn bytes(&self) -> usize {
        self.messages.iter().map(|publish| publish.payload.len()).sum()
    }
}
