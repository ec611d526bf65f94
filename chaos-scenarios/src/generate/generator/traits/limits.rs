//! Traits that lower one limit each, and add a client that exceeds it.

use super::builder::SwarmBuilder;
use broker_core::time::Instant;
use sim::history::{ClientIndex, QoS, Subscription, Version};
use sim::scenario::{
    AccessAction, AccessList, AccessRule, Action, Direction, FaultKind, ProtocolViolation, PublishSpec,
};

pub(super) fn topic_limits(builder: &mut SwarmBuilder<'_>) {
    builder.set_limits(|limits| (limits.topic_levels_max, limits.topic_bytes_max) = (8, 100));
    let (client, at_ms) = (builder.add_any_client("deep"), builder.within(builder.busy));
    let filter = builder.pick(&["t/".repeat(8) + "t", "t".repeat(101)]);
    builder.subscribe(at_ms, client, &filter, QoS::AtLeastOnce);
}

/// Only MQTT 3.1.1 clients can exceed the limit, because the others learn it from their CONNACK.
pub(super) fn packet_limit(builder: &mut SwarmBuilder<'_>) {
    let sizes = builder.scenario.steps.iter().filter_map(|step| match &step.action {
        Action::Publish(spec) => spec.payload_bytes,
        _ => None,
    });
    // The random workloads have payloads of up to 8,000 bytes.
    let bytes = sizes.fold(8_000, u32::max) + 1_000;
    builder.set_limits(|limits| limits.packet_bytes_max = bytes);
    let (client, at_ms) = (builder.add_client("oversized", false), builder.within(builder.busy));
    builder.spec(client).version = Version::V311;
    let spec = PublishSpec { payload_bytes: Some(bytes), ..PublishSpec::new("$oversized", QoS::AtMostOnce) };
    builder.publish(at_ms, client, spec);
}

pub(super) fn client_id_limit(builder: &mut SwarmBuilder<'_>) {
    builder.set_limits(|limits| limits.client_id_bytes_max = 64);
    let at_ms = builder.within(builder.busy);
    add_visitor(builder, "x".repeat(65), at_ms);
}

pub(super) fn subscription_limit(builder: &mut SwarmBuilder<'_>) {
    builder.set_limits(|limits| limits.subscriptions_max = 4);
    let (client, at_ms) = (builder.add_any_client("greedy"), builder.within(builder.busy));
    let filters = (0..5).map(|number| Subscription::plain(format!("$greedy/{number}"), QoS::AtLeastOnce));
    builder.at(at_ms, client, Action::Subscribe { filters: filters.collect(), subscription_id: None });
}

pub(super) fn retained_limit(builder: &mut SwarmBuilder<'_>) {
    builder.set_limits(|limits| limits.retained_bytes_max = 6_000);
    let (client, at_ms) = (builder.add_any_client("hoarder"), builder.within(builder.busy));
    let spec = PublishSpec::new("$hoard/t", builder.any_qos()).retained();
    builder.publish(at_ms, client, PublishSpec { payload_bytes: Some(6_001), ..spec });
}

/// Lowers the number of unacknowledged messages in both directions.
pub(super) fn in_flight_limits(builder: &mut SwarmBuilder<'_>) {
    let windows = (builder.pick(&[3, 6]), builder.pick(&[2, 4]));
    builder.set_limits(|limits| (limits.receive_max, limits.inflight_max) = windows);
    let (client, at_ms) = (builder.add_v5_client("hasty", true), builder.within(builder.busy));
    builder.at(at_ms, client, Action::Misdeed(ProtocolViolation::TooManyInFlight));
}

/// Grants sessions a shorter expiry interval than most clients request. It still outlasts the run.
pub(super) fn session_expiry_limit(builder: &mut SwarmBuilder<'_>) {
    builder.set_limits(|limits| limits.session_expiry_max_s = 3_600);
    let client = builder.add_v5_client("lasting", true);
    builder.spec(client).session_expiry_s = u32::MAX;
}

/// MQTT 3.1.1 cannot override a keep alive, so such clients request a valid one.
pub(super) fn keep_alive_limit(builder: &mut SwarmBuilder<'_>) {
    builder.set_limits(|limits| limits.keep_alive_max_s = 10);
    let old = builder.scenario.clients.iter_mut().filter(|client| client.version == Version::V311);
    old.filter(|client| client.keep_alive_s == 0).for_each(|client| client.keep_alive_s = 10);
}

/// Lets one node accept fewer clients than its share. The others move to the next node.
pub(super) fn connection_limit(builder: &mut SwarmBuilder<'_>) {
    let (node, share) = (builder.any_node(), builder.scenario.clients.len() / builder.nodes.len());
    for spec in builder.scenario.topology.nodes.iter_mut().filter(|spec| spec.node == node) {
        spec.limits.connections_max = u32::try_from(share / 2 + 1).expect("clients are few");
    }
}

