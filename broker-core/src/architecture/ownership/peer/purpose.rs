//! Assigns a [`Purpose`] to each frame.

use super::frame::Frame;
use super::link_frame::LinkFrame;
use crate::architecture::traffic::Purpose;
use crate::base::feature_level::FeatureLevel;
use crate::raft;
use crate::replication::local::decode_entry;
use crate::shard::{Op, PeerOp, Verdict};

/// Calls `count` for an encoded frame, or for each frame of a batch.
pub(in crate::architecture) fn split_by_purpose(bytes: &[u8], count: &mut dyn FnMut(Purpose, usize)) {
    match Frame::decode(FeatureLevel::NEWEST, bytes) {
        Ok(Frame::Batch(frames)) => {
            frames.iter().for_each(|frame| split_by_purpose(frame, count));
            count(Purpose::Upkeep, bytes.len() - frames.iter().map(|frame| frame.len()).sum::<usize>());
        }
        Ok(frame) => count(of_frame(&frame), bytes.len()),
        Err(_) => count(Purpose::Upkeep, bytes.len()),
    }
}

fn of_frame(frame: &Frame) -> Purpose {
    match frame {
        Frame::Raft { message, .. } | Frame::DeferrableAppend { message, .. } => of_raft_message(message),
        Frame::Request { op, .. } => of_op(op),
        Frame::Forward { op, .. } => of_peer_op(op),
        Frame::Answer {
            verdict:
                Verdict::Attached { .. }
                | Verdict::AttachedSince { .. }
                | Verdict::Subscribed(_)
                | Verdict::Unsubscribed(_)
                | Verdict::Touched
                | Verdict::Hearing { .. },
            ..
        }
        | Frame::Feed { .. }
        | Frame::FeedStart { .. }
        | Frame::HubFeed { .. }
        | Frame::Evicted { .. }
        | Frame::UserSessionResponse { .. }
        | Frame::SessionQueryInTerm { .. }
        | Frame::SessionQueryWithAge { .. }
        | Frame::Superseded { .. }
        | Frame::Recall { .. }
        | Frame::Recalled { .. }
        | Frame::Yield { .. }
        | Frame::Yielded { .. } => Purpose::Subscriptions,
        Frame::Answer { .. }
        | Frame::Push { .. }
        | Frame::PushBatch(_)
        | Frame::HubPush { .. }
        | Frame::HubPushRetry { .. }
        | Frame::VolatileInTerm { .. }
        | Frame::VolatilePush { .. }
        | Frame::VolatilePushFrom { .. }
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
        | Frame::Link(LinkFrame::Chunk { .. }) => Purpose::Data,
        _ => Purpose::Upkeep,
    }
}

/// An append has the purpose of its largest entry. One without entries, and a response, belong to entries
/// that they do not name, and count as data.
fn of_raft_message(message: &[u8]) -> Purpose {
    let Some(entries) = raft::replicated_entries(message) else { return Purpose::Upkeep };
    let Some(largest) = entries.iter().max_by_key(|entry| entry.len()) else { return Purpose::Data };
    decode_entry(largest).map_or(Purpose::Upkeep, |entry| of_op(&entry.op))
}

fn of_op(op: &Op) -> Purpose {
    match op {
        Op::Peer(op) => of_peer_op(op),
        Op::Publish(_)
        | Op::PublishAgain { .. }
        | Op::Release { .. }
        | Op::Progress { .. }
        | Op::ProgressBatch(_)
        | Op::Heard { .. }
        | Op::AskTaken { .. }
        | Op::Backlog(_)
        | Op::Will(_)
        | Op::Retained(_) => Purpose::Data,
        Op::Attach(_)
        | Op::AttachAs { .. }
        | Op::Own { .. }
        | Op::Adopt { .. }
        | Op::Detach(_)
        | Op::Connection(_)
        | Op::Subscribe { .. }
        | Op::Unsubscribe { .. }
        | Op::Hear { .. }
        | Op::Unhear { .. }
        | Op::Touch { .. }
        | Op::StreamConfirmed { .. }
        | Op::SetReadRules { .. } => Purpose::Subscriptions,
        _ => Purpose::Upkeep,
    }
}

fn of_peer_op(op: &PeerOp) -> Purpose {
    match op {
        PeerOp::Publish { .. } | PeerOp::PublishDue { .. } => Purpose::Data,
        _ => Purpose::Subscriptions,
    }
}
