//! The use cases of EMQ's Open MQTT Benchmark Suite.
//!
//! Source: `README.md` of <https://github.com/emqx/mqttbs>, commit `9a946c8c`. `docs/guide/bench.md` lists
//! the differences.

use super::plan::{LoadOptions, LoadPlan, PlanError, PublishRate, Workload};
use super::stamp::STAMP_BYTES;
use broker_core::codec::QoS;
use std::time::Duration;

/// One use case of the suite.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WorkloadPreset {
    /// The suite's name for the use case, without `singlenode-`.
    pub name: &'static str,
    workload: Workload,
    publishers: u32,
    subscribers: u32,
    /// Publishes or connects per second, in total.
    rate: u32,
}

impl WorkloadPreset {
    /// The suite's basic set, and then its enterprise set.
    pub const ALL: [WorkloadPreset; 8] = [
        WorkloadPreset::new("conn-tcp-10K-100", Workload::Idle, 10_000, 0, 100),
        WorkloadPreset::new("fanout-1-1K-1-1K", Workload::FanOut, 1, 1_000, 1),
        WorkloadPreset::new("p2p-1K-1K-1K-1K", Workload::Pairs, 1_000, 1_000, 1_000),
        WorkloadPreset::new("sharedsub-1K-5-1K-1K", Workload::Shared, 1_000, 5, 1_000),
        WorkloadPreset::new("conn-tcp-1M-5K", Workload::Idle, 1_000_000, 0, 5_000),
        WorkloadPreset::new("fanout-5-1000-5-250K", Workload::FanOut, 5, 1_000, 250),
        WorkloadPreset::new("p2p-50K-50K-50K-50K", Workload::Pairs, 50_000, 50_000, 50_000),
        WorkloadPreset::new("sharedsub-50K-500-50K-50K", Workload::Shared, 50_000, 500, 50_000),
    ];

    const fn new(
        name: &'static str,
        workload: Workload,
        publishers: u32,
        subscribers: u32,
        rate: u32,
    ) -> Self {
        WorkloadPreset { name, workload, publishers, subscribers, rate }
    }

    /// The plan with `scale` times the deliveries or connects per second. A use case of connections runs
    /// for longer than `time` if its clients need that to connect.
    ///
    /// # Errors
    /// If the scaled use case has too many clients.
    pub fn plan(self, scale: f64, warm_up: Duration, time: Duration) -> Result<LoadPlan, PlanError> {
        let scaled = |count: u32| ((f64::from(count) * scale).round() as u32).max(1);
        let (publishers, rate) = match self.workload {
            // Scaling both sides would multiply the deliveries by the square of the factor.
            Workload::FanOut => (self.publishers, self.rate),
            _ => (scaled(self.publishers), scaled(self.rate)),
        };
        let (subscribers, time) = match self.workload {
            Workload::Idle => (None, time.max(Duration::from_secs(publishers.div_ceil(rate).into()))),
            _ => (Some(scaled(self.subscribers)), time),
        };
        let options = LoadOptions {
            publishers: Some(publishers),
            subscribers,
            qos: QoS::AtLeastOnce,
            // The suite's 16 bytes cannot hold the stamp.
            size: STAMP_BYTES as u32,
            speed: PublishRate::Rate(rate),
            warm_up,
            time,
        };
        LoadPlan::new(self.workload, &options)
    }
}

#[cfg(test)]
mod tests {
    use super::{Duration, LoadPlan, WorkloadPreset};

    fn plans(scale: f64) -> [LoadPlan; 8] {
        let second = Duration::from_secs(1);
        WorkloadPreset::ALL.map(|preset| preset.plan(scale, second, second).expect("the preset is valid"))
    }

    #[test]
    fn the_scale_multiplies_the_rate_that_ends_each_name() {
        let rate =
            |plan: LoadPlan| u64::from(plan.schedule().expect("the rate is fixed").rate) * plan.copies();
        let full = [100, 1_000, 1_000, 1_000, 5_000, 250_000, 50_000, 50_000];
        assert_eq!(plans(1.0).map(rate), full);
        assert_eq!(plans(0.01).map(rate), full.map(|rate: u64| rate / 100));
        assert_eq!(plans(1e-9).map(|plan| plan.clients()), [1, 2, 2, 2, 1, 6, 2, 2]);
    }

    #[test]
    fn a_run_lasts_until_all_idle_clients_have_connected() {
        assert_eq!(plans(0.1).map(|plan| plan.time.as_secs()), [100, 1, 1, 1, 200, 1, 1, 1]);
    }
}
