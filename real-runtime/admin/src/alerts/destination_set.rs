//! The destinations of this node as channels of the state machine, while they are added, changed or removed.

use super::destination::Destination;
use super::notification::{AlertSender, SendError};
use super::rules::quoted;
use broker_core::internal::alerts::{AlertScope, AttemptResult, Channel, Condition, Notification};
use broker_core::time::Instant;
use quorate_common::admin_types::to_json;
use quorate_common::config::definitions::DestinationOptions;
use quorate_common::escape::plain;
use quorate_node::access::definitions::EffectiveDefinition;
use quorate_node::observability::alert_source::to_alert;
use quorate_node::util::tasks::spawn_blocking;
use sha2::{Digest as _, Sha256};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::time::Duration;

/// A failure counts for longer than the pause before the next attempt.
const FAILURE_LIFETIME: Duration = Duration::from_secs(60);
/// A restart of a mail server or a web service is shorter.
const FAILURE_ALERT_DELAY: Duration = Duration::from_secs(120);

pub(super) struct DestinationSet {
    origin: AlertSender,
    entries: RefCell<Vec<DestinationEntry>>,
    /// The number of destinations that have been opened.
    opened: Cell<u64>,
    /// For each channel whose last attempt has failed, the first and the last failure in a row.
    failed_at: RefCell<BTreeMap<String, (Instant, Instant)>>,
}

#[derive(Clone)]
struct DestinationEntry {
    name: String,
    options: Result<DestinationOptions, String>,
    /// `None` if the destination is unusable.
    destination: Option<Destination>,
    /// Each channel with its recipient.
    channels: Vec<(Channel, Option<String>)>,
}

impl DestinationSet {
    pub(super) fn new(origin: AlertSender) -> Self {
        DestinationSet {
            origin,
            entries: RefCell::default(),
            opened: Cell::new(0),
            failed_at: RefCell::default(),
        }
    }

    /// Replaces the destinations, and returns the channels of the usable ones. Each call retries the others.
    pub(super) async fn update(
        &self,
        definitions: Vec<EffectiveDefinition<DestinationOptions>>,
    ) -> Vec<Channel> {
        let mut entries = Vec::new();
        for EffectiveDefinition { name, options, .. } in definitions {
            let old =
                self.entries.borrow().iter().find(|old| old.name == name && old.options == options).cloned();
            entries.push(match old {
                Some(old) if old.destination.is_some() => old,
                old => {
                    let opened = self.open(&name, options.clone()).await;
                    if let (Err(why), None) = (&opened, old) {
                        tracing::error!(
                            name: "destination_unusable", target: "alerts",
                            destination = %plain(&name), "this node cannot use an alert destination: {}", plain(why)
                        );
                    }
                    let channels = opened.iter().zip(&options).flat_map(|(it, options)| self.channels(it, options));
                    DestinationEntry { channels: channels.collect(), name, options, destination: opened.ok() }
                }
            });
        }
        let channels =
            entries.iter().flat_map(|entry| &entry.channels).map(|(channel, _)| channel.clone()).collect();
        self.entries.replace(entries);
        channels
    }

    /// Makes one attempt at a channel of the last [`DestinationSet::update`], and logs a failure.
    pub(super) fn attempt(
        &self,
        channel: &str,
        notification: Notification,
    ) -> impl Future<Output = AttemptResult> + use<> {
        let entries = self.entries.borrow();
        let found = entries.iter().find_map(|entry| {
            Some((entry.destination.clone()?, entry.channels.iter().find(|it| it.0.id == channel)?.1.clone()))
        });
        let (destination, recipient) = found.expect("the state machine has the same channels");
        let reading = notification.reading.clone();
        let mut alert = to_alert(notification);
        alert.text.extend(reading.map(|reading| format!("; {reading}")));
        let attempt = destination.send(&alert, recipient);
        async move {
            let (name, alert) = (plain(&destination.name), &alert.alert);
            match attempt.await {
                Ok(()) => AttemptResult::Accepted,
                Err(SendError::Temporary { cause, retry_after }) => {
                    if destination.is_email() {
                        tracing::warn!(
                            name: "email_fails", target: "alerts",
                            "cannot send an alert by e-mail: {cause}; retrying"
                        );
                    } else {
                        tracing::warn!(
                            name: "webhook_fails", target: "alerts",
                            "cannot post an alert to `{name}`: {cause}; retrying"
                        );
                    }
                    AttemptResult::Failed(retry_after)
                }
                Err(SendError::Permanent(cause)) => {
                    tracing::error!(
                        name: "alert_not_posted", target: "alerts",
                        alert, "`{name}` has refused an alert notification: {cause}; retrying"
                    );
                    AttemptResult::Refused
                }
            }
        }
    }

    pub(super) fn on_attempted(&self, channel: &str, result: AttemptResult, now: Instant) {
        let mut failed_at = self.failed_at.borrow_mut();
        let first = failed_at.remove(channel).map_or(now, |(first, _)| first);
        failed_at.extend((result != AttemptResult::Accepted).then(|| (channel.to_owned(), (first, now))));
    }

    /// A condition for each destination that is unusable or keeps failing, so that the others report it.
    pub(super) fn conditions(&self, now: Instant) -> Vec<Condition> {
        let (entries, mut failed_at) = (self.entries.borrow(), self.failed_at.borrow_mut());
        failed_at.retain(|_, (_, last)| now < *last + FAILURE_LIFETIME);
        let is_failing = |(channel, _): &(Channel, _)| {
            failed_at.get(&channel.id).is_some_and(|(first, last)| *last >= *first + FAILURE_ALERT_DELAY)
        };
        let failing =
            entries.iter().filter(|it| it.destination.is_none() || it.channels.iter().any(is_failing));
        let describe = |entry: &DestinationEntry| {
            let about = format!("destination {}", quoted(&entry.name));
            let text = format!(
                "the {about} does not get all alerts; `quorate alerts destinations test` shows the cause"
            );
            Condition {
                delay: if entry.destination.is_none() { FAILURE_ALERT_DELAY } else { Duration::ZERO },
                scope: AlertScope::Cluster,
                ..Condition::new("destination_failing", about, text)
            }
        };
        failing.map(describe).collect()
    }

    /// Sets up a destination on the blocking pool, because that may load files and root certificates.
    async fn open(
        &self,
        name: &str,
        options: Result<DestinationOptions, String>,
    ) -> Result<Destination, String> {
        let (name, options, origin) = (name.to_owned(), options?, self.origin.clone());
        let opened = spawn_blocking(move || Destination::new(&name, &options, &origin)).await;
        opened.map_err(|error| error.to_string())?.map_err(|error| error.to_string())
    }

    fn channels(
        &self,
        destination: &Destination,
        options: &DestinationOptions,
    ) -> Vec<(Channel, Option<String>)> {
        // A corrected destination is a new one for the state machine, which then retries at once.
        let number = self.opened.replace(self.opened.get() + 1);
        let url = match options {
            DestinationOptions::Webhook(_, url) => Some(url),
            DestinationOptions::Email(_) => None,
        };
        let channel = |recipient: &Option<String>| {
            let digest = Sha256::digest(to_json(&(&destination.name, url, recipient)).to_string());
            Channel {
                id: digest.iter().take(8).map(|byte| format!("{byte:02x}")).collect(),
                destination: number.to_string(),
                expires_alerts: destination.expires_alerts(),
            }
        };
        destination.recipients().into_iter().map(|recipient| (channel(&recipient), recipient)).collect()
    }
}
