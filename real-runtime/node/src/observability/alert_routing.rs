//! The alert destinations of this node, and the last known destinations of the other members.

use broker_core::ids::NodeId;
use quorate_common::admin_types::node::Alert;
use quorate_common::config::definitions::DestinationOptions;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::fmt;
use std::rc::Rc;
use std::time::Duration;

/// The undelivered notifications of one destination.
pub trait DeliveryQueue {
    fn contains(&self, alert: &Alert) -> bool;
}

impl fmt::Debug for dyn DeliveryQueue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("DeliveryQueue")
    }
}

#[derive(Debug, Default)]
pub struct AlertRouting {
    /// The alert destinations in this node's configuration file.
    pub file: Vec<DestinationOptions>,
    /// The names of the destinations that this node notifies.
    pub in_use: BTreeSet<String>,
    /// The queues of those destinations.
    pub queues: Vec<Rc<dyn DeliveryQueue>>,
    /// Each member's alert state at the latest poll, ordered by node ID. `None` if it did not respond.
    pub members: Vec<(NodeId, Option<MemberAlerts>)>,
    /// The bridges and alert destinations in which the members' configuration files differ.
    pub differences: Vec<ConfigDifference>,
    /// The members whose clocks differ from the others', each with its lead in seconds.
    pub clock_offsets: Vec<(NodeId, i64)>,
    /// Set if this node reports silent topics: the Unix time up to which it knows the other members'
    /// messages.
    pub silence_known_ms: Option<u64>,
}

impl AlertRouting {
    /// See [`MemberAlerts::undelivered`].
    pub fn undelivered(&self, reported: &[Alert]) -> Vec<(String, String)> {
        let queued = reported.iter().filter(|alert| self.queues.iter().any(|queue| queue.contains(alert)));
        queued.map(|alert| (alert.alert.clone(), alert.about.clone())).collect()
    }
}

/// The destinations that a member notifies, and the active alerts that it reports.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct MemberAlerts {
    pub destinations: BTreeSet<String>,
    pub reported: Vec<Alert>,
    /// The name and the subject of each reported alert that a destination has not accepted yet.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub undelivered: Vec<(String, String)>,
    /// See [`AlertTracker::stages`](super::alert_tracker::AlertTracker::stages).
    pub stages: Vec<(String, String, u64)>,
    /// See [`AlertTracker::holding`](super::alert_tracker::AlertTracker::holding).
    pub holding: BTreeSet<(String, String)>,
    /// See [`AlertTracker::resolutions`](super::alert_tracker::AlertTracker::resolutions).
    pub resolutions: Vec<(Alert, Duration)>,
    /// See [`AlertTracker::observed`](super::alert_tracker::AlertTracker::observed).
    pub observed: Vec<Alert>,
    /// The member's Unix time in milliseconds.
    pub wall_ms: Option<u64>,
}

impl MemberAlerts {
    /// The stage at which the member has last notified `alert`. It rises with each reminder.
    pub fn stage(&self, alert: &Alert) -> u64 {
        let found = self.stages.iter().find(|(name, about, _)| *name == alert.alert && *about == alert.about);
        found.map_or(0, |(.., stage)| *stage)
    }
}

/// A bridge or a destination that some members' files lack, or define differently.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfigDifference {
    /// The kind and name of the bridge or alert destination, such as "bridge central".
    pub about: String,
    /// The problem and its remedy.
    pub text: String,
}
