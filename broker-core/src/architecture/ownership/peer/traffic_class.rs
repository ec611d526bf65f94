//! Assigns a [`TrafficClass`] to each frame.

use super::frame::Frame;
use super::link_frame::LinkFrame;
use crate::architecture::traffic::TrafficClass;
use crate::base::feature_level::FeatureLevel;
use crate::raft;
use crate::replication::local::decode_entry;
use crate::shard::{ApplyResult, CrossShardOp, Op};

/// Calls `count` for an encoded frame, or for each frame of a batch.
pub(in crate::architecture) fn split_by_purpose(bytes: &[u8], count: &mut dyn FnMut(TrafficClass, usize)) {
    match Frame::decode(FeatureLevel::NEWEST, bytes) {
        Ok(Frame::Batch(frames)) => {
            frames.iter().for_each(|frame| split_by_purpose(frame, count));
            count(TrafficClass::Upkeep, bytes.len() - frames.iter().map(|frame| frame.len()).sum::<usize>());
        }
        Ok(frame) => count(of_frame(&frame), bytes.len()),
        Err(_) => count(TrafficClass::Upkeep, bytes.len()),
    }
}

fn of_frame(frame: &Frame) -> TrafficClass {
    match frame {
        Frame::Raft { message, .. } | Frame::DeferrableAppend { message, .. } => of_raft_message(message),
        Frame::Request { op, .. } => of_op(op),
        Frame::Forward { op, .. } => of_peer_op(op),
        Frame::Answer {
            verdict:
                ApplyResult::Attached { .. }
                | ApplyResult::AttachedSince { .. }
                | ApplyResult::Subscribed(_)
                | ApplyResult::Unsubscribed(_)
                | ApplyResult::Touched
                | ApplyResult::CleanBatch(_)
                | ApplyResult::Hearing { .. },
            ..
        }
        | Frame::StreamQueue { .. }
        | Frame::StreamStart { .. }
        | Frame::StreamCleanQueue { .. }
        | Frame::Evicted { .. }
        | Frame::UserSessionResponse { .. }
        | Frame::SessionQueryInTerm { .. }
        | Frame::SessionQueryWithAge { .. }
        | Frame::Superseded { .. }
        | Frame::Recall { .. }
        | Frame::Recalled { .. }
        | Frame::Yield { .. }
        | Frame::Yielded { .. } => TrafficClass::Subscriptions,
        Frame::Answer { .. }
        | Frame::Push { .. }
        | Frame::PushBatch(_)
        | Frame::CleanPush { .. }
        | Frame::CleanPushRetry { .. }
        | Frame::Qos0PublishInTerm { .. }
        | Frame::Qos0Push { .. }
        | Frame::Qos0PushFrom { .. }
        | Frame::Returned { .. }
        | Frame::UnloggedPublish { .. }
        | Frame::UnloggedAnswer { .. }
        | Frame::UnloggedPush { .. }
        | Frame::LeaderCheck { .. }
        | Frame::LeaderCheckResponse { .. }
        | Frame::DelegateAnswer { .. }
        | Frame::DelegationDeclined { .. }
        | Frame::Expedite { .. }
        | Frame::Segment(_)
        | Frame::Link(LinkFrame::Chunk { .. }) => TrafficClass::Data,
        _ => TrafficClass::Upkeep,
    }
}

/// An append has the purpose of its largest entry. One without entries, and a response, belong to entries
/// that they do not name, and count as data.
fn of_raft_message(message: &[u8]) -> TrafficClass {
    let Some(entries) = raft::replicated_entries(message) else { return TrafficClass::Upkeep };
    let Some(largest) = entries.iter().max_by_key(|entry| entry.len()) else { return TrafficClass::Data };
    decode_entry(largest).map_or(TrafficClass::Upkeep, |entry| of_op(&entry.op))
}

fn of_op(op: &Op) -> TrafficClass {
    match op {
        Op::Peer(op) => of_peer_op(op),
        Op::Publish(_)
        | Op::RetryUnlogged { .. }
        | Op::Release { .. }
        | Op::Progress { .. }
        | Op::ProgressBatch(_)
        | Op::CleanProgress { .. }
        | Op::AskTaken { .. }
        | Op::Backlog(_)
        | Op::Will(_)
        | Op::Retained(_) => TrafficClass::Data,
        Op::Attach(_)
        | Op::AttachAs { .. }
        | Op::Own { .. }
        | Op::Adopt { .. }
        | Op::Detach(_)
        | Op::Connection(_)
        | Op::Subscribe { .. }
        | Op::Unsubscribe { .. }
        | Op::SubscribeClean { .. }
        | Op::UnsubscribeClean { .. }
        | Op::CleanBatch(_)
        | Op::Touch { .. }
        | Op::StreamConfirmed { .. }
        | Op::SetReadRules { .. } => TrafficClass::Subscriptions,
        _ => TrafficClass::Upkeep,
    }
}

fn of_peer_op(op: &CrossShardOp) -> TrafficClass {
    match op {
        CrossShardOp::Publish { .. } | CrossShardOp::PublishDue { .. } => TrafficClass::Data,
        _ => TrafficClass::Subscriptions,
    }
}
