//! The tests for every engine except the simulator. Each run has a process of its own.

use chaos_scenarios::generate::families::{ScenarioFamily, cluster};
use chaos_scenarios::run::campaign::{self, PlannedRun, Summary};
use chaos_scenarios::run::engines::conformance::SCRIPTS;
use chaos_scenarios::run::engines::operations::{self, InvariantCase};
use chaos_scenarios::run::engines::{Engine, subprocess};
use std::collections::BTreeMap;
use std::path::Path;

/// The `chaos` of this build.
fn program() -> &'static Path {
    Path::new(env!("CARGO_BIN_EXE_chaos"))
}

fn cores() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from)
}

/// The first `count` cluster runs that `engine` supports.
fn tasks(engine: Engine, count: usize) -> Vec<PlannedRun> {
    let tasks = (0..).map(|seed| PlannedRun::new(cluster::turn(seed).for_other_engines(), seed));
    tasks.filter(|task| engine.plays(task.family, task.seed)).take(count).collect()
}

/// Fails with the command that replays the first failed run.
fn assert_no_failure(engine: Engine, summary: &Summary) {
    if let Some(first) = summary.failures.first() {
        let run = format!("--engine {} {} {}", engine.name(), first.family, first.seed);
        panic!("{:#?}\ncargo run --bin chaos -- replay {run}", summary.failures);
    }
}

/// Checks that every invariant holds in `count` runs.
pub(crate) fn seeds_hold(engine: Engine, count: usize) {
    let perform = |task: &PlannedRun| subprocess::trial(program(), engine, task, &[]);
    let summary = campaign::run_by(&tasks(engine, count), cores(), perform, |_| {});
    println!("{}: {}", engine.name(), summary.line());
    assert_no_failure(engine, &summary);
    assert!(
        summary.messages > 100 * summary.seeds,
        "{} messages in {} runs",
        summary.messages,
        summary.seeds
    );
}

/// Checks that `count` seeds of the scenario `operations` hold, that they judge each case often enough, and
/// that the first seed gives the same run again.
pub(crate) fn operations_hold(engine: Engine, count: u32) {
    let tasks = Vec::from_iter((0..count.into()).map(|seed| PlannedRun::new(&operations::FAMILY, seed)));
    let (perform, mut trials) =
        (|task: &PlannedRun| subprocess::trial(program(), engine, task, &[]), Vec::new());
    let summary = campaign::run_by(&tasks, cores(), perform, |trial| trials.push(trial.clone()));
    assert_no_failure(engine, &summary);
    let mut judged = BTreeMap::<_, u32>::new();
    for (case, times) in trials.iter().flat_map(|trial| &trial.coverage_points) {
        *judged.entry(*case).or_default() += times;
    }
    println!("{}: {}\n{judged:#?}", engine.name(), summary.line());
    // The rarest cases need one particular fault, which a few seeds can lack.
    for (case, minimum) in InvariantCase::MINIMUMS.iter().filter(|(_, minimum)| *minimum > 1 || count >= 10) {
        assert!(judged.get(case.statement()) >= Some(&(minimum * count)), "{case:?} is judged too rarely");
    }
    assert!(trials.contains(&perform(&tasks[0])), "seed 0 is not deterministic");
}

/// Checks that a seed gives the same run, event by event, in another process.
pub(crate) fn runs_repeat(engine: Engine, count: usize) {
    for PlannedRun { family, seed, .. } in tasks(engine, count) {
        let account = || {
            subprocess::run(program(), engine, family, seed, &[subprocess::WITH_LINES.as_ref()])
                .expect("the subprocess reports its run")
        };
        let [one, other] = [account(), account()];
        let [first, second] =
            [&one, &other].map(|account| account.lines.as_deref().expect("the trace was requested"));
        assert!(first.len() > 100, "{} {seed}: {} events", family.name, first.len());
        if let Some(difference) = subprocess::first_difference(first, second) {
            panic!("{} {seed}: {difference}", family.name);
        }
        assert_eq!(one.trial, other.trial);
    }
}

/// Checks that the clients of each script observe the same behaviour as in the simulator.
pub(crate) fn agrees_with_the_simulator(engine: Engine) {
    let account = |engine, script: &ScenarioFamily| {
        let account =
            subprocess::run(program(), engine, script, 1, &[]).expect("the subprocess reports its run");
        assert!(
            account.trial.broken.is_empty(),
            "{} under {}: {:#?}",
            script.name,
            engine.name(),
            account.trial
        );
        assert!(account.promised.len() > 4, "{:?}", account.promised);
        account.promised
    };
    for script in &SCRIPTS {
        let (here, simulated) = (account(engine, script), account(Engine::Des, script));
        if let Some(difference) = subprocess::first_difference(&here, &simulated) {
            panic!("{} under {} and in the simulator: {difference}", script.name, engine.name());
        }
    }
}
