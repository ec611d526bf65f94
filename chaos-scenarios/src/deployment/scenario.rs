//! Builds the scenario of a deployment. Each node has its own site, and the clients are spread over the
//! sites.

use super::file::{Clients, Deployment};
use super::topics::Topic;
use crate::compare::add_faults;
use broker_core::ids::NodeId;
use broker_core::time::Instant;
use sim::history::{ClientNo, Disconnect, Qos, Subscription, Version};
use sim::scenario::{
    Action, Architecture, Backoff, ClientSpec, Conduct, FaultKind, PeerRoads, Phases, PublishSpec, Scenario,
    Span, Step, StepId, Weights, When, Workload,
};

/// When the cluster has formed, in milliseconds. A deployment's times count from here.
pub(super) const READY_MS: u64 = 3_000;
/// The period over which the initial clients connect, in milliseconds.
const ARRIVAL_MS: f64 = 2_000.0;
/// The length of the liveness phase, in milliseconds.
const LIVENESS_MS: u64 = 300_000;
/// The pause of a client that publishes nothing, in milliseconds.
const IDLE_MS: u64 = 3_600_000;
/// Multiples of the golden ratio modulo 1 are a low-discrepancy sequence, which spreads any range of clients
/// evenly over 0 to 1.
const GOLDEN: f64 = 0.618_033_988_749_895;

/// The time at which the clients' workloads end.
pub(super) fn end_ms(deployment: &Deployment) -> u64 {
    READY_MS + deployment.seconds * 1_000
}

/// Builds the scenario.
pub(super) fn build(deployment: &Deployment, architecture: Architecture, seed: u64) -> Scenario {
    let mut scenario = Scenario::cluster("deployment", seed, deployment.nodes, 1, 3);
    scenario.architecture = architecture;
    let is_central = architecture == Architecture::Centralized;
    if is_central {
        scenario.topology.nodes.truncate(1);
    }
    let apart_us = deployment.apart_ms * 1_000;
    scenario.topology.peers =
        PeerRoads { latency_us: Span { min: 50 + apart_us, max: 500 + apart_us }, ..PeerRoads::default() };
    let size = u32::try_from(deployment.size()).expect("the file was checked");
    for node in &mut scenario.topology.nodes {
        node.limits.connections_max = node.limits.connections_max.max(size);
        node.limits.sessions_max = node.limits.sessions_max.max(2 * size);
        node.limits.subscriptions_max = u32::MAX;
        // Use production sizes: the scenario defaults are tiny, to force frequent snapshots.
        (node.segment_bytes, node.snapshot_log_bytes) = (16 << 20, 64 << 20);
    }
    let end_ms = end_ms(deployment);
    scenario.phases = Phases { safety_ms: end_ms + 1_000, liveness_ms: LIVENESS_MS, until_led: false };
    for kind in &deployment.clients {
        for number in 0..kind.count {
            let site = u32::try_from(scenario.clients.len()).expect("few clients") % deployment.nodes;
            let nodes = if is_central { vec![NodeId(1)] } else { from_site(deployment.nodes, site) };
            let client = add(&mut scenario, kind, (number, site), nodes, end_ms);
            if is_central && site > 0 && deployment.apart_ms > 0 {
                let kind = FaultKind::Latency { client, extra_ms: deployment.apart_ms };
                scenario.fault(0, end_ms + 1_000, kind);
            }
        }
    }
    if let Some(trouble) = deployment.trouble {
        let at = |percent: u64| READY_MS + deployment.seconds * percent * 10;
        add_faults(&mut scenario, trouble, (at(40), at(60), end_ms));
    }
    scenario
}

/// The nodes in the order in which a client of `site` tries them.
fn from_site(nodes: u32, site: u32) -> Vec<NodeId> {
    (0..nodes).map(|step| NodeId((site + step) % nodes + 1)).collect()
}

