//! Remembers the rows whose arrival time is much earlier than the time at which they were stored.
//!
//! Such a row was part of a backlog, or a wrong clock has dated it. The recorder cannot tell which, so
//! retention counts its age from its storage.

use crate::record::ClockReading;
use serde::{Deserialize, Serialize};

/// Clocks that differ by more than this disagree.
pub(super) const TOLERANCE_MS: i64 = 10 * 60_000;
/// Further spans are merged, which only delays deletions.
const SPANS_MAX: usize = 32;

/// Rows that were stored at most `late_ms` after their arrival time, and no later than `stored_ms`.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
struct LateRowSpan {
    first_id: i64,
    last_id: i64,
    late_ms: i64,
    stored_ms: i64,
}

impl LateRowSpan {
    fn join(self, other: LateRowSpan) -> LateRowSpan {
        LateRowSpan {
            first_id: self.first_id.min(other.first_id),
            last_id: self.last_id.max(other.last_id),
            late_ms: self.late_ms.max(other.late_ms),
            stored_ms: self.stored_ms.max(other.stored_ms),
        }
    }
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct LateRows(Vec<LateRowSpan>);

impl LateRows {
    /// Adds the rows from `first_id` to `last_id` if they are late, and returns whether they are.
    pub(super) fn add(&mut self, (first_id, last_id): (i64, i64), late_ms: i64, now: ClockReading) -> bool {
        if late_ms <= TOLERANCE_MS || first_id > last_id {
            return false;
        }
        let span = LateRowSpan { first_id, last_id, late_ms, stored_ms: now.wall_ms };
        match self.0.last_mut() {
            Some(last) if last.last_id + 1 == first_id && (last.late_ms - late_ms).abs() <= TOLERANCE_MS => {
                *last = last.join(span);
            }
            _ => self.0.push(span),
        }
        if self.0.len() > SPANS_MAX {
            let joined = self.0.windows(2).map(|pair| pair[0].join(pair[1])).enumerate();
            let (index, span) =
                joined.min_by_key(|(_, it)| it.last_id - it.first_id).expect("there are pairs");
            self.0[index] = span;
            self.0.remove(index + 1);
        }
        true
    }

    /// The time from which the age of a row counts. A storage from `future_ms` on is ignored as wrong.
    pub(super) fn time_ms(&self, id: i64, arrived_ms: i64, future_ms: i64) -> i64 {
        let spans = self.0.iter().filter(|span| (span.first_id..=span.last_id).contains(&id));
        let stored = spans.map(|span| arrived_ms.saturating_add(span.late_ms).min(span.stored_ms));
        stored.filter(|stored_ms| *stored_ms < future_ms).fold(arrived_ms, i64::max)
    }

    pub(super) fn forget_up_to(&mut self, id: i64) {
        self.0.retain(|span| span.last_id > id);
    }
}
