//! Shrinks a failing case. A *cut* removes or simplifies a part of the case, and is kept if the case
//! still fails for the same reason.
//!
//! The order of the attempts is fixed, and the budget counts simulated events. A case therefore shrinks
//! to the same result on every host.

use super::parallel::in_order;
use std::ops::Range;

/// The maximum number of attempts between two checks of the event budget.
const BATCH_MAX: usize = 32;
/// The minimum number of attempts in a batch, so that all threads have work.
const BATCH_MIN: usize = 8;
/// The approximate number of events in all attempts of a batch.
const BATCH_EVENTS: u64 = 4_000_000;

/// The result of running one candidate for a smaller failing case.
#[derive(Clone, Copy, Debug)]
pub struct ShrinkAttempt<S> {
    /// The number of events in the run.
    pub events: u64,
    /// The size of the candidate case if it still fails for the original reason, otherwise `None`.
    pub fails: Option<S>,
}

/// Limits on the number of events that shrinking may simulate.
#[derive(Clone, Copy, Debug)]
pub struct ShrinkBudget {
    /// The maximum number of simulated events over all shrinking attempts.
    pub events: u64,
    /// The maximum number of events to simulate without a successful shrinking step. Reaching it means that
    /// the case is nearly minimal, or that attempts are too expensive.
    pub in_vain: u64,
}

/// A failing case that is being reduced. `C` is the case, and `S` describes its size.
pub struct CaseReducer<'a, C, S> {
    /// The shrunk case.
    pub case: C,
    /// The size of the case.
    pub size: S,
    /// The number of events in a run of the case.
    pub events: u64,
    /// The number of runs so far.
    pub runs: usize,
    /// The remaining budget of events.
    pub left: ShrinkBudget,
    /// The number of threads.
    pub jobs: usize,
    /// The number of seeds with which each smaller candidate is run. Shrinking changes a run's timing, and
    /// another seed may bring back a timing-dependent failure.
    pub seeds: u64,
    /// Returns the case with its seed replaced by the n-th alternative seed. n = 0 leaves the case unchanged.
    pub reseed: fn(C, u64) -> C,
    /// Runs a case.
    pub attempt: &'a (dyn Fn(&C) -> ShrinkAttempt<S> + Sync),
    /// The progress callback. It gets the new size and the number of runs each time that the case shrinks.
    pub heard: &'a dyn Fn(&S, usize),
    /// Shrinking is cancelled once this returns false.
    pub goes_on: &'a (dyn Fn() -> bool + Sync),
    /// The initial value of [`ShrinkBudget::in_vain`], which is restored each time that the case shrinks.
    unsuccessful_events_max: u64,
}

impl<'a, C: Send + Sync, S: Send> CaseReducer<'a, C, S> {
    /// Begins to reduce `case`, which took `events` events.
    pub fn new(
        case: C,
        size: S,
        events: u64,
        budget: ShrinkBudget,
        jobs: usize,
        reseed: fn(C, u64) -> C,
        attempt: &'a (dyn Fn(&C) -> ShrinkAttempt<S> + Sync),
    ) -> Self {
        CaseReducer {
            case,
            size,
            events,
            runs: 1,
            left: budget,
            jobs,
            seeds: 1,
            reseed,
            attempt,
            heard: &|_, _| {},
            goes_on: &|| true,
            unsuccessful_events_max: budget.in_vain,
        }
    }

    /// Whether the budget is exhausted, or shrinking is cancelled.
    pub fn is_over(&self) -> bool {
        self.left.events == 0 || self.left.in_vain == 0 || !(self.goes_on)()
    }

    /// From now on, runs each smaller candidate with `seeds` seeds. Also resets the budget for failed
    /// shrinking attempts.
    pub fn try_harder(&mut self, seeds: u64) {
        (self.seeds, self.left.in_vain) = (seeds, self.unsuccessful_events_max);
    }

    /// Tries the simplifications in `cuts` in order, keeps the first with which the case still fails, and
    /// returns its index. `cut` applies one simplification, or returns `None` if it is not applicable.
    pub fn first<X: Sync>(&mut self, cuts: &[X], cut: impl Fn(&C, &X) -> Option<C> + Sync) -> Option<usize> {
        self.first_with(self.seeds, cuts, cut)
    }

    /// Like [`CaseReducer::first`], but runs each simplified case with `seeds` seeds.
    pub fn first_with<X: Sync>(
        &mut self,
        seeds: u64,
        cuts: &[X],
        cut: impl Fn(&C, &X) -> Option<C> + Sync,
    ) -> Option<usize> {
        let tries: Vec<(usize, u64)> =
            (0..cuts.len()).flat_map(|index| (0..seeds).map(move |seed| (index, seed))).collect();
        let batch = usize::try_from(BATCH_EVENTS / self.events.max(1)).unwrap_or(BATCH_MAX);
        for tries in tries.chunks(batch.clamp(BATCH_MIN, BATCH_MAX)) {
            if self.is_over() {
                return None;
            }
            let (case, attempt, reseed) = (&self.case, self.attempt, self.reseed);
            let attempt_one = |(index, seed): &(usize, u64)| {
                let smaller = reseed(cut(case, &cuts[*index])?, *seed);
                let tried = attempt(&smaller);
                Some((smaller, tried))
            };
            let fails = |tried: &Option<(C, ShrinkAttempt<S>)>| {
                tried.as_ref().is_some_and(|(_, it)| it.fails.is_some())
            };
            let mut tried = in_order(tries, self.jobs, attempt_one, self.goes_on, fails, |_| {});
            let events: u64 = tried.values().flatten().map(|(_, tried)| tried.events).sum();
            self.left.events = self.left.events.saturating_sub(events);
            self.left.in_vain = self.left.in_vain.saturating_sub(events);
            self.runs += tried.values().flatten().count();
            if let Some((index, Some((smaller, ShrinkAttempt { fails: Some(size), events })))) =
                tried.pop_last()
            {
                (self.case, self.size, self.events) = (smaller, size, events);
                self.left.in_vain = self.unsuccessful_events_max;
                (self.heard)(&self.size, self.runs);
                return Some(tries[index].0);
            }
        }
        None
    }

    /// Removes as many items as possible: first all, then halves, quarters and single items (Zeller's delta
    /// debugging). `count` returns the number of items, and `without` returns the case without a range.
    pub fn thin(&mut self, count: impl Fn(&C) -> usize, without: impl Fn(&C, Range<usize>) -> C + Sync) {
        let mut length = count(&self.case);
        while length > 0 {
            let mut from = 0;
            while from < count(&self.case) {
                let whole = count(&self.case);
                let cuts: Vec<usize> = (from..whole).step_by(length).collect();
                let cut = |case: &C, at: &usize| Some(without(case, *at..(*at + length).min(whole)));
                match self.first(&cuts, cut) {
                    // Continue at the same index, which now holds the items that followed the removed ones.
                    Some(index) => from = cuts[index],
                    None => break,
                }
            }
            length /= 2;
        }
    }
}
