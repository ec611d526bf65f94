//! `chaos compare`: validates a sweep, and executes its runs or a part of them.

use super::CompareArgs;
use super::output::OutputOptions;
#[cfg(not(madsim))]
use super::real::RealNodeRunner;
use crate::cli::print::note;
use crate::cli::progress::{runs_bar, styled_bar};
use crate::cli::{INTERRUPTED, VERSION, interrupt};
use crate::run::campaign::manifest::{CampaignManifest, CampaignPart, ScenarioFileHash, hash_file};
use crate::run::campaign::result_file::Provenance;
use crate::study::experiment::{Experiment, Metric, RunMetrics, SiteTraffic, calibrated_costs, read_costs};
use crate::study::sweep::{Axis, RunSource, SweepPlan, SweepPoint, SweepResults, SweepRun};
use crate::study::verdict::{SearchBudget, verdict};
use quorate_common::duration;
use sans_io_sim::search::in_order;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// The default numbers of seeds with a file and without one.
const FILE_SEEDS: u64 = 5;
const COMPARISON_SEEDS: u64 = 8;
/// A deployment whose runs need more memory gets one seed by default.
const SMALL_RUN_BYTES: f64 = 150e6;
/// The results of this many runs fit in one result file.
const RUNS_MAX: u64 = 200_000;
/// The interval of progress lines and checkpoints. It doubles each time, up to `INTERVAL_MAX`.
const INTERVAL_FIRST: Duration = Duration::from_secs(5);
const INTERVAL_MAX: Duration = Duration::from_secs(120);

/// A sweep in progress.
struct Sweep<'a> {
    args: &'a CompareArgs,
    plan: &'a SweepPlan,
    output: &'a OutputOptions<'a>,
    /// The point and the seed of each run of this part.
    tasks: Vec<(usize, u64)>,
    results: SweepResults,
    /// `None` without `--json`, because hashing the executable takes time.
    manifest: Option<CampaignManifest>,
}

pub(super) fn run(args: &CompareArgs, output: &OutputOptions<'_>) -> Result<u8, String> {
    if output.shows(Metric::CapacityPerS) && !args.capacity {
        return Err("capacity_per_s needs a saturated cluster; add --capacity".to_owned());
    }
    let plan = plan(args)?;
    if let Some(file) = output.files().find(|file| inputs(args, &plan).any(|input| is_same_file(input, file)))
    {
        return Err(format!("{file} is an input; write the results to another file"));
    }
    for warning in plan.warnings() {
        note(&format!("chaos: warning: {warning}"));
    }
    let jobs = plan.points.iter().try_fold(args.jobs.count()?, |jobs, point| point.jobs_that_fit(jobs))?;
    let tasks = tasks(args, &plan)?;
    for point in plan.points.iter().filter(|_| args.capacity) {
        point.experiment(0).saturated().map_err(|error| format!("{}: {error}", point.name))?;
    }
    #[cfg(madsim)]
    if args.on.is_some() || args.quorate.is_some() || args.yes {
        return Err("this build cannot run real processes".to_owned());
    }
    let manifest =
        args.json.as_ref().map(|_| manifest(args, &plan)).transpose().map_err(|error| error.to_string())?;
    let mut sweep =
        Sweep { args, plan: &plan, output, tasks, results: plan.empty_results(&commit()), manifest };
    sweep.resume()?;
    let breakdowns = output.breakdowns();
    let simulate = |point: &SweepPoint, seed: u64| {
        let mut metrics = point.measure(seed, &breakdowns, Experiment::run)?;
        if args.capacity {
            metrics
                .sample
                .insert(Metric::CapacityPerS, point.experiment(seed).saturated()?.run()?.capacity_per_s()?);
        }
        Ok::<_, String>(metrics)
    };
    #[cfg(not(madsim))]
    if let Some(on) = &args.on {
        let real = RealNodeRunner::prepare(on, args, &plan, &sweep.tasks)?;
        sweep.execute(RunSource::Simulated, jobs, &simulate)?;
        // Concurrent runs would disturb each other's latencies.
        let executed =
            sweep.execute(RunSource::Real, 1, &|point, seed| real.measure(point, seed, &breakdowns));
        return real.finish(executed.and_then(|()| sweep.finish(jobs)));
    }
    interrupt::install_handlers()?;
    sweep.execute(RunSource::Simulated, jobs, &simulate)?;
    sweep.finish(jobs)
}

fn plan(args: &CompareArgs) -> Result<SweepPlan, String> {
    let costs = args.costs.as_deref().map_or_else(|| Ok(calibrated_costs()), read_costs)?;
    let parse = |text: &String| Axis::parse(text).map_err(|error| format!("--vary {text}: {error}"));
    let axes = varied(args).iter().map(parse).collect::<Result<Vec<_>, _>>()?;
    match (&args.files[..], &args.deployment[..]) {
        ([], []) => SweepPlan::of_comparison(args.quick, costs),
        (files, []) => SweepPlan::read(files, &axes, costs),
        (_, files) => SweepPlan::read(files, &axes, costs)?.of_deployments(),
    }
}

