//! Summarizes a sweep as a table of means with confidence intervals.

use super::metrics::{self, GEOGRAPHY, MAIN};
use super::results::{RunSource, SweepResults, SweepRun, distinct};
use crate::study::experiment::page::format_value;
use crate::study::experiment::{Estimate, Metric};
use quorate_common::table::{Column, Table};

/// From this load on, a queue does not drain.
const SATURATED_PERCENT: f64 = 95.0;

impl SweepResults {
    /// A row for each point. With real runs, a row for each point and metric, with both sources side by side.
    /// Without `chosen` metrics, it shows the main ones that were measured.
    pub(crate) fn table(&self, chosen: &[Metric]) -> Table {
        let (shown, estimates) = (self.shown_metrics(chosen), self.estimates());
        let mut keys = self.axes.clone();
        if !keys.iter().any(|key| key == "architecture") {
            keys.insert(0, "architecture".to_owned());
        }
        let has_real_runs = self.has_real_runs();
        let headings: Vec<String> = match has_real_runs {
            true => ["metric", "simulated", "real", "error", "runs"].map(str::to_owned).to_vec(),
            false => shown.iter().copied().map(metrics::name).chain(["runs".to_owned()]).collect(),
        };
        let mut rows = vec![[keys.clone(), headings].concat()];
        for point in 0..self.points.len() {
            let values = keys.iter().map(|key| self.value(point, key).to_owned());
            let runs = |source| estimates.get(&(point, source)).map_or(0, |(runs, _)| *runs);
            let estimate = |source, metric: Metric| estimates.get(&(point, source))?.1.get(&metric).copied();
            let cell = |source, metric: Metric| format_value(estimate(source, metric), "", metric.ceiling());
            if !has_real_runs {
                let cells = shown.iter().map(|metric| cell(RunSource::Simulated, *metric));
                rows.push(values.chain(cells).chain([runs(RunSource::Simulated).to_string()]).collect());
                continue;
            }
            for &metric in &shown {
                let cells = [
                    metrics::name(metric),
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

    /// The lines below the [table](Self::table) of the `chosen` metrics.
    pub(crate) fn legend(&self, chosen: &[Metric]) -> String {
        let mut text =
            "Means over seeds; ± and ranges are 95 % confidence intervals. Latencies cover only the \
                        messages that arrived.\n"
                .to_owned();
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
        text += &self.warning(
            "no message arrived. Check that the filters match the topics, and that clients can subscribe",
            |run| {
                run.metrics.get(&Metric::DeliveredPerS) == Some(&0.0)
                    && !run.metrics.contains_key(&Metric::P50Ms)
            },
        );
        let is_saturated =
            |run: &SweepRun, metric| run.metrics.get(&metric).is_some_and(|it| *it >= SATURATED_PERCENT);
        text += &self.warning(
            "a node was saturated. Its latencies may grow with the length of the run, unlike delivered_per_s",
            |run| is_saturated(run, Metric::BusiestCpuPercent),
        );
        text += &self.warning(
            "a link was saturated, so latencies grow with the length of the run. If busiest_link_percent exceeds \
             100, they are too low: the bandwidth limits each pair of nodes, but no client or bridge",
            |run| is_saturated(run, Metric::BusiestLinkPercent),
        );
        let estimates = self.estimates();
        text += &self.warning(
            "there were fewer seeds than nodes, so the fault missed some nodes. Raise --seeds, or set fault_site",
            |run| estimates.get(&(run.point, run.source)).is_some_and(|(runs, _)| *runs < self.fault_places(run.point)),
        );
        text += &self.warning(
            "an outage never ended. It counts only until publishing ends, so outage_ms is a lower bound",
            |run| run.metrics.get(&Metric::OngoingOutageMs).is_some_and(|ms| *ms > 0.0),
        );
        for metric in self.shown_metrics(chosen) {
            let has_mean = |run: &SweepRun| estimates[&(run.point, run.source)].1.contains_key(&metric);
            text += &self.warning(
                &format!(
                    "{} could not be measured, so its mean covers only the other runs",
                    metrics::name(metric)
                ),
                |run| run.error.is_none() && !run.metrics.contains_key(&metric) && has_mean(run),
            );
        }
        text
    }

    fn shown_metrics(&self, chosen: &[Metric]) -> Vec<Metric> {
        let is_measured = |metric: &&Metric| self.runs.iter().any(|run| run.metrics.contains_key(*metric));
        let is_geographic = |key: &str| ["sites", "site", "locality", "move_every_s"].contains(&key);
        let mut keys = self.points.iter().flatten().filter_map(|(key, _)| key.rsplit('.').next());
        let main = MAIN.iter().chain(if keys.any(is_geographic) { GEOGRAPHY } else { &[] });
        if chosen.is_empty() { main.filter(is_measured).copied().collect() } else { chosen.to_vec() }
    }

    /// The number of nodes among which the seeds of a point choose the one that fails.
    fn fault_places(&self, point: usize) -> usize {
        let is_open = self.value(point, "fault_site").is_empty()
            && !["", "none", "leader-crash", "rolling-restart", "site-cut"]
                .contains(&self.value(point, "fault"));
        self.value(point, "machines").parse().ok().filter(|_| is_open).unwrap_or(0)
    }

    /// States `problem`, and lists the points of the affected runs. It is empty if there are none.
    fn warning(&self, problem: &str, is_affected: impl Fn(&SweepRun) -> bool) -> String {
        let points: Vec<usize> =
            self.runs.iter().filter(|run| is_affected(run)).map(|run| run.point).collect();
        if points.is_empty() {
            return String::new();
        }
        let mut text = format!("Warning: in {} of {} runs, {problem}.\n", points.len(), self.runs.len());
        if self.points.len() > 1 {
            for point in distinct(points.into_iter()) {
                let settings: Vec<String> =
                    self.axes.iter().map(|key| format!("{key}={}", self.value(point, key))).collect();
                text += &format!("  {}\n", settings.join(", "));
            }
        }
        text
    }

    fn has_real_runs(&self) -> bool {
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
