use super::SearchBudget;
use crate::study::experiment::CpuCosts;
use crate::study::sweep::tests::plan;
use sim::measure::PerCpuOperation;

const LAB: &str = "about = ''\nnodes = 3\nseconds = 12\n\
                   [[clients]]\nname = 'sensor'\ncount = 7\npublish = 'lab/{n}'\nevery_s = 1\n\
                   [[clients]]\nname = 'recorder'\ncount = 1\nsubscribe = ['lab/#']\n";

#[track_caller]
fn expect(file: &str, cost_us: f64, parts: &[&str]) -> String {
    let cpu_us = PerCpuOperation::from_array(PerCpuOperation::default().to_array().map(|_| cost_us));
    let mut point =
        plan(&format!("profile = 'generic'\n{file}"), &[]).expect("the file is valid").points.remove(0);
    point.costs = CpuCosts { cpu_us, ..CpuCosts::default() };
    let verdict = super::verdict(&point, SearchBudget { first_seed: 0, seeds: 1, jobs: 1, goes_on: || true });
    let text = verdict.text;
    assert!(parts.iter().all(|part| text.contains(part)), "{parts:?}:\n{text}");
    assert_eq!(verdict.designs.iter().any(|row| row.outcome == "meets all"), text.contains("Choose"));
    text
}

#[test]
fn unaccepted_readings_lead_to_client_settings_that_suffice() {
    let advice = "Set `session = \"durable\"` for `sensor`, and `keep_alive = \"10s\"` for all clients.";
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
fn qos_0_may_be_lost_only_with_a_target() {
    let lab = format!("{LAB}qos = 0").replace("every_s", "qos = 0\nevery_s");
    expect(
        &lab,
        1.0,
        &["Choose `ownership` on 3", "Set `qos = 1` for all clients", "--vary 'clients.*.qos=1'"],
    );
    expect(
        &format!("{lab}\n[targets]\nqos0_loss_percent = 100"),
        1.0,
        &["Choose `routes` on 2", "% of QoS 0 lost"],
    );
}

#[test]
fn sites_are_bridged_only_if_one_cluster_misses_a_target() {
    let lab =
        format!("apart_ms = 20\n{LAB}").replace("count", "session = 'durable'\nkeep_alive_s = 3\ncount");
    expect(&lab, 1.0, &["Choose `ownership` on 3 nodes (`clusters = \"1:3\"`)"]);
    let cut = format!("fault = 'site-cut'\n{lab}");
    expect(&cut, 1.0, &["Choose `bridged` on 9 nodes", "1:3/2:3/3:3"]);
    expect(&format!("{cut}[targets]\nfailures = []"), 1.0, &["Choose `bridged` on 3 nodes", "1/2/3"]);
    // Each site would get its own copy for the shared subscription.
    let shared = cut.replace("count = 1", "count = 3").replace("lab/#", "$share/all/lab/#");
    expect(&shared, 1.0, &["No simulated design"]);
}

#[test]
fn a_campus_cluster_with_one_bridged_node_is_always_tried() {
    let links =
        "links = [{ between = ['a', 'b'], delay = '3ms' }]\ndelay = '60ms'\nsites = ['field', 'a', 'b']";
    let lab =
        LAB.replace("nodes = 3", links).replace("count", "session = 'durable'\nkeep_alive_s = 3\ncount");
    let mixed = "Also tried: `bridged` on 4 nodes (`clusters = \"a:2+b/field\"`) ";
    expect(
        &format!("{lab}site = 'a'"),
        1.0,
        &["Choose `ownership` on 3 nodes (`clusters = \"a:2+b\"`)", mixed],
    );
}

#[test]
fn a_verdict_respects_sites_without_nodes_and_looks_beyond_the_own_clusters() {
    let sites = "sites = [{ name = 'a', nodes = 0 }, 'b', 'c']\ndelay = '60ms'\nclusters = 'c:3'\n\
                 links = [{ between = ['a', 'b'], delay = '3ms' }]\ntargets.failures = []";
    let lab = format!("{}site = 'a'", LAB.replace("nodes = 3", sites));
    expect(
        &lab,
        1.0,
        &["Choose `centralized` on one node (`clusters = \"b\"`)", "(`clusters = \"c:3\"`) meets"],
    );
}

#[test]
fn an_impossible_target_gets_the_closest_design() {
    let parts =
        ["No simulated design", "Closest: `ownership` on 3", "keep_alive = \"3s\"", "Raise `delay_s`"];
    expect(&format!("{LAB}[targets]\ndelay_s = 1"), 1.0, &parts);
}

#[test]
fn nodes_are_added_until_they_keep_up() {
    let pairs = "about = ''\nnodes = 3\nseconds = 10\n[[clients]]\nname = 'device'\ncount = 60\nqos = 0\n\
                 session = 'clean'\npublish = 'a/{n}'\nsubscribe = ['a/{n}']\nevery_s = 0.2\n[targets]\nqos0_loss_percent = 100";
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
