//! Traits that add subscribers.

use super::builder::SwarmBuilder;
use broker_core::time::Instant;
use sim::history::{QoS, Subscription, Version};
use sim::scenario::{Action, CleanStart, FailoverPolicy, FaultKind, OpWeights, PublishSpec, RandomRange};

/// Adds a durable subscriber that is offline for most of the run. Clients cannot notice the loss of a message
/// that was already delivered, so only a long queue shows that a fault has lost data.
pub(super) fn offline_subscriber(builder: &mut SwarmBuilder<'_>) {
    if builder.is_clean_only {
        return;
    }
    let client = builder.add_client("offline", true);
    let (filter, qos) = (builder.any_filter(), builder.reliable_qos());
    builder.subscribe(builder.base.min, client, filter, qos);
    let left_ms = builder.base.min + builder.rng.between(500, 2_000);
    builder.leave(left_ms, client);
    if builder.rng.chance(1, 3) {
        let at_ms = builder.rng.between(left_ms, builder.end_ms());
        builder.connect(at_ms, client);
    }
}

/// Adds durable subscribers that move from node to node during a message stream.
pub(super) fn roaming_subscribers(builder: &mut SwarmBuilder<'_>) {
    if builder.is_clean_only {
        return;
    }
    let (period, publisher) = (builder.stream(), builder.add_client("prompt", false));
    for number in 0..2 {
        let client = builder.add_client("roaming", true);
        let (filter, qos) = (
            builder.any_filter(),
            builder.pick(&[QoS::AtLeastOnce, QoS::AtLeastOnce, QoS::ExactlyOnce, QoS::AtMostOnce]),
        );
        builder.subscribe(builder.base.min, client, filter, qos);
        builder.spec(client).failover = builder.pick(&[FailoverPolicy::Next, FailoverPolicy::Random]);
        if number == 0 || builder.rng.chance(1, 2) {
            for at_ms in (period.min + 200..period.max).step_by(450) {
                // The PINGRESP proves that the broker has read the client's earlier acknowledgements.
                builder.at(at_ms - 40, client, Action::Ping);
                if builder.rng.chance(1, 3) {
                    builder.leave(at_ms - 5, client);
                }
                builder.publish_after(
                    at_ms,
                    client,
                    Action::Connect { clean_start: None, node: None },
                    publisher,
                );
            }
        } else {
            let weights = OpWeights { takeover: 4, drop: 1, disconnect: 1, ping: 6, ..OpWeights::default() };
            builder.work(client, period, (5, 150), weights);
        }
    }
}

/// Adds clients that subscribe in the middle of a message stream, and may leave again. Some share a node
/// with an earlier subscriber, whose messages are already on their way.
pub(super) fn short_lived_subscribers(builder: &mut SwarmBuilder<'_>) {
    let (period, home) = (builder.stream(), builder.any_node());
    let (publisher, is_crowded) = (builder.add_client("prompt", false), builder.rng.chance(1, 2));
    if builder.rng.chance(2, 3) {
        for topic in builder.topics.clone().iter().take(5) {
            builder.publish(
                period.min - 400,
                publisher,
                PublishSpec::new(topic, QoS::AtLeastOnce).retained(),
            );
        }
    }
    for number in 0..builder.rng.between(3, 7) {
        let is_durable = builder.rng.chance(1, 5) && !builder.is_clean_only;
        let client = builder.add_client("visitor", is_durable);
        if number == 0 || is_crowded {
            builder.pin(client, home);
        }
        let at_ms = if number == 0 { period.min - 400 } else { builder.within(period) };
        let lead_ms = builder.pick(&[0, 400, 3_000]);
        builder.spec(client).connect_at = Some(Instant::from_millis(at_ms.saturating_sub(lead_ms)));
        let (filter, qos) = (builder.any_filter(), builder.any_qos());
        let request =
            Action::Subscribe { filters: vec![Subscription::plain(filter, qos)], subscription_id: None };
        builder.publish_after(at_ms, client, request, publisher);
        let until_ms = at_ms + builder.rng.between(1, 2_000);
        match builder.rng.below(5) {
            0 => builder.leave(until_ms, client),
            1 => builder.at(until_ms, client, Action::Unsubscribe { filters: vec![filter.to_owned()] }),
            _ => {}
        }
    }
}

