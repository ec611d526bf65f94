//! The file `open-alerts`: the alerts whose resolution this node still owes to a destination.
//!
//! The history does not show all of them. It lacks the alerts that this node relays or has taken over, and
//! records a resolution while that is still queued. A crash of all members can also lose a silence alert's
//! state.
//!
//! The file also records deliveries, so that the next process repeats a notification only if in doubt.

use super::history_file::{HistoryFile, HistoryLock};
use super::inherited::PreRestartAlerts;
use super::notifiers::AlertNotifiers;
use broker_core::ids::NodeId;
use broker_core::time::Instant;
use broker_core::view::health::Health;
use quorate_common::admin_types::node::{Alert, AlertState};
use quorate_common::admin_types::to_json;
use quorate_node::observability::alert_history::HISTORY_BYTES_MAX;
use quorate_node::observability::alert_routing::{AlertRouting, MemberAlerts};
use quorate_node::observability::alert_tracker::{AlertTracker, PriorNotification};
use quorate_node::util::clock;
use serde::{Deserialize, Serialize};
use std::path::Path;

/// A line of the file.
#[derive(Clone, Serialize, Deserialize)]
struct OpenAlertRecord {
    alert: Alert,
    /// `None` if a destination may lack the alert.
    delivery: Option<DeliveryStatus>,
}

#[derive(Clone, Serialize, Deserialize)]
struct DeliveryStatus {
    /// A Unix time at which all notifications had arrived.
    time_ms: u64,
    /// See [`AlertNotifiers::digest`].
    destinations: String,
    /// The notified stage. `None` if a resolution may follow, because it can be sent before it is saved.
    stage: Option<u64>,
}

impl OpenAlertRecord {
    /// Whether `member` has resolved the alert after its delivery. `now_ms` is this node's Unix time.
    fn is_resolved_by(&self, member: &MemberAlerts, now_ms: u64) -> bool {
        let Some(delivery) = &self.delivery else { return false };
        let elapsed_ms = u128::from(now_ms.saturating_sub(delivery.time_ms));
        member
            .resolutions
            .iter()
            .any(|(alert, age)| is_same_occurrence(alert, &self.alert) && age.as_millis() < elapsed_ms)
    }
}

pub(super) struct OpenAlerts {
    file: HistoryFile,
    /// The newest content of the file.
    text: String,
    version: u64,
    open: Vec<OpenAlertRecord>,
    /// The records of the previous process, until their alerts are notified.
    previous: Vec<OpenAlertRecord>,
    /// The alerts that another member has resolved, so that this node's history still shows them as active.
    closed: Vec<OpenAlertRecord>,
    /// The open alerts of the previous process. Their resolutions go only to the destinations.
    pub(super) inherited: PreRestartAlerts,
}

impl OpenAlerts {
    /// Inherits the file's alerts, except those that the node inherits `from_history`. Removes the alerts
    /// that another member has resolved from that list.
    pub(super) fn load(data: &Path, from_history: &mut Vec<Alert>, now: Instant) -> Self {
        let (file, mut open) = HistoryFile::load_with(data, "open-alerts", decode);
        let text = encode(open.iter());
        let mut closed =
            Vec::from_iter(open.extract_if(.., |record| record.alert.state == AlertState::Resolved));
        closed.retain(|record| contains(from_history, &record.alert));
        from_history.retain(|alert| !closed.iter().any(|record| is_same_occurrence(&record.alert, alert)));
        let alerts = open.iter().map(|record| &record.alert);
        let inherited = alerts.filter(|alert| !contains(from_history, alert)).cloned().collect();
        let (previous, inherited) = (open.clone(), PreRestartAlerts::new(inherited, now));
        OpenAlerts { file, text, version: 0, open, previous, closed, inherited }
    }

    /// Drops the inherited alerts that another member has resolved at all of this node's destinations.
    pub(super) fn drop_resolved(&mut self, routing: &AlertRouting, from_history: &mut PreRestartAlerts) {
        let is_resolved = |record: &mut OpenAlertRecord| {
            routing.members.iter().filter_map(|(_, member)| member.as_ref()).any(|member| {
                member.destinations.is_superset(&routing.in_use)
                    && record.is_resolved_by(member, clock::wall().as_millis())
            })
        };
        for OpenAlertRecord { alert, .. } in self.previous.extract_if(.., is_resolved) {
            self.inherited.remove(&alert);
            from_history.remove(&alert);
            self.open.retain(|record| !record.alert.is_same(&alert));
            self.closed.push(OpenAlertRecord { alert: alert.resolved(), delivery: None });
        }
    }

    /// The alerts that other processes have notified, for [`AlertTracker::set_priors`].
    pub(super) fn priors(
        &self,
        routing: &AlertRouting,
        health: &Health,
        notifiers: &AlertNotifiers,
    ) -> Vec<(Alert, PriorNotification)> {
        let others = || {
            health.reachable.iter().copied().chain(health.unreachable()).filter(|node| *node != health.node)
        };
        let polled = |node: NodeId| {
            routing.members.iter().find(|(other, _)| *other == node).and_then(|(_, member)| member.as_ref())
        };
        let mut priors = Vec::new();
        for node in others().filter(|node| health.reachable.contains(node)) {
            let reported = polled(node).into_iter().flat_map(|member| &member.reported);
            priors.extend(reported.map(|alert| (alert.clone(), PriorNotification::ReportedBy(node))));
        }
        for OpenAlertRecord { alert, delivery } in &self.previous {
            let Some(delivery) = delivery.as_ref().filter(|it| it.destinations == notifiers.digest()) else {
                // A member that has taken the alert over does not make up for the missing notification.
                priors.insert(0, (alert.clone(), PriorNotification::Uncertain));
                continue;
            };
            // A member never reports that it is down itself.
            let is_confirmed = others().all(|node| {
                (alert.alert == "node_down" && alert.about == format!("node {node}"))
                    || polled(node).is_some_and(|member| {
                        member.observed.iter().any(|other| is_same_occurrence(other, alert))
                    })
            });
            let prior = delivery.stage.map_or(PriorNotification::Uncertain, |stage| {
                PriorNotification::Delivered { stage, is_confirmed }
            });
            priors.push((alert.clone(), prior));
        }
        priors
    }

