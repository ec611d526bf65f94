//! Makes a coverage point of each marker (a named code location) and each buggify point in the broker core,
//! and of each variant of its log operations, WAL records, peer frames and commands.
//! The core lists them, so campaigns must reach a new one without any change here.

use broker_core::RoutingPolicy;
use broker_core::internal::markers::{BuggifyPoint, CoveredVariant, Marker};
use sim::MarkerCounts;
use sim::scenario::Architecture;
use std::sync::LazyLock;

/// The broker architectures in which a coverage marker or a buggify point can be reached.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum MarkerArchitectures {
    All,
    /// The architectures without Raft replication: a standalone node, or a federation of such nodes.
    Standalone,
    Ownership,
    /// The architectures that can have an archive.
    Unfederated,
    /// Federations in which sessions migrate.
    Routes,
}

impl MarkerArchitectures {
    fn contains(self, architecture: Architecture) -> bool {
        match (self, architecture) {
            (MarkerArchitectures::All, _) => true,
            (MarkerArchitectures::Standalone, architecture) => {
                !MarkerArchitectures::Ownership.contains(architecture)
            }
            (MarkerArchitectures::Ownership, architecture) => {
                matches!(architecture, Architecture::Ownership { .. })
            }
            (MarkerArchitectures::Unfederated, architecture) => {
                !matches!(architecture, Architecture::Federated(_))
            }
            (MarkerArchitectures::Routes, Architecture::Federated(federation)) => {
                federation.policy == RoutingPolicy::Routes
            }
            (MarkerArchitectures::Routes, _) => false,
        }
    }
}

#[derive(Clone, Copy)]
enum CoverageSource {
    Marker(Marker),
    Buggify(BuggifyPoint),
    /// An index into [`CoveredVariant::ALL`].
    Variant(usize),
}

impl CoverageSource {
    /// How many of 1,000 runs must reach this marker or buggify point, in a campaign over all scenario
    /// families.
    fn minimum_per_mille(self) -> u64 {
        match self {
            // These points get a lower minimum, because they need a rare workload and a rare fault together.
            CoverageSource::Marker(
                Marker::CompactedPastFollower
                | Marker::DiskBudgetProposed
                | Marker::MessageSegmentRepaired
                | Marker::Qos2RefusalChecking
                | Marker::UnloggedDelegationDeclined
                | Marker::UnloggedRetryDeduplicated,
            )
            | CoverageSource::Buggify(BuggifyPoint::DeclineDelegation) => 2,
            // These need an archive, and a fault of its store or a change of the members.
            CoverageSource::Marker(marker) if marker.name().starts_with("archive-") => 1,
            // Only one seed in 50 has a bridge.
            CoverageSource::Marker(marker) if marker.name().contains("bridge") => 1,
            CoverageSource::Buggify(point) if point.name().contains("bridge") => 2,
            CoverageSource::Marker(_) | CoverageSource::Buggify(_) => 10,
            // One run of the campaign suffices.
            CoverageSource::Variant(_) => 0,
        }
    }

    fn scope(self) -> MarkerArchitectures {
        match self {
            CoverageSource::Marker(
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
                | Marker::RetainedCursorOpened
                | Marker::HeldBehindRetainedCursor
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
            | CoverageSource::Buggify(
                BuggifyPoint::EarlySnapshot
                | BuggifyPoint::SlowSnapshotEncoding
                | BuggifyPoint::EarlyProgress,
            ) => MarkerArchitectures::All,
            CoverageSource::Marker(
                Marker::MessageSegmentWriting
                | Marker::MessagePageLoaded
                | Marker::MessageSegmentDeleting
                | Marker::MessageSegmentCompacting,
            ) => MarkerArchitectures::All,
            // The archive's other markers need several copies.
            CoverageSource::Marker(
                Marker::ArchiveFileDamaged | Marker::ArchiveGapFinalized | Marker::ArchiveStopReported,
            ) => MarkerArchitectures::Unfederated,
            CoverageSource::Marker(Marker::LazyCommit) => MarkerArchitectures::Standalone,
            CoverageSource::Marker(marker) if marker.name().starts_with("migration-") => {
                MarkerArchitectures::Routes
            }
            CoverageSource::Buggify(BuggifyPoint::SmallMigrationChunks) => MarkerArchitectures::Routes,
            CoverageSource::Marker(_) | CoverageSource::Buggify(_) | CoverageSource::Variant(_) => {
                MarkerArchitectures::Ownership
            }
        }
    }
}

/// All coverage markers, buggify points and variants of the broker core, with their names in reports.
static ALL: LazyLock<Vec<(String, CoverageSource)>> = LazyLock::new(|| {
    let markers = Marker::ALL
        .iter()
        .map(|marker| (format!("marker: {}", marker.name()), CoverageSource::Marker(*marker)));
    let points = BuggifyPoint::ALL
        .iter()
        .map(|point| (format!("buggify: {}", point.name()), CoverageSource::Buggify(*point)));
    let variants =
        CoveredVariant::ALL.iter().enumerate().filter(|(_, variant)| variant.not_in_cluster.is_none());
    let variants = variants
        .map(|(index, variant)| (format!("variant: {}", variant.name), CoverageSource::Variant(index)));
    markers.chain(points).chain(variants).collect()
});

/// How many of 1,000 runs must reach the coverage point `name`. `None` unless `name` belongs to a coverage
/// marker, a buggify point or a variant of the broker core.
pub fn minimum_per_mille(name: &str) -> Option<u64> {
    ALL.iter().find(|(known, _)| known == name).map(|(_, source)| source.minimum_per_mille())
}

/// The coverage points that a campaign of `architecture` must reach.
pub fn names(architecture: Architecture) -> impl Iterator<Item = &'static str> {
    ALL.iter().filter(move |(_, source)| source.scope().contains(architecture)).map(|(name, _)| name.as_str())
}

/// The coverage points that a run of `architecture` reached, and how often.
pub fn reached(
    architecture: Architecture,
    markers: &MarkerCounts,
) -> impl Iterator<Item = (&'static str, u32)> {
    // A backup uses the buggify point of migrations too, which does not count as a migration's coverage.
    let migrates = MarkerArchitectures::Routes.contains(architecture);
    let points =
        ALL.iter().filter(move |(_, source)| migrates || source.scope() != MarkerArchitectures::Routes);
    let counts = points.map(move |(name, source)| match *source {
        CoverageSource::Marker(marker) => (name.as_str(), markers.of_marker(marker)),
        CoverageSource::Buggify(point) => (name.as_str(), markers.of_buggify_point(point)),
        CoverageSource::Variant(index) => (name.as_str(), markers.of_variant(index)),
    });
    counts.filter(|(_, count)| *count > 0)
}
