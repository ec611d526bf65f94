//! Traits that let sessions, wills, messages and leases reach their deadlines.

use super::builder::SwarmBuilder;
use crate::generate::generator::cluster;
use broker_core::time::Instant;
use sim::history::{ClientIndex, Disconnect, QoS, Version};
use sim::scenario::{Action, Backoff, ClientSpec, FaultKind, PublishSpec, RandomRange, WillSpec};

/// The time from the start of a node's outage until the shards have expired its gateway lease and elected new
/// leaders, in milliseconds.
const GATEWAY_LOST_MS: u64 = 13_000;

/// The time left between an expiry deadline and the end of all faults, in milliseconds. All clients reconnect
/// at that end, and their session takeovers would hide a missed deadline.
const OBSERVATION_MS: u64 = 4_000;

/// The time within which a running node has recorded a jump of its wall clock, in milliseconds.
const STEP_RECORDED_MS: u64 = 6_500;

/// Session expiry intervals, in seconds. Most of them end within a run.
const EXPIRIES_S: &[u32] = &[0, 1, 3, 3, 6, 6, 12, 3_600];

/// The outage of a node, some of whose clients do not reconnect on their own.
#[derive(Clone, Copy)]
struct NodeOutage {
    /// When these clients connect, in milliseconds.
    connect_ms: u64,
    from_ms: u64,
    /// The number of these clients.
    clients: RandomRange,
    /// The choices for the length of the outage.
    lengths_ms: &'static [u64],
    /// The choices for the session expiry intervals of these clients.
    expiries_s: &'static [u32],
}

impl NodeOutage {
    /// An outage of any length. The clients connect early in the run.
    fn starting_at(builder: &SwarmBuilder<'_>, from_ms: u64) -> Self {
        NodeOutage {
            connect_ms: (from_ms - 1_000).min(builder.base.min + 3_000),
            from_ms,
            clients: RandomRange { min: 1, max: 3 },
            lengths_ms: &[300, 300, 2_000, 6_000, 11_000, 15_000, 19_000],
            expiries_s: EXPIRIES_S,
        }
    }
}

/// Gives the base clients short session expiry intervals, and expiring messages and wills.
pub(super) fn short_expiry(builder: &mut SwarmBuilder<'_>) {
    for index in 0..builder.base_clients {
        let (expiry_s, message_s) = (builder.pick(&[1, 2, 3, 5, 8]), builder.pick(&[2, 5, 20]));
        let (is_short, will_s) = (builder.rng.chance(2, 3), builder.pick(&[None, Some(1), Some(10)]));
        let clients = &mut builder.scenario.clients;
        let has_twin = clients.iter().filter(|other| other.client_id == clients[index].client_id).count() > 1;
        let spec = &mut clients[index];
        if is_short && spec.session_expiry_s > 0 && !has_twin {
            spec.session_expiry_s = expiry_s;
        }
        spec.will.iter_mut().for_each(|will| will.expiry_s = will_s);
        if let Some(workload) = &mut spec.workload {
            (workload.expiry_percent, workload.expiry_s) = (40, RandomRange { min: 1, max: message_s });
        }
    }
}

