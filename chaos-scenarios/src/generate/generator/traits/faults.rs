//! Traits that add faults and administrative commands.

use super::builder::SwarmBuilder;
use crate::generate::generator::cluster::{self, members};
use broker_core::ids::NodeId;
use broker_core::time::Instant;
use sim::history::QoS;
use sim::scenario::{Action, Direction, Fault, FaultKind, OpWeights, PublishSpec, RandomRange, Trigger};

/// Slows some links by less than any timeout, so that messages on different paths overtake each other.
pub(super) fn unequal_links(builder: &mut SwarmBuilder<'_>) {
    let busy_from = Instant::from_millis(builder.busy.min);
    let is_slowed =
        |fault: &Fault| fault.from == busy_from && matches!(fault.kind, FaultKind::PeerLatency { .. });
    if !builder.is_cluster() || builder.scenario.faults.iter().any(is_slowed) {
        return;
    }
    // The links of a busy shard's leader matter most.
    let leader = builder.scenario.leaders()[&builder.shard_of(&builder.topics[0])];
    let (is_outgoing, extra_ms) = (builder.rng.chance(1, 5), builder.rng.between(30, 80));
    let mut peers = cluster::shuffled(&mut builder.rng, &builder.nodes);
    peers.retain(|peer| *peer != leader);
    if !is_outgoing {
        peers.truncate(peers.len() / 2);
    }
    let RandomRange { min, max } = builder.busy;
    for peer in peers {
        let (from, to) = if is_outgoing { (leader, peer) } else { (peer, leader) };
        builder.fault(min, max - min, FaultKind::PeerLatency { from, to, extra_ms });
    }
}

/// Loses packets on all links of a node, in half of the seeds while that node reconnects.
pub(super) fn packet_loss(builder: &mut SwarmBuilder<'_>) {
    if !builder.is_cluster() {
        return;
    }
    let (node, at_ms) = (builder.any_node(), builder.within(builder.base));
    if builder.rng.chance(1, 2) {
        builder.fault(at_ms, 300, FaultKind::Kill { node });
    }
    let (percent, length_ms) = (builder.pick(&[5, 25, 40, 60]), builder.rng.between(1_000, 5_000));
    for peer in builder.nodes.clone().into_iter().filter(|peer| *peer != node) {
        for (from, to) in [(node, peer), (peer, node)] {
            builder.fault(at_ms, length_ms, FaultKind::PacketLoss { from, to, percent });
        }
    }
}

/// Restarts one node after another. Each restart interrupts peer handshakes, elections or normal service.
pub(super) fn restarts_in_a_row(builder: &mut SwarmBuilder<'_>) {
    let order = cluster::shuffled(&mut builder.rng, &builder.nodes);
    let (mut at_ms, pause_ms) = (builder.base.min + 500, builder.pick(&[50, 300, 1_500]));
    for node in order.into_iter().cycle().take(builder.pick(&[3, 6, 10])) {
        let (kind, length_ms) = (builder.crash_of(node), builder.rng.between(10, 600));
        if at_ms < builder.base.max {
            builder.fault(at_ms, length_ms, kind);
        }
        at_ms += length_ms + builder.rng.between(10, pause_ms);
    }
}

/// A leader loses power and stays down. Other nodes lose power at about the same time, return soon, and
/// must elect a leader from the data that they had synced.
pub(super) fn correlated_power_loss(builder: &mut SwarmBuilder<'_>) {
    if !builder.is_cluster() {
        return;
    }
    let (shard, otherwise, at_ms) = (builder.any_shard(), builder.any_node(), builder.within(builder.base));
    let length_ms = builder.rng.between(1_500, 4_000);
    builder.fault(at_ms, length_ms, FaultKind::CrashLeader { shard, otherwise, power: true });
    let spread_ms = builder.pick(&[1, 15, 60]);
    for node in builder.nodes.clone() {
        // The second loss of power hits the election.
        for (from_ms, one_in) in [(at_ms, 1), (at_ms + builder.rng.between(600, 2_500), 4)] {
            if builder.rng.chance(3, 4 * one_in) {
                let (delay_ms, length_ms) = (builder.rng.below(spread_ms), builder.rng.between(5, 300));
                builder.fault(from_ms + delay_ms, length_ms, FaultKind::PowerLoss { node });
            }
        }
    }
}

