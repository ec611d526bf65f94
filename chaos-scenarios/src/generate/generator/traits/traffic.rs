//! Traits that add publishers and requests.

use super::builder::SwarmBuilder;
use sim::history::{Disconnect, Subscription, Version};
use sim::scenario::{Action, Architecture, OpWeights, PublishSpec, RandomRange, WillSpec};

/// Each of these filters matches every topic under `r/t/`.
const RETAINED_FILTERS: [&str; 12] =
    ["#", "+/#", "r/#", "+/+/#", "+/t/#", "r/+/#", "r/t/#", "+/+/+", "+/t/+", "r/+/+", "r/t/+", "r/t/+/#"];

/// Moves the traffic of later traits to a period after the last fault. The recovered cluster must then
/// deliver even QoS 0.
pub(super) fn fault_free_period(builder: &mut SwarmBuilder<'_>) {
    let from_ms = builder.end_ms() + if builder.is_cluster() { 4_000 } else { 2_500 };
    builder.busy = RandomRange { min: from_ms, max: from_ms + 3_000 };
    builder.extend_to(builder.busy.max);
    if builder.is_cluster() && builder.rng.chance(2, 3) {
        // Use fast links and several shards, so that a link that is slowed later can reorder messages.
        let topology = &mut builder.scenario.topology;
        (topology.latency_us, topology.peers.latency_us) =
            (RandomRange { min: 100, max: 1_000 }, RandomRange { min: 50, max: 500 });
        if let Architecture::Ownership { shards, .. } = &mut builder.scenario.architecture {
            *shards = 4.max(*shards);
        }
        super::faults::unequal_links(builder);
    }
    let choice = builder.rng.below(3);
    if choice > 0 {
        super::subscribers::roaming_subscribers(builder);
    }
    if choice < 2 || builder.is_clean_only {
        super::subscribers::short_lived_subscribers(builder);
    }
}

/// Lets base clients subscribe to and unsubscribe from several filters in one packet, with publishes
/// right before and after.
pub(super) fn batched_requests(builder: &mut SwarmBuilder<'_>) {
    for _ in 0..builder.rng.between(2, 8) {
        let (client, at_ms) = (builder.any_base_client(), builder.within(builder.busy));
        if builder.is_clean_only && builder.spec(client).keeps_session() {
            continue;
        }
        let mut filters: Vec<String> = Vec::new();
        for _ in 0..builder.rng.between(2, 4) {
            let filter =
                if builder.rng.chance(1, 2) { builder.any_topic() } else { builder.any_filter().to_owned() };
            if !filters.contains(&filter) {
                filters.push(filter);
            }
        }
        let request = if builder.rng.chance(2, 3) {
            let subscription = |filter: String| Subscription {
                retain_handling: builder.pick(&[0, 0, 1, 2]),
                ..Subscription::plain(filter, builder.any_qos())
            };
            let filters = filters.into_iter().map(subscription).collect();
            Action::Subscribe { filters, subscription_id: builder.pick(&[None, Some(77), Some(268_435_455)]) }
        } else {
            Action::Unsubscribe { filters }
        };
        let (before, after) = (any_publish(builder), any_publish(builder));
        builder.publish(at_ms, client, before);
        builder.at(at_ms, client, request);
        builder.publish(at_ms, client, after);
    }
}

/// Sends many messages at once, without waiting for acknowledgements.
pub(super) fn bursts(builder: &mut SwarmBuilder<'_>) {
    let publisher = builder.add_any_client("burst");
    let (inflight_max, rising_ids) = (builder.pick(&[20, 500]), builder.rng.chance(1, 2));
    let conduct = &mut builder.spec(publisher).conduct;
    (conduct.inflight_max, conduct.rising_ids) = (inflight_max, rising_ids);
    for _ in 0..builder.rng.between(1, 3) {
        let (at_ms, uniform) = (builder.within(builder.busy), builder.rng.chance(1, 2));
        let first = any_publish(builder);
        for _ in 0..builder.pick(&[10, 30, 70, 280]) {
            let spec = if uniform { first.clone() } else { any_publish(builder) };
            builder.publish(at_ms, publisher, spec);
        }
    }
}

