//! Helpers that apply requests from gateways and other shards to one shard of a cluster.

use broker_core::codec::packet::QoS;
use broker_core::ids::{NodeId, PacketId, SessionEpoch, SessionId, ShardId};
use broker_core::internal::message::Message;
use broker_core::internal::shard::entry::{AttachPrecondition, TakeoverDeliveryState};
use broker_core::internal::shard::{
    ApplyResult, AttachOp, CrossShardOp, FencingToken, GatewayId, Op, PublishOp, RequestSender,
    SequenceStamp, ShardEntry, ShardState, SideEffect,
};
use broker_core::membership::ShardMap;
use broker_core::time::WallTime;
use bytes::Bytes;
use bytestring::ByteString;
use quorate_testbed::packets::{stored_message, topic_filter};
use std::rc::Rc;

/// Shard 1 of four. It holds topics used by sessions whose home is another shard.
pub(crate) fn topic_shard() -> ShardState {
    ShardState::new(ShardId(1), ShardMap::new(4))
}

/// The home shard of the test's session, in a cluster of `shards`.
pub(crate) fn home_shard(shards: u16) -> ShardState {
    ShardState::new(ShardId(0), ShardMap::new(shards))
}

pub(crate) fn session(epoch: u64) -> FencingToken {
    FencingToken { session_id: SessionId::first_of(ShardId(0)), epoch: SessionEpoch(epoch) }
}

pub(crate) fn gateway(node: u32, boot_epoch: u64, generation: u32) -> GatewayId {
    GatewayId { node: NodeId(node), boot_epoch, generation }
}

pub(crate) fn apply(
    state: &mut ShardState,
    producer: Option<RequestSender>,
    op: Op,
) -> (ApplyResult, Vec<SideEffect>) {
    let stamp = producer.map(|producer| {
        let sequence = state.last_sequence(producer) + 1;
        SequenceStamp { producer, sequence, answered: sequence }
    });
    let mut effects = Vec::new();
    let verdict = state.apply(&ShardEntry { at: WallTime::from_millis(1), stamp, op }, &mut effects);
    state.check();
    (verdict, effects)
}

pub(crate) fn request(state: &mut ShardState, gateway: GatewayId, op: Op) -> ApplyResult {
    apply(state, Some(RequestSender::Gateway(gateway)), op).0
}

pub(crate) fn apply_peer_op(state: &mut ShardState, op: CrossShardOp) {
    assert_eq!(apply(state, Some(RequestSender::Shard(ShardId(0))), Op::Peer(op)).0, ApplyResult::Applied);
}

pub(crate) fn publish(epoch: u64, inbound: Option<u16>, payload: &'static str) -> Op {
    Op::Publish(retained_publish(epoch, inbound, payload))
}

pub(crate) fn retained_publish(epoch: u64, inbound: Option<u16>, payload: &'static str) -> PublishOp {
    let qos = if inbound.is_some() { QoS::ExactlyOnce } else { QoS::AtLeastOnce };
    let message = Message { retain: true, publisher: "a".into(), ..stored_message("t", payload, qos) };
    let inbound = inbound.and_then(PacketId::new);
    PublishOp { session: session(epoch), inbound, message: Rc::new(message) }
}

pub(crate) fn attach(old: TakeoverDeliveryState) -> Op {
    Op::Attach(Box::new(AttachOp {
        client_id: ByteString::from("a"),
        clean_start: false,
        expiry_s: 1,
        window: 1,
        will: None,
        old,
        expected: AttachPrecondition::Anything,
    }))
}

/// Connects the test's client, and returns its attachment.
pub(crate) fn attached(state: &mut ShardState, gateway: GatewayId) -> FencingToken {
    match request(state, gateway, attach(TakeoverDeliveryState::Unknown)) {
        ApplyResult::Attached { session, .. } => session,
        other => panic!("the attach was refused: {other:?}"),
    }
}

pub(crate) fn retained(state: &ShardState) -> Option<Bytes> {
    let mut kept = None;
    state.retained(&topic_filter("t"), WallTime::from_millis(1), |message| {
        kept = Some(message.payload.clone());
    });
    kept
}
