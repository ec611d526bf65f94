//! `chaos torture` for a running cluster.

use super::{TortureArgs, finish};
use crate::check::trial::TrialOutcome;
use crate::cli::consent;
use crate::cli::interrupt::{self, STOP_REQUESTED};
use crate::cli::print::note;
use crate::generate::families::ScenarioFamily;
use crate::run::engines::torture::JudgedRun;
use crate::run::engines::torture::attach::{Cluster, LiveClusterCampaign};
use crate::run::engines::torture::report::{BrokerUnderTest, ReportedRun};
use std::io::{self, Write as _};
use std::ops::Range;

pub(super) fn torture(
    args: &TortureArgs,
    file: &str,
    cluster: &Cluster,
    family: Option<&'static ScenarioFamily>,
    seeds: Range<u64>,
) -> Result<u8, String> {
    if args.jobs.is_some_and(|jobs| jobs > 1) {
        return Err("a running cluster takes one run at a time; remove --jobs".to_owned());
    }
    let mut campaign = LiveClusterCampaign::new(cluster, family, seeds)?;
    let _lock = consent::reserve(file)?;
    let version =
        campaign.preflight(&STOP_REQUESTED).map_err(|error| format!("{error}\nNo fault was injected."))?;
    consent::ask(&campaign.plan(), args.yes)?;
    let (runs, mut errors) = run_all(&mut campaign);
    if is_stopped() && errors.is_empty() {
        errors.push(
            "interrupted; the cluster is healed, and the test's sessions and messages are removed".into(),
        );
    }
    let (name, about) = cluster.title();
    let subject = BrokerUnderTest { file, name, about, version, has_all_baselines: false };
    // A closed terminal must not hide the errors, which may list commands to run by hand.
    let status = if runs.is_empty() { Ok(0) } else { finish(args, &subject, &runs) };
    errors.extend(status.clone().err());
    if errors.is_empty() { status } else { Err(errors.join("\n")) }
}

/// Runs every seed until the first error or signal. A seed that fails is repeated without its faults.
fn run_all(campaign: &mut LiveClusterCampaign<'_>) -> (Vec<ReportedRun>, Vec<String>) {
    let (mut runs, planned) = (Vec::new(), campaign.runs.clone());
    for (number, (family, seed)) in (1..).zip(&planned) {
        for with_faults in [true, false] {
            if is_stopped() {
                return (runs, Vec::new());
            }
            let how = if with_faults { "" } else { ", without faults" };
            // Progress is optional, so a closed terminal is not an error.
            let _ = write!(io::stderr(), "[{number}/{}] {} seed {seed}{how}: ", planned.len(), family.name);
            let result = campaign.run(family, *seed, with_faults, &STOP_REQUESTED);
            note(&result.attempt.as_ref().map_or("not judged".to_owned(), |it| summary(it, result.skipped)));
            let holds = result.attempt.as_ref().is_some_and(|it| it.trial.ending() == TrialOutcome::Holds);
            runs.extend(result.attempt.map(|attempt| (*seed, with_faults, Ok(attempt))));
            if !result.errors.is_empty() {
                return (runs, result.errors);
            }
            if holds {
                break;
            }
        }
    }
    (runs, Vec::new())
}

fn summary(attempt: &JudgedRun, skipped: usize) -> String {
    let trial = &attempt.trial;
    let mut parts = vec![format!("{} messages", trial.published)];
    parts.extend(trial.faults.iter().map(|(name, times)| format!("{times} {name}")));
    // The name of a scenario may promise a fault for which the recipe has no command.
    if trial.faults.is_empty() {
        parts.push("no faults".to_owned());
    }
    if skipped > 0 {
        parts.push(format!("{skipped} skipped after slow commands"));
    }
    let verdict =
        trial.finding().map_or("passed".to_owned(), |it| format!("VIOLATED {} {}", it.number, it.name));
    format!("{verdict} ({})", parts.join(", "))
}

fn is_stopped() -> bool {
    !interrupt::goes_on()
}
