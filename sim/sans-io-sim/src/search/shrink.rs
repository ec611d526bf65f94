//! Reduces a failing run. After each cut, what is left runs again. The cut stays if the run still
//! fails for the same reason.
//!
//! The order of all tries is fixed, and so is the number of events that may be simulated. So the
//! same run shrinks to the same rest on every machine.

use super::parallel::in_order;
use std::ops::Range;

/// The maximum number of attempts between two checks of the event budget.
const BATCH_MAX: usize = 32;
/// The same at least, so that there is work for all threads.
const BATCH_MIN: usize = 8;
/// About how many events the tries of a batch may take together.
const BATCH_EVENTS: u64 = 4_000_000;

/// The result of a try.
#[derive(Clone, Copy, Debug)]
pub struct Tried<S> {
    /// The number of events in the run.
    pub events: u64,
    /// The size of the run, if it fails for the same reason.
    pub fails: Option<S>,
}

/// The budget of simulated events.
#[derive(Clone, Copy, Debug)]
pub struct Budget {
    /// In total.
    pub events: u64,
    /// Without a cut that stays. What is left is then small, or each try is so long that waiting
    /// for the next cut is no use.
    pub in_vain: u64,
}

/// A failing case that is being reduced. `C` is the case, and `S` describes its size.
pub struct Reducer<'a, C, S> {
    /// The shrunk case.
    pub case: C,
    /// The size of the case.
    pub size: S,
    /// The number of events in a run of the case.
    pub events: u64,
    /// The number of runs so far.
    pub runs: usize,
    /// The remaining budget of events.
    pub left: Budget,
    /// On how many threads.
    pub jobs: usize,
    /// The number of seeds that each cut is tried with. Some failures depend on exact timing, which another
    /// seed can restore after a cut.
    pub seeds: u64,
    /// The same case with another seed. The number tells which; 0 leaves the case as it is.
    pub reseed: fn(C, u64) -> C,
    /// Runs a case.
    pub attempt: &'a (dyn Fn(&C) -> Tried<S> + Sync),
    /// Is called when the case got smaller, with its size and the number of runs.
    pub heard: &'a dyn Fn(&S, usize),
    /// No more tries are made once this returns false.
    pub goes_on: &'a (dyn Fn() -> bool + Sync),
    /// The budget in vain at the beginning of each search.
    in_vain: u64,
}

impl<'a, C: Send + Sync, S: Send> Reducer<'a, C, S> {
    /// Begins to reduce `case`, which took `events` events.
    pub fn new(
        case: C,
        size: S,
        events: u64,
        budget: Budget,
        jobs: usize,
        reseed: fn(C, u64) -> C,
        attempt: &'a (dyn Fn(&C) -> Tried<S> + Sync),
    ) -> Self {
        Reducer {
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
            in_vain: budget.in_vain,
        }
    }

    /// Whether no more tries may be made.
    pub fn is_over(&self) -> bool {
        self.left.events == 0 || self.left.in_vain == 0 || !(self.goes_on)()
    }

    /// From now on each cut is tried with `seeds` seeds, and as much may be simulated in vain as at
    /// the beginning.
    pub fn try_harder(&mut self, seeds: u64) {
        (self.seeds, self.left.in_vain) = (seeds, self.in_vain);
    }

    /// Makes the first of `cuts` after which the case still fails. Returns its place. `cut` returns
    /// `None` where there is nothing to cut.
    pub fn first<X: Sync>(&mut self, cuts: &[X], cut: impl Fn(&C, &X) -> Option<C> + Sync) -> Option<usize> {
        self.first_with(self.seeds, cuts, cut)
    }

    /// Like [`Reducer::first`], but tries each cut with `seeds` seeds.
    pub fn first_with<X: Sync>(
        &mut self,
        seeds: u64,
        cuts: &[X],
        cut: impl Fn(&C, &X) -> Option<C> + Sync,
    ) -> Option<usize> {
        let tries: Vec<(usize, u64)> =
            (0..cuts.len()).flat_map(|place| (0..seeds).map(move |seed| (place, seed))).collect();
        let batch = usize::try_from(BATCH_EVENTS / self.events.max(1)).unwrap_or(BATCH_MAX);
        for tries in tries.chunks(batch.clamp(BATCH_MIN, BATCH_MAX)) {
            if self.is_over() {
                return None;
            }
            let (case, attempt, reseed) = (&self.case, self.attempt, self.reseed);
            let attempt_one = |(place, seed): &(usize, u64)| {
                let rest = reseed(cut(case, &cuts[*place])?, *seed);
                let tried = attempt(&rest);
                Some((rest, tried))
            };
            let fails =
                |tried: &Option<(C, Tried<S>)>| tried.as_ref().is_some_and(|(_, it)| it.fails.is_some());
            let mut tried = in_order(tries, self.jobs, attempt_one, self.goes_on, fails, |_| {});
            let events: u64 = tried.values().flatten().map(|(_, tried)| tried.events).sum();
            self.left.events = self.left.events.saturating_sub(events);
            self.left.in_vain = self.left.in_vain.saturating_sub(events);
            self.runs += tried.values().flatten().count();
            if let Some((place, Some((rest, Tried { fails: Some(size), events })))) = tried.pop_last() {
                (self.case, self.size, self.events) = (rest, size, events);
                self.left.in_vain = self.in_vain;
                (self.heard)(&self.size, self.runs);
                return Some(tries[place].0);
            }
        }
        None
    }

    /// Removes as many things as possible: first all, then halves, quarters and single ones
    /// (Zeller's delta debugging). `count` tells how many there are, and `without` leaves some out.
    pub fn thin(&mut self, count: impl Fn(&C) -> usize, without: impl Fn(&C, Range<usize>) -> C + Sync) {
        let mut length = count(&self.case);
        while length > 0 {
            let mut from = 0;
            while from < count(&self.case) {
                let whole = count(&self.case);
                let cuts: Vec<usize> = (from..whole).step_by(length).collect();
                let cut = |case: &C, at: &usize| Some(without(case, *at..(*at + length).min(whole)));
                match self.first(&cuts, cut) {
                    // The items after the removed ones have moved to their index.
                    Some(place) => from = cuts[place],
                    None => break,
                }
            }
            length /= 2;
        }
    }
}
