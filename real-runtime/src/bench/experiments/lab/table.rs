//! The table of the lab's results, with one row for each phase.

use super::history::{ClientIncident, LabHistory};
use super::judge;
use super::roster::Client;
use quorate_loadgen::report::markdown;
use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

const COLUMNS: [&str; 7] = [
    "acknowledged",
    "missing",
    "moved devices",
    "until they publish again (median, max)",
    "longest wait of the others for PUBACK",
    "failed connects",
    "disconnects at healthy nodes",
];

pub(super) fn header() -> String {
    markdown::header("phase", COLUMNS)
}

/// The table row of the phase that ran during `period`. In it, `missing` results did not arrive in time.
pub(super) fn row(name: &str, history: &LabHistory, period: &Range<Duration>, missing: usize) -> String {
    let is_in_phase = |incident: &&ClientIncident| period.contains(&incident.at);
    let messages = history.devices.iter().flat_map(|device| &device.messages);
    let acknowledged = messages.filter_map(|it| it.acknowledged).filter(|at| period.contains(at)).count();
    let moves: Vec<_> = judge::moves(history, period.end).filter(|it| is_in_phase(&it.disconnect)).collect();
    let moved: BTreeSet<Client> = moves.iter().map(|it| it.disconnect.client).collect();
    let mut outages: Vec<Duration> = moves.iter().map(|it| it.outage).collect();
    outages.sort_unstable();
    let outage =
        outages.last().map(|max| format!("{}, {}", seconds(outages[outages.len() / 2]), seconds(*max)));
    let others = (0..history.devices.len()).filter(|device| !moved.contains(&Client::Device(*device)));
    let waits = others.flat_map(|device| judge::waits(history, device, period.end));
    let wait = waits.filter(|it| period.contains(&it.start)).map(|it| it.end - it.start).max().map(seconds);
    let cells: [String; COLUMNS.len()] = [
        acknowledged.to_string(),
        missing.to_string(),
        moved.len().to_string(),
        outage.unwrap_or_else(|| "–".to_owned()),
        wait.unwrap_or_else(|| "–".to_owned()),
        history.failed_connects.iter().filter(is_in_phase).count().to_string(),
        judge::healthy_disconnects(history).filter(is_in_phase).count().to_string(),
    ];
    markdown::row(name, cells)
}

fn seconds(time: Duration) -> String {
    format!("{:.2} s", time.as_secs_f64())
}
