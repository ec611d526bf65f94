//! Checks the lines of `chaos` that scripts may use, and that stored runs still replay.

use super::chaos;

#[test]
fn runs_in_files_still_fail_and_hold() {
    let [alone, cluster] =
        ["alone", "cluster"].map(|name| format!("tests/fixtures/9b8caab/files/{name}.json"));
    for (arguments, status, says) in [
        (&["replay", &alone][..], 1, "story qos2-replay, seed 23: 1 NoAcknowledgedLoss is broken"),
        (&["replay", &alone, "--seeded-bug", "none"], 0, "story qos2-replay, seed 23: all promises hold"),
        (&["replay", &cluster], 0, "story qos2-replay, seed 23: all promises hold"),
    ] {
        let (code, text) = chaos(arguments);
        assert_eq!((code, text.lines().next()), (Some(status), Some(says)), "{arguments:?}: {text}");
        assert!(text.lines().last().is_some_and(|line| line.starts_with("trace ")), "{text}");
    }
}

/// Each run was minimized against a seeded bug, so the unmodified broker must pass it.
#[test]
fn gallery_runs_replay_without_violations() {
    let documented = [1, 2].map(|number| format!("docs/gallery/{number}/run.json"));
    let test_data = [2, 4, 5, 6].map(|number| format!("chaos-scenarios/tests/data/gallery/{number}.json"));
    for run in documented.iter().chain(&test_data) {
        let (code, text) = chaos(&["replay", run]);
        assert_eq!(code, Some(0), "{run}: {text}");
    }
}

#[test]
fn a_campaign_ends_with_its_sum_and_wrong_use_has_its_own_status() {
    let (code, text) = chaos(&["run", "--scenario", "qos2-replay", "--seeds", "2", "--jobs", "1"]);
    let last = text.lines().last().expect("chaos prints a summary");
    assert_eq!((code, last), (Some(0), "2 seeds, 0 violations, 0 liveness failures, 0 crashes"));
    assert_eq!(chaos(&["replay", "no-such-scenario", "1"]).0, Some(2));
}
