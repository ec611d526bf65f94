//! Summarizes a sweep as a table of means with confidence intervals.

use super::metrics::{GEOGRAPHY, MAIN};
use super::results::{RunSource, SweepResults, SweepRun, distinct};
use crate::study::experiment::format::format_value;
use crate::study::experiment::{Breakdown, Estimate, FaultClass, Metric};
use clap::ValueEnum as _;
use quorate_common::table::{Column, Table};
use serde::Deserialize as _;
use std::collections::BTreeSet;

impl SweepResults {
    /// A row for each point. With real runs, a row for each point and metric, with both sources side by side.
    /// Without `chosen` metrics, it shows the main ones that were measured.
    pub(super) fn table(&self, chosen: &[Metric], heading: fn(Metric) -> String) -> Table {
        let (shown, estimates) = (self.shown_metrics(chosen), self.estimates());
        let mut keys = self.axes.clone();
        if !keys.iter().any(|key| key == "architecture") {
            keys.insert(0, "architecture".to_owned());
        }
        let has_real_runs = self.has_real_runs();
        let headings: Vec<String> = match has_real_runs {
            true => ["metric", "simulated", "real", "error", "runs"].map(str::to_owned).to_vec(),
            false => shown.iter().copied().map(heading).chain(["runs".to_owned()]).collect(),
        };
        let mut rows = vec![[keys.clone(), headings].concat()];
        for point in 0..self.points.len() {
            let values = keys.iter().map(|key| self.value(point, key).to_owned());
            let runs = |source| estimates.get(&(point, source)).map_or(0, |(runs, _)| *runs);
            let estimate = |source, metric: Metric| estimates.get(&(point, source))?.1.get(&metric).copied();
            let cell = |source, metric: Metric| format_value(estimate(source, metric), metric.ceiling());
            if !has_real_runs {
                let cells = shown.iter().map(|metric| cell(RunSource::Simulated, *metric));
                rows.push(values.chain(cells).chain([runs(RunSource::Simulated).to_string()]).collect());
                continue;
            }
            for &metric in &shown {
                let cells = [
                    heading(metric),
                    cell(RunSource::Simulated, metric),
                    cell(RunSource::Real, metric),
                    relative_error(estimate(RunSource::Simulated, metric), estimate(RunSource::Real, metric)),
                    format!("{}, {}", runs(RunSource::Simulated), runs(RunSource::Real)),
                ];
                rows.push(values.clone().chain(cells).collect());
            }
        }
        let mut columns = vec![Column::LEFT; keys.len() + usize::from(has_real_runs)];
        columns.push(Column::RIGHT);
        Table::new(&columns, rows)
    }

    /// The remarks and warnings below the [table](Self::table) of the `chosen` metrics.
    pub(super) fn legend(&self, chosen: &[Metric]) -> String {
        let mut text = String::new();
        if self.has_real_runs() {
            text += "The error is that of the simulated mean, relative to the real one.\n";
        }
        if let Some(first) = self.runs.iter().find_map(|run| run.error.as_ref()) {
            text += &format!(
                "{} of {} runs failed, and are left out. The first: {first}\n",
                self.failures(),
                self.runs.len()
            );
        }
        let is_by_time = self.axes.iter().any(|key| key == "second");
        text += &self.warning(
            "no message arrived. Check that the filters match the topics, and that clients can subscribe",
            |run| {
                run.metrics.get(&Metric::DeliveredPerS) == Some(&0.0)
                    && !run.metrics.contains_key(&Metric::P50Ms)
                    && !is_by_time
            },
        );
        text += &self.warning(
            "a node was saturated. Its latencies may grow with the length of the run, unlike delivered_per_s",
            |run| run.is_saturated(Metric::BusiestCpuPercent),
        );
        text += &self.warning("a link was saturated, so latencies grow with the length of the run. A backlog that takes over five more \
             minutes counts as lost", |run| {
            run.is_saturated(Metric::BusiestLinkPercent)
        });
        let estimates = self.estimates();
        text += &self.warning(
            "there were fewer seeds than nodes, so the fault missed some nodes. Raise --seeds, or set fault_site",
            |run| estimates.get(&(run.point, run.source)).is_some_and(|(runs, _)| *runs < self.fault_places(run)),
        );
        text += &self.warning(
            "an outage never ended. It counts only until publishing ends, so outage_ms is a lower bound",
            SweepRun::is_unfinished,
        );
        for metric in self.shown_metrics(chosen) {
            let has_mean = |run: &SweepRun| estimates[&(run.point, run.source)].1.contains_key(&metric);
            text += &self.warning(
                &format!("{} could not be measured, so its mean covers only the other runs", metric.name()),
                |run| run.error.is_none() && !run.metrics.contains_key(&metric) && has_mean(run),
            );
        }
        text
    }

