//! Validates frames from peers before they are handled, because the sender may be faulty.

use super::frame::{Frame, Qos0Recipient};
use super::link_frame::LinkFrame;
use crate::base::ids::{NodeId, QueuePos, ShardId};
use crate::membership::{META, ShardMap};
use crate::shard::{ApplyResult, FencingToken, GatewayId, Op, ShardSet};

impl Frame {
    /// Whether all shard IDs and counters in the frame are in range, and a gateway's request names
    /// the sender's own gateway.
    pub(crate) fn is_valid(&self, sender: NodeId, placement: ShardMap) -> bool {
        let is_shard = |shard: ShardId| shard.0 < placement.shards();
        let is_group = |group: ShardId| is_shard(group) || group == META;
        let is_session = |session: &FencingToken| is_shard(session.session_id.shard());
        let are_shards = |shards: ShardSet| shards.iter().all(is_shard);
        let is_own = |gateway: &GatewayId| gateway.node == sender;
        let are_targets =
            |targets: &[Qos0Recipient]| targets.iter().all(|target| is_session(&target.session));
        match self {
            Frame::Raft { shard: group, .. }
            | Frame::LeaderAnnouncement { shard: group, .. }
            | Frame::Settled { group, .. } => is_group(*group),
            Frame::Status(status) => status.led.keys().copied().all(is_group),
            Frame::Request { shard, gateway, op, .. } => {
                let touched = if let Op::Touch { shard, .. } = op { *shard } else { *shard };
                is_shard(*shard) && is_shard(touched) && is_own(gateway)
            }
            Frame::StreamCleanQueue { shard, gateway, .. } | Frame::Renew { shard, gateway, .. } => {
                is_shard(*shard) && is_own(gateway)
            }
            Frame::Answer { shard, verdict, .. } => {
                let of_attach = match verdict {
                    ApplyResult::Attached { session, consuming, touched, .. } => {
                        is_session(session) && are_shards(*consuming) && are_shards(*touched)
                    }
                    _ => true,
                };
                is_shard(*shard) && of_attach
            }
            Frame::Push { shard, session, first, items, .. } => {
                is_shard(*shard) && is_session(session) && fits_range(*first, items.len())
            }
            Frame::CleanPush { shard, first, items, .. } => {
                is_shard(*shard) && fits_range(*first, items.len())
            }
            Frame::StreamQueue { shard, session, .. }
            | Frame::StreamStart { shard, session, .. }
            | Frame::Qos0PublishInTerm { shard, session, .. }
            | Frame::FlushStream { shard, session }
            | Frame::StreamFlushed { shard, session }
            | Frame::RetainedPending { shard, session, .. }
            | Frame::Recall { shard, session }
            | Frame::Recalled { shard, session } => is_shard(*shard) && is_session(session),
            Frame::Evicted { session } | Frame::Yield { session } | Frame::Yielded { session } => {
                is_session(session)
            }
            Frame::Qos0Push { shard, targets, .. } | Frame::Returned { shard, targets, .. } => {
                is_shard(*shard) && are_targets(targets)
            }
            Frame::Qos0PushFrom { publisher, shard, targets, .. } => {
                is_session(publisher) && is_shard(*shard) && are_targets(targets)
            }
            Frame::OpenConnections { shard, sessions } => is_shard(*shard) && sessions.iter().all(is_session),
            Frame::Renewed { shard, last, .. } => is_shard(*shard) && *last < u64::MAX,
            Frame::Forward { from, to, sequence, .. } => {
                is_shard(*from) && is_shard(*to) && *sequence < u64::MAX
            }
            Frame::Confirmed { from, to, upto } => is_shard(*from) && is_shard(*to) && *upto < u64::MAX,
            Frame::UnloggedPublish { shard, gateway, first, publishes, .. } => {
                is_shard(*shard)
                    && is_own(gateway)
                    && publishes.iter().all(|publish| is_session(&publish.session))
                    && first.checked_add(publishes.len() as u64).is_some()
            }
            Frame::CleanPushRetry { shard, position, .. } => is_shard(*shard) && fits_range(*position, 1),
            Frame::UnloggedPush { shard, from, messages, .. } => {
                is_shard(*shard) && messages.iter().all(|item| usize::from(item.from) < from.len())
            }
            Frame::UnloggedAnswer { shard, .. }
            | Frame::LeaderCheck { shard, .. }
            | Frame::DeferrableAppend { shard, .. }
            | Frame::Expedite { shard }
            | Frame::Drain { shard, .. }
            | Frame::Superseded { shard, .. }
            | Frame::RecordedFilters { shard, .. }
            | Frame::Drained { shard, .. }
            | Frame::SessionQueryWithAge { shard, .. }
            | Frame::LeaderCheckResponse { shard, .. }
            | Frame::DelegateAnswer { shard, .. }
            | Frame::DelegationDeclined { shard, .. }
            | Frame::UserSessionResponse { shard, .. } => is_shard(*shard),
            Frame::CoalescedHeartbeat { shards, .. } => are_shards(*shards),
            Frame::Clocks(reports) => reports.iter().all(|report| is_shard(report.shard)),
            Frame::Disk(status) => status.stalled.keys().copied().all(is_shard),
            Frame::Retired9(retired)
            | Frame::Retired17(retired)
            | Frame::Retired18(retired)
            | Frame::Retired19(retired)
            | Frame::Retired32(retired) => match *retired {},
            Frame::Link(LinkFrame::Chunk { lane, .. }) => lane.is_valid(placement),
            Frame::EncodedMetadata(_)
            | Frame::Link(_)
            | Frame::SessionQueryInTerm { .. }
            | Frame::Admin(_)
            | Frame::Segment(_)
            | Frame::ShardKey(_)
            | Frame::DiskLatency(_)
            | Frame::Identity(_)
            | Frame::UnsupportedLevel(_)
            | Frame::Change { .. }
            | Frame::Changed { .. }
            | Frame::Hello(..)
            | Frame::StartQuery(_)
            | Frame::StartResponse { .. }
            | Frame::HandshakeRejected(_) => true,
            // Batches are split before validation, and each frame in them is validated separately.
            Frame::PushBatch(_) | Frame::Batch(_) => false,
        }
    }
}

