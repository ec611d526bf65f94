//! Runs `chaos torture` on Quorate as if it were a third-party broker, and checks its reports for brokers
//! that exit or do not start.

mod attach;
mod experiments;

use chaos_scenarios::check::trial::TrialResult;
use chaos_scenarios::generate::families;
use chaos_scenarios::run::engines::torture::{Recipe, torture, turn};
use sim::history::{EventKind, Packet, QoS, Version};
use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;
use tempfile::NamedTempFile;
use tests::installed::{has_loopback_network, runs, skip};
use tests::sources::{files_in, read, root};
use tests::{Workdir, chaos_binary, quorate_binary, succeed};

const SERVE: &str = "quorate serve --listen {host}:1883 --data {dir}/data";

/// Saves a recipe, with the path of this build's `quorate`.
fn save(recipe: &str) -> NamedTempFile {
    let file = NamedTempFile::new().expect("a temporary file can be created");
    let recipe = recipe.replace("quorate serve", &format!("{} serve", quorate_binary().display()));
    std::fs::write(&file, recipe).expect("the recipe can be written");
    file
}

fn load(start: &str, without: &[&str]) -> Result<Recipe, String> {
    Recipe::load(save(&format!("name = \"ours\"\nstart = {start:?}\nwithout = {without:?}\n")).path())
}

/// Runs a seed, with or without its faults, against a broker with this start command.
fn run(start: &str, seed: u64, faults: bool) -> Result<TrialResult, String> {
    let recipe = load(start, &[])?;
    torture(&recipe, turn(&recipe, seed), seed, faults).map(|attempt| attempt.trial)
}

#[test]
fn quorate_violates_no_invariant() {
    if !has_loopback_network() {
        return;
    }
    let runs = (0..7).map(|seed| std::thread::spawn(move || run(SERVE, seed, true)));
    let runs: Vec<_> = runs.collect();
    let mut kills = 0;
    for run in runs {
        let trial = run.join().expect("the run does not panic").expect("the scenario runs");
        assert!(trial.broken.is_empty() && trial.crash.is_none(), "{trial:#?}");
        assert!(
            trial.messages > 20,
            "{} seed {}: only {} messages",
            trial.family,
            trial.seed,
            trial.messages
        );
        kills += trial.faults.get("kill").copied().unwrap_or(0);
    }
    assert!(kills > 3, "the broker was killed only {kills} times");
}

#[test]
fn an_unexpected_exit_is_reported() {
    if !has_loopback_network() {
        return;
    }
    let start = "timeout --signal=KILL 3 quorate serve --listen {host}:1883 --data {dir}/data";
    // Each run lasts longer than this timeout, and without faults nothing else stops the broker.
    let crash = run(start, 0, false).expect("the scenario runs").crash.expect("the exit is reported");
    assert!(crash.starts_with("node 1 exited unexpectedly"), "{crash}");
}

#[test]
fn a_failed_start_is_reported_with_the_brokers_output() {
    if !has_loopback_network() {
        return;
    }
    // The configuration is read before any port is bound, so the broker never accepts a connection.
    let start = "quorate serve --listen {host}:1883 --config /dev/null/quorate.toml";
    let error = run(start, 0, true).expect_err("the broker cannot start");
    assert!(error.contains("before it listened") && error.contains("/dev/null/quorate.toml"), "{error}");
}

#[test]
fn clients_avoid_the_features_that_a_recipe_excludes() {
    if !has_loopback_network() {
        return;
    }
    let recipe = &load(SERVE, &["mqtt-5", "qos-2"]).expect("the recipe is valid");
    let families: BTreeSet<&str> = (0..7).map(|seed| turn(recipe, seed).name).collect();
    assert_eq!(families.len(), 5, "{families:?}");
    let check = |seed| {
        let attempt = torture(recipe, turn(recipe, seed), seed, true).expect("the scenario runs");
        assert!(attempt.trial.broken.is_empty() && attempt.trial.messages > 20, "{:#?}", attempt.trial);
        for record in &attempt.outcome.history.records {
            let EventKind::Sent { packet, .. } = &record.kind else { continue };
            let is_supported = match packet {
                Packet::Connect(connect) => connect.version == Version::V311,
                Packet::Publish(publish) => publish.qos != QoS::ExactlyOnce,
                Packet::Subscribe(request) => request.filters.iter().all(|one| one.qos != QoS::ExactlyOnce),
                _ => true,
            };
            assert!(is_supported, "seed {seed}: {packet:?}");
        }
    };
    std::thread::scope(|scope| {
        for seed in 0..5 {
            scope.spawn(move || check(seed));
        }
    });
}

