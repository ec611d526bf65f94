//! Checks that the broker's work grows linearly with its load.
//!
//! A workload runs at two sizes, and the work of each phase is compared. Work is counted, never timed:
//! [`check_counts`] counts I/O and event-loop turns, and [`instructions::check`] counts the instructions
//! of each function, which also shows a scan that causes no I/O. Some phases also have a [budget](BUDGETS).

pub(super) mod instructions;
mod workload;

use super::{CheckReport, testbed};
use quorate_testbed::{Config, NodeScheduling, WorkCounters};
use sim::panics::guarded;
use sim::scenario::Architecture;
use workload::{IDLE, MANY_FILTERS, PhaseCost, VISIT};

/// The two sizes of the workload.
const SIZES: [usize; 2] = [20, 200];
/// Ten times the load may cost this many times the work. Linear growth gives 10, quadratic growth 100.
const GROWTH_MAX: u64 = 20;
/// The growth allowed for a phase in which no client does anything.
const IDLE_GROWTH_MAX: u64 = 2;

/// A counter of [`WorkCounters`], with its name and the smallest value from which growth is measured.
type CostCounter = (&'static str, u64, fn(&WorkCounters) -> u64);

const COUNTERS: [CostCounter; 6] = [
    ("turns", 20, |work| work.turns),
    ("log records", 10, |work| work.records),
    ("bytes written", 1_000, |work| work.record_bytes),
    ("frames", 20, |work| work.frames),
    ("frame bytes", 1_000, |work| work.frame_bytes),
    ("client bytes", 100, |work| work.client_bytes),
];

/// The most work of a phase at the larger size, for costs whose linear growth alone would prove little.
const BUDGETS: [(&str, &str, u64); 4] = [
    // A visit takes three entries on three replicas.
    (VISIT, "log records", 9 * SIZES[1] as u64),
    (VISIT, "frames", 16 * SIZES[1] as u64),
    // The filters of one packet share their entries.
    (MANY_FILTERS, "log records", 20),
    // Each of three nodes has five ticks, and gets the heartbeats of two peers with each.
    (IDLE, "turns", 45),
];

/// The form of the workload that a seed selects.
#[derive(Clone, Copy, Debug)]
struct WorkloadVariant {
    burst: bool,
    snapshots: bool,
}

impl WorkloadVariant {
    fn of(seed: u64) -> Self {
        WorkloadVariant { burst: seed % 2 == 1, snapshots: seed % 4 >= 2 }
    }

    fn run(self, architecture: Architecture, size: usize) -> Vec<PhaseCost> {
        let snapshot_log_bytes = if self.snapshots { 1 } else { u64::MAX };
        let config = Config { snapshot_log_bytes, ..config(architecture, 3) };
        workload::run(config, size, if self.burst { 0 } else { size })
    }
}

fn config(architecture: Architecture, nodes: usize) -> Config {
    // Use only two shards, so that each holds much of the state and a linear scan of it stands out.
    let config = testbed::config(architecture, nodes, 2);
    Config { schedule: NodeScheduling::Batched, seed: 1, snapshot_log_bytes: u64::MAX, ..config }
}

/// Compares the I/O and the turns of each phase at both sizes.
pub(super) fn check_counts(architecture: Architecture, seed: u64) -> CheckReport {
    let variant = WorkloadVariant::of(seed);
    match guarded(|| SIZES.map(|size| variant.run(architecture, size))) {
        // A snapshot is amortized over many phases, so only the total is meaningful.
        Ok([small, large]) if variant.snapshots => compare(variant, &[total(&small)], &[total(&large)]),
        Ok([small, large]) => compare(variant, &small, &large),
        Err(panic) => CheckReport { lines: Vec::new(), violation: Some(format!("panic: {panic}")) },
    }
}

fn compare(variant: WorkloadVariant, small: &[PhaseCost], large: &[PhaseCost]) -> CheckReport {
    let header: String = COUNTERS.iter().map(|(name, ..)| format!("{name:>17}")).collect();
    let lines = vec![format!("{variant:?}, sizes {SIZES:?}"), format!("{:34}{header}", "phase")];
    let mut report = CheckReport { lines, violation: None };
    for (small, large) in small.iter().zip(large) {
        let growth_max = if small.name.starts_with(IDLE) { IDLE_GROWTH_MAX } else { GROWTH_MAX };
        let mut line = format!("{:34}", small.name);
        for (name, floor, count) in COUNTERS {
            let (before, after) = (count(&small.work), count(&large.work));
            line.push_str(&format!("{:>17}", format!("{before} {after}")));
            if after > growth_max * before.max(floor) {
                report.violation.get_or_insert(format!(
                    "'{}' takes {before} {name} at size {} and {after} at size {}; expected at most \
                     {growth_max} times as many",
                    small.name, SIZES[0], SIZES[1]
                ));
            }
            let budget = BUDGETS.iter().find(|(phase, counter, _)| (*phase, *counter) == (small.name, name));
            if let Some((phase, _, max)) = budget.filter(|(.., max)| after > *max) {
                report.violation.get_or_insert(format!(
                    "'{phase}' takes {after} {name} at size {}; its budget is {max}",
                    SIZES[1]
                ));
            }
        }
        report.lines.push(line);
    }
    report
}

fn total(phases: &[PhaseCost]) -> PhaseCost {
    let sum = |count: fn(&WorkCounters) -> u64| phases.iter().map(|phase| count(&phase.work)).sum();
    let [turns, records, record_bytes, frames, frame_bytes, client_bytes] = COUNTERS.map(|it| sum(it.2));
    let work = WorkCounters { turns, records, record_bytes, frames, frame_bytes, client_bytes };
    PhaseCost { name: "the workload with snapshots", work }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn violation(name: &'static str, before: u64, after: u64) -> Option<String> {
        let phase = |frames| [PhaseCost { name, work: WorkCounters { frames, ..WorkCounters::default() } }];
        compare(WorkloadVariant::of(0), &phase(before), &phase(after)).violation
    }

    #[test]
    fn quadratic_growth_fails_and_linear_growth_passes() {
        assert_eq!(violation("connect", 100, 1_100), None);
        let expected =
            "'connect' takes 100 frames at size 20 and 9000 at size 200; expected at most 20 times as many";
        assert_eq!(violation("connect", 100, 9_000).as_deref(), Some(expected));
    }

    #[test]
    fn linear_growth_above_the_budget_fails() {
        assert_eq!(violation(VISIT, 320, 3_200), None);
        assert!(violation(VISIT, 330, 3_300).is_some_and(|text| text.ends_with("its budget is 3200")));
    }

    #[test]
    fn idle_work_must_not_grow_at_all() {
        assert_eq!(violation("an idle second", 100, 120), None);
        assert!(violation("an idle second", 100, 1_000).is_some());
    }
}
