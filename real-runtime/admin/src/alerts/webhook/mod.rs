//! Posts alerts to a webhook.

mod client;
mod format;
mod proxy;

pub(super) use format::WebhookFormat;

use super::notification::{AlertSender, SendError};
use quorate_common::admin_types::node::Alert;
use quorate_common::config::webhook_url::{InvalidWebhook, WebhookUrl};
use quorate_node::transport::tls::{TlsConfigError, trust};
use std::time::SystemTime;

/// A webhook's URL and the format that it expects.
pub(super) struct Webhook {
    url: WebhookUrl,
    pub(super) format: WebhookFormat,
}

/// The reason why a configured webhook is unusable.
#[derive(Debug, thiserror::Error)]
pub enum WebhookError {
    #[error(transparent)]
    InvalidUrl(InvalidWebhook),
    #[error("cannot post alerts to `{0}`: {1}")]
    NoRootCertificates(&'static str, TlsConfigError),
}

impl Webhook {
    /// Creates a webhook that posts to `url`. Opens no connection.
    ///
    /// # Errors
    /// If `url` is invalid, or needs TLS on a host without trusted root certificates.
    pub(super) fn new(format: WebhookFormat, url: &str) -> Result<Self, WebhookError> {
        let mut url = url.to_owned();
        // Without `wait`, Discord reports success even if it does not save the message.
        if format == WebhookFormat::Discord && !url.contains("wait=") {
            url += if url.contains('?') { "&wait=true" } else { "?wait=true" };
        }
        let url = WebhookUrl::from_named_option(format.option(), &url).map_err(WebhookError::InvalidUrl)?;
        if url.is_encrypted() {
            trust::system_roots()
                .map_err(|error| WebhookError::NoRootCertificates(format.option(), error))?;
        }
        Ok(Webhook { url, format })
    }

    /// Makes one attempt to post `alert`. Blocks the thread.
    pub(super) fn send(&self, alert: &Alert, origin: &AlertSender) -> Result<(), SendError<String>> {
        let request = self.format.request(alert, origin, SystemTime::now());
        let proxy_for = |url: &WebhookUrl| proxy::select(url, |name| std::env::var(name).ok());
        client::post(self.url.clone(), &request, proxy_for).map_err(SendError::into_message)
    }
}

#[cfg(test)]
pub(super) mod tests;
