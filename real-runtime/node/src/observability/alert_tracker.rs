//! Tracks active alerts, and decides which state changes this node reports.

use super::alert_routing::AlertRouting;
use crate::access::definitions::Effective;
use broker_core::ids::NodeId;
use broker_core::internal::activity::Silence;
use broker_core::internal::bridge::BridgeStatus;
use broker_core::time::{Duration, Instant};
use broker_core::view::NodeView;
use broker_core::view::health::Health;
use quorate_common::admin_types::node::{Alert, AlertState};
use quorate_common::config::definitions::DestinationOptions;
use std::collections::{BTreeMap, BTreeSet};

/// How long a condition must be absent before its alert is resolved. This prevents repeated
/// notifications for a flapping condition.
const RESOLVE_DELAY: Duration = Duration::from_secs(10);

/// The node on which the alert rules are evaluated.
pub trait AlertHost {
    /// The node's metrics and cluster health for the alert rules. Omits metrics that are expensive
    /// to collect.
    fn alert_metrics(&self) -> (NodeView, Health);
    /// The files and security settings in which the members differ.
    fn member_differences(&self) -> Vec<String>;

    /// The number of files with queued messages that cannot be read.
    fn damaged_segments(&mut self) -> usize;

    /// The clients that are stuck on a message in a shard that this node leads.
    fn stuck_sessions(&self) -> Vec<String>;

    /// The bridges as this node sees them.
    fn bridges(&self) -> Vec<BridgeStatus>;
    /// The current time on the core's clock.
    fn now(&self) -> Instant;
    /// The watched topics, if the node records activity.
    fn silence(&mut self) -> Option<&mut Silence>;
    /// The alerts raised on this node.
    fn alert_tracker(&mut self) -> &mut AlertTracker;
    fn alert_routing(&mut self) -> &mut AlertRouting;
    /// The replicated destinations, and those of the node's file that they do not override.
    fn alert_destinations(&self) -> Vec<Effective<DestinationOptions>>;
    /// Publishes a message that originates from the node itself.
    fn announce(&mut self, topic: &str, text: String);
}

/// An alert condition that currently holds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Condition {
    /// The name of the alert.
    pub alert: &'static str,
    /// The affected node, or empty if the condition concerns the whole cluster.
    pub about: String,
    /// The problem and its remedy.
    pub text: String,
    /// How long the condition must hold before the alert fires.
    pub delay: Duration,
    /// Whether all members observe the condition, so that only one of them should report it.
    pub is_shared: bool,
}

/// The alerts of a node.
#[derive(Debug, Default)]
pub struct AlertTracker {
    /// The conditions that hold or have recently cleared, by alert name and affected node.
    entries: BTreeMap<(&'static str, String), Entry>,
    /// The active alerts whose state the members replicate.
    replicated: Vec<Alert>,
    reports_replicated: bool,
}

#[derive(Debug)]
struct Entry {
    condition: Condition,
    since: Instant,
    since_ms: u64,
    /// The node that reports this alert. `None` until the alert is active.
    reporter: Option<NodeId>,
    /// When the alert's condition stopped holding. `None` while it holds.
    cleared_at: Option<Instant>,
}

impl AlertTracker {
    /// The active alerts.
    pub fn active(&self) -> impl Iterator<Item = Alert> {
        self.entries
            .values()
            .filter(|entry| entry.reporter.is_some())
            .map(|entry| entry.alert(AlertState::Active))
            .chain(self.replicated.iter().cloned())
    }

    /// The active alerts that the node `own` reports.
    pub fn reported_by(&self, own: NodeId) -> impl Iterator<Item = Alert> {
        self.entries
            .values()
            .filter(move |entry| entry.reporter == Some(own))
            .map(|entry| entry.alert(AlertState::Active))
            .chain(self.replicated.iter().filter(|_| self.reports_replicated).cloned())
    }

    /// Replaces the alerts that fire and resolve outside this tracker.
    pub fn set_replicated(&mut self, active: Vec<Alert>, is_reporter: bool) {
        (self.replicated, self.reports_replicated) = (active, is_reporter);
    }

