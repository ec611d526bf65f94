//! Renders benchmark results as text tables.

use crate::plan::{PublishRate, Workload};
use crate::results::{BrokerComparison, RunResults};
use quorate_common::table::{Column, Table};

/// The CPU usage, in percent of a core, at which the benchmark itself may be the bottleneck.
const BUSY_PERCENT: f64 = 80.0;

/// A table row: its title, and one cell per broker.
pub(crate) struct TableRow {
    pub(crate) title: &'static str,
    pub(crate) cells: Vec<String>,
}

/// A table for each workload.
pub(crate) fn text(comparisons: &[BrokerComparison]) -> String {
    comparisons.iter().map(table).collect::<Vec<_>>().join("\n")
}

fn table(comparison: &BrokerComparison) -> String {
    let mut out = format!("{}\n\n", comparison.plan);
    let rows =
        lines(comparison).into_iter().map(|row| std::iter::once(row.title.to_owned()).chain(row.cells));
    out += &Table::new(&[Column::LEFT, Column::RIGHT], rows).text();
    for note in notes(comparison) {
        out += &format!("\n{note}\n");
    }
    out
}

/// The table rows: a header with the broker names, then one row per metric.
pub(crate) fn lines(comparison: &BrokerComparison) -> Vec<TableRow> {
    let connects = comparison.plan.workload.only_connects();
    let line = |title: &'static str, cell: &dyn Fn(&[RunResults]) -> String| TableRow {
        title,
        cells: comparison.brokers.iter().map(|(_, rounds)| cell(rounds)).collect(),
    };
    let time = |title: &'static str, of: fn(&RunResults) -> Option<u64>| {
        line(title, &|rounds| median_and_range(rounds, |results| of(results).map(|us| us as f64), &duration))
    };
    let count = |title: &'static str, of: fn(&RunResults) -> u64| {
        line(title, &|rounds| grouped(rounds.iter().map(of).sum()))
    };
    let rate = if connects { "connections per second" } else { "messages per second" };
    let names = comparison.brokers.iter().map(|(name, _)| name.clone()).collect();
    let mut lines = vec![
        TableRow { title: "", cells: names },
        line(rate, &|rounds| {
            median_and_range(rounds, |results| Some(results.per_second), &|rate| grouped(rate as u64))
        }),
        time("latency, p50", |results| Some(results.latency.p50_us)),
        time("latency, p90", |results| Some(results.latency.p90_us)),
        time("latency, p99", |results| Some(results.latency.p99_us)),
        time("latency, p99.9", |results| Some(results.latency.p999_us)),
        time("latency, max", |results| Some(results.latency.max_us)),
    ];
    if connects {
        lines.push(count("failed", |results| results.failed));
    } else {
        if comparison.plan.qos as u8 > 0 {
            lines.push(time("acknowledged, p50", |results| Some(results.acknowledged?.p50_us)));
            lines.push(time("acknowledged, p99", |results| Some(results.acknowledged?.p99_us)));
        }
        lines.push(count("lost", |results| results.lost));
        lines.push(count("duplicated", |results| results.duplicates));
        lines.push(count("reordered", |results| results.reordered));
    }
    if matches!(comparison.plan.speed, PublishRate::Rate(_)) {
        lines.push(count("not sent in time", |results| results.unsent));
    }
    if comparison.plan.workload == Workload::Persistent {
        lines.push(count("subscriber reconnects", |results| results.reconnects));
    }
    if comparison.brokers.iter().any(|(_, rounds)| rounds.iter().any(|results| results.broker.is_some())) {
        let usage = |title, of: fn(&RunResults) -> Option<f64>, show: &dyn Fn(f64) -> String| {
            line(title, &|rounds| median_and_range(rounds, of, show))
        };
        lines.push(usage("broker CPU", |results| Some(results.broker?.cpu_percent), &|percent| {
            format!("{percent:.0} %")
        }));
        let title = if connects { "CPU per connection" } else { "CPU per message" };
        lines.push(usage(title, |results| results.broker?.cpu_us_per_message, &|us| format!("{us:.1} µs")));
        lines.push(usage("broker memory", |results| Some(results.broker?.memory_bytes as f64), &|bytes| {
            format!("{:.1} MiB", bytes / f64::from(1 << 20))
        }));
    }
    lines
}

