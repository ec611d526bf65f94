//! `chaos failover`.

use super::print::print;
use crate::check::model::Model;
use crate::check::trial;
use crate::generate::families;
use crate::study::failover::{FailoverDowntime, failovers, percentile};
use broker_core::time::Duration;
use clap::Args;
use sim::history::DownReason;
use std::fmt::Write as _;

#[derive(Args)]
pub(crate) struct FailoverArgs {
    /// The number of seeds, each with one crash
    #[arg(long, value_name = "N", default_value_t = 200)]
    seeds: u64,
    /// The first seed
    #[arg(long, value_name = "SEED", default_value_t = 0)]
    from: u64,
}

pub(crate) fn failover(args: &FailoverArgs) -> Result<u8, String> {
    let family = families::find("leader-killed").expect("the scenario family exists");
    let (mut killed, mut without_power) = (Vec::new(), Vec::new());
    let mut simulated_ms = 0;
    for seed in args.from..args.from.saturating_add(args.seeds) {
        let scenario = family.scenario(seed);
        let outcome = trial::perform(&scenario);
        simulated_ms += outcome.stats.simulated_ms;
        let model = Model::new(&scenario, &outcome.history);
        killed.extend(failovers(&model, |why| matches!(why, DownReason::Killed)));
        without_power.extend(failovers(&model, |why| matches!(why, DownReason::PowerLost)));
    }
    let mut text = String::new();
    // Writing to a string cannot fail.
    let _ = writeln!(
        text,
        "{:<40}{:>8}{:>10}{:>10}{:>10}",
        "time from a leader's crash to", "seen", "p50", "p99", "longest"
    );
    write_times(&mut text, killed.iter().chain(&without_power));
    text += "its process was killed:\n";
    write_times(&mut text, killed.iter());
    text += "its machine lost power:\n";
    write_times(&mut text, without_power.iter());
    let crashes = killed.len() + without_power.len();
    let _ = writeln!(text, "{crashes} crashes, {} s simulated", simulated_ms / 1_000);
    print(&text)?;
    Ok(0)
}

/// Appends the rows with the percentiles of `downtimes`.
fn write_times<'a>(text: &mut String, downtimes: impl Iterator<Item = &'a FailoverDowntime> + Clone) {
    let acknowledged = Vec::from_iter(downtimes.clone().filter_map(|one| one.acknowledged));
    let delivered = Vec::from_iter(downtimes.filter_map(|one| one.delivered));
    for (label, mut times) in [
        ("an acknowledged publish to its shards", acknowledged),
        ("the delivery of such a publish", delivered),
    ] {
        times.sort_unstable();
        let at = |percent| percentile(&times, percent).map_or("-".to_owned(), format_ms);
        let _ = writeln!(text, "{label:<40}{:>8}{:>10}{:>10}{:>10}", times.len(), at(50), at(99), at(100));
    }
}

fn format_ms(time: Duration) -> String {
    format!("{} ms", time.as_millis())
}