    /// Records the current conditions, and returns the notifications that this node
    /// must send. A condition that all members observe is reported by the lowest node ID in `up`.
    /// If that node fails, the next one takes over.
    pub fn update(
        &mut self,
        conditions: Vec<Condition>,
        own: NodeId,
        up: &BTreeSet<NodeId>,
        (now, now_ms): (Instant, u64),
    ) -> Vec<Alert> {
        let lowest = up.first().copied().unwrap_or(own);
        let mut changes = Vec::new();
        for entry in self.entries.values_mut() {
            entry.cleared_at.get_or_insert(now);
        }
        for condition in conditions {
            let key = (condition.alert, condition.about.clone());
            let entry = self.entries.entry(key).or_insert_with(|| Entry {
                condition: condition.clone(),
                since: now,
                since_ms: now_ms,
                reporter: None,
                cleared_at: None,
            });
            (entry.condition, entry.cleared_at) = (condition, None);
            if entry.reporter.is_none() && now.saturating_since(entry.since) >= entry.condition.delay {
                entry.reporter = Some(if entry.condition.is_shared { lowest } else { own });
                changes.push((entry.alert(AlertState::Active), entry.reporter));
            }
        }
        self.entries.retain(|_, entry| {
            let surviving_reporter =
                |reporter| if up.contains(&reporter) || reporter == own { reporter } else { lowest };
            entry.reporter = entry.reporter.map(surviving_reporter);
            let Some(cleared_at) = entry.cleared_at else { return true };
            if entry.reporter.is_some() && now.saturating_since(cleared_at) < RESOLVE_DELAY {
                return true;
            }
            if entry.reporter.is_some() {
                changes.push((entry.alert(AlertState::Resolved), entry.reporter));
            }
            false
        });
        changes.into_iter().filter(|(_, reporter)| *reporter == Some(own)).map(|(alert, _)| alert).collect()
    }
}

impl Entry {
    fn alert(&self, state: AlertState) -> Alert {
        let Condition { alert, about, text, .. } = &self.condition;
        let text = match state {
            AlertState::Active => text.clone(),
            AlertState::Resolved => format!("resolved: {text}"),
        };
        Alert { alert: (*alert).to_owned(), about: about.clone(), state, text, since_ms: self.since_ms }
    }
}

#[cfg(test)]
mod tests {
    use super::{Alert, AlertState, AlertTracker, Condition, Duration, Instant, NodeId};

    fn down(node: u32) -> Condition {
        let about = format!("node {node}");
        Condition {
            alert: "node_down",
            text: about.clone(),
            about,
            delay: Duration::from_secs(10),
            is_shared: true,
        }
    }

    fn summarize(alerts: &[Alert]) -> Vec<(&str, AlertState)> {
        alerts.iter().map(|alert| (&*alert.about, alert.state)).collect()
    }

    #[test]
    fn alert_is_reported_once_when_firing_and_once_when_resolved() {
        let mut tracker = AlertTracker::default();
        let mut at = |seconds: u64, conditions: &[Condition], up: [u32; 2]| {
            let now = (Instant::from_millis(seconds * 1_000), seconds);
            let alerts = tracker.update(conditions.to_vec(), NodeId(4), &up.map(NodeId).into(), now);
            summarize(&alerts).into_iter().map(|(about, state)| (about.to_owned(), state)).collect::<Vec<_>>()
        };
        let changes = |node: u32, state| vec![(format!("node {node}"), state)];
        assert!(at(0, &[down(2)], [4, 5]).is_empty(), "a short outage may be a restart");
        assert!(
            at(5, &[], [4, 5]).is_empty() && at(6, &[down(2)], [4, 5]).is_empty(),
            "the delay starts again after the node was up"
        );
        assert_eq!(at(16, &[down(2)], [4, 5]), changes(2, AlertState::Active));
        assert!(at(17, &[down(2)], [4, 5]).is_empty());
        assert!(
            at(18, &[], [4, 5]).is_empty() && at(20, &[down(2)], [4, 5]).is_empty(),
            "a flapping condition is not reported again"
        );
        assert!(at(21, &[down(3)], [4, 5]).is_empty());
        assert_eq!(
            at(31, &[down(3)], [4, 5]),
            [changes(3, AlertState::Active), changes(2, AlertState::Resolved)].concat()
        );
        // Node 1 comes back unaware of the alert, so node 4 remains the reporter.
        assert!(at(32, &[], [1, 4]).is_empty());
        assert_eq!(at(45, &[], [1, 4]), changes(3, AlertState::Resolved));
        // Node 1 reports the next alert and then fails, so node 4 takes over.
        assert!(at(50, &[down(3)], [1, 4]).is_empty() && at(60, &[down(3)], [1, 4]).is_empty());
        assert!(at(61, &[down(3)], [4, 5]).is_empty() && at(62, &[], [4, 5]).is_empty());
        assert_eq!(at(72, &[], [1, 4]), changes(3, AlertState::Resolved));
    }
}
