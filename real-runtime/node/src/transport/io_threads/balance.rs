//! Load balancing between the node's thread and the I/O threads: in which direction sockets
//! migrate, and how many at a time.

use std::mem::discriminant;
use std::time::Duration;

/// The interval at which CPU usage is sampled and a decision is made.
pub(super) const SAMPLE_INTERVAL: Duration = Duration::from_millis(200);
/// CPU usage of the node's thread, as a fraction of a core, at which offloading starts. Time spent
/// waiting for a core does not count.
const SATURATED_USAGE: f64 = 0.9;
/// Offloading pays off only if the node's thread and the I/O threads together use at least this
/// many cores. Below that, either one thread could do the work, or no spare core is available.
const WORTHWHILE_USAGE_MIN: f64 = 1.1;
/// The fraction of a core that other programs must leave to the I/O threads. Handing bytes to another thread costs
/// about a third of a core, so with less, offloading only adds CPU time and delays those programs.
const SPARE_USAGE_MIN: f64 = 0.7;
/// Offloading stops after this many consecutive samples in which it has not paid off.
const TRIAL_SAMPLES: u32 = 15;
/// Initial wait, in CPU usage samples, before offloading is tried again after an attempt that did
/// not raise the combined CPU usage enough. It doubles with each further failed attempt.
const BACKOFF_SAMPLES_MIN: u32 = 50;
/// Maximum wait, in CPU usage samples, before offloading is tried again.
const BACKOFF_SAMPLES_MAX: u32 = 1_500;
/// Two threads count as balanced if the ratio of their CPU usage is at least this.
const BALANCED_RATIO: f64 = 0.9;
/// Number of CPU usage samples for which migration pauses after the balancer has converged, that
/// is, when it would only move a single socket back and forth.
const COOLDOWN_SAMPLES: u32 = 25;

/// The state of the load balancer.
#[derive(Debug)]
pub(super) struct LoadBalancer {
    node_thread: CpuUsage,
    io_threads: Vec<CpuUsage>,
    /// The host's idle time at the last sample, if the decision needed it.
    idle_time: Option<Duration>,
    state: OffloadState,
    /// Number of CPU usage samples to wait before retrying, the next time offloading is disabled.
    backoff: u32,
    latest: Option<MigrationQuota>,
    /// Whether a migration has overshot, moving so many sockets that the imbalance reversed. If so,
    /// the number of sockets per migration is halved with each sample instead of doubled.
    is_narrowed: bool,
    cooldown: u32,
}

/// Whether offloading is active.
#[derive(Clone, Copy, Debug)]
enum OffloadState {
    /// Only the node's thread serves sockets. Offloading is not retried for `backoff` samples.
    Disabled { backoff: u32 },
    /// Offloading is active. `low_samples` counts the consecutive samples in which it has not paid off.
    Enabled { low_samples: u32 },
}

/// A thread's cumulative CPU time at the last sample, and its usage in the last interval as a
/// fraction of a core.
#[derive(Clone, Copy, Debug, Default)]
struct CpuUsage {
    last: Duration,
    share: f64,
}

/// How many sockets may migrate before the next sample, and in which direction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct MigrationQuota {
    pub(super) direction: MigrationDirection,
    pub(super) count: u32,
}

/// Direction of a migration: to or from the I/O thread with this index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum MigrationDirection {
    To(usize),
    From(usize),
}

impl LoadBalancer {
    pub(super) fn new() -> Self {
        let (node_thread, io_threads, latest, is_narrowed, cooldown) = Default::default();
        let state = OffloadState::Disabled { backoff: 0 };
        LoadBalancer {
            node_thread,
            io_threads,
            idle_time: None,
            state,
            backoff: BACKOFF_SAMPLES_MIN,
            latest,
            is_narrowed,
            cooldown,
        }
    }

