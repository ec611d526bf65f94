//! `chaos why`: prints the chance of a failure over time, and the records of the decisive window.

use super::print::print;
use super::{case, jobs};
use broker_core::time::Instant;
use chaos_scenarios::explain::why::{Chance, Why, decisive, why as measure};
use clap::ArgMatches;
use indicatif::ProgressBar;
use sim::RunOptions;
use sim::history::What;
use std::fmt::Write as _;

/// The length of a bar for a probability of one.
const BAR: usize = 40;
/// The number of records of the decisive window that are shown.
const RECORDS_MAX: usize = 20;

pub(crate) fn why(options: &ArgMatches) -> Result<u8, String> {
    let case = case(options)?;
    let number = |name: &str| options.get_one::<u64>(name).copied().unwrap_or(1).max(1);
    let runs = usize::try_from(number("runs")).map_err(|error| error.to_string())?;
    let bar = ProgressBar::new(2 * (number("points") + 1) * runs as u64);
    let found = measure(&case, number("points"), runs, jobs(options)?, &|| bar.inc(1));
    bar.finish_and_clear();
    let Why { because, seen_at, chances } =
        found.ok_or("this run passes, so there is no failure to analyze")?;
    let mut text = format!("the run fails because {because}\n");
    // Writing to a string cannot fail.
    let _ = writeln!(text, "         reseeded at   still fails");
    for Chance { from, failed, runs } in &chances {
        let bar = "█".repeat(failed * BAR / runs);
        let _ = writeln!(text, "{:>20}   {:>3} % {bar}", seconds(*from), failed * 100 / runs);
    }
    let _ = writeln!(text, "{:>20}   the violation becomes visible", seconds(seen_at));
    match decisive(&chances) {
        None => text.push_str("no single moment decides the failure\n"),
        Some((before, after)) => {
            let _ = writeln!(
                text,
                "\nthe failure is decided between {} and {}, during these events:",
                seconds(before.from),
                seconds(after.from)
            );
            let history = case.perform(RunOptions::default()).history;
            let is_decisive = |at: Instant| at > before.from && at <= after.from;
            let records = history.records.iter().filter(|record| is_decisive(record.at));
            let records: Vec<_> =
                records.filter(|record| !matches!(record.what, What::PeerUp { .. })).collect();
            for record in records.iter().take(RECORDS_MAX) {
                let _ = writeln!(text, "  {record}");
            }
            if records.len() > RECORDS_MAX {
                let _ = writeln!(text, "  and {} more", records.len() - RECORDS_MAX);
            }
        }
    }
    print(&text)?;
    Ok(0)
}

fn seconds(at: Instant) -> String {
    format!("{:.4} s", at.as_nanos() as f64 / 1e9)
}
