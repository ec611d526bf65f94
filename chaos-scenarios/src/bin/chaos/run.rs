//! `chaos run`.

use super::interrupt;
use super::part::Recorder;
use super::progress::{Progress, bar, bar_of_time};
use super::tell::{self, Origin};
use chaos_scenarios::campaign::{self, Summary, Task};
use chaos_scenarios::case::Case;
#[cfg(not(madsim))]
use chaos_scenarios::engines::process::{self, Watch};
use chaos_scenarios::engines::{Engine, apart};
use chaos_scenarios::trial::{self, Ending, Trial};
use clap::ArgMatches;
use clap::parser::ValueSource;
use indicatif::ProgressBar;
use std::ffi::OsStr;
use std::path::PathBuf;
use std::time::{Duration, Instant};

/// How many runs of real processes are made at the same time. They mostly wait.
const PROCESS_JOBS: usize = 4;
/// How many minutes real processes run by default.
const PROCESS_MINUTES: u64 = 5;
/// The shortest time that a run of real processes takes, in milliseconds.
const PROCESS_RUN_LEAST_MS: u64 = 4_000;
/// The shortest time that a run of another engine takes, in milliseconds.
const RUN_LEAST_MS: u64 = 50;
/// More seeds than anybody waits for.
pub(crate) const WITHOUT_END: u64 = 10_000_000;

pub(crate) fn run(options: &ArgMatches) -> Result<u8, String> {
    let engine = super::engine(options)?;
    let jobs = match (engine, options.get_one::<u64>("jobs")) {
        (Engine::Process, None) => PROCESS_JOBS,
        _ => super::jobs(options)?,
    };
    let tasks = tasks(options, engine, jobs)?;
    let planned_runs = tasks.len() as u64;
    let says_seeds = options.value_source("seeds") == Some(ValueSource::CommandLine);
    let uses_seeds =
        says_seeds || (minutes(options, engine).is_none() && !options.contains_id("until-plateau"));
    let mut recorder = Recorder::new(options, uses_seeds)?;
    interrupt::listen()?;
    let summary = match engine {
        Engine::Des => run_here(options, &tasks, jobs, &mut recorder)?,
        _ => run_apart(options, engine, tasks, jobs)?,
    };
    let last = match options.get_flag("until-failure") {
        true => summary.line_until_failure(),
        false => summary.line(),
    };
    let early = if interrupt::goes_on() { "" } else { "stopped early: this is what was seen until then\n" };
    let interrupted = !interrupt::goes_on() && summary.seeds + summary.regressions < planned_runs;
    let (mistake, notes) = (tell::mistake(options), recorder.notes());
    let origin = Origin { engine, mistake, notes, provenance: recorder.finish(interrupted) };
    let status = tell::tell(options, &origin, &summary, &format!("{early}{last}"))?;
    Ok(match (options.get_flag("batch"), interrupted) {
        (false, _) => status,
        (true, false) => 0,
        (true, true) => super::INTERRUPTED,
    })
}

/// The runs to make.
fn tasks(options: &ArgMatches, engine: Engine, jobs: usize) -> Result<Vec<Task>, String> {
    let story = super::story(options)?;
    let number = |name: &str| options.get_one::<u64>(name).copied();
    if number("minutes").is_some() && engine == Engine::Des {
        return Err("the simulator is asked for --seeds, not for --minutes".to_owned());
    }
    let says_seeds = options.value_source("seeds") == Some(ValueSource::CommandLine);
    let seeds = match minutes(options, engine) {
        Some(minutes) => {
            let least_ms = if engine == Engine::Process { PROCESS_RUN_LEAST_MS } else { RUN_LEAST_MS };
            jobs as u64 * (1 + 60_000 * minutes / least_ms)
        }
        None if number("until-plateau").is_some() && !says_seeds => WITHOUT_END,
        None => number("seeds").unwrap_or(0),
    };
    let from = number("from").unwrap_or(0);
    let of_cluster = options.get_flag("cluster") || (engine == Engine::Process && story.is_none());
    let mut tasks = match options.get_one::<String>("architecture") {
        Some(name) => campaign::tasks_of_architecture(name, from, seeds),
        #[cfg(not(madsim))]
        None if of_cluster && engine == Engine::Process => process::tasks(from, seeds),
        None if of_cluster => campaign::tasks_of_cluster(from, seeds),
        None => campaign::tasks(from, seeds, story),
    };
    if engine == Engine::Process {
        // These seeds once failed in the simulator. Real processes do not fail because of a seed.
        tasks.retain(|task| !task.regression);
    }
    if options.get_flag("until-failure") {
        tasks = campaign::unknown(tasks);
    }
    match options.get_one::<(usize, usize)>("shard") {
        Some((shard, shards)) => Ok(tasks.into_iter().skip(shard - 1).step_by(*shards).collect()),
        None => Ok(tasks),
    }
}

