//! The campaign runner: runs a range of seeds on several threads, with optional coverage feedback.

use super::parallel::in_order;
use std::ops::RangeInclusive;

/// A system under test, as the [`SeedRunner`] sees it.
///
/// Runs are made in generations of consecutive seeds. All runs of a generation read the same corpus, and
/// their coverage is then added to the corpus in seed order. A run therefore never depends on the
/// number of threads.
pub(crate) trait SearchTarget: Sync {
    /// The result of a run.
    type Report: Send;
    /// The coverage feedback of a run, such as the states that it reached and the input that reached them.
    type Coverage: Send;
    /// The accumulated coverage feedback of earlier batches (generations) of runs.
    type Corpus: Default + Sync;

    /// Generates an input from `seed`, or mutates an input of the corpus, then runs and checks it.
    fn run(&self, seed: u64, corpus: &Self::Corpus) -> (Self::Report, Self::Coverage);

    /// Whether a run has failed.
    fn is_failure(&self, report: &Self::Report) -> bool;

    /// How seeds are batched for coverage feedback.
    fn schedule(&self) -> SeedSchedule;

    /// Adds the coverage of a run to the corpus.
    fn update(&self, corpus: &mut Self::Corpus, coverage: Self::Coverage);

    /// Returns the same coverage as [`SearchTarget::run`], for a seed that is only needed to rebuild the
    /// corpus. It may skip the checks.
    fn coverage(&self, seed: u64, corpus: &Self::Corpus) -> Self::Coverage;
}

/// Batches seeds for coverage feedback. The corpus is updated after each *generation* of consecutive seeds,
/// and emptied after each *block* of generations. Both start at seeds that are multiples of their size.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SeedSchedule {
    generation: u64,
    block: u64,
}

impl SeedSchedule {
    /// A schedule without coverage feedback. At most `batch` reports are held in memory.
    ///
    /// # Panics
    /// If `batch` is 0.
    pub(crate) const fn independent(batch: u64) -> Self {
        SeedSchedule::generations(batch, 1)
    }

    /// A schedule that updates the corpus after each generation of `size` runs. The corpus is emptied after
    /// every `count` generations, which bounds the work of replaying one seed.
    ///
    /// # Panics
    /// If `size` or `count` is 0, or their product exceeds `u64::MAX`.
    pub(crate) const fn generations(size: u64, count: u64) -> Self {
        let block = size.checked_mul(count).expect("a block of generations must have fewer than 2^64 seeds");
        assert!(block > 0, "a schedule needs at least one generation of at least one run");
        SeedSchedule { generation: size, block }
    }
}

/// Runs the seeds of a [`SearchTarget`]. Each result depends only on its seed and on the target.
pub(crate) struct SeedRunner<'a> {
    pub(crate) threads: usize,
    /// Whether the runner stops at the lowest failing seed, and reports no later seeds.
    pub(crate) stop_at_failure: bool,
    /// No further run starts once this returns true.
    pub(crate) is_cancelled: &'a (dyn Fn() -> bool + Sync),
}

