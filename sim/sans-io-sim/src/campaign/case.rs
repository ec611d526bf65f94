//! A small case in a file, so that it can be run once more, and nothing else: for a debugger, or with
//! more output.

use super::failure::name_of_the_test;
use super::{Campaign, Failure, Summary};
use crate::fault::{ScheduledFault, Trigger};
use crate::machine::Machine;
use crate::machine::{Plan, When};
use crate::time::{Duration, Instant};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// What is left of the plan of a seed. Times are in nanoseconds.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Case {
    /// The test that it is of.
    test: String,
    /// The seed that all requests and faults come from.
    seed: u64,
    /// The seed of the run.
    run_seed: u64,
    heal_at: u64,
    /// When the faults begin and end that are left.
    faults: BTreeMap<u32, (u64, u64)>,
    /// The requests that are left: the time, or the pause before.
    requests: BTreeMap<u32, (Option<u64>, u64)>,
    /// The complete faults, and whether `buggify` is on. This replaces `faults`; older files lack it.
    #[serde(default)]
    schedule: Option<(Vec<ScheduledFault>, bool)>,
}

impl Case {
    fn of<R>(seed: u64, plan: &Plan<R>) -> Self {
        let faults = plan.faults.iter().map(|it| match it.trigger {
            Trigger::At(at) => (it.id.0, (at.as_nanos(), (at + it.duration).as_nanos())),
            Trigger::On(_) => (it.id.0, (0, 0)),
        });
        let requests = plan.requests.iter().map(|planned| match planned.when {
            When::At(at) => (planned.id.0, (Some(at.as_nanos()), 0)),
            When::After(pause) => (planned.id.0, (None, u64::try_from(pause.as_nanos()).unwrap_or(u64::MAX))),
        });
        let (faults, requests) = (faults.collect(), requests.collect());
        Case {
            test: name_of_the_test(),
            seed,
            run_seed: plan.seed,
            heal_at: plan.heal_at.as_nanos(),
            faults,
            requests,
            schedule: Some((plan.faults.clone(), plan.buggify)),
        }
    }

    /// What is left of `plan`, which is that of the seed.
    fn left_of<R>(&self, mut plan: Plan<R>) -> Plan<R> {
        (plan.seed, plan.heal_at) = (self.run_seed, Instant::from_nanos(self.heal_at));
        plan.faults.retain_mut(|planned| {
            let left = self.faults.get(&planned.id.0).copied();
            let (from, until) = left.unwrap_or_default();
            if let Trigger::At(at) = &mut planned.trigger {
                (*at, planned.duration) =
                    (Instant::from_nanos(from), Duration::from_nanos(until.saturating_sub(from)));
            }
            left.is_some()
        });
        plan.requests.retain_mut(|planned| {
            let left = self.requests.get(&planned.id.0).copied();
            planned.when = match left {
                Some((Some(at), _)) => When::At(Instant::from_nanos(at)),
                other => When::After(Duration::from_nanos(other.map_or(0, |(_, pause)| pause))),
            };
            left.is_some()
        });
        if let Some(schedule) = self.schedule.clone() {
            (plan.faults, plan.buggify) = schedule;
        }
        plan
    }
}

/// A case as text.
pub(super) fn written<R>(seed: u64, plan: &Plan<R>) -> String {
    serde_json::to_string(&Case::of(seed, plan)).expect("it is numbers")
}

impl<M: Machine> Campaign<M> {
    /// The plan of a case that [`written`] returned.
    pub(super) fn plan_of_case(&self, text: &str) -> Plan<M::Request> {
        let case: Case = serde_json::from_str(text).expect("a failure holds a valid case");
        case.left_of(self.plan(case.seed))
    }

    /// Runs the case in a file, once.
    pub(super) fn replay(&self, file: &str) -> Result<Summary, Box<Failure>> {
        let text = std::fs::read_to_string(file).unwrap_or_else(|error| panic!("SIM_CASE: {file}: {error}"));
        let case: Case = serde_json::from_str(&text)
            .unwrap_or_else(|error| panic!("SIM_CASE: {file} is no case that a failure has left: {error}"));
        if case.test != name_of_the_test() {
            println!("not run: SIM_CASE is a case of {}", case.test);
            return Ok(Summary::default());
        }
        crate::panics::listen();
        let plan = case.left_of(self.plan(case.seed));
        let outcome = self.perform(&plan, true);
        match self.evaluate(&outcome) {
            Err(broken) => Err(Box::new(Failure::new(
                case.seed,
                broken,
                self.setup.nodes,
                &plan,
                &outcome,
                String::new(),
            ))),
            Ok(decision) => Ok(Summary::of(&outcome, decision)),
        }
    }
}
