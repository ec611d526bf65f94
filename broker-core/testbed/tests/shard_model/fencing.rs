//! Fencing of late requests from superseded connections and gateways.

use super::shard::{apply, apply_peer_op, attach, gateway, publish, request, retained, session, topic_shard};
use broker_core::ids::{QueuePos, ShardId};
use broker_core::internal::shard::entry::TakeoverDeliveryState;
use broker_core::internal::shard::{ApplyResult, CrossShardOp, Op, RequestSender};
use bytes::Bytes;
use bytestring::ByteString;
use quorate_testbed::packets::topic_filter;

#[test]
fn stale_retained_publish_is_fenced() {
    let (mut state, old, new) = (topic_shard(), gateway(1, 1, 0), gateway(2, 1, 0));
    // The request through the old gateway is still in flight while the client retransmits the
    // message and then publishes a newer one.
    for payload in ["first", "second"] {
        assert_eq!(
            request(&mut state, new, publish(2, None, payload)),
            ApplyResult::Accepted { matched: false }
        );
    }
    assert_eq!(request(&mut state, old, publish(1, None, "first")), ApplyResult::Fenced);
    assert_eq!(retained(&state), Some(Bytes::from("second")));
}

#[test]
fn publish_after_session_end_is_fenced() {
    let (mut state, late) = (topic_shard(), gateway(1, 1, 0));
    apply_peer_op(&mut state, CrossShardOp::Retire { session_id: session(1).session_id });
    assert_eq!(request(&mut state, late, publish(1, Some(7), "late")), ApplyResult::Fenced);
    assert!(state.session_state(session(1).session_id).is_none());
    assert_eq!(retained(&state), None);
}

#[test]
fn newer_gateway_fences_older_ones_but_keeps_remote_bindings() {
    let mut state = topic_shard();
    let subscribe = Op::SubscribeClean { filter: topic_filter("t"), retained: false, tag: 1 };
    assert!(matches!(request(&mut state, gateway(1, 1, 0), subscribe.clone()), ApplyResult::Hearing { .. }));
    // The session attached through another shard, where the gateway has a different generation.
    let bind = CrossShardOp::Bind {
        fencing_token: session(1),
        client_id: ByteString::from("a"),
        window: 4,
        gateway: Some(gateway(1, 1, 3)),
    };
    apply_peer_op(&mut state, bind);
    assert!(matches!(request(&mut state, gateway(1, 1, 1), subscribe.clone()), ApplyResult::Hearing { .. }));
    assert!(state.clean_queue(gateway(1, 1, 0)).is_none());
    assert_eq!(request(&mut state, gateway(1, 1, 0), subscribe.clone()), ApplyResult::UnknownProducer);
    assert!(
        state
            .session_state(session(1).session_id)
            .is_some_and(|session_state| session_state.is_bound(session(1)))
    );
    assert_eq!(apply(&mut state, None, Op::GatewayLost(gateway(1, 2, 0))).0, ApplyResult::Applied);
    assert_eq!(request(&mut state, gateway(1, 2, 0), subscribe.clone()), ApplyResult::UnknownProducer);
    assert!(matches!(request(&mut state, gateway(1, 3, 0), subscribe), ApplyResult::Hearing { .. }));
}

#[test]
fn operations_from_wrong_producer_kind_are_rejected() {
    let mut state = topic_shard();
    let (a_gateway, a_shard) = (RequestSender::Gateway(gateway(1, 1, 0)), RequestSender::Shard(ShardId(0)));
    let foreign = [
        (Some(a_shard), attach(TakeoverDeliveryState::Unknown)),
        (Some(a_gateway), Op::GatewayLost(gateway(2, 1, 0))),
        (Some(a_gateway), Op::Peer(CrossShardOp::Retire { session_id: session(1).session_id })),
        (None, Op::CleanProgress { upto: QueuePos(1) }),
    ];
    for (producer, op) in foreign {
        assert_eq!(apply(&mut state, producer, op).0, ApplyResult::UnknownProducer);
    }
    assert_eq!(state.counts(), (0, 0));
    assert_eq!(state.last_sequence(a_gateway), 2, "a rejected request consumes its sequence number");
}
