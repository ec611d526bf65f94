//! The table of the year's results, with one row for each phase.

use super::history::{NodeStatus, SoakHistory, TimeRange};
use super::judge;
use crate::experiments::MIB;
use quorate_ledger::MissingDelivery;
use quorate_loadgen::report::markdown;
use std::time::Duration;

const COLUMNS: [&str; 8] = [
    "last day",
    "acknowledged",
    "missing",
    "dropped at a full queue",
    "longest outage",
    "peak memory",
    "peak disk",
    "alerts",
];

/// A phase that has ended.
pub(super) struct PhaseRow {
    pub(super) name: &'static str,
    pub(super) last_day: u32,
    pub(super) period: TimeRange,
}

pub(super) fn render(history: &SoakHistory, rows: &[PhaseRow], end: Duration) -> String {
    let (published, outages) = (&history.readings.published, judge::outages(history, end));
    let (dropped, lost) = judge::missing(history, end);
    let mut table = markdown::header("phase", COLUMNS);
    for PhaseRow { name, last_day, period } in rows {
        let count = |losses: &[MissingDelivery]| {
            losses.iter().filter(|it| period.contains(&published[it.reading].sent_at)).count()
        };
        let peak = |bytes: fn(&NodeStatus) -> u64| {
            let nodes = history.samples_in(period).iter().flat_map(|sample| sample.nodes.iter().flatten());
            format!("{:.1} MiB", nodes.map(bytes).max().unwrap_or(0) as f64 / MIB)
        };
        let overlaps =
            outages.iter().map(|(_, it)| it.end.min(period.end).saturating_sub(it.start.max(period.start)));
        let alerts: Vec<_> = history.alerts_in(period).iter().map(|alert| format!("`{alert}`")).collect();
        let cells: [String; COLUMNS.len()] = [
            last_day.to_string(),
            published
                .iter()
                .filter(|it| it.is_acknowledged && period.contains(&it.sent_at))
                .count()
                .to_string(),
            count(&lost).to_string(),
            count(&dropped).to_string(),
            format!("{} s", overlaps.max().unwrap_or_default().as_secs()),
            peak(|node| node.memory_bytes),
            peak(|node| node.disk_bytes),
            if alerts.is_empty() { "–".to_owned() } else { alerts.join(", ") },
        ];
        table += &markdown::row(name, cells);
    }
    table
}
