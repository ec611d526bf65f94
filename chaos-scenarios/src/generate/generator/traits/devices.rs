//! Traits that add one kind of device each. Most use `$` topics, which other clients' wildcards do not match,
//! so that many kinds fit into one run.

use super::builder::SwarmBuilder;
use broker_core::ids::NodeId;
use broker_core::time::Instant;
use sim::history::{ClientIndex, Disconnect, QoS, Subscription, Version};
use sim::scenario::{
    Action, Direction, FaultKind, ProtocolViolation, PublishSpec, StepProgress, Trigger, WillSpec,
};

/// Takes down the node of devices that show their presence with retained wills. All but one return at another
/// node under another identifier, before their wills are published.
pub(super) fn presence(builder: &mut SwarmBuilder<'_>) {
    let (lost, loss_ms) = (builder.any_node(), builder.base.min + builder.rng.between(1_500, 6_000));
    let kind = builder.pick(&[FaultKind::Kill { node: lost }, FaultKind::PowerLoss { node: lost }]);
    builder.fault(loss_ms, 4_000, kind);
    let others: Vec<NodeId> = builder.nodes.iter().copied().filter(|node| *node != lost).collect();
    for number in 0..3 {
        let topic = format!("will/state{number}");
        let device = boot(builder, &topic, lost, loss_ms - 1_200);
        builder.at(loss_ms + 1, device, Action::Drop);
        if number > 0 {
            let (node, at_ms) = (builder.pick(&others), loss_ms + builder.rng.between(50, 1_500));
            boot(builder, &topic, node, at_ms);
        }
    }
}

/// Adds a client that connects with a retained will, and retains its state on the same topic.
fn boot(builder: &mut SwarmBuilder<'_>, topic: &str, node: NodeId, at_ms: u64) -> ClientIndex {
    let (client, qos) = (builder.add_any_client("present"), builder.reliable_qos());
    builder.pin(client, node);
    let spec = builder.spec(client);
    spec.will = Some(WillSpec { topic: topic.to_owned(), qos, retain: true, delay_s: 0, expiry_s: None });
    spec.connect_at = Some(Instant::from_millis(at_ms));
    builder.publish(at_ms + 1, client, PublishSpec::new(topic, QoS::AtLeastOnce).retained());
    client
}

/// Adds a device that returns within the delay of its retained will, and later dies. Another client writes the will's
/// topic between the two ends of its connections.
pub(super) fn returning_device(builder: &mut SwarmBuilder<'_>) {
    const TOPIC: &str = "will/returning";
    if builder.is_clean_only {
        return;
    }
    let (device, writer) = (builder.add_v5_client("returning", true), builder.add_any_client("writer"));
    let (qos, delay_s) = (builder.reliable_qos(), builder.pick(&[1, 2]));
    builder.spec(device).will =
        Some(WillSpec { topic: TOPIC.to_owned(), qos, retain: true, delay_s, expiry_s: None });
    let lost_ms = builder.rng.between(builder.base.min + 500, builder.end_ms());
    let written_ms = lost_ms + builder.pick(&[500, 2_500, 2_500]);
    builder.at(lost_ms, device, Action::Drop);
    builder.connect(lost_ms + 200, device);
    builder.publish(written_ms, writer, PublishSpec::new(TOPIC, qos).retained());
    builder.at(written_ms + 1_000, device, Action::Drop);
    builder.extend_to(written_ms + 4_000);
}

/// Adds a device that wakes, publishes, and sleeps once it has the acknowledgement. Its commands are queued.
pub(super) fn sleeping_device(builder: &mut SwarmBuilder<'_>) {
    let (device, sender) = (builder.add_client("sleeper", true), builder.add_any_client("commander"));
    let (start_ms, qos) = (builder.base.min, builder.reliable_qos());
    builder.spec(device).conduct.resubscribes = false;
    builder.subscribe(start_ms, device, "commands/x/+", qos);
    builder.leave(start_ms + 1_000, device);
    for round in 0..3 {
        let at_ms = start_ms + 1_500 + round * 2_500 + builder.rng.below(500);
        for qos in [QoS::AtMostOnce, qos] {
            builder.publish(at_ms, sender, PublishSpec::new("commands/x/a", qos));
        }
        let wake = Action::Connect { clean_start: None, node: Some(builder.any_node()) };
        let mut step = builder.scenario.step(Trigger::At(Instant::from_millis(at_ms + 800)), device, wake);
        let reading = Action::Publish(PublishSpec::new(&builder.any_topic(), qos));
        for (action, delay_ms) in [(reading, 0), (Action::Disconnect(Disconnect::default()), 200)] {
            let when = Trigger::After { step, milestone: StepProgress::Done, delay_ms };
            step = builder.scenario.step(when, device, action);
        }
    }
}

