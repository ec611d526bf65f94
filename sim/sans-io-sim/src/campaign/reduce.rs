//! Makes a failing run small, and explains it.

use super::failure::told;
use super::{Campaign, Failure};
use crate::fault::Trigger;
use crate::machine::{Finding, History};
use crate::machine::{Machine, RequestId};
use crate::machine::{Plan, When};
use crate::search::{Budget, Reducer, Tried};
use crate::time::Instant;
use std::collections::BTreeMap;

/// How much may be simulated to reduce a run.
const BUDGET: Budget = Budget { events: 20_000_000, in_vain: 4_000_000 };
/// How many seeds each cut is tried with in the end.
const SEEDS: u64 = 8;

/// How often a run is repeated to see whether it differs.
const REPETITIONS: usize = 4;
const SAME: &str = "the same seed gives the same run";
const ELSE: &str = "the machine uses a clock, threads, randomness of its own, or the order of a HashMap";

/// A run that fails only now and then.
fn fickle(seed: u64) -> Failure {
    Failure::general(SAME, &format!("seed {seed} failed once, and held when it was run again, so {ELSE}"))
}

/// How large a run is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Size {
    faults: usize,
    requests: usize,
}

impl Size {
    fn of<R>(plan: &Plan<R>) -> Self {
        Size { faults: plan.faults.len(), requests: plan.requests.len() }
    }
}

impl<M: Machine> Campaign<M> {
    /// Explains why `seed` fails.
    pub(super) fn explain(&self, seed: u64, jobs: usize) -> Failure {
        if let Some(failure) = self.differs(seed) {
            return failure;
        }
        let plan = self.plan(seed);
        let outcome = self.perform(&plan, false);
        let Some(Finding { invariant, .. }) = self.judge(&outcome) else { return fickle(seed) };
        let (before, events) = (Size::of(&plan), outcome.events);
        let attempt = |plan: &Plan<M::Request>| {
            let outcome = self.perform(plan, false);
            let same = self.judge(&outcome).is_some_and(|finding| finding.invariant == invariant);
            Tried { events: outcome.events, fails: same.then(|| Size::of(plan)) }
        };
        let fixed = with_times(&plan, &outcome.history);
        let mut reducer = Reducer::new(plan, before, events, BUDGET, jobs, reseeded, &attempt);
        reducer.first(&[fixed], |_, fixed| Some(fixed.clone()));
        reduce(&mut reducer);
        reducer.try_harder(SEEDS);
        reduce(&mut reducer);
        let Size { faults, requests } = reducer.size;
        let several =
            |count: usize, what: &str| format!("{count} {what}{}", if count == 1 { "" } else { "s" });
        let reduced = format!(
            "{} -> {faults}, {} -> {requests}, in {} runs",
            several(before.faults, "fault"),
            several(before.requests, "request"),
            reducer.runs
        );
        let outcome = self.perform(&reducer.case, true);
        match self.judge(&outcome) {
            Some(broken) => Failure::new(seed, broken, self.setup.nodes, &reducer.case, &outcome, reduced),
            None => fickle(seed),
        }
    }

    /// Whether two runs of the same seed differ. Then the machine depends on something else.
    pub(super) fn differs(&self, seed: u64) -> Option<Failure> {
        let plan = self.plan(seed);
        let one = self.perform(&plan, true);
        let other = (0..REPETITIONS).map(|_| self.perform(&plan, true)).find(|it| it.hash != one.hash)?;
        let mut words = format!("two runs of seed {seed} differ, so {ELSE}");
        let pairs = one.trace.iter().zip(&other.trace);
        if let Some((one, other)) = pairs.into_iter().find(|(one, other)| one.hash != other.hash) {
            words += &format!(". The first difference:\n  {}\n  {}", told(one), told(other));
        }
        Some(Failure::general(SAME, &words))
    }
}

/// The same plan, with the times at which clients made their requests. So a request can go without
/// a change of when the others are made.
fn with_times<M: Machine>(plan: &Plan<M::Request>, history: &History<M>) -> Plan<M::Request> {
    let mut fixed = plan.clone();
    let asked: BTreeMap<RequestId, Instant> =
        history.operations().iter().map(|operation| (operation.id, operation.asked_at)).collect();
    fixed.requests.retain_mut(|planned| {
        let at = asked.get(&planned.id);
        planned.when = at.map_or(planned.when, |at| When::At(*at));
        at.is_some()
    });
    fixed
}

fn reseeded<R>(plan: Plan<R>, more: u64) -> Plan<R> {
    Plan { seed: plan.seed.wrapping_add(more), ..plan }
}

/// Cuts what it can, until nothing more can go.
fn reduce<R: Clone + Send + Sync>(reducer: &mut Reducer<'_, Plan<R>, Size>) {
    loop {
        let before = reducer.size;
        hurry(reducer);
        reducer.thin(
            |plan| plan.faults.len(),
            |plan, places| {
                let mut rest = plan.clone();
                rest.faults.drain(places);
                rest
            },
        );
        reducer.thin(
            |plan| plan.requests.len(),
            |plan, places| {
                let mut rest = plan.clone();
                rest.requests.drain(places);
                rest
            },
        );
        if reducer.size == before || reducer.is_over() {
            return;
        }
    }
}

/// Lets everything heal earlier, or happen in a part of the time.
fn hurry<R: Clone + Send + Sync>(reducer: &mut Reducer<'_, Plan<R>, Size>) {
    let parts = [16, 8, 4, 2];
    let divided = |at: Instant, part: u64| Instant::from_nanos(at.as_nanos() / part);
    reducer.first(&parts, |plan, part| {
        let heal_at = divided(plan.heal_at, *part);
        let mut rest = Plan { heal_at, ..plan.clone() };
        rest.faults.retain(|planned| !matches!(planned.trigger, Trigger::At(at) if at >= heal_at));
        (heal_at > Instant::from_millis(1)).then_some(rest)
    });
    reducer.first(&parts, |plan, part| {
        let mut rest = Plan { heal_at: divided(plan.heal_at, *part), ..plan.clone() };
        for planned in &mut rest.faults {
            planned.duration /= *part as u32;
            if let Trigger::At(at) = &mut planned.trigger {
                *at = divided(*at, *part);
            }
        }
        for planned in &mut rest.requests {
            if let When::At(at) = &mut planned.when {
                *at = divided(*at, *part);
            }
        }
        (rest.heal_at > Instant::from_millis(1)).then_some(rest)
    });
}
