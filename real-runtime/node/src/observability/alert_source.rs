//! The state of a node that the alert rules read.

use super::alert_history::AlertHistory;
use super::host_state::HostState;
use crate::access::definitions::EffectiveDefinition;
use broker_core::ids::NodeId;
use broker_core::internal::activity::SilenceDetector;
use broker_core::internal::alerts::{Alerter, Notification};
use broker_core::internal::bridge::BridgeStatus;
use broker_core::internal::values::{FiringTest, ValueReport};
use broker_core::time::Instant;
use broker_core::view::health::Health;
use broker_core::view::{LatencyHistogram, NodeView};
use broker_core::{TopicFilter, TopicName};
use quorate_common::admin_types::node::{Alert, AlertState};
use quorate_common::config::BridgeOptions;
use quorate_common::config::definitions::DestinationOptions;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The node on which the alert rules are evaluated.
pub trait AlertMetricsSource {
    /// The node's metrics and cluster health for the alert rules. Omits metrics that are expensive
    /// to collect.
    fn alert_metrics(&self) -> (NodeView, Health);
    /// The files and security settings in which the members differ.
    fn member_differences(&self) -> Vec<String>;

    /// The number of damaged files of queued messages that were found since the node last had all its files.
    /// Each damage is returned at least once.
    fn damaged_segments(&mut self) -> usize;

    /// The clients that are stuck on a message in a shard that this node leads.
    fn stuck_sessions(&self) -> Vec<String>;

    /// The disconnected clients with a recording subscription in a shard that this node leads.
    fn absent_recorders(&self) -> Vec<String>;

    /// The clients and shared subscriptions with a locked queue in a shard that this node leads.
    fn locked_queues(&self) -> Vec<String>;

    /// The number of failed logins for the archive's history.
    fn refused_readers(&self) -> u64;

    /// The durations of the log's syncs, and its damaged files with their damage.
    fn storage_state(&self) -> (LatencyHistogram, BTreeMap<String, String>);
    fn host_state(&mut self) -> &mut HostState;
    /// The topics that match `filter` and have a retained message in a shard that this node leads.
    fn retained_topics(&self, filter: &TopicFilter) -> Vec<TopicName>;

    /// The bridges as this node sees them.
    fn bridges(&self) -> Vec<BridgeStatus>;
    /// The options of the bridges that this node can run.
    fn bridge_options(&self) -> Vec<Arc<BridgeOptions>>;
    /// The current time on the core's clock.
    fn now(&self) -> Instant;
    /// The watched topics, if the node records activity.
    fn silence(&mut self) -> Option<&mut SilenceDetector>;
    /// The findings of the value rules.
    fn values(&mut self, is_firing: FiringTest<'_>) -> ValueReport;
    /// The URLs of this node's monitoring listeners.
    fn dashboards(&self) -> &[String];
    /// The state machine of the alerts, once they have started.
    fn alerter(&mut self) -> &mut Option<Alerter>;
    fn alert_history(&mut self) -> &mut AlertHistory;
    fn alert_inputs(&mut self) -> &mut AlertInputs;
    /// The replicated destinations, and those of the node's file that they do not override.
    fn alert_destinations(&self) -> Vec<EffectiveDefinition<DestinationOptions>>;
    /// Publishes a message that originates from the node itself.
    fn announce(&mut self, topic: &str, text: String);
}

/// The results of other tasks that the alerts need.
#[derive(Debug, Default)]
pub struct AlertInputs {
    /// The alert destinations in this node's configuration file.
    pub file: Vec<DestinationOptions>,
    /// The bridges and alert destinations in which the members' configuration files differ.
    pub differences: Vec<ConfigDifference>,
    /// The members whose clocks differ from the others', each with its lead in seconds.
    pub clock_offsets: Vec<(NodeId, i64)>,
    /// The cluster time up to which this node knows the messages of a majority, and the same time on the core's clock.
    pub messages_known_at: Option<(u64, Instant)>,
}

/// A bridge or a destination that some members' files lack, or define differently.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfigDifference {
    /// The kind and name of the bridge or alert destination, such as "bridge central".
    pub about: String,
    /// The problem and its remedy.
    pub text: String,
}

/// The form of `notification` for the API, the log and MQTT. It has no values from payloads.
pub fn to_alert(notification: Notification) -> Alert {
    let Notification { alert, about, is_firing, occurrence, since_ms, text, link, reading: _ } = notification;
    let (state, text) = match is_firing {
        true => (AlertState::Active, text),
        false => (AlertState::Resolved, format!("resolved: {text}")),
    };
    Alert { alert, about, state, text, since_ms, occurrence, link }
}