/// Adds a device that falls silent for longer than its keep alive. It has a delayed will.
pub(super) fn silent_device(builder: &mut SwarmBuilder<'_>) {
    let (client, qos) = (builder.add_v5_client("silent", true), builder.reliable_qos());
    let (at_ms, expiry_s) = (builder.base.min + builder.rng.between(500, 4_000), builder.pick(&[1, 2]));
    let spec = builder.spec(client);
    (spec.keep_alive_s, spec.session_expiry_s) = (1, expiry_s);
    let topic = format!("will/{}", spec.client_id);
    spec.will = Some(WillSpec { topic, qos, retain: false, delay_s: 1, expiry_s: None });
    builder.fault(at_ms, 5_000, FaultKind::ClientStall { client });
}

/// Adds a device whose authentication challenge is held back for longer than the nodes wait for the answer.
pub(super) fn late_connect(builder: &mut SwarmBuilder<'_>) {
    builder.set_limits(|limits| limits.connect_timeout_ms = 6_000);
    let (client, at_ms) = (builder.add_v5_client("late", false), builder.base.min - 1_000);
    let spec = builder.spec(client);
    (spec.connect_at, spec.conduct.patience_ms) = (Some(Instant::from_millis(at_ms + 1)), 8_000);
    builder.fault(at_ms, 7_000, FaultKind::Stall { client, direction: Direction::ToClient });
    builder.fault(at_ms, 7_000, FaultKind::EnhancedAuth { client });
}

/// Adds a device that lets the broker assign its identifier.
pub(super) fn unnamed_device(builder: &mut SwarmBuilder<'_>) {
    let (client, at_ms) = (builder.add_v5_client("", false), builder.within(builder.busy));
    builder.spec(client).client_id.clear();
    let spec = PublishSpec::new(&builder.any_topic(), builder.any_qos());
    builder.publish(at_ms, client, spec);
}

/// Adds a device with little memory, which receives its own messages: one at a time, and only small ones.
pub(super) fn constrained_device(builder: &mut SwarmBuilder<'_>) {
    let (client, qos) = (builder.add_v5_client("small", true), builder.reliable_qos());
    let spec = builder.spec(client);
    (spec.receive_max, spec.packet_bytes_max) = (Some(1), Some(400));
    (spec.topic_alias_max, spec.uses_aliases) = (1, true);
    builder.subscribe(builder.base.min, client, "$small/+", qos);
    let at_ms = builder.within(builder.busy);
    for bytes in [0, 600, 0, 0] {
        let spec = PublishSpec { payload_bytes: Some(bytes), ..PublishSpec::new("$small/t", qos) };
        builder.publish(at_ms, client, spec);
    }
}

/// Adds a client that subscribes as a bridge does: without its own messages, and with their RETAIN flags.
pub(super) fn subscription_options(builder: &mut SwarmBuilder<'_>) {
    let (client, writer) = (builder.add_v5_client("mirror", true), builder.add_any_client("writer"));
    let (qos, at_ms) = (builder.reliable_qos(), builder.within(builder.busy));
    let plain = Subscription::plain("$mirror/+", qos);
    let filters =
        vec![Subscription { no_local: true, retain_as_published: true, retain_handling: 2, ..plain }];
    builder.at(builder.base.min, client, Action::Subscribe { filters, subscription_id: Some(9) });
    let spec = PublishSpec::new("$mirror/t", qos).retained();
    builder.publish(at_ms, client, spec.clone());
    builder.publish(at_ms, writer, spec.clone());
    builder.publish(at_ms + 300, writer, PublishSpec { payload_bytes: None, ..spec });
}

/// Adds a device that refuses deliveries and violates the protocol.
pub(super) fn faulty_device(builder: &mut SwarmBuilder<'_>) {
    let (client, topic) = (builder.add_v5_client("faulty", true), builder.any_topic());
    builder.spec(client).conduct.refuse_percent = 50;
    builder.subscribe(builder.base.min, client, &topic, QoS::AtLeastOnce);
    for violation in [ProtocolViolation::SecondConnect, ProtocolViolation::WildcardTopic] {
        let at_ms = builder.within(builder.busy);
        builder.at(at_ms, client, Action::Misdeed(violation));
    }
}

/// Lets about half of the MQTT 3.1.1 clients speak MQTT 3.1, which requires a client identifier.
pub(super) fn mqtt31_devices(builder: &mut SwarmBuilder<'_>) {
    for client in (0..u32::MAX).map(ClientIndex).take(builder.scenario.clients.len()) {
        let spec = builder.spec(client);
        if spec.version == Version::V311 && !spec.client_id.is_empty() && builder.rng.chance(1, 2) {
            builder.fault(0, 0, FaultKind::Mqtt31 { client });
        }
    }
}
