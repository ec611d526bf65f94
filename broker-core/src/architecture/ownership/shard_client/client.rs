//! The routing state that a gateway keeps for each connected client.

use super::ack_order::{AckQueue, PublishSequence};
use crate::architecture::ownership::unlogged_publish::PublishPath;
use crate::base::ids::{PacketId, ShardId};
use crate::codec::ReasonCode;
use crate::replication::Receipt;
use crate::shard::{AttachOp, FencingToken, OwnerClaim, PublishOp, ShardSet, UnloggedPublishId};
use crate::topic::TopicFilter;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// A publish that waits to be sent to its shard.
#[derive(Debug)]
pub(super) struct HeldPublish {
    pub(super) shard: ShardId,
    pub(super) publish: PublishOp,
    pub(super) ack_slot: Option<PublishSequence>,
    /// Set if the publish was already sent unlogged and may have been delivered. Subscriber
    /// gateways use it for deduplication.
    pub(super) unlogged_id: Option<UnloggedPublishId>,
}

/// A QoS 2 publish that will be refused, unless a shard accepted it on an earlier connection.
#[derive(Debug)]
pub(super) struct RefusedPublish {
    pub(super) reason: ReasonCode,
    /// The number of shards that have not yet reported whether they hold its packet identifier.
    pub(super) remaining: usize,
}

/// The routing state of one connected client.
#[derive(Debug)]
pub(super) struct ClientState {
    pub(super) session: FencingToken,
    /// The shards that may hold unreleased QoS 2 packet identifiers of this session, according to
    /// the session record.
    pub(super) touched: ShardSet,
    /// The shards that this connection has asked to add to `touched`, by sending `Op::Touch`.
    /// Prevents duplicate requests.
    pub(super) touching: ShardSet,
    /// The shard of each unreleased QoS 2 publish received on this connection.
    pub(super) inbound: BTreeMap<PacketId, ShardId>,
    /// The number of unanswered PUBRELs per packet identifier. A PUBLISH that reuses the identifier
    /// waits for them. Otherwise the client would match the old PUBCOMP to the new message.
    pub(super) releasing: BTreeMap<PacketId, u32>,
    /// QoS 2 publishes whose refusal waits until the shards in `touched` report whether they
    /// accepted the publish on an earlier connection.
    pub(super) refusals: BTreeMap<PublishSequence, RefusedPublish>,
    pub(super) held: VecDeque<HeldPublish>,
    pub(super) acks: AckQueue,
    /// The number of unanswered QoS 0 publishes per shard that go through the Raft log. A QoS 0
    /// publish uses the log if it has RETAIN set or, to preserve order, if an earlier logged QoS 0
    /// publish is still unanswered.
    pub(super) unanswered_qos0: BTreeMap<ShardId, u32>,
    /// Per shard, the state that selects the logged or the unlogged path for this client's
    /// publishes.
    pub(super) paths: Vec<(ShardId, PublishPath)>,
    /// The topic filters that the gateway has subscribed to at the shards on behalf of this client.
    /// Only clean sessions have any.
    pub(super) clean_filters: BTreeSet<TopicFilter>,
    /// Whether the connection was closed because a publish could not be stored. Its later publishes
    /// are then ignored too.
    pub(super) is_cut_off: bool,
    pub(super) has_retained_will: bool,
    /// Whether the session is clean, and has no will and no queue at a shard. A crash ends such a session
    /// just as DISCONNECT does, so its socket closes without waiting for a commit.
    pub(super) is_ephemeral: bool,
    /// The shards of the resumed session's subscriptions, until a SUBSCRIBE to one turns out to be new.
    pub(super) resumed_shards: ShardSet,
}

impl ClientState {
    pub(super) fn new(session: FencingToken, touched: ShardSet) -> Self {
        ClientState {
            session,
            touched,
            touching: ShardSet::default(),
            inbound: BTreeMap::new(),
            releasing: BTreeMap::new(),
            refusals: BTreeMap::new(),
            held: VecDeque::new(),
            acks: AckQueue::default(),
            unanswered_qos0: BTreeMap::new(),
            paths: Vec::new(),
            clean_filters: BTreeSet::new(),
            is_cut_off: false,
            has_retained_will: false,
            is_ephemeral: false,
            resumed_shards: ShardSet::default(),
        }
    }

    /// The publish path state for `shard`, created on first use.
    pub(super) fn path(&mut self, shard: ShardId) -> &mut PublishPath {
        let at = self.paths.iter().position(|(to, _)| *to == shard).unwrap_or_else(|| {
            self.paths.push((shard, PublishPath::default()));
            self.paths.len() - 1
        });
        &mut self.paths[at].1
    }

    /// Decrements the number of unanswered PUBRELs for `id`.
    pub(super) fn released(&mut self, id: PacketId) {
        decrement(&mut self.releasing, &id);
    }

    /// Decrements the number of unanswered logged QoS 0 publishes to `shard`.
    pub(super) fn answered_qos0(&mut self, shard: ShardId) {
        decrement(&mut self.unanswered_qos0, &shard);
    }
}

/// A connection whose attach has not completed yet.
#[derive(Debug)]
pub(super) struct PendingAttach {
    pub(super) receipt: Receipt,
    pub(super) claim: OwnerClaim,
    pub(super) attach: Box<AttachOp>,
}

fn decrement<K: Ord>(counts: &mut BTreeMap<K, u32>, key: &K) {
    let count = counts.get_mut(key).expect("every answered request was counted when it was sent");
    *count -= 1;
    if *count == 0 {
        counts.remove(key);
    }
}
