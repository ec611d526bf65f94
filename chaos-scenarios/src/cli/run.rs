//! `chaos run`: runs a campaign of many seeds.

mod args;
mod part;

pub(crate) use args::RunArgs;

use super::args::family;
use super::progress::{Progress, bar, timed_bar};
use super::{UNBOUNDED_SEEDS, file, interrupt};
use crate::check::architectures::{self, Architecture};
use crate::check::trial::{TrialOutcome, TrialResult};
use crate::explain::violation_trace;
use crate::run::campaign::{self, PlannedRun, Summary};
use crate::run::engines::operations;
#[cfg(not(madsim))]
use crate::run::engines::process::{self, AbortConditions};
use crate::run::engines::{Engine, subprocess};
use crate::run::report::RunOrigin;
use indicatif::ProgressBar;
use part::ProvenanceRecorder;
use std::ffi::OsStr;
use std::time::{Duration, Instant};

/// The default number of concurrent runs of real processes, which are mostly idle.
const PROCESS_JOBS: usize = 4;
/// How many minutes real processes run by default.
const PROCESS_MINUTES: u64 = 5;
/// The shortest time that a run of real processes takes, in milliseconds.
const PROCESS_RUN_MS_MIN: u64 = 4_000;
/// The shortest time that a run of another engine takes, in milliseconds.
const RUN_MS_MIN: u64 = 50;
/// With `--until-failure`, the number of runs between two checks of the latency distributions.
const LATENCY_CHECK_RUNS: u64 = 200;

pub(crate) fn run(args: &RunArgs) -> Result<u8, String> {
    let engine = args.runner.available_engine()?;
    let jobs = if engine == Engine::Process { args.jobs.count_or(PROCESS_JOBS) } else { args.jobs.count() }?;
    let tasks = tasks(args, engine, jobs)?;
    let planned_runs = tasks.len() as u64;
    let uses_seeds =
        args.seeds.is_explicit || (minutes(args, engine).is_none() && args.until_plateau.is_none());
    let recorder = ProvenanceRecorder::new(args, uses_seeds)?;
    interrupt::install_handlers()?;
    let summary = match engine {
        Engine::Des => run_in_simulator(args, &tasks, jobs, &recorder)?,
        _ => run_in_subprocesses(args, engine, tasks, jobs)?,
    };
    let last = match args.until_failure {
        true => summary.line_until_failure(),
        false => summary.line(),
    };
    let early = if interrupt::goes_on() { "" } else { "stopped early: these are the results so far\n" };
    let interrupted = !interrupt::goes_on() && summary.seeds + summary.regressions < planned_runs;
    let bug_option = args.replay_options();
    let is_complete = args.shard.is_none() && !interrupted;
    let origin = RunOrigin {
        engine,
        is_complete,
        bug_option,
        notes: Vec::new(),
        provenance: recorder.finish(interrupted),
    };
    let status = args.output.report(&origin, &summary, &format!("{early}{last}"))?;
    Ok(match (args.batch, interrupted) {
        (false, _) => status,
        (true, false) => 0,
        (true, true) => super::INTERRUPTED,
    })
}

/// The runs of the campaign.
fn tasks(args: &RunArgs, engine: Engine, jobs: usize) -> Result<Vec<PlannedRun>, String> {
    let family = match &args.file {
        Some(path) => Some(file::family(path, engine)?),
        None => args.scenario.as_deref().map(family).transpose()?,
    };
    operations::check_engine(args.scenario.as_deref().unwrap_or_default(), engine)?;
    if args.minutes.is_some() && engine == Engine::Des {
        return Err("--minutes does not work with the simulator; use --seeds".to_owned());
    }
    let seeds = match minutes(args, engine) {
        Some(minutes) => {
            let run_ms_min = if engine == Engine::Process { PROCESS_RUN_MS_MIN } else { RUN_MS_MIN };
            jobs as u64 * (1 + 60_000 * minutes / run_ms_min)
        }
        None if args.until_plateau.is_some() && !args.seeds.is_explicit => UNBOUNDED_SEEDS,
        None => args.seeds.value,
    };
    let from = args.from;
    let of_cluster = args.cluster || (engine == Engine::Process && family.is_none());
    let mut tasks = match &args.architecture {
        Some(name) => campaign::tasks_of_architecture(name, from, seeds),
        #[cfg(not(madsim))]
        None if of_cluster && engine == Engine::Process => process::tasks(from, seeds),
        None if of_cluster => campaign::tasks_of_cluster(from, seeds),
        None => campaign::tasks(from, seeds, family),
    };
    if engine != Engine::Des && family.is_none() {
        tasks.iter_mut().for_each(|task| task.family = task.family.for_other_engines());
    }
    if engine == Engine::Process {
        // Regression seeds reproduce failures only in the simulator.
        tasks.retain(|task| !task.regression);
    }
    if args.until_failure {
        tasks = campaign::unknown(tasks);
    }
    match args.shard {
        Some((shard, shards)) => Ok(tasks.into_iter().skip(shard - 1).step_by(shards).collect()),
        None => Ok(tasks),
    }
}

