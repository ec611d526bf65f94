//! Load balancing between the node's thread and the I/O threads: in which direction sockets
//! migrate, and how many at a time.

use std::mem::discriminant;
use std::time::Duration;

/// The interval at which CPU usage is sampled and a decision is made.
pub(super) const LOOK_EVERY: Duration = Duration::from_millis(200);
/// CPU usage of the node's thread, as a fraction of a core, at which offloading starts. Time spent
/// waiting for a core does not count.
const BUSY: f64 = 0.9;
/// Combined CPU usage, in cores, above which offloading pays off. Below it, either one thread could
/// do the work more cheaply, or no spare core is available.
const WORTHWHILE_USAGE_MIN: f64 = 1.1;
/// Offloading stops after this many consecutive samples below `WORTHWHILE_USAGE_MIN`.
const TRIAL_SAMPLES: u32 = 15;
/// Initial backoff, in samples, after an attempt at offloading that never paid off. It doubles with
/// each further failed attempt.
const BACKOFF_SAMPLES_MIN: u32 = 50;
/// Maximum backoff, in samples.
const BACKOFF_SAMPLES_MAX: u32 = 1_500;
/// Two threads count as balanced if the ratio of their CPU usage is at least this.
const BALANCED_RATIO: f64 = 0.9;
/// Number of samples to skip once the search oscillates by a single socket.
const REST: u32 = 25;

/// The state of the load balancer.
#[derive(Debug)]
pub(super) struct Balance {
    own: CpuUsage,
    others: Vec<CpuUsage>,
    state: State,
    /// Length of the next backoff, in samples.
    pause: u32,
    latest: Option<Move>,
    /// Whether the search has overshot since the threads were last balanced, so that the step size
    /// is now shrinking.
    is_narrowed: bool,
    rest: u32,
}

/// Whether offloading is active.
#[derive(Clone, Copy, Debug)]
enum State {
    /// Only the node's thread serves sockets. Offloading is not retried for `pause` samples.
    Alone { pause: u32 },
    /// Offloading is active. `useless` counts the consecutive samples below `WORTHWHILE_USAGE_MIN`.
    Together { useless: u32 },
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
pub(super) struct Move {
    pub(super) way: Way,
    pub(super) count: u32,
}

/// Direction of a migration: to or from the I/O thread with this index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Way {
    To(usize),
    From(usize),
}

impl Balance {
    pub(super) fn new() -> Self {
        let (own, others, latest, is_narrowed, rest) = Default::default();
        let state = State::Alone { pause: 0 };
        Balance { own, others, state, pause: BACKOFF_SAMPLES_MIN, latest, is_narrowed, rest }
    }

    /// Takes a sample, `time` after the previous one, and plans the next migration. `own` and
    /// `others` are the threads' cumulative CPU times, zero for a thread not yet started. `left` is
    /// the unused count of the previous [`Move`].
    ///
    /// The count doubles with each sample until it overshoots, and is then halved, as in a binary
    /// search. This balances a thousand sockets in a few seconds, whatever their individual load.
    pub(super) fn look(
        &mut self,
        time: Duration,
        own: Duration,
        others: &[Duration],
        left: u32,
    ) -> Option<Move> {
        self.own.add(time, own);
        self.others.resize(others.len(), CpuUsage::default());
        self.others.iter_mut().zip(others).for_each(|(course, used)| course.add(time, *used));
        self.change_state();
        if self.rest > 0 {
            self.rest -= 1;
            return None;
        }
        let Some(way) = self.way() else {
            self.latest = None;
            return None;
        };
        self.is_narrowed &= self.latest.is_some();
        let goes_on = self.latest.is_some_and(|latest| discriminant(&latest.way) == discriminant(&way));
        let count = match self.latest.map(|latest| latest.count) {
            None => 1,
            Some(count) if goes_on && !self.is_narrowed => {
                count.saturating_mul(if left == 0 { 2 } else { 1 })
            }
            Some(1) if !goes_on && self.is_narrowed => {
                (self.latest, self.rest) = (None, REST);
                return None;
            }
            Some(count) => {
                // A step of one socket in the same direction was not enough: widen the search.
                self.is_narrowed = !goes_on || count > 1;
                (count / 2).max(1)
            }
        };
        self.latest = Some(Move { way, count });
        self.latest
    }

    fn change_state(&mut self) {
        let all = self.own.share + self.others.iter().map(|course| course.share).sum::<f64>();
        self.state = match self.state {
            State::Alone { pause: 0 } if self.own.share >= BUSY => State::Together { useless: 0 },
            State::Alone { pause } => State::Alone { pause: pause.saturating_sub(1) },
            State::Together { .. } if all >= WORTHWHILE_USAGE_MIN => {
                self.pause = 0;
                State::Together { useless: 0 }
            }
            State::Together { useless: TRIAL_SAMPLES } => {
                let pause = self.pause;
                (self.pause, self.rest) = ((2 * pause).clamp(BACKOFF_SAMPLES_MIN, BACKOFF_SAMPLES_MAX), 0);
                State::Alone { pause }
            }
            State::Together { useless } => State::Together { useless: useless + 1 },
        };
    }

