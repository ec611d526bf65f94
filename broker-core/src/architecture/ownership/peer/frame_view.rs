//! Converts frames into [`Probe`]s.

use super::frame::{Frame, variant};
use crate::base::feature_level::FeatureLevel;
use crate::base::ids::{NodeId, Position, ShardId};
use crate::gateway::outbound::queue_cache::Pushed;
use crate::membership::Placement;
use crate::message::Message;
use crate::probe::{FrameView, ItemView, Probe};
use crate::raft::{self, StepError};
use crate::shard::UnloggedPublishId;
use std::rc::Rc;

/// The probe for a Raft message that a replica of `group` has rejected.
pub(crate) fn rejected_raft_message(from: NodeId, group: ShardId, message: &[u8], error: StepError) -> Probe {
    let kind = raft::describe_message(message).map(|kind| format!(" ({kind})")).unwrap_or_default();
    let frame = format!("a Raft message of group {group}{kind}");
    Probe::FrameRejected { from, frame, reason: error.to_string() }
}

/// The probe for a frame that has failed validation.
pub(crate) fn invalid_frame(from: NodeId, frame: &Frame) -> Probe {
    let reason = "a shard, a counter, a gateway ID or the directory in it is invalid".to_owned();
    Probe::FrameRejected { from, frame: format!("a {} frame", kind(frame)), reason }
}

/// The probe for bytes that this node cannot decode. `receiver` and `sender` are the highest feature
/// levels of the two binaries.
pub(crate) fn undecodable_frame(
    from: NodeId,
    bytes: &[u8],
    receiver: FeatureLevel,
    sender: Option<FeatureLevel>,
) -> Probe {
    let Ok(frame) = Frame::decode(FeatureLevel::NEWEST, bytes) else {
        let reason = "it cannot be decoded at any feature level".to_owned();
        return Probe::FrameRejected { from, frame: format!("a frame of {} bytes", bytes.len()), reason };
    };
    let sender = sender.map(|level| format!(" (the sender's supports level {level})")).unwrap_or_default();
    let reason = format!(
        "the frame requires feature level {}, and the receiver's binary supports levels up to {receiver}{sender}",
        frame.level()
    );
    Probe::FrameRejected { from, frame: format!("a {} frame", kind(&frame)), reason }
}

/// The probe for an outgoing frame that requires more than `supported`, the highest feature level of the
/// receiver's binary. `active` is the cluster's feature level.
pub(super) fn frame_above_level(
    to: NodeId,
    frame: &Frame,
    supported: Option<FeatureLevel>,
    active: FeatureLevel,
) -> Option<Probe> {
    let required = frame.level();
    (required > supported?).then(|| Probe::FrameAboveLevel { to, kind: kind(frame), required, active })
}

/// The name of a frame's variant, with the part of its content that determines its feature level.
fn kind(frame: &Frame) -> String {
    let content = match frame {
        Frame::Request { op, .. } => variant(op),
        Frame::Forward { op, .. } => variant(op),
        Frame::Answer { verdict, .. } => variant(verdict),
        Frame::Change { change, .. } => variant(change),
        Frame::Volatile { .. } | Frame::VolatileInTerm { .. } => "QoS 0 publish".to_owned(),
        _ => return variant(frame),
    };
    format!("{} ({content})", variant(frame))
}

