//! Traits that lower the broker's sizes and thresholds, so that small workloads reach them.

use super::builder::SwarmBuilder;
use broker_core::limits::Limits;
use sim::history::{ClientIndex, QoS, Subscription, Version};
use sim::scenario::{Action, FaultKind, OpWeights, PublishSpec, RandomRange, Threshold};

/// The topic of most queued messages.
const BUSY_TOPIC: &str = "queued/x/a";

/// The topic of few messages. They stay queued after the others have been delivered, in sparse segments.
const RARE_TOPIC: &str = "queued/x/rare";

/// With more operations than this, tiny segments would make a run expensive.
const OPERATIONS_MAX: u64 = 1_200;

/// Lowers each threshold of the core with a probability of a half. Those that limit throughput suspend the
/// deadlines, so they share a quarter of these runs.
pub(super) fn low_thresholds(builder: &mut SwarmBuilder<'_>) {
    let is_heavy = is_heavy(builder);
    let may_throttle = builder.rng.chance(1, 4) && !is_heavy;
    for &threshold in Threshold::ALL {
        let mut rng = builder.rng.fork(threshold.name());
        let Some((min, max)) = low_threshold_range(threshold) else { continue };
        let is_expensive = is_heavy && threshold.name().ends_with("-bytes");
        let is_drawn =
            if threshold.limits_throughput() { may_throttle && rng.chance(3, 4) } else { rng.chance(1, 2) };
        if is_drawn && !is_expensive {
            // Low values are the most likely.
            let limit = rng.between(min, max);
            lower(builder, threshold, rng.between(min, limit));
        }
    }
    if may_throttle {
        fill_clean_queue(builder);
        read_retained_in_batches(builder);
    }
}

/// Sends a burst to a clean session, and then asks for one retained message several times at once.
fn fill_clean_queue(builder: &mut SwarmBuilder<'_>) {
    let (client, at_ms) = (builder.add_client("burst", false), builder.base.max - 300);
    builder.subscribe(builder.base.min, client, "hub/x/#", QoS::AtLeastOnce);
    for _ in 0..16 {
        builder.publish(at_ms - 500, client, PublishSpec::new("hub/x/t", QoS::AtLeastOnce).retained());
    }
    let filters = ["hub/x/t", "hub/x/+", "hub/+/t", "hub/+/+", "hub/#"];
    let filters = filters.map(|filter| Subscription::plain(filter, QoS::AtLeastOnce)).to_vec();
    builder.at(at_ms, client, Action::Subscribe { filters, subscription_id: None });
}

/// Subscribes to more retained messages than a lowered batch holds, while their topics get further messages.
fn read_retained_in_batches(builder: &mut SwarmBuilder<'_>) {
    const TOPICS: u64 = 10;
    let (writer, qos) = (builder.add_client("states", false), builder.any_qos());
    let state = |number: u64| PublishSpec::new(&format!("states/x/{number}"), qos);
    for number in 0..TOPICS {
        builder.publish(builder.base.min + 10 * number, writer, state(number).retained());
    }
    let at_ms = builder.rng.between(builder.base.min + 500, builder.base.max - 300);
    for (name, is_durable) in [("viewer", false), ("archive", !builder.is_clean_only)] {
        let (reader, qos) = (builder.add_client(name, is_durable), builder.any_qos());
        builder.subscribe(at_ms, reader, "states/x/+", qos);
    }
    for step in 0..6 {
        let spec = PublishSpec { retain: builder.rng.chance(1, 2), ..state(builder.rng.below(TOPICS)) };
        builder.publish(at_ms + (4 << step), writer, spec);
    }
}

/// The values that a few hundred small messages reach. `None` if another trait sets the value.
pub(crate) fn low_threshold_range(threshold: Threshold) -> Option<(u64, u64)> {
    use Threshold as T;
    Some(match threshold {
        T::MessageSegmentBytes | T::BacklogMarginBytes | T::BacklogMemoryBytes => return None,
        T::ArchiveIntervalMs | T::ArchiveQueueBytes | T::ArchiveImports => return None,
        T::SealsPerEntry | T::SegmentWrites | T::SnapshotWindow | T::ProgressBatchSessions => (1, 2),
        T::SegmentPages | T::SegmentReads | T::VerifyFiles | T::FetchFiles | T::SharedSkips => (1, 4),
        T::AppendsInFlight | T::PendingRequests | T::CleanRetainedMessages | T::HeldPackets => (1, 4),
        T::SparseFactor => (2, 2),
        T::ReadAheadMessages | T::QueueHeadSlots | T::SnapshotItemSlots | T::UncommittedPackets => (1, 12),
        T::ExpiryGap | T::QueueBlockSlots | T::UnsyncedReadies | T::CaughtUpEntries => (2, 16),
        T::CleanQueueMessages => (4, 12),
        T::RetainedBatchMessages => (1, 3),
        T::SweepFiles | T::ExpiryWork => (4, 64),
        T::EarlyBytes | T::SharedPayloadBytes => (1, 64),
        T::UnloggedMessageBytes => (16, 128),
        T::CheapResendBytes | T::UnrequestedSettingsBytes | T::SettingsJournalBytes => (1, 512),
        T::CompactionDelayMs | T::ScrubIntervalMs => (200, 1_000),
        T::LinkChunkBytes => (64, 1_024),
        T::PageCacheBytes | T::SnapshotChunkBytes => (64, 4_096),
        T::SnapshotStepBytes => (512, 8_192),
    })
}

