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
    renamed! {
        fn is_passing(&Self, op: &Op, at: WallTime) -> bool => allows_lazy_commit;
        fn hearers(&Self, topic: &TopicName) -> Vec<GatewayId> => subscriber_gateways;
        fn only_hearers(&Self, topic: &TopicName) -> Option<Vec<GatewayId>> => unlogged_recipients;
        fn passage(&Self, gateway: GatewayId, position: Position) -> Option<UnloggedPublishId>
            => unlogged_publish_id;
        fn last_of(&Self, producer: Producer) -> u64 => last_sequence;
        fn answer(&Self, producer: Producer, sequence: u64) -> Option<&CachedResponse> => cached_response;
        fn wants(&Self, topic: &TopicName) -> bool => has_queueing_subscriber;
        fn wants_message(&Self, message: &Message) -> bool => must_queue;
        fn owner_against(&Self, client_id: &str, claim: &Claim) -> Option<&Owner> => conflicting_owner;
        fn next_due(&Self) -> Option<WallTime> => next_deadline;
    }

    #[doc(hidden)]
    pub fn sole() -> Self {
        Self::standalone()
    }

    #[doc(hidden)]
    pub fn restore_sole(chunks: &[Bytes]) -> Result<Self, SnapshotError> {
        Self::restore_standalone(chunks)
    }
}

impl ShardSnapshotEncoder {
    renamed! {
        fn go_on(&mut Self, bytes: usize) -> bool => encode_step;
    }
}

impl Subscription {
    renamed! {
        fn leaves_out(&Self, client_id: &str, message: &Message) -> bool => excludes;
    }
}
