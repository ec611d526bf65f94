//! Read-only queries about this node: the single-node part of the admin API, and the input of the
//! metrics and alerts.

pub mod request;
mod trace_buffers;

use super::{Node, SharedNode, segment_monitor};
use crate::access::definitions::{self, EffectiveDefinition};
use crate::access::monitoring;
use crate::observability::alert_history::AlertHistory;
use crate::observability::alert_source::{AlertInputs, AlertMetricsSource, to_alert};
use crate::observability::host_state::HostState;
use crate::observability::log::{LogLine, recent};
use crate::observability::node_metrics::NodeMetrics;
use crate::os::host_stats::HostStats;
use crate::transport::Stream;
use crate::util::clock;
use broker_core::ids::NodeId;
use broker_core::internal::activity::{ActivityTracker, Diagnostics, SilenceDetector};
use broker_core::internal::admin::browse::NodeBrowser;
use broker_core::internal::alerts::Alerter;
use broker_core::internal::backlog::SegmentFiles;
use broker_core::internal::values::{FiringTest, ValueReport};
use broker_core::time::Instant;
use broker_core::view::health::Health;
use broker_core::view::{ListQuery, MonitoringView, SessionView, ShardStats, ShardView, TraceFilter};
use quorate_common::admin_types::node::{
    Alert, Client, Events, HomeSessionDetails, Latencies, LogEvent, NodeReport, NodeSessionReport,
    NodeStatus, Page, Topics,
};
use quorate_common::admin_types::{VerbatimJson, to_json};
use quorate_common::config::definitions::DestinationOptions;
use request::{ApiRequest, RequestError};
use serde_json::Value;
use std::path::PathBuf;
use trace_buffers::TraceBuffers;

/// State that the node keeps for the admin API.
#[derive(Debug, Default)]
pub(super) struct AdminApiState {
    /// The data directory; empty if the node has none.
    data: PathBuf,
    dashboards: Vec<String>,
    listeners: Vec<String>,
    traces: TraceBuffers,
    host: HostState,
    alerter: Option<Alerter>,
    alert_history: AlertHistory,
    alert_inputs: AlertInputs,
}

impl<S: Stream> Node<S> {
    /// Sets the data directory, for reporting disk usage.
    pub fn set_data_dir(&mut self, data: PathBuf) {
        self.inspect_state.data = data;
    }

    /// Sets the URLs of this node's dashboard, to which the other members' dashboards link.
    pub fn set_dashboards(&mut self, urls: Vec<String>) {
        self.inspect_state.dashboards = urls;
    }

    /// Adds the URL of a client listener to the node's report.
    pub fn add_listener_url(&mut self, url: String) {
        self.inspect_state.listeners.push(url);
    }

    /// The facts about the host that the core does not know.
    pub fn host_state(&mut self) -> &mut HostState {
        &mut self.inspect_state.host
    }

    /// Collects the current metrics.
    pub fn metrics(&self) -> NodeMetrics {
        NodeMetrics {
            view: self.broker.view().map(MonitoringView::node).unwrap_or_default(),
            fsync_latency: self.storage.synced(),
            host: HostStats::sample(&self.inspect_state.data),
            uptime_s: self.clock.now().saturating_since(Instant::ZERO).as_secs(),
        }
    }

    /// Like [`Self::metrics`], without the shards and the disk, whose figures need a scan.
    pub fn traffic_metrics(&self) -> NodeMetrics {
        NodeMetrics {
            view: self.browse().map(|browser| browser.traffic()).unwrap_or_default(),
            fsync_latency: self.storage.synced(),
            host: HostStats::sample_process(),
            uptime_s: self.clock.now().saturating_since(Instant::ZERO).as_secs(),
        }
    }

