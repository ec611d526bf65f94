//! Renders benchmark results as a self-contained HTML page without scripts.

use super::chart::{Axis, Chart, Line, escape};
use super::table::{self, grouped};
use crate::loadgen::plan::Workload;
use crate::loadgen::results::Comparison;
use crate::loadgen::run::stats::histogram;

/// The highest percentile in the latency chart, as a number of nines (4 is 99.99%).
const NINES: u32 = 4;
/// The number of plotted points per nine.
const POINTS: u32 = 20;

const STYLE: &str = "\
:root { color-scheme: light dark; font: 15px/1.5 system-ui, sans-serif; }
body { max-width: 50rem; margin: 2rem auto; padding: 0 1rem; }
h2 { font-size: 1.1rem; margin-top: 2.5rem; }
table { border-collapse: collapse; font-variant-numeric: tabular-nums; }
th, td { padding: .15rem .8rem; text-align: right; border-bottom: 1px solid #8884; }
th:first-child { text-align: left; font-weight: normal; }
svg { width: 100%; }
svg text { font-size: 12px; fill: currentColor; }
.grid { stroke: #8884; fill: none; }
.line { stroke-width: 2; fill: none; }
.legend { margin: 1.5rem 0 0; }
.legend span { margin-left: 1rem; white-space: nowrap; }
.legend svg { width: 28px; }
";

/// A page with a table and two charts for each workload.
pub(crate) fn html(comparisons: &[Comparison]) -> String {
    let mut out = format!(
        "<!doctype html>\n<html lang=\"en\">\n<meta charset=\"utf-8\">\n<meta name=\"viewport\" \
         content=\"width=device-width\">\n<title>quorate bench</title>\n<style>\n{STYLE}</style>\n<h1>quorate \
         bench</h1>\n"
    );
    for comparison in comparisons {
        out += &format!("<h2>{}</h2>\n", escape(&comparison.plan.to_string()));
        out += &rows(comparison);
        out += &latencies(comparison).svg();
        out += &throughput(comparison).svg();
    }
    out
}

fn rows(comparison: &Comparison) -> String {
    let mut out = "<table>\n".to_owned();
    for (number, line) in table::lines(comparison).into_iter().enumerate() {
        let kind = if number == 0 { "th" } else { "td" };
        let cells = line.cells.iter().map(|cell| format!("<{kind}>{}</{kind}>", escape(cell)));
        out += &format!("<tr><th>{}</th>{}</tr>\n", line.title, cells.collect::<String>());
    }
    out += "</table>\n";
    for note in table::notes(comparison) {
        out += &format!("<p>{}</p>\n", escape(&note));
    }
    out
}

/// The chart of latency by percentile. Both axes are logarithmic.
fn latencies(comparison: &Comparison) -> Chart<'_> {
    let lines = comparison.brokers.iter().enumerate().map(|(broker, (name, rounds))| {
        let mut all = histogram();
        for figures in rounds {
            all.add(&figures.latencies).expect("all have the same bounds");
        }
        let points = (0..=NINES * POINTS).map(|point| {
            let nines = f64::from(point) / f64::from(POINTS);
            let us = all.value_at_quantile(1.0 - 10_f64.powf(-nines)).min(all.max());
            (nines, (us.max(1) as f64).log10())
        });
        Line { broker, name, points: points.collect() }
    });
    let lines: Vec<Line<'_>> = lines.collect();
    let heights = || lines.iter().flat_map(|line| &line.points).map(|(_, height)| *height);
    let from = heights().fold(f64::INFINITY, f64::min).floor().min(9.0);
    let to = heights().fold(0.0, f64::max).ceil().max(from + 1.0);
    let marks = (from as i32..=to as i32).map(|power| (f64::from(power), mark(power)));
    let y = Axis { label: "latency", from, to, marks: marks.collect() };
    let names = ["0 %", "90 %", "99 %", "99.9 %", "99.99 %"];
    let marks = (0..).zip(names).map(|(nines, name)| (f64::from(nines), name.to_owned())).collect();
    let x = Axis { label: "percentile", from: 0.0, to: f64::from(NINES), marks };
    Chart { title: "latency distribution", x, y, lines }
}

/// The tick label for 10 to the power of `power` microseconds.
fn mark(power: i32) -> String {
    let (unit, less) = match power {
        ..3 => ("µs", 0),
        3..6 => ("ms", 3),
        _ => ("s", 6),
    };
    format!("{} {unit}", 10_f64.powi(power - less))
}

fn throughput(comparison: &Comparison) -> Chart<'_> {
    let lines = comparison.brokers.iter().enumerate().flat_map(|(broker, (name, rounds))| {
        rounds.iter().map(move |figures| {
            // Extend the first interval back to time 0.
            let first = figures.slices.first().map(|slice| (0.0, slice.per_second));
            let rest = figures.slices.iter().map(|slice| (slice.at_s, slice.per_second));
            Line { broker, name, points: first.into_iter().chain(rest).collect() }
        })
    });
    let lines: Vec<Line<'_>> = lines.collect();
    let most = lines.iter().flat_map(|line| &line.points).map(|(_, height)| *height).fold(0.0, f64::max);
    let label = match comparison.plan.workload {
        Workload::Connect => "connections per second",
        _ => "messages per second",
    };
    Chart {
        title: "throughput over time",
        x: Axis::up_to("seconds", comparison.plan.time.as_secs_f64(), |at| format!("{at:.0}")),
        y: Axis::up_to(label, most, |at| grouped(at as u64)),
        lines,
    }
}
