//! Downtime that becomes known only after a shard has resumed, because its hosts booted with the time of a
//! power cut. See `docs/internals/time.md`.
//!
//! Shard time cannot skip such a downtime, or everything stored since the restart would expire early. The
//! messages from before the outage lose that much of their lifetime instead.

use crate::base::ids::Offset;
use crate::base::time::{CLOCK_TOLERANCE, CORRECTION_WINDOW, Duration, WallTime};
use crate::message::Message;
use serde::{Deserialize, Serialize};
use std::rc::Rc;

/// The number of corrections that a shard remembers. A message that outlasts more of them expires late.
const CORRECTIONS_MAX: usize = 64;

/// An operation on the record of a shard's outages. The variant order is part of the format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum DowntimeOp {
    /// The shard resumes after an outage that only wall clocks have measured.
    Resume,
    /// The last outage was longer than shard time shows.
    Correct {
        /// The whole difference, so that a repeated entry changes nothing.
        total_ms: u64,
    },
}

impl DowntimeOp {
    /// The correction to propose if shard time is `now`, but should be `by_wall` by the wall clocks.
    /// `None` if the earlier correction `corrected_by` explains the difference.
    pub(crate) fn correction(now: WallTime, by_wall: WallTime, corrected_by: Duration) -> Option<Self> {
        let is_due = by_wall > now + corrected_by + CLOCK_TOLERANCE;
        is_due.then(|| DowntimeOp::Correct { total_ms: by_wall.as_millis() - now.as_millis() })
    }
}

/// The last outage of a shard, and the corrections of it and of earlier ones.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct DowntimeLog {
    last: Option<ShardOutage>,
    /// The messages before each offset are older, by that duration, than their expiry times assume.
    corrections: Vec<(Offset, Duration)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
struct ShardOutage {
    resumed_at: WallTime,
    /// The offset of the first message after the outage.
    next_offset: Offset,
    corrected_by: Duration,
}

impl DowntimeLog {
    pub(super) fn resume(&mut self, now: WallTime, next_offset: Offset) {
        self.last = Some(ShardOutage { resumed_at: now, next_offset, corrected_by: Duration::ZERO });
    }

    /// Like [`DowntimeLog::resume`], but continues an outage that may still be corrected. The wall clocks
    /// will not tell which of the two outages was long, so the messages from between them keep their
    /// lifetime.
    pub(super) fn resume_or_extend(&mut self, now: WallTime, next_offset: Offset) {
        let uncorrected = self.last.filter(|_| self.corrected_by(now) == Some(Duration::ZERO));
        self.resume(now, uncorrected.map_or(next_offset, |outage| outage.next_offset));
    }

    /// The correction of the last outage so far. `None` once that outage can no longer be corrected.
    pub(super) fn corrected_by(&self, now: WallTime) -> Option<Duration> {
        self.last
            .filter(|outage| now < outage.resumed_at + CORRECTION_WINDOW)
            .map(|outage| outage.corrected_by)
    }

    /// Raises the correction of the last outage to `total`. Returns the first unaffected offset and the
    /// increase, if there is one.
    pub(super) fn correct(&mut self, now: WallTime, total: Duration) -> Option<(Offset, Duration)> {
        let added = total.checked_sub(self.corrected_by(now)?).filter(|added| !added.is_zero())?;
        let outage = self.last.as_mut()?;
        outage.corrected_by = total;
        if self.corrections.len() >= CORRECTIONS_MAX {
            self.corrections.remove(0);
        }
        self.corrections.push((outage.next_offset, added));
        Some((outage.next_offset, added))
    }

    /// A copy of the message at `offset` with the corrected expiry time, if that differs.
    pub(super) fn corrected(&self, offset: Offset, message: &Message) -> Option<Rc<Message>> {
        let later = self.corrections.iter().filter(|(next_offset, _)| offset < *next_offset);
        aged(message, later.map(|(_, added)| *added).reduce(Duration::saturating_add)?)
    }
}

/// A copy of `message` that expires earlier by `age`. `None` if it never expires.
pub(super) fn aged(message: &Message, age: Duration) -> Option<Rc<Message>> {
    let expires_at = Some(message.expires_at?.saturating_sub(age));
    Some(Rc::new(Message { expires_at, ..message.clone() }))
}