/// Appends a period without requests, after which the base clients publish again. Retained messages
/// with an expiry interval show how much time each shard has counted.
pub(super) fn idle_period(builder: &mut SwarmBuilder<'_>) {
    // Shards forget publishers and ended sessions after a minute.
    let length_ms = builder.pick(&[6_000, 6_000, 12_000, 12_000, 12_000, 20_000, 20_000, 63_000]);
    let (from_ms, until_ms) = (builder.end_ms(), builder.end_ms() + length_ms);
    builder.extend_to(until_ms + 1_500);
    let writer = builder.add_client("timer", true);
    builder.spec(writer).version = Version::V5;
    for number in 0..3 {
        let expiry_s = Some(builder.pick(&[3, 10, 600, 600]));
        let spec = PublishSpec::new(&format!("timer/{number}"), QoS::AtLeastOnce).retained();
        let at_ms = builder.within(builder.base);
        builder.publish(at_ms, writer, PublishSpec { expiry_s, ..spec });
    }
    if builder.rng.chance(1, 2) {
        // Start the outage at the end of the idle period, when the shards' last log entries are old.
        let outage = NodeOutage::starting_at(builder, until_ms - 1_000);
        return abandon_clients(builder, outage);
    }
    for _ in 0..builder.rng.below(3) {
        let (node, at_ms) = (builder.any_node(), builder.rng.between(from_ms, until_ms - 2_000));
        let kind = match builder.is_cluster() && builder.rng.chance(1, 2) {
            true => cluster::outage(&mut builder.rng, &builder.nodes),
            false => builder.crash_of(node),
        };
        let length_ms = builder.pick(&[100, 1_500, 4_000]);
        builder.fault(at_ms, length_ms, kind);
    }
    for _ in 0..12 {
        let (client, topic, qos) = (builder.any_base_client(), builder.any_topic(), builder.any_qos());
        let at_ms = until_ms + builder.rng.below(1_000);
        builder.publish(at_ms, client, PublishSpec::new(&topic, qos));
    }
}

/// Takes a node out, often for longer than its lease as a gateway. Some of its clients do not reconnect,
/// so only the broker can end their connections.
pub(super) fn outage_with_absent_clients(builder: &mut SwarmBuilder<'_>) {
    let from_ms = builder.rng.between(builder.base.min + 1_500, builder.end_ms() - 1_000);
    let outage = NodeOutage::starting_at(builder, from_ms);
    abandon_clients(builder, outage);
}

/// Takes down a gateway of an idle cluster, with sessions whose expiry interval exceeds the gateway's lease.
/// Shorter sessions expire when the lease ends, so they cannot show when the shards started their timers.
pub(super) fn outage_of_an_idle_cluster(builder: &mut SwarmBuilder<'_>) {
    if !builder.is_cluster() {
        return;
    }
    // The clients connect after the earlier faults, which would end their connections for good.
    let connect_ms = builder.end_ms() + 1_500;
    let outage = NodeOutage {
        connect_ms,
        // Stay idle for over 10 s: a shard assumes that a lost gateway lived that long after its last entry.
        from_ms: connect_ms + builder.pick(&[16_000, 22_000]),
        // With several clients, at least one session's shard probably keeps its leader through the outage.
        clients: RandomRange { min: 3, max: 5 },
        lengths_ms: &[12_000, 19_000],
        expiries_s: &[12, 12, 15],
    };
    abandon_clients(builder, outage);
    // The base clients are away meanwhile, because a reconnect after the outage would log an entry.
    for client in (0..).map(ClientIndex).take(builder.base_clients) {
        builder.leave(connect_ms, client);
        builder.connect(builder.end_ms(), client);
    }
}

/// Adds an outage of a random node, and clients of that node that do not reconnect.
fn abandon_clients(builder: &mut SwarmBuilder<'_>, outage: NodeOutage) {
    let NodeOutage { connect_ms, from_ms, clients, lengths_ms, expiries_s } = outage;
    let node = builder.any_node();
    let length_ms = builder.pick(lengths_ms);
    let crash = builder.crash_of(node);
    let kind = match builder.is_cluster() {
        true => builder.pick(&[
            crash.clone(),
            crash,
            FaultKind::Isolate { node },
            FaultKind::Pause { node },
            FaultKind::Clog { node },
        ]),
        false => crash,
    };
    builder.fault(from_ms, length_ms, kind);
    let noticed_ms =
        from_ms + if builder.is_cluster() { GATEWAY_LOST_MS.min(length_ms + 3_000) } else { length_ms };
    for _ in 0..builder.within(clients) {
        let (client, deadline_ms) = add_expiring_client(builder, expiries_s);
        builder.pin(client, node);
        let spec = builder.spec(client);
        spec.conduct.backoff = Backoff { first_ms: 600_000, max_ms: 600_000 };
        // These clients do not retry a failed connect, so the node must be ready by then.
        spec.connect_at = Some(Instant::from_millis(connect_ms));
        if builder.rng.chance(1, 2) {
            let at_ms = builder.rng.between(from_ms + 100, noticed_ms + deadline_ms + OBSERVATION_MS);
            builder.connect(at_ms, client);
        }
        builder.extend_to(noticed_ms + deadline_ms + OBSERVATION_MS);
    }
    restart_shards(builder, RandomRange { min: from_ms, max: builder.end_ms() - OBSERVATION_MS });
}

