//! The latest notifications of a node's alerts, bounded by their size.

use broker_core::ids::NodeId;
use quorate_common::admin_types::node::{Alert, AlertState};
use quorate_common::admin_types::to_json;
use quorate_common::admin_types::v1::monitoring::AlertRecord;
use std::collections::{BTreeSet, VecDeque};

/// The maximum size of the encoded history, which is enough for about 1,000 records.
pub const HISTORY_BYTES_MAX: usize = 256 << 10;
/// Longer subjects and texts are truncated, so that one long topic name cannot displace the history.
const TEXT_CHARACTERS_MAX: usize = 1_024;

#[derive(Debug, Default)]
pub struct AlertHistory {
    /// Oldest first.
    records: VecDeque<AlertRecord>,
    bytes: usize,
}

impl AlertHistory {
    /// Parses the output of [`AlertHistory::encode`]. Also returns the number of damaged lines that it
    /// skipped.
    pub fn decode(bytes: &[u8]) -> (Self, usize) {
        let (mut history, mut damaged) = (AlertHistory::default(), 0);
        for line in bytes.split(|byte| *byte == b'\n').filter(|line| !line.is_empty()) {
            match serde_json::from_slice(line) {
                Ok(record) => history.push(record),
                Err(_) => damaged += 1,
            }
        }
        (history, damaged)
    }

    /// One line of JSON for each record.
    pub fn encode(&self) -> String {
        self.records.iter().map(encode_line).collect()
    }

    /// The records, newest first. A time after `now_ms` is from a wrong clock. It is replaced by the time of
    /// the next record, so that an alert is not listed as newer than its resolution.
    pub fn records_as_of(&self, now_ms: u64) -> impl Iterator<Item = AlertRecord> {
        let mut time_ms = now_ms;
        self.records.iter().rev().map(move |record| {
            if record.time_ms <= now_ms {
                time_ms = record.time_ms;
            }
            AlertRecord { time_ms, ..record.clone() }
        })
    }

    /// The number of the newest record, or 0 if there is none.
    pub fn last_sequence(&self) -> u64 {
        self.records.back().map_or(0, |record| record.sequence)
    }

    /// Appends a notification that `node` has sent at the Unix time `time_ms`.
    pub fn record(&mut self, node: NodeId, time_ms: u64, alert: &Alert) {
        let truncate = |text: &str| text.chars().take(TEXT_CHARACTERS_MAX).collect();
        let alert = Alert { about: truncate(&alert.about), text: truncate(&alert.text), ..alert.clone() };
        self.push(AlertRecord {
            node: node.0,
            sequence: self.last_sequence().wrapping_add(1),
            time_ms,
            alert,
        });
    }

    /// The alerts whose newest record is not a resolution.
    pub fn unresolved(&self) -> Vec<Alert> {
        let mut seen = BTreeSet::new();
        let alerts = self.records.iter().rev().map(|record| &record.alert);
        let newest = alerts.filter(|alert| seen.insert((&alert.alert, &alert.about)));
        newest.filter(|alert| alert.state == AlertState::Active).cloned().collect()
    }

    fn push(&mut self, record: AlertRecord) {
        self.bytes += encode_line(&record).len();
        self.records.push_back(record);
        while let Some(oldest) = self.records.pop_front_if(|_| self.bytes > HISTORY_BYTES_MAX) {
            self.bytes -= encode_line(&oldest).len();
        }
    }
}

fn encode_line(record: &AlertRecord) -> String {
    format!("{}\n", to_json(record))
}

#[cfg(test)]
mod tests {
    use super::{Alert, AlertHistory, AlertState, HISTORY_BYTES_MAX, NodeId};

    #[test]
    fn a_record_from_the_future_is_not_newer_than_its_successor() {
        let mut history = AlertHistory::default();
        for time_ms in [10, 9_000, 30] {
            history.record(NodeId(1), time_ms, &Alert::default());
        }
        assert_eq!(Vec::from_iter(history.records_as_of(40).map(|record| record.time_ms)), [30, 30, 10]);
    }

    #[test]
    fn the_history_is_bounded_and_survives_a_damaged_line() {
        let mut history = AlertHistory::default();
        for number in 0..=400_u64 {
            let state = if number % 2 == 0 { AlertState::Active } else { AlertState::Resolved };
            let (about, text) = ((number / 2).to_string(), "x".repeat(5_000));
            history.record(NodeId(1), number, &Alert { about, state, text, ..Alert::default() });
        }
        let mut bytes = history.encode().into_bytes();
        assert!((HISTORY_BYTES_MAX - 2_000..=HISTORY_BYTES_MAX).contains(&bytes.len()));
        bytes[0] = 0xff;
        let (loaded, damaged) = AlertHistory::decode(&bytes);
        assert_eq!((damaged, loaded.records.len() + 1), (1, history.records.len()));
        assert_eq!(loaded.last_sequence(), 401);
        assert_eq!(Vec::from_iter(loaded.unresolved().into_iter().map(|alert| alert.about)), ["200"]);
    }
}
