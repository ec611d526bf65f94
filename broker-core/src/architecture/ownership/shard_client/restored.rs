//! Pairs the open QoS 2 exchanges of a restored session with the answer to its attach.
//!
//! A leader sends the exchanges directly before the answer, in the shard's lane. Frames of other lanes and
//! links, including the answers to other attaches, can arrive between the two.

use crate::base::ids::{NodeId, ShardId};
use crate::shard::FencingToken;
use crate::shard::admin::record::Qos2Exchanges;
use std::collections::BTreeMap;

/// The exchanges that wait for the next answer from their sender and shard.
#[derive(Debug, Default)]
pub(crate) struct RestoredQos2Flows(BTreeMap<(NodeId, ShardId), (FencingToken, Qos2Exchanges)>);

impl RestoredQos2Flows {
    pub(crate) fn insert(&mut self, from: NodeId, session: FencingToken, exchanges: Qos2Exchanges) {
        self.0.insert((from, session.session_id.shard()), (session, exchanges));
    }

    /// Takes the exchanges that preceded an answer of `shard` from the node `from`.
    pub(crate) fn take(&mut self, from: NodeId, shard: ShardId) -> Option<(FencingToken, Qos2Exchanges)> {
        self.0.remove(&(from, shard))
    }
}

#[cfg(test)]
mod tests {
    use super::{FencingToken, NodeId, Qos2Exchanges, RestoredQos2Flows, ShardId};
    use crate::base::ids::{SessionEpoch, SessionId};

    #[test]
    fn exchanges_outlast_the_frames_of_other_leaders_and_shards() {
        let session = |number| FencingToken { session_id: SessionId(number), epoch: SessionEpoch(1) };
        let mut pending = RestoredQos2Flows::default();
        pending.insert(NodeId(1), session(7), Qos2Exchanges::default());
        pending.insert(NodeId(2), session(8), Qos2Exchanges::default());
        let mut take = |from, shard| pending.take(NodeId(from), ShardId(shard)).map(|(session, _)| session);
        assert_eq!(take(1, 1), None);
        assert_eq!(take(2, 0), Some(session(8)));
        assert_eq!(take(1, 0), Some(session(7)));
        assert_eq!(take(1, 0), None);
    }
}