/// Adds clients that disconnect, and return just before their will or session deadline, after it, or only
/// when all faults have ended.
pub(super) fn departures(builder: &mut SwarmBuilder<'_>) {
    let mut first_ms = builder.end_ms();
    let latest_ms = (builder.end_ms() - OBSERVATION_MS).max(builder.base.min + 1_000);
    for _ in 0..builder.rng.between(1, 4) {
        let (client, deadline_ms) = add_expiring_client(builder, EXPIRIES_S);
        let left_ms = builder.rng.between(builder.base.min + 500, latest_ms);
        let is_durable = builder.spec(client).session_expiry_s > 0;
        // Only a session that outlives its connection may get a new interval. [MQTT-3.14.2-2]
        let session_expiry_s =
            builder.pick(&[None, None, Some(0), Some(2), Some(3_600)]).filter(|_| is_durable);
        let reason = builder.pick(&[0x00, 0x04]);
        let action =
            builder.pick(&[Action::Drop, Action::Disconnect(Disconnect { reason, session_expiry_s })]);
        builder.at(left_ms, client, action);
        if builder.rng.chance(1, 2) {
            let away_ms = builder.rng.between(deadline_ms / 2, deadline_ms + 3_000);
            builder.connect(left_ms + away_ms, client);
        }
        builder.extend_to(left_ms + deadline_ms + OBSERVATION_MS);
        first_ms = first_ms.min(left_ms);
    }
    restart_shards(builder, RandomRange { min: first_ms, max: first_ms + 2_000 });
}

/// Resumes a durable session with a short expiry interval, and takes it over while its gateway is
/// unreachable. The other clients keep their CONNECT options for the whole run.
pub(super) fn shortened_session(builder: &mut SwarmBuilder<'_>) {
    if !builder.is_cluster() || builder.is_clean_only {
        return;
    }
    let (first, _) = add_expiring_client(builder, &[3_600]);
    let (node, resumed_ms) = (builder.any_node(), builder.end_ms() + 3_000);
    // An earlier fault could leave a CONNECT unanswered, which may take effect at any later time.
    builder.spec(first).connect_at = Some(Instant::from_millis(resumed_ms - 1_500));
    builder.leave(resumed_ms - 500, first);
    let session_expiry_s = builder.pick(&[0, 0, 0, 1]);
    let spec = ClientSpec { session_expiry_s, connect_at: None, ..builder.spec(first).clone() };
    let second = builder.scenario.client(spec);
    builder.at(resumed_ms, second, Action::Connect { clean_start: None, node: Some(node) });
    let kind = builder.pick(&[FaultKind::PowerLoss { node }, FaultKind::Isolate { node }]);
    builder.fault(resumed_ms + 1_000, 2_000, kind);
    let node = builder.nodes.iter().copied().find(|other| *other != node);
    builder.at(resumed_ms + 1_200, second, Action::Connect { clean_start: None, node });
}

