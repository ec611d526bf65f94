//! Operations for other shards, with sequence numbers from 1, kept until the receiver confirms
//! them.

use super::cross_shard::CrossShardOp;
use crate::base::ids::ShardId;
use bytestring::ByteString;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, VecDeque};

/// One outbox per receiving shard.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct ShardOutboxes {
    outboxes: BTreeMap<ShardId, ShardOutbox>,
    /// The sequence number of the last unconfirmed will, by client identifier and receiver. Derived
    /// from `outboxes`.
    #[serde(skip)]
    wills: BTreeMap<(ByteString, ShardId), u64>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
struct ShardOutbox {
    /// The last confirmed sequence number.
    confirmed: u64,
    ops: VecDeque<CrossShardOp>,
}

impl ShardOutboxes {
    pub(super) fn push(&mut self, to: ShardId, op: CrossShardOp) {
        let outbox = self.outboxes.entry(to).or_default();
        if let Some(key) = will_key(to, &op) {
            self.wills.insert(key, outbox.confirmed + outbox.ops.len() as u64 + 1);
        }
        outbox.ops.push_back(op);
    }

    /// Rebuilds the index of wills after the outboxes were decoded.
    pub(super) fn indexed(mut self) -> Self {
        for (to, outbox) in &self.outboxes {
            let numbered = outbox.ops.iter().zip(1..);
            self.wills
                .extend(numbered.filter_map(|(op, nth)| {
                    Some((will_key(*to, op)?, outbox.confirmed.saturating_add(nth)))
                }));
        }
        self
    }

    /// Discards the operations that shard `to` has applied, up to and including `upto`. Numbers
    /// beyond the end of the outbox are ignored.
    pub(super) fn confirm(&mut self, to: ShardId, upto: u64) {
        let Some(outbox) = self.outboxes.get_mut(&to) else { return };
        while outbox.confirmed < upto
            && let Some(op) = outbox.ops.pop_front()
        {
            outbox.confirmed += 1;
            if let Some(key) = will_key(to, &op).filter(|key| self.wills.get(key) == Some(&outbox.confirmed))
            {
                self.wills.remove(&key);
            }
        }
    }

    /// The unconfirmed operations for shard `to`, starting at `sequence`.
    pub(super) fn from(&self, to: ShardId, sequence: u64) -> impl Iterator<Item = (u64, &CrossShardOp)> {
        self.outboxes.get(&to).into_iter().flat_map(move |outbox| {
            let first = outbox.confirmed + 1;
            let skipped = usize::try_from(sequence.saturating_sub(first)).unwrap_or(usize::MAX);
            // `range` seeks in constant time. `skip` on a `zip` would visit each entry.
            let skipped = skipped.min(outbox.ops.len());
            (first + skipped as u64..).zip(outbox.ops.range(skipped..))
        })
    }

    /// The last sequence number that shard `to` has confirmed.
    pub(super) fn confirmed(&self, to: ShardId) -> u64 {
        self.outboxes.get(&to).map_or(0, |outbox| outbox.confirmed)
    }

    /// The highest unconfirmed sequence number for shard `to`; `None` if all are confirmed.
    pub(super) fn last_unconfirmed(&self, to: ShardId) -> Option<u64> {
        let outbox = self.outboxes.get(&to).filter(|outbox| !outbox.ops.is_empty())?;
        Some(outbox.confirmed + outbox.ops.len() as u64)
    }

    /// For each shard that has not yet confirmed a will of `client_id`, the outbox sequence number
    /// of the last such will.
    pub(super) fn wills_of(&self, client_id: &ByteString) -> Vec<(ShardId, u64)> {
        let all = self.wills.range((client_id.clone(), ShardId(0))..);
        all.take_while(|((other, _), _)| other == client_id).map(|((_, to), last)| (*to, *last)).collect()
    }

    /// The destination shards that have not yet confirmed all operations sent to them.
    pub(super) fn waiting(&self) -> impl Iterator<Item = ShardId> {
        self.outboxes.iter().filter(|(_, outbox)| !outbox.ops.is_empty()).map(|(to, _)| *to)
    }
}

/// The key (publisher's client identifier, destination shard) under which `op` is indexed, if it
/// publishes a will.
fn will_key(to: ShardId, op: &CrossShardOp) -> Option<(ByteString, ShardId)> {
    op.will().map(|(message, _)| (message.publisher.clone(), to))
}

#[cfg(test)]
mod tests {
    use super::{CrossShardOp, ShardId, ShardOutboxes};
    use crate::base::format;
    use crate::base::ids::SessionId;
    use crate::message::Message;
    use crate::shard::tests::message;

    #[test]
    fn the_last_will_of_a_client_is_indexed_until_it_is_confirmed() {
        let will = |publisher: &'static str| {
            let message = Message { publisher: publisher.into(), ..message() };
            CrossShardOp::Publish { message: message.into(), expiry_s: None }
        };
        let (mut outboxes, one, other) = (ShardOutboxes::default(), ShardId(1), ShardId(2));
        for op in [will("a"), retire(7), will("a"), will("ab")] {
            outboxes.push(one, op);
        }
        outboxes.push(other, will("a"));
        outboxes.confirm(one, 2);
        assert_eq!(outboxes.wills_of(&"a".into()), [(one, 3), (other, 1)]);
        let decoded: ShardOutboxes =
            format::exactly(&format::encode(0, &outboxes)[1..]).expect("just encoded");
        assert_eq!(decoded.indexed(), outboxes);
        outboxes.confirm(one, 3);
        assert_eq!(outboxes.wills_of(&"a".into()), [(other, 1)]);
        assert_eq!(outboxes.wills_of(&"ab".into()), [(one, 4)]);
    }

    fn retire(session: u64) -> CrossShardOp {
        CrossShardOp::Retire { session_id: SessionId(session) }
    }

    #[test]
    fn sequence_numbers_are_stable_across_confirmation() {
        let (mut outboxes, to) = (ShardOutboxes::default(), ShardId(3));
        for session in 11..14 {
            outboxes.push(to, retire(session));
        }
        outboxes.confirm(to, 1);
        let left: Vec<_> = outboxes.from(to, 0).collect();
        assert_eq!(left, [(2, &retire(12)), (3, &retire(13))]);
        assert_eq!(outboxes.from(to, 3).map(|(sequence, _)| sequence).collect::<Vec<_>>(), [3]);
        assert_eq!(outboxes.last_unconfirmed(to), Some(3));
        outboxes.confirm(to, 99);
        assert_eq!((outboxes.last_unconfirmed(to), outboxes.waiting().count()), (None, 0));
        outboxes.push(to, retire(14));
        assert_eq!(outboxes.from(to, 4).collect::<Vec<_>>(), [(4, &retire(14))]);
        assert_eq!(outboxes.from(ShardId(4), 0).count(), 0);
    }
}
