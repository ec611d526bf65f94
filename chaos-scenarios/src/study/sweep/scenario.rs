//! Turns the scenario of a scenario file into an experiment.

use crate::study::experiment::{Costs, Experiment, READY_MS};
use broker_core::time::{Duration, Instant};
use sim::scenario::{Action, CleanStart, Scenario, When};
use std::collections::BTreeSet;
use toml::{Table, Value};

pub(super) fn build(mut scenario: Scenario, delay_ms: u64, costs: Costs) -> Experiment {
    add_warm_up(&mut scenario);
    costs.configure(&mut scenario.topology);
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

/// `costs` without the disk or the network, if `file` describes its own.
pub(super) fn costs_for(file: &Table, costs: Costs) -> Costs {
    let mut keys = file.get("node").and_then(Value::as_table).into_iter().flatten();
    let has_disk = keys.any(|(key, value)| key == "sync_time" || value.get("sync_time").is_some());
    let network_us = costs.network_us.filter(|_| !file.contains_key("network"));
    Costs { sync_us: costs.sync_us.filter(|_| !has_disk), network_us, ..costs }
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
