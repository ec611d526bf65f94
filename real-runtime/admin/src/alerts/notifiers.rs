//! Maintains one delivery queue (`AlertNotifier`) per alert destination, as destinations are added, changed
//! or removed.

use super::delivery::AlertNotifier;
use super::destination::Destination;
use super::notification::AlertSender;
use super::relay::RelayedAlerts;
use broker_core::ids::NodeId;
use quorate_common::admin_types::node::{Alert, AlertState};
use quorate_common::admin_types::to_json;
use quorate_common::admin_types::v1::access::SettingSource;
use quorate_common::config::definitions::DestinationOptions;
use quorate_common::escape::plain;
use quorate_node::access::definitions::EffectiveDefinition;
use quorate_node::observability::alert_routing::{DeliveryQueue, MemberAlerts};
use quorate_node::util::tasks::spawn_blocking;
use sha2::{Digest as _, Sha256};
use std::rc::Rc;

pub(super) struct AlertNotifiers {
    origin: AlertSender,
    entries: Vec<NotifierEntry>,
    /// The active silence alerts that this node has sent or taken over. Another member can resolve them.
    silent: Vec<Alert>,
}

struct NotifierEntry {
    destination: EffectiveDefinition<DestinationOptions>,
    /// The destination's delivery queue. `None` if the destination is unusable.
    notifier: Option<Rc<AlertNotifier>>,
    relay: RelayedAlerts,
}

impl DeliveryQueue for AlertNotifier {
    fn contains(&self, alert: &Alert) -> bool {
        self.is_queued(alert)
    }
}

impl AlertNotifiers {
    pub(super) fn new(origin: AlertSender) -> Self {
        AlertNotifiers { origin, entries: Vec::new(), silent: Vec::new() }
    }

    /// Updates the notifiers to match `destinations`. A new or changed destination is notified of the
    /// `active` alerts, and a removed destination gets no further attempts. Each call retries setting up
    /// unusable destinations.
    pub(super) async fn update(
        &mut self,
        destinations: Vec<EffectiveDefinition<DestinationOptions>>,
        active: &[Alert],
    ) {
        for alert in active.iter().filter(|alert| alert.alert == "topic_silent") {
            if !self.silent.iter().any(|other| other.is_same(alert)) {
                self.silent.push(alert.clone());
            }
        }
        let mut former = std::mem::take(&mut self.entries);
        for destination in destinations {
            let EffectiveDefinition { name, options, .. } = &destination;
            let is_same = |old: &mut NotifierEntry| {
                (&old.destination.name, &old.destination.options) == (name, options)
            };
            let (notifier, relay) = match former.extract_if(.., is_same).next() {
                Some(NotifierEntry { notifier: Some(notifier), relay, .. }) => (Some(notifier), relay),
                old => {
                    let notifier = self.open(&destination).await;
                    match &notifier {
                        Ok(notifier) => active.iter().for_each(|alert| notifier.notify(alert)),
                        Err(why) if old.is_none() => tracing::error!(
                            name: "destination_unusable", target: "alerts",
                            destination = %plain(name), "this node cannot use an alert destination: {}", plain(why)
                        ),
                        Err(_) => {}
                    }
                    (notifier.ok(), RelayedAlerts::default())
                }
            };
            self.entries.push(NotifierEntry { destination, notifier, relay });
        }
        former.iter().filter_map(|old| old.notifier.as_ref()).for_each(|notifier| notifier.discard_queue());
    }

    /// Sets up an alert destination on the blocking pool, because that may load files and root certificates.
    async fn open(
        &self,
        EffectiveDefinition { name, options, .. }: &EffectiveDefinition<DestinationOptions>,
    ) -> Result<Rc<AlertNotifier>, String> {
        let (name, options, origin) = (name.clone(), options.clone()?, self.origin.clone());
        let opened = spawn_blocking(move || Destination::new(&name, &options, &origin)).await;
        let destination = opened.map_err(|error| error.to_string())?;
        destination.map(AlertNotifier::new).map_err(|error| error.to_string())
    }

    /// The names of the usable destinations.
    pub(super) fn names(&self) -> impl Iterator<Item = String> {
        self.entries
            .iter()
            .filter(|entry| entry.notifier.is_some())
            .map(|entry| entry.destination.name.clone())
    }

