//! The quantities that a run measures.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// From this load on, a queue does not drain.
pub(crate) const SATURATED_PERCENT: f64 = 95.0;

/// The values of one run. A metric that does not apply to the run is absent.
pub(crate) type RunSample = BTreeMap<Metric, f64>;

/// A *reading* is a message that an application produced. Latencies count from then, and cover only the
/// readings that arrived.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Metric {
    /// The percentage of required QoS 1 and 2 deliveries of acknowledged messages that never happened.
    LostPercent,
    /// The percentage of expected QoS 0 deliveries of sent messages that never happened.
    LostQos0Percent,
    /// Produced messages that were neither acknowledged nor delivered. With QoS 0, those that were never
    /// sent.
    UnacceptedPercent,
    /// The unaccepted QoS 1 and 2 readings, plus the lost share of the accepted ones.
    UndeliveredPercent,
    /// Like `UndeliveredPercent`, for QoS 0.
    UndeliveredQos0Percent,
    /// Surplus copies for a client or for a shared subscription, relative to the first copies.
    DuplicatedPercent,
    /// Surplus copies, and deliveries after a later message of the same publisher.
    DuplicatedOrReorderedPercent,
    P50Ms,
    P99Ms,
    /// The median latency with publisher and subscriber at the same site.
    LocalP50Ms,
    LocalP99Ms,
    /// The 90th percentile of the latency to connected subscribers, in the second half of the run. It grows
    /// if the nodes fall behind.
    SteadyP90Ms,
    /// The deliveries of the second half of the run, except those that waited for a client that was offline
    /// on schedule.
    SteadyDeliveries,
    /// The 99th percentile of the latency of the `SteadyDeliveries`.
    SteadyP99Ms,
    /// Like `SteadyP99Ms`, with publisher and subscriber at the same site.
    SteadyLocalP99Ms,
    /// The highest latency of the run, except for clients that were offline on schedule.
    LongestDelayMs,
    /// The 99th percentile of the time from a disconnection to the next CONNACK.
    ReconnectMs,
    /// The mean CPU usage of the busiest node. 100 is one core.
    BusiestCpuPercent,
    /// The client packets of one node in its busiest second.
    PeakPacketsPerS,
    FramesPerMessage,
    FrameKbPerS,
    OfferedPerS,
    DeliveredPerS,
    /// The busiest node's share of the CPU time of all nodes.
    BusiestSharePercent,
    /// The CPU time of one operation.
    CpuUs,
    /// The median latency before the fault.
    HealthyP50Ms,
    HealthyP99Ms,
    /// The deliveries that took more than a second.
    LatePercent,
    /// The median time from a fault until a client gives up its connection.
    DetectionS,
    /// The 99th percentile of the time from a fault until such a client is connected again.
    RecoveryS,
    /// The longest time from a reading until it, or a later one of its publisher, reaches a subscriber.
    OutageMs,
    /// The longest outage that never ended, counted until publishing ends.
    OngoingOutageMs,
    /// The deliveries of the saturated cluster, with a tenth of a core for each node.
    CapacityPerS,
    /// The mean latency. Unlike the median, it changes smoothly with the share of remote deliveries.
    MeanMs,
    /// The deliveries whose publisher and subscriber were at the same site.
    LocalPercent,
    /// The traffic of all links between sites: the sum of the next three.
    LinkKbPerS,
    LinkDataKbPerS,
    LinkSubscriptionsKbPerS,
    LinkUpkeepKbPerS,
    /// The traffic for sessions and subscriptions during the warm-up.
    InitialSubscriptionsKb,
    /// The share of the time in which the busiest direction of a link was transmitting.
    BusiestLinkPercent,
    Machines,
    /// The accepted part of `UndeliveredPercent`, as the time in which all publishers produce as many readings.
    /// Unlike a share, it does not depend on how long the run continues after its recovery.
    LostS,
    /// Like `LostS`, for `UnacceptedPercent`.
    UnacceptedS,
    /// In a breakdown by time, the readings so far that no subscriber has received.
    MissingReadings,
    /// In a breakdown by percentile, the latency.
    LatencyMs,
}

impl Metric {
    /// The name in result files, such as `p99_ms`.
    pub(crate) fn name(self) -> String {
        serde_json::json!(self).as_str().expect("a metric serializes as its name").to_owned()
    }

    /// The highest possible value.
    pub(crate) fn ceiling(self) -> f64 {
        let shares = [
            Metric::LostPercent,
            Metric::LostQos0Percent,
            Metric::UnacceptedPercent,
            Metric::UndeliveredPercent,
            Metric::UndeliveredQos0Percent,
            Metric::BusiestCpuPercent,
            Metric::BusiestLinkPercent,
            Metric::LocalPercent,
        ];
        if shares.contains(&self) { 100.0 } else { f64::INFINITY }
    }

    /// Pairs this metric with `value`, if there is one, as an entry of a [`RunSample`].
    pub(crate) fn with(self, value: impl Into<Option<f64>>) -> Option<(Metric, f64)> {
        value.into().map(|value| (self, value))
    }
}

/// `part` in percent of `whole`, unless that is 0.
pub(crate) fn percent(part: u64, whole: u64) -> Option<f64> {
    (whole > 0).then(|| part as f64 * 100.0 / whole as f64)
}
