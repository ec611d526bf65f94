//! Renders benchmark results as a self-contained HTML page without scripts.

use super::table::{self, grouped};
use crate::results::BrokerComparison;
use crate::run::stats::histogram;
use quorate_common::chart::{Axis, DisplayMedium, Panel, Point, Series, SeriesShape, svg};
use quorate_common::svg::escape;

/// The highest percentile in the latency chart, as a number of nines (4 is 99.99%).
const NINES: u32 = 4;
/// The number of points that the latency chart plots per additional nine of the percentile, for
/// example between 99% and 99.9%.
const POINTS: u32 = 20;

/// The colour and dash pattern of each broker's lines. The dashes distinguish them without colour.
const LINE_STYLES: [(&str, &str); 6] = [
    ("#2f6fb2", "none"),
    ("#c4591b", "7 3"),
    ("#2e8b57", "2 3"),
    ("#8a4fb0", "10 3 2 3"),
    ("#a08000", "4 2"),
    ("#b03050", "1 2"),
];

const STYLE: &str = "\
:root { color-scheme: light dark; font: 15px/1.5 system-ui, sans-serif; }
body { max-width: 50rem; margin: 2rem auto; padding: 0 1rem; }
h2 { font-size: 1.1rem; margin-top: 2.5rem; }
table { border-collapse: collapse; font-variant-numeric: tabular-nums; }
th, td { padding: .15rem .8rem; text-align: right; border-bottom: 1px solid #8884; }
th:first-child { text-align: left; font-weight: normal; }
svg { width: 100%; margin-top: 1rem; overflow: visible; }
";

/// A page with a table and two charts for each workload.
pub(crate) fn html(comparisons: &[BrokerComparison]) -> String {
    let mut out = format!(
        "<!doctype html>\n<html lang=\"en\">\n<meta charset=\"utf-8\">\n<meta name=\"viewport\" \
         content=\"width=device-width\">\n<title>quorate bench</title>\n<style>\n{STYLE}</style>\n<h1>quorate \
         bench</h1>\n"
    );
    for comparison in comparisons {
        out += &format!("<h2>{}</h2>\n", escape(&comparison.plan.to_string()));
        out += &rows(comparison);
        out += &svg(&[latencies(comparison)], "", DisplayMedium::Html);
        out += &svg(&[throughput(comparison)], "", DisplayMedium::Html);
    }
    out
}

fn rows(comparison: &BrokerComparison) -> String {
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
fn latencies(comparison: &BrokerComparison) -> Panel {
    let lines = comparison.brokers.iter().enumerate().map(|(broker, (name, rounds))| {
        let mut merged = histogram();
        for results in rounds {
            merged.add(&results.latencies).expect("all histograms have the same bounds");
        }
        let points = (0..=NINES * POINTS).map(|point| {
            let nines = f64::from(point) / f64::from(POINTS);
            let us = merged.value_at_quantile(1.0 - 10_f64.powf(-nines)).min(merged.max());
            (nines, (us.max(1) as f64).log10())
        });
        line(broker, name, points)
    });
    let lines: Vec<Series> = lines.collect();
    let y = Axis::decades("", lines.iter().flat_map(|line| &line.points).map(|point| point.y), latency_label);
    let names = ["0 %", "90 %", "99 %", "99.9 %", "99.99 %"];
    let ticks = (0..).zip(names).map(|(nines, name)| (f64::from(nines), name.to_owned())).collect();
    let x = Axis { label: "percentile".to_owned(), min: 0.0, max: f64::from(NINES), ticks };
    Panel { title: "latency".to_owned(), x, y, shape: SeriesShape::Lines, series: lines, event: None }
}

/// A data series in the style of the broker with the index `broker`.
fn line(broker: usize, name: &str, points: impl Iterator<Item = (f64, f64)>) -> Series {
    let (colour, dashes) = LINE_STYLES[broker % LINE_STYLES.len()];
    Series { dashes, points: points.map(|(x, y)| Point::new(x, y)).collect(), ..Series::new(name, colour) }
}

/// The tick label for 10 to the power of `power` microseconds.
fn latency_label(power: i32) -> String {
    let (unit, unit_power) = match power {
        ..3 => ("µs", 0),
        3..6 => ("ms", 3),
        _ => ("s", 6),
    };
    format!("{} {unit}", 10_f64.powi(power - unit_power))
}

fn throughput(comparison: &BrokerComparison) -> Panel {
    let lines = comparison.brokers.iter().enumerate().flat_map(|(broker, (name, rounds))| {
        rounds.iter().map(move |results| {
            // Extend the first interval back to time 0.
            let first = results.intervals.first().map(|interval| (0.0, interval.per_second));
            let rest = results.intervals.iter().map(|interval| (interval.at_s, interval.per_second));
            line(broker, name, first.into_iter().chain(rest))
        })
    });
    let lines: Vec<Series> = lines.collect();
    let max = lines.iter().flat_map(|line| &line.points).map(|point| point.y).fold(0.0, f64::max);
    let title = if comparison.plan.workload.only_connects() {
        "connections per second"
    } else {
        "messages per second"
    };
    Panel {
        title: title.to_owned(),
        x: Axis::from_zero("seconds", comparison.plan.time.as_secs_f64(), |at| {
            ((at * 10.0).round() / 10.0).to_string()
        }),
        y: Axis::from_zero("", max, |at| grouped(at as u64)),
        shape: SeriesShape::Lines,
        series: lines,
        event: None,
    }
}
