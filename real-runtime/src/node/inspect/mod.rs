//! Read-only queries about this node: the single-node part of the admin API, and the input of the
//! metrics and alerts.

pub(crate) mod request;
mod trace_buffers;

use super::Node;
#[cfg(not(madsim))]
use crate::observability::alerts::{AlertHost, AlertTracker};
use crate::observability::log::{Line, recent};
use crate::observability::node_metrics::NodeMetrics;
use crate::os::host_stats::HostStats;
use crate::transport::Stream;
use crate::util::clock;
use broker_core::time::Instant;
use broker_core::view::health::Health;
use broker_core::view::{LATENCY_BOUNDS_US, Latency, ListQuery, SessionView, TraceFilter, View};
use request::{ApiRequest, RequestError};
use serde_json::{Value, json};
use std::path::PathBuf;
use trace_buffers::Traces;

/// State that the node keeps for the admin API.
#[derive(Debug, Default)]
pub(super) struct InspectState {
    /// The data directory; empty if the node has none.
    data: PathBuf,
    traces: Traces,
    #[cfg(not(madsim))]
    alerts: AlertTracker,
}

impl<S: Stream> Node<S> {
    /// Sets the data directory, for reporting disk usage.
    pub(crate) fn set_data_dir(&mut self, data: PathBuf) {
        self.inspect_state.data = data;
    }

    /// Collects the current metrics.
    pub(crate) fn metrics(&self) -> NodeMetrics {
        NodeMetrics {
            view: self.broker.view().map(View::node).unwrap_or_default(),
            synced: self.storage.synced(),
            machine: HostStats::sample(&self.inspect_state.data),
            uptime_s: self.clock.now().saturating_since(Instant::ZERO).as_secs(),
        }
    }

    /// The health of the cluster as this node observes it.
    pub(crate) fn health(&self) -> Health {
        self.broker.view().and_then(View::health).unwrap_or_default()
    }

    /// Answers an admin API request.
    ///
    /// # Errors
    /// If the core provides no view, or too many traces are active.
    pub(crate) fn inspect(&mut self, request: &ApiRequest) -> Result<Value, RequestError> {
        if let ApiRequest::Trace(filter, after) = request {
            return self.read_trace(filter, *after);
        }
        let Some(view) = self.broker.view() else { return Err(RequestError::NoView) };
        Ok(match request {
            ApiRequest::Node => self.report(),
            ApiRequest::Health => json!(self.health()),
            ApiRequest::Clients(query, order) => json!(view.clients(query, *order)),
            ApiRequest::Sessions(query) => sessions(view, query),
            ApiRequest::Topics(query) => json!(view.topics(query)),
            ApiRequest::Events(after) => events(*after),
            ApiRequest::Trace(..) => unreachable!("trace requests are handled above"),
        })
    }

    fn report(&self) -> Value {
        let NodeMetrics { view, synced, machine, uptime_s } = self.metrics();
        let held = || view.shards.iter().filter_map(|shard| shard.held.as_ref());
        let sum = |number: fn(&broker_core::view::ShardStats) -> u64| held().map(number).sum::<u64>();
        let counters = &view.counters;
        let report = json!({
            "time_ms": clock::wall().as_millis(),
            "version": env!("CARGO_PKG_VERSION"),
            "uptime_s": uptime_s,
            "connections": view.connections,
            "connections_max": view.connections_max,
            "shards_led": held().count(),
            "sessions": sum(|held| held.sessions),
            "subscriptions": view.clean_subscriptions + sum(|held| held.subscriptions),
            "retained": sum(|held| held.retained),
            "messages_stored": sum(|held| held.messages),
            "counters": {
                "messages_received": counters.messages_received,
                "messages_sent": counters.messages_sent,
                "messages_dropped": counters.messages_dropped.values().sum::<u64>(),
                "bytes_received": counters.bytes_received,
                "bytes_sent": counters.bytes_sent,
                "packets_received": counters.packets_received,
                "packets_sent": counters.packets_sent,
                "connects": counters.connects,
                "refused": counters.refused.values().sum::<u64>(),
            },
            "latency": {
                "acknowledged": latency(&view.latency.acknowledged),
                "delivered": latency(&view.latency.delivered),
                "replicated": latency(&view.latency.replicated),
                "synced": latency(&synced),
            },
            "memory_bytes": machine.memory_bytes,
            "cpu_ms": machine.cpu_ms,
            "disk_free_bytes": machine.disk_free_bytes,
            "disk_total_bytes": machine.disk_total_bytes,
            "disk_used_bytes": machine.disk_used_bytes,
        });
        json!({ "report": report, "shards": view.shards, "health": self.health(), "alerts": self.active_alerts() })
    }

    #[cfg(not(madsim))]
    fn active_alerts(&self) -> Value {
        json!(self.inspect_state.alerts.active().collect::<Vec<_>>())
    }

    #[cfg(madsim)]
    fn active_alerts(&self) -> Value {
        json!([])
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
        Ok(response)
    }

    /// Stores the trace events of this turn.
    pub(super) fn collect_traces(&mut self, now: Instant) {
        let traces = &mut self.inspect_state.traces;
        if !traces.is_empty() && traces.add(self.broker.take_traced(), clock::wall().as_millis(), now) {
            self.broker.trace(traces.filters());
        }
    }
}

#[cfg(not(madsim))]
impl<S: Stream> AlertHost for Node<S> {
    fn alert_metrics(&self) -> (broker_core::view::NodeView, Health) {
        (self.broker.view().map(View::concerns).unwrap_or_default(), self.health())
    }

    fn now(&self) -> Instant {
        self.clock.now()
    }

    fn alert_tracker(&mut self) -> &mut AlertTracker {
        &mut self.inspect_state.alerts
    }

    fn announce(&mut self, topic: &str, text: String) {
        let now = self.clock.now();
        self.broker.announce(now, topic, text);
        self.schedule_turn();
    }
}

/// Lists sessions, each with its user if this node leads the session's shard.
fn sessions(view: &dyn View, query: &ListQuery) -> Value {
    let with_user = |session: SessionView| {
        let mut row = json!(session);
        if let Some(home) = &session.home {
            row["home"]["user"] = json!(view.session_user(home.shard, &session.client));
        }
        row
    };
    json!(view.sessions(query).map(with_user))
}

fn events(after: u64) -> Value {
    let line = |line: &Line| json!({ "seq": line.seq, "time_ms": line.time_ms, "level": line.level, "event": line.event, "text": line.text });
    // Other threads log concurrently. Lines added after `last` is read are left for the next
    // request.
    let last = recent().last();
    let lines = recent().after(after);
    let lines = lines.iter().filter(|line| line.seq <= last);
    json!({ "events": lines.map(line).collect::<Vec<_>>(), "last": last })
}

fn latency(latency: &Latency) -> Value {
    json!({ "bounds_us": LATENCY_BOUNDS_US, "counts": latency.counts, "sum_us": latency.sum_us })
}