/// Whether the position after `items` items starting at `first` does not overflow.
fn fits_range(first: QueuePos, items: usize) -> bool {
    first.0.checked_add(items as u64).is_some()
}

#[cfg(test)]
mod tests {
    use super::{
        ApplyResult, FencingToken, Frame, GatewayId, NodeId, Op, QueuePos, ShardId, ShardMap, ShardSet,
    };
    use crate::base::ids::{SessionEpoch, SessionId};
    use crate::base::time::{Instant, WallTime};

    const SENDER: NodeId = NodeId(2);

    fn is_valid(frame: &Frame) -> bool {
        frame.is_valid(SENDER, ShardMap::new(4))
    }

    fn session(shard: u64) -> FencingToken {
        FencingToken { session_id: SessionId(shard << 48 | 1), epoch: SessionEpoch(1) }
    }

    fn gateway(node: u32) -> GatewayId {
        GatewayId { node: NodeId(node), boot_epoch: 1, generation: 0 }
    }

    fn request(shard: u16, touched: u16, node: u32) -> Frame {
        Frame::Request {
            shard: ShardId(shard),
            gateway: gateway(node),
            sequence: 1,
            answered: 1,
            wall: WallTime::default(),
            op: Op::Touch { session: session(0), shard: ShardId(touched) },
        }
    }

    fn attached(home: u64, consuming: u16) -> Frame {
        let mut shards = ShardSet::default();
        shards.insert(ShardId(consuming));
        let verdict = ApplyResult::Attached {
            session: session(home),
            present: true,
            durable: true,
            consuming: shards,
            touched: ShardSet::default(),
        };
        Frame::Answer { shard: ShardId(0), gateway: gateway(1), sequence: 1, verdict }
    }

    #[test]
    fn unknown_shard_is_rejected() {
        assert!(is_valid(&request(3, 3, 2)));
        assert!(!is_valid(&request(4, 3, 2)));
        assert!(!is_valid(&request(3, 70, 2)));
        assert!(is_valid(&attached(3, 3)));
        assert!(!is_valid(&attached(4, 3)));
        assert!(!is_valid(&attached(3, 4)));
        assert!(!is_valid(&Frame::Evicted { session: session(9) }));
    }

    #[test]
    fn request_for_another_nodes_gateway_is_rejected() {
        assert!(!is_valid(&request(3, 3, 1)));
        let at = Instant::ZERO;
        assert!(is_valid(&Frame::Renew { shard: ShardId(0), gateway: gateway(2), at }));
        assert!(!is_valid(&Frame::Renew { shard: ShardId(0), gateway: gateway(3), at }));
    }

    #[test]
    fn overflowing_counter_is_rejected() {
        let push = |first, items| Frame::CleanPush {
            shard: ShardId(0),
            gateway: gateway(1),
            wall: WallTime::default(),
            first: QueuePos(first),
            items: vec![super::super::frame::CleanQueueItem { message: None, tag: None }; items],
        };
        assert!(is_valid(&push(u64::MAX - 1, 1)));
        assert!(!is_valid(&push(u64::MAX, 1)));
        let confirmed = |upto| Frame::Confirmed { from: ShardId(0), to: ShardId(1), upto };
        assert!(is_valid(&confirmed(7)) && !is_valid(&confirmed(u64::MAX)));
    }
}