#[test]
fn unknown_features_and_scenarios_that_need_an_excluded_one_are_refused() {
    let error = load(SERVE, &["qos2"]).expect_err("the name is misspelled");
    assert!(error.ends_with("the features mqtt-5, qos-2, persistence, any-login"), "{error}");
    let recipe = load(SERVE, &["mqtt-5"]).expect("the recipe is valid");
    let family = families::find("cluster/session-expiry-crash").expect("the family exists");
    let error = torture(&recipe, family, 0, true).expect_err("MQTT 3.1.1 has no session expiry");
    assert!(error.contains("needs mqtt-5"), "{error}");
}

#[test]
fn every_recipe_file_is_built_in() {
    let files = files_in(&root().join("chaos-scenarios/recipes"), "toml");
    assert!(!files.is_empty());
    for file in files {
        let built_in = Recipe::load(Path::new(file.file_stem().expect("a file has a name")));
        assert_eq!(
            built_in.expect("the recipe is built in").name,
            Recipe::load(&file).expect("the recipe is valid").name
        );
    }
}

#[test]
fn a_quorate_cluster_passes_the_reproductions() {
    let has_python = runs("python3", &["-c", "import tomllib"]) || skip("Python 3.11 is not installed");
    if !(has_python && has_loopback_network()) {
        return;
    }
    let recipes = root().join("chaos-scenarios/recipes");
    let recipe = save(&read(&recipes.join("quorate-cluster.toml")));
    let check = |script: &str, expected: &str| {
        let script = recipes.join("reproductions").join(script);
        let output = Command::new("python3").arg(script).arg(recipe.path()).output().expect("Python starts");
        let log = String::from_utf8_lossy(&output.stderr);
        assert_eq!(String::from_utf8_lossy(&output.stdout).trim_end(), expected, "{log}");
    };
    std::thread::scope(|scope| {
        scope.spawn(|| check("node_lost.py", "session present: True, received 21 of 21"));
        scope.spawn(|| check("publish_during_reconnect.py", "session present: True, received 200 of 200"));
        scope.spawn(|| check("resend_order.py", "sent [1, 2, 3, 4, 5], resent [1, 2, 3, 4, 5]"));
    });
}

#[test]
fn the_histories_of_a_cluster_are_written() {
    if !has_loopback_network() {
        return;
    }
    let recipe = save(&read(&root().join("chaos-scenarios/recipes/quorate-cluster.toml")));
    let dir = Workdir::with_binary(chaos_binary());
    let mut chaos = dir.command("torture");
    chaos.arg(recipe.path()).args(["--seeds", "1", "--histories"]).arg(dir.root());
    let output = chaos.output().expect("chaos starts");
    assert!(output.status.success(), "{output:?}");
    assert!(dir.read("cluster/queued-at-crash-0.txt").contains("PUBLISH"));
}

#[test]
fn a_scenario_file_runs_on_real_processes() {
    if !has_loopback_network() {
        return;
    }
    let dir = Workdir::with_binary(chaos_binary());
    let scenario = "duration = '2s'\nfault = [{ kind = 'power-loss', for = '100ms' }]\n\
                    client = [{ name = 'a', count = 2, publish = 't/{n}', subscribe = 't/+' }]";
    dir.write("my lab.toml", scenario);
    let mut chaos = dir.command("run --engine process --seeds 1 --json out.json --quorate");
    let finished = succeed(chaos.arg(quorate_binary()).arg("my lab.toml"));
    assert!(
        finished.stdout.contains("1 seeds, 0 violations, 0 liveness failures, 0 crashes"),
        "{finished:?}"
    );
    assert!(dir.read("out.json").contains("\"kill\": 1"));
}
