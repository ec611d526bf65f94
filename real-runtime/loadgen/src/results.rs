//! The results of one benchmark run.

use super::meter::ResourceUsage;
use super::plan::LoadPlan;
use super::run::BenchRun;
use super::run::stats::{IntervalStats, histogram};
use broker_core::codec::QoS;
use hdrhistogram::Histogram;
use serde::Serialize;
use std::time::Duration;

/// The results of one workload, per broker and round.
#[derive(Debug)]
pub(crate) struct BrokerComparison {
    pub(crate) plan: LoadPlan,
    pub(crate) brokers: Vec<(String, Vec<RunResults>)>,
}

/// The results of one run.
#[derive(Clone, Debug, Serialize)]
pub struct RunResults {
    /// The length of the measurement window.
    pub seconds: f64,
    /// Deliveries per second, counted per subscriber. For the `connect` workload, connections per
    /// second.
    pub per_second: f64,
    /// The time from a message's scheduled send time to its delivery.
    pub latency: Percentiles,
    /// The time from a message's scheduled send time to the broker's acknowledgement.
    pub acknowledged: Option<Percentiles>,
    /// The number of published messages, including the warm-up.
    pub sent: u64,
    pub lost: u64,
    #[serde(rename = "doubled")]
    pub duplicates: u64,
    pub reordered: u64,
    /// The number of scheduled messages that could not be sent in time.
    pub unsent: u64,
    /// The number of subscriber reconnections.
    #[serde(rename = "returns")]
    pub(crate) reconnects: u64,
    /// The number of failed connections. `failure` holds the first error.
    pub(crate) failed: u64,
    pub(crate) failure: Option<String>,
    pub broker: Option<ResourceUsage>,
    /// The CPU usage of the benchmark itself. 100 is one core, which is its maximum.
    pub own_cpu_percent: f64,
    /// Throughput and latency over time.
    #[serde(rename = "slices")]
    pub(crate) intervals: Vec<IntervalStats>,
    /// The histogram of delivery latencies, in microseconds.
    #[serde(skip)]
    pub(crate) latencies: Histogram<u64>,
}

/// Latency percentiles, in microseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct Percentiles {
    pub p50_us: u64,
    pub p90_us: u64,
    pub p99_us: u64,
    pub p999_us: u64,
    pub max_us: u64,
}

impl Percentiles {
    pub fn from_samples(samples: impl IntoIterator<Item = Duration>) -> Self {
        let mut times = histogram();
        for sample in samples {
            times.saturating_record(u64::try_from(sample.as_micros()).unwrap_or(u64::MAX));
        }
        Percentiles::of(&times)
    }

    pub(crate) fn of(times: &Histogram<u64>) -> Self {
        // The histogram returns the upper bound of a bucket, which may exceed the maximum.
        let at = |quantile| times.value_at_quantile(quantile).min(times.max());
        Percentiles {
            p50_us: at(0.5),
            p90_us: at(0.9),
            p99_us: at(0.99),
            p999_us: at(0.999),
            max_us: times.max(),
        }
    }
}

impl RunResults {
    /// Collects the results of a finished run.
    pub(crate) fn of(run: &BenchRun, broker: Option<ResourceUsage>, own_cpu_percent: f64) -> Self {
        let LoadPlan { workload, qos, .. } = run.plan;
        let stats = run.stats.borrow();
        let seconds = (stats.window.end - stats.window.start) as f64 / 1e9;
        let connects = workload.only_connects();
        RunResults {
            seconds,
            per_second: stats.delivered as f64 / seconds,
            latency: Percentiles::of(&stats.latency),
            acknowledged: (!connects && qos != QoS::AtMostOnce).then(|| Percentiles::of(&stats.acknowledged)),
            sent: run.sent(),
            lost: run.lost(),
            duplicates: stats.duplicates,
            reordered: stats.reordered,
            unsent: run.all_due().map_or(0, |due| due.saturating_sub(run.sent())),
            reconnects: stats.reconnects,
            failed: stats.failed,
            failure: stats.failure.clone(),
            broker,
            own_cpu_percent,
            intervals: stats.intervals.clone(),
            latencies: stats.latency.clone(),
        }
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::{Percentiles, RunResults};
    use crate::run::stats::{IntervalStats, histogram};

    /// The results of a round with the latencies `us`, in microseconds.
    pub(crate) fn sample_results(us: &[u64]) -> RunResults {
        let mut latencies = histogram();
        us.iter().for_each(|us| latencies.saturating_record(*us));
        RunResults {
            seconds: 2.0,
            per_second: us.len() as f64 / 2.0,
            latency: Percentiles::of(&latencies),
            acknowledged: None,
            sent: us.len() as u64,
            lost: 0,
            duplicates: 0,
            reordered: 0,
            unsent: 0,
            reconnects: 0,
            failed: 0,
            failure: None,
            broker: None,
            own_cpu_percent: 10.0,
            intervals: vec![IntervalStats { at_s: 2.0, per_second: 5.0, p50_us: 1, p99_us: 2 }],
            latencies,
        }
    }

    #[test]
    fn percentiles_match_recorded_latencies() {
        let times: Vec<u64> = (1..=1_000).collect();
        let Percentiles { p50_us, p90_us, p99_us, p999_us, max_us } = sample_results(&times).latency;
        assert_eq!([p50_us, p90_us, p99_us, p999_us, max_us], [500, 900, 990, 999, 1_000]);
        assert_eq!(sample_results(&[]).latency.max_us, 0);
    }
}
