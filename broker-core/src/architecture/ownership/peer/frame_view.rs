//! Converts frames into [`ProbeEvent`]s.

use super::frame::{Frame, variant};
use crate::base::feature_level::FeatureLevel;
use crate::base::ids::{NodeId, QueuePos, ShardId};
use crate::gateway::outbound::queue_cache::PushedItem;
use crate::membership::ShardMap;
use crate::probe::{FrameView, ProbeEvent};
use crate::raft::{self, StepError};
use crate::shard::Op;
use bytes::Bytes;

/// The probe for a Raft message that a replica of `group` has rejected.
pub(crate) fn rejected_raft_message(
    from: NodeId,
    group: ShardId,
    message: &[u8],
    error: StepError,
) -> ProbeEvent {
    let kind = raft::describe_message(message).map(|kind| format!(" ({kind})")).unwrap_or_default();
    let frame = format!("a Raft message of group {group}{kind}");
    ProbeEvent::FrameRejected { from, frame, reason: error.to_string() }
}

/// The probe for a frame that has failed validation.
pub(crate) fn invalid_frame(from: NodeId, frame: &Frame) -> ProbeEvent {
    let reason = "a shard, a counter, a gateway ID or the directory in it is invalid".to_owned();
    ProbeEvent::FrameRejected { from, frame: format!("a {} frame", kind(frame)), reason }
}

/// The probe for bytes that this node cannot decode. `receiver` and `sender` are the highest feature
/// levels of the two binaries.
pub(crate) fn undecodable_frame(
    from: NodeId,
    bytes: &[u8],
    receiver: FeatureLevel,
    sender: Option<FeatureLevel>,
) -> ProbeEvent {
    let Ok(frame) = Frame::decode(FeatureLevel::NEWEST, bytes) else {
        let reason = "it cannot be decoded at any feature level".to_owned();
        return ProbeEvent::FrameRejected {
            from,
            frame: format!("a frame of {} bytes", bytes.len()),
            reason,
        };
    };
    let sender = sender.map(|level| format!(" (the sender's supports level {level})")).unwrap_or_default();
    let reason = format!(
        "the frame requires feature level {}, and the receiver's binary supports levels up to {receiver}{sender}",
        frame.level()
    );
    ProbeEvent::FrameRejected { from, frame: format!("a {} frame", kind(&frame)), reason }
}

/// The name of a frame's variant, with the part of its content that determines its feature level.
fn kind(frame: &Frame) -> String {
    let content = match frame {
        Frame::Request { op, .. } => variant(op),
        Frame::Forward { op, .. } => variant(op),
        Frame::Answer { verdict, .. } => variant(verdict),
        Frame::Change { change, .. } => variant(change),
        Frame::Qos0PublishInTerm { .. } => "QoS 0 publish".to_owned(),
        _ => return variant(frame),
    };
    format!("{} ({content})", variant(frame))
}