/// Caveats that affect how the results should be interpreted.
pub(crate) fn notes(comparison: &BrokerComparison) -> Vec<String> {
    let of = |(name, rounds): &(String, Vec<RunResults>)| {
        notes_of(comparison, rounds).into_iter().map(|note| format!("{name}: {note}")).collect::<Vec<_>>()
    };
    comparison.brokers.iter().flat_map(of).collect()
}

fn notes_of(comparison: &BrokerComparison, rounds: &[RunResults]) -> Vec<String> {
    let mut notes = Vec::new();
    let planned_s = comparison.plan.time.as_secs_f64();
    let short = rounds.iter().map(|results| results.seconds).find(|seconds| *seconds < planned_s);
    notes.extend(short.map(|seconds| format!("a round was interrupted after {seconds:.1} s")));
    let busy = rounds.iter().map(|results| results.own_cpu_percent).fold(0.0, f64::max);
    if busy >= BUSY_PERCENT {
        notes.push(format!(
            "the load generator used {busy:.0} % of its core, so the broker may be faster than measured"
        ));
    }
    if let PublishRate::Rate(rate) = comparison.plan.speed
        && rounds.iter().any(|results| results.unsent > 0)
    {
        notes.push(format!(
            "the broker, the network or this host cannot sustain the rate of {rate}/s, so latency grows with \
             the duration of the run"
        ));
    }
    let failure = rounds.iter().find_map(|results| results.failure.as_ref());
    notes.extend(failure.map(|failure| format!("first connection error: {failure}")));
    notes
}

/// Formats the median over all rounds, followed by the minimum and maximum if there are several
/// rounds.
fn median_and_range(
    rounds: &[RunResults],
    of: impl Fn(&RunResults) -> Option<f64>,
    show: &dyn Fn(f64) -> String,
) -> String {
    let mut values: Vec<f64> = rounds.iter().filter_map(of).collect();
    values.sort_by(f64::total_cmp);
    match &values[..] {
        [] => "–".to_owned(),
        [value] => show(*value),
        [min, .., max] => format!("{} ({}–{})", show(median(&values)), show(*min), show(*max)),
    }
}

/// The median of a sorted, non-empty slice.
pub fn median(values: &[f64]) -> f64 {
    let half = values.len() / 2;
    if values.len() % 2 == 1 { values[half] } else { f64::midpoint(values[half - 1], values[half]) }
}

/// Formats a duration given in microseconds, with about three significant digits.
fn duration(us: f64) -> String {
    match us {
        ..1_000.0 => format!("{us:.0} µs"),
        ..10_000.0 => format!("{:.2} ms", us / 1e3),
        ..100_000.0 => format!("{:.1} ms", us / 1e3),
        ..1_000_000.0 => format!("{:.0} ms", us / 1e3),
        _ => format!("{:.2} s", us / 1e6),
    }
}

/// Formats a number with commas as thousands separators.
pub(crate) fn grouped(number: u64) -> String {
    let digits = number.to_string();
    let mut out = String::with_capacity(digits.len() * 4 / 3);
    for (index, digit) in digits.chars().enumerate() {
        if index > 0 && (digits.len() - index).is_multiple_of(3) {
            out.push(',');
        }
        out.push(digit);
    }
    out
}

#[cfg(test)]
mod tests {
    use super::{duration, grouped, median};

    #[test]
    fn numbers_and_durations_are_formatted() {
        assert_eq!([0, 999, 1_000, 1_234_567].map(grouped), ["0", "999", "1,000", "1,234,567"]);
        let times = [12.0, 1_234.0, 12_345.0, 123_456.0, 1_234_567.0].map(duration);
        assert_eq!(times, ["12 µs", "1.23 ms", "12.3 ms", "123 ms", "1.23 s"]);
        assert_eq!([median(&[1.0]), median(&[1.0, 2.0]), median(&[1.0, 2.0, 9.0])], [1.0, 1.5, 2.0]);
    }
}
