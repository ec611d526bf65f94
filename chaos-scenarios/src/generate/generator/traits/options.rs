//! Traits that set one option of the broker each, and add the clients that notice it.

use super::builder::SwarmBuilder;
use super::limits::add_visitor;
use broker_core::time::Instant;
use sim::history::{ClientIndex, QoS, Version};
use sim::scenario::{
    AccessAction, AccessRule, Action, BrokerOption, BuggifyPoint, FaultKind, PublishSpec, WillSpec,
};

/// Gives a shard key to a cluster that starts with older versions. It would otherwise use whole topics.
pub(super) fn shard_key(builder: &mut SwarmBuilder<'_>) {
    if builder.has_upgrade() {
        set(builder, BrokerOption::ShardKey);
    }
}

/// Paces the event loops of the nodes.
pub(super) fn latency_budget(builder: &mut SwarmBuilder<'_>) {
    set(builder, BrokerOption::LatencyBudget);
}

/// Lets the members of a cluster gather the writes that nobody waits for, as on an SD card.
pub(super) fn long_sync_delay(builder: &mut SwarmBuilder<'_>) {
    // That fault delays the awaited syncs for as long too.
    let defers_awaited_syncs = builder
        .has_fault(|kind| matches!(kind, FaultKind::Buggify { point: BuggifyPoint::DeferredSync, .. }));
    if builder.scenario.has_leaders() && builder.scenario.bridge_count() == 0 && !defers_awaited_syncs {
        builder.scenario.topology.nodes.iter_mut().for_each(|node| node.lazy_sync_ms = 2_000);
    }
}

/// Sends QoS 0 to a subscriber that stays, and to one that is away for a while.
pub(super) fn upgraded_qos0(builder: &mut SwarmBuilder<'_>) {
    set(builder, BrokerOption::UpgradeQos0);
    let (sensor, away) = (builder.add_any_client("gauge"), builder.add_client("recorder", true));
    for client in [sensor, away] {
        let qos = builder.reliable_qos();
        builder.subscribe(builder.base.min, client, "$upgraded/+", qos);
    }
    let left_ms = builder.within(builder.busy);
    builder.leave(left_ms, away);
    for at_ms in [left_ms - 1, builder.within(builder.busy), builder.busy.max, builder.end_ms() - 1] {
        builder.publish(at_ms, sensor, PublishSpec::new("$upgraded/t", QoS::AtMostOnce));
    }
}

/// Adds a publisher and a will with a forbidden character. Some runs lack the option, and must accept them.
pub(super) fn control_characters(builder: &mut SwarmBuilder<'_>) {
    if builder.rng.chance(7, 8) {
        set(builder, BrokerOption::RefuseControlCharacters);
    }
    let topic = builder.pick(&["$text/\u{1}", "$text/\u{7f}", "$text/\u{fdd0}"]);
    // A durable MQTT 3.1.1 client would resend its message, and be disconnected, forever.
    let client = match builder.rng.chance(1, 2) {
        true => builder.add_v5_client("garbled", true),
        false => builder.add_client("garbled", false),
    };
    builder.subscribe(builder.base.min, client, "$text/+", QoS::AtLeastOnce);
    for topic in [topic, "$text/\u{a1}", topic] {
        let (at_ms, qos) = (builder.within(builder.busy), builder.any_qos());
        builder.publish(at_ms, client, PublishSpec::new(topic, qos));
    }
    let (at_ms, qos) = (builder.within(builder.busy), builder.any_qos());
    let visitor = add_visitor(builder, "garbled-will".to_owned(), at_ms);
    builder.spec(visitor).will =
        Some(WillSpec { topic: topic.to_owned(), qos, retain: false, delay_s: 0, expiry_s: None });
}

/// In a run with access rules, adds a client that subscribes to more than it may read. Some runs lack the
/// option, and must refuse that.
pub(super) fn wide_subscriptions(builder: &mut SwarmBuilder<'_>) {
    let Some(first) = builder.scenario.acl.first() else { return };
    let at_ms = builder.base.min.max(first.from.as_millis() + 1);
    if builder.rng.chance(7, 8) {
        set(builder, BrokerOption::WideSubscriptions);
    }
    let (client, qos) = (builder.add_any_client("curious"), builder.any_qos());
    builder.spec(client).connect_at = Some(Instant::from_millis(at_ms));
    for list in &mut builder.scenario.acl {
        for (allow, filter) in [(false, "$wide/#"), (true, "$wide/public")] {
            list.rules.insert(
                0,
                AccessRule {
                    client: Some(client),
                    allow,
                    action: AccessAction::Subscribe,
                    filter: filter.to_owned(),
                },
            );
        }
    }
    for filter in ["$wide/#", "$share/wide/$wide/other"] {
        builder.subscribe(at_ms, client, filter, qos);
    }
    for topic in ["$wide/secret", "$wide/public"] {
        builder.publish(at_ms + 400, client, PublishSpec::new(topic, qos));
    }
}