/// Floods one topic with more messages than a queue's send window (span) holds, or than a node reads from a
/// client while it waits for its log.
pub(super) fn flood(builder: &mut SwarmBuilder<'_>) {
    let (publisher, subscriber) = (builder.add_any_client("flood"), builder.add_any_client("sink"));
    builder.spec(publisher).conduct.inflight_max = 300;
    let (topic, qos) = ("$flood/t", builder.reliable_qos());
    builder.subscribe(builder.base.min, subscriber, topic, qos);
    builder.spec(subscriber).conduct.answers_in_order = builder.rng.chance(1, 2);
    builder.spec(subscriber).conduct.ack_ms = RandomRange { min: 0, max: builder.pick(&[0, 5, 40]) };
    let from_ms = builder.rng.between(builder.busy.min, builder.busy.max - 2_000);
    let (weights, length_ms, pause_ms) = builder.pick(&[
        (OpWeights { publish_qos1: 1, publish_qos2: 1, ..OpWeights::default() }, 1_500, 1),
        // QoS 0 publishes that follow a retained publish wait for the log too.
        (OpWeights { publish_qos0: 200, retain: 1, ..OpWeights::default() }, 500, 0),
    ]);
    let period = RandomRange { min: from_ms, max: from_ms + length_ms };
    builder.work(publisher, period, (pause_ms, pause_ms), weights).topics = vec![topic.to_owned()];
}

/// Publishes messages that exceed a frame, a segment or a socket buffer.
pub(super) fn large_payloads(builder: &mut SwarmBuilder<'_>) {
    if builder.has_small_disks() {
        return;
    }
    let (publisher, subscriber) = (builder.add_any_client("large"), builder.add_any_client("sink"));
    let qos = builder.any_qos();
    builder.subscribe(builder.base.min, subscriber, "$large/+", qos);
    for _ in 0..builder.rng.between(3, 10) {
        let bytes = builder.pick(&[0, 20_000, 40_000, 70_000, 70_000, 300_000]);
        let topic = builder.pick(&["$large/a", "$large/b"]).to_owned();
        let spec = PublishSpec { topic, payload_bytes: Some(bytes), ..any_publish(builder) };
        let at_ms = builder.within(builder.busy);
        builder.publish(at_ms, publisher, spec);
    }
}

/// Retains messages on many topics. Each filter of a SUBSCRIBE receives all of them, so a few filters exceed
/// a queue's send window (span).
pub(super) fn many_retained_messages(builder: &mut SwarmBuilder<'_>) {
    let (writer, count) = (builder.add_any_client("writer"), builder.pick(&[20, 20, 100]));
    let written = RandomRange { min: builder.base.min, max: builder.base.min + 1_000 };
    for number in 0..count {
        let (at_ms, qos) = (builder.within(written), builder.any_qos());
        builder.publish(at_ms, writer, PublishSpec::new(&format!("r/t/{number}"), qos).retained());
    }
    let home = builder.any_node();
    let at_ms = builder.within(builder.busy).max(written.max);
    for _ in 0..builder.rng.between(1, 2) {
        let (reader, qos) = (builder.add_any_client("reader"), builder.any_qos());
        builder.pin(reader, home);
        builder.spec(reader).receive_max = builder.pick(&[None, None, Some(20)]);
        let filters = &RETAINED_FILTERS[..builder.pick(&[1, 3, RETAINED_FILTERS.len()])];
        builder.added_messages += count * filters.len() as u64;
        let filters = filters.iter().map(|filter| Subscription::plain(*filter, qos)).collect();
        builder.at(at_ms, reader, Action::Subscribe { filters, subscription_id: None });
    }
}

