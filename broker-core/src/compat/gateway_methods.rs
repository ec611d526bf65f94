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
    #[doc(hidden)]
    pub fn stood_still(&mut self, time: Duration) {
        self.on_suspended(time);
    }

    #[doc(hidden)]
    pub fn tell_monitors(&mut self, totals: LeaderTotals) {
        self.publish_broker_statistics(totals);
    }

    #[doc(hidden)]
    pub fn let_anonymous_in(&mut self, allowed: bool) {
        self.admission.allow_anonymous(allowed);
    }

    #[doc(hidden)]
    pub fn own_sessions(&mut self) {
        self.admission.enable_session_ownership();
    }

    #[doc(hidden)]
    pub fn refuse_stranger(&mut self, receipt: Receipt, committed: Committed, owner: &Owner) {
        self.refuse_non_owner(receipt, committed, owner);
    }

    #[doc(hidden)]
    pub fn give_way(&mut self, session: Incarnation) {
        self.close_for_reconnect(session);
    }

    #[doc(hidden)]
    pub fn give_up(&mut self, id: ConnId, why: &str) {
        self.close_unavailable(id, why);
    }

    #[doc(hidden)]
    pub fn refuse_for_room(&mut self, id: ConnId) {
        self.refuse_for_disk_space(id);
    }

    #[doc(hidden)]
    pub fn can_be_told(&self, id: ConnId) -> bool {
        self.conns.can_refuse_in_ack(id)
    }

    #[doc(hidden)]
    pub fn turn_away(&mut self, is_draining: bool) {
        self.admission.set_draining(is_draining);
    }

    #[doc(hidden)]
    pub fn send_away(&mut self, count: usize) {
        self.redirect_clients(count);
    }

    #[doc(hidden)]
    pub fn wait_for_log(&mut self, id: ConnId) {
        self.add_uncommitted(id);
    }

    #[doc(hidden)]
    pub fn waited_for_log(&mut self, id: ConnId) {
        self.remove_uncommitted(id);
    }

    #[doc(hidden)]
    pub fn must_wait(&self, id: ConnId) -> bool {
        self.conns.has_uncommitted(id)
    }

    #[doc(hidden)]
    pub fn hub_hear(&mut self, id: ConnId, filter: &TopicFilter, shard: ShardId, path: DeliveryPath) {
        self.hub_activate(id, filter, shard, path);
    }

    #[doc(hidden)]
    pub fn deliver_heard(
        &mut self,
        shard: ShardId,
        path: DeliveryPath,
        message: &Rc<Message>,
        is_owned: bool,
    ) -> bool {
        self.deliver_from_shard(shard, path, message, is_owned)
    }

    #[doc(hidden)]
    pub fn fall_behind(&mut self, id: ConnId, shard: ShardId) {
        self.conns.raise_retained_barrier(id, shard);
    }

    #[doc(hidden)]
    pub fn caught_up(&mut self, id: ConnId, shard: ShardId) {
        self.lower_retained_barrier(id, shard);
    }

    #[doc(hidden)]
    pub fn await_feed(&mut self, session: Attachment, shard: ShardId) -> bool {
        self.conns.expect_shard_queue(session, shard)
    }

    #[doc(hidden)]
    pub fn open_feed(&mut self, session: Attachment, shard: ShardId, base: Position, sent: Position) {
        self.open_shard_queue(session, shard, base, sent);
    }

    #[doc(hidden)]
    pub fn push_feed(
        &mut self,
        session: Attachment,
        shard: ShardId,
        first: Position,
        end: Position,
        items: Vec<Pushed>,
    ) {
        self.cache_queue_items(session, shard, first, end, items);
    }

    #[doc(hidden)]
    pub fn feeds_from(&self, shard: ShardId) -> Vec<PushRequest> {
        self.conns.push_requests(shard)
    }

    #[doc(hidden)]
    pub fn is_fed(&self, id: ConnId, shard: ShardId) -> bool {
        self.conns.has_shard_queue(id, shard)
    }

    #[doc(hidden)]
    pub fn pump_mirrors(&mut self) {
        self.pump_queue_caches();
    }

    #[doc(hidden)]
    pub fn attaches(&self, client_id: &ByteString) -> bool {
        self.conns.has_attaching(client_id)
    }

    #[doc(hidden)]
    pub fn open_for_node(&mut self, id: ConnId, connect: Connect) -> bool {
        self.open_for_peer(id, connect)
    }

    #[doc(hidden)]
    pub fn lost(&mut self, id: ConnId) {
        self.on_connection_lost(id);
    }

    #[doc(hidden)]
    pub fn bytes(&mut self, id: ConnId, bytes: Bytes) {
        self.on_bytes(id, bytes);
    }

    #[doc(hidden)]
    pub fn sent(&mut self, id: ConnId, bytes: usize) {
        self.on_sent(id, bytes);
    }
}

impl Window {
    #[doc(hidden)]
    pub fn has_room(&self) -> bool {
        self.has_capacity()
    }

    #[doc(hidden)]
    pub fn open(&self) -> u16 {
        self.in_flight()
    }

    #[doc(hidden)]
    pub fn open_exactly(&self) -> u16 {
        self.in_flight_qos2()
    }

    #[doc(hidden)]
    pub fn contradicts(&mut self, id: PacketId, acked_qos: QoS) -> bool {
        self.is_qos_mismatch(id, acked_qos)
    }
}

impl HubSubscription {
    #[doc(hidden)]
    pub fn begin(&mut self, shard: ShardId, path: DeliveryPath) -> bool {
        self.activate(shard, path)
    }
}

impl Node {
    #[doc(hidden)]
    pub fn machines(&self) -> Vec<&ShardState> {
        self.shard_states()
    }

    #[doc(hidden)]
    pub fn life(&self) -> u64 {
        self.boot_epoch()
    }

    #[doc(hidden)]
    pub fn let_anonymous_in(&mut self, allowed: bool) {
        self.allow_anonymous(allowed);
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
