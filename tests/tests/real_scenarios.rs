//! Runs the simulator's scenarios on real processes, with real sockets, disks, signals and time.

use chaos_scenarios::check::trial;
use chaos_scenarios::generate::families::ScenarioFamily;
use chaos_scenarios::run::engines::Engine;
use chaos_scenarios::run::engines::conformance::{SCRIPTS, promised};
use chaos_scenarios::run::engines::process::{self, AbortConditions, ProcessOptions};
use chaos_scenarios::run::engines::subprocess::first_difference;
use sim::history::{EventKind, History};
use std::thread;
use tests::installed::has_loopback_network;
use tests::quorate_binary;

const SEED: u64 = 1;

/// Real nodes show their clients the same behaviour as simulated ones, and violate no invariant.
#[test]
fn real_nodes_agree_with_the_simulator_on_the_conformance_scripts() {
    if !has_loopback_network() {
        return;
    }
    let options = ProcessOptions::find(Some(quorate_binary()), AbortConditions::Nothing)
        .expect("the executable exists");
    // The runs are mostly idle, so they run concurrently.
    thread::scope(|scope| {
        for script in &SCRIPTS {
            scope.spawn(|| play(script, &options));
        }
    });
}

/// Even a campaign of a few minutes on real processes must inject these faults.
#[test]
fn the_first_seeds_of_a_campaign_have_packet_loss_small_disks_and_restarts_in_a_row() {
    let scenarios = process::tasks(0, 12).into_iter().map(|task| task.family.scenario(task.seed));
    let faults: Vec<Vec<&str>> =
        scenarios.map(|scenario| scenario.faults.iter().map(|fault| fault.kind.name()).collect()).collect();
    for (names, least) in
        [(&["packet loss between nodes"][..], 1), (&["small disk"], 1), (&["kill", "stop"], 10)]
    {
        let is_reached =
            |faults: &Vec<&str>| faults.iter().filter(|name| names.contains(name)).count() >= least;
        assert!(
            faults.iter().any(is_reached),
            "no scenario has at least {least} faults of the kinds {names:?}"
        );
    }
}

fn play(script: &ScenarioFamily, options: &ProcessOptions) {
    let scenario = Engine::Process.adapted(script.scenario(SEED)).expect("every engine supports the scripts");
    let real = process::perform(&scenario, false, options);
    let trial = trial::judge(script, &scenario, &real);
    assert!(trial.crash.is_none() && trial.broken.is_empty(), "{trial:#?}");
    assert!(reports_leaders(&real.history), "{}: the nodes' logs could not be parsed", script.name);
    let simulated = trial::perform(&script.scenario(SEED));
    if let Some(difference) = first_difference(&promised(&real.history), &promised(&simulated.history)) {
        panic!("{} on real nodes and in the simulator: {difference}", script.name);
    }
}

fn reports_leaders(history: &History) -> bool {
    let is_leading = |kind: &EventKind| {
        matches!(kind, EventKind::Broker { event: broker_core::event::Event::Leading { .. }, .. })
    };
    history.records.iter().any(|record| is_leading(&record.kind))
}
