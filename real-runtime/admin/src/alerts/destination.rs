//! The destinations of alert notifications.

use super::email::{EmailError, Mailer};
use super::notification::{AlertSender, SendError};
use super::webhook::{Webhook, WebhookError, WebhookFormat};
use quorate_common::admin_types::node::Alert;
use quorate_common::config::Config;
use quorate_common::config::definitions::{DestinationKind, DestinationOptions};
use quorate_node::util::tasks::spawn_blocking;
use std::sync::Arc;
use tokio::task::JoinHandle;

/// A webhook or an SMTP server. Cheap to clone.
#[derive(Clone)]
pub(super) struct Destination {
    pub(super) name: String,
    channel: Arc<Channel>,
    origin: AlertSender,
}

enum Channel {
    Webhook(Webhook),
    Email(Box<Mailer>),
}

/// The reason why a configured destination is unusable.
#[derive(Debug, thiserror::Error)]
pub enum DestinationError {
    #[error(transparent)]
    Webhook(#[from] WebhookError),
    #[error(transparent)]
    Email(#[from] EmailError),
}

/// Checks that a node with `config` can use the `destinations`. Opens no connection.
///
/// # Errors
/// If an address or a file is unusable, or the host lacks the root certificates.
pub fn check_destinations(
    config: &Config,
    destinations: &[DestinationOptions],
) -> Result<(), DestinationError> {
    let origin = AlertSender::new(config);
    destinations.iter().try_for_each(|options| Destination::new("", options, &origin).map(drop))
}

impl Destination {
    /// Creates the destination from its options. Opens no connection.
    pub(super) fn new(
        name: &str,
        options: &DestinationOptions,
        origin: &AlertSender,
    ) -> Result<Self, DestinationError> {
        let channel = match options {
            DestinationOptions::Webhook(kind, url) => Channel::Webhook(Webhook::new(format(*kind), url)?),
            DestinationOptions::Email(email) => Channel::Email(Box::new(Mailer::new(email, origin)?)),
        };
        Ok(Destination { name: name.to_owned(), channel: Arc::new(channel), origin: origin.clone() })
    }

    pub(super) fn is_email(&self) -> bool {
        matches!(&*self.channel, Channel::Email(_))
    }

    /// Whether the destination resolves an active alert unless the alert is resent.
    pub(super) fn expires_alerts(&self) -> bool {
        matches!(&*self.channel, Channel::Webhook(webhook) if webhook.format == WebhookFormat::Alertmanager)
    }

    /// The recipients, whose deliveries fail independently: the e-mail addresses, or a single `None` for a
    /// webhook.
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
        let (Destination { channel, origin, .. }, alert) = (self.clone(), alert.clone());
        let attempt: JoinHandle<_> = spawn_blocking(move || match &*channel {
            Channel::Webhook(webhook) => webhook.send(&alert, &origin),
            Channel::Email(mailer) => mailer.send(&alert, &origin, recipient.as_deref()),
        });
        async { attempt.await.unwrap_or_else(|error| Err(SendError::Permanent(error.to_string()))) }
    }
}

fn format(kind: DestinationKind) -> WebhookFormat {
    match kind {
        DestinationKind::Webhook => WebhookFormat::Generic,
        DestinationKind::Slack => WebhookFormat::Slack,
        DestinationKind::Discord => WebhookFormat::Discord,
        DestinationKind::Teams => WebhookFormat::Teams,
        DestinationKind::Ntfy => WebhookFormat::Ntfy,
        DestinationKind::Alertmanager => WebhookFormat::Alertmanager,
        DestinationKind::Email => unreachable!("e-mail has no URL"),
    }
}