impl Frame {
    /// Summarizes the frame for the simulator. `None` for frames that concern no client, such as Raft
    /// messages.
    pub(crate) fn view(&self, placement: ShardMap) -> Option<Box<FrameView>> {
        let of = |kind, shard: &ShardId| FrameView { kind, shard: *shard, ..FrameView::default() };
        let of_session = |kind, shard, session: &_| FrameView { session: Some(*session), ..of(kind, shard) };
        let unqueued = |kind, shard, payloads: Vec<&Bytes>| FrameView {
            items: payloads.into_iter().map(|payload| (payload.clone(), None)).collect(),
            ..of(kind, shard)
        };
        Some(Box::new(match self {
            Frame::Request { shard, gateway, sequence, op, .. } => FrameView {
                request: Some((*gateway, *sequence)),
                op: Some(op.clone()),
                ..of("Request", shard)
            },
            Frame::Answer { shard, gateway, sequence, verdict } => FrameView {
                request: Some((*gateway, *sequence)),
                verdict: Some(verdict.clone()),
                ..of("Answer", shard)
            },
            Frame::Forward { to, op, .. } => {
                FrameView { op: Some(Op::Peer(op.clone())), ..of("Forward", to) }
            }
            Frame::StreamQueue { shard, session, next } => FrameView {
                number: next.map(|next| ("from position", next.0)),
                ..of_session("StreamQueue", shard, session)
            },
            Frame::StreamStart { shard, session, base, .. } => FrameView {
                number: Some(("at position", base.0)),
                ..of_session("StreamStart", shard, session)
            },
            Frame::Push { shard, session, first, items, .. } => {
                let items = items.iter().zip(first.0..).filter_map(|(pushed, position)| match pushed {
                    PushedItem::Message { message, .. } => {
                        Some((message.payload.clone(), Some(QueuePos(position))))
                    }
                    PushedItem::Release | PushedItem::Done => None,
                });
                let number = Some(("from position", first.0));
                FrameView { number, items: items.collect(), ..of_session("Push", shard, session) }
            }
            Frame::StreamCleanQueue { shard, next, .. } => {
                FrameView { number: Some(("from position", next.0)), ..of("StreamCleanQueue", shard) }
            }
            Frame::CleanPush { shard, first, items, .. } => {
                let items = items.iter().zip(first.0..).filter_map(|(pushed, position)| {
                    Some((pushed.message.as_ref()?.payload.clone(), Some(QueuePos(position))))
                });
                let number = Some(("from position", first.0));
                FrameView { number, items: items.collect(), ..of("CleanPush", shard) }
            }
            Frame::CleanPushRetry { shard, position, message, .. } => FrameView {
                items: vec![(message.payload.clone(), Some(*position))],
                ..of("CleanPushRetry", shard)
            },
            Frame::Qos0PublishInTerm { shard, message, .. } => {
                unqueued("Qos0Publish", shard, vec![&message.payload])
            }
            Frame::Qos0Push { shard, message, .. } | Frame::Qos0PushFrom { shard, message, .. } => {
                unqueued("Qos0Push", shard, vec![&message.payload])
            }
            Frame::Returned { shard, message, .. } => unqueued("Returned", shard, vec![&message.payload]),
            Frame::UnloggedPublish { shard, publishes, .. } => {
                unqueued("UnloggedPublish", shard, publishes.iter().map(|it| &it.message.payload).collect())
            }
            Frame::UnloggedPush { shard, messages, .. } => {
                unqueued("UnloggedPush", shard, messages.iter().map(|it| &it.message.payload).collect())
            }
            Frame::SessionQueryWithAge { client_id, .. } | Frame::SessionQueryInTerm { client_id, .. } => {
                FrameView {
                    client_id: Some(client_id.clone()),
                    ..of("SessionQuery", &placement.session_shard(client_id))
                }
            }
            Frame::UserSessionResponse { shard, client_id, .. } => {
                FrameView { client_id: Some(client_id.clone()), ..of("SessionResponse", shard) }
            }
            Frame::LeaderAnnouncement { shard, term } => {
                FrameView { number: Some(("term", term.0)), ..of("LeaderAnnouncement", shard) }
            }
            Frame::OpenConnections { shard, .. } => of("OpenConnections", shard),
            Frame::Evicted { session } => of_session("Evicted", &session.session_id.shard(), session),
            Frame::Yield { session } => of_session("Yield", &session.session_id.shard(), session),
            Frame::Yielded { session } => of_session("Yielded", &session.session_id.shard(), session),
            _ => return None,
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::{FeatureLevel, Frame, NodeId, ProbeEvent, ShardId, undecodable_frame};
    use crate::base::ids::Term;

    const THIRD: FeatureLevel = FeatureLevel::THIRD;

    fn query() -> Frame {
        Frame::LeaderCheck { shard: ShardId(0), term: Term(1), upto: 1 }
    }

    #[test]
    fn an_undecodable_frame_is_named_with_the_feature_levels() {
        let probe = undecodable_frame(NodeId(2), &query().encode(), FeatureLevel::FIRST, Some(THIRD));
        let ProbeEvent::FrameRejected { frame, reason, .. } = probe else { panic!("{probe:?}") };
        assert_eq!(frame, "a LeaderCheck frame");
        assert_eq!(
            reason,
            "the frame requires feature level 2, and the receiver's binary supports levels up to 1 (the \
             sender's supports level 3)"
        );
    }
}