/// Makes the wall clocks of some or all members jump forward or back. Will delay and session expiry timers
/// run either during the jump, or during a later restart that must apply the recorded jump. Does nothing on a
/// single node, where the base scenario's clock jumps already cover this.
pub(super) fn clock_steps(builder: &mut SwarmBuilder<'_>) {
    if !builder.is_cluster() {
        return;
    }
    let restarts = builder.rng.chance(1, 2);
    let step_ms = match restarts {
        true => builder.end_ms() + 1_500,
        false => builder.rng.between(builder.base.min + 2_000, builder.end_ms() - OBSERVATION_MS),
    };
    let by_ms = builder.pick(&[-1, 1]) * builder.pick(&[2_000, 30_000, 3_600_000]);
    let mut nodes = cluster::shuffled(&mut builder.rng, &builder.nodes);
    nodes.truncate(builder.pick(&[1, 2, usize::MAX, usize::MAX]));
    for node in nodes {
        builder.fault(step_ms, 0, FaultKind::WallJump { node, by_ms });
    }
    let running_ms = if restarts { step_ms + STEP_RECORDED_MS } else { step_ms };
    for _ in 0..2 {
        let (client, deadline_ms) = add_expiring_client(builder, &[3, 6, 6]);
        let left_ms = running_ms - builder.rng.between(200, 1_000);
        builder.at(left_ms, client, Action::Drop);
        if builder.rng.chance(1, 2) {
            builder.connect(left_ms + deadline_ms - 1_000, client);
        }
        builder.extend_to(left_ms + deadline_ms + OBSERVATION_MS);
    }
    if restarts {
        for (from_ms, until_ms, kind) in cluster::blackout(&mut builder.rng, &builder.nodes, running_ms) {
            builder.fault(from_ms, until_ms - from_ms, kind);
        }
    }
}

/// Adds a subscriber to all will messages. No client fault targets it, and it never leaves.
pub(super) fn will_observer(builder: &mut SwarmBuilder<'_>) {
    let is_unlogged = builder.is_clean_only && builder.topics.iter().any(|topic| topic.starts_with("will/"));
    if builder.scenario.clients.iter().any(|client| client.will.is_some()) {
        let observer = builder.add_client("observer", !is_unlogged);
        // The keep alive makes the observer leave a node that has lost power.
        let spec = builder.spec(observer);
        (spec.keep_alive_s, spec.connect_at) = (2, Some(Instant::ZERO));
        builder.subscribe(0, observer, "will/#", QoS::ExactlyOnce);
    }
}

/// Adds a client with a will and one of the session expiry intervals `expiries_s`. Returns the time from its
/// departure to its last deadline, in milliseconds.
fn add_expiring_client(builder: &mut SwarmBuilder<'_>, expiries_s: &[u32]) -> (ClientIndex, u64) {
    let client = builder.add_client("absent", true);
    let (expiry_s, delay_s) = (builder.pick(expiries_s), builder.pick(&[0, 0, 1, 3, 6]));
    let (qos, retain) = (builder.reliable_qos(), builder.rng.chance(1, 3));
    let spec = builder.spec(client);
    (spec.version, spec.session_expiry_s) = (Version::V5, expiry_s);
    let topic = format!("will/{}", spec.client_id);
    spec.will = Some(WillSpec { topic, qos, retain, delay_s, expiry_s: None });
    if builder.rng.chance(1, 2) && !builder.is_clean_only {
        let (topic, qos) = (builder.any_topic(), builder.reliable_qos());
        builder.subscribe(builder.base.min, client, &topic, qos);
    }
    let deadline_s = if expiry_s < 3_600 { expiry_s } else { delay_s };
    (client, u64::from(deadline_s) * 1_000)
}

/// In one seed of three, restarts all nodes during `period`, so that deadlines must survive recovery.
fn restart_shards(builder: &mut SwarmBuilder<'_>, period: RandomRange) {
    if builder.rng.chance(1, 3) {
        let at_ms = builder.within(period);
        for (from_ms, until_ms, kind) in cluster::blackout(&mut builder.rng, &builder.nodes, at_ms) {
            builder.fault(from_ms, until_ms - from_ms, kind);
            builder.extend_to(until_ms + 2 * OBSERVATION_MS);
        }
    }
}