/// Makes a few messages fill a segment, and queues messages for subscribers that are absent or slow. All of
/// them drain their queues, at the latest when the faults end.
pub(super) fn backlog_on_disk(builder: &mut SwarmBuilder<'_>) {
    if builder.is_clean_only || builder.has_small_disks() || is_heavy(builder) {
        return;
    }
    let segment_bytes = builder.pick(&[100, 400, 400, 400]);
    lower(builder, Threshold::MessageSegmentBytes, segment_bytes);
    if builder.rng.chance(2, 3) {
        // Such a segment has four or five messages, so few would shrink to a quarter.
        lower(builder, Threshold::SparseFactor, 2);
    }
    let from_ms = builder.base.min + 700;
    let period = RandomRange { min: from_ms, max: from_ms + (builder.base.max - from_ms) / 2 };
    add_producer(builder, period);

    let filter = builder.pick(&["queued/#", "queued/#", "#"]);
    let absent = add_absent_subscriber(builder, filter);
    if builder.rng.chance(3, 4) {
        let at_ms = builder.rng.between(period.max - 1_000, period.max + 1_000);
        builder.connect(at_ms, absent);
        builder.spec(absent).conduct.ack_ms = RandomRange { min: 0, max: 30 };
        add_absent_subscriber(builder, RARE_TOPIC);
    }
    if builder.rng.chance(2, 3) {
        for _ in 0..2 {
            let member = add_absent_subscriber(builder, "$share/queued/queued/#");
            if builder.rng.chance(1, 2) {
                let at_ms = builder.rng.between(period.max - 1_000, builder.base.max);
                builder.connect(at_ms, member);
            }
        }
    }
    if builder.is_cluster() && builder.rng.chance(2, 3) {
        // A member misses so many entries that it needs a snapshot and its segments.
        builder.scenario.topology.nodes.iter_mut().for_each(|node| node.groups.kept_entries_max = 5);
        let (node, at_ms) = (builder.any_node(), builder.rng.between(period.max - 2_000, period.max - 1_000));
        let crash = builder.crash_of(node);
        builder.fault(at_ms, 1_500, crash);
    }
}

/// Flips bits in the message segments of one member. The other replicas must supply intact copies.
pub(super) fn damaged_segments(builder: &mut SwarmBuilder<'_>) {
    if !builder.is_cluster() || may_lose_copies(builder) {
        return;
    }
    let node = builder.any_node();
    for _ in 0..2 {
        let (at_ms, bits) =
            (builder.rng.between(builder.base.min + 2_000, builder.base.max), builder.pick(&[2, 10]));
        builder.fault(at_ms, 0, FaultKind::SegmentRot { node, bits });
    }
}

/// Appends a period in which a member misses new segments. It returns with a link only to their shard's
/// leader, whose files are damaged by then. So these two ask each other for files that neither can supply.
pub(super) fn damage_behind_a_snapshot(builder: &mut SwarmBuilder<'_>) {
    let has_segments = builder.scenario.threshold(Threshold::MessageSegmentBytes).is_some();
    let has_damage = builder.has_fault(|kind| matches!(kind, FaultKind::SegmentRot { .. }));
    let has_spare_copy = builder.nodes.len() >= 3 && !has_damage && !may_lose_copies(builder);
    // Low quotas are sized for the clients so far, and would refuse the new ones forever.
    let limits = &builder.scenario.topology.nodes[0].limits;
    let admits_clients =
        limits.sessions_max == Limits::default().sessions_max && limits.keep_alive_max_s == 0;
    if !has_segments || !has_spare_copy || !admits_clients || builder.has_small_disks() {
        return;
    }
    let Some(leader) = builder.scenario.leaders().remove(&builder.shard_of(BUSY_TOPIC)) else { return };
    // A leader asks its peers in the order of their IDs, so it asks the lagging member first.
    let mut others = builder.nodes.clone();
    others.retain(|node| *node != leader);
    let lagging = others.remove(0);

    // The preferred leaders need some time to take over again after the earlier faults.
    let from_ms = builder.end_ms() + 3_000;
    builder.scenario.topology.nodes.iter_mut().for_each(|node| node.groups.kept_entries_max = 5);
    add_absent_subscriber(builder, "queued/#");
    add_producer(builder, RandomRange { min: from_ms, max: from_ms + 1_500 });
    builder.fault(from_ms, 2_000, FaultKind::Kill { node: lagging });
    builder.fault(from_ms + 2_000, 0, FaultKind::SegmentRot { node: leader, bits: 10 });
    for to in others {
        builder.fault(from_ms + 2_000, 1_500, FaultKind::PeerBlock { from: lagging, to });
    }
}

