//! Counts the rows that a change of the policy would delete.

use super::error::FileError;
use super::tables::Topic;
use super::view::ArchiveReader;
use broker_core::internal::archive::{ExcludedPeriod, ReadingCount, RowExclusions};
use std::ops::ControlFlow;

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
        for (id, name) in self.read(|tables| tables.topics())? {
            let (exceptions, earlier_readings) = (except.of(&name), count.readings);
            for period in excluded.of(&name) {
                let topic = Topic { id, name: &name };
                let keys = self.read(|tables| tables.keys_of(topic, &period))?;
                self.scan(topic, keys, &mut |reading| {
                    let has = |period: &ExcludedPeriod| period.has(reading.raw());
                    if has(&period) && !exceptions.iter().any(has) {
                        count.topics += u64::from(count.readings == earlier_readings);
                        count.readings += 1;
                        count.is_lower_bound = count.readings.is_multiple_of(CHECK_ROWS) && is_late();
                    }
                    if count.is_lower_bound { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
                })?;
                if count.is_lower_bound {
                    return Ok(count);
                }
            }
        }
        Ok(count)
    }
}
