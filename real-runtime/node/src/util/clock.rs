//! The clocks of a node: the monotonic clock that drives the core, and the wall clock.

use crate::simulation;
use broker_core::time::{Instant, WallTime};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// Maximum duration of a timer. OS timers do not advance while the host is suspended, so this
/// bounds how late a deadline that expired during a suspension is noticed.
const TIMER_MAX: Duration = Duration::from_secs(1);

/// A monotonic clock that measures the time since the node started.
#[derive(Clone, Copy, Debug)]
pub struct Clock {
    start: tokio::time::Instant,
    /// The initial reading of the suspend-aware OS clock. `None` if tokio's clock is used instead.
    system_start: Option<Duration>,
}

impl Clock {
    /// Creates a clock that starts now, at [`Instant::ZERO`]. It follows tokio's clock, which is
    /// virtual in simulations.
    pub fn start() -> Self {
        Clock { start: tokio::time::Instant::now(), system_start: None }
    }

    /// Like [`Clock::start`], but keeps counting while the host is suspended, if the OS has such a
    /// clock. Expiry then stays on time, and a resumed cluster member knows how long its peers have
    /// had no contact with it.
    pub fn start_with_system() -> Self {
        Clock { system_start: system::time().filter(|_| !simulation::is_active()), ..Clock::start() }
    }

    /// The current time.
    pub fn now(&self) -> Instant {
        Instant::ZERO + self.system_elapsed().unwrap_or_else(|| self.start.elapsed())
    }

    /// Converts `at` to a deadline for a tokio timer. A distant deadline may be capped at
    /// `TIMER_MAX` from now.
    pub(crate) fn timer(&self, at: Instant) -> tokio::time::Instant {
        let at = at.saturating_since(Instant::ZERO);
        let Some(passed) = self.system_elapsed() else { return self.start + at };
        let (now, ahead) = (tokio::time::Instant::now(), at.saturating_sub(passed));
        if ahead > TIMER_MAX {
            return now + TIMER_MAX;
        }
        // tokio's clock lags this one by the time spent suspended. That difference varies slightly
        // between readings, so round it to milliseconds, the resolution of tokio's timers. The same
        // deadline then maps to the same instant on every call.
        let suspended = passed.saturating_sub(now - self.start);
        self.start + at.saturating_sub(Duration::from_millis(whole_millis(suspended)))
    }

    fn system_elapsed(&self) -> Option<Duration> {
        Some(system::time()?.saturating_sub(self.system_start?))
    }
}

/// The time on tokio's clock, which is virtual in simulations.
#[cfg_attr(madsim, expect(clippy::useless_conversion, reason = "madsim uses the type of std"))]
pub fn instant() -> std::time::Instant {
    tokio::time::Instant::now().into()
}

/// The wall clock, for [`broker_core::Setup`] and [`broker_core::Broker::set_wall`].
pub fn wall() -> WallTime {
    let since = match simulation::host() {
        Some(host) => host.wall(),
        None => SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default(),
    };
    WallTime::from_millis(whole_millis(since))
}

fn whole_millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

/// An OS clock that keeps counting while the host is suspended. On Linux, Android and Apple systems
/// the clock of std and tokio does not. On other systems it does, or no such clock is known.
mod system {
    use std::time::Duration;

    #[cfg(all(not(madsim), any(target_os = "linux", target_os = "android", target_vendor = "apple")))]
    pub(super) fn time() -> Option<Duration> {
        use rustix::time::{ClockId, clock_gettime};
        #[cfg(target_vendor = "apple")]
        const CLOCK: ClockId = ClockId::Monotonic;
        #[cfg(not(target_vendor = "apple"))]
        const CLOCK: ClockId = ClockId::Boottime;
        clock_gettime(CLOCK).try_into().ok()
    }

    #[cfg(any(madsim, not(any(target_os = "linux", target_os = "android", target_vendor = "apple"))))]
    pub(super) fn time() -> Option<Duration> {
        None
    }
}

#[cfg(test)]
mod tests {
    use super::{Clock, Duration, Instant, TIMER_MAX};
    use crate::util::tasks::run;
    use tokio::time::Instant as Timer;

    /// Returns a clock that behaves as if the host had been suspended, and the duration of the
    /// suspension. `None` on systems without a suspend-aware clock.
    fn after_a_suspension() -> Option<(Clock, Duration)> {
        let clock = Clock::start_with_system();
        let suspended = clock.system_start? / 2;
        Some((Clock { system_start: Some(clock.system_start? - suspended), ..clock }, suspended))
    }

    #[test]
    #[cfg_attr(madsim, ignore = "madsim simulates time")]
    fn clock_advances_while_the_host_is_suspended() {
        run(async {
            let Some((clock, suspended)) = after_a_suspension() else { return };
            assert!(clock.now() >= Instant::ZERO + suspended);
            // A deadline that expired during the suspension fires now, within a millisecond. A near
            // deadline maps to an equally near timer.
            assert!(clock.timer(Instant::ZERO + suspended) <= Timer::now() + Duration::from_millis(1));
            let soon = Duration::from_millis(200);
            let ahead = clock.timer(clock.now() + soon).saturating_duration_since(Timer::now());
            assert!(ahead <= soon + Duration::from_millis(1), "{ahead:?}");
            let late = clock.timer(clock.now() + 2 * TIMER_MAX).saturating_duration_since(Timer::now());
            assert!(late <= TIMER_MAX, "{late:?}");
        });
    }

    #[test]
    fn timer_fires_at_its_deadline_without_a_suspension() {
        run(async {
            for clock in [Clock::start(), Clock::start_with_system()] {
                let due = clock.now() + Duration::from_millis(20);
                tokio::time::sleep_until(clock.timer(due)).await;
                assert!(clock.now() >= due);
            }
        });
    }
}
