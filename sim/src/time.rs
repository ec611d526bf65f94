//! Converts between the instants of the engine and of the broker core. Both count nanoseconds.

use broker_core::time::Instant;

/// The broker core's instant for the engine's instant `at`.
pub const fn to_core(at: sans_io_sim::Instant) -> Instant {
    Instant::from_nanos(at.as_nanos())
}

/// The engine's instant for the broker core's instant `at`.
pub const fn to_engine(at: Instant) -> sans_io_sim::Instant {
    sans_io_sim::Instant::from_nanos(at.as_nanos())
}