/// Names each session after its user, unless a client has no user name or that of another session.
pub(super) fn user_names_as_ids(builder: &mut SwarmBuilder<'_>) {
    if !builder.has_fault(|kind| matches!(kind, FaultKind::Stranger { .. }))
        && builder.scenario.clients.iter().all(|client| !client.client_id.is_empty())
    {
        set(builder, BrokerOption::UserNameAsClientId);
    }
}

/// Adds two clients whose identifiers only `%u` can allow. One of them has another user name.
pub(super) fn client_id_prefixes(builder: &mut SwarmBuilder<'_>) {
    if builder.scenario.has_option(BrokerOption::UserNameAsClientId) {
        return;
    }
    set(builder, BrokerOption::ClientIdPrefixes);
    let at_ms = builder.within(builder.busy);
    add_visitor(builder, "Own".to_owned(), at_ms);
    let client = add_visitor(builder, "Foreign".to_owned(), at_ms);
    builder.fault(0, 0, FaultKind::Stranger { client });
}

/// Chooses the handling of full queues, and sends a slow or absent subscriber more than its queue holds. Another
/// subscriber may take the messages of an absent one.
pub(super) fn full_queue(builder: &mut SwarmBuilder<'_>) {
    use BrokerOption::{DropNewest, DropOldest, RefuseWhenFull};
    let option = builder.pick(&[None, None, Some(DropNewest), Some(DropOldest), Some(RefuseWhenFull)]);
    option.into_iter().for_each(|option| set(builder, option));
    let bytes_max = builder.scenario.topology.nodes[0].limits.queue_bytes_max.min(16 << 10);
    builder.set_limits(|limits| limits.queue_bytes_max = bytes_max);
    if option == Some(RefuseWhenFull) {
        use_v5_above(builder, bytes_max / 2);
    }
    let (publisher, client) = (builder.add_any_client("filler"), builder.add_client("overfull", true));
    builder.subscribe(builder.base.min, client, "$full/t", QoS::AtLeastOnce);
    if builder.rng.chance(1, 3) {
        return outpace(builder, publisher, client, bytes_max);
    }
    builder.leave(builder.base.min + 1_000, client);
    if builder.rng.chance(1, 2) {
        let taker = builder.add_any_client("taker");
        builder.subscribe(builder.base.min, taker, "$full/t", QoS::AtLeastOnce);
    }
    let payload_bytes = Some(u32::try_from(bytes_max / 3).expect("the limit is low"));
    for _ in 0..6 {
        let (at_ms, qos) =
            (builder.rng.between(builder.base.min + 1_000, builder.end_ms() - 1), builder.reliable_qos());
        builder.publish(at_ms, publisher, PublishSpec { payload_bytes, ..PublishSpec::new("$full/t", qos) });
    }
}

/// Publishes faster than `client` acknowledges, so that its queue is alternately full and has room for one message.
fn outpace(builder: &mut SwarmBuilder<'_>, publisher: ClientIndex, client: ClientIndex, bytes_max: u64) {
    let (qos, from_ms) =
        (builder.reliable_qos(), builder.rng.between(builder.base.min + 500, builder.base.max - 3_000));
    builder.spec(client).receive_max = Some(1);
    builder.spec(publisher).conduct.backoff.first_ms = 20;
    builder.fault(from_ms, 2_500, FaultKind::LateAck { client, extra_ms: 60 });
    let payload_bytes = Some(u32::try_from(bytes_max / 5).expect("the limit is low"));
    for at_ms in (from_ms..).step_by(5).take(24) {
        builder.publish(at_ms, publisher, PublishSpec { payload_bytes, ..PublishSpec::new("$full/t", qos) });
    }
}

/// Gives MQTT 5.0 to the publishers of larger payloads than `bytes`. With MQTT 3.1.1, they would
/// forever resend a message that fits no queue. A real node refuses a queue limit below the packet limit.
fn use_v5_above(builder: &mut SwarmBuilder<'_>, bytes: u64) {
    let scenario = &mut *builder.scenario;
    for step in &scenario.steps {
        if matches!(&step.action, Action::Publish(spec) if spec.payload_bytes.map(u64::from) > Some(bytes)) {
            scenario.clients[step.client.index()].version = Version::V5;
        }
    }
    for client in &mut scenario.clients {
        if client.workload.as_ref().is_some_and(|load| load.payload_bytes.max > bytes) {
            client.version = Version::V5;
        }
    }
}

fn set(builder: &mut SwarmBuilder<'_>, option: BrokerOption) {
    builder.fault(0, 0, FaultKind::Configure { option });
}
