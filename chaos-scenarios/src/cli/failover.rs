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

/// The measured failover times.
#[derive(Default)]
struct FailoverTimes {
    acknowledged: Vec<Duration>,
    delivered: Vec<Duration>,
}

impl FailoverTimes {
    /// Adds the failovers and returns their number.
    fn add(&mut self, found: &[FailoverDowntime]) -> usize {
        self.acknowledged.extend(found.iter().filter_map(|one| one.acknowledged));
        self.delivered.extend(found.iter().filter_map(|one| one.delivered));
        found.len()
    }

    fn write(self, after: &str, text: &mut String) {
        if !after.is_empty() {
            let _ = writeln!(text, "{after}:");
        }
        for (label, mut times) in [
            ("an acknowledged publish to its shards", self.acknowledged),
            ("the delivery of such a publish", self.delivered),
        ] {
            times.sort_unstable();
            let at = |percent| percentile(&times, percent).map_or("-".to_owned(), format_ms);
            let _ =
                writeln!(text, "{label:<40}{:>8}{:>10}{:>10}{:>10}", times.len(), at(50), at(99), at(100));
        }
    }
}

pub(crate) fn failover(args: &FailoverArgs) -> Result<u8, String> {
    let family = families::find("leader-killed").expect("the scenario family exists");
    let (mut killed, mut without_power) = (FailoverTimes::default(), FailoverTimes::default());
    let (mut crashes, mut simulated_ms) = (0, 0);
    for seed in args.from..args.from.saturating_add(args.seeds) {
        let scenario = family.scenario(seed);
        let outcome = trial::perform(&scenario);
        simulated_ms += outcome.stats.simulated_ms;
        let model = Model::new(&scenario, &outcome.history);
        crashes += killed.add(&failovers(&model, |why| matches!(why, DownReason::Killed)));
        crashes += without_power.add(&failovers(&model, |why| matches!(why, DownReason::PowerLost)));
    }
    let mut text = String::new();
    // Writing to a string cannot fail.
    let _ = writeln!(
        text,
        "{:<40}{:>8}{:>10}{:>10}{:>10}",
        "time from a leader's crash to", "seen", "p50", "p99", "longest"
    );
    let all = FailoverTimes {
        acknowledged: [&killed.acknowledged[..], &without_power.acknowledged].concat(),
        delivered: [&killed.delivered[..], &without_power.delivered].concat(),
    };
    all.write("", &mut text);
    killed.write("its process was killed", &mut text);
    without_power.write("its machine lost power", &mut text);
    let _ = writeln!(text, "{crashes} crashes, {} s simulated", simulated_ms / 1_000);
    print(&text)?;
    Ok(0)
}

fn format_ms(time: Duration) -> String {
    format!("{} ms", time.as_millis())
}
