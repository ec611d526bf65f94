//! Tests the checkers by mutating histories.
//!
//! A mutation edits the history of a passing run so that it shows one defect, such as a missing delivery.
//! The checkers must then report a violation. Unlike a seeded bug, a mutant needs no build and no second run.
//!
//! Two rules keep the result meaningful:
//!
//! - Only a violation of the invariants in `Mutation::invariants` counts. An edit has side effects, and a
//!   checker that objects to a side effect would miss the real defect.
//! - Some mutants are behaviour that MQTT or the README allows. The mutation decides that from the original
//!   run, before the checkers run and without their exemptions.
//!
//! A mutant that the checkers accept is a *survivor*. `chaos replay SCENARIO SEED --history` shows its original
//! history. If MQTT or the README allows the mutant, add that reason to the mutation. Otherwise narrow the
//! checker's exemption, and run a campaign to see that the correct broker still passes.

mod connections;
mod edit;
mod messages;
mod tally;

pub use tally::MutantTally;

use crate::check::first_site;
use crate::check::trial::{self, TrialOutcome};
use crate::run::campaign::PlannedRun;
use broker_core::internal::base::rng::Rng;
use broker_core::time::{Duration, Instant};
use chaos_checkers::model::Model;
use edit::HistoryEdit;
use sans_io_sim::search::in_order;
use sim::scenario::FaultKind;

/// A mutant is allowed if a correct broker could produce it by acting this much earlier or later.
const TOLERANCE: Duration = Duration::from_secs(2);

const WRONG_CLOCKS: &str = "wrong wall clocks decide the length of an outage";

/// One kind of defect.
struct Mutation {
    name: &'static str,
    /// The numbers of the invariants that forbid the defect.
    invariants: &'static [u8],
    /// Places the defect at random. Returns `None` if the run has no place for it.
    draw: fn(&Model<'_>, &mut Rng) -> Option<Mutant>,
}

/// The invariants that report a missing message.
const LOSS: &[u8] = &[1, 2, 21, 24, 29, 45, 47, 65, 70, 71, 78, 95];

const MUTATIONS: [Mutation; 10] = [
    Mutation { name: "lost message", invariants: LOSS, draw: messages::lose },
    Mutation { name: "false drop reason", invariants: LOSS, draw: messages::lose_with_reason },
    Mutation { name: "lost will", invariants: LOSS, draw: messages::lose_will },
    Mutation { name: "lost retained message", invariants: &[27, 28, 95], draw: messages::lose_retained },
    Mutation { name: "repeated QoS 2 message", invariants: &[3, 29, 34, 35, 66], draw: messages::repeat },
    Mutation { name: "reordered messages", invariants: &[15], draw: messages::reorder },
    Mutation { name: "lost session", invariants: &[19, 20, 22], draw: connections::lose_session },
    Mutation { name: "refused CONNECT", invariants: &[50], draw: connections::refuse_connect },
    Mutation { name: "refused PUBLISH", invariants: &[51], draw: connections::refuse_publish },
    Mutation { name: "closed connection", invariants: &[52], draw: connections::close },
];

/// One defect in one history.
struct Mutant {
    edit: HistoryEdit,
    /// The defect, with the names and times that identify it in the original history.
    description: String,
    /// The reason why a correct broker may behave like this, if there is one.
    allowance: Option<&'static str>,
}

/// Runs `tasks` on `jobs` threads, and checks one mutant of each kind for each run. Calls `on_run` whenever a
/// run is complete.
pub fn run(tasks: &[PlannedRun], jobs: usize, on_run: &dyn Fn()) -> MutantTally {
    let mut total = MutantTally::default();
    for tally in in_order(tasks, jobs, mutate, || true, |_| false, |_| on_run()).into_values() {
        total.merge(tally);
    }
    total
}

fn mutate(task: &PlannedRun) -> MutantTally {
    let mut tally = MutantTally::default();
    let (scenario, outcome) = task.family.run(task.seed, task.family.seeded_bug);
    let trial = trial::judge(task.family, &scenario, &outcome);
    if trial.ending() != TrialOutcome::Holds {
        tally.add_failed_run(&trial);
        return tally;
    }
    let original = Model::new(&scenario, &outcome.history);
    for mutation in &MUTATIONS {
        let mut rng = Rng::from_seed(task.seed).fork(mutation.name);
        let Some(mut mutant) = (mutation.draw)(&original, &mut rng) else { continue };
        mutant.allowance = mutant.allowance.or(original.faults.forgetful());
        let history = mutant.edit.apply(original.history);
        let is_rejected = first_site::violates_any(&Model::new(&scenario, &history), mutation.invariants);
        tally.add(task, mutation, &mutant, is_rejected);
    }
    tally
}

fn pick<T>(rng: &mut Rng, items: impl Iterator<Item = T>) -> Option<T> {
    let mut items: Vec<T> = items.collect();
    (!items.is_empty()).then(|| items.swap_remove(rng.below(items.len() as u64) as usize))
}

/// The first reason whose condition holds.
fn allowance(reasons: &[(bool, &'static str)]) -> Option<&'static str> {
    reasons.iter().find(|(holds, _)| *holds).map(|(_, reason)| *reason)
}

/// Whether a majority of the nodes has gone down, and had its wall clocks stepped forward, by the time `at`.
/// Sessions and messages can then expire early: see `docs/reference/limitations.md`.
fn may_misjudge_outage(model: &Model<'_>, at: Instant) -> bool {
    let nodes = &model.scenario.topology.nodes;
    let wrong = nodes.iter().filter(|spec| {
        let mut faults = model.faults.windows.iter().filter(|window| window.from <= at);
        faults.any(|it| matches!(it.kind, FaultKind::WallJump { node, by_ms: 1.. } if *node == spec.node))
            && !model.faults.is_up_throughout(spec.node, Instant::ZERO, at)
    });
    2 * wrong.count() > nodes.len()
}
