//! Posts alerts to the webhook, one request at a time.

mod client;
mod proxy;
mod queue;

use crate::admin_types::node::Alert;
use crate::admin_types::to_json;
use crate::config::webhook_url::{InvalidWebhook, WebhookUrl};
use crate::transport::tls::{TlsConfigError, trust};
use client::{AttemptError, PostError};
use queue::{Delivery, Queue};
use serde::Serialize;
use std::cell::RefCell;
use std::rc::Rc;
use tokio::sync::Notify;
use tokio::task::{spawn_blocking, spawn_local};
use tokio::time::{Instant, timeout_at};

/// The webhook and its queue of undelivered alerts.
pub(super) struct Webhook {
    url: WebhookUrl,
    /// The cluster and node that report the alerts.
    sender: String,
    queue: RefCell<Queue>,
    /// Wakes the delivery task while it waits for a retry.
    enqueued: Notify,
}

/// The reason why the configured webhook is unusable.
#[derive(Debug, thiserror::Error)]
pub(crate) enum WebhookError {
    #[error(transparent)]
    InvalidUrl(InvalidWebhook),
    #[error("cannot post alerts to `alerts.webhook`: {0}")]
    NoRootCertificates(TlsConfigError),
}

/// The JSON body of a webhook request.
#[derive(Serialize)]
struct Payload<'a> {
    #[serde(flatten)]
    alert: Alert,
    sender: &'a str,
}

impl Webhook {
    /// Creates a webhook that posts to `url` on behalf of `sender`. Starts no task and opens no
    /// connection.
    ///
    /// # Errors
    /// If `url` is invalid, or needs TLS on a host without trusted root certificates.
    pub(super) fn new(url: &str, sender: String) -> Result<Rc<Self>, WebhookError> {
        let url = WebhookUrl::from_option(url).map_err(WebhookError::InvalidUrl)?;
        if url.is_encrypted() {
            trust::system_roots().map_err(WebhookError::NoRootCertificates)?;
        }
        Ok(Rc::new(Webhook { url, sender, queue: RefCell::default(), enqueued: Notify::new() }))
    }

    /// Queues an alert for delivery.
    pub(super) fn post(self: &Rc<Self>, alert: &Alert) {
        // Chat services display only the `text` field, so the sender is repeated there.
        let text = format!("{}: {}", self.sender, alert.text);
        let body = to_json(&Payload { alert: Alert { text, ..alert.clone() }, sender: &self.sender });
        let mut queue = self.queue.borrow_mut();
        // The delivery task exits when the queue becomes empty, so start it again for the first new
        // entry.
        if queue.is_empty() {
            spawn_local(self.clone().deliver_all());
        }
        if !queue.push(format!("{} {}", alert.alert, alert.about), body.to_string(), Instant::now()) {
            tracing::error!(
                name: "alert_not_posted", target: "alerts",
                alert = alert.alert, "dropped an alert notification: the webhook queue is full; check that `alerts.webhook` is reachable"
            );
        }
        self.enqueued.notify_one();
    }

    async fn deliver_all(self: Rc<Self>) {
        loop {
            let Some(delivery) = self.queue.borrow().next() else { return };
            if delivery.due <= Instant::now() {
                self.attempt(&delivery).await;
            } else {
                // Wait until the delivery is due or a new alert is queued. In both cases the loop
                // then selects the next delivery again.
                let _ = timeout_at(delivery.due, self.enqueued.notified()).await;
            }
        }
    }

    async fn attempt(&self, delivery: &Delivery) {
        let (url, body) = (self.url.clone(), delivery.body.clone());
        let proxy_for = |url: &WebhookUrl| proxy::select(url, |name| std::env::var(name).ok());
        let posted = spawn_blocking(move || client::post(url, &body, proxy_for)).await;
        let mut queue = self.queue.borrow_mut();
        let cause = match posted.unwrap_or_else(|error| Err(PostError::Permanent(AttemptError::Task(error))))
        {
            Ok(()) => return queue.remove(delivery),
            Err(PostError::Permanent(cause)) => cause,
            Err(PostError::Temporary { cause, retry_after }) => {
                if let Some(pause) = queue.retry(delivery, retry_after, Instant::now()) {
                    tracing::warn!(
                        name: "webhook_fails", target: "alerts",
                        again_in_s = pause.as_secs(), "cannot post an alert to `alerts.webhook`: {cause}; retrying"
                    );
                    return;
                }
                cause
            }
        };
        queue.remove(delivery);
        tracing::error!(
            name: "alert_not_posted", target: "alerts",
            alert = delivery.body, "dropped an alert notification that cannot be posted to the webhook: {cause}"
        );
    }
}

#[cfg(test)]
mod tests;