    /// Starts to save the open alerts of node `own`, if they have changed.
    pub(super) fn save(
        &mut self,
        own: NodeId,
        tracker: &AlertTracker,
        notifiers: &AlertNotifiers,
        from_history: &PreRestartAlerts,
        lock: &HistoryLock,
    ) {
        let inherited = Vec::from_iter(from_history.alerts().chain(self.inherited.alerts()));
        self.previous.retain(|record| contains(&inherited, &record.alert));
        let has_destination = notifiers.names().next().is_some();
        let mut open = Vec::new();
        for alert in tracker.reported_by(own).filter(|_| has_destination) {
            let saved = find(&self.open, &alert);
            let delivery = notifiers.has_delivered(&alert).then(|| DeliveryStatus {
                time_ms: saved
                    .and_then(|record| record.delivery.as_ref())
                    .map_or_else(|| clock::wall().as_millis(), |delivery| delivery.time_ms),
                destinations: notifiers.digest(),
                stage: tracker.observed().find(|(other, _)| other.is_same(&alert)).map(|(_, stage)| stage),
            });
            open.push(self.record(alert, delivery));
        }
        let handed_over =
            tracker.active().chain(from_history.alerts()).filter(|alert| find(&self.open, alert).is_some());
        for alert in handed_over.chain(notifiers.relayed_and_queued()).chain(self.inherited.alerts()) {
            if find(&open, &alert).is_none() {
                let delivery = find(&self.previous, &alert).and_then(|record| record.delivery.clone());
                open.push(
                    self.record(alert, delivery.map(|delivery| DeliveryStatus { stage: None, ..delivery })),
                );
            }
        }
        self.closed.retain(|record| find(&open, &record.alert).is_none());
        let text = encode(open.iter().chain(&self.closed));
        self.version += u64::from(text != self.text);
        (self.open, self.text) = (open, text);
        self.file.save_with(self.version, &|| self.text.clone(), lock);
    }

    /// Keeps the saved text of `alert`, so that a changing number in it causes no writes.
    fn record(&self, alert: Alert, delivery: Option<DeliveryStatus>) -> OpenAlertRecord {
        let saved = find(&self.open, &alert).map_or(&alert, |record| &record.alert);
        let text = saved.text.trim_start_matches("resolved: ").to_owned();
        OpenAlertRecord { alert: Alert { state: AlertState::Active, text, ..alert }, delivery }
    }
}

/// One line of JSON for each record that fits into the file.
fn encode<'r>(records: impl Iterator<Item = &'r OpenAlertRecord>) -> String {
    let mut text = String::new();
    for line in records.map(|record| format!("{}\n", to_json(record))) {
        if text.len() + line.len() <= HISTORY_BYTES_MAX {
            text += &line;
        }
    }
    text
}

/// Returns the intact records, and the number of damaged lines.
fn decode(bytes: &[u8]) -> (Vec<OpenAlertRecord>, usize) {
    let lines = || bytes.split(|byte| *byte == b'\n').filter(|line| !line.is_empty());
    let records: Vec<OpenAlertRecord> =
        lines().filter_map(|line| serde_json::from_slice(line).ok()).collect();
    let damaged = lines().count() - records.len();
    (records, damaged)
}

fn find<'r>(records: &'r [OpenAlertRecord], alert: &Alert) -> Option<&'r OpenAlertRecord> {
    records.iter().find(|record| record.alert.is_same(alert))
}

fn contains(alerts: &[Alert], alert: &Alert) -> bool {
    alerts.iter().any(|other| other.is_same(alert))
}

fn is_same_occurrence(one: &Alert, other: &Alert) -> bool {
    one.is_same(other) && one.since_ms == other.since_ms
}

#[cfg(test)]
mod tests {
    use super::{Alert, DeliveryStatus, MemberAlerts, OpenAlertRecord, decode, encode};
    use std::time::Duration;

    #[test]
    fn only_a_later_resolution_of_the_same_occurrence_ends_a_saved_alert() {
        let alert = |since_ms| Alert { since_ms, ..Alert::default() };
        let delivery = Some(DeliveryStatus { time_ms: 10_000, destinations: String::new(), stage: None });
        let text = encode([OpenAlertRecord { alert: alert(7), delivery }].iter()) + "damaged";
        let (records, damaged) = decode(text.as_bytes());
        assert_eq!((records.len(), damaged), (1, 1));
        let ends = [(7, 5), (7, 25), (6, 5)].map(|(since_ms, age_s)| {
            let resolutions = vec![(alert(since_ms), Duration::from_secs(age_s))];
            records[0].is_resolved_by(&MemberAlerts { resolutions, ..MemberAlerts::default() }, 30_000)
        });
        assert_eq!(ends, [true, false, false]);
    }
}
