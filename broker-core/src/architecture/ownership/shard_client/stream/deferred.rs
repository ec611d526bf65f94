//! Clean-session subscriptions whose retained messages did not fit into a shard's clean-session queue.
//!
//! The gateway repeats them in batches, each after it has consumed the previous batch. A subscription takes
//! effect, and is acknowledged, only with the request that succeeds.

use crate::base::ids::QueuePos;
use crate::shard::clean_queue::{RETAINED_WINDOW, SMALL_SUBSCRIPTION};
use crate::topic::TopicFilter;
use std::collections::BTreeMap;

#[derive(Debug)]
pub(crate) struct DeferredSubscription {
    /// The SUBACK that waits for the subscription.
    pub(crate) multi_ack: u64,
    pub(crate) filter: TopicFilter,
    pub(crate) tag: u64,
    /// The number of retained messages at the last attempt.
    pub(crate) retained: u64,
}

/// The deferred subscriptions of one request stream.
#[derive(Debug, Default)]
pub(crate) struct DeferredSubscriptions {
    /// The subscriptions to retry, keyed by whether they have many retained messages and by their unique
    /// number. So small subscriptions come first, and each kind stays in order.
    waiting: BTreeMap<(bool, u64), DeferredSubscription>,
    /// The unique number of the last subscription in the unanswered batch. A shard answers in order.
    in_flight: Option<u64>,
    /// The position in the clean sessions' queue that the gateway must reach before it retries the next
    /// batch.
    resume_at: QueuePos,
}

impl DeferredSubscriptions {
    /// Records the shard's answer to subscription `tag`. `tail` was then the end of the clean sessions'
    /// queue.
    pub(crate) fn on_answer(&mut self, tag: u64, tail: QueuePos) {
        if self.in_flight.take_if(|last| *last == tag).is_some() || self.waiting.is_empty() {
            self.resume_at = tail;
        }
    }

    pub(crate) fn push(&mut self, subscription: DeferredSubscription) {
        self.waiting.insert((subscription.retained > SMALL_SUBSCRIPTION, subscription.tag), subscription);
    }

    /// Takes the subscriptions to repeat, now that the gateway has consumed the positions below `next`.
    pub(crate) fn take_batch(&mut self, next: QueuePos) -> Vec<DeferredSubscription> {
        let (mut batch, mut retained) = (Vec::new(), 0);
        if self.in_flight.is_some() || next < self.resume_at {
            return batch;
        }
        while retained < threshold!(CleanRetainedMessages, RETAINED_WINDOW)
            && let Some((_, subscription)) = self.waiting.pop_first()
        {
            retained = retained.saturating_add(subscription.retained);
            self.in_flight = Some(subscription.tag);
            batch.push(subscription);
        }
        batch
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &DeferredSubscription> {
        self.waiting.values()
    }
}
