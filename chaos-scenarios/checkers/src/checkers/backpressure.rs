//! When backpressure may keep the broker from reading a packet. Simulated clients reach its thresholds only if
//! the scenario lowers them.

use crate::model::{Conn, Model, RecordIndex, requests};
use broker_core::time::Instant;
use sim::scenario::Threshold;

/// Until when enough requests before the packet `sent` were unanswered to pause reading.
pub(super) fn paused_until(model: &Model<'_>, conn: &Conn<'_>, sent: RecordIndex) -> Option<Instant> {
    // The fewest pending packets at which reading stays paused.
    let uncommitted = model.scenario.threshold(Threshold::UncommittedPackets).map(|max| max / 2 + 1);
    let held = model.scenario.threshold(Threshold::HeldPackets);
    let pending_min = uncommitted.into_iter().chain(held).min()?;
    let requests = requests::of(model, conn);
    let time_of = |answer: Option<RecordIndex>| answer.map_or(model.faults.last_at, |index| model.at(index));
    let earlier = requests.iter().filter(|request| request.sent < sent);
    let mut answers: Vec<Instant> = earlier.map(|request| time_of(request.answered)).collect();
    answers.sort_unstable();
    answers.into_iter().nth_back(pending_min.saturating_sub(1) as usize)
}

/// Whether `conn` closed while the packet `sent` may still have been in its socket.
pub(super) fn may_be_unread_at_close(model: &Model<'_>, conn: &Conn<'_>, sent: RecordIndex) -> bool {
    conn.closed.is_some_and(|(_, at, _)| paused_until(model, conn, sent).is_some_and(|until| until > at))
}