    /// Takes a sample, `time` after the previous one, and plans the next migration. `node_thread`
    /// and `io_threads` are the threads' cumulative CPU times, zero for a thread not yet started.
    /// `left` is the number of sockets that the previous [`MigrationQuota`] allowed but that did not
    /// move. `idle_time` reads the cumulative idle time of all cores, if the system reports it.
    ///
    /// The number of sockets to migrate doubles with each sample until the imbalance reverses, and
    /// is then halved, as in a binary search. This balances a thousand sockets in a few seconds,
    /// whatever their individual load.
    pub(super) fn sample(
        &mut self,
        time: Duration,
        node_thread: Duration,
        io_threads: &[Duration],
        left: u32,
        idle_time: impl FnOnce() -> Option<Duration>,
    ) -> Option<MigrationQuota> {
        self.node_thread.add(time, node_thread);
        self.io_threads.resize(io_threads.len(), CpuUsage::default());
        self.io_threads.iter_mut().zip(io_threads).for_each(|(usage, used)| usage.add(time, *used));
        let has_spare_core = self.has_spare_core(time, idle_time);
        self.change_state(has_spare_core);
        if self.cooldown > 0 {
            self.cooldown -= 1;
            return None;
        }
        let Some(direction) = self.direction() else {
            self.latest = None;
            return None;
        };
        self.is_narrowed &= self.latest.is_some();
        let is_same_direction =
            self.latest.is_some_and(|latest| discriminant(&latest.direction) == discriminant(&direction));
        let count = match self.latest.map(|latest| latest.count) {
            None => 1,
            Some(count) if is_same_direction && !self.is_narrowed => {
                count.saturating_mul(if left == 0 { 2 } else { 1 })
            }
            Some(1) if !is_same_direction && self.is_narrowed => {
                (self.latest, self.cooldown) = (None, COOLDOWN_SAMPLES);
                return None;
            }
            Some(count) => {
                // Halve the number of sockets to move. If moving a single socket did not reverse
                // the imbalance, go back to doubling from the next sample on.
                self.is_narrowed = !is_same_direction || count > 1;
                (count / 2).max(1)
            }
        };
        self.latest = Some(MigrationQuota { direction, count });
        self.latest
    }

    /// Whether other programs have left enough to the I/O threads in the last `time`. Measured only while it matters.
    fn has_spare_core(&mut self, time: Duration, idle_time: impl FnOnce() -> Option<Duration>) -> bool {
        let before = self.idle_time.take();
        if self.node_thread.share < SATURATED_USAGE && matches!(self.state, OffloadState::Disabled { .. }) {
            return false;
        }
        self.idle_time = idle_time();
        let Some(after) = self.idle_time else { return true };
        let idle = before.map_or(0.0, |before| after.saturating_sub(before).div_duration_f64(time));
        idle + self.io_usage() >= SPARE_USAGE_MIN
    }

    fn io_usage(&self) -> f64 {
        self.io_threads.iter().map(|usage| usage.share).sum()
    }

    fn change_state(&mut self, has_spare_core: bool) {
        let all = self.node_thread.share + self.io_usage();
        self.state = match self.state {
            OffloadState::Disabled { backoff: 0 } if has_spare_core => {
                OffloadState::Enabled { low_samples: 0 }
            }
            OffloadState::Disabled { backoff } => {
                OffloadState::Disabled { backoff: backoff.saturating_sub(1) }
            }
            OffloadState::Enabled { .. } if all >= WORTHWHILE_USAGE_MIN && has_spare_core => {
                self.backoff = 0;
                OffloadState::Enabled { low_samples: 0 }
            }
            OffloadState::Enabled { low_samples: TRIAL_SAMPLES } => {
                let backoff = self.backoff;
                (self.backoff, self.cooldown) =
                    ((2 * backoff).clamp(BACKOFF_SAMPLES_MIN, BACKOFF_SAMPLES_MAX), 0);
                OffloadState::Disabled { backoff }
            }
            OffloadState::Enabled { low_samples } => OffloadState::Enabled { low_samples: low_samples + 1 },
        };
    }

