//! `chaos torture`.

use super::print::print;
use chaos_scenarios::check::trial::Ending;
use chaos_scenarios::explain::report::history;
use chaos_scenarios::generate::families::ScenarioFamily;
use chaos_scenarios::run::engines::torture::{Attempt, Recipe, torture as attempt, turn};
use clap::ArgMatches;
use indicatif::{ProgressBar, ProgressStyle};
use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::fs;
use std::io;
use std::path::Path;
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};

/// The default number of concurrent runs, which are mostly idle.
const JOBS: usize = 6;

/// The violations of one invariant.
#[derive(Default)]
struct Finding {
    /// How many runs with faults violated the invariant.
    with_faults: u64,
    /// How many runs without faults violated the invariant.
    without_faults: u64,
    /// The first run with faults that violated the invariant, and its message.
    first: Option<(&'static str, u64, String)>,
}

pub(crate) fn torture(options: &ArgMatches) -> Result<u8, String> {
    let file = options.get_one::<String>("recipe").ok_or("a recipe is required")?;
    let recipe = Recipe::load(Path::new(file))?;
    let number = |name: &str| options.get_one::<u64>(name).copied();
    let (from, seeds) = (number("from").unwrap_or(0), number("seeds").unwrap_or(0));
    let jobs = number("jobs").map_or(JOBS, |jobs| usize::try_from(jobs).unwrap_or(JOBS)).max(1);
    let family = super::family(options)?;
    // Each seed twice: with its faults, and without any.
    let runs: Vec<(&'static ScenarioFamily, u64, bool)> = (from..from.saturating_add(seeds))
        .flat_map(|seed| {
            [true, false].map(|faults| (family.unwrap_or_else(|| turn(&recipe, seed)), seed, faults))
        })
        .collect();
    let bar = ProgressBar::new(runs.len() as u64);
    bar.set_style(
        ProgressStyle::with_template("{bar:40} {pos}/{len} runs, {eta} left")
            .expect("the template is well formed"),
    );
    let (next, trials) = (AtomicUsize::new(0), Mutex::new(Vec::new()));
    std::thread::scope(|scope| {
        for _ in 0..jobs {
            scope.spawn(|| {
                while let Some((family, seed, faults)) = runs.get(next.fetch_add(1, Ordering::Relaxed)) {
                    let trial = attempt(&recipe, family, *seed, *faults);
                    if trial.is_err() {
                        // Stop all runs: the same error would occur in each of them, or a signal has
                        // interrupted the command.
                        next.store(runs.len(), Ordering::Relaxed);
                    }
                    trials.lock().expect("no thread panicked").push((*seed, *faults, trial));
                    bar.inc(1);
                }
            });
        }
    });
    bar.finish_and_clear();
    let mut trials = trials.into_inner().expect("no thread panicked");
    trials.sort_by_key(|(seed, faults, _)| (*seed, !*faults));
    if let Some(folder) = options.get_one::<String>("histories") {
        store(Path::new(folder), &trials).map_err(|error| format!("cannot write to {folder}: {error}"))?;
    }
    let text = report(file, &recipe, &trials)?;
    if let Some(file) = options.get_one::<String>("markdown") {
        fs::write(file, &text).map_err(|error| format!("cannot write {file}: {error}"))?;
    }
    print(&text)?;
    let worst = trials.iter().filter(|(_, faults, _)| *faults).filter_map(|(.., trial)| trial.as_ref().ok());
    Ok(super::status(worst.map(|attempt| attempt.trial.ending()).min().unwrap_or(Ending::Holds)))
}

/// Writes each run's history to a file in `folder`.
fn store(folder: &Path, attempts: &[(u64, bool, Result<Attempt, String>)]) -> io::Result<()> {
    fs::create_dir_all(folder)?;
    for (seed, with_faults, attempt) in attempts {
        let Ok(attempt) = attempt else { continue };
        let how = if *with_faults { "" } else { "-without-faults" };
        let file = folder.join(format!("{}-{seed}{how}.txt", attempt.trial.story));
        // The names of cluster scenarios start with `cluster/`.
        fs::create_dir_all(file.parent().unwrap_or(folder))?;
        fs::write(file, history(&attempt.outcome))?;
    }
    Ok(())
}

/// The report as a page of Markdown.
fn report(
    file: &str,
    recipe: &Recipe,
    attempts: &[(u64, bool, Result<Attempt, String>)],
) -> Result<String, String> {
    let mut findings: BTreeMap<(u8, &'static str), Finding> = BTreeMap::new();
    let (mut runs, mut faults, mut published) = (0, BTreeMap::new(), 0);
    let replay_command = |family: &str, seed: u64| {
        format!("`chaos torture {file} --scenario {family} --from {seed} --seeds 1`")
    };
    // The violation to explain: the first one without faults, or else the first one.
    let mut example: Option<(bool, String, String)> = None;
    for (seed, with_faults, attempt) in attempts {
        let attempt = attempt.as_ref().map_err(|message| format!("seed {seed}: {message}"))?;
        let trial = &attempt.trial;
        if example.as_ref().is_none_or(|(of_faults, ..)| *of_faults && !with_faults)
            && let Some(explanation) = attempt.account()
        {
            example = Some((*with_faults, replay_command(trial.story, *seed), explanation));
        }
        runs += u64::from(*with_faults);
        published += trial.published;
        for (name, times) in &trial.faults {
            *faults.entry(*name).or_insert(0) += times;
        }
        let broken = trial.broken.iter().map(|broken| (broken.number, broken.name, &broken.because.what));
        let crash = trial.crash.iter().map(|message| (0, "no unexpected exit", message));
        for (number, name, why) in broken.chain(crash) {
            let finding = findings.entry((number, name)).or_default();
            match with_faults {
                true => {
                    finding.with_faults += 1;
                    finding.first.get_or_insert_with(|| (trial.story, *seed, why.clone()));
                }
                false => finding.without_faults += 1,
            }
        }
    }
    let mut text = format!("## {}\n\n", recipe.name);
    // Writing to a string cannot fail.
    let _ = writeln!(text, "{}\n", recipe.about.trim());
    let _ = writeln!(text, "Version: {}. ", recipe.version().unwrap_or_else(|| "unknown".to_owned()));
    let faults: Vec<String> = faults.iter().map(|(name, times)| format!("{times} {name}")).collect();
    let _ = writeln!(
        text,
        "{runs} runs with {}, and as many without; {published} messages sent.\n",
        faults.join(", ")
    );
    if findings.is_empty() {
        text.push_str("No invariant was violated.\n");
        return Ok(text);
    }
    text.push_str(
        "| invariant | runs that violated it | without any fault | first failing run | cause \
         |\n|---|---:|---:|---|---|\n",
    );
    for ((number, name), Finding { with_faults, without_faults, first }) in findings {
        let (replay_command, why) =
            first.map_or_else(Default::default, |(family, seed, why)| (replay_command(family, seed), why));
        let _ = writeln!(
            text,
            "| {number} {name} | {with_faults} of {runs} | {without_faults} | {replay_command} | {why} |"
        );
    }
    if let Some((with_faults, replay_command, explanation)) = example {
        let how = if with_faults { "" } else { ", without any fault" };
        let _ = write!(
            text,
            "\nThe clients' view of the most severe violation in \
             {replay_command}{how}:\n\n```text\n{explanation}```\n"
        );
    }
    Ok(text)
}
