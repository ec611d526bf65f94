//! Checks fault-free runs: every architecture against a reference model of MQTT and for superlinear cost, and
//! a cluster against a single node.

use broker_core::Setup;
use broker_core::limits::Limits;
use chaos_scenarios::check::architectures;
use chaos_scenarios::check::fault_free::{
    CheckReport, FaultFreeCheck, compare_twins, compare_with_single_node,
};
use quorate_testbed::length::short_or_full;
use sim::{BrokerFactory, CoreFactory};
use std::ops::Range;

fn run(name: &str, seed: u64, verbose: bool) -> CheckReport {
    let check = FaultFreeCheck::find(name).expect("the check exists");
    check.run(seed, verbose, |_| unreachable!("no process is profiled")).expect("the check applies")
}

fn assert_check_holds(name: &str, seeds: Range<u64>) {
    for seed in seeds {
        let CheckReport { lines, violation } = run(name, seed, false);
        assert_eq!(violation, None, "cargo run --bin chaos -- replay {name} {seed}\n{}", lines.join("\n"));
    }
}

/// Asserts that the check of this kind holds on every architecture.
fn assert_holds(kind: &str, seeds: Range<u64>) {
    for architecture in architectures::ALL {
        assert_check_holds(&format!("{kind}/{}", architecture.name), seeds.clone());
    }
}

#[test]
fn every_architecture_matches_the_reference_model() {
    assert_holds("reference", 0..short_or_full(15, 60));
    // A member of a group changes its QoS, and is then taken over with an unsent message.
    assert_holds("reference", 796..797);
    // A member returns to the backlogs of two groups with a smaller window.
    assert_holds("reference", 1764..1765);
    // A group's backlog is full in one shard, while the other shards deliver later messages.
    assert_holds("reference", 300_089..300_090);
    // A member returns to one message in the backlogs of two groups, and has room for only one copy.
    assert_holds("reference", 403_654..403_655);
}

#[test]
fn io_and_turns_grow_linearly_in_every_architecture() {
    assert_holds("cost", 0..short_or_full(1, 3));
}

#[test]
fn a_seed_selects_the_same_script_every_time() {
    let lines = |seed| run("reference/ownership", seed, true).lines;
    assert_eq!(lines(7), lines(7));
    assert_ne!(lines(7), lines(8));
}

#[test]
fn cluster_delivers_whatever_a_single_node_delivers() {
    assert_check_holds("differential/ownership", 0..short_or_full(2, 24));
}

#[test]
fn comparison_finds_messages_that_only_the_cluster_drops() {
    let short_queues = |options, setup: Setup, recovered, now| {
        let limits = Limits { queue_messages_max: 1, inflight_max: 1, ..setup.limits };
        CoreFactory.open(options, Setup { limits, ..setup }, recovered, now)
    };
    let architecture = architectures::find("single-log").expect("the check exists").kind;
    let lines =
        compare_with_single_node(architecture, 0, &short_queues).expect("the process is running").lines;
    assert!(lines.iter().any(|line| line.contains("lacks")), "{lines:#?}");
}

#[test]
fn twin_runs_have_the_same_outcomes() {
    for name in ["twins/ownership", "twins/single-log"] {
        assert_check_holds(name, 0..short_or_full(4, 100));
    }
    // A session reconnects while a leader that no longer accepts its `Bind` drains its QoS 0 messages.
    assert_check_holds("twins/ownership", 3_600_078..3_600_079);
    // A node stops while it takes over a shard.
    assert_check_holds("twins/ownership", 3_800_596..3_800_597);
    // A departing leader chooses its successor just after a voter has stopped.
    assert_check_holds("twins/ownership", 3_800_696..3_800_697);
}

#[test]
fn twins_find_a_limit_that_only_the_cluster_has() {
    let one_subscription = |options, setup: Setup, recovered, now| {
        let limits = Limits { subscriptions_max: 1, ..setup.limits };
        CoreFactory.open(options, Setup { limits, ..setup }, recovered, now)
    };
    let architecture = architectures::find("ownership").expect("the check exists").kind;
    let mut reports = (0..20)
        .map(|seed| compare_twins(architecture, seed, &one_subscription).expect("shards are replicated"));
    assert!(reports.any(|report| report.violation.is_some_and(|text| text.contains("with a single node"))));
}

#[test]
fn a_node_that_becomes_a_leader_while_it_stops_loses_no_qos0() {
    assert_eq!(run("reference/ownership", 26_502_714, false).violation, None);
}
