//! Detects whether a gateway's frame, sent to a leader in one Raft term, can have arrived after that node was
//! reelected. A frame that carries no term is then accepted as current.

use super::{Model, RecordIndex};
use broker_core::FeatureLevel;
use broker_core::event::Event;
use broker_core::ids::{NodeId, ShardId};
use sim::history::EventKind;
use std::collections::BTreeMap;
use std::ops::Range;

impl Model<'_> {
    /// Whether a frame that `gateway` sent to the leader of `shard` during `sent` can have reached that node
    /// in a later term of its leadership, before `until`. Below feature level 3, session queries and QoS 0
    /// publishes carry no Raft term.
    pub(crate) fn may_arrive_in_later_term(
        &self,
        gateway: NodeId,
        shard: ShardId,
        sent: Range<RecordIndex>,
        until: RecordIndex,
    ) -> bool {
        let (mut known, mut omits_term, mut addressed) = (None, false, BTreeMap::new());
        for (index, record) in self.history.records[..until].iter().enumerate() {
            match &record.kind {
                EventKind::Cluster { node, level, .. } if *node == gateway => {
                    omits_term = *level <= FeatureLevel::OWNED_SESSIONS;
                }
                EventKind::Broker { node, event: Event::LeaderKnown { shard: led, leader, term } }
                    if *node == gateway && *led == shard =>
                {
                    known = Some((*leader, *term));
                }
                EventKind::Broker { node, event: Event::Leading { shard: led, term } }
                    if *led == shard && addressed.get(node).is_some_and(|earlier| earlier < term) =>
                {
                    return true;
                }
                _ => {}
            }
            if let Some((leader, term)) = known.filter(|_| omits_term && sent.contains(&index)) {
                addressed.entry(leader).or_insert(term);
            }
        }
        false
    }
}
