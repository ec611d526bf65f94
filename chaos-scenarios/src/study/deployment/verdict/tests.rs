use super::SearchBudget;
use crate::study::deployment::Deployment;
use crate::study::experiment::CpuCosts;
use sim::measure::PerCpuOperation;

/// The recorder's index is odd and no multiple of three, so the file does not place it at the faulty node.
const LAB: &str = "about = ''\nnodes = 3\nseconds = 12\n\
                   [[clients]]\nname = 'sensor'\ncount = 7\npublish = 'lab/{n}'\nevery_s = 1\n\
                   [[clients]]\nname = 'recorder'\ncount = 1\nsubscribe = ['lab/#']\n";

#[track_caller]
fn expect(file: &str, cost_us: f64, parts: &[&str]) -> String {
    let cpu_us = PerCpuOperation::from_array(PerCpuOperation::default().to_array().map(|_| cost_us));
    let costs_us = CpuCosts { cpu_us, ..CpuCosts::default() };
    let model = Deployment::parse(&format!("profile = 'generic'\n{file}")).expect("the file is valid");
    let (text, candidates) =
        super::verdict(&model, costs_us, SearchBudget { first_seed: 0, seeds: 1, jobs: 1 });
    assert!(parts.iter().all(|part| text.contains(part)), "{parts:?}:\n{text}");
    let passed = candidates.iter().position(|candidate| candidate.meets_targets);
    assert_eq!(passed, text.contains("Choose").then(|| candidates.len() - 1), "{candidates:?}");
    text
}

#[test]
fn unaccepted_readings_lead_to_client_settings_that_suffice() {
    let advice = "Set `session = \"durable\"` for `sensor`, and `keep_alive_s = 10` for all clients.";
    let choice = "Choose `ownership` on 3 nodes.";
    expect(LAB, 1.0, &[choice, advice, "it never accepts", "Cheaper: `routes` on 2 nodes loses"]);
    let followed = LAB.replace("count", "session = 'durable'\nkeep_alive_s = 10\ncount");
    assert!(!expect(&followed, 1.0, &[choice]).contains("Set "));
}

#[test]
fn the_failures_decide_the_size() {
    expect(
        &format!("fault = 'two-nodes-lost'\n{LAB}"),
        1.0,
        &["Choose `ownership` on 5 nodes with `--replicas 5`"],
    );
    expect(&format!("{LAB}[targets]\nfailures = []"), 1.0, &["Choose `centralized`", "not replicated"]);
}

#[test]
fn qos_0_needs_no_replication_but_its_loss_is_stated() {
    expect(
        &format!("{LAB}qos = 0").replace("every_s", "qos = 0\nevery_s"),
        1.0,
        &["Choose `routes` on 2", "% of QoS 0 lost"],
    );
}

#[test]
fn sites_are_bridged_only_if_a_stretched_cluster_misses_a_target() {
    let lab =
        format!("apart_ms = 20\n{LAB}").replace("count", "session = 'durable'\nkeep_alive_s = 3\ncount");
    expect(&lab, 1.0, &["Choose `ownership` on 3 nodes across 3 sites"]);
    let strict = format!("{lab}[targets]\nlatency_ms = 70");
    expect(&strict, 1.0, &["Choose a bridged", "9 machines", "Cheaper: `ownership` on 3 nodes"]);
    expect(&format!("fault = 'site-cut'\n{lab}"), 1.0, &["Choose a bridged", "within a site"]);
    // Each site would get its own copy for the shared subscription.
    let shared = strict.replace("count = 1", "count = 3").replace("lab/#", "$share/all/lab/#");
    expect(&shared, 1.0, &["No simulated design"]);
}

#[test]
fn an_impossible_target_gets_the_closest_design() {
    let parts = ["No simulated design", "Closest: `ownership` on 3", "keep_alive_s = 3", "Raise `delay_s`"];
    expect(&format!("{LAB}[targets]\ndelay_s = 1"), 1.0, &parts);
}

#[test]
fn nodes_are_added_until_they_keep_up() {
    let pairs = "about = ''\nnodes = 3\nseconds = 10\n[[clients]]\nname = 'device'\ncount = 60\nqos = 0\n\
                 session = 'clean'\npublish = 'a/{n}'\nsubscribe = ['a/{n}']\nevery_s = 0.2";
    expect(pairs, 1.0, &["Choose `routes` on 2"]);
    assert!(!expect(pairs, 1_300.0, &["Choose", "Cheaper"]).contains("Choose `routes` on 2"));
}

#[test]
fn a_scheduled_absence_is_no_delay() {
    let absence = "connected = [[6, 100], [7, 0], [9, 0], [10, 100]]";
    expect(&format!("{LAB}{absence}\n[targets]\nfailures = []\ndelay_s = 1"), 1.0, &["Choose `centralized`"]);
}

#[test]
fn a_run_without_deliveries_proves_nothing() {
    expect(&LAB.replace("lab/#", "other"), 1.0, &["No verdict", "add a subscriber"]);
}
