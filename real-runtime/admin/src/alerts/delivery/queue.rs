//! Schedules the deliveries of alert notifications to one destination.
//!
//! Each delivery has its own backoff, so a failure delays no other alert or recipient. A
//! recipient's deliveries of the same alert keep their order: the notification that resolves an
//! alert never overtakes the notification that raised it.

use broker_core::internal::activity::SILENCE_ALERTS_MAX;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::Instant;

/// The delays between attempts to deliver a notification, in seconds. If the last
/// attempt fails too, the notification is dropped.
const RETRY_DELAYS_S: [u64; 7] = [1, 5, 15, 60, 300, 900, 1_800];
/// Upper bound on the `Retry-After` delay that a server can request.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(1_800);
/// Maximum number of notifications queued for a recipient. Silence alerts and their resolutions leave space
/// for other alerts.
const QUEUED_MAX: usize = 100 + 2 * SILENCE_ALERTS_MAX;

/// An alert and a recipient. Notifications with the same key must be delivered in order.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct NotificationKey {
    /// The alert's name and the affected node.
    pub(super) alert: String,
    /// The e-mail address. `None` for a webhook.
    pub(super) recipient: Option<String>,
}

/// A notification that is queued.
#[derive(Clone, Debug)]
pub(super) struct QueuedNotification<T> {
    pub(super) key: NotificationKey,
    pub(super) body: T,
    /// The time of the next attempt.
    pub(super) due: Instant,
    failures: usize,
}

/// The notifications waiting to be delivered, oldest first. Of those with the same key, only
/// the oldest is attempted, which keeps them in order.
#[derive(Debug)]
pub(super) struct NotificationQueue<T>(Vec<QueuedNotification<T>>);

impl<T: Clone> NotificationQueue<T> {
    pub(super) fn new() -> Self {
        NotificationQueue(Vec::new())
    }

    /// Makes the oldest delivery with `key` due. Returns false if there is none.
    pub(super) fn expedite(&mut self, key: &NotificationKey, now: Instant) -> bool {
        self.0.iter_mut().find(|queued| queued.key == *key).map(|queued| queued.due = now).is_some()
    }

    /// Whether any recipient awaits a notification of `alert`.
    pub(super) fn contains(&self, alert: &str) -> bool {
        self.0.iter().any(|queued| queued.key.alert == alert)
    }

    pub(super) fn bodies(&self) -> Vec<T> {
        self.0.iter().map(|queued| queued.body.clone()).collect()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Queues a notification. If the recipient's queue is full, drops one notification and returns it. The
    /// victim is an outdated notification of a flapping alert, so that such an alert cannot crowd out others.
    /// If there is none, the victim is the new notification.
    pub(super) fn push(
        &mut self,
        key: NotificationKey,
        body: T,
        now: Instant,
    ) -> Option<QueuedNotification<T>> {
        let recipient = key.recipient.clone();
        self.0.push(QueuedNotification { key, body, due: now, failures: 0 });
        let queued: Vec<usize> =
            (0..self.0.len()).filter(|index| self.0[*index].key.recipient == recipient).collect();
        if queued.len() <= QUEUED_MAX {
            return None;
        }
        // For each alert, keep the oldest notification, which may be in flight, and the newest, which has the
        // current state. Drop one in between.
        let outdated = queued.into_iter().find(|index| {
            let has_key = |other: &QueuedNotification<T>| other.key == self.0[*index].key;
            self.0[..*index].iter().any(has_key) && self.0[index + 1..].iter().any(has_key)
        });
        Some(self.0.remove(outdated.unwrap_or(self.0.len() - 1)))
    }

    /// The delivery that is due first. It stays in the queue.
    pub(super) fn next(&self) -> Option<QueuedNotification<T>> {
        let mut keys = BTreeSet::new();
        let eligible = self.0.iter().filter(|delivery| keys.insert(&delivery.key));
        eligible.min_by_key(|delivery| delivery.due).cloned()
    }

    /// Removes a delivery that [`NotificationQueue::next`] returned.
    pub(super) fn remove(&mut self, delivery: &QueuedNotification<T>) {
        if let Some(index) = self.0.iter().position(|queued| queued.key == delivery.key) {
            self.0.remove(index);
        }
    }

    /// Schedules another attempt of a delivery that [`NotificationQueue::next`] returned, and returns the
    /// delay until that attempt. `None` if no attempt is left.
    pub(super) fn retry(
        &mut self,
        delivery: &QueuedNotification<T>,
        retry_after: Duration,
        now: Instant,
    ) -> Option<Duration> {
        let queued = self.0.iter_mut().find(|queued| queued.key == delivery.key)?;
        let pause =
            Duration::from_secs(*RETRY_DELAYS_S.get(queued.failures)?).max(retry_after.min(RETRY_AFTER_MAX));
        queued.failures += 1;
        queued.due = now + pause;
        Some(pause)
    }
}

#[cfg(test)]
mod tests {
    use super::{
        Duration, Instant, NotificationKey, NotificationQueue, QUEUED_MAX, RETRY_AFTER_MAX, RETRY_DELAYS_S,
    };

    fn key(alert: impl std::fmt::Display, recipient: &str) -> NotificationKey {
        NotificationKey { alert: alert.to_string(), recipient: Some(recipient.to_owned()) }
    }

    #[test]
    fn a_flapping_alert_or_a_stuck_recipient_crowds_out_no_other() {
        let (mut queue, now) = (NotificationQueue::new(), Instant::now());
        let mut push = |key, body| queue.push(key, body, now).map(|dropped| dropped.body);
        assert!((0..QUEUED_MAX).all(|change| push(key("disk", "stuck"), change).is_none()));
        assert_eq!(push(key("node", "other"), 0), None);
        assert_eq!(push(key("node", "stuck"), 0), Some(1));
        assert_eq!(push(key("disk", "stuck"), QUEUED_MAX), Some(2));
    }

    #[test]
    fn a_failing_alert_delays_only_its_own_later_notifications() {
        let (mut queue, mut now) = (NotificationQueue::new(), Instant::now());
        for (alert, body) in [("disk", "disk active"), ("disk", "disk over"), ("node", "node active")] {
            assert!(queue.push(key(alert, "admin"), body.to_owned(), now).is_none());
        }
        let mut attempts = Vec::new();
        while let Some(delivery) = queue.next() {
            now = now.max(delivery.due);
            if delivery.body != "disk active" || queue.retry(&delivery, Duration::ZERO, now).is_none() {
                queue.remove(&delivery);
            }
            attempts.push(delivery.body);
        }
        let retries = ["disk active"; RETRY_DELAYS_S.len()];
        assert_eq!(attempts, [&["disk active", "node active"][..], &retries, &["disk over"]].concat());
    }

    #[test]
    fn retry_after_and_the_queue_are_bounded() {
        let (mut queue, now) = (NotificationQueue::new(), Instant::now());
        let accepted =
            (0..=QUEUED_MAX).filter(|alert| queue.push(key(alert, "admin"), (), now).is_none()).count();
        assert_eq!(accepted, QUEUED_MAX);
        let delivery = queue.next().expect("the queue is full");
        let minute = Duration::from_secs(60);
        assert_eq!(queue.retry(&delivery, minute, now), Some(minute));
        assert_eq!(queue.retry(&delivery, Duration::MAX, now), Some(RETRY_AFTER_MAX));
    }
}