    pub(super) fn shown_metrics(&self, chosen: &[Metric]) -> Vec<Metric> {
        let is_measured = |metric: &&Metric| self.runs.iter().any(|run| run.metrics.contains_key(*metric));
        let is_geographic =
            |key: &str| ["sites", "site", "locality", "move_every", "move_every_s"].contains(&key);
        let mut keys = self.points.iter().flatten().filter_map(|(key, _)| key.rsplit('.').next());
        let main = MAIN.iter().chain(if keys.any(is_geographic) { GEOGRAPHY } else { &[] });
        if chosen.is_empty() { main.filter(is_measured).copied().collect() } else { chosen.to_vec() }
    }

    /// The number of nodes among which the seeds of a point choose the one that fails.
    fn fault_places(&self, run: &SweepRun) -> usize {
        let fault = FaultClass::deserialize(toml::Value::from(self.value(run.point, "fault")));
        let has_own_place = matches!(
            fault,
            Err(_)
                | Ok(FaultClass::None
                    | FaultClass::LeaderCrash
                    | FaultClass::RollingRestart
                    | FaultClass::SiteCut)
        );
        let is_open = self.value(run.point, "fault_site").is_empty() && !has_own_place;
        run.metrics.get(&Metric::Machines).filter(|_| is_open).map_or(0, |machines| *machines as usize)
    }

    /// States `problem`, and lists the points of the affected runs. It is empty if there are none.
    fn warning(&self, problem: &str, is_affected: impl Fn(&SweepRun) -> bool) -> String {
        // The parts of a run count as one run.
        let keys =
            || self.axes.iter().filter(|key| Breakdown::value_variants().iter().all(|by| by.key() != *key));
        let settings =
            |point| Vec::from_iter(keys().map(|key| format!("{key}={}", self.value(point, key)))).join(", ");
        let count = |runs: &[&SweepRun]| {
            BTreeSet::from_iter(runs.iter().map(|it| (settings(it.point), it.seed, it.source))).len()
        };
        let affected = Vec::from_iter(self.runs.iter().filter(|run| is_affected(run)));
        if affected.is_empty() {
            return String::new();
        }
        let all = Vec::from_iter(&self.runs);
        let mut text = format!("Warning: in {} of {} runs, {problem}.\n", count(&affected), count(&all));
        if self.points.len() > 1 && keys().next().is_some() {
            text.extend(
                distinct(affected.iter().map(|run| settings(run.point))).iter().map(|it| format!("  {it}\n")),
            );
        }
        text
    }

    pub(super) fn has_real_runs(&self) -> bool {
        self.runs.iter().any(|run| run.source == RunSource::Real)
    }
}

fn relative_error(simulated: Option<Estimate>, real: Option<Estimate>) -> String {
    match simulated.zip(real).map(|(simulated, real)| (simulated.mean, real.mean)) {
        Some((simulated, real)) if simulated == real => "0 %".to_owned(),
        Some((simulated, real)) if real > 0.0 => format!("{:+.0} %", (simulated / real - 1.0) * 100.0),
        _ => "-".to_owned(),
    }
}