    /// The direction in which sockets should migrate. `None` if the load is balanced, if there are
    /// no I/O threads, or if offloading is off and they are idle.
    fn direction(&self) -> Option<MigrationDirection> {
        let by_share = |one: &(usize, f64), other: &(usize, f64)| one.1.total_cmp(&other.1);
        let io_threads = || self.io_threads.iter().map(|usage| usage.share).enumerate();
        let (least, most) = (io_threads().min_by(by_share)?, io_threads().max_by(by_share)?);
        match self.state {
            OffloadState::Disabled { .. } if most.1 > 0.0 => Some(MigrationDirection::From(most.0)),
            OffloadState::Enabled { .. } if least.1 < BALANCED_RATIO * self.node_thread.share => {
                Some(MigrationDirection::To(least.0))
            }
            OffloadState::Enabled { .. } if self.node_thread.share < BALANCED_RATIO * most.1 => {
                Some(MigrationDirection::From(most.0))
            }
            OffloadState::Disabled { .. } | OffloadState::Enabled { .. } => None,
        }
    }
}

impl CpuUsage {
    fn add(&mut self, time: Duration, used: Duration) {
        self.share = used.saturating_sub(self.last).div_duration_f64(time);
        self.last = used;
    }
}

#[cfg(test)]
mod tests {
    use super::{Duration, LoadBalancer, MigrationDirection, SAMPLE_INTERVAL};

    /// A simulated CPU load for testing the balancer. Each socket needs a fixed fraction of a core.
    /// Thread 0 is the node's thread, which needs `work` cores in addition to its sockets.
    struct SimulatedThreads {
        work: f64,
        sockets: Vec<Vec<f64>>,
        used: Vec<Duration>,
        balance: LoadBalancer,
        /// Number of cores available to all threads together.
        cores: f64,
        /// The idle time of these cores. `None` if the system does not report it.
        idle: Option<Duration>,
        moves: u32,
        /// Number of samples at which some socket was offloaded.
        offloaded_samples: u32,
    }

    impl SimulatedThreads {
        fn new(work: f64, sockets: Vec<Vec<f64>>) -> Self {
            let used = vec![Duration::ZERO; sockets.len()];
            SimulatedThreads {
                work,
                sockets,
                used,
                balance: LoadBalancer::new(),
                cores: 9.0,
                idle: Some(Duration::ZERO),
                moves: 0,
                offloaded_samples: 0,
            }
        }

        fn shares(&self) -> Vec<f64> {
            let sums = self.sockets.iter().map(|sockets| sockets.iter().sum::<f64>());
            sums.enumerate().map(|(thread, sum)| if thread == 0 { self.work + sum } else { sum }).collect()
        }

        /// Simulates `seconds` seconds, applying every planned migration. Returns the load per
        /// thread.
        fn run(&mut self, seconds: u32) -> Vec<f64> {
            let mut left = 0;
            for _ in 0..5 * seconds {
                let shares = self.shares();
                let demand: f64 = shares.iter().map(|share| share.min(1.0)).sum();
                let enough = (self.cores / demand).min(1.0);
                self.idle =
                    self.idle.map(|idle| idle + SAMPLE_INTERVAL.mul_f64((self.cores - demand).max(0.0)));
                for (used, share) in self.used.iter_mut().zip(shares) {
                    *used += SAMPLE_INTERVAL.mul_f64(share.min(1.0) * enough);
                }
                self.offloaded_samples +=
                    u32::from(self.sockets[1..].iter().any(|sockets| !sockets.is_empty()));
                let Some(next) =
                    self.balance.sample(SAMPLE_INTERVAL, self.used[0], &self.used[1..], left, || self.idle)
                else {
                    left = 0;
                    continue;
                };
                let (from, to) = match next.direction {
                    MigrationDirection::To(thread) => (0, thread + 1),
                    MigrationDirection::From(thread) => (thread + 1, 0),
                };
                let count = self.sockets[from].len().min(next.count as usize);
                let moving: Vec<f64> = self.sockets[from].drain(..count).collect();
                self.sockets[to].extend(moving);
                self.moves += u32::try_from(count).expect("the count fits in 32 bits");
                left = next.count - u32::try_from(count).expect("the count fits in 32 bits");
            }
            self.shares()
        }
    }

