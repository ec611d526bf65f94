//! The trait that bridges the cluster to a second site.

use super::builder::SwarmBuilder;
use broker_core::ids::NodeId;
use sim::history::{ClientIndex, QoS};
use sim::scenario::{AccessAction, AccessRule, BridgeCommand, FaultKind, NodeSpec, PublishSpec};

/// The packet limit of the second site. The random workloads stay below it.
const PACKET_BYTES_MAX: u32 = 1_000;

/// Forwards some of the base topics to a single broker, which rejects large messages and sends commands back.
/// Only one client of the cluster receives the commands, so all checkers can judge the others.
pub(super) fn bridge(builder: &mut SwarmBuilder<'_>) {
    let nodes = &builder.scenario.topology.nodes;
    let node = NodeId(nodes.last().expect("a cluster has nodes").node.0 + 1);
    let mut remote = NodeSpec { node, wall_ms: nodes[0].wall_ms, ..NodeSpec::default() };
    // A message that the retained limits keep out of the dead letters blocks the bridge while it is rejected.
    // With low limits, the rejection must therefore end, like a fault.
    let limits = &nodes[0].limits;
    let has_low_limits =
        limits.retained_messages_max < 1_000 || limits.retained_bytes_max < remote.limits.retained_bytes_max;
    if has_low_limits {
        let kind = FaultKind::AdministerBridges { command: BridgeCommand::LimitPackets };
        builder.fault(0, builder.base.max, kind);
    } else {
        remote.limits.packet_bytes_max = PACKET_BYTES_MAX;
    }
    builder.scenario.topology.nodes.push(remote);

    let (central, link) =
        (add_remote_client(builder, "central", node), add_remote_client(builder, "link", node));
    if has_low_limits && let Some(last) = builder.scenario.acl.last_mut() {
        let (action, filter) = (AccessAction::Publish, "#".to_owned());
        last.rules.insert(0, AccessRule { client: Some(link), allow: true, action, filter });
    }
    let spec = builder.spec(link);
    (spec.connect_at, spec.keep_alive_s) = (None, 4);
    let (actuator, camera) = (builder.add_v5_client("actuator", true), builder.add_v5_client("camera", true));
    builder.subscribe(builder.base.min, central, "#", QoS::ExactlyOnce);
    builder.subscribe(builder.base.min, actuator, "$down/#", QoS::ExactlyOnce);
    for bytes in [0, 0, PACKET_BYTES_MAX + 1] {
        let (at_ms, qos) = (builder.within(builder.busy), builder.reliable_qos());
        builder.publish(at_ms, central, PublishSpec::new("$down/t", qos));
        let spec = PublishSpec { payload_bytes: Some(bytes), ..PublishSpec::new("up/x/t", qos) };
        builder.publish(at_ms, camera, spec);
    }

    builder.fault(0, 0, FaultKind::BridgedSites { remote_nodes: 1, client: link, both_dial: false });
    let (outgoing, incoming) = (vec!["a/#".to_owned(), "up/#".to_owned()], vec!["$down/#".to_owned()]);
    let qos = builder.reliable_qos();
    builder.fault(0, 0, FaultKind::BridgeRules { outgoing, incoming, remote_prefix: String::new(), qos });
    let at_ms = builder.within(builder.base);
    let kind = builder.pick(&[
        FaultKind::Reset { client: link },
        FaultKind::AdministerBridges { command: BridgeCommand::Resend },
        FaultKind::AdministerBridges { command: BridgeCommand::Discard },
    ]);
    builder.fault(at_ms, 0, kind);
}

fn add_remote_client(builder: &mut SwarmBuilder<'_>, role: &str, node: NodeId) -> ClientIndex {
    let client = builder.add_client(role, true);
    builder.spec(client).nodes = vec![node];
    client
}
