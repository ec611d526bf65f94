//! The trait that backs up or salvages the nodes in the middle of a run.

use super::builder::SwarmBuilder;
use sim::history::{QoS, Subscription};
use sim::scenario::{Action, BuggifyPoint, FaultKind, OpWeights, RandomRange};

/// Takes a backup, online or from the directories that a crash would leave, and restores it into another
/// topology.
pub(super) fn backup_or_salvage(builder: &mut SwarmBuilder<'_>) {
    let at_ms = builder.rng.between(builder.base.min + 2_500, builder.base.max - 500);
    if !builder.is_clean_only {
        add_open_exchanges(builder, at_ms);
    }
    if builder.is_cluster() {
        for lead_ms in [1_000, 100, 20] {
            let (node, from_ms) = (builder.any_node(), at_ms - builder.rng.between(lead_ms / 10, lead_ms));
            builder.fault(from_ms, 0, FaultKind::ChangeSettings { node, count: 1, bytes: 20 });
        }
    }
    let same = u16::try_from(builder.scenario.shards()).expect("shards are few");
    let (nodes, replicas) = (builder.pick(&[1, 3, 3, 3]), builder.pick(&[1, 3, 3]));
    let shards = builder.pick(&[same, same, same, 1, 3]);
    let kind = if builder.rng.chance(2, 5) {
        FaultKind::Backup { nodes, shards, replicas }
    } else {
        let all = u8::try_from(builder.scenario.topology.nodes.len()).expect("nodes are few");
        let directories = builder.pick(&[1, 2, all - 1, all, all, all]).max(1);
        let (power, damaged_bytes) = (builder.rng.chance(2, 3), builder.pick(&[0, 0, 1, 30, 600]));
        FaultKind::Salvage { nodes, shards, replicas, directories, power, damaged_bytes }
    };
    builder.fault(at_ms, 0, kind);
    // Makes the chunks of the backup and the batches of the restore small.
    if builder.rng.chance(3, 4) {
        let (point, one_in) = (BuggifyPoint::SmallMigrationChunks, builder.pick(&[1, 4, 16]));
        builder.fault(at_ms, 2_000, FaultKind::Buggify { point, node: None, one_in });
    }
}

/// Adds traffic around `at_ms`, and durable subscribers that are absent or slow then. Their queues fill
/// message segments, and some messages expire before the restore.
fn add_open_exchanges(builder: &mut SwarmBuilder<'_>, at_ms: u64) {
    let publisher = builder.add_client("source", true);
    let weights = OpWeights { publish_qos1: 3, publish_qos2: 6, retain: 1, ..OpWeights::default() };
    let period = RandomRange { min: at_ms - 1_500, max: at_ms + 500 };
    let workload = builder.work(publisher, period, (5, 100), weights);
    workload.topics = ["log/a", "log/b", "log/c"].map(str::to_owned).to_vec();
    workload.payload_bytes = RandomRange { min: 0, max: 600 };
    (workload.expiry_percent, workload.expiry_s) = (30, RandomRange { min: 10, max: 300 });
    let has_group = builder.rng.chance(1, 2);
    for number in 0..if has_group { 4 } else { 2 } {
        let client = builder.add_client("keeper", true);
        let filter = if number < 2 { "log/#" } else { "$share/keepers/log/+" };
        let qos = builder.pick(&[QoS::AtLeastOnce, QoS::ExactlyOnce, QoS::ExactlyOnce]);
        let retain_as_published = builder.rng.chance(1, 3);
        let filters = vec![Subscription { retain_as_published, ..Subscription::plain(filter, qos) }];
        let subscription_id = builder.pick(&[None, Some(7)]);
        builder.at(builder.base.min, client, Action::Subscribe { filters, subscription_id });
        builder.spec(client).conduct.ack_ms = RandomRange { min: 0, max: 400 };
        if number % 2 == 0 {
            let left_ms = builder.rng.between(period.min - 200, at_ms - 500);
            builder.leave(left_ms, client);
        }
    }
}