    #[test]
    fn sockets_stay_while_one_thread_can_serve_them() {
        let mut threads = SimulatedThreads::new(0.1, vec![vec![0.007; 100], vec![]]);
        threads.run(10);
        assert_eq!(threads.moves, 0);
        let mut alone = SimulatedThreads::new(0.5, vec![vec![0.01; 100]]);
        alone.run(10);
        assert_eq!(alone.moves, 0, "there is no I/O thread");
    }

    #[test]
    fn load_is_balanced_quickly() {
        for count in [10, 100, 10_000] {
            let mut threads =
                SimulatedThreads::new(0.3, vec![vec![1.3 / f64::from(count); count as usize], vec![]]);
            let shares = threads.run(6);
            let (least, most) = (shares[0].min(shares[1]), shares[0].max(shares[1]));
            assert!(most - least < 0.15, "{count} sockets: {shares:?}");
        }
        let shares = SimulatedThreads::new(0.3, vec![vec![0.003; 700], vec![], vec![]]).run(20);
        assert!(shares.iter().all(|share| (0.6..0.9).contains(share)), "{shares:?}");
    }

    #[test]
    fn sockets_return_when_an_io_thread_is_busier() {
        let mut threads = SimulatedThreads::new(0.3, vec![vec![0.01; 130], vec![]]);
        threads.run(6);
        // The clients on the node's thread disconnect.
        threads.sockets[0].clear();
        threads.sockets[1].extend([0.01; 50]);
        let shares = threads.run(6);
        assert!((shares[0] - shares[1]).abs() < 0.15, "{shares:?}");
    }

    #[test]
    fn all_sockets_return_when_one_thread_suffices() {
        let mut threads = SimulatedThreads::new(0.3, vec![vec![0.01; 130], vec![]]);
        threads.run(6);
        threads.sockets.iter_mut().for_each(|sockets| sockets.truncate(20));
        threads.run(10);
        assert!(threads.sockets[1].is_empty());
    }

    #[test]
    fn a_search_that_was_too_narrow_is_widened() {
        let mut threads = SimulatedThreads::new(0.3, vec![vec![0.1; 12], vec![]]);
        threads.run(6);
        threads.sockets = vec![vec![0.001; 1_300], vec![]];
        let shares = threads.run(8);
        assert!((shares[0] - shares[1]).abs() < 0.15, "{shares:?}");
    }

    #[test]
    fn returning_load_is_rebalanced_without_backoff() {
        let mut threads = SimulatedThreads::new(0.3, vec![vec![0.01; 130], vec![]]);
        threads.run(6);
        let sockets = std::mem::replace(&mut threads.sockets, vec![vec![], vec![]]);
        threads.run(5);
        threads.sockets = vec![sockets.concat(), vec![]];
        let shares = threads.run(3);
        assert!((shares[0] - shares[1]).abs() < 0.2, "{shares:?}");
    }

    #[test]
    fn offloading_backs_off_without_a_spare_core() {
        let mut threads = SimulatedThreads::new(0.3, vec![vec![0.01; 100], vec![]]);
        (threads.cores, threads.idle) = (0.95, None);
        threads.run(600);
        assert!(threads.offloaded_samples < 150, "{} of 3,000 samples", threads.offloaded_samples);
    }

    #[test]
    fn sockets_are_offloaded_only_while_other_programs_leave_a_core() {
        let mut threads = SimulatedThreads::new(0.3, vec![vec![0.01; 130], vec![]]);
        for (cores, is_offloaded) in [(1.5, false), (1.9, true), (1.4, false)] {
            threads.cores = cores;
            threads.run(10);
            assert_eq!(!threads.sockets[1].is_empty(), is_offloaded, "{cores} cores");
        }
    }

    #[test]
    fn indivisible_load_rarely_oscillates() {
        let mut threads = SimulatedThreads::new(0.0, vec![vec![0.5; 3], vec![]]);
        threads.run(60);
        assert!(threads.moves < 30, "{}", threads.moves);
    }
}