    pub(super) fn queues(&self) -> Vec<Rc<dyn DeliveryQueue>> {
        let notifiers = self.entries.iter().filter_map(|entry| entry.notifier.clone());
        notifiers.map(|notifier| -> Rc<dyn DeliveryQueue> { notifier }).collect()
    }

    pub(super) fn notify(&mut self, alert: &Alert) {
        if alert.alert == "topic_silent" {
            self.silent.retain(|other| !other.is_same(alert));
            self.silent.extend((alert.state == AlertState::Active).then(|| alert.clone()));
        }
        self.entries
            .iter()
            .filter_map(|entry| entry.notifier.as_ref())
            .for_each(|notifier| notifier.notify(alert));
    }

    /// Repeats another member's resolution of a silence alert that this node has sent: at a destination
    /// that some member lacks, and at one where the resolution has overtaken this node's notification.
    pub(super) fn repeat_resolutions(
        &mut self,
        active: &[Alert],
        members: &[(NodeId, Option<MemberAlerts>)],
    ) {
        for alert in self.silent.extract_if(.., |alert| !active.iter().any(|other| other.is_same(alert))) {
            for NotifierEntry { destination, notifier, .. } in &self.entries {
                let Some(notifier) = notifier else { continue };
                let mut responding = members.iter().filter_map(|(_, member)| member.as_ref());
                if notifier.is_queued(&alert)
                    || (destination.source == SettingSource::File
                        && responding.any(|member| !member.destinations.contains(&destination.name)))
                {
                    notifier.notify(&alert.clone().resolved());
                }
            }
        }
    }

    /// Whether a destination awaits a notification of `alert`.
    pub(super) fn is_queued(&self, alert: &Alert) -> bool {
        self.entries
            .iter()
            .filter_map(|entry| entry.notifier.as_ref())
            .any(|notifier| notifier.is_queued(alert))
    }

    /// Whether every notification of `alert` has certainly arrived at every usable destination.
    pub(super) fn has_delivered(&self, alert: &Alert) -> bool {
        self.entries
            .iter()
            .filter_map(|entry| entry.notifier.as_ref())
            .all(|notifier| notifier.has_delivered(alert))
    }

    /// A digest of the addresses of the usable destinations, which can contain secrets.
    pub(super) fn digest(&self) -> String {
        let usable = self.entries.iter().filter(|entry| entry.notifier.is_some());
        let addresses =
            usable.filter_map(|entry| entry.destination.options.as_ref().ok()).map(|options| match options {
                DestinationOptions::Webhook(_, url) => to_json(url).to_string(),
                DestinationOptions::Email(email) => to_json(&email.to).to_string(),
            });
        Sha256::digest(String::from_iter(addresses))
            .iter()
            .take(8)
            .map(|byte| format!("{byte:02x}"))
            .collect()
    }

    /// The active alerts that this node relays, and all undelivered notifications.
    pub(super) fn relayed_and_queued(&self) -> impl Iterator<Item = Alert> {
        self.entries.iter().flat_map(|NotifierEntry { notifier, relay, .. }| {
            relay.active().cloned().chain(notifier.iter().flat_map(|notifier| notifier.queued()))
        })
    }

    /// Relays the alerts of other `members` to the destinations that this node's configuration file has and
    /// theirs lack.
    pub(super) fn relay(&mut self, own: NodeId, members: &[(NodeId, Option<MemberAlerts>)]) {
        for NotifierEntry { destination, notifier, relay } in &mut self.entries {
            let Some(notifier) = notifier else { continue };
            if destination.source == SettingSource::File || !relay.is_empty() {
                relay.update(own, &destination.name, members).iter().for_each(|alert| notifier.notify(alert));
            }
        }
    }

    /// Resends the `active` alerts and the relayed ones to the destinations that would let them expire.
    pub(super) fn refresh(&self, active: &[Alert]) {
        for NotifierEntry { notifier, relay, .. } in &self.entries {
            let Some(notifier) = notifier else { continue };
            active.iter().chain(relay.active()).for_each(|alert| notifier.refresh(alert));
        }
    }
}
