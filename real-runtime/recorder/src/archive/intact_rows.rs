//! Reads all rows of a file that may be damaged, and finds out which periods have lost some.

use super::view::{self, ArchiveReader, CorruptRowPolicy, read_staged};
use broker_core::internal::archive::{ArrivalPeriod, HOUR_MS, LATEST_MS, Row, RowPage};
use bytestring::ByteString;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

/// The table and its index each have the topics' names. With a damaged name, no row matches its checksum.
const TOPICS: [&str; 2] = [
    "SELECT id, name FROM topics NOT INDEXED",
    "SELECT id, name FROM topics INDEXED BY sqlite_autoindex_topics_1",
];

impl ArchiveReader {
    /// Passes each intact row to `store`, in pages, until that returns false. Returns the periods of the other rows.
    pub(crate) fn read_intact<E>(
        &self,
        store: &mut dyn FnMut(Vec<Row>) -> Result<bool, E>,
    ) -> Result<Vec<ArrivalPeriod>, E> {
        // In this order, a merge by the file's writer hides no row.
        let (hours, mut staged) = (view::hours(&self.connection, 0..i64::MAX), Vec::new());
        let has_all_staged = read_staged(&self.connection, &mut staged).is_ok() & store(staged)?;
        // The file's counts cover only the merged rows.
        let mut counts = BTreeMap::<i64, i64>::new();
        'topics: for (id, name) in self.intact_topics() {
            let mut next = Some((0, i64::MIN));
            while let Some(after) = next {
                let rows;
                (rows, next) = self.intact_page((id, &name), after);
                let hours = Vec::from_iter(rows.iter().map(|row| row.arrived_ms / HOUR_MS));
                if !rows.is_empty() && !store(rows)? {
                    break 'topics;
                }
                hours.into_iter().for_each(|hour| *counts.entry(hour).or_default() += 1);
            }
        }

        let period = |from_ms: i64, to_ms: i64| ArrivalPeriod {
            from_ms: from_ms.clamp(0, LATEST_MS),
            to_ms: to_ms.clamp(0, LATEST_MS),
        };
        let Ok(hours) = hours else { return Ok(vec![period(0, LATEST_MS)]) };
        let incomplete =
            hours.into_iter().filter(|(hour, digest)| counts.get(hour).is_none_or(|it| *it < digest.0));
        let starts_ms = incomplete.map(|(hour, _)| hour.saturating_mul(HOUR_MS));
        let mut lost =
            Vec::from_iter(starts_ms.map(|from_ms| period(from_ms, from_ms.saturating_add(HOUR_MS - 1))));
        if !has_all_staged {
            let synced_ms = view::state(&self.connection).map_or(0, |state| state.synced_ms);
            lost.push(period(synced_ms - HOUR_MS, LATEST_MS));
        }
        Ok(lost)
    }

    /// A topic that is unreadable here shows in the counts.
    fn intact_topics(&self) -> BTreeSet<(i64, ByteString)> {
        let mut topics = BTreeSet::new();
        for mut statement in TOPICS.into_iter().flat_map(|sql| self.connection.prepare(sql)) {
            let rows = statement.query_map([], |row| <(i64, String)>::try_from(row)).into_iter().flatten();
            topics.extend(rows.flatten().map(|(id, name)| (id, name.into())));
        }
        topics
    }

    /// The intact rows that follow the key `after`, and the key from which the scan continues.
    fn intact_page(&self, topic: (i64, &ByteString), after: (i64, i64)) -> (Vec<Row>, Option<(i64, i64)>) {
        let (mut rows, mut bytes) = (Vec::new(), 0);
        let result = self.scan_with(CorruptRowPolicy::SkipRow, topic, after, i64::MAX, &mut |row| {
            bytes += row.bytes();
            rows.push(row);
            if bytes < RowPage::BYTES { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        });
        let last = rows.last().map_or(after, |row| (row.arrived_ms, row.id));
        let next = match result {
            Ok(()) => (bytes >= RowPage::BYTES).then_some(last),
            Err(_) => self.end_of_damage(topic, last.0).map(|time_ms| (time_ms, i64::MIN)),
        };
        (rows, next)
    }

    /// The first time after `failed_ms` from which a scan succeeds, by exponential and then binary search.
    fn end_of_damage(&self, topic: (i64, &ByteString), mut failed_ms: i64) -> Option<i64> {
        let succeeds = |time_ms| {
            let first_row = &mut |_| ControlFlow::Break(());
            self.scan_with(CorruptRowPolicy::SkipRow, topic, (time_ms, i64::MIN), i64::MAX, first_row).is_ok()
        };
        let mut later = (0..62).filter_map(|exponent| failed_ms.checked_add(1 << exponent));
        let mut succeeded_ms = later.find(|time_ms| succeeds(*time_ms))?;
        while succeeded_ms - failed_ms > 1 {
            let middle_ms = failed_ms.midpoint(succeeded_ms);
            *(if succeeds(middle_ms) { &mut succeeded_ms } else { &mut failed_ms }) = middle_ms;
        }
        Some(succeeded_ms)
    }
}
