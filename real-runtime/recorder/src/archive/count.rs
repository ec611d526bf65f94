//! Counts the rows that a change of the policy would delete.

use super::error::FileError;
use super::view::ArchiveReader;
use broker_core::internal::archive::{ReadingCount, RowExclusions};

/// The number of rows between two checks of the time limit.
const CHECK_ROWS: u64 = 4_096;

impl ArchiveReader {
    /// Counts the rows that `excluded` covers and `except` does not. Returns a lower bound once it `is_late`.
    pub(super) fn count_excluded(
        &self,
        excluded: &RowExclusions,
        except: &RowExclusions,
        is_late: &dyn Fn() -> bool,
    ) -> Result<ReadingCount, FileError> {
        let mut count = ReadingCount::default();
        let mut topics = self.connection.prepare("SELECT id, name FROM topics")?;
        let mut times = self.connection.prepare(
            "SELECT arrived_ms FROM messages WHERE topic_id = ? AND arrived_ms >= ? AND arrived_ms < ?",
        )?;
        for topic in topics.query_map([], |row| row.try_into())? {
            let (id, name): (i64, String) = topic?;
            let (exceptions, earlier_readings) = (except.of(&name), count.readings);
            for range in excluded.of(&name) {
                for arrived_ms in times.query_map([id, range.start, range.end], |row| row.get::<_, i64>(0))? {
                    let arrived_ms = arrived_ms?;
                    if exceptions.iter().any(|range| range.contains(&arrived_ms)) {
                        continue;
                    }
                    count.topics += u64::from(count.readings == earlier_readings);
                    count.readings += 1;
                    if count.readings.is_multiple_of(CHECK_ROWS) && is_late() {
                        return Ok(ReadingCount { is_lower_bound: true, ..count });
                    }
                }
            }
        }
        Ok(count)
    }
}
