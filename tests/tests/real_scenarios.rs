//! Scenarios of the simulator, played by real processes on this machine: sockets, disks, signals
//! and time are real.

use chaos_scenarios::check::trial;
use chaos_scenarios::generate::families::ScenarioFamily;
use chaos_scenarios::run::engines::Engine;
use chaos_scenarios::run::engines::conformance::{SCRIPTS, difference, promised};
use chaos_scenarios::run::engines::process::{self, AbortOn, ProcessOptions};
use sim::history::{History, What};
use std::thread;
use tests::broker::quorate_binary;
use tests::installed::has_loopback_network;

const SEED: u64 = 1;

/// What real nodes promise their clients comes to the same as in the simulator, and every checker
/// is content with them.
#[test]
fn real_nodes_play_the_scripts_as_the_simulator_does() {
    if !has_loopback_network() {
        return;
    }
    let means = ProcessOptions::find(Some(quorate_binary()), AbortOn::Nothing).expect("it was just built");
    // They mostly wait, and do so together.
    thread::scope(|scope| {
        for script in &SCRIPTS {
            scope.spawn(|| play(script, &means));
        }
    });
}

/// A campaign of a few minutes must reach these faults.
#[test]
fn the_first_seeds_of_a_campaign_have_packet_loss_small_disks_and_restarts_in_a_row() {
    let scenarios = process::tasks(0, 12).into_iter().map(|task| task.story.scenario(task.seed));
    let faults: Vec<Vec<&str>> =
        scenarios.map(|scenario| scenario.faults.iter().map(|fault| fault.kind.name()).collect()).collect();
    for (names, least) in
        [(&["packet loss between nodes"][..], 1), (&["small disk"], 1), (&["kill", "stop"], 10)]
    {
        let is_reached =
            |faults: &Vec<&str>| faults.iter().filter(|name| names.contains(name)).count() >= least;
        assert!(faults.iter().any(is_reached), "no run has {least} of {names:?}");
    }
}

fn play(script: &ScenarioFamily, means: &ProcessOptions) {
    let scenario = Engine::Process.adapted(script.scenario(SEED)).expect("scripts are for every engine");
    let real = process::perform(&scenario, false, means);
    let trial = trial::judge(script, &scenario, &real);
    assert!(trial.crash.is_none() && trial.broken.is_empty(), "{trial:#?}");
    assert!(tells_who_leads(&real.history), "{}: the logs of the nodes were not understood", script.name);
    let simulated = Engine::Des.perform(&script.scenario(SEED), false);
    if let Some((here, there)) = difference(&promised(&real.history), &promised(&simulated.history)) {
        panic!("{}: real nodes say\n  {here}\nand the simulator\n  {there}", script.name);
    }
}

fn tells_who_leads(history: &History) -> bool {
    let is_leading =
        |what: &What| matches!(what, What::Broker { event: broker_core::event::Event::Leading { .. }, .. });
    history.records.iter().any(|record| is_leading(&record.what))
}
