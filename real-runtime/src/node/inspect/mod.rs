//! Read-only queries about this node: the single-node part of the admin API, and the input of the
//! metrics and alerts.

pub(crate) mod request;
mod trace_buffers;

use super::Node;
#[cfg(not(madsim))]
use crate::observability::alerts::{AlertHost, AlertTracker};
use crate::observability::log::{Line, recent};
use crate::observability::node_metrics::NodeMetrics;
use crate::os::host_stats::Machine;
use crate::transport::Stream;
use crate::util::clock;
use broker_core::time::Instant;
use broker_core::view::health::Health;
use broker_core::view::{LATENCY_BOUNDS_US, Latency, ListQuery, SessionView, TraceFilter, View};
use request::ApiRequest;
use serde_json::{Value, json};
use std::path::PathBuf;
use trace_buffers::Traces;

/// State that the node keeps for the admin API.
#[derive(Debug, Default)]
pub(super) struct AdminState {
    /// The data directory; empty if the node has none.
    data: PathBuf,
    traces: Traces,
    #[cfg(not(madsim))]
    ledger: AlertTracker,
}

impl<S: Stream> Node<S> {
    /// Sets the data directory, for reporting disk usage.
    pub(crate) fn set_data_dir(&mut self, data: PathBuf) {
        self.looked.data = data;
    }

    /// Collects the current metrics.
    pub(crate) fn numbers(&self) -> NodeMetrics {
        NodeMetrics {
            view: self.broker.view().map(View::node).unwrap_or_default(),
            synced: self.storage.synced(),
            machine: Machine::look(&self.looked.data),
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
    /// A message that explains why the request cannot be answered.
    pub(crate) fn look(&mut self, inquiry: &ApiRequest) -> Result<Value, String> {
        if let ApiRequest::Trace(of, after) = inquiry {
            return self.read_trace(of, *after);
        }
        let Some(view) = self.broker.view() else { return Err("this node shows nothing".to_owned()) };
        Ok(match inquiry {
            ApiRequest::Node => self.report(),
            ApiRequest::Health => json!(self.health()),
            ApiRequest::Clients(wanted, order) => json!(view.clients(wanted, *order)),
            ApiRequest::Sessions(wanted) => sessions(view, wanted),
            ApiRequest::Topics(wanted) => json!(view.topics(wanted)),
            ApiRequest::Events(after) => events(*after),
            ApiRequest::Trace(..) => unreachable!("it was answered above"),
        })
    }

    fn report(&self) -> Value {
        let NodeMetrics { view, synced, machine, uptime_s } = self.numbers();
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
        json!(self.looked.ledger.active().collect::<Vec<_>>())
    }

    #[cfg(madsim)]
    fn active_alerts(&self) -> Value {
        json!([])
    }

    /// The current time on the core's clock.
    pub(crate) fn now(&self) -> Instant {
        self.clock.now()
    }

    fn read_trace(&mut self, of: &TraceFilter, after: u64) -> Result<Value, String> {
        let (seen, is_new) = self.looked.traces.read(of, after, self.clock.now())?;
        if is_new {
            self.broker.trace(self.looked.traces.wanted());
        }
        Ok(seen)
    }

    /// Stores the trace events of this turn.
    pub(super) fn gather_traces(&mut self, now: Instant) {
        let traces = &mut self.looked.traces;
        if !traces.is_empty() && traces.add(self.broker.take_traced(), clock::wall().as_millis(), now) {
            self.broker.trace(traces.wanted());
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
        &mut self.looked.ledger
    }

    fn announce(&mut self, topic: &str, text: String) {
        let now = self.clock.now();
        self.broker.announce(now, topic, text);
        self.mark();
    }
}

/// Lists sessions, each with its user if this node leads the session's shard.
fn sessions(view: &dyn View, wanted: &ListQuery) -> Value {
    let with_user = |session: SessionView| {
        let mut row = json!(session);
        if let Some(home) = &session.home {
            row["home"]["user"] = json!(view.session_user(home.shard, &session.client));
        }
        row
    };
    json!(view.sessions(wanted).map(with_user))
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