/// Fills the disks of some nodes for seconds.
pub(super) fn full_disks(builder: &mut SwarmBuilder<'_>) {
    for _ in 0..builder.rng.between(1, builder.nodes.len() as u64) {
        let (node, at_ms) = (builder.any_node(), builder.within(builder.base));
        let length_ms = builder.rng.between(500, 5_000);
        builder.fault(at_ms, length_ms, FaultKind::DiskFull { node });
    }
}

/// Gives some nodes disks of a fixed capacity, and fills them with the queue of an absent subscriber.
pub(super) fn small_disks(builder: &mut SwarmBuilder<'_>) {
    // The queues of the base clients must fit.
    if builder.has_large_payloads() {
        return;
    }
    let mut nodes = cluster::shuffled(&mut builder.rng, &builder.nodes);
    nodes.truncate(builder.pick(&[1, 2, 7]));
    for node in nodes {
        let bytes = builder.pick(&[900 << 10, 1_200 << 10]);
        builder.fault(0, 10, FaultKind::SmallDisk { node, bytes });
    }
    builder.scenario.topology.nodes.iter_mut().for_each(|node| node.segment_bytes = 32 << 10);
    let (publisher, subscriber) = (builder.add_client("filler", true), builder.add_client("backlog", true));
    let (start_ms, qos) = (builder.base.min, builder.reliable_qos());
    builder.subscribe(start_ms, subscriber, "$backlog/+", qos);
    builder.leave(start_ms + 500, subscriber);
    let weights = OpWeights { publish_qos1: 1, publish_qos2: 1, ..OpWeights::default() };
    let period = RandomRange { min: start_ms + 600, max: start_ms + 3_600 };
    let workload = builder.work(publisher, period, (10, 20), weights);
    workload.topics = ["$backlog/a", "$backlog/b", "$backlog/c"].map(str::to_owned).to_vec();
    workload.payload_bytes = RandomRange::exactly(4_000);
    let at_ms = builder.rng.between(period.max, builder.end_ms());
    builder.connect(at_ms, subscriber);
}

/// One member loses its disk, or fails for good. The operator replaces a member with a bad disk.
pub(super) fn lost_disk(builder: &mut SwarmBuilder<'_>) {
    if !builder.is_cluster() || !may_lose_member(builder) {
        return;
    }
    let node = builder.any_node();
    // A cluster that loses a member before its founding is complete may never form.
    let at_ms = builder.rng.between(4_000, builder.base.max - 1_000);
    let bits = builder.pick(&[1, 40]);
    let kind = builder.pick(&[
        FaultKind::Wipe { node },
        FaultKind::BitRot { node, bits },
        FaultKind::PermanentFailure { node },
    ]);
    lose_member(builder, node, at_ms, kind);
}

/// Whether the cluster survives the loss of a member, in addition to its other faults.
pub(super) fn may_lose_member(builder: &SwarmBuilder<'_>) -> bool {
    !builder.has_fault(|kind| reduces_redundancy(kind) || matches!(kind, FaultKind::PermanentFailure { .. }))
}

/// Adds the fault `kind`, which destroys the member `node`, and a replacement if the cluster needs one.
pub(super) fn lose_member(builder: &mut SwarmBuilder<'_>, node: NodeId, at_ms: u64, kind: FaultKind) {
    // A failed member with an older version must be replaced, or the feature level could never rise.
    // Replicas cannot move to a failed member either.
    let is_needed = builder.has_upgrade() || builder.has_fault(moves_replicas);
    let stays_member = kind == FaultKind::PermanentFailure { node } && !is_needed && builder.base.min > 0;
    builder.fault(at_ms, 50, kind);
    if !stays_member {
        let replaced_ms = at_ms + builder.rng.between(500, 4_000);
        members::replace(builder.scenario, replaced_ms, node, true);
        builder.extend_to(replaced_ms);
    }
}

/// Lets the operator issue several commands in quick succession. The cluster may refuse some of them.
pub(super) fn administration(builder: &mut SwarmBuilder<'_>) {
    if !builder.is_cluster() {
        return;
    }
    let has_lost_node = builder.has_fault(|kind| matches!(kind, FaultKind::Replace { lost: true, .. }));
    if keeps_failed_member(builder) {
        return;
    }
    let mut at_ms = builder.rng.between(builder.base.min + 500, builder.base.min + 4_000);
    for _ in 0..builder.rng.between(2, 4) {
        let (node, length_ms) = (builder.any_node(), builder.pick(&[50, 500, 3_000]));
        // A cluster that loses a node keeps its other members, and at least three replicas.
        match builder.rng.below(if has_lost_node { 4 } else { 5 }) {
            0 | 1 => builder.fault(at_ms, length_ms, FaultKind::Drain { node }),
            2 => {
                let replicas = builder.pick(&[1, 2, 3, 4, 5]).max(if has_lost_node { 3 } else { 1 });
                builder.fault(at_ms, 0, FaultKind::SetReplicas { replicas });
            }
            3 => drop(members::join(builder.scenario, at_ms)),
            _ => builder.fault(at_ms, 0, FaultKind::Leave { node }),
        }
        at_ms += builder.pick(&[0, 100, 1_500]);
    }
}