/// Whether a fault may destroy or remove the only intact copy of a damaged segment.
fn may_lose_copies(builder: &SwarmBuilder<'_>) -> bool {
    // A single drained member leaves at least two replicas, of which one is intact.
    let drains = builder.scenario.faults.iter().filter(|fault| matches!(fault.kind, FaultKind::Drain { .. }));
    drains.count() > usize::from(builder.is_dense)
        || builder.has_fault(|kind| {
            matches!(
                kind,
                FaultKind::Wipe { .. }
                    | FaultKind::Leave { .. }
                    | FaultKind::BitRot { .. }
                    | FaultKind::PermanentFailure { .. }
                    | FaultKind::RestoreCopy { .. }
                    | FaultKind::Replace { lost: true, .. }
                    | FaultKind::SetReplicas { replicas: ..3 }
            )
        })
}

/// Gives all nodes disks whose free space is near the margin, and a low queue limit that applies below it.
/// In a quarter of the runs, the indexes of a few segments exhaust the memory budget instead.
pub(super) fn disk_budget(builder: &mut SwarmBuilder<'_>) {
    if builder.scenario.threshold(Threshold::MessageSegmentBytes).is_none() {
        return;
    }
    // About 3.5 MiB of these disks is free for new messages.
    let (margin_bytes, queue_bytes_max) =
        (builder.pick(&[4 << 20, 6 << 20]), builder.pick(&[1 << 10, 2 << 10]));
    lower(builder, Threshold::BacklogMarginBytes, margin_bytes);
    builder.scenario.topology.nodes.iter_mut().for_each(|node| node.limits.queue_bytes_max = queue_bytes_max);
    let mut rng = builder.rng.fork(Threshold::BacklogMemoryBytes.name());
    if rng.chance(1, 4) {
        return lower(builder, Threshold::BacklogMemoryBytes, rng.between(1_000, 6_000));
    }
    for node in builder.nodes.clone() {
        builder.fault(0, 10, FaultKind::SmallDisk { node, bytes: 8 << 20 });
    }
}

fn add_producer(builder: &mut SwarmBuilder<'_>, period: RandomRange) {
    let (producer, expiry_percent) = (builder.add_any_client("producer"), builder.pick(&[0, 30, 30, 80]));
    builder.spec(producer).version = Version::V5;
    // Each shard seals its own messages, so they share few topics.
    let mut topics = vec![BUSY_TOPIC.to_owned(); 4];
    topics.extend(["queued/x/b", RARE_TOPIC].map(str::to_owned));
    let pause_ms = (period.max - period.min) / 50;
    let weights = OpWeights { publish_qos1: 3, publish_qos2: 1, ..OpWeights::default() };
    let workload = builder.work(producer, period, (0, 2 * pause_ms), weights);
    (workload.topics, workload.expiry_percent) = (topics, expiry_percent);
    workload.expiry_s = RandomRange { min: 1, max: 3 };
}

fn add_absent_subscriber(builder: &mut SwarmBuilder<'_>, filter: &str) -> ClientIndex {
    let (client, qos) = (builder.add_client("absent", true), builder.reliable_qos());
    builder.subscribe(builder.base.min, client, filter, qos);
    builder.leave(builder.base.min + 700, client);
    client
}

fn is_heavy(builder: &SwarmBuilder<'_>) -> bool {
    let steps = builder.scenario.steps.len() as u64;
    builder.base_operations() + steps > OPERATIONS_MAX || builder.has_large_payloads()
}

fn lower(builder: &mut SwarmBuilder<'_>, threshold: Threshold, value: u64) {
    let value = u32::try_from(value).expect("lowered thresholds are small");
    builder.fault(0, 0, FaultKind::LowThreshold { threshold, value });
}

#[cfg(test)]
mod tests {
    use super::{Threshold, low_threshold_range};
    use crate::generate::generator::{cluster_scenario, dense_scenario, scenario};

    #[test]
    fn each_threshold_is_lowered_to_valid_values() {
        let scenarios: Vec<_> = (0..200).map(cluster_scenario).chain((0..100).map(dense_scenario)).collect();
        for &threshold in Threshold::ALL {
            assert!(
                low_threshold_range(threshold).is_none_or(|(min, _)| min >= threshold.minimum().into()),
                "{threshold:?}"
            );
            assert!(
                scenarios.iter().any(|scenario| scenario.threshold(threshold).is_some()),
                "{threshold:?}"
            );
        }
    }

    #[test]
    fn a_sixth_of_the_seeds_has_tiny_segments() {
        for generate in [scenario, cluster_scenario] {
            let count =
                (0..200).filter_map(|seed| generate(seed).threshold(Threshold::MessageSegmentBytes)).count();
            assert!(count >= 33, "only {count} of 200 seeds");
        }
    }
}
