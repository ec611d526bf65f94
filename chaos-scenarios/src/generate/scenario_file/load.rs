//! Estimates the cost of a run, so that an oversized scenario is refused before it starts.

use super::fields::TableVisitor;
use super::limits::{EVENTS_MAX, TRAFFIC_BYTES_MAX};
use broker_core::{TopicFilter, TopicName};
use sim::scenario::{Action, Architecture, Scenario, Workload};

/// The simulator's shortest pause between two operations of a workload.
const PAUSE_NS_MIN: u64 = 100_000;
/// Approximate simulator events per client operation and replica, measured with QoS 2.
const EVENTS_PER_OPERATION: u64 = 13;
const EVENTS_PER_DELIVERY: u64 = 9;
const EVENTS_PER_IDLE_SHARD_SECOND: u64 = 8;
/// The filters of each client that the estimate considers. The bound keeps the estimate fast.
const FILTERS_SAMPLED: usize = 8;

/// Rejects a scenario whose run would exceed the limits on events or traffic.
pub(super) fn check(fields: &mut TableVisitor<'_>, scenario: &Scenario) {
    let workloads = || scenario.clients.iter().filter_map(|client| client.workload.as_ref());
    let filters: Vec<Vec<TopicFilter>> = workloads().map(sampled_filters).collect();
    let (mut events, mut bytes) = (0, 0);
    for workload in workloads() {
        let until = workload.until.min(scenario.phases.heal_at());
        let mean_pause_ns = ((workload.pause_ms.min + workload.pause_ms.max) * 500_000).max(PAUSE_NS_MIN);
        let operations = until.as_nanos().saturating_sub(workload.from.as_nanos()) / mean_pause_ns;
        let subscribers = subscribers(workload, &filters);
        let payload = workload.payload_bytes.min.midpoint(workload.payload_bytes.max);
        events += operations * (EVENTS_PER_OPERATION + subscribers * EVENTS_PER_DELIVERY);
        bytes = (operations * payload * (1 + subscribers)).saturating_add(bytes);
    }
    for step in &scenario.steps {
        events += EVENTS_PER_OPERATION;
        if let Action::Publish(publish) = &step.action {
            bytes = bytes.saturating_add(publish.payload_bytes.unwrap_or(0).into());
        }
    }
    let nodes = scenario.topology.nodes.len() as u64;
    let events = match scenario.architecture {
        Architecture::Centralized => events,
        Architecture::Federated(_) => events * nodes.div_ceil(2),
        Architecture::Ownership { shards, replicas } => {
            let idle = scenario.phases.safety_ms / 1_000 * u64::from(shards) * EVENTS_PER_IDLE_SHARD_SECOND;
            (events + idle) * nodes.min(replicas.into())
        }
    };
    fields.ensure(bytes <= TRAFFIC_BYTES_MAX, "client", || {
        format!(
            "the clients would transfer about {} MiB, but the limit is {} MiB; lower `payload` or `duration`",
            bytes >> 20,
            TRAFFIC_BYTES_MAX >> 20
        )
    });
    fields.ensure(events <= EVENTS_MAX, "client", || {
        format!(
            "a run would take about {} million events, but the limit is {} million; lower `duration`, raise \
             `every` or use fewer clients",
            events.div_ceil(1_000_000),
            EVENTS_MAX / 1_000_000
        )
    });
}

fn sampled_filters(workload: &Workload) -> Vec<TopicFilter> {
    let sample = workload.subscriptions.iter().take(FILTERS_SAMPLED);
    sample.filter_map(|subscription| TopicFilter::parse(&subscription.filter).ok()).collect()
}

/// The number of clients that subscribe to the first topic of `workload`.
fn subscribers(workload: &Workload, filters: &[Vec<TopicFilter>]) -> u64 {
    let topic = workload.topics.first().and_then(|topic| TopicName::parse(topic.as_str().into()).ok());
    let Some(topic) = topic else { return 0 };
    filters.iter().filter(|filters| filters.iter().any(|filter| filter.matches(&topic))).count() as u64
}
