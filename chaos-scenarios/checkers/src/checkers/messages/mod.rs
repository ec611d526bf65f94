//! Exact delivery: a session receives each publisher's messages unaltered, without gaps or extras.
//!
//! These checkers also work during faults and for sessions that are still busy at the end, because a later
//! delivery proves that the earlier ones were due. Most rely on guarantees of this broker that go beyond
//! MQTT.

mod annotations;
mod context;
mod extras;
mod gaps;
mod integrity;
mod observed_writes;
mod stability;

pub(super) use annotations::{ARRIVAL_TIME, QOS0_QUEUED, RECORDING_COMPLETE, without_measured_time};
pub use context::add_context;
pub(super) use extras::NO_EXTRA_DELIVERY;
pub(super) use gaps::NO_GAP;
pub(super) use integrity::{MESSAGE_INTEGRITY, have_equal_properties, without_timestamp};
pub(super) use observed_writes::observed_writes;
pub(super) use stability::UnstablePeriods;

use crate::checkers::{Verdict, Violation, if_durable};
use crate::model::{Conn, Model};
use sim::scenario::Architecture;

/// Whether the history comes from Quorate, in an architecture with one log for each topic.
pub(super) fn has_ordered_topics(model: &Model<'_>) -> bool {
    model.has_events() && !matches!(model.scenario.architecture, Architecture::Federated(_))
}

/// The verdict of `check`, if the run is durable and [`has_ordered_topics`].
fn if_ordered(model: &Model<'_>, check: fn(&Model<'_>) -> Option<Violation>) -> Verdict {
    if_durable(model, || {
        if !has_ordered_topics(model) {
            model.cases.exempt_run("another broker, or a federated architecture");
            return None;
        }
        check(model)
    })
}

/// Whether the broker may drop a message that exceeds the client's Maximum Packet Size, without a record
/// in the history.
pub(super) fn may_drop_unseen(model: &Model<'_>, conn: &Conn<'_>) -> bool {
    conn.connect.is_some_and(|(_, _, connect)| connect.packet_bytes_max.is_some()) && !model.has_events()
}

#[cfg(test)]
mod tests;
