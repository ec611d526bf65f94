//! The gateway's state for a connected client, apart from its connection.

use super::passages::PublishWay;
use super::turns::{PublishTurn, Turns};
use crate::base::ids::{PacketId, ShardId};
use crate::codec::ReasonCode;
use crate::replication::Receipt;
use crate::shard::{Attach, Attachment, Claim, Passage, Publish, ShardSet};
use crate::topic::TopicFilter;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// A publish that was not sent to its shard yet.
#[derive(Debug)]
pub(super) struct HeldPublish {
    pub(super) shard: ShardId,
    pub(super) publish: Publish,
    pub(super) turn: Option<PublishTurn>,
    /// As what it was to pass, and may have been handed out.
    pub(super) passage: Option<Passage>,
}

/// A QoS 2 publish that is refused, unless a shard has taken it on an earlier connection.
#[derive(Debug)]
pub(super) struct RefusedPublish {
    pub(super) reason: ReasonCode,
    /// The shards that have not said yet whether they had its identifier.
    pub(super) remaining: usize,
}

/// One connected client.
#[derive(Debug)]
pub(super) struct ClientState {
    pub(super) session: Attachment,
    /// Shards that may hold packet identifiers of its QoS 2 publishes, as recorded.
    pub(super) touched: ShardSet,
    /// Shards that are being recorded as such.
    pub(super) touching: ShardSet,
    /// The shards of QoS 2 publishes that were seen on this connection and not released.
    pub(super) inbound: BTreeMap<PacketId, ShardId>,
    /// The number of unanswered PUBRELs by identifier. A PUBLISH that uses the identifier again
    /// waits for their answers. Otherwise a PUBCOMP for the old message would be taken for its own.
    pub(super) releasing: BTreeMap<PacketId, u32>,
    /// QoS 2 publishes that are being refused.
    pub(super) refusals: BTreeMap<PublishTurn, RefusedPublish>,
    pub(super) held: VecDeque<HeldPublish>,
    pub(super) turns: Turns,
    /// The number of unanswered QoS 0 publishes by shard: those with RETAIN, and those behind them.
    pub(super) unanswered_qos0: BTreeMap<ShardId, u32>,
    /// How its publishes go to each shard.
    pub(super) ways: Vec<(ShardId, PublishWay)>,
    /// Filters that the hubs hear for it.
    pub(super) hears: BTreeSet<TopicFilter>,
    /// Whether it was closed because a publish could not be stored. Then what it sent after that
    /// does not count either.
    pub(super) cut_off: bool,
}

impl ClientState {
    pub(super) fn new(session: Attachment, touched: ShardSet) -> Self {
        ClientState {
            session,
            touched,
            touching: ShardSet::default(),
            inbound: BTreeMap::new(),
            releasing: BTreeMap::new(),
            refusals: BTreeMap::new(),
            held: VecDeque::new(),
            turns: Turns::default(),
            unanswered_qos0: BTreeMap::new(),
            ways: Vec::new(),
            hears: BTreeSet::new(),
            cut_off: false,
        }
    }

    /// How its publishes go to a shard.
    pub(super) fn way(&mut self, shard: ShardId) -> &mut PublishWay {
        let at = self.ways.iter().position(|(to, _)| *to == shard).unwrap_or_else(|| {
            self.ways.push((shard, PublishWay::default()));
            self.ways.len() - 1
        });
        &mut self.ways[at].1
    }

    /// A PUBREL is answered.
    pub(super) fn released(&mut self, id: PacketId) {
        let count = self.releasing.get_mut(&id).expect("what is answered was counted");
        *count -= 1;
        if *count == 0 {
            self.releasing.remove(&id);
        }
    }

    /// A shard has answered one of its QoS 0 publishes.
    pub(super) fn answered_qos0(&mut self, shard: ShardId) {
        let count = self.unanswered_qos0.get_mut(&shard).expect("what is answered was counted");
        *count -= 1;
        if *count == 0 {
            self.unanswered_qos0.remove(&shard);
        }
    }
}

/// A connection whose attach is not requested yet.
#[derive(Debug)]
pub(super) struct Arriving {
    pub(super) receipt: Receipt,
    pub(super) claim: Claim,
    pub(super) attach: Box<Attach>,
}
