//! Client failover: the node that a client connects to when it has several. The nodes here are
//! standalone.

use crate::support::simulation::{at, ends_quiescent, simulate};
use broker_core::ids::NodeId;
use sim::RunOutcome;
use sim::history::{ClientIndex, Disconnect, EventKind, QoS, Version};
use sim::scenario::{Action, ClientSpec, FailoverPolicy, FaultKind, NodeSpec, PublishSpec, Scenario};

/// Three nodes, and a client that knows all of them.
fn scenario(seed: u64, failover: FailoverPolicy) -> (Scenario, ClientIndex) {
    let mut scenario = Scenario::single_node("roaming", seed);
    let nodes: Vec<NodeId> = (1..=3).map(NodeId).collect();
    scenario.topology.nodes =
        nodes.iter().map(|node| NodeSpec { node: *node, ..NodeSpec::default() }).collect();
    let spec = ClientSpec { nodes, failover, ..ClientSpec::durable("roamer", Version::V5) };
    let client = scenario.client(spec);
    (scenario, client)
}

/// The nodes a client connected to, in order.
fn visited(outcome: &RunOutcome, client: ClientIndex) -> Vec<u32> {
    let opened = outcome.history.records.iter().filter_map(|record| match record.kind {
        EventKind::Opened { client: actual, node, .. } if actual == client => Some(node.0),
        _ => None,
    });
    opened.collect()
}

/// The client disconnects and reconnects, three times.
fn reconnect_three_times(scenario: &mut Scenario, client: ClientIndex) {
    for round in 0..3 {
        scenario.step(at(500 + 400 * round), client, Action::Disconnect(Disconnect::default()));
        let back = Action::Connect { clean_start: None, node: None };
        scenario.step(at(700 + 400 * round), client, back);
    }
}

#[test]
fn a_sticky_client_fails_over_only_when_it_is_rejected() {
    let (mut healthy, client) = scenario(1, FailoverPolicy::Stay);
    reconnect_three_times(&mut healthy, client);
    assert_eq!(visited(&simulate(&healthy), client), [1, 1, 1, 1]);
    let (mut refused, client) = scenario(1, FailoverPolicy::Stay);
    refused.fault(1_000, 3_000, FaultKind::Kill { node: NodeId(1) });
    refused.fault(1_000, 3_000, FaultKind::Kill { node: NodeId(2) });
    assert_eq!(visited(&simulate(&refused), client), [1, 1, 2, 3], "two nodes refuse, and the third accepts");
    let (mut stopped, client) = scenario(1, FailoverPolicy::Stay);
    stopped.fault(1_000, 3_000, FaultKind::Stop { node: NodeId(1) });
    assert_eq!(visited(&simulate(&stopped), client), [1, 2], "reason 0x8B causes a failover");
    let (mut powered_off, client) = scenario(1, FailoverPolicy::Stay);
    powered_off.fault(100, 3_000, FaultKind::PowerLoss { node: NodeId(1) });
    powered_off.step(at(500), client, Action::Drop);
    powered_off.step(at(600), client, Action::Connect { clean_start: None, node: None });
    assert_eq!(visited(&simulate(&powered_off), client), [1, 1, 2], "a timeout causes a failover");
}

#[test]
fn a_pipelining_client_leaves_a_failed_node_after_the_heal() {
    let (mut scenario, client) = scenario(1, FailoverPolicy::Stay);
    let spec = &mut scenario.clients[client.index()];
    (spec.conduct.patience_ms, spec.keep_alive_s) = (0, 0);
    scenario.phases.liveness_ms = 60_000;
    scenario.fault(100, 200, FaultKind::PermanentFailure { node: NodeId(1) });
    scenario.step(at(500), client, Action::Drop);
    scenario.step(at(600), client, Action::Publish(PublishSpec::new("t", QoS::AtLeastOnce)));
    let outcome = simulate(&scenario);
    assert_eq!(visited(&outcome, client), [1, 1, 2]);
    assert!(ends_quiescent(&outcome), "{:?}", outcome.history.records.last());
}

#[test]
fn a_roaming_client_takes_the_next_or_a_random_node() {
    let (mut next, client) = scenario(1, FailoverPolicy::Next);
    reconnect_three_times(&mut next, client);
    assert_eq!(visited(&simulate(&next), client), [1, 2, 3, 1]);
    let mut seen = std::collections::BTreeSet::new();
    for seed in 0..20 {
        let (mut random, client) = scenario(seed, FailoverPolicy::Random);
        reconnect_three_times(&mut random, client);
        seen.extend(visited(&simulate(&random), client));
    }
    assert_eq!(seen.into_iter().collect::<Vec<_>>(), [1, 2, 3]);
}

#[test]
fn a_step_may_name_the_node() {
    let (mut named, client) = scenario(1, FailoverPolicy::Stay);
    named.step(at(500), client, Action::Connect { clean_start: None, node: Some(NodeId(3)) });
    reconnect_three_times(&mut named, client);
    assert_eq!(visited(&simulate(&named), client), [1, 3, 3, 3, 3], "the client stays on the named node");
}