impl Frame {
    /// `None` for frames that concern no client, such as Raft messages.
    pub(crate) fn view(&self, placement: Placement) -> Option<Box<FrameView>> {
        let of = |kind, shard: &ShardId| FrameView { kind, shard: Some(*shard), ..FrameView::default() };
        let item = |message: &Rc<Message>, position, unlogged_id| ItemView {
            message: message.clone(),
            position,
            unlogged_id,
        };
        let qos0 =
            |kind, shard, message| FrameView { items: vec![item(message, None, None)], ..of(kind, shard) };
        let mut view = match self {
            Frame::Request { shard, sequence, op, .. } => FrameView {
                number: Some(*sequence),
                op: Some(op.clone()),
                items: op.publish().iter().map(|publish| item(&publish.message, None, None)).collect(),
                ..of("Request", shard)
            },
            Frame::Answer { shard, sequence, verdict, .. } => {
                FrameView { number: Some(*sequence), verdict: Some(verdict.clone()), ..of("Answer", shard) }
            }
            Frame::Feed { shard, next, .. } => {
                FrameView { number: next.map(|next| next.0), ..of("Feed", shard) }
            }
            Frame::FeedStart { shard, base, .. } => {
                FrameView { number: Some(base.0), ..of("FeedStart", shard) }
            }
            Frame::Push { shard, first, end, items, .. } => {
                let items = items.iter().zip(first.0..).filter_map(|(pushed, position)| match pushed {
                    Pushed::Message { message, .. } => Some(item(message, Some(Position(position)), None)),
                    Pushed::Release | Pushed::Done => None,
                });
                FrameView { number: Some(end.0), items: items.collect(), ..of("Push", shard) }
            }
            Frame::HubFeed { shard, next, .. } => FrameView { number: Some(next.0), ..of("HubFeed", shard) },
            Frame::HubPush { shard, first, items, .. } => {
                let items = items.iter().zip(first.0..).filter_map(|(pushed, position)| {
                    Some(item(pushed.message.as_ref()?, Some(Position(position)), None))
                });
                FrameView { items: items.collect(), ..of("HubPush", shard) }
            }
            Frame::HubPushRetry { shard, position, message, unlogged_id, .. } => FrameView {
                items: vec![item(message, Some(*position), Some(*unlogged_id))],
                ..of("HubPushRetry", shard)
            },
            Frame::Volatile { shard, message, .. } | Frame::VolatileInTerm { shard, message, .. } => {
                qos0("Volatile", shard, message)
            }
            Frame::VolatilePush { shard, message, .. } => qos0("VolatilePush", shard, message),
            Frame::VolatilePushFrom { shard, message, .. } => qos0("VolatilePushFrom", shard, message),
            Frame::Returned { shard, message, .. } => qos0("Returned", shard, message),
            Frame::UnloggedPublish { shard, gateway, first, publishes, .. } => {
                let items = publishes.iter().zip(*first..).map(|(publish, number)| {
                    item(&publish.message, None, Some(UnloggedPublishId { gateway: *gateway, number }))
                });
                FrameView { items: items.collect(), ..of("UnloggedPublish", shard) }
            }
            Frame::UnloggedAnswer { shard, answers, .. } => {
                FrameView { results: answers.clone(), ..of("UnloggedAnswer", shard) }
            }
            Frame::UnloggedPush { shard, from, messages, .. } => {
                let items = messages.iter().map(|pushed| {
                    let publisher = from.get(usize::from(pushed.from));
                    let id = publisher
                        .map(|(gateway, _)| UnloggedPublishId { gateway: *gateway, number: pushed.number });
                    item(&pushed.message, None, id)
                });
                FrameView { items: items.collect(), watermarks: from.clone(), ..of("UnloggedPush", shard) }
            }
            Frame::SessionQuery { shard, client_id } | Frame::UserSessionQuery { shard, client_id, .. } => {
                FrameView { client_id: Some(client_id.clone()), ..of("SessionQuery", shard) }
            }
            Frame::SessionQueryInTerm { client_id, .. } => {
                let shard = placement.session_shard(client_id);
                FrameView { client_id: Some(client_id.clone()), ..of("SessionQuery", &shard) }
            }
            Frame::SessionResponse { shard, client_id, .. }
            | Frame::UserSessionResponse { shard, client_id, .. } => {
                FrameView { client_id: Some(client_id.clone()), ..of("SessionResponse", shard) }
            }
            Frame::LeaderAnnouncement { shard, term } => {
                FrameView { number: Some(term.0), ..of("LeaderAnnouncement", shard) }
            }
            Frame::OpenConnections { shard, sessions } => {
                FrameView { open_connections: sessions.clone(), ..of("OpenConnections", shard) }
            }
            Frame::Forward { from, to, sequence, .. } => {
                FrameView { source: Some(*from), number: Some(*sequence), ..of("Forward", to) }
            }
            Frame::Confirmed { from, to, upto } => {
                FrameView { source: Some(*to), number: Some(*upto), ..of("Confirmed", from) }
            }
            Frame::Renew { shard, .. } => of("Renew", shard),
            Frame::Renewed { shard, .. } => of("Renewed", shard),
            Frame::Evicted { session } => of("Evicted", &session.incarnation.shard()),
            Frame::Yield { session } => of("Yield", &session.incarnation.shard()),
            Frame::Yielded { session } => of("Yielded", &session.incarnation.shard()),
            _ => return None,
        };
        self.add_common_fields(&mut view);
        Some(Box::new(view))
    }

