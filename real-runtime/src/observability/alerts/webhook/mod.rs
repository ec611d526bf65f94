//! Posts alerts to the webhook, one request at a time.

mod client;
mod proxy;
mod queue;

use super::Notice;
use crate::config::webhook_url::WebhookUrl;
use crate::transport::tls::trust;
use client::PostError;
use queue::{Delivery, Queue};
use serde_json::json;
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

impl Webhook {
    /// Creates a webhook that posts to `url` on behalf of `sender`. Starts no task and opens no
    /// connection.
    ///
    /// # Errors
    /// If `url` is invalid, or needs TLS on a host without trusted root certificates.
    pub(super) fn new(url: &str, sender: String) -> Result<Rc<Self>, String> {
        let url = WebhookUrl::from_option(url).map_err(|error| error.to_string())?;
        if url.is_encrypted() {
            trust::system_roots().map_err(|why| format!("cannot post alerts to `alerts.webhook`: {why}"))?;
        }
        Ok(Rc::new(Webhook { url, sender, queue: RefCell::default(), enqueued: Notify::new() }))
    }

    /// Queues an alert for delivery.
    pub(super) fn post(self: &Rc<Self>, notice: &Notice) {
        let mut body = json!(notice);
        // Chat services display the `text` field.
        body["text"] = json!(format!("{}: {}", self.sender, notice.text));
        body["sender"] = json!(self.sender);
        let mut queue = self.queue.borrow_mut();
        // The delivery task runs exactly as long as the queue has entries.
        if queue.is_empty() {
            spawn_local(self.clone().deliver_all());
        }
        if !queue.push(format!("{} {}", notice.alert, notice.about), body.to_string(), Instant::now()) {
            tracing::error!(
                name: "alert_not_posted", target: "alerts",
                alert = notice.alert, "too many alerts wait for the webhook; this one is not posted"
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
                // After either a timeout or a new alert, the loop selects the next delivery again.
                let _ = timeout_at(delivery.due, self.enqueued.notified()).await;
            }
        }
    }

    async fn attempt(&self, delivery: &Delivery) {
        let (url, body) = (self.url.clone(), delivery.body.clone());
        let proxy_for = |url: &WebhookUrl| proxy::select(url, |name| std::env::var(name).ok());
        let posted = spawn_blocking(move || client::post(url, &body, proxy_for)).await;
        let mut queue = self.queue.borrow_mut();
        let why = match posted.unwrap_or_else(|error| Err(PostError::Permanent(error.to_string()))) {
            Ok(()) => return queue.remove(delivery),
            Err(PostError::Permanent(why)) => why,
            Err(PostError::Temporary { why, retry_after }) => {
                if let Some(pause) = queue.retry(delivery, retry_after, Instant::now()) {
                    tracing::warn!(
                        name: "webhook_fails", target: "alerts",
                        again_in_s = pause.as_secs(), "the webhook of `alerts.webhook` does not take an alert: {why}"
                    );
                    return;
                }
                why
            }
        };
        queue.remove(delivery);
        tracing::error!(
            name: "alert_not_posted", target: "alerts",
            alert = delivery.body, "an alert is given up, because the webhook does not take it: {why}"
        );
    }
}

#[cfg(test)]
mod tests;
