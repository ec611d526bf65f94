//! The file `open-alerts`: the alerts whose resolution this node still owes to a destination.
//!
//! The history does not show all of them. It lacks the alerts that this node relays or has taken over, and
//! records a resolution while that is still queued. A crash of all members can also lose a silence alert's
//! state.

use super::history_file::{HistoryFile, HistoryLock};
use super::inherited::InheritedAlerts;
use super::notifiers::Notifiers;
use broker_core::ids::NodeId;
use broker_core::time::Instant;
use quorate_common::admin_types::node::{Alert, AlertState};
use quorate_node::observability::alert_history::AlertHistory;
use quorate_node::observability::alert_tracker::AlertTracker;
use quorate_node::util::clock;
use std::path::Path;

pub(super) struct OpenAlerts {
    file: HistoryFile,
    /// Has a record for each change of `open`.
    journal: AlertHistory,
    open: Vec<Alert>,
    /// The open alerts of the previous process. Their resolutions go only to the destinations.
    pub(super) inherited: InheritedAlerts,
}

impl OpenAlerts {
    /// Inherits the file's alerts, except those that the node inherits `from_history`.
    pub(super) fn load(data: &Path, from_history: &[Alert], now: Instant) -> Self {
        let (file, journal) = HistoryFile::load(data, "open-alerts");
        let open = journal.unresolved();
        let inherited = open.iter().filter(|alert| !contains(from_history, alert)).cloned().collect();
        OpenAlerts { file, journal, open, inherited: InheritedAlerts::new(inherited, now) }
    }

    /// Starts to save the open alerts of node `own`, if they have changed.
    pub(super) fn save(
        &mut self,
        own: NodeId,
        tracker: &AlertTracker,
        notifiers: &Notifiers,
        from_history: &InheritedAlerts,
        lock: &HistoryLock,
    ) {
        let has_destination = notifiers.names().next().is_some();
        let reported = tracker.reported_by(own).filter(|_| has_destination);
        let handed_over =
            tracker.active().chain(from_history.alerts()).filter(|alert| contains(&self.open, alert));
        let mut open = Vec::new();
        for alert in
            reported.chain(handed_over).chain(notifiers.relayed_and_queued()).chain(self.inherited.alerts())
        {
            if !contains(&open, &alert) {
                open.push(alert);
            }
        }
        for (state, alerts, others) in
            [(AlertState::Active, &open, &self.open), (AlertState::Resolved, &self.open, &open)]
        {
            for alert in alerts.iter().filter(|alert| !contains(others, alert)) {
                let text = alert.text.trim_start_matches("resolved: ").to_owned();
                self.journal.record(own, clock::wall().as_millis(), &Alert { state, text, ..alert.clone() });
            }
        }
        self.open = open;
        self.file.save(&self.journal, lock);
    }
}

fn contains(alerts: &[Alert], alert: &Alert) -> bool {
    alerts.iter().any(|other| other.is_same(alert))
}