    fn add_common_fields(&self, view: &mut FrameView) {
        if let Frame::Request { gateway, .. }
        | Frame::Answer { gateway, .. }
        | Frame::HubFeed { gateway, .. }
        | Frame::HubPush { gateway, .. }
        | Frame::HubPushRetry { gateway, .. }
        | Frame::UnloggedPublish { gateway, .. }
        | Frame::UnloggedAnswer { gateway, .. }
        | Frame::Renew { gateway, .. }
        | Frame::Renewed { gateway, .. } = self
        {
            view.gateway = Some(*gateway);
        }
        if let Frame::Feed { session, .. }
        | Frame::FeedStart { session, .. }
        | Frame::Push { session, .. }
        | Frame::Volatile { session, .. }
        | Frame::VolatileInTerm { session, .. }
        | Frame::Evicted { session }
        | Frame::Yield { session }
        | Frame::Yielded { session } = self
        {
            view.session = Some(*session);
        }
        if let Frame::Request { wall, .. }
        | Frame::Push { wall, .. }
        | Frame::HubPush { wall, .. }
        | Frame::HubPushRetry { wall, .. }
        | Frame::Volatile { wall, .. }
        | Frame::VolatileInTerm { wall, .. }
        | Frame::VolatilePush { wall, .. }
        | Frame::VolatilePushFrom { wall, .. }
        | Frame::Returned { wall, .. }
        | Frame::UnloggedPublish { wall, .. }
        | Frame::UnloggedPush { wall, .. } = self
        {
            view.wall = Some(*wall);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{FeatureLevel, Frame, NodeId, Probe, ShardId, frame_above_level, undecodable_frame};
    use crate::base::ids::Term;

    const SECOND: FeatureLevel = FeatureLevel::OWNED_SESSIONS;
    const THIRD: FeatureLevel = FeatureLevel::THIRD;

    fn query() -> Frame {
        Frame::LeaderCheck { shard: ShardId(0), term: Term(1), upto: 1 }
    }

    #[test]
    fn an_undecodable_frame_is_named_with_the_feature_levels() {
        let probe = undecodable_frame(NodeId(2), &query().encode(), FeatureLevel::FIRST, Some(THIRD));
        let Probe::FrameRejected { frame, reason, .. } = probe else { panic!("{probe:?}") };
        assert_eq!(frame, "a LeaderCheck frame");
        assert_eq!(
            reason,
            "the frame requires feature level 2, and the receiver's binary supports levels up to 1 (the \
             sender's supports level 3)"
        );
    }

    #[test]
    fn only_a_frame_above_the_level_of_its_receiver_is_reported() {
        let report = |supported| frame_above_level(NodeId(2), &query(), supported, FeatureLevel::FIRST);
        assert!(report(Some(FeatureLevel::FIRST)).is_some());
        assert!(report(Some(SECOND)).is_none() && report(None).is_none());
    }
}
