//! Makes the cluster depend on recovered state. A replica that has restored wrong state does no visible harm
//! while it only follows, so it must restart again, lead, or be needed for a majority.

use super::action::{ActionTargets, SNAPSHOT_WINDOW};
use super::site::InjectionSite;
use crate::scenario::{Architecture, BuggifyPoint, FaultKind, Scenario};
use broker_core::internal::markers::Marker;
use broker_core::time::Duration;
use sans_io_sim::Rng;
use sans_io_sim::nemesis::{FaultDurationClass, Limits};

/// A fault, with the delay before its start and its duration.
pub(super) type PlannedFault = (Duration, FaultKind, Duration);

/// The weight, in percent, with which an event of the kind `site` triggers faults that test recovered state.
/// It is 0 unless the node has just recovered or replaced state. Frequent events weigh less, because only one
/// such test runs at a time.
pub(super) fn weight_percent(site: InjectionSite) -> u64 {
    match site {
        InjectionSite::Marker(
            Marker::SnapshotInstalled | Marker::ReplicaJoined | Marker::LogTruncated | Marker::DiskFreed,
        ) => 100,
        InjectionSite::Restarted | InjectionSite::Marker(Marker::MigrationChunkWriting) => 40,
        _ => 0,
    }
}

/// Plans faults that make the cluster depend on the state that the target node has just recovered.
pub(super) fn plan(
    scenario: &Scenario,
    targets: &ActionTargets,
    limits: &Limits,
    rng: &mut Rng,
) -> Vec<PlannedFault> {
    // Usually long enough for the node to catch up.
    let delay = limits
        .duration(if rng.chance(1, 4) { FaultDurationClass::Short } else { FaultDurationClass::Medium }, rng);
    match scenario.architecture {
        Architecture::Ownership { replicas, .. } if !targets.others.is_empty() => match rng.below(8) {
            0 => restart(targets, delay, limits, rng),
            1..4 => {
                let mut plan = restart(targets, delay, limits, rng);
                let restarted = plan.last().map_or(delay, |(delay, _, outage)| *delay + *outage);
                plan.extend(lead(
                    targets,
                    restarted + limits.duration(FaultDurationClass::Medium, rng),
                    limits,
                    rng,
                ));
                plan
            }
            4..7 => lead(targets, delay, limits, rng),
            _ => bare_majority(targets, replicas.into(), delay, limits, rng),
        },
        _ => restart(targets, delay, limits, rng),
    }
}

/// Restarts the node, in a third of the cases from a snapshot of the recovered state.
fn restart(
    &ActionTargets { node, .. }: &ActionTargets,
    delay: Duration,
    limits: &Limits,
    rng: &mut Rng,
) -> Vec<PlannedFault> {
    let crash = rng.pick(&[FaultKind::Kill { node }, FaultKind::PowerLoss { node }]).clone();
    let outage = limits.duration(FaultDurationClass::Medium, rng) / 2;
    if rng.chance(2, 3) {
        return vec![(delay, crash, outage)];
    }
    let snapshot = FaultKind::Buggify { point: BuggifyPoint::EarlySnapshot, node: Some(node), one_in: 1 };
    vec![
        (delay, snapshot, 4 * SNAPSHOT_WINDOW),
        (delay + Duration::from_millis(rng.between(10, 400)), crash, outage),
    ]
}

/// Makes all other nodes keep transferring their Raft leaderships, so that the target node becomes the
/// leader.
fn lead(targets: &ActionTargets, delay: Duration, limits: &Limits, rng: &mut Rng) -> Vec<PlannedFault> {
    let duration = limits.duration(FaultDurationClass::Long, rng);
    let point = BuggifyPoint::EarlyLeadershipTransfer;
    let transfer = |node| (delay, FaultKind::Buggify { point, node: Some(node), one_in: 1 }, duration);
    targets.others.iter().copied().map(transfer).collect()
}

/// Kills as many other nodes as a Raft group tolerates, so that the quorum needs the target node.
fn bare_majority(
    targets: &ActionTargets,
    replicas: usize,
    delay: Duration,
    limits: &Limits,
    rng: &mut Rng,
) -> Vec<PlannedFault> {
    let tolerated = (replicas.min(targets.others.len() + 1).saturating_sub(1) / 2).max(1);
    let duration = limits.duration(FaultDurationClass::Long, rng);
    targets.others[..tolerated]
        .iter()
        .map(|node| (delay, FaultKind::Kill { node: *node }, duration))
        .collect()
}
