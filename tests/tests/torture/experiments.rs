//! `chaos compare FILE --on`. A busy host only lengthens times, so the tests assert lower bounds.

use super::{SERVE, save};
use serde_json::Value;
use std::time::Duration;
use tests::installed::has_loopback_network;
use tests::{FinishedProcess, Process, Workdir, chaos_binary, quorate_binary};

/// The logger is at the first site, and the sensors are at the other two. A fault lasts two seconds.
const SITE: &str = "nodes = 3\nseconds = 10\nshards = 2\nclients = [\
                    { name = 'logger', count = 1, subscribe = ['lab/#'] },\
                    { name = 'sensor', count = 2, publish = 'lab/{n}', every_s = 0.2 }]";

fn compare(dir: &Workdir, file: &str, on: &str) -> FinishedProcess {
    dir.write("lab.toml", file);
    let mut command =
        dir.program(chaos_binary(), &format!("compare lab.toml --seeds 1 --json runs.json --on {on}"));
    if on == "process" {
        command.arg("--quorate").arg(quorate_binary());
    }
    Process::start(&mut command).with_timeout(Duration::from_secs(180)).finish()
}

fn real_metrics(keys: &str, on: &str) -> Value {
    metrics_of(&format!("{keys}\n{SITE}"), on)
}

fn metrics_of(file: &str, on: &str) -> Value {
    let dir = Workdir::new();
    compare(&dir, file, on).assert_success();
    let results: Value = serde_json::from_str(&dir.read("runs.json")).expect("the file is JSON");
    assert_eq!(results["runs"][1]["source"], "real");
    results["runs"][1]["metrics"].clone()
}

#[test]
fn every_architecture_runs_with_its_delay_and_its_fault() {
    if !has_loopback_network() {
        return;
    }
    std::thread::scope(|scope| {
        for (architecture, fault) in [
            ("centralized", "site-cut"),
            ("flooding", "partition"),
            ("routes", "crash"),
            ("tree", "partition"),
            ("single-log", "leader-crash"),
            ("ownership", "crash"),
        ] {
            scope.spawn(move || {
                let keys = format!("architecture = '{architecture}'\ntrouble = '{fault}'\ndelay = '40ms'");
                let metrics = real_metrics(&keys, "process");
                let is_plausible = metrics["p50_ms"].as_f64() >= Some(40.0)
                    && metrics["outage_ms"].as_f64() >= Some(1_000.0)
                    && metrics["frames_per_message"].is_null();
                assert!(is_plausible, "{architecture}: {metrics}");
            });
        }
    });
}

#[test]
fn a_narrow_link_limits_real_bridges_and_remote_clients() {
    if !has_loopback_network() {
        return;
    }
    // The sensors at `field` send over 8 kbit/s.
    let site = "duration = '10s'\nlinks = [{ between = ['campus', 'field'], delay = '20ms', kbit_per_s = 8 }]\nclients = [\
                { name = 'logger', site = 'campus', subscribe = 'lab/#' },\
                { name = 'sensor', count = 2, site = 'field', publish = 'lab/{n}', every = '250ms', payload = 120 }]";
    std::thread::scope(|scope| {
        for clusters in ["campus", "campus:2/field"] {
            scope.spawn(move || {
                let metrics = metrics_of(&format!("clusters = '{clusters}'\n{site}"), "process");
                let is_limited =
                    metrics["p99_ms"].as_f64() >= Some(1_000.0) && metrics["undelivered_percent"] == 0.0;
                assert!(is_limited, "{clusters}: {metrics}");
            });
        }
    });
}

#[test]
fn a_lost_node_of_a_recipe_stays_down() {
    if !has_loopback_network() {
        return;
    }
    let recipe = save(&format!("name = 'ours'\nstart = '{SERVE}'"));
    let metrics = real_metrics(
        "architecture = 'centralized'\ntrouble = 'node-lost'",
        &recipe.path().display().to_string(),
    );
    assert!(metrics["undelivered_percent"].as_f64() >= Some(40.0), "{metrics}");
}

#[test]
fn an_experiment_that_real_nodes_would_change_is_refused() {
    for (keys, on, expected) in [
        ("clusters = '1/2/3'", "quorate-cluster", "cannot inject `bridged-sites`"),
        ("election_timeout = '2s'", "process", "`election_timeout` works only in the simulator"),
        ("", "mosquitto", "set `nodes = 1`"),
        ("", "quorate-cluster --capacity", "measure the capacity with --on process"),
        ("delay = '5ms'", "quorate-cluster", "cannot delay, limit or lose the traffic between sites"),
        ("loss = 1", "quorate-cluster", "cannot delay, limit or lose the traffic between sites"),
    ] {
        let finished = compare(&Workdir::new(), &format!("{keys}\n{SITE}"), on);
        finished.assert_failure(2, expected);
    }
}