    /// The direction in which sockets should migrate. `None` if the load is balanced, if there are
    /// no I/O threads, or if offloading is off and they are idle.
    fn way(&self) -> Option<Way> {
        let by_share = |one: &(usize, f64), other: &(usize, f64)| one.1.total_cmp(&other.1);
        let others = || self.others.iter().map(|course| course.share).enumerate();
        let (least, most) = (others().min_by(by_share)?, others().max_by(by_share)?);
        match self.state {
            State::Alone { .. } if most.1 > 0.0 => Some(Way::From(most.0)),
            State::Together { .. } if least.1 < BALANCED_RATIO * self.own.share => Some(Way::To(least.0)),
            State::Together { .. } if self.own.share < BALANCED_RATIO * most.1 => Some(Way::From(most.0)),
            State::Alone { .. } | State::Together { .. } => None,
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
    use super::{Balance, Duration, LOOK_EVERY, Way};

    /// A model of threads whose sockets each demand a given fraction of a core. The first thread is
    /// the node's, and has the additional load `work`.
    struct Threads {
        work: f64,
        sockets: Vec<Vec<f64>>,
        used: Vec<Duration>,
        balance: Balance,
        /// Number of cores available to all threads together.
        cores: f64,
        moves: u32,
        /// Number of samples at which some socket was offloaded.
        apart: u32,
    }

    impl Threads {
        fn new(work: f64, sockets: Vec<Vec<f64>>) -> Self {
            let used = vec![Duration::ZERO; sockets.len()];
            Threads { work, sockets, used, balance: Balance::new(), cores: 9.0, moves: 0, apart: 0 }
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
                let enough = (self.cores / shares.iter().map(|share| share.min(1.0)).sum::<f64>()).min(1.0);
                for (used, share) in self.used.iter_mut().zip(shares) {
                    *used += LOOK_EVERY.mul_f64(share.min(1.0) * enough);
                }
                self.apart += u32::from(self.sockets[1..].iter().any(|sockets| !sockets.is_empty()));
                let Some(next) = self.balance.look(LOOK_EVERY, self.used[0], &self.used[1..], left) else {
                    left = 0;
                    continue;
                };
                let (from, to) = match next.way {
                    Way::To(thread) => (0, thread + 1),
                    Way::From(thread) => (thread + 1, 0),
                };
                let count = self.sockets[from].len().min(next.count as usize);
                let moving: Vec<f64> = self.sockets[from].drain(..count).collect();
                self.sockets[to].extend(moving);
                self.moves += u32::try_from(count).expect("few");
                left = next.count - u32::try_from(count).expect("few");
            }
            self.shares()
        }
    }

    #[test]
    fn sockets_stay_while_one_thread_can_serve_them() {
        let mut threads = Threads::new(0.1, vec![vec![0.007; 100], vec![]]);
        threads.run(10);
        assert_eq!(threads.moves, 0);
        let mut alone = Threads::new(0.5, vec![vec![0.01; 100]]);
        alone.run(10);
        assert_eq!(alone.moves, 0, "there is nobody else");
    }

    #[test]
    fn load_is_balanced_quickly() {
        for count in [10, 100, 10_000] {
            let mut threads = Threads::new(0.3, vec![vec![1.3 / f64::from(count); count as usize], vec![]]);
            let shares = threads.run(6);
            let (least, most) = (shares[0].min(shares[1]), shares[0].max(shares[1]));
            assert!(most - least < 0.15, "{count} sockets: {shares:?}");
        }
        let shares = Threads::new(0.3, vec![vec![0.003; 700], vec![], vec![]]).run(20);
        assert!(shares.iter().all(|share| (0.6..0.9).contains(share)), "{shares:?}");
    }

    #[test]
    fn sockets_return_when_an_io_thread_is_busier() {
        let mut threads = Threads::new(0.3, vec![vec![0.01; 130], vec![]]);
        threads.run(6);
        // The clients on the node's thread disconnect.
        threads.sockets[0].clear();
        threads.sockets[1].extend([0.01; 50]);
        let shares = threads.run(6);
        assert!((shares[0] - shares[1]).abs() < 0.15, "{shares:?}");
    }

    #[test]
    fn all_sockets_return_when_one_thread_suffices() {
        let mut threads = Threads::new(0.3, vec![vec![0.01; 130], vec![]]);
        threads.run(6);
        threads.sockets.iter_mut().for_each(|sockets| sockets.truncate(20));
        threads.run(10);
        assert!(threads.sockets[1].is_empty());
    }

    #[test]
    fn a_search_that_was_too_narrow_is_widened() {
        let mut threads = Threads::new(0.3, vec![vec![0.1; 12], vec![]]);
        threads.run(6);
        threads.sockets = vec![vec![0.001; 1_300], vec![]];
        let shares = threads.run(8);
        assert!((shares[0] - shares[1]).abs() < 0.15, "{shares:?}");
    }

    #[test]
    fn returning_load_is_rebalanced_without_backoff() {
        let mut threads = Threads::new(0.3, vec![vec![0.01; 130], vec![]]);
        threads.run(6);
        let sockets = std::mem::replace(&mut threads.sockets, vec![vec![], vec![]]);
        threads.run(5);
        threads.sockets = vec![sockets.concat(), vec![]];
        let shares = threads.run(3);
        assert!((shares[0] - shares[1]).abs() < 0.2, "{shares:?}");
    }

    #[test]
    fn offloading_backs_off_without_a_spare_core() {
        let mut threads = Threads::new(0.3, vec![vec![0.01; 100], vec![]]);
        threads.cores = 0.95;
        threads.run(600);
        assert!(threads.apart < 150, "{} looks of 3,000", threads.apart);
    }

    #[test]
    fn indivisible_load_rarely_oscillates() {
        let mut threads = Threads::new(0.0, vec![vec![0.5; 3], vec![]]);
        threads.run(60);
        assert!(threads.moves < 30, "{}", threads.moves);
    }
}
