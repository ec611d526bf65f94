//! The trace event type, with its timestamp converted to the broker core's `Instant`.

use crate::time;
use broker_core::time::Instant;
use std::fmt;

/// An event of the trace.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TraceEvent {
    /// The time of the event.
    pub at: Instant,
    /// The kind of event.
    pub kind: &'static str,
    /// The identifiers and quantities of the event. A node is identified by its index in the
    /// topology.
    pub numbers: Vec<u64>,
    /// The bytes that were sent or written.
    pub bytes: Vec<u8>,
    /// The hash of the trace up to here.
    pub hash: u64,
}

impl From<sans_io_sim::world::TraceEvent> for TraceEvent {
    fn from(event: sans_io_sim::world::TraceEvent) -> Self {
        let sans_io_sim::world::TraceEvent { at, kind, numbers, bytes, hash } = event;
        TraceEvent { at: time::to_core(at), kind, numbers, bytes, hash }
    }
}

impl fmt::Display for TraceEvent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let TraceEvent { at, kind, numbers, bytes, hash } = self;
        let micros = at.as_nanos() / 1_000;
        write!(f, "{micros:>10}us {kind} {numbers:?} {} bytes {hash:016x}", bytes.len())
    }
}
