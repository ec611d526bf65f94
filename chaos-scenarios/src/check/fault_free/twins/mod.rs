//! Twin runs: one script on a single node, on a cluster, and on a cluster with a change that must not matter.
//!
//! The script has no races, so all three runs must show the clients the same outcome at nearly the same times.
//! The comparison has no model of MQTT, and accepts no reason that the broker gives.

mod outcomes;
mod script;
mod variation;

use super::CheckReport;
use super::differential::on_single_node;
use broker_core::time::Instant;
use outcomes::RunOutcomes;
use script::Script;
use sim::scenario::{Architecture, Scenario};
use sim::{BrokerFactory, CoreFactory, RunOptions, RunOutcome};
use variation::ScenarioVariation;

/// The factor by which a cluster may be slower than a single node. It adds a network round trip and a second
/// sync to each commit.
const CLUSTER_SLOWDOWN_MAX: u32 = 6;
/// The factor by which a variation may slow a cluster down.
const VARIATION_SLOWDOWN_MAX: u32 = 3;

/// Runs the script of `seed` on a single node, and twice on a cluster whose cores `factory` opens.
///
/// # Errors
/// If `architecture` has no replicated shards.
pub fn compare_twins(
    architecture: Architecture,
    seed: u64,
    factory: &dyn BrokerFactory,
) -> Result<CheckReport, String> {
    let Architecture::Ownership { shards, replicas } = architecture else {
        return Err("the twins check needs the architecture ownership or single-log".to_owned());
    };
    let script = Script::new(seed, shards, replicas);
    let variation = ScenarioVariation::new(&script);
    let run = |name: &'static str, scenario: &Scenario, factory: &dyn BrokerFactory| {
        RunOutcomes::new(name, &script, &sim::run(scenario, factory, RunOptions::default()))
    };
    let single = run("a single node", &on_single_node(&script.scenario), &CoreFactory);
    let cluster = run("the cluster", &script.scenario, factory);
    let varied_run = sim::run(&variation.scenario, factory, RunOptions::default());
    let varied = RunOutcomes::new("the varied cluster", &script, &varied_run);
    let mut differences =
        [&single, &cluster, &varied].into_iter().flat_map(RunOutcomes::defects).collect::<Vec<_>>();
    let of_cluster = cluster.differences_from(&single, CLUSTER_SLOWDOWN_MAX, &[]);
    let of_variation = varied.differences_from(&cluster, VARIATION_SLOWDOWN_MAX, &variation.outages);
    let context = of_variation.first().map(|(at, _)| node_records_around(&varied_run, *at));
    differences.extend(of_cluster.into_iter().chain(of_variation).map(|(_, text)| text));
    let violation =
        differences.first().map(|first| format!("{first} ({} differences in all)", differences.len()));
    let mut lines = script.describe();
    lines.extend(variation.changes.iter().map(|change| format!("variation: {change}")));
    lines.extend(context.into_iter().flatten());
    lines.push(format!("{} outcomes compared", cluster.len()));
    lines.extend(differences);
    Ok(CheckReport { lines, violation })
}

/// The nodes' records within half a second of `at`, which show the transitions that were in progress.
fn node_records_around(run: &RunOutcome, at: Instant) -> Vec<String> {
    let records = run.history.records.iter().filter(|record| record.kind.client().is_none());
    let near = records.filter(|record| record.at.as_millis().abs_diff(at.as_millis()) <= 500);
    near.map(|record| format!("varied cluster: {}", record.to_string().trim())).collect()
}