/// Makes the runs in the simulator.
fn run_here(
    options: &ArgMatches,
    tasks: &[Task],
    jobs: usize,
    recorder: &mut Recorder,
) -> Result<Summary, String> {
    let bar = bar(tasks.len() as u64);
    let perform = |task: &Task| match super::mistake(options) {
        Some(mistake) => Case::of(task.story, task.seed, mistake).trial(),
        None => trial::run(task.story, task.seed),
    };
    let mut progress = progress(options, Engine::Des, &bar);
    let mut done = |trial: &Trial| progress.done(trial);
    let summary = match options.get_one::<String>("pieces") {
        None => {
            let until_failure = options.get_flag("until-failure");
            Ok(in_rounds(options, tasks, |tasks| {
                campaign::run_while(tasks, jobs, perform, until_failure, interrupt::goes_on, &mut done)
            }))
        }
        Some(folder) => recorder.run_with_checkpoints(folder, tasks, perform, done, &bar),
    };
    bar.finish_and_clear();
    summary
}

/// The progress of this campaign. One that ends at the first failure names that in its last line,
/// and threads may find later ones before it.
fn progress(options: &ArgMatches, engine: Engine, bar: &ProgressBar) -> Progress {
    Progress::new(bar.clone(), engine, tell::mistake(options), !options.get_flag("until-failure"))
}

/// Makes the runs with another engine, each in a process of its own.
fn run_apart(options: &ArgMatches, engine: Engine, tasks: Vec<Task>, jobs: usize) -> Result<Summary, String> {
    let program = super::program()?;
    let quorate = options.get_one::<PathBuf>("quorate");
    let more: Vec<&OsStr> =
        quorate.iter().flat_map(|path| ["--quorate".as_ref(), path.as_os_str()]).collect();
    let perform = |task: &Task| apart::trial(&program, engine, task, &more);
    if options.contains_id("pieces") || options.contains_id("mistake") {
        return Err("--pieces and --mistake are for the simulator".to_owned());
    }
    #[cfg(not(madsim))]
    if engine == Engine::Process {
        super::means(options, Watch::Nothing)?;
        process::left_out().iter().for_each(|words| eprintln!("{words}"));
    }
    let minutes = minutes(options, engine);
    let tasks: Vec<Task> = tasks.into_iter().filter(|task| engine.plays(task.story, task.seed)).collect();
    let bar = minutes.map_or_else(|| bar(tasks.len() as u64), bar_of_time);
    let end = minutes.map(|minutes| Instant::now() + Duration::from_secs(60 * minutes));
    let goes_on = || interrupt::goes_on() && end.is_none_or(|end| Instant::now() < end);
    let mut progress = progress(options, engine, &bar);
    let mut done = |trial: &Trial| progress.done(trial);
    let until_failure = options.get_flag("until-failure");
    let summary = in_rounds(options, &tasks, |tasks| {
        campaign::run_while(tasks, jobs, perform, until_failure, goes_on, &mut done)
    });
    bar.finish_and_clear();
    Ok(summary)
}

/// For how many minutes new runs begin. `None` if the number of seeds decides.
fn minutes(options: &ArgMatches, engine: Engine) -> Option<u64> {
    let says_seeds = options.value_source("seeds") == Some(ValueSource::CommandLine);
    let otherwise = (engine == Engine::Process && !says_seeds).then_some(PROCESS_MINUTES);
    options.get_one::<u64>("minutes").copied().or(otherwise)
}

/// Makes all runs. If the user asks for a plateau, makes that many runs at a time until a round
/// brings nothing new.
fn in_rounds(options: &ArgMatches, tasks: &[Task], mut run: impl FnMut(&[Task]) -> Summary) -> Summary {
    let Some(runs) = options.get_one::<u64>("until-plateau") else { return run(tasks) };
    let mut whole = Summary::default();
    for tasks in tasks.chunks(usize::try_from(*runs).unwrap_or(usize::MAX).max(1)) {
        let is_new = whole.join(run(tasks));
        if !is_new
            || !interrupt::goes_on()
            || (options.get_flag("until-failure") && whole.ending() != Ending::Holds)
        {
            break;
        }
    }
    whole
}
