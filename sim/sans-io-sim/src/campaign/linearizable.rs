//! Does a system answer as a single, simple one would? (Herlihy and Wing, 1990)
//!
//! The search tries the requests in every order that their times allow (Wing and Gong, 1993), and
//! remembers what it has tried (Lowe, 2017).

use crate::machine::Machine;
use crate::machine::Violation;
use crate::machine::{History, Operation};
use std::collections::BTreeSet;

/// After so many steps the search gives up.
const STEPS_MAX: usize = 2_000_000;

/// Carries out a request on the simple system, and tells whether the answer fits.
pub(crate) type Step<M, S> =
    dyn Fn(&mut S, &<M as Machine>::Request, Option<&<M as Machine>::Answer>) -> bool;

struct Search<'a, M: Machine, S> {
    operations: &'a [Operation<'a, M>],
    step: &'a Step<M, S>,
    /// Which operations were done, and what they have led to.
    seen: BTreeSet<(Vec<bool>, S)>,
    steps: usize,
    /// The largest set of operations that could be put into an order.
    best: Vec<bool>,
}

/// Whether the answers can be explained by requests that came one after the other.
pub(crate) fn check<M: Machine, S: Clone + Ord>(
    history: &History<M>,
    initial: &S,
    step: &Step<M, S>,
) -> Result<(), Violation> {
    let operations = history.operations();
    let mut done = vec![false; operations.len()];
    let mut search =
        Search { operations: &operations, step, seen: BTreeSet::new(), steps: 0, best: done.clone() };
    if search.explains(&mut done, initial) {
        return Ok(());
    }
    if search.steps > STEPS_MAX {
        return Err("the answers fit too many orders of the requests to try all: use fewer clients".into());
    }
    let answered = |place: &usize| operations[*place].answer.is_some();
    let left = (0..operations.len()).filter(|place| !search.best[*place]).filter(answered);
    let first = left.min_by_key(|place| operations[*place].answer.map(|(at, _)| at));
    let culprit = &operations[first.expect("an order of all of them would have been found")];
    let answer = culprit.answer.map(|(_, answer)| answer);
    let words = format!(
        "no order of the requests explains the answers: {} asked for {:?} and was answered {:?}",
        culprit.id,
        culprit.request,
        answer.expect("it was chosen among those with an answer")
    );
    // What was answered last before it was asked is what it mostly contradicts.
    let earlier = operations.iter().filter_map(|operation| Some((operation.answer?, operation)));
    let earlier = earlier.filter(|((at, _), _)| *at <= culprit.asked_at).max_by_key(|((at, _), _)| *at);
    let words = earlier.iter().fold(words, |words, ((_, answer), operation)| {
        format!("{words}, after {} had been answered {answer:?}", operation.id)
    });
    Err(Violation::from(words)
        .about(earlier.map(|(_, operation)| operation.id).into_iter().chain([culprit.id])))
}

impl<M: Machine, S: Clone + Ord> Search<'_, M, S> {
    /// Whether all that is not done can be done now, in some order.
    fn explains(&mut self, done: &mut [bool], state: &S) -> bool {
        let left = self.operations.iter().zip(&*done).filter(|(_, done)| !**done);
        // Whoever asked after somebody else had an answer comes later.
        let Some(until) = left.filter_map(|(operation, _)| operation.answer.map(|(at, _)| at)).min() else {
            return true;
        };
        let count = |done: &[bool]| done.iter().filter(|done| **done).count();
        if count(done) > count(&self.best) {
            self.best = done.to_vec();
        }
        for place in 0..done.len() {
            let operation = &self.operations[place];
            if done[place] || operation.asked_at > until {
                continue;
            }
            self.steps += 1;
            if self.steps > STEPS_MAX {
                return false;
            }
            let mut next = state.clone();
            if !(self.step)(&mut next, operation.request, operation.answer.map(|(_, answer)| answer)) {
                continue;
            }
            done[place] = true;
            if self.seen.insert((done.to_vec(), next.clone())) && self.explains(done, &next) {
                return true;
            }
            done[place] = false;
        }
        false
    }
}
