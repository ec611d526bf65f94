//! `chaos compare FILE --on`: the real runs of a sweep.

use super::CompareArgs;
use crate::cli::consent;
use crate::cli::interrupt::{self, STOP_REQUESTED};
use crate::run::engines::torture::report::plain_lines;
use crate::study::experiment::{Breakdown, Metric, RunMetrics};
use crate::study::real::RealTestbed;
use crate::study::sweep::{SweepPlan, SweepPoint};
use std::fs::File;
use std::sync::{Mutex, OnceLock};

pub(super) struct RealNodeRunner {
    testbed: Mutex<RealTestbed>,
    measures_capacity: bool,
    /// The lock on the recipe of a running cluster.
    lock: Option<File>,
    /// The error that has ended the runs on a running cluster. It may list commands to run by hand.
    fatal: OnceLock<String>,
}

impl RealNodeRunner {
    /// Checks each task, which is a point and a seed, and installs the signal handlers. For a running cluster,
    /// also asks the user.
    pub(super) fn prepare(
        on: &str,
        args: &CompareArgs,
        plan: &SweepPlan,
        tasks: &[(usize, u64)],
    ) -> Result<Self, String> {
        let mut testbed =
            RealTestbed::open(on, args.quorate.as_deref()).map_err(|error| plain_lines(&error))?;
        for &(point, seed) in tasks {
            let named = |error: String| format!("{}: {error}", plan.points[point].name);
            let experiment = plan.points[point].experiment(seed);
            testbed.plan(&experiment).map_err(named)?;
            if args.capacity {
                experiment.saturated().and_then(|saturated| testbed.plan(&saturated)).map_err(named)?;
            }
        }
        let mut lock = None;
        if let RealTestbed::Running(cluster) = &testbed {
            lock = Some(consent::reserve(on)?);
            let failed = |error: String| format!("{}\nNo fault was injected.", plain_lines(&error));
            consent::ask(&cluster.preflight(&STOP_REQUESTED).map_err(failed)?, args.yes)?;
        } else {
            interrupt::install_handlers()?;
        }
        Ok(RealNodeRunner {
            testbed: Mutex::new(testbed),
            measures_capacity: args.capacity,
            lock,
            fatal: OnceLock::new(),
        })
    }

    /// Measures one seed. An error on a running cluster stops the sweep, because a fault may remain.
    pub(super) fn measure(
        &self,
        point: &SweepPoint,
        seed: u64,
        by: &[Breakdown],
    ) -> Result<RunMetrics, String> {
        self.run(point, seed, by).map_err(|error| plain_lines(&error)).inspect_err(|error| {
            if self.lock.is_some() {
                self.fatal.get_or_init(|| error.clone());
                interrupt::stop();
            }
        })
    }

    /// Adds the error that has stopped the sweep, if any, to its `result`.
    pub(super) fn finish(self, result: Result<u8, String>) -> Result<u8, String> {
        match (result, self.fatal.into_inner()) {
            (result, None) => result,
            (Ok(_), Some(fatal)) => Err(fatal),
            (Err(error), Some(fatal)) => Err(format!("{error}\n{fatal}")),
        }
    }

    fn run(&self, point: &SweepPoint, seed: u64, by: &[Breakdown]) -> Result<RunMetrics, String> {
        let mut testbed = self.testbed.lock().expect("no run has panicked");
        let mut metrics = point.measure(seed, by, |experiment| testbed.run(experiment, &STOP_REQUESTED))?;
        testbed.keep_observable(&point.experiment(seed), &mut metrics);
        if self.measures_capacity {
            let saturated = testbed.run(&point.experiment(seed).saturated()?, &STOP_REQUESTED)?;
            metrics.sample.insert(Metric::CapacityPerS, saturated.capacity_per_s()?);
        }
        Ok(metrics)
    }
}