/// Lets the fullest shard hold just the sessions of the run. For a moment, more clients than that try it.
pub(super) fn session_limit(builder: &mut SwarmBuilder<'_>) {
    let (placement, clients) = (builder.scenario.placement(), &builder.scenario.clients);
    let at_home = |shard| clients.iter().filter(move |it| placement.session_shard(&it.client_id) == shard);
    let shards = clients.iter().map(|it| placement.session_shard(&it.client_id));
    let shard = shards.max_by_key(|shard| at_home(*shard).count()).expect("a scenario has clients");
    // A bridge and an assigned identifier may need a session in any shard.
    let mut limit = at_home(shard).count() + 2;
    if builder.scenario.has_archive() {
        // So may each holder of the archive.
        limit += builder.scenario.topology.nodes.len();
    }
    let start = Some(Instant::from_millis(builder.base.min));
    let surplus = limit + 1 - at_home(shard).filter(|it| it.connect_at == start).count();
    builder.set_limits(|limits| limits.sessions_max = u32::try_from(limit).expect("clients are few"));
    let at_ms = builder.base.min + builder.rng.between(300, 3_000);
    let names = (0..u32::MAX).map(|number| format!("surplus{number}"));
    for client_id in names.filter(|name| placement.session_shard(name) == shard).take(surplus) {
        add_visitor(builder, client_id, at_ms);
    }
}

/// Sends a stalled subscriber more than its socket, its send buffer and its queue hold.
pub(super) fn buffer_limits(builder: &mut SwarmBuilder<'_>) {
    builder.set_limits(|limits| {
        (limits.outbox_bytes_max, limits.queue_bytes_max) = (4 << 10, limits.queue_bytes_max.min(16 << 10));
    });
    let (publisher, client) = (builder.add_any_client("bulk"), builder.add_any_client("stalled"));
    builder.subscribe(builder.base.min, client, "$stalled/t", QoS::AtLeastOnce);
    let at_ms = builder.rng.between(builder.base.min + 500, builder.base.max - 1_500);
    builder.fault(at_ms, 1_500, FaultKind::Stall { client, direction: Direction::ToClient });
    for qos in [QoS::AtMostOnce; 6].into_iter().chain([QoS::AtLeastOnce]) {
        let spec = PublishSpec { payload_bytes: Some(17_000), ..PublishSpec::new("$stalled/t", qos) };
        builder.publish(at_ms + 1, publisher, spec);
    }
}

/// Denies a client a topic for the whole run, or from some time on.
pub(super) fn access_rules(builder: &mut SwarmBuilder<'_>) {
    let (client, topic) = (builder.add_any_client("restricted"), builder.any_topic());
    let at_ms = builder.within(builder.busy);
    let from = Instant::from_millis(builder.pick(&[0, at_ms - 200]));
    let lists = &mut builder.scenario.acl;
    if lists.is_empty() {
        lists.push(AccessList { from, rules: Vec::new(), otherwise: true });
    }
    for (list, action) in lists.iter_mut().zip([AccessAction::Publish, AccessAction::Subscribe].repeat(2)) {
        list.rules.insert(0, AccessRule::deny(Some(client), action, &topic));
    }
    let qos = builder.any_qos();
    builder.subscribe(builder.base.min, client, &topic, qos);
    builder.publish(at_ms, client, PublishSpec::new(&topic, qos));
}

/// Denies a slow subscriber the topic of its backlog for a moment, which locks and unlocks a part of that backlog.
pub(super) fn mistaken_access_rule(builder: &mut SwarmBuilder<'_>) {
    const TOPICS: [&str; 3] = ["backlog/denied", "backlog/denied", "backlog/allowed"];
    if builder.is_clean_only {
        return;
    }
    let (client, publisher) = (builder.add_v5_client("slow", true), builder.add_client("feeder", true));
    let (qos, from_ms) =
        (builder.reliable_qos(), builder.rng.between(builder.base.min + 500, builder.base.max - 3_000));
    builder.spec(client).receive_max = Some(builder.pick(&[1, 2, 4]));
    builder.subscribe(builder.base.min, client, "backlog/#", qos);
    builder.fault(from_ms, 2_500, FaultKind::LateAck { client, extra_ms: 200 });
    // The longer backlog exceeds the part that a shard pushes to the gateway.
    for number in 0..builder.pick(&[20, 80]) {
        let topic = builder.pick(&TOPICS);
        builder.publish(from_ms + number * 2, publisher, PublishSpec::new(topic, qos));
    }
    let denied_ms = from_ms + builder.rng.between(100, 600);
    let denied = [denied_ms, denied_ms + builder.pick(&[250, 500, 1_000])].map(Instant::from_millis);
    if builder.rng.chance(1, 2) {
        let left_ms = builder.rng.between(from_ms, from_ms + 1_500);
        builder.leave(left_ms, client);
        builder.connect(left_ms + 200, client);
    }
    let lists = &mut builder.scenario.acl;
    for from in denied {
        let later = lists.partition_point(|list| list.from <= from);
        let open = AccessList { from, rules: Vec::new(), otherwise: true };
        lists.insert(later, lists[..later].last().map_or(open, |list| AccessList { from, ..list.clone() }));
    }
    for list in lists.iter_mut().filter(|list| (denied[0]..denied[1]).contains(&list.from)) {
        list.rules.insert(0, AccessRule::deny(Some(client), AccessAction::Subscribe, TOPICS[0]));
    }
}

/// Adds a client that tries to connect for a moment, and then gives up. With MQTT 3.1.1, it would return
/// when the faults end, and be refused forever.
pub(super) fn add_visitor(builder: &mut SwarmBuilder<'_>, client_id: String, at_ms: u64) -> ClientIndex {
    let client = builder.add_v5_client("", false);
    let spec = builder.spec(client);
    (spec.client_id, spec.keep_alive_s, spec.connect_at) = (client_id, 2, Some(Instant::from_millis(at_ms)));
    spec.conduct.backoff.first_ms = 500;
    builder.at(at_ms + 400, client, Action::Drop);
    client
}