/// The commit of this build, or its version if it was built outside a checkout. As in `git describe`, a `g`
/// precedes the hash, so that no CSV reader takes it for a number.
fn commit() -> String {
    let version = VERSION.get().copied().unwrap_or_default();
    version
        .split_once('(')
        .map_or_else(|| version.to_owned(), |(_, commit)| format!("g{}", commit.trim_end_matches(')')))
}

/// The values of `--vary`, including its shorthands.
fn varied(args: &CompareArgs) -> Vec<String> {
    let clients: Vec<String> = args.clients.iter().map(u64::to_string).collect();
    let architectures: Vec<&str> = args.architecture.iter().map(|variant| variant.name()).collect();
    let shorthands = [("clients", clients.join(",")), ("architecture", architectures.join(","))];
    let shorthands = shorthands.iter().filter(|(_, list)| !list.is_empty());
    args.vary.iter().cloned().chain(shorthands.map(|(key, list)| format!("{key}={list}"))).collect()
}

fn is_same_file(input: &Path, output: &str) -> bool {
    input
        .canonicalize()
        .is_ok_and(|input| Path::new(output).canonicalize().is_ok_and(|output| input == output))
}

fn inputs<'a>(args: &'a CompareArgs, plan: &'a SweepPlan) -> impl Iterator<Item = &'a Path> {
    // A built-in recipe is no file.
    let recipe = args.on.as_deref().filter(|on| *on != "process").map(Path::new).filter(|it| it.is_file());
    args.files
        .iter()
        .chain(&args.deployment)
        .chain(&args.costs)
        .map(PathBuf::as_path)
        .chain(recipe)
        .chain(plan.included_files())
}

fn seeds(args: &CompareArgs, plan: &SweepPlan) -> u64 {
    let is_large = |point: &SweepPoint| point.run_bytes(SMALL_RUN_BYTES).is_err();
    args.seeds.unwrap_or_else(|| match (args.files.is_empty(), args.deployment.is_empty()) {
        (true, true) => COMPARISON_SEEDS,
        (true, false) if plan.points.iter().any(is_large) => 1,
        _ => FILE_SEEDS,
    })
}

/// Deals the seeds of each point to the parts in turn, which balances their work. A part runs in the order
/// of the seeds, so that an interrupted sweep covers all points.
fn tasks(args: &CompareArgs, plan: &SweepPlan) -> Result<Vec<(usize, u64)>, String> {
    let (points, first, seeds) = (plan.points.len(), args.seed.unwrap_or(0), seeds(args, plan));
    let seeds_max = RUNS_MAX / points as u64;
    if !(1..=seeds_max).contains(&seeds) {
        return Err(format!("--seeds must be at least 1, and give at most {RUNS_MAX} runs in all"));
    }
    let end = first.checked_add(seeds).ok_or("--seed is too large")?;
    let (part, parts) = args.shard.unwrap_or((1, 1));
    let all = (0..points).flat_map(|point| (first..end).map(move |seed| (point, seed)));
    let mut tasks: Vec<_> = all.skip(part - 1).step_by(parts).collect();
    tasks.sort_by_key(|(_, seed)| *seed);
    Ok(tasks)
}

/// The build, the arguments and the input files, which all parts must share.
fn manifest(args: &CompareArgs, plan: &SweepPlan) -> std::io::Result<CampaignManifest> {
    let mut manifest = CampaignManifest::of_this_build()?;
    manifest.sweep.extend(args.files.iter().map(|file| file.display().to_string()));
    manifest
        .sweep
        .extend(args.deployment.iter().flat_map(|it| ["--deployment".to_owned(), it.display().to_string()]));
    manifest.sweep.extend(args.quick.then(|| "--quick".to_owned()));
    manifest.sweep.extend(args.capacity.then(|| "--capacity".to_owned()));
    manifest.sweep.extend(varied(args).into_iter().flat_map(|axis| ["--vary".to_owned(), axis]));
    let options = [
        ("seeds", Some(seeds(args, plan).to_string())),
        ("seed", args.seed.filter(|seed| *seed > 0).map(|seed| seed.to_string())),
        ("costs", args.costs.as_ref().map(|file| file.display().to_string())),
        ("on", args.on.clone()),
    ];
    manifest.options.extend(options.into_iter().filter_map(|(key, value)| Some((key.to_owned(), value?))));
    let hash = inputs(args, plan).map(hash_file).collect::<Result<Vec<_>, _>>()?.join("+");
    manifest.scenario_file = Some(ScenarioFileHash { path: plan.points[0].path.display().to_string(), hash });
    Ok(manifest)
}

