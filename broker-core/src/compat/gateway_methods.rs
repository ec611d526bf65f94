//! The released names of renamed methods of the gateway, the node and the codec.

use crate::base::ids::{ConnId, Incarnation, PacketId, Position, ShardId};
use crate::base::lazy_box::LazyBox;
use crate::base::time::Duration;
use crate::broker::Node;
use crate::codec::packet::Connect;
use crate::codec::{QoS, ReasonCode};
use crate::gateway::hub::{DeliveryPath, HubSubscription};
use crate::gateway::outbound::queue_cache::{PushRequest, Pushed};
use crate::gateway::outbound::window::Window;
use crate::gateway::{Gateway, LeaderTotals};
use crate::message::Message;
use crate::replication::{Committed, Receipt};
use crate::shard::{Attachment, Owner, ShardState};
use crate::topic::TopicFilter;
use bytes::Bytes;
use bytestring::ByteString;
use std::rc::Rc;

impl Gateway {
    renamed! {
        fn stood_still(&mut Self, time: Duration) => on_suspended;
        fn tell_monitors(&mut Self, totals: LeaderTotals) => publish_broker_statistics;
        fn let_anonymous_in(&mut Self, allowed: bool) => admission.allow_anonymous;
        fn own_sessions(&mut Self) => admission.enable_session_ownership;
        fn refuse_stranger(&mut Self, receipt: Receipt, committed: Committed, owner: &Owner)
            => refuse_non_owner;
        fn give_way(&mut Self, session: Incarnation) => close_for_reconnect;
        fn give_up(&mut Self, id: ConnId, why: &str) => close_unavailable;
        fn refuse_for_room(&mut Self, id: ConnId) => refuse_for_disk_space;
        fn can_be_told(&Self, id: ConnId) -> bool => conns.can_refuse_in_ack;
        fn turn_away(&mut Self, is_draining: bool) => admission.set_draining;
        fn send_away(&mut Self, count: usize) => redirect_clients;
        fn wait_for_log(&mut Self, id: ConnId) => add_uncommitted;
        fn waited_for_log(&mut Self, id: ConnId) => remove_uncommitted;
        fn must_wait(&Self, id: ConnId) -> bool => conns.has_uncommitted;
        fn hub_hear(&mut Self, id: ConnId, filter: &TopicFilter, shard: ShardId, path: DeliveryPath)
            => hub_activate;
        fn deliver_heard(&mut Self, shard: ShardId, path: DeliveryPath, message: &Rc<Message>, is_owned: bool)
            -> bool => deliver_from_shard;
        fn fall_behind(&mut Self, id: ConnId, shard: ShardId) => conns.raise_retained_barrier;
        fn caught_up(&mut Self, id: ConnId, shard: ShardId) => lower_retained_barrier;
        fn await_feed(&mut Self, session: Attachment, shard: ShardId) -> bool => conns.expect_shard_queue;
        fn open_feed(&mut Self, session: Attachment, shard: ShardId, base: Position, sent: Position)
            => open_shard_queue;
        fn push_feed(&mut Self, session: Attachment, shard: ShardId, first: Position, end: Position,
            items: Vec<Pushed>) => cache_queue_items;
        fn feeds_from(&Self, shard: ShardId) -> Vec<PushRequest> => conns.push_requests;
        fn is_fed(&Self, id: ConnId, shard: ShardId) -> bool => conns.has_shard_queue;
        fn pump_mirrors(&mut Self) => pump_queue_caches;
        fn attaches(&Self, client_id: &ByteString) -> bool => conns.has_attaching;
        fn open_for_node(&mut Self, id: ConnId, connect: Connect) -> bool => open_for_peer;
        fn lost(&mut Self, id: ConnId) => on_connection_lost;
        fn bytes(&mut Self, id: ConnId, bytes: Bytes) => on_bytes;
        fn sent(&mut Self, id: ConnId, bytes: usize) => on_sent;
    }
}

impl Window {
    renamed! {
        fn has_room(&Self) -> bool => has_capacity;
        fn open(&Self) -> u16 => in_flight;
        fn open_exactly(&Self) -> u16 => in_flight_qos2;
        fn contradicts(&mut Self, id: PacketId, acked_qos: QoS) -> bool => is_qos_mismatch;
    }
}

impl HubSubscription {
    renamed! {
        fn begin(&mut Self, shard: ShardId, path: DeliveryPath) -> bool => activate;
    }
}

impl Node {
    renamed! {
        fn machines(&Self) -> Vec<&ShardState> => shard_states;
        fn life(&Self) -> u64 => boot_epoch;
        fn let_anonymous_in(&mut Self, allowed: bool) => allow_anonymous;
    }
}

impl ReasonCode {
    #[doc(hidden)]
    pub fn words(self) -> &'static str {
        self.name()
    }
}

impl<T> LazyBox<T> {
    #[doc(hidden)]
    pub const fn nothing() -> Self {
        Self::empty()
    }
}
