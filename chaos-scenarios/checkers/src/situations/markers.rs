//! Makes a coverage point of each marker (a named code location) and each buggify point in the broker core.
//! The core lists them, so campaigns must reach a new marker without any change here.

use broker_core::RoutingPolicy;
use broker_core::internal::markers::{BuggifyPoint, Marker};
use sim::ObservedRun;
use sim::scenario::Architecture;
use std::sync::LazyLock;

/// The broker architectures in which a coverage marker or a buggify point can be reached.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Scope {
    All,
    /// The architectures without Raft replication: a standalone node, or a federation of such nodes.
    Standalone,
    Ownership,
    /// Federations in which sessions migrate.
    Routes,
}

impl Scope {
    fn contains(self, architecture: Architecture) -> bool {
        match (self, architecture) {
            (Scope::All, _) => true,
            (Scope::Standalone, architecture) => !Scope::Ownership.contains(architecture),
            (Scope::Ownership, architecture) => matches!(architecture, Architecture::Ownership { .. }),
            (Scope::Routes, Architecture::Federated(federation)) => {
                federation.policy == RoutingPolicy::Routes
            }
            (Scope::Routes, _) => false,
        }
    }
}

#[derive(Clone, Copy)]
enum Source {
    Marker(Marker),
    Buggify(BuggifyPoint),
}

impl Source {
    /// How many of 1,000 runs must reach this marker or buggify point, in a campaign over all scenario
    /// families.
    fn minimum_per_mille(self) -> u64 {
        match self {
            // These points get a lower minimum, because they need a rare workload and a rare fault together.
            Source::Marker(
                Marker::CompactedPastFollower
                | Marker::DiskBudgetProposed
                | Marker::MessageSegmentRepaired
                | Marker::Qos2RefusalChecking
                | Marker::UnloggedDelegationDeclined
                | Marker::UnloggedRetryDeduplicated,
            )
            | Source::Buggify(BuggifyPoint::DeclineDelegation) => 2,
            // Only one seed in 50 has a bridge.
            Source::Marker(marker) if marker.name().contains("bridge") => 1,
            Source::Buggify(point) if point.name().contains("bridge") => 2,
            Source::Marker(_) | Source::Buggify(_) => 10,
        }
    }

    fn scope(self) -> Scope {
        match self {
            Source::Marker(
                Marker::SnapshotStarted
                | Marker::SnapshotEncoded
                | Marker::SnapshotSliceEncoded
                | Marker::SnapshotDiscarded
                | Marker::SnapshotStored
                | Marker::WalCompacted
                | Marker::WalFallbackReleased
                | Marker::WalSegmentAdded
                | Marker::DiskFilled
                | Marker::DiskFreed
                | Marker::MessageSegmentsRestored
                | Marker::SealedMessageExpired
                | Marker::SealedMessageShared
                | Marker::DiskBudgetProposed
                | Marker::QueueBlockPacked
                | Marker::SessionTakenOver
                | Marker::SessionDetached
                | Marker::SessionEnded
                | Marker::SessionOrphaned
                | Marker::WillSent
                | Marker::SubscriptionAdded
                | Marker::ConnectionFrozen
                | Marker::Qos2PublishAnswered
                | Marker::Qos2ReceiptCommitting
                | Marker::Qos2DeliveryReleased,
            )
            | Source::Buggify(
                BuggifyPoint::EarlySnapshot
                | BuggifyPoint::SlowSnapshotEncoding
                | BuggifyPoint::EarlyProgress,
            ) => Scope::All,
            Source::Marker(
                Marker::MessageSegmentWriting
                | Marker::MessagePageLoaded
                | Marker::MessageSegmentDeleting
                | Marker::MessageSegmentCompacting,
            ) => Scope::All,
            Source::Marker(Marker::LazyCommit) => Scope::Standalone,
            Source::Marker(marker) if marker.name().starts_with("migration-") => Scope::Routes,
            Source::Buggify(BuggifyPoint::SmallMigrationChunks) => Scope::Routes,
            Source::Marker(_) | Source::Buggify(_) => Scope::Ownership,
        }
    }
}

/// All coverage markers and buggify points of the broker core, each with its name in coverage reports.
static ALL: LazyLock<Vec<(String, Source)>> = LazyLock::new(|| {
    let markers =
        Marker::ALL.iter().map(|marker| (format!("marker: {}", marker.name()), Source::Marker(*marker)));
    let points =
        BuggifyPoint::ALL.iter().map(|point| (format!("buggify: {}", point.name()), Source::Buggify(*point)));
    markers.chain(points).collect()
});

/// How many of 1,000 runs must reach the coverage point `name`. `None` unless `name` belongs to a coverage
/// marker or a buggify point of the broker core.
pub fn minimum_per_mille(name: &str) -> Option<u64> {
    ALL.iter().find(|(known, _)| known == name).map(|(_, source)| source.minimum_per_mille())
}

/// The coverage points that a campaign of `architecture` must reach.
pub fn names(architecture: Architecture) -> impl Iterator<Item = &'static str> {
    ALL.iter().filter(move |(_, source)| source.scope().contains(architecture)).map(|(name, _)| name.as_str())
}

/// The coverage points that a run reached, and how often.
pub fn reached(run: &ObservedRun) -> impl Iterator<Item = (&'static str, u32)> {
    let counts = ALL.iter().map(|(name, source)| match *source {
        Source::Marker(marker) => (name.as_str(), run.reach.of_marker(marker)),
        Source::Buggify(point) => (name.as_str(), run.reach.of_buggify_point(point)),
    });
    counts.filter(|(_, count)| *count > 0)
}
