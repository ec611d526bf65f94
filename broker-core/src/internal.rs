//! Implementation modules, for the other crates and the tests of this workspace.
//!
//! **Not covered by the compatibility promise:** anything here may change in any commit.

/// The records of devices and topics.
pub mod activity {
    pub use crate::activity::*;
    pub use crate::broker::diagnostics::Diagnostics;
}

/// Administrative commands and the replicated settings.
pub mod admin {
    pub use crate::admin::*;
    pub use crate::broker::admin::{of, of_mut};
    pub use crate::message::dead_letters::store_of_session;

    /// Read-only access to a node's clients, sessions and messages.
    pub mod browse {
        pub use crate::broker::browse::*;
    }
}

/// The state machine of the alerts.
pub mod alerts {
    pub use crate::alerts::*;
}

/// Arrival times, queued QoS 0 and recording subscriptions.
pub mod annotation {
    pub use crate::gateway::annotator::MessageOptions;
    pub use crate::message::annotation::ARRIVAL_PROPERTY;
    pub use crate::message::recording::{GAP_TOPIC, RECORDING_ID};
}

/// The archive's data, its requests, and the jobs of its store.
pub mod archive {
    pub use crate::archive::api::{
        ArchiveInput, ArchiveOptions, ArchiveOutput, ArchiveRequest, ArchiveResponse, ArchiveResult,
        ArchiveTimer, CopyId, CopyReport, FilterAddition, ImportCoverageRequest, ImportedPage, QueryOutput,
    };
    pub use crate::archive::budget::DiskSample;
    pub use crate::archive::conformance;
    pub use crate::archive::copy_state::{CopyCoverage, CopyState, QueueState};
    pub use crate::archive::counts::{ImportResult, ReadingCount};
    pub use crate::archive::error::{ArchiveError, CopyError, CopyProblem, Incompleteness, StoreError};
    pub use crate::archive::exclusions::{ExcludedPeriod, RowExclusions};
    pub use crate::archive::gaps::{ArchiveGap, GapReason};
    pub use crate::archive::inventory::{ArchiveInventory, DAY_MS, Digest, HOUR_MS, HourDigests, scrub_step};
    pub use crate::archive::policy::{
        ArchiveFilter, ArchiveImport, ArchivePolicy, ArrivalPeriod, Deletion, DeletionSelector, FilterPause,
        RetentionRule, can_record,
    };
    pub use crate::archive::row::{
        LATEST_MS, Row, RowCursor, RowPage, RowRange, properties_json, row_checksum,
    };
    pub use crate::archive::store::{
        OpenRequest, QueryChunk, ReadJob, SealedUsage, StoreJob, StoreReply, StoreResult, StoreUsage,
        WriteJob, WriteReply,
    };
    pub use crate::archive::tail::{TailDemand, TailLength, TailPage, TailRequest};
}

pub mod architecture {
    pub use crate::architecture::*;
}

/// Backup, restore and salvage.
pub mod backup {
    pub use crate::backup::*;
}

pub mod base {
    pub use crate::base::*;
}

/// The driver's interface to the bridges.
pub mod bridge {
    pub use crate::bridge::config::{BridgeConfig, BridgeProtocol, RULES_MAX, Rule};
    pub use crate::bridge::members::MemberReport;
    pub use crate::bridge::port::{ConfiguredBridge, SocketCommand, SocketEvent, SocketId};
    pub use crate::bridge::status::{BridgeCounters, BridgeState, BridgeStatus};
    pub use crate::broker::bridges::{BridgeHandle, statuses};
    pub use crate::message::dead_letters::DeadLetter;
}

pub mod gateway {
    pub use crate::gateway::*;
}

/// Read-only access to the internals of a node, for the simulator's state monitor.
pub mod inspect {
    pub use crate::architecture::inspect::{LeaderView, NodeInspector, ReplicaView, StateView, StreamView};
    pub use crate::architecture::ownership::inspect::{
        apply_meta_entry, batched_frames, obsolete_claim, raft_claim, restore_meta,
    };
    pub use crate::gateway::inspect::QueueView;
    pub use crate::membership::metadata::MetadataUpdate;
    pub use crate::raft::{RaftView, SenderStateClaim};
    pub use crate::replication::node_log::inspect::{
        MemberMetadata, MemberRecord, MemberSnapshot, MetadataChange,
    };
    pub use crate::shard::state::inspect::StateDifference;
}

/// The pacing of a driver's event loop.
pub mod latency_budget {
    pub use crate::broker::latency_budget::{BUDGET_MS_MAX, LoopPacer};
}

#[cfg(feature = "simulation")]
pub mod markers {
    pub use crate::markers::{BuggifyPoint, HooksGuard, Marker, SimulationHooks, install};
    pub use crate::markers::{Threshold, ThresholdGuard, lower_thresholds, with_election_ticks};
    pub use crate::variants::CoveredVariant;
}

pub mod message {
    pub use crate::message::*;
}

pub mod probe {
    pub use crate::probe::{FrameView, ProbeEvent};
    pub use crate::shard::backlog::probe::BacklogProbe;
}

pub mod raft {
    pub use crate::raft::*;
}

pub mod replication {
    pub use crate::replication::*;
}

pub mod shard {
    pub use crate::shard::*;
}

pub mod topic {
    pub use crate::topic::*;
}

/// The rules for the values of readings, and their findings.
pub mod values {
    pub use crate::values::*;
}

/// The driver's interface to message segments.
pub mod backlog {
    pub use crate::architecture::segment_files::{SegmentFile, SegmentFiles};
    pub use crate::base::backlog_policy::{BacklogOptions, BacklogPolicy, Overflow};
    pub use crate::wal::message_files::{
        SegmentCompletion, SegmentExtent, SegmentId, SegmentIoQueues, SegmentRequest,
    };
}
