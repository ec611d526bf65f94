//! The configured destinations of alert notifications.

use super::email::{EmailError, Mailer};
use super::notification::{Origin, SendError};
use super::webhook::{Format, Webhook, WebhookError};
use quorate_common::admin_types::node::Alert;
use quorate_common::config::{Config, ExtraOptions};
use std::sync::Arc;
use tokio::task::{JoinHandle, spawn_blocking};

/// A webhook or an SMTP server. Cheap to clone.
#[derive(Clone)]
pub(super) struct Destination {
    channel: Arc<Channel>,
    origin: Origin,
}

enum Channel {
    Webhook(Webhook),
    Email(Mailer),
}

/// The reason why a configured destination is unusable.
#[derive(Debug, thiserror::Error)]
pub enum DestinationError {
    #[error(transparent)]
    Webhook(#[from] WebhookError),
    #[error(transparent)]
    Email(#[from] EmailError),
}

impl Destination {
    /// All destinations in the configuration. Opens no connection.
    pub(super) fn all(config: &Config, extra: &ExtraOptions) -> Result<Vec<Self>, DestinationError> {
        let origin = Origin::new(config);
        let mut channels = Vec::new();
        for (format, url) in [
            (Format::Generic, &config.alerts.webhook),
            (Format::Slack, &extra.webhooks.slack),
            (Format::Discord, &extra.webhooks.discord),
            (Format::Teams, &extra.webhooks.teams),
            (Format::Ntfy, &extra.webhooks.ntfy),
            (Format::Alertmanager, &extra.webhooks.alertmanager),
        ] {
            if let Some(url) = url {
                channels.push(Channel::Webhook(Webhook::new(format, url)?));
            }
        }
        if let Some(options) = &extra.email {
            channels.push(Channel::Email(Mailer::new(options, &origin)?));
        }
        let destination = |channel| Destination { channel: Arc::new(channel), origin: origin.clone() };
        Ok(channels.into_iter().map(destination).collect())
    }

    /// The option or section that configures this destination.
    pub(super) fn name(&self) -> &'static str {
        match &*self.channel {
            Channel::Webhook(webhook) => webhook.option(),
            Channel::Email(_) => "email",
        }
    }

    /// Whether the destination resolves an active alert unless the alert is resent.
    pub(super) fn expires_alerts(&self) -> bool {
        matches!(&*self.channel, Channel::Webhook(webhook) if webhook.format == Format::Alertmanager)
    }

    /// The recipients, whose deliveries fail independently. A webhook has one, without an address.
    pub(super) fn recipients(&self) -> Vec<Option<String>> {
        match &*self.channel {
            Channel::Webhook(_) => vec![None],
            Channel::Email(mailer) => mailer.recipients().map(Some).collect(),
        }
    }

    /// Starts one delivery attempt on a blocking thread, to `recipient` or else to all recipients. The
    /// attempt runs even before the result is awaited.
    pub(super) fn send(
        &self,
        alert: &Alert,
        recipient: Option<String>,
    ) -> impl Future<Output = Result<(), SendError<String>>> + use<> {
        let (Destination { channel, origin }, alert) = (self.clone(), alert.clone());
        let attempt: JoinHandle<_> = spawn_blocking(move || match &*channel {
            Channel::Webhook(webhook) => webhook.send(&alert, &origin),
            Channel::Email(mailer) => mailer.send(&alert, &origin, recipient.as_deref()),
        });
        async { attempt.await.unwrap_or_else(|error| Err(SendError::Permanent(error.to_string()))) }
    }
}