/// Adds devices that send CONNECT, their messages and DISCONNECT without waiting for any response.
pub(super) fn pipelining_devices(builder: &mut SwarmBuilder<'_>) {
    for _ in 0..builder.rng.between(1, 2) {
        let (device, node) = (builder.add_client("device", false), builder.any_node());
        let mut at_ms = builder.rng.between(builder.busy.min, builder.busy.max - 2_000);
        let spec = builder.spec(device);
        (spec.conduct.patience_ms, spec.connect_at) = (0, None);
        for _ in 0..3 {
            // A device keeps its node, because pipelined connections to different nodes are unordered.
            builder.at(at_ms, device, Action::Connect { clean_start: None, node: Some(node) });
            let pause_ms = builder.pick(&[0, 0, 1, 3]);
            for _ in 0..builder.rng.between(1, 8) {
                let spec = any_publish(builder);
                builder.publish(at_ms, device, spec);
                at_ms += pause_ms;
            }
            builder.at(at_ms, device, Action::Disconnect(Disconnect::default()));
            at_ms += builder.pick(&[1, 10, 600]);
        }
    }
}

/// Adds a client whose messages and wills carry all MQTT 5.0 properties, because their topics end with
/// `/request`. One subscriber receives them live, and another one as retained messages.
pub(super) fn message_properties(builder: &mut SwarmBuilder<'_>) {
    let publisher = builder.add_any_client("requester");
    let (qos, retain) = (builder.any_qos(), builder.rng.chance(1, 3));
    let spec = builder.spec(publisher);
    spec.version = Version::V5;
    spec.will = Some(WillSpec { topic: "will/request".to_owned(), qos, retain, delay_s: 0, expiry_s: None });
    let weights = OpWeights {
        publish_qos0: 2,
        publish_qos1: 2,
        publish_qos2: 2,
        retain: 2,
        drop: 1,
        ..OpWeights::default()
    };
    builder.work(publisher, builder.base, (100, 600), weights).topics = vec!["a/request".to_owned()];
    for at_ms in [builder.base.min, builder.within(builder.base)] {
        let (subscriber, qos) = (builder.add_any_client("responder"), builder.any_qos());
        builder.spec(subscriber).version = Version::V5;
        builder.subscribe(at_ms, subscriber, "+/request", qos);
    }
}

/// Adds topics that only clean sessions subscribe to, so that their publishes bypass the log during the base
/// faults. If all subscribers are at one gateway, it may acknowledge for the leader. A subscriber at a second
/// gateway comes and goes, and retained messages switch the publishers between the logged and unlogged paths.
pub(super) fn unlogged_traffic(builder: &mut SwarmBuilder<'_>) {
    if !builder.is_cluster() || !builder.scenario.has_leaders() {
        return;
    }
    let length_ms = 3_000.min(builder.base.max - builder.base.min - 500);
    let from_ms = builder.rng.between(builder.base.min + 500, builder.base.max - length_ms);
    let period = RandomRange { min: from_ms, max: from_ms + length_ms };
    let (subscriber, home, qos) =
        (builder.add_client("listener", false), builder.any_node(), builder.reliable_qos());
    builder.pin(subscriber, home);
    builder.subscribe(from_ms - 300, subscriber, "$unlogged/+", qos);
    if builder.rng.chance(1, 2) {
        let (late, at_ms) = (builder.add_client("listener", false), builder.within(period));
        builder.subscribe(at_ms, late, "$unlogged/+", qos);
        let leaves_ms = builder.rng.between(at_ms, period.max);
        builder.at(leaves_ms, late, Action::Unsubscribe { filters: vec!["$unlogged/+".to_owned()] });
    }
    let others: Vec<_> = builder.nodes.iter().copied().filter(|node| *node != home).collect();
    let weights = OpWeights {
        publish_qos1: 10,
        publish_qos2: 10,
        retain: builder.pick(&[0, 0, 1]),
        ..OpWeights::default()
    };
    let topics = ["$unlogged/a", "$unlogged/b", "$unlogged/c"].map(str::to_owned);
    for _ in 0..2 {
        let (publisher, node) = (builder.add_client("unlogged", false), builder.pick(&others));
        builder.pin(publisher, node);
        builder.work(publisher, period, (0, 80), weights).topics = topics.to_vec();
    }
}

fn any_publish(builder: &mut SwarmBuilder<'_>) -> PublishSpec {
    let (topic, qos) = (builder.any_topic(), builder.any_qos());
    let mut spec = PublishSpec { retain: builder.rng.chance(1, 6), ..PublishSpec::new(&topic, qos) };
    if builder.rng.chance(1, 6) {
        spec.user_properties.push(("key".to_owned(), "value".to_owned()));
    }
    spec
}