fn add(
    scenario: &mut Scenario,
    kind: &Clients,
    (number, site): (u64, u32),
    nodes: Vec<NodeId>,
    end_ms: u64,
) -> ClientNo {
    let share = ((number as f64 + 0.5) * GOLDEN).fract();
    let topic = |text: &str| Topic::parse(text).expect("the file was checked").of(number, site + 1);
    let changes = changes(&kind.connected, share * 100.0);
    let arrival_ms = (share * ARRIVAL_MS) as u64;
    let at_ms = |second: f64| READY_MS + arrival_ms.max((second * 1_000.0) as u64);
    let first = changes.first().map(|second| Instant::from_millis(at_ms(*second)));
    let client_id = format!("{}-{number}", kind.name);
    let spec = match kind.keeps_session() {
        true => ClientSpec::durable(&client_id, Version::V5),
        false => ClientSpec::clean(&client_id, Version::V5),
    };
    // Devices reconnect with backoff.
    let conduct = Conduct {
        backoff: Backoff { first_ms: 500, max_ms: 10_000 },
        patience_ms: 5_000,
        ..Conduct::default()
    };
    let spec = ClientSpec { nodes, connect_at: first, keep_alive_s: kind.keep_alive_s, conduct, ..spec };
    let client = scenario.client(spec);
    for (index, second) in changes.iter().enumerate().skip(1) {
        let leave = Action::Disconnect(Disconnect { reason: 0, session_expiry_s: None });
        let come = Action::Connect { clean_start: None, node: None };
        step(scenario, at_ms(*second), client, if index % 2 == 1 { leave } else { come });
    }
    let Some(from) = first else { return client };
    let qos = [Qos::AtMostOnce, Qos::AtLeastOnce, Qos::ExactlyOnce][usize::from(kind.qos)];
    let mut weights = Weights::default();
    let topics: Vec<String> = kind.publish.iter().map(|text| topic(text)).collect();
    if kind.retain {
        // A workload draws the quality of service of retained messages.
        let pause_ms = kind.every_s * 1_000.0;
        let mut due_ms = READY_MS as f64 + ARRIVAL_MS + share * pause_ms;
        while due_ms < end_ms as f64 {
            let publish =
                PublishSpec { payload_bytes: Some(kind.bytes), ..PublishSpec::new(&topics[0], qos) };
            step(scenario, due_ms as u64, client, Action::Publish(publish.retained()));
            due_ms += pause_ms;
        }
    } else if !topics.is_empty() {
        match kind.qos {
            0 => weights.publish_qos0 = 1,
            1 => weights.publish_qos1 = 1,
            _ => weights.publish_qos2 = 1,
        }
    }
    let pause = |times: f64| ((kind.every_s * 1_000.0 * times) as u64).max(1);
    let is_idle = kind.retain || topics.is_empty();
    let subscriptions: Vec<Subscription> =
        kind.subscribe.iter().map(|filter| Subscription::plain(topic(filter), qos)).collect();
    scenario.clients[client.index()].workload = Some(Workload {
        from,
        until: Instant::from_millis(end_ms),
        pause_ms: if is_idle { Span::exactly(IDLE_MS) } else { Span { min: pause(0.5), max: pause(1.5) } },
        weights,
        topics,
        initial: u16::try_from(subscriptions.len()).unwrap_or(u16::MAX),
        subscriptions,
        subscription_ids: false,
        payload_bytes: Span::exactly(kind.bytes.into()),
        expiry_percent: 0,
        expiry_s: Span::default(),
    });
    client
}

/// As [`Scenario::step`], for scenarios with very many steps.
fn step(scenario: &mut Scenario, at_ms: u64, client: ClientNo, action: Action) {
    let id = StepId(u32::try_from(scenario.steps.len()).expect("few steps"));
    scenario.steps.push(Step { id, when: When::At(Instant::from_millis(at_ms)), client, action });
}

/// The seconds at which a client connects, leaves, connects again, and so on. It is connected while
/// more than `rank` percent are.
fn changes(curve: &[(f64, f64)], rank: f64) -> Vec<f64> {
    let mut is_on = curve.first().is_none_or(|(_, percent)| *percent > rank);
    let mut changes: Vec<f64> = is_on.then_some(0.0).into_iter().collect();
    for pair in curve.windows(2) {
        let ((from, before), (until, after)) = (pair[0], pair[1]);
        if (after > rank) != is_on {
            is_on = !is_on;
            changes.push(from + (until - from) * (rank - before) / (after - before));
        }
    }
    changes
}

#[cfg(test)]
mod tests {
    use super::changes;

    #[test]
    fn clients_come_and_go_with_the_curve() {
        assert_eq!(changes(&[], 99.0), [0.0], "all are there without a curve");
        let day = [(0.0, 20.0), (10.0, 100.0), (20.0, 100.0), (30.0, 0.0)];
        assert_eq!(changes(&day, 10.0), [0.0, 29.0]);
        assert_eq!(changes(&day, 60.0), [5.0, 24.0]);
        assert_eq!(changes(&[(0.0, 50.0), (10.0, 0.0), (20.0, 100.0)], 25.0), [0.0, 5.0, 12.5]);
        assert_eq!(changes(&[(0.0, 50.0)], 75.0), [0.0; 0], "it is never there");
    }
}
