//! The date of the compressed year.

use rustls::pki_types::UnixTime;
use rustls::time_provider::TimeProvider;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

pub(super) const DAY_S: u32 = 24 * 60 * 60;

/// The true date, in days after the host's. The clients check certificates against it.
#[derive(Debug, Default)]
pub(super) struct SimulatedCalendar(AtomicU32);

impl SimulatedCalendar {
    pub(super) fn day(&self) -> u32 {
        self.0.load(Ordering::Relaxed)
    }

    pub(super) fn set(&self, day: u32) {
        self.0.store(day, Ordering::Relaxed);
    }

    pub(super) fn now(&self) -> SystemTime {
        SystemTime::now() + Duration::from_secs(DAY_S.into()) * self.day()
    }
}

impl TimeProvider for SimulatedCalendar {
    fn current_time(&self) -> Option<UnixTime> {
        self.now().duration_since(UNIX_EPOCH).ok().map(UnixTime::since_unix_epoch)
    }
}
