//! Twin runs: one script on a single node, on a cluster, and on a cluster with a change that must not matter.
//!
//! The script has no races, so all three runs must show the clients the same outcome at nearly the same times.
//! The comparison has no model of MQTT, and accepts no reason that the broker gives.

mod outcomes;
mod script;
mod variation;

use super::CheckReport;
use super::differential::on_single_node;
use outcomes::RunOutcomes;
use script::Script;
use sim::scenario::{Architecture, Scenario};
use sim::{BrokerFactory, CoreFactory, RunOptions};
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
    let varied = run("the varied cluster", &variation.scenario, factory);
    let mut differences =
        [&single, &cluster, &varied].into_iter().flat_map(RunOutcomes::defects).collect::<Vec<_>>();
    differences.extend(cluster.differences_from(&single, CLUSTER_SLOWDOWN_MAX, &[]));
    differences.extend(varied.differences_from(&cluster, VARIATION_SLOWDOWN_MAX, &variation.outages));
    let violation =
        differences.first().map(|first| format!("{first} ({} differences in all)", differences.len()));
    let mut lines = script.describe();
    lines.extend(variation.changes.iter().map(|change| format!("variation: {change}")));
    lines.push(format!("{} outcomes compared", cluster.len()));
    lines.extend(differences);
    Ok(CheckReport { lines, violation })
}