    /// A read-only view of the node's clients, sessions and messages.
    ///
    /// # Errors
    /// If the core provides none.
    pub fn browse(&self) -> Result<NodeBrowser<'_>, RequestError> {
        NodeBrowser::of(&*self.broker, self.clock.now()).ok_or(RequestError::NoView)
    }

    /// The records of devices and topics, if the core keeps them.
    pub fn activity(&mut self) -> Option<&mut ActivityTracker> {
        Diagnostics::of(&mut *self.broker)?.activity()
    }

    /// The Unix time in milliseconds on which the members agree, for bans and activity records.
    pub fn cluster_time_ms(&mut self) -> u64 {
        let now = self.clock.now();
        self.activity().map_or_else(|| clock::wall().as_millis(), |activity| activity.clock.now_ms(now))
    }

    /// Passes the replicated silence rules and the switch for presence topics to the core.
    pub(super) fn apply_monitoring_settings(&mut self) {
        let settings = self.settings();
        let Some(mut diagnostics) = Diagnostics::of(&mut *self.broker) else { return };
        diagnostics.publish_presence(monitoring::has_presence_topics(&settings));
        if let Some(activity) = diagnostics.activity() {
            activity.set_silence_rules(monitoring::silence_rules(&settings));
        }
    }

    /// Tells the core at which port the last connection was accepted.
    pub(super) fn set_port_of_last_client(&mut self, port: u16) {
        if let Some(diagnostics) = Diagnostics::of(&mut *self.broker) {
            diagnostics.set_local_port(self.last_conn, port);
        }
    }

    /// The health of the cluster as this node observes it.
    pub fn health(&self) -> Health {
        let mut health = self.broker.view().map(MonitoringView::health).unwrap_or_default();
        health.problems.extend_from_slice(&self.inspect_state.host.problems);
        health
    }

    /// Like [`Self::inspect`], after a read barrier if the request lists sessions or subscriptions, and after
    /// a comparison of the segment files if it asks for the node's status.
    ///
    /// # Errors
    /// See [`Self::inspect`].
    pub async fn inspect_after_barrier(
        shared: &SharedNode<S>,
        request: &ApiRequest,
    ) -> Result<Value, RequestError> {
        if matches!(request, ApiRequest::Sessions(_) | ApiRequest::Topics(_)) {
            Self::await_read_barrier(shared).await;
        } else if matches!(request, ApiRequest::Node) {
            segment_monitor::await_comparison(shared).await;
        }
        shared.borrow_mut().inspect(request)
    }

    /// Answers an admin API request.
    ///
    /// # Errors
    /// If the core does not provide a [`MonitoringView`] of its state, or too many traces are active.
    pub fn inspect(&mut self, request: &ApiRequest) -> Result<Value, RequestError> {
        if let ApiRequest::Trace(filter, after) = request {
            return self.read_trace(filter, *after);
        }
        let Some(view) = self.broker.view() else { return Err(RequestError::NoView) };
        Ok(match request {
            ApiRequest::Node => to_json(&self.status()),
            ApiRequest::Health => to_json(&self.health()),
            ApiRequest::Clients(query, order) => {
                to_json(&Page::from(view.clients(query, *order).map(Client::from)))
            }
            ApiRequest::Sessions(query) => to_json(&sessions(view, query, self.health().node.0)),
            ApiRequest::Topics(query) => to_json(&Topics::from(view.topics(query))),
            ApiRequest::Events(after) => to_json(&events(*after)),
            ApiRequest::Trace(..) => unreachable!("trace requests are handled above"),
        })
    }

    fn status(&mut self) -> NodeStatus<ShardView> {
        let health = self.health();
        let NodeMetrics { view, fsync_latency, host, uptime_s } = self.metrics();
        let led = || view.shards.iter().filter_map(|shard| shard.held.as_ref());
        let sum = |number: fn(&ShardStats) -> u64| led().map(number).sum::<u64>();
        let report = NodeReport {
            time_ms: clock::wall().as_millis(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            commit: quorate_common::version::commit().map(str::to_owned),
            uptime_s,
            connections: view.connections,
            connections_max: view.connections_max,
            shards_led: led().count() as u64,
            sessions: sum(|stats| stats.sessions),
            subscriptions: view.clean_subscriptions + sum(|stats| stats.subscriptions),
            retained: sum(|stats| stats.retained),
            messages_stored: sum(|stats| stats.messages),
            counters: (&view.counters).into(),
            latency: Latencies {
                acknowledged: (&view.latency.acknowledged).into(),
                delivered: (&view.latency.delivered).into(),
                replicated: (&view.latency.replicated).into(),
                synced: (&fsync_latency).into(),
            },
            memory_bytes: host.memory_bytes,
            cpu_ms: host.cpu_ms,
            disk_free_bytes: host.disk_free_bytes,
            disk_total_bytes: host.disk_total_bytes,
            disk_used_bytes: host.disk_used_bytes,
            is_catching_up: health.is_catching_up,
            has_damaged_backlog: !health.incomplete_copies.is_empty(),
            is_checking_backlog: self.segment_files().is_some_and(|files| files.is_checking()),
            dashboards: self.inspect_state.dashboards.clone(),
            listeners: self.inspect_state.listeners.clone(),
            // The host state is a few seconds old, and `safe-to-stop` must see a file that was just deleted.
            restart_obstacle: crate::storage::describe_damage(&self.storage.damaged_files())
                .or_else(|| self.inspect_state.host.restart_obstacle.clone()),
            archive: self.inspect_state.host.archive.clone(),
        };
        NodeStatus {
            report: Some(report.into()),
            shards: view.shards,
            health: Some(health),
            alerts: self.active_alerts().map(VerbatimJson::from).collect(),
        }
    }

    /// The firing alerts that this node shows.
    pub fn active_alerts(&self) -> impl Iterator<Item = Alert> {
        self.inspect_state.alerter.iter().flat_map(Alerter::active).map(to_alert)
    }

    /// The current time on the core's clock.
    pub(crate) fn now(&self) -> Instant {
        self.clock.now()
    }

    fn read_trace(&mut self, filter: &TraceFilter, after: u64) -> Result<Value, RequestError> {
        let (response, is_new) = self.inspect_state.traces.read(filter, after, self.clock.now())?;
        if is_new {
            self.broker.trace(self.inspect_state.traces.filters());
        }
        Ok(to_json(&response))
    }

    /// Moves the packets that the core traced in this event-loop turn into the trace buffers.
    /// Updates the core's trace filters if a trace has expired.
    pub(super) fn collect_traces(&mut self, now: Instant) {
        let traces = &mut self.inspect_state.traces;
        if traces.is_empty() {
            return;
        }
        if traces.add(self.broker.take_traced(), clock::wall().as_millis(), now) {
            self.broker.trace(traces.filters());
        }
    }
}

