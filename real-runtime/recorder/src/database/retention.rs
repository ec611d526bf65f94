//! Deletes old readings in small steps, without trusting a single clock.
//!
//! A reading is deleted only if both the recorder's clock and the broker's clock say that it is old.

use super::error::DatabaseError;
use super::late_rows::{LateRows, TOLERANCE_MS};
use super::state;
use super::store::DatabaseStore;
use crate::record::ClockReading;
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::time::Duration;

/// Each row can change one page of the index, and all changes must fit into the WAL's reserve.
pub(crate) const STEP_ROWS: i64 = 256;
/// The running time after which a jump is accepted.
const CONFIRMATION_MS: i64 = 24 * 3_600_000;
const SAVE_INTERVAL: Duration = Duration::from_secs(60);

/// A clock that follows a jump of the system clock only after a day. Downtime looks like a jump too.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
struct RetentionClock {
    time_ms: i64,
    /// For how long the system clock has disagreed.
    disagreed_ms: i64,
}

impl RetentionClock {
    fn advance(&mut self, elapsed_ms: i64, wall_ms: i64) {
        self.time_ms += elapsed_ms;
        self.disagreed_ms += elapsed_ms;
        if (wall_ms - self.time_ms).abs() <= TOLERANCE_MS || self.disagreed_ms >= CONFIRMATION_MS {
            *self = RetentionClock { time_ms: wall_ms, disagreed_ms: 0 };
        }
    }
}

pub(super) struct RetentionState {
    keep_ms: i64,
    clock: RetentionClock,
    /// The broker's time at the start of the run, as the latest reading implies it.
    broker_start_ms: i64,
    advanced_at: Duration,
    saved_at: Option<Duration>,
    /// The rows up to this `id` are deleted, or dated in the future.
    cursor: i64,
    /// The number of deleted rows that have not been reported yet.
    pub(super) deleted: u64,
}

impl RetentionState {
    pub(super) fn new(store: &DatabaseStore, keep: Duration, wall_ms: i64) -> Result<Self, DatabaseError> {
        let time_ms = state::last_arrival_ms(&store.connection)?.unwrap_or(wall_ms);
        let clock = state::get(&store.connection, state::RETENTION_CLOCK)?;
        Ok(RetentionState {
            keep_ms: keep.as_millis() as i64,
            clock: clock.unwrap_or(RetentionClock { time_ms, disagreed_ms: 0 }),
            broker_start_ms: time_ms,
            advanced_at: Duration::ZERO,
            saved_at: None,
            cursor: 0,
            deleted: 0,
        })
    }

    pub(super) fn on_reading(&mut self, arrived_ms: i64, now: ClockReading) {
        self.broker_start_ms = arrived_ms.saturating_sub(now.running_ms());
    }

    /// Whether the system clock has jumped, and is not trusted yet.
    pub(super) fn is_delayed(&self) -> bool {
        self.clock.disagreed_ms > 0
    }

    /// Deletes up to [`STEP_ROWS`] rows, and returns whether more are due.
    ///
    /// Rows expire in the order of storage. So a row that a wrong clock has dated years back stays as long as
    /// its predecessors.
    pub(super) fn step(
        &mut self,
        store: &DatabaseStore,
        last_id: i64,
        late_rows: &mut LateRows,
        now: ClockReading,
    ) -> Result<bool, DatabaseError> {
        self.clock.advance(now.running_ms() - self.advanced_at.as_millis() as i64, now.wall_ms);
        self.advanced_at = now.running;
        let broker_ms = self.broker_start_ms.saturating_add(now.running_ms());
        let cutoff_ms = self.clock.time_ms.min(now.wall_ms).min(broker_ms).saturating_sub(self.keep_ms);
        let future_ms = self.clock.time_ms.max(now.wall_ms) + self.keep_ms.max(CONFIRMATION_MS);
        let (mut end, mut rows) = (self.cursor, 0);
        let mut oldest = store.connection.prepare_cached(
            "SELECT id, CAST(arrived_ms AS INTEGER) FROM messages WHERE id > ? ORDER BY id LIMIT ?",
        )?;
        for row in oldest.query_map([self.cursor, STEP_ROWS], |row| Ok((row.get(0)?, row.get(1)?)))? {
            let (id, arrived_ms) = row?;
            if (cutoff_ms..future_ms).contains(&late_rows.time_ms(id, arrived_ms, future_ms)) {
                break;
            }
            (end, rows) = (id, rows + 1);
        }
        if rows > 0 || self.saved_at.is_none_or(|at| now.running >= at + SAVE_INTERVAL) {
            let mut deleted = 0;
            store.write(|connection| {
                let delete = "DELETE FROM messages WHERE id > ? AND id <= ? AND arrived_ms < ?";
                deleted = connection.prepare_cached(delete)?.execute([self.cursor, end, cutoff_ms])?;
                state::set(connection, state::LAST_ID, &json!(last_id))?;
                state::set(connection, state::RETENTION_CLOCK, &json!(self.clock))
            })?;
            (self.cursor, self.saved_at) = (end, Some(now.running));
            self.deleted += deleted as u64;
            late_rows.forget_up_to(end);
        }
        Ok(rows == STEP_ROWS)
    }
}
