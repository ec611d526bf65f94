//! Assigns frames to lanes. Frames keep their order only within a lane.

use crate::architecture::ownership::peer::admin_frame::AdminFrame;
use crate::architecture::ownership::peer::frame::{Frame, SegmentFrame};
use crate::architecture::ownership::peer::link_frame::LinkLane;
use crate::membership::{META, ShardMap};
use crate::raft;

impl Frame {
    /// The frame's lane. `None` for a control frame, which is small and overtakes all queued frames.
    pub(super) fn lane(&self, placement: ShardMap) -> Option<LinkLane> {
        Some(match self {
            Frame::Raft { shard, message } => {
                return raft::is_ordered(message).then_some(LinkLane::Log(*shard));
            }
            Frame::Segment(frame) => {
                return (!matches!(**frame, SegmentFrame::Fetch(..))).then_some(LinkLane::Files);
            }
            Frame::Admin(frame) => match &**frame {
                AdminFrame::ChangeSettings { .. }
                | AdminFrame::Export { .. }
                | AdminFrame::MetadataRequest { .. } => LinkLane::ToLeader(META),
                AdminFrame::SettingsChanged { .. } | AdminFrame::MetadataUpdate(_) => {
                    LinkLane::FromLeader(META)
                }
                AdminFrame::Exchanges { session, .. } => LinkLane::FromLeader(session.session_id.shard()),
                AdminFrame::Exported { .. } | AdminFrame::Archive(_) => LinkLane::Files,
            },
            Frame::Request { shard, .. }
            | Frame::StreamQueue { shard, .. }
            | Frame::FlushStream { shard, .. }
            | Frame::StreamCleanQueue { shard, .. }
            | Frame::Qos0PublishInTerm { shard, .. }
            | Frame::Returned { shard, .. }
            | Frame::Expedite { shard }
            | Frame::Drained { shard, .. }
            | Frame::SessionQueryWithAge { shard, .. }
            | Frame::Recalled { shard, .. }
            | Frame::OpenConnections { shard, .. }
            | Frame::UnloggedPublish { shard, .. }
            | Frame::LeaderCheckResponse { shard, .. }
            | Frame::DelegationDeclined { shard, .. }
            | Frame::Forward { to: shard, .. } => LinkLane::ToLeader(*shard),
            Frame::DeferrableAppend { shard, .. } => LinkLane::Log(*shard),
            Frame::SessionQueryInTerm { client_id, .. } => {
                LinkLane::ToLeader(placement.session_shard(client_id))
            }
            Frame::Yielded { session } => LinkLane::ToLeader(session.session_id.shard()),
            Frame::Change { .. } | Frame::Settled { .. } => LinkLane::ToLeader(META),
            // `LeaderAnnouncement` shares the lane of pushes, so that it cannot overtake the sender's pushes
            // of earlier terms. The gateway must still see those as stale, and drop them.
            Frame::LeaderAnnouncement { shard, .. }
            | Frame::Answer { shard, .. }
            | Frame::StreamStart { shard, .. }
            | Frame::StreamFlushed { shard, .. }
            | Frame::RetainedPending { shard, .. }
            | Frame::Push { shard, .. }
            | Frame::CleanPush { shard, .. }
            | Frame::CleanPushRetry { shard, .. }
            | Frame::Qos0Push { shard, .. }
            | Frame::Qos0PushFrom { shard, .. }
            | Frame::Recall { shard, .. }
            | Frame::Drain { shard, .. }
            | Frame::Superseded { shard, .. }
            | Frame::RecordedFilters { shard, .. }
            | Frame::UserSessionResponse { shard, .. }
            | Frame::UnloggedAnswer { shard, .. }
            | Frame::UnloggedPush { shard, .. }
            | Frame::LeaderCheck { shard, .. }
            | Frame::DelegateAnswer { shard, .. }
            | Frame::Confirmed { to: shard, .. } => LinkLane::FromLeader(*shard),
            Frame::PushBatch(batch) => LinkLane::FromLeader(batch.shard()),
            Frame::Evicted { session } | Frame::Yield { session } => {
                LinkLane::FromLeader(session.session_id.shard())
            }
            Frame::EncodedMetadata(_) | Frame::Changed { .. } => LinkLane::FromLeader(META),
            Frame::Retired9(retired)
            | Frame::Retired17(retired)
            | Frame::Retired18(retired)
            | Frame::Retired19(retired)
            | Frame::Retired32(retired) => match *retired {},
            Frame::CoalescedHeartbeat { .. }
            | Frame::Renew { .. }
            | Frame::Renewed { .. }
            | Frame::Status(_)
            | Frame::Clocks(_)
            | Frame::Disk(_)
            | Frame::DiskLatency(_)
            | Frame::Hello(..)
            | Frame::StartQuery(_)
            | Frame::StartResponse { .. }
            | Frame::HandshakeRejected(_)
            | Frame::UnsupportedLevel(_)
            | Frame::Identity(_)
            | Frame::ShardKey(_)
            | Frame::Batch(_)
            | Frame::Link(_) => return None,
        })
    }

    /// Whether a timer resends this frame byte for byte, so that a copy can be dropped while one is queued.
    pub(super) fn is_repeated_verbatim(&self) -> bool {
        match self {
            Frame::Forward { .. } => true,
            Frame::Admin(frame) => matches!(**frame, AdminFrame::ChangeSettings { .. }),
            Frame::Segment(frame) => matches!(**frame, SegmentFrame::File(..)),
            _ => false,
        }
    }
}