impl<S: Stream> AlertMetricsSource for Node<S> {
    fn alert_metrics(&self) -> (broker_core::view::NodeView, Health) {
        (self.broker.view().map(MonitoringView::concerns).unwrap_or_default(), self.health())
    }

    fn now(&self) -> Instant {
        self.clock.now()
    }

    fn member_differences(&self) -> Vec<String> {
        self.access.member_differences.clone()
    }

    fn bridges(&self) -> Vec<broker_core::internal::bridge::BridgeStatus> {
        self.bridge_statuses()
    }

    fn bridge_options(&self) -> Vec<std::sync::Arc<quorate_common::config::BridgeOptions>> {
        self.runnable_bridges()
    }

    fn stuck_sessions(&self) -> Vec<String> {
        let Ok(browser) = self.browse() else { return Vec::new() };
        browser
            .stuck_messages()
            .filter(|stuck| stuck.is_blocking())
            .map(|stuck| stuck.client.to_owned())
            .collect()
    }

    fn absent_recorders(&self) -> Vec<String> {
        let Ok(browser) = self.browse() else { return Vec::new() };
        browser.absent_recorders().map(str::to_owned).collect()
    }

    fn locked_queues(&self) -> Vec<String> {
        self.browse().map(|browser| browser.locked_queues().collect()).unwrap_or_default()
    }

    fn refused_readers(&self) -> u64 {
        self.authenticator.refused_readers
    }

    fn damaged_segments(&mut self) -> usize {
        self.segment_files().map_or(0, SegmentFiles::poll_damage)
    }

    fn storage_state(
        &self,
    ) -> (broker_core::view::LatencyHistogram, std::collections::BTreeMap<String, String>) {
        (self.storage.synced(), self.storage.damaged_files())
    }

    fn host_state(&mut self) -> &mut HostState {
        Node::host_state(self)
    }

    fn retained_topics(&self, filter: &broker_core::TopicFilter) -> Vec<broker_core::TopicName> {
        let Ok(browser) = self.browse() else { return Vec::new() };
        browser.retained(Some(filter)).map(|message| message.topic.clone()).collect()
    }

    fn silence(&mut self) -> Option<&mut SilenceDetector> {
        Some(&mut self.activity()?.silence)
    }

    fn values(&mut self, is_firing: FiringTest<'_>) -> ValueReport {
        let now = self.clock.now();
        Diagnostics::of(&mut *self.broker).map(|it| it.observe_values(now, is_firing)).unwrap_or_default()
    }

    fn dashboards(&self) -> &[String] {
        &self.inspect_state.dashboards
    }

    fn alerter(&mut self) -> &mut Option<Alerter> {
        &mut self.inspect_state.alerter
    }

    fn alert_history(&mut self) -> &mut AlertHistory {
        &mut self.inspect_state.alert_history
    }

    fn alert_inputs(&mut self) -> &mut AlertInputs {
        &mut self.inspect_state.alert_inputs
    }

    fn alert_destinations(&self) -> Vec<EffectiveDefinition<DestinationOptions>> {
        definitions::destinations(&self.inspect_state.alert_inputs.file, &self.settings())
    }

    fn announce(&mut self, topic: &str, text: String) {
        let now = self.clock.now();
        self.broker.announce(now, topic, text);
        self.schedule_turn();
    }
}

/// The node of a session's client. A standalone or federated node serves only its `own` clients, and so
/// records no node ID for them.
pub(crate) fn gateway_node(recorded: NodeId, own: u32) -> u32 {
    if recorded == NodeId::default() { own } else { recorded.0 }
}

/// Lists sessions, each with its user if this node leads the session's shard.
fn sessions(view: &dyn MonitoringView, query: &ListQuery, own: u32) -> Page<NodeSessionReport> {
    let with_user = |session: SessionView| NodeSessionReport {
        client: session.client.to_string(),
        home: session.home.map(|home| HomeSessionDetails {
            shard: Some(home.shard.0),
            user: view.session_user(home.shard, &session.client).map(|user| user.to_string()),
            connected_to: home.connected_to.map(|node| gateway_node(node, own)),
            subscriptions: Some(home.subscriptions),
            expires_in_s: home.expires_in_s,
        }),
        messages: session.messages,
        bytes: session.bytes,
    };
    view.sessions(query).map(with_user).into()
}

fn events(after: u64) -> Events {
    let to_event = |LogLine { seq, time_ms, level, event, text }| {
        VerbatimJson::from(LogEvent { seq, time_ms, level: level.to_owned(), event: event.to_owned(), text })
    };
    // Other threads log concurrently. Lines added after `last` is read are left for the next
    // request.
    let last = recent().last();
    let lines = recent().after(after).into_iter().filter(|line| line.seq <= last);
    Events { events: lines.map(to_event).collect(), last: Some(last) }
}
