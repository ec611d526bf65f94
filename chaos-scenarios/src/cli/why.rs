//! `chaos why`: prints the chance of a failure over time, and the events of the interval that decides it.

use super::args::{CaseArgs, JobsArg, SeededBugArg, StrictArg};
use super::print::print;
use crate::check::case::SimCase;
use crate::explain::why::{CausalityReport, why as measure};
use broker_core::time::Instant;
use clap::Args;
use indicatif::ProgressBar;
use sans_io_sim::search::{FailureRate, ReseedSamplingPlan};
use sim::RunOptions;
use sim::history::EventKind;
use std::fmt::Write as _;
use std::ops::Range;

/// The width in characters of the chart's bar for a probability of 100 %.
const BAR: usize = 40;
/// The most history records that are printed for the interval in which the failure is decided.
const RECORDS_MAX: usize = 20;

#[derive(Args)]
pub(crate) struct WhyArgs {
    #[command(flatten)]
    case: CaseArgs,
    #[command(flatten)]
    seeded: SeededBugArg,
    #[command(flatten)]
    strict: StrictArg,
    #[command(flatten)]
    jobs: JobsArg,
    /// The number of moments to try, in each of two rounds
    #[arg(long, value_name = "N", default_value_t = 10)]
    points: u64,
    /// The number of runs for each moment
    #[arg(long, value_name = "N", default_value_t = 20)]
    runs: u64,
}

pub(crate) fn why(args: &WhyArgs) -> Result<u8, String> {
    let case = args.strict.apply(args.case.load(args.seeded.bug)?);
    let points = args.points.max(1);
    let runs = usize::try_from(args.runs.max(1)).map_err(|error| error.to_string())?;
    let bar = ProgressBar::new(ReseedSamplingPlan::new(points, runs).expected_runs());
    let found = measure(&case, points, runs, args.jobs.count()?, &|| bar.inc(1));
    bar.finish_and_clear();
    let found = found
        .ok_or("this run passes, so there is no failure to analyze; add --strict for an exempt violation")?;
    let CausalityReport { reason, seen_at, chances } = &found;
    let mut text = format!("the run fails because {reason}\n");
    // Writing to a string cannot fail.
    let _ = writeln!(text, "         reseeded at   fails in the same way");
    for FailureRate { from, failed, runs, .. } in chances {
        let bar = "█".repeat(failed * BAR / runs);
        let _ = writeln!(text, "{:>20}   {:>3} % {bar}", seconds(from.as_nanos()), failed * 100 / runs);
    }
    let _ = writeln!(text, "{:>20}   the failure is established", seconds(seen_at.as_nanos()));
    let conclusion = found.conclusion();
    let _ = writeln!(text, "\n{conclusion}");
    if let Some((before, after)) = conclusion.window() {
        let [from, until] = [before, after].map(|chance| Instant::from_nanos(chance.from.as_nanos()));
        text += "the records of this window follow; they need not be the cause, and a delay that is \
                 drawn in it can end later\n";
        text += &records(&case, from..until);
    }
    print(&text)?;
    Ok(0)
}

/// The history records in `window`, one per line. The start is included, because reseeding the RNG at a time
/// already affects the events of that time.
fn records(case: &SimCase, window: Range<Instant>) -> String {
    let history = case.perform(RunOptions::default()).history;
    let records = history.records.iter().filter(|record| window.contains(&record.at));
    let records = records.filter(|record| !matches!(record.kind, EventKind::PeerUp { .. }));
    let mut lines: Vec<String> = records.map(|record| format!("  {record}\n")).collect();
    if lines.len() > RECORDS_MAX {
        let omitted = RECORDS_MAX / 2..lines.len() - RECORDS_MAX / 2;
        lines.splice(omitted.clone(), [format!("  ({} more)\n", omitted.len())]);
    }
    if lines.is_empty() { "  (none)\n".to_owned() } else { lines.concat() }
}

fn seconds(nanos: u64) -> String {
    format!("{:.4} s", nanos as f64 / 1e9)
}
