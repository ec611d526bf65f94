//! Turns the scenario of a scenario file into an experiment.

use crate::study::experiment::{Costs, Experiment, READY_MS};
use broker_core::time::{Duration, Instant};
use sim::scenario::{Action, CleanStart, Scenario, Topology, When};
use std::collections::BTreeSet;

pub(super) fn build(mut scenario: Scenario, delay_ms: u64, costs: Costs) -> Experiment {
    add_warm_up(&mut scenario);
    apply_costs(&mut scenario.topology, costs);
    let latency_us = &mut scenario.topology.peers.latency_us;
    latency_us.min += delay_ms * 1_000;
    latency_us.max += delay_ms * 1_000;
    let mut experiment = Experiment::of_scenario(scenario, costs);
    experiment.vary_placement();
    experiment
}

/// Postpones all clients and faults until the cluster has elected its leaders.
fn add_warm_up(scenario: &mut Scenario) {
    let postpone = |at: &mut Instant| *at = *at + Duration::from_millis(READY_MS);
    scenario.phases.safety_ms += READY_MS;
    for client in &mut scenario.clients {
        client.connect_at.iter_mut().for_each(postpone);
        if let Some(workload) = &mut client.workload {
            postpone(&mut workload.from);
            postpone(&mut workload.until);
        }
    }
    for step in &mut scenario.steps {
        if let When::At(at) = &mut step.when {
            postpone(at);
        }
    }
    for fault in &mut scenario.faults {
        postpone(&mut fault.from);
        postpone(&mut fault.until);
    }
    scenario.acl.iter_mut().for_each(|list| postpone(&mut list.from));
}

/// Takes the disk and network times from `costs`, except those that the file has changed.
fn apply_costs(topology: &mut Topology, costs: Costs) {
    let default = Scenario::single_node("", 0).topology;
    let mut fitted = default.clone();
    costs.configure(&mut fitted);
    if topology.latency_us == default.latency_us {
        topology.latency_us = fitted.latency_us;
    }
    if topology.peers.latency_us == default.peers.latency_us {
        topology.peers.latency_us = fitted.peers.latency_us;
    }
    for node in topology.nodes.iter_mut().filter(|node| node.sync_us == default.nodes[0].sync_us) {
        node.sync_us = fitted.nodes[0].sync_us;
    }
}

/// Why a missing delivery need not be a loss in `scenario`. The loss metrics assume that a client is owed
/// every message that matches one of its filters, from its first SUBACK on.
pub(super) fn why_loss_is_undefined(scenario: &Scenario) -> Option<&'static str> {
    const CHANGING: &str = "subscriptions change during the run, or have `no_local`";
    const DISCARDING: &str = "a subscriber discards or shares its session";
    if !scenario.acl.is_empty() {
        return Some("an [[acl]] may forbid deliveries");
    }
    let (mut subscribers, mut discarders) = (BTreeSet::new(), BTreeSet::new());
    for (index, client) in scenario.clients.iter().enumerate() {
        let starts_clean = matches!(client.clean_start, CleanStart::Always | CleanStart::Sometimes { .. });
        let namesakes = scenario.clients.iter().filter(|other| other.client_id == client.client_id).count();
        let forgets = client.workload.as_ref().is_some_and(|workload| workload.weights.forget > 0);
        discarders
            .extend((client.keeps_session() && (starts_clean || forgets || namesakes > 1)).then_some(index));
        let Some(workload) = client.workload.as_ref().filter(|it| !it.subscriptions.is_empty()) else {
            continue;
        };
        let has_no_local = workload.subscriptions.iter().any(|it| it.no_local);
        if workload.weights.subscribe > 0 || workload.weights.unsubscribe > 0 || has_no_local {
            return Some(CHANGING);
        }
        subscribers.insert(index);
    }
    for step in &scenario.steps {
        let changes = match &step.action {
            Action::Subscribe { filters, .. } => {
                !subscribers.insert(step.client.index()) || filters.iter().any(|it| it.no_local)
            }
            action => matches!(action, Action::Unsubscribe { .. }),
        };
        if changes {
            return Some(CHANGING);
        }
        let starts_clean = matches!(step.action, Action::Connect { clean_start: Some(true), .. });
        discarders.extend(starts_clean.then_some(step.client.index()));
    }
    (!subscribers.is_disjoint(&discarders)).then_some(DISCARDING)
}
