//! Simulated time, which is passed as an argument. The standard library's `Instant` can only be
//! read from the system clock, so a run that uses it is not reproducible.

use serde::{Deserialize, Serialize};
use std::ops::Add;
pub use std::time::Duration;

/// A point in time, in nanoseconds since the start of the run, or of a node's process.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Instant(u64);

impl Instant {
    /// Time zero: the start of the run, or of a node's process.
    pub const ZERO: Instant = Instant(0);

    /// `nanos` nanoseconds after the origin.
    pub const fn from_nanos(nanos: u64) -> Self {
        Instant(nanos)
    }

    /// `millis` milliseconds after the origin.
    pub const fn from_millis(millis: u64) -> Self {
        Instant(millis * 1_000_000)
    }

    /// Nanoseconds since the origin.
    pub const fn as_nanos(self) -> u64 {
        self.0
    }

    /// Whole microseconds since the origin.
    pub const fn as_micros(self) -> u64 {
        self.0 / 1_000
    }

    /// Whole milliseconds since the origin.
    pub const fn as_millis(self) -> u64 {
        self.0 / 1_000_000
    }

    /// The time from `earlier` to `self`, zero if `earlier` is later.
    pub const fn saturating_since(self, earlier: Instant) -> Duration {
        Duration::from_nanos(self.0.saturating_sub(earlier.0))
    }
}

impl Add<Duration> for Instant {
    type Output = Instant;

    /// Saturates at `u64::MAX` nanoseconds (584 years).
    fn add(self, rhs: Duration) -> Instant {
        Instant(self.0.saturating_add(u64::try_from(rhs.as_nanos()).unwrap_or(u64::MAX)))
    }
}

/// Conversions for state machines that take the standard library's `Instant`. Only differences
/// between converted values are meaningful, because each process has a different origin.
#[expect(
    clippy::disallowed_types,
    clippy::disallowed_methods,
    reason = "the clock is read once, as the origin"
)]
mod std_instant {
    use super::{Duration, Instant};
    use std::sync::OnceLock;

    static ORIGIN: OnceLock<std::time::Instant> = OnceLock::new();

    impl From<Instant> for std::time::Instant {
        fn from(at: Instant) -> Self {
            *ORIGIN.get_or_init(std::time::Instant::now) + Duration::from_nanos(at.as_nanos())
        }
    }

    impl From<std::time::Instant> for Instant {
        fn from(at: std::time::Instant) -> Self {
            let passed = at.saturating_duration_since(Instant::ZERO.into());
            Instant::from_nanos(u64::try_from(passed.as_nanos()).unwrap_or(u64::MAX))
        }
    }

    #[test]
    fn an_instant_round_trips_through_the_std_type() {
        let at = Instant::from_millis(1_234);
        let std: std::time::Instant = at.into();
        assert_eq!(Instant::from(std + Duration::from_millis(6)), Instant::from_millis(1_240));
    }
}
