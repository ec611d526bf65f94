//! `chaos replay`: repeats one run, verifies that it is deterministic, and reports the verdict.

use super::args::{CaseArgs, EngineArgs, SeededBugArg, StrictArg};
use super::file;
use super::inspect::{InspectArgs, inspect};
use super::print::{print, store};
use crate::check::case::{SimCase, commit};
use crate::check::trial;
use crate::explain::report::{self, FailureReport};
use crate::explain::violation_trace::ViolationTrace;
use crate::generate::scenario_file::shell_argument;
use crate::run::engines::subprocess::{self, WITH_LINES};
use crate::run::engines::{Engine, operations};
use clap::Args;
use sim::{RunOptions, RunOutcome, TraceEvent, TraceHash};

#[derive(Args)]
pub(crate) struct ReplayArgs {
    #[command(flatten)]
    pub(crate) case: CaseArgs,
    #[command(flatten)]
    pub(crate) runner: EngineArgs,
    #[command(flatten)]
    seeded: SeededBugArg,
    /// Print every record of the history
    #[arg(long)]
    history: bool,
    /// Do not truncate payloads in the history
    #[arg(long, requires = "history")]
    payloads: bool,
    #[command(flatten)]
    strict: StrictArg,
    /// Also write an HTML timeline of the run to FILE
    #[arg(long, value_name = "FILE")]
    timeline: Option<String>,
    #[command(flatten)]
    inspect: InspectArgs,
}

pub(crate) fn replay(args: &ReplayArgs) -> Result<u8, String> {
    if let Some(seed) = args.case.seed.filter(|_| args.case.scenario == operations::FAMILY.name) {
        return replay_operations(args, seed);
    }
    let case = args.strict.apply(args.case.load(args.seeded.bug)?);
    let engine = args.runner.available_engine()?;
    if args.inspect.is_requested() {
        if engine != Engine::Des {
            return Err("--until, --dump and --step work only with the simulator; remove --engine".to_owned());
        }
        return inspect(&args.inspect, &case);
    }
    if engine != Engine::Des && args.timeline.is_some() {
        return Err("--timeline works only with the simulator; remove --engine or --timeline".to_owned());
    }
    let (case, first, again) = run_twice(args, engine, case)?;
    let mut judged = trial::judge(case.family, &case.scenario, &first);
    let exempt = trial::exempt_violations(case.family, &case.scenario, &first, &judged);
    let account = (engine == Engine::Des)
        .then(|| ViolationTrace::attach(&mut judged, &case.scenario, &first, &case.seeded_bug))
        .flatten();
    let (replay, commit) = (command(args, engine, &case), commit());
    let report = FailureReport {
        scenario: &case.scenario,
        outcome: &first,
        trial: &judged,
        reduced: None,
        replay: &replay,
        commit: commit.as_deref(),
    };
    store(args.timeline.as_deref(), || Ok(report.page(account.as_ref())))?;
    if args.payloads {
        let lines = first.history.records.iter().map(|record| format!("{record:#}\n"));
        print(&lines.collect::<String>())?;
    } else if args.history {
        print(&report::history(&first))?;
    }
    print(&report.text(account.as_ref(), &exempt))?;
    let status = match again {
        Some((trace, lines)) if trace != first.trace => {
            let difference = subprocess::first_difference(&lines_of(first.events.as_deref()), &lines);
            print(&format!("{}\n", difference.unwrap_or_default()))?;
            super::NOT_DETERMINISTIC
        }
        _ => super::status(judged.ending()),
    };
    print(&format!("trace {}\n", first.trace))?;
    Ok(status)
}

/// Replays a seed of the scenario `operations`, which has a trace in place of a history.
fn replay_operations(args: &ReplayArgs, seed: u64) -> Result<u8, String> {
    let (engine, name) = (args.runner.available_engine()?, operations::FAMILY.name);
    operations::check_engine(name, engine)?;
    if args.inspect.is_requested() || args.timeline.is_some() || args.seeded.bug.is_some() {
        return Err(format!("{name} supports only --engine and --history; remove the other options"));
    }
    let run =
        || subprocess::run(&super::program()?, engine, &operations::FAMILY, seed, &[WITH_LINES.as_ref()]);
    let (first, again) = (run()?, run()?);
    let (trial, lines) = (first.trial, first.lines.unwrap_or_default());
    if args.history {
        print(&(lines.join("\n") + "\n"))?;
    }
    let verdict = match (&trial.crash, trial.finding()) {
        (Some(panic), _) => format!("a task panicked\n{panic}"),
        (None, Some(trial::ViolatedInvariant { number, name, violation })) => {
            format!("{number} {name} is broken\nat {} ms, {}", trial.simulated_ms, violation.what)
        }
        (None, None) => "all promises hold".to_owned(),
    };
    print(&format!("story {name}, seed {seed}: {verdict}\njudged cases:\n"))?;
    trial.coverage_points.iter().try_for_each(|(case, count)| print(&format!("{count:7}  {case}\n")))?;
    let difference = subprocess::first_difference(&lines, &again.lines.unwrap_or_default());
    difference.iter().try_for_each(|difference| print(&format!("{difference}\n")))?;
    print(&format!("trace {}\n", trial.trace))?;
    Ok(if difference.is_some() { super::NOT_DETERMINISTIC } else { super::status(trial.ending()) })
}

/// The trace hash and trace lines of the second run; `None` if the engine is not deterministic.
type RerunTrace = Option<(TraceHash, Vec<String>)>;

/// Runs the case, and repeats it if the engine is deterministic.
fn run_twice(
    args: &ReplayArgs,
    engine: Engine,
    mut case: SimCase,
) -> Result<(SimCase, RunOutcome, RerunTrace), String> {
    if engine == Engine::Des {
        let run = || case.perform(RunOptions { events: true, ..RunOptions::default() });
        let (first, again) = (run(), run());
        return Ok((case, first, Some((again.trace, lines_of(again.events.as_deref())))));
    }
    let (family, seed) = (case.family, case.scenario.seed);
    if args.seeded.bug.is_some() {
        return Err("--seeded-bug works only with the simulator; remove --engine".to_owned());
    }
    if let Some(path) = args.case.file() {
        file::family(path, engine)?;
    }
    let adapted = engine.adapted(case.scenario);
    case.scenario = adapted
        .ok_or_else(|| format!("the engine {} does not support {} {seed}", engine.name(), family.name))?;
    let first = args.runner.perform(&case.scenario, true, false)?;
    if engine == Engine::Process {
        // Runs of real processes are not deterministic.
        return Ok((case, first, None));
    }
    let again = subprocess::run(&super::program()?, engine, family, seed, &[WITH_LINES.as_ref()])?;
    Ok((case, first, Some((again.trial.trace, again.lines.unwrap_or_default()))))
}

fn lines_of(events: Option<&[TraceEvent]>) -> Vec<String> {
    events.into_iter().flatten().map(ToString::to_string).collect()
}

/// The command line that repeats this replay.
fn command(args: &ReplayArgs, engine: Engine, case: &SimCase) -> String {
    let mut command = format!("{} replay", crate::program::name());
    if engine != Engine::Des {
        command.push_str(&format!(" --engine {}", engine.name()));
    }
    command.push_str(args.strict.option());
    command.push_str(&args.seeded.option());
    let name =
        args.case.file().map_or_else(|| case.family.name.to_owned(), |path| shell_argument(path.as_ref()));
    match args.case.seed {
        Some(seed) => format!("{command} {name} {seed}"),
        None => format!("{command} {name}"),
    }
}
