//! Devices with a retained will message lose their node. Some return under another client identifier, and
//! some stay away.

use crate::generate::families::ScenarioFamily;
use crate::generate::families::builder::ScenarioBuilder;
use crate::generate::generator::cluster;
use broker_core::ids::NodeId;
use broker_core::time::Instant;
use sim::history::{ClientIndex, QoS, Version};
use sim::scenario::{FaultKind, PublishSpec, Scenario};

pub(in crate::generate::families::cluster) const FAMILY: ScenarioFamily = ScenarioFamily::new(
    "changing-identifier",
    "a late will shows a device as offline that has returned under another client identifier",
    make,
);

const CONNECT_MS: u64 = 2_500;
const LOSS_MS: u64 = 11_000;
const END_MS: u64 = LOSS_MS + 20_000;

fn make(seed: u64) -> Scenario {
    let mut builder = ScenarioBuilder::in_cluster(FAMILY.name, seed);
    builder.durable_subscriber("listener", 20, "state/+", QoS::ExactlyOnce);
    let (nodes, lost) = (builder.nodes.clone(), builder.any_node());
    let others: Vec<NodeId> = nodes.iter().copied().filter(|node| *node != lost).collect();
    let loss_ms = LOSS_MS + builder.ms(0, 1_000);
    for device in ["a", "b", "c", "d"] {
        let topic = format!("state/{device}");
        boot(&mut builder, &format!("{device}-1"), &topic, lost, CONNECT_MS);
        if device == "a" || builder.rng.chance(1, 2) {
            let (node, return_ms) = (*builder.rng.pick(&others), loss_ms + builder.ms(50, 7_000));
            // The broker draws the identifier of a client that sends none.
            let client_id = if device == "b" { String::new() } else { format!("{device}-2") };
            boot(&mut builder, &client_id, &topic, node, return_ms);
        } else {
            // A message that was retained before the node failed must not suppress the will message.
            let operator = builder.clean(&format!("operator-{device}"));
            retain(&mut builder, operator, &topic, CONNECT_MS + 1_000);
        }
    }
    let (short_ms, long_ms) = (loss_ms + builder.ms(100, 5_000), loss_ms + builder.ms(13_000, 15_000));
    match builder.rng.below(6) {
        0 => builder.fault(loss_ms, long_ms, FaultKind::Kill { node: lost }),
        1 => builder.fault(loss_ms, short_ms, FaultKind::Kill { node: lost }),
        2 => builder.fault(loss_ms, long_ms, FaultKind::PowerLoss { node: lost }),
        3 => builder.fault(loss_ms, long_ms, FaultKind::Isolate { node: lost }),
        4 => builder.fault(loss_ms, short_ms, FaultKind::Stop { node: lost }),
        _ => {
            for (from_ms, until_ms, kind) in cluster::blackout(&mut builder.rng, &nodes, loss_ms) {
                let stays_off = kind == FaultKind::PowerLoss { node: lost };
                builder.fault(from_ms, if stays_off { long_ms } else { until_ms }, kind);
            }
        }
    }
    builder.durable_subscriber("reader", END_MS - 1_000, "state/+", QoS::AtLeastOnce);
    builder.ends(END_MS)
}

/// Adds one boot of a device: it connects with a retained will message, and publishes its state as a retained
/// message. It does not reconnect under this identifier during the workload.
fn boot(builder: &mut ScenarioBuilder, client_id: &str, topic: &str, node: NodeId, at_ms: u64) {
    let is_clean = client_id.is_empty() || builder.rng.chance(1, 2);
    let client = if is_clean { builder.clean(client_id) } else { builder.durable(client_id) };
    let (qos, delay_s) = (builder.reliable(), u32::from(builder.rng.chance(1, 4)));
    builder.will(client, topic, qos, delay_s);
    builder.prefer_node(client, node);
    let spec = builder.spec(client);
    if client_id.is_empty() {
        // Only MQTT 5 tells the client, and with it the checkers, the assigned identifier.
        spec.version = Version::V5;
    }
    spec.will.as_mut().expect("set above").retain = true;
    spec.connect_at = Some(Instant::from_millis(at_ms));
    if at_ms < LOSS_MS {
        (spec.conduct.backoff.first_ms, spec.conduct.backoff.max_ms) = (END_MS, END_MS);
    }
    retain(builder, client, topic, at_ms + 1);
}

fn retain(builder: &mut ScenarioBuilder, client: ClientIndex, topic: &str, at_ms: u64) {
    let spec = PublishSpec { retain: true, ..PublishSpec::new(topic, QoS::AtLeastOnce) };
    builder.publish_spec(at_ms, client, spec);
}
