//! The released names of renamed methods of the shard state.

use crate::base::ids::Position;
use crate::base::time::WallTime;
use crate::message::Message;
use crate::shard::session::Subscription;
use crate::shard::{
    CachedResponse, Claim, GatewayId, Op, Owner, Producer, ShardSnapshotEncoder, ShardState, SnapshotError,
    UnloggedPublishId,
};
use crate::topic::TopicName;
use bytes::Bytes;

impl ShardState {
    #[doc(hidden)]
    pub fn sole() -> Self {
        Self::standalone()
    }

    #[doc(hidden)]
    pub fn restore_sole(chunks: &[Bytes]) -> Result<Self, SnapshotError> {
        Self::restore_standalone(chunks)
    }

    #[doc(hidden)]
    pub fn is_passing(&self, op: &Op, at: WallTime) -> bool {
        self.allows_lazy_commit(op, at)
    }

    #[doc(hidden)]
    pub fn hearers(&self, topic: &TopicName) -> Vec<GatewayId> {
        self.subscriber_gateways(topic)
    }

    #[doc(hidden)]
    pub fn only_hearers(&self, topic: &TopicName) -> Option<Vec<GatewayId>> {
        self.unlogged_recipients(topic)
    }

    #[doc(hidden)]
    pub fn passage(&self, gateway: GatewayId, position: Position) -> Option<UnloggedPublishId> {
        self.unlogged_publish_id(gateway, position)
    }

    #[doc(hidden)]
    pub fn last_of(&self, producer: Producer) -> u64 {
        self.last_sequence(producer)
    }

    #[doc(hidden)]
    pub fn answer(&self, producer: Producer, sequence: u64) -> Option<&CachedResponse> {
        self.cached_response(producer, sequence)
    }

    #[doc(hidden)]
    pub fn wants(&self, topic: &TopicName) -> bool {
        self.has_queueing_subscriber(topic)
    }

    #[doc(hidden)]
    pub fn wants_message(&self, message: &Message) -> bool {
        self.must_queue(message)
    }

    #[doc(hidden)]
    pub fn owner_against(&self, client_id: &str, claim: &Claim) -> Option<&Owner> {
        self.conflicting_owner(client_id, claim)
    }

    #[doc(hidden)]
    pub fn next_due(&self) -> Option<WallTime> {
        self.next_deadline()
    }
}

impl ShardSnapshotEncoder {
    #[doc(hidden)]
    pub fn go_on(&mut self, bytes: usize) -> bool {
        self.encode_step(bytes)
    }
}

impl Subscription {
    #[doc(hidden)]
    pub fn leaves_out(&self, client_id: &str, message: &Message) -> bool {
        self.excludes(client_id, message)
    }
}