impl SeedRunner<'_> {
    /// Runs `seeds`, which must not be empty, and passes each seed and its report to `collect` in seed order.
    ///
    /// If the run of the first seed depends on coverage from earlier seeds, those seeds are run first to
    /// rebuild the corpus. They are not reported.
    pub(crate) fn run<T: SearchTarget>(
        &self,
        target: &T,
        seeds: RangeInclusive<u64>,
        mut collect: impl FnMut(u64, T::Report),
    ) {
        let SeedSchedule { generation, block } = target.schedule();
        let (first, last) = seeds.into_inner();
        let mut corpus = T::Corpus::default();
        let mut start = first - first % block;
        loop {
            let end = start.saturating_add(generation - 1).min(last);
            let feeds_later_runs = end < last && !(end + 1).is_multiple_of(block);
            let batch: Vec<u64> = (if feeds_later_runs { start } else { start.max(first) }..=end).collect();
            let run = |seed: &u64| {
                if *seed < first {
                    return (None, target.coverage(*seed, &corpus));
                }
                let (report, coverage) = target.run(*seed, &corpus);
                (Some(report), coverage)
            };
            let stops = |report: &Option<T::Report>| {
                self.stop_at_failure && report.as_ref().is_some_and(|report| target.is_failure(report))
            };
            let results = in_order(
                &batch,
                self.threads,
                run,
                || !(self.is_cancelled)(),
                |(report, _)| stops(report),
                |_| {},
            );
            let mut is_over = results.len() < batch.len() || end == last;
            for (index, (report, coverage)) in results {
                is_over |= stops(&report);
                if let Some(report) = report {
                    collect(batch[index], report);
                }
                if feeds_later_runs {
                    target.update(&mut corpus, coverage);
                }
            }
            if is_over {
                return;
            }
            if !feeds_later_runs {
                corpus = T::Corpus::default();
            }
            start = end + 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{SearchTarget, SeedRunner, SeedSchedule};
    use std::ops::Range;
    use std::sync::atomic::{AtomicU64, Ordering};

    /// A test target whose report lists the seeds in its corpus. A run fails if the corpus has exactly six
    /// seeds.
    struct CorpusListingTarget;

    impl SearchTarget for CorpusListingTarget {
        type Report = Vec<u64>;
        type Coverage = u64;
        type Corpus = Vec<u64>;

        fn run(&self, seed: u64, corpus: &Vec<u64>) -> (Vec<u64>, u64) {
            (corpus.clone(), seed)
        }

        fn is_failure(&self, report: &Vec<u64>) -> bool {
            report.len() == 6
        }

        fn schedule(&self) -> SeedSchedule {
            SeedSchedule::generations(3, 4)
        }

        fn update(&self, corpus: &mut Vec<u64>, seed: u64) {
            corpus.push(seed);
        }

        fn coverage(&self, seed: u64, _: &Vec<u64>) -> u64 {
            seed
        }
    }

    fn runner(threads: usize) -> SeedRunner<'static> {
        SeedRunner { threads, stop_at_failure: false, is_cancelled: &|| false }
    }

    fn reports(runner: &SeedRunner<'_>, seeds: Range<u64>) -> Vec<(u64, Vec<u64>)> {
        let mut reports = Vec::new();
        runner.run(&CorpusListingTarget, seeds.start..=seeds.end - 1, |seed, report| {
            reports.push((seed, report));
        });
        reports
    }

    fn expected(seeds: Range<u64>) -> Vec<(u64, Vec<u64>)> {
        seeds.map(|seed| (seed, (seed - seed % 12..seed - seed % 3).collect())).collect()
    }

    #[test]
    fn a_run_sees_the_earlier_generations_of_its_block_for_any_range_and_thread_count() {
        for threads in [1, 4] {
            for seeds in [0..30, 7..8, 4..17, 11..13, u64::MAX - 2..u64::MAX] {
                assert_eq!(reports(&runner(threads), seeds.clone()), expected(seeds));
            }
        }
    }

    #[test]
    fn the_reports_end_with_the_first_failure_within_the_range() {
        let until_failure = |seeds| reports(&SeedRunner { stop_at_failure: true, ..runner(4) }, seeds);
        assert_eq!(until_failure(0..99), expected(0..7));
        assert_eq!(until_failure(8..99), expected(8..9));
        assert_eq!(until_failure(9..99), expected(9..19));
    }

    #[test]
    fn cancellation_starts_no_further_run() {
        let started = AtomicU64::new(0);
        let is_cancelled = || started.fetch_add(1, Ordering::Relaxed) >= 5;
        let cancelled = SeedRunner { threads: 1, stop_at_failure: false, is_cancelled: &is_cancelled };
        assert_eq!(reports(&cancelled, 1..99), expected(1..5));
    }
}
