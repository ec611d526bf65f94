//! Our own broker as one that is not ours: what `chaos torture` finds in it, and what it says of a
//! broker that does not do what it should.

use chaos_scenarios::engines::torture::{Recipe, torture, turn};
use chaos_scenarios::trial::Trial;
use tempfile::tempdir;
use tests::broker::quorate_binary;
use tests::installed::has_loopback_network;

/// Runs a seed, with its faults or without, against a broker that is started like this.
fn run(start: &str, seed: u64, faults: bool) -> Result<Trial, String> {
    let folder = tempdir().expect("there is room for a folder");
    let path = folder.path().join("recipe.toml");
    let start = start.replace("quorate serve", &format!("{} serve", quorate_binary().display()));
    std::fs::write(&path, format!("name = \"ours\"\nstart = \"{start}\"\n")).expect("it can be written");
    let recipe = Recipe::load(&path)?;
    torture(&recipe, turn(&recipe, seed), seed, faults).map(|attempt| attempt.trial)
}

#[test]
fn our_own_broker_breaks_no_promise() {
    if !has_loopback_network() {
        return;
    }
    let runs = (0..7).map(|seed| {
        std::thread::spawn(move || run("quorate serve --listen {host}:1883 --data {dir}/data", seed, true))
    });
    let runs: Vec<_> = runs.collect();
    let mut kills = 0;
    for run in runs {
        let trial = run.join().expect("it does not panic").expect("it can be played");
        assert!(trial.broken.is_empty() && trial.crash.is_none(), "{trial:#?}");
        assert!(trial.messages > 20, "{} {}: {} messages", trial.story, trial.seed, trial.messages);
        kills += trial.faults.get("kill").copied().unwrap_or(0);
    }
    assert!(kills > 3, "only {kills} times was it killed");
}

#[test]
fn a_broker_that_ends_by_itself_is_told_of() {
    if !has_loopback_network() {
        return;
    }
    let start = "timeout --signal=KILL 3 quorate serve --listen {host}:1883 --data {dir}/data";
    // Each run works for longer than that, and without faults nobody else ends it before.
    let crash = run(start, 0, false).expect("it can be played").crash.expect("it ended by itself");
    assert!(crash.starts_with("node 1 ended by itself"), "{crash}");
}

#[test]
fn a_broker_that_does_not_start_is_told_of_in_its_own_words() {
    if !has_loopback_network() {
        return;
    }
    // The configuration is read before any port is bound, so the broker never accepts a connection.
    let start = "quorate serve --listen {host}:1883 --config /dev/null/quorate.toml";
    let words = run(start, 0, true).expect_err("it cannot");
    assert!(words.contains("before it listened") && words.contains("/dev/null/quorate.toml"), "{words}");
}