impl Sweep<'_> {
    /// With `--batch`, adopts the runs that an earlier attempt has left in the `--json` file.
    fn resume(&mut self) -> Result<(), String> {
        let file = self.args.json.as_deref().filter(|file| self.args.batch && Path::new(file).is_file());
        let Some((file, manifest)) = file.zip(self.manifest.as_ref()) else { return Ok(()) };
        let (results, earlier) = SweepResults::load(file)?;
        let mut differences = earlier.manifest.parameter_differences(manifest);
        differences.extend(earlier.manifest.build_difference(manifest));
        if earlier.parts.iter().any(|part| (part.index, part.count) != self.args.shard.unwrap_or((1, 1))) {
            differences.push("--shard".to_owned());
        }
        if !differences.is_empty() {
            return Err(format!(
                "cannot resume from {file}, which differs in {}; remove it",
                differences.join("; ")
            ));
        }
        note(&format!("resumed {} of {} runs from {file}", results.runs.len(), self.planned_runs()));
        self.results = results;
        Ok(())
    }

    /// Executes the missing runs of `source`. A failed run is recorded, and the others continue.
    fn execute(
        &mut self,
        source: RunSource,
        jobs: usize,
        measure: &(impl Fn(&SweepPoint, u64) -> Result<RunMetrics, String> + Sync),
    ) -> Result<(), String> {
        let known: BTreeSet<_> = self.results.runs.iter().map(SweepRun::id).collect();
        let ids = self.tasks.iter().map(|&(point, seed)| (point, seed, source));
        let (ids, points): (Vec<_>, _) = (ids.filter(|id| !known.contains(id)).collect(), &self.plan.points);
        let keeps_traffic = self.args.output.needs_links();
        let perform = |&(point, seed, _): &(usize, u64, RunSource)| {
            let named = |error: String| format!("{}, seed {seed}: {error}", points[point].name);
            let mut result = measure(&points[point], seed).map_err(named);
            result
                .iter_mut()
                .filter(|_| !keeps_traffic)
                .for_each(|metrics| metrics.traffic = SiteTraffic::default());
            SweepRun::new((point, seed, source), result)
        };
        let bar = runs_bar(ids.len() as u64);
        bar.tick();
        let (mut reported, mut interval, mut saved) = (Instant::now(), INTERVAL_FIRST, Ok(()));
        let done = |run: &SweepRun| {
            if let Some(error) = &run.error {
                // A signal aborts a real run, which must then be repeated.
                if !interrupt::goes_on() {
                    return;
                }
                bar.suspend(|| note(&format!("failed: {error}")));
            }
            self.results.runs.push(run.clone());
            bar.inc(1);
            if reported.elapsed() < interval || saved.is_err() {
                return;
            }
            (reported, interval) = (Instant::now(), INTERVAL_MAX.min(interval * 2));
            if bar.is_hidden() {
                let (count, total) = (bar.position(), ids.len() as u64);
                let left = duration::format(bar.elapsed().as_secs() * (total - count) / count);
                note(&format!("{count} of {total} {} runs, {left} left", source.name()));
            }
            if let Some(provenance) = self.provenance().filter(|_| self.args.batch) {
                saved = self.output.save(&self.results, &provenance).inspect_err(|_| interrupt::stop());
            }
        };
        in_order(&ids, jobs, perform, interrupt::goes_on, |_| false, done);
        bar.finish_and_clear();
        saved
    }

    /// Adds the verdicts, and reports the results.
    fn finish(mut self, jobs: usize) -> Result<u8, String> {
        let (first_seed, seeds) = (self.args.seed.unwrap_or(0), seeds(self.args, self.plan));
        for (section, point) in self.results.sections.iter_mut().zip(&self.plan.deployments) {
            let bar = styled_bar(0, "{spinner} searching for the cheapest design, {elapsed}");
            bar.enable_steady_tick(Duration::from_millis(200));
            section.verdict =
                Some(verdict(point, SearchBudget { first_seed, seeds, jobs, goes_on: interrupt::goes_on }));
            bar.finish_and_clear();
        }
        self.results.runs.sort_by_key(SweepRun::id);
        let (runs, planned) = (self.results.runs.len(), self.planned_runs());
        let early = (runs < planned).then(|| format!("stopped early: these are {runs} of {planned} runs"));
        let status = self.output.report(&self.results, self.provenance().as_ref(), early.as_slice())?;
        Ok(match (early, self.args.batch) {
            (Some(_), _) => INTERRUPTED,
            _ if !self.plan.deployments.is_empty() && !interrupt::goes_on() => INTERRUPTED,
            (None, true) => 0,
            (None, false) => status,
        })
    }

    fn planned_runs(&self) -> usize {
        self.tasks.len() * (1 + usize::from(self.args.on.is_some()))
    }

    fn provenance(&self) -> Option<Provenance> {
        let (index, count) = self.args.shard.unwrap_or((1, 1));
        let interrupted = self.results.runs.len() < self.planned_runs();
        let resume_options = interrupted.then(|| "--batch".to_owned()).into_iter().collect();
        let part = CampaignPart { index, count, interrupted, resume_options };
        Some(Provenance { manifest: self.manifest.clone()?, parts: vec![part] })
    }
}