/// Adds a shared group whose members have no other subscription, so that each delivery belongs to the group.
/// In half of the seeds, no other client subscribes to the group's topics by name.
pub(super) fn shared_group(builder: &mut SwarmBuilder<'_>) {
    if builder.is_clean_only {
        return;
    }
    let period = builder.busy;
    let mut filter = builder.any_filter();
    if builder.rng.chance(1, 2) {
        filter = "jobs/+";
        let publisher = builder.add_any_client("producer");
        let weights = OpWeights { publish_qos1: 2, publish_qos2: 1, ..OpWeights::default() };
        let workload = builder.work(publisher, period, (10, 150), weights);
        workload.topics = vec!["jobs/a".to_owned(), "jobs/b".to_owned()];
    }
    let qos = builder.reliable_qos();
    for number in 0..builder.rng.between(2, 4) {
        let client =
            if number == 0 { builder.add_client("member", true) } else { builder.add_any_client("member") };
        builder.subscribe(builder.base.min, client, &format!("$share/workers/{filter}"), qos);
        builder.spec(client).conduct.ack_ms = RandomRange { min: 0, max: builder.pick(&[0, 0, 30, 300]) };
        if number > 0 {
            let weights =
                OpWeights { takeover: 2, drop: 1, disconnect: 1, forget: 1, ping: 5, ..OpWeights::default() };
            builder.work(client, period, (50, 800), weights);
        }
    }
}

/// Connects more clients to one node than that node disconnects in one tick, and then takes the node out.
pub(super) fn crowd(builder: &mut SwarmBuilder<'_>) {
    let (node, topic) = (builder.any_node(), builder.any_topic());
    for number in 0..builder.rng.between(66, 80) {
        let client = builder.add_any_client("crowd");
        builder.pin(client, node);
        if number % 8 == 0 {
            let qos = builder.any_qos();
            builder.subscribe(builder.base.min, client, &topic, qos);
        }
    }
    let (at_ms, crash) = (builder.within(builder.base), builder.crash_of(node));
    let is_drained = builder.is_cluster() && builder.rng.chance(1, 2);
    builder.fault(at_ms, 2_000, if is_drained { FaultKind::Drain { node } } else { crash });
}

/// Lets another user ask for the session of a durable subscriber.
pub(super) fn other_user(builder: &mut SwarmBuilder<'_>) {
    if builder.is_clean_only {
        return;
    }
    let (owner, other) = (builder.add_client("owner", true), builder.add_client("other", true));
    let (topic, qos) = (builder.any_topic(), builder.reliable_qos());
    builder.subscribe(builder.base.min, owner, &topic, qos);
    let period = RandomRange { min: builder.base.min + 2_200, max: builder.base.max };
    let left_ms = builder.within(period);
    builder.leave(left_ms, owner);
    let client_id = builder.spec(owner).client_id.clone();
    let clean_start = builder.pick(&[CleanStart::Always, CleanStart::Never]);
    let spec = builder.spec(other);
    (spec.client_id, spec.clean_start, spec.connect_at) = (client_id, clean_start, None);
    // With a session expiry of 0, the refused client does not reconnect after all faults have ended.
    (spec.version, spec.session_expiry_s) = (Version::V5, 0);
    if builder.is_dense {
        // If faults let the other user come first, a connection that it abandons would lock the owner out.
        builder.spec(other).keep_alive_s = 2;
    }
    builder.at(period.max + 1, other, Action::Drop);
    builder.extend_to(period.max + 2);
    builder.fault(0, 0, FaultKind::Stranger { client: other });
    for _ in 0..3 {
        let at_ms = builder.within(period);
        builder.connect(at_ms, other);
    }
}

/// Lets the nodes publish their statistics, and adds a subscriber to them.
pub(super) fn node_statistics(builder: &mut SwarmBuilder<'_>) {
    let period_ms = builder.pick(&[1_000, 3_000]);
    builder.scenario.topology.nodes.iter_mut().for_each(|node| node.report_every_ms = Some(period_ms));
    let (client, qos) = (builder.add_any_client("monitor"), builder.any_qos());
    builder.subscribe(builder.base.min, client, "$SYS/brokers/+/uptime", qos);
}

/// Ends the run with a new subscriber at each node, which reads all retained messages. When the faults end,
/// every durable session is resumed too.
pub(super) fn probes(builder: &mut SwarmBuilder<'_>) {
    let at_ms = builder.end_ms() + if builder.is_cluster() { 1_500 } else { 300 };
    for node in builder.nodes.clone() {
        let is_durable = builder.rng.chance(1, 4);
        let probe = builder.add_client("probe", is_durable);
        builder.pin(probe, node);
        let spec = builder.spec(probe);
        (spec.version, spec.connect_at) = (Version::V5, Some(Instant::from_millis(at_ms)));
        builder.subscribe(at_ms, probe, "#", QoS::AtLeastOnce);
    }
    builder.extend_to(at_ms + 1);
}