/// Drains a member for a while.
pub(super) fn drain(builder: &mut SwarmBuilder<'_>) {
    let (node, at_ms) = (builder.any_node(), builder.rng.between(builder.base.min, builder.base.max - 2_000));
    if !keeps_failed_member(builder) {
        add_fourth_member(builder, at_ms - 1_500);
        builder.fault(at_ms, 2_000, FaultKind::Drain { node });
    }
}

/// Raises the replica count to four, if necessary with a new member.
pub(super) fn replica_count(builder: &mut SwarmBuilder<'_>) {
    let at_ms = builder.rng.between(builder.base.min, builder.base.max - 2_000);
    if keeps_failed_member(builder) {
        return;
    }
    add_fourth_member(builder, at_ms);
    builder.fault(at_ms + 1_500, 0, FaultKind::SetReplicas { replicas: 4 });
}

fn add_fourth_member(builder: &mut SwarmBuilder<'_>, at_ms: u64) {
    if builder.nodes.len() < 4 && !builder.has_fault(|kind| matches!(kind, FaultKind::Join { .. })) {
        members::join(builder.scenario, at_ms);
    }
}

/// Replaces a healthy member.
pub(super) fn replacement(builder: &mut SwarmBuilder<'_>) {
    let (node, at_ms) = (builder.any_node(), builder.within(builder.base));
    if !keeps_failed_member(builder) && !builder.has_fault(reduces_redundancy) {
        members::replace(builder.scenario, at_ms, node, false);
    }
}

/// Whether a member fails for good and is not replaced. Replicas cannot move to it.
fn keeps_failed_member(builder: &SwarmBuilder<'_>) -> bool {
    builder.has_fault(|kind| matches!(kind, FaultKind::PermanentFailure { .. }))
        && !builder.has_fault(|kind| matches!(kind, FaultKind::Replace { lost: true, .. }))
}

/// Lets some nodes run low on memory.
pub(super) fn memory_pressure(builder: &mut SwarmBuilder<'_>) {
    for _ in 0..builder.rng.between(1, 4) {
        let (node, at_ms, exhausted) =
            (builder.any_node(), builder.within(builder.base), builder.rng.chance(2, 3));
        let length_ms =
            builder.pick(if builder.is_dense { &[500, 1_500, 3_000] } else { &[100, 500, 3_000] });
        builder.fault(at_ms, length_ms, FaultKind::MemoryPressure { node, exhausted });
    }
}

/// Throttles the clients of all nodes.
pub(super) fn rate_limits(builder: &mut SwarmBuilder<'_>) {
    // A single packet must not exhaust the byte rate for seconds.
    let bytes_per_s = if builder.has_large_payloads() { 1 << 20 } else { 4_000 };
    let (publishes_per_s, bytes_per_s) = builder.pick(&[(3, 0), (20, 0), (0, bytes_per_s)]);
    let RandomRange { min, max } = builder.base;
    for node in builder.nodes.clone() {
        builder.fault(min, max - min, FaultKind::RateLimit { node, publishes_per_s, bytes_per_s });
    }
    if builder.is_dense {
        // The light workloads stay below the rates.
        let (client, at_ms) = (builder.add_any_client("chatty"), builder.rng.between(min, max - 3_000));
        for _ in 0..publishes_per_s + 4 {
            builder.publish(at_ms, client, PublishSpec::new("$chatter", QoS::AtMostOnce));
        }
    }
}

/// Lets some base clients authenticate with AUTH packets.
pub(super) fn enhanced_authentication(builder: &mut SwarmBuilder<'_>) {
    let RandomRange { min, max } = builder.base;
    for _ in 0..3 {
        let client = builder.any_base_client();
        builder.fault(min, max - min, FaultKind::EnhancedAuth { client });
    }
}

