//! Turns the scenario of a scenario file into an experiment.

use crate::study::deployment::geography::SeededSampler;
use crate::study::experiment::{CpuCosts, Experiment, READY_MS};
use broker_core::ids::NodeId;
use broker_core::time::{Duration, Instant};
use sim::scenario::{Action, CleanStart, Scenario, Trigger};
use std::collections::BTreeSet;
use std::ops::Range;
use toml::{Table, Value};

/// A `[[client]]` table.
#[derive(Clone)]
pub(super) struct ClientTable {
    name: String,
    indices: Range<usize>,
    has_nodes: bool,
}

pub(super) fn build(
    mut scenario: Scenario,
    tables: &[ClientTable],
    (delay_ms, loss_percent): (u64, f64),
    costs: CpuCosts,
) -> Experiment {
    tables.iter().filter(|it| !it.has_nodes).for_each(|it| spread_clients(&mut scenario, it.indices.clone()));
    add_warm_up(&mut scenario);
    costs.configure(&mut scenario.topology);
    let latency_us = &mut scenario.topology.peers.latency_us;
    latency_us.min += delay_ms * 1_000;
    latency_us.max += delay_ms * 1_000;
    let mut experiment = Experiment::of_scenario(scenario, delay_ms, costs);
    for sites in experiment.map.links.keys().filter(|_| loss_percent > 0.0) {
        experiment.environment.wan.links.entry(*sites).or_default().loss_percent = loss_percent;
    }
    experiment.groups = tables.iter().map(|table| (table.name.clone(), table.indices.clone())).collect();
    experiment.vary_placement();
    experiment
}

/// The `[[client]]` tables of a valid `file`.
pub(super) fn client_tables(file: &Table) -> Vec<ClientTable> {
    let (mut tables, mut first) = (Vec::new(), 0);
    for table in file.get("client").and_then(Value::as_array).into_iter().flatten() {
        let count = table.get("count").and_then(Value::as_integer).map_or(1, |count| count as usize);
        let name = table.get("name").and_then(Value::as_str).unwrap_or_default().to_owned();
        tables.push(ClientTable {
            name,
            indices: first..first + count,
            has_nodes: table.get("nodes").is_some(),
        });
        first += count;
    }
    tables
}

/// Draws the node at which each of `clients` starts. Clients that share a session stay together.
fn spread_clients(scenario: &mut Scenario, clients: Range<usize>) {
    if !scenario.nodes_have_links() || scenario.bridge_count() > 0 {
        return;
    }
    let nodes: Vec<NodeId> = scenario.topology.nodes.iter().map(|spec| spec.node).collect();
    let founders: Vec<usize> =
        (0..nodes.len()).filter(|index| !scenario.topology.nodes[*index].joins).collect();
    let spread = SeededSampler { seed: scenario.seed, purpose: &scenario.clients[clients.start].client_id };
    for (index, first) in clients.clone().zip(spread.evenly(clients.len(), &founders, None)) {
        let id = &scenario.clients[index].client_id;
        if id.is_empty() || scenario.clients.iter().filter(|other| other.client_id == *id).count() == 1 {
            let own = &mut scenario.clients[index].nodes;
            *own = nodes.iter().copied().cycle().skip(first).take(own.len()).collect();
        }
    }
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
        if let Trigger::At(at) = &mut step.when {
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
pub(super) fn costs_for(file: &Table, costs: CpuCosts) -> CpuCosts {
    let mut keys = file.get("node").and_then(Value::as_table).into_iter().flatten();
    let has_disk = keys.any(|(key, value)| key == "sync_time" || value.get("sync_time").is_some());
    let network_us = costs.network_us.filter(|_| !file.contains_key("network"));
    CpuCosts { sync_us: costs.sync_us.filter(|_| !has_disk), network_us, ..costs }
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
