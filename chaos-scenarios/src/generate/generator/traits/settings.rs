//! Traits that change the configuration of nodes and base clients.

use super::builder::SwarmBuilder;
use broker_core::internal::base::collect::CollectBTree as _;
use broker_core::limits::GroupLimits;
use sim::history::Version;
use sim::scenario::{Architecture, CleanStart, FaultKind, RandomRange};
use std::collections::BTreeSet;

/// Removes the durable and shared subscriptions, so that QoS 1 and 2 publishes bypass the log.
pub(super) fn clean_sessions_only(builder: &mut SwarmBuilder<'_>) {
    builder.is_clean_only = true;
    for index in 0..builder.base_clients {
        let stays_durable = builder.rng.chance(1, 4) && index > 1;
        let spec = &mut builder.scenario.clients[index];
        let Some(workload) = &mut spec.workload else { continue };
        if stays_durable {
            workload.subscriptions.clear();
        } else {
            workload.subscriptions.retain(|subscription| !subscription.filter.starts_with("$share/"));
            workload.initial = workload.initial.max(1);
            (spec.clean_start, spec.session_expiry_s) = (CleanStart::Always, 0);
        }
    }
}

/// Spreads the base workloads over enough topics to reach every shard.
pub(super) fn many_topics(builder: &mut SwarmBuilder<'_>) {
    for number in 0..builder.pick(&[4, 12]) {
        let prefix = builder.pick(&["a", "a", "b", "a/b/c"]);
        builder.topics.push(format!("{prefix}/t{number}"));
    }
    for workload in builder.scenario.clients.iter_mut().filter_map(|client| client.workload.as_mut()) {
        workload.topics.clone_from(&builder.topics);
    }
}

/// Raises the shard count to 16 or 64. With 64, each shard has only 1,008 packet identifiers per session.
pub(super) fn many_shards(builder: &mut SwarmBuilder<'_>) {
    let count = builder.pick(&[16, 16, 64]);
    if let Architecture::Ownership { shards, .. } = &mut builder.scenario.architecture {
        *shards = count;
    }
}

/// Makes leaders compact their logs early, and send entries and snapshots in small pieces.
pub(super) fn low_replication_limits(builder: &mut SwarmBuilder<'_>) {
    // A leader accepts at most `uncommitted_bytes_max` in each tick, so heavy workloads need higher limits.
    let scale: u16 = if builder.has_large_payloads() || builder.base_operations() > 1_500 { 50 } else { 1 };
    let append_bytes_min = builder.scenario.append_bytes_min();
    let mut limits = None;
    let are_equal = builder.rng.chance(2, 3);
    for index in 0..builder.scenario.topology.nodes.len() {
        let append_bytes_max = builder.pick(&[0, 200, 1_000, 1 << 20]).max(append_bytes_min);
        let drawn = GroupLimits {
            kept_entries_max: builder.pick(&[0, 1, 5, 30]),
            kept_bytes_max: builder.pick(&[1_000, 10_000, 1 << 20]),
            piece_bytes_max: builder.pick(&[100, 300, 1_000, 5_000]) * usize::from(scale),
            append_bytes_max,
            uncommitted_bytes_max: append_bytes_max
                .max(builder.pick(&[3_000, 20_000, 1 << 20]) * u64::from(scale)),
        };
        builder.scenario.topology.nodes[index].groups =
            if are_equal { *limits.get_or_insert(drawn) } else { drawn };
    }
}

/// Makes nodes take snapshots very often, and varies how long non-urgent writes wait for their sync.
pub(super) fn small_files(builder: &mut SwarmBuilder<'_>) {
    let (snapshot_log_bytes, lazy_sync_ms) =
        (builder.pick(&[512, 2 << 10]), builder.pick(&[1, 50, 200, 500]));
    for node in &mut builder.scenario.topology.nodes {
        (node.snapshot_log_bytes, node.lazy_sync_ms) = (snapshot_log_bytes, lazy_sync_ms);
    }
}

/// Gives each node a fast or a slow disk.
pub(super) fn unequal_disks(builder: &mut SwarmBuilder<'_>) {
    for index in 0..builder.scenario.topology.nodes.len() {
        let (min, max) = builder.pick(&[(100, 500), (100, 500), (10_000, 40_000), (30_000, 100_000)]);
        builder.scenario.topology.nodes[index].sync_us = RandomRange { min, max };
    }
}

/// Lowers some quotas. The quotas on sessions and connections just suffice for all clients, so a leaked
/// slot locks a client out.
pub(super) fn low_quotas(builder: &mut SwarmBuilder<'_>) {
    let mut limits = builder.scenario.topology.nodes[0].limits.clone();
    let clients = &builder.scenario.clients;
    // Leaves room for clients that are added later: the subscriber to all wills, and one reader per node.
    let later = 1 + builder.nodes.len();
    let identifiers: BTreeSet<&str> = clients.iter().map(|client| client.client_id.as_str()).collect_btree();
    let sessions = u32::try_from(identifiers.len() + later).expect("clients are few");
    // Each fault may leave a half-open connection, which the node still counts.
    let faults =
        builder.scenario.faults.iter().filter(|it| !matches!(it.kind, FaultKind::LowThreshold { .. }));
    let connections = u32::try_from(clients.len() + later + faults.count()).expect("clients are few");
    let rng = &mut builder.rng;
    if rng.chance(1, 2) {
        (limits.sessions_max, limits.connections_max) = (sessions, connections);
    }
    if rng.chance(1, 2) {
        limits.subscriptions_max = *rng.pick(&[1, 2, 3]);
    }
    if rng.chance(1, 2) {
        limits.queue_bytes_max = *rng.pick(&[2 << 10, 32 << 10]);
    }
    if rng.chance(1, 3) {
        limits.retained_bytes_max = *rng.pick(&[200, 8 << 10]);
    }
    if rng.chance(1, 3) {
        limits.outbox_bytes_max = *rng.pick(&[1 << 10, 16 << 10]);
    }
    if rng.chance(1, 3) {
        limits.keep_alive_max_s = 4;
        // MQTT 3.1.1 cannot override a keep alive, so the broker would refuse such a client.
        let old = builder.scenario.clients.iter_mut().filter(|client| client.version == Version::V311);
        old.filter(|client| client.keep_alive_s == 0).for_each(|client| client.keep_alive_s = 4);
    }
    builder.scenario.topology.nodes.iter_mut().for_each(|node| node.limits = limits.clone());
}

/// Sets the wall clocks seconds, hours or months apart, and corrects some of them during the run.
pub(super) fn clock_skew(builder: &mut SwarmBuilder<'_>) {
    let unit_ms: u64 = builder.pick(&[700, 2_500, 2_500, 30_000, 3_600_000, 30 * 86_400_000]);
    for index in 0..builder.scenario.topology.nodes.len() {
        let (behind_ms, is_corrected) = (builder.rng.below(3) * unit_ms, builder.rng.chance(1, 3));
        let spec = &mut builder.scenario.topology.nodes[index];
        spec.wall_ms -= behind_ms;
        let node = spec.node;
        if behind_ms > 0 && is_corrected {
            let by_ms = i64::try_from(behind_ms).expect("two months at most");
            let at_ms = builder.within(builder.base);
            builder.fault(at_ms, 0, FaultKind::WallJump { node, by_ms });
        }
    }
}

/// Makes the nodes store arrival times. In two of three runs, they also deliver these times and queue QoS 0.
pub(super) fn annotations(builder: &mut SwarmBuilder<'_>) {
    let defaults = builder.rng.chance(1, 3);
    builder.fault(0, 0, FaultKind::AnnotateMessages { defaults });
}
