//! Traits in which the operator administers clients, sessions, messages, settings and members.

use super::builder::SwarmBuilder;
use crate::generate::generator::cluster::{members, upgrades};
use broker_core::ids::NodeId;
use sim::history::{ClientIndex, QoS};
use sim::scenario::{FaultKind, OpWeights, OperatorCommand, PublishSpec, RandomRange, WillSpec};

/// Issues administrative commands of all kinds.
pub(super) fn admin_commands(builder: &mut SwarmBuilder<'_>) {
    let managed = add_managed_client(builder);
    // If the session of an owner were deleted, the other user could take the identifier for good.
    let scenario = &*builder.scenario;
    let clients = || (0..).map(ClientIndex).zip(&scenario.clients);
    let is_contested =
        |id: &str| clients().any(|(no, spec)| spec.client_id == id && scenario.is_stranger(no));
    let targets = clients().filter(|(_, spec)| !spec.client_id.is_empty() && !is_contested(&spec.client_id));
    let targets: Vec<ClientIndex> = targets.map(|(client, _)| client).collect();
    for _ in 0..builder.rng.between(if builder.is_dense { 14 } else { 4 }, 16) {
        let client = if builder.rng.chance(1, 3) { managed } else { builder.pick(&targets) };
        let (topic, qos, retain) = (builder.any_topic(), builder.any_qos(), builder.rng.chance(1, 2));
        let command = match builder.rng.below(14) {
            0..3 => OperatorCommand::DeleteSession(client),
            3 => OperatorCommand::DeleteSessionsOf(client),
            4 => OperatorCommand::Kick(client),
            5 => OperatorCommand::Ban(client),
            6 | 7 => OperatorCommand::Redirect(client),
            8 | 9 => OperatorCommand::Publish { topic, qos, retain },
            10 | 11 => OperatorCommand::DeleteRetained(topic),
            12 if builder.is_cluster() => OperatorCommand::SetAddress,
            _ => OperatorCommand::List,
        };
        let (at_ms, node) = time_and_node(builder);
        builder.fault(at_ms, 0, FaultKind::Admin { node, command });
    }
}

/// Lets nodes move the clients that they list as candidates for balancing, and list their state.
pub(super) fn balancing(builder: &mut SwarmBuilder<'_>) {
    for _ in 0..builder.rng.between(2, 5) {
        let (at_ms, node) = time_and_node(builder);
        builder.fault(at_ms, 0, FaultKind::Admin { node, command: OperatorCommand::Balance });
    }
    let (at_ms, node) = time_and_node(builder);
    builder.fault(at_ms, 0, FaultKind::Admin { node, command: OperatorCommand::List });
}

/// Adds a subscriber that keeps reconnecting without acknowledging. The operator skips the messages that block it.
pub(super) fn stuck_session(builder: &mut SwarmBuilder<'_>) {
    const TOPIC: &str = "stuck/t";
    if builder.is_clean_only {
        return;
    }
    let (client, publisher) = (builder.add_client("stuck", true), builder.add_client("feeder", true));
    let (qos, from_ms) =
        (builder.reliable_qos(), builder.rng.between(builder.base.min + 500, builder.base.max - 3_000));
    builder.subscribe(builder.base.min, client, TOPIC, qos);
    builder.fault(from_ms, 3_000, FaultKind::NoAck { client });
    for at_ms in (from_ms + 100..from_ms + 2_700).step_by(400) {
        builder.publish(at_ms, publisher, PublishSpec::new(TOPIC, QoS::ExactlyOnce));
        let [offline_ms, skip_ms] = [builder.pick(&[1, 20, 200]), builder.pick(&[1, 10, 100, 280])];
        builder.leave(at_ms + 100, client);
        builder.connect(at_ms + 100 + offline_ms, client);
        let (node, command) = (builder.any_node(), OperatorCommand::Skip(client));
        builder.fault(at_ms + 100 + skip_ms, 0, FaultKind::Admin { node, command });
    }
}

/// Changes the replicated settings. Members must fetch a large change, which is not broadcast.
pub(super) fn settings_changes(builder: &mut SwarmBuilder<'_>) {
    for _ in 0..builder.rng.between(2, 8) {
        let (count, bytes) = builder.pick(&[(1, 20), (2, 20), (7, 20), (1, 9_000)]);
        let (at_ms, node) = time_and_node(builder);
        builder.fault(at_ms, 0, FaultKind::ChangeSettings { node, count, bytes });
    }
}

/// Adds a member whose version is too old for the cluster's feature level, and upgrades it soon after.
pub(super) fn outdated_new_member(builder: &mut SwarmBuilder<'_>) {
    let is_excluded = |kind: &FaultKind| {
        kind.upgrades_from().is_some()
            || matches!(
                kind,
                FaultKind::SmallDisk { .. }
                    | FaultKind::Stranger { .. }
                    | FaultKind::PermanentFailure { .. }
                    | FaultKind::Replace { lost: true, .. }
            )
    };
    if !builder.is_cluster() || builder.has_fault(is_excluded) {
        return;
    }
    let at_ms = builder.rng.between(builder.base.min + 1_000, builder.base.max - 3_000);
    let node = members::join(builder.scenario, at_ms);
    // The node starts only when it joins, so that its links begin at the cluster's final feature level.
    builder.fault(0, at_ms, FaultKind::Kill { node });
    builder.fault(at_ms + 2_500, 100, upgrades::upgrade(node, true));
}

/// Adds a durable subscriber with a will, which publishes steadily and is offline for a while.
fn add_managed_client(builder: &mut SwarmBuilder<'_>) -> ClientIndex {
    let (client, base) = (builder.add_client("managed", true), builder.base);
    let (qos, delay_s) = (builder.reliable_qos(), builder.pick(&[0, 2, 60]));
    let spec = builder.spec(client);
    let topic = format!("will/{}", spec.client_id);
    spec.will = Some(WillSpec { topic, qos, retain: false, delay_s, expiry_s: None });
    let (filter, left_ms) = (builder.any_topic(), builder.rng.between(base.min + 500, base.max - 500));
    let back_ms = builder.rng.between(left_ms + 100, base.max);
    if !builder.is_clean_only {
        builder.subscribe(base.min, client, &filter, qos);
        builder.subscribe(back_ms, client, &filter, qos);
    }
    let weights = OpWeights { publish_qos1: 2, publish_qos2: 1, retain: 1, ..OpWeights::default() };
    builder.work(client, RandomRange { min: base.min, max: left_ms }, (20, 400), weights);
    builder.leave(left_ms, client);
    builder.connect(back_ms, client);
    client
}

/// Draws the time of a command, in half of the cases just before a fault, and any node, which may join later.
fn time_and_node(builder: &mut SwarmBuilder<'_>) -> (u64, NodeId) {
    let RandomRange { min, max } = builder.base;
    let starts = builder.scenario.faults.iter().map(|fault| fault.from.as_millis());
    let starts: Vec<u64> = starts.filter(|at_ms| (min + 50..max).contains(at_ms)).collect();
    let at_ms = match starts.is_empty() || builder.rng.chance(1, 2) {
        true => builder.rng.between(min, max - 1),
        false => builder.pick(&starts) - builder.pick(&[0, 1, 3, 10, 40]),
    };
    (at_ms, builder.rng.pick(&builder.scenario.topology.nodes).node)
}