/// Lets a subscriber stop reading, or read slowly, until the node's socket and send buffer are full.
pub(super) fn full_sockets(builder: &mut SwarmBuilder<'_>) {
    let (publisher, client) = (builder.add_any_client("bulk"), builder.add_any_client("slow"));
    let qos = builder.any_qos();
    builder.subscribe(builder.base.min, client, "$bulk/t", qos);
    // The keep alive ends a half-open connection.
    builder.spec(client).keep_alive_s = 3;
    let from_ms = builder.rng.between(builder.base.min + 500, builder.base.max - 1_500);
    let weights = OpWeights { publish_qos0: 2, publish_qos1: 1, publish_qos2: 1, ..OpWeights::default() };
    let period = RandomRange { min: from_ms, max: from_ms + 1_000 };
    let workload = builder.work(publisher, period, (10, 30), weights);
    (workload.topics, workload.payload_bytes) =
        (vec!["$bulk/t".to_owned()], RandomRange { min: 2_000, max: 8_000 });
    let kind = builder.pick(&[
        FaultKind::Stall { client, direction: Direction::ToClient },
        FaultKind::SlowReader { client, bytes_per_10ms: 500 },
        FaultKind::HalfOpen { client },
    ]);
    let length_ms = builder.pick(&[1_200, 3_000]);
    builder.fault(from_ms, length_ms, kind);
}

/// After all other faults, restarts one member from a recent copy of its data directory. The member has
/// forgotten entries and votes, so its groups are safe only while their other replicas are intact.
pub(super) fn restored_copy(builder: &mut SwarmBuilder<'_>) {
    let is_weakened = |kind: &FaultKind| {
        reduces_redundancy(kind)
            || matches!(kind, FaultKind::PermanentFailure { .. } | FaultKind::SmallDisk { .. })
    };
    if !builder.is_cluster() || builder.has_fault(is_weakened) {
        return;
    }
    // The copy is taken after all replicas have arrived.
    let settling_ms = if builder.has_fault(moves_replicas) { 15_000 } else { 4_000 };
    let (node, copied_ms) = (builder.any_node(), builder.end_ms() + settling_ms);
    let (age_ms, crash) = (builder.pick(&[50, 1_000]), builder.crash_of(node));
    builder.fault(copied_ms, age_ms, FaultKind::RestoreCopy { node });
    // The other replicas elect their leaders before the member returns.
    builder.fault(copied_ms + age_ms, 5_000, crash);
    let publisher = builder.add_any_client("writer");
    let weights = OpWeights { publish_qos1: 2, publish_qos2: 1, retain: 1, ..OpWeights::default() };
    builder.work(
        publisher,
        RandomRange { min: copied_ms, max: builder.end_ms() + 1_000 },
        (20, 200),
        weights,
    );
    builder.extend_to(builder.end_ms() + 1_000);
}

/// Injects short faults around scripted client requests, while the cluster is still processing them.
pub(super) fn faults_at_requests(builder: &mut SwarmBuilder<'_>) {
    let requests = builder.scenario.steps.iter().filter_map(|step| match (step.when, &step.action) {
        (_, Action::Publish(_)) => None,
        (Trigger::At(at), _) if at.as_millis() > builder.base.min + 400 => {
            Some((at.as_millis(), step.client))
        }
        _ => None,
    });
    let requests: Vec<_> = requests.collect();
    for _ in 0..requests.len().min(3) {
        let (at_ms, client) = builder.pick(&requests);
        let (home, other, shard) = (builder.spec(client).nodes[0], builder.any_node(), builder.any_shard());
        let mut kinds = vec![builder.crash_of(home), FaultKind::Reset { client }];
        if home != other {
            kinds.extend([
                FaultKind::CrashLeader { shard, otherwise: other, power: false },
                FaultKind::IsolateLeader { shard, otherwise: other },
                FaultKind::PeerReset { a: home, b: other },
                FaultKind::Flap { a: home, b: other, period_ms: 600 },
                FaultKind::PeerBlock { from: other, to: home },
            ]);
        }
        let from_ms = at_ms + builder.rng.below(30) - builder.pick(&[0, 0, 30, 300]);
        let (kind, length_ms) = (builder.pick(&kinds), builder.pick(&[50, 400, 2_000]));
        builder.fault(from_ms, length_ms, kind);
    }
}

/// Whether the fault removes a member, or leaves a group with fewer than three replicas.
fn reduces_redundancy(kind: &FaultKind) -> bool {
    matches!(
        kind,
        FaultKind::Leave { .. } | FaultKind::Replace { .. } | FaultKind::SetReplicas { replicas: ..3 }
    )
}

fn moves_replicas(kind: &FaultKind) -> bool {
    matches!(kind, FaultKind::Join { .. } | FaultKind::Drain { .. } | FaultKind::SetReplicas { .. })
}