/// Executes the runs in the simulator.
fn run_in_simulator(
    args: &RunArgs,
    tasks: &[PlannedRun],
    jobs: usize,
    recorder: &ProvenanceRecorder,
) -> Result<Summary, String> {
    let bar = bar(tasks.len() as u64);
    let perform = |task: &PlannedRun| {
        let family = if args.strict { task.family.without_excuses() } else { *task.family };
        violation_trace::run(&family, task.seed, args.seeded.bug)
    };
    let checked = checked_architecture(args);
    let perform = |task: &PlannedRun| match checked.filter(|_| !task.regression) {
        Some(architecture) => super::check::after(perform(task), architecture),
        None => perform(task),
    };
    let mut progress = progress(args, Engine::Des, &bar);
    let mut done = |trial: &TrialResult| progress.done(trial);
    let summary = match &args.pieces {
        None => {
            let until_failure = args.until_failure;
            Ok(in_rounds(args, tasks, |tasks| {
                campaign::run_while(tasks, jobs, perform, until_failure, interrupt::goes_on, &mut done)
            }))
        }
        Some(folder) => recorder.run_with_checkpoints(folder, tasks, perform, done, &bar),
    };
    bar.finish_and_clear();
    summary
}

/// The architecture on which the campaign also performs its fault-free checks. `None` for a campaign on one
/// scenario family or file, or with `--seeded-bug`.
fn checked_architecture(args: &RunArgs) -> Option<&'static Architecture> {
    if args.scenario.is_some() || args.file.is_some() || args.seeded.bug.is_some() {
        return None;
    }
    let default = if args.cluster { "ownership" } else { "centralized" };
    architectures::find(args.architecture.as_deref().unwrap_or(default))
}

/// The progress display. With `--until-failure` it prints no failures: a thread may find a later seed first,
/// and the summary reports the earliest one.
fn progress(args: &RunArgs, engine: Engine, bar: &ProgressBar) -> Progress {
    Progress::new(bar.clone(), engine, args.replay_options(), !args.until_failure)
}

/// Executes the runs on another engine, each in a subprocess.
fn run_in_subprocesses(
    args: &RunArgs,
    engine: Engine,
    tasks: Vec<PlannedRun>,
    jobs: usize,
) -> Result<Summary, String> {
    let program = super::program()?;
    let quorate = &args.runner.quorate;
    let file = args.file.as_ref().map(|path| format!("--file={path}"));
    let mut extra_args: Vec<&OsStr> =
        quorate.iter().flat_map(|path| ["--quorate".as_ref(), path.as_os_str()]).collect();
    extra_args.extend(file.iter().map(OsStr::new));
    let perform = |task: &PlannedRun| subprocess::trial(&program, engine, task, &extra_args);
    if args.pieces.is_some() || args.seeded.bug.is_some() || args.strict {
        return Err("--pieces, --seeded-bug and --strict work only with the simulator".to_owned());
    }
    #[cfg(not(madsim))]
    if engine == Engine::Process {
        args.runner.process_options(AbortConditions::Nothing)?;
        process::left_out().iter().for_each(|message| eprintln!("{message}"));
    }
    let minutes = minutes(args, engine);
    let tasks: Vec<PlannedRun> =
        tasks.into_iter().filter(|task| engine.plays(task.family, task.seed)).collect();
    let bar = minutes.map_or_else(|| bar(tasks.len() as u64), timed_bar);
    let end = minutes.map(|minutes| Instant::now() + Duration::from_secs(60 * minutes));
    let goes_on = || interrupt::goes_on() && end.is_none_or(|end| Instant::now() < end);
    let mut progress = progress(args, engine, &bar);
    let mut done = |trial: &TrialResult| progress.done(trial);
    let until_failure = args.until_failure;
    let summary = in_rounds(args, &tasks, |tasks| {
        campaign::run_while(tasks, jobs, perform, until_failure, goes_on, &mut done)
    });
    bar.finish_and_clear();
    Ok(summary)
}

/// For how many minutes new runs begin. `None` if the number of seeds decides.
fn minutes(args: &RunArgs, engine: Engine) -> Option<u64> {
    let otherwise = (engine == Engine::Process && !args.seeds.is_explicit).then_some(PROCESS_MINUTES);
    args.minutes.or(otherwise)
}

/// Executes all runs. With `--until-plateau N`, executes rounds of N runs until one adds no coverage.
/// With `--until-failure`, checks the latency distributions after each round.
fn in_rounds(args: &RunArgs, tasks: &[PlannedRun], mut run: impl FnMut(&[PlannedRun]) -> Summary) -> Summary {
    let plateau = args.until_plateau;
    let has_samples = args.until_failure && args.runner.engine == Engine::Des;
    let Some(runs) = plateau.or(has_samples.then_some(LATENCY_CHECK_RUNS)).filter(|_| !tasks.is_empty())
    else {
        return run(tasks);
    };
    let mut total = Summary::default();
    for tasks in tasks.chunks(usize::try_from(runs).unwrap_or(usize::MAX).max(1)) {
        let is_new = total.join(run(tasks));
        if (plateau.is_some() && !is_new)
            || !interrupt::goes_on()
            || (args.until_failure && total.ending() != TrialOutcome::Holds)
        {
            break;
        }
    }
    total
}
