//! Request deduplication: the last applied sequence number of each producer, and cached responses
//! for retries.

use super::request_id::{GatewayId, Producer, Stamp};
use super::verdict::{CachedResponse, Verdict};
use crate::base::ids::NodeId;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, VecDeque};

/// The request streams of all producers of a shard.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Streams {
    streams: BTreeMap<Producer, Stream>,
    /// The newest gateway ever seen or dropped, per node. Only a newer gateway may start a stream.
    newest: BTreeMap<NodeId, GatewayId>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
struct Stream {
    /// The last request applied.
    last: u64,
    /// Cached responses to the latest requests, including responses that cannot be sent yet.
    answers: VecDeque<CachedResponse>,
}

/// How to handle a request, given its sequence number.
#[derive(Debug, PartialEq)]
pub(super) enum Turn {
    /// Apply the request: it is the next in its stream.
    Next,
    /// The first request of a new gateway: drop the node's older gateways, then apply it.
    First(GatewayId),
    /// Do not apply the request, and respond with this verdict.
    Past(Verdict),
}

impl Streams {
    /// Checks a request's sequence number and decides how to handle it.
    pub(super) fn turn(&self, stamp: Stamp) -> Turn {
        let Some(stream) = self.streams.get(&stamp.producer) else {
            return match stamp.producer {
                // Shards need no registration: any shard's stream starts at sequence number 1.
                Producer::Shard(_) if stamp.sequence == 1 => Turn::Next,
                Producer::Shard(_) => Turn::Past(Verdict::OutOfTurn { expected: 1 }),
                Producer::Gateway(gateway) if stamp.sequence == 1 && self.is_newer(gateway) => {
                    Turn::First(gateway)
                }
                Producer::Gateway(_) => Turn::Past(Verdict::UnknownProducer),
            };
        };
        let next = stream.last + 1;
        if stamp.sequence > next {
            Turn::Past(Verdict::OutOfTurn { expected: next })
        } else if stamp.sequence == next {
            Turn::Next
        } else {
            let answer = stream.answer(stamp.sequence);
            Turn::Past(answer.map_or(Verdict::AnsweredBefore, |answered| answered.verdict.clone()))
        }
    }

    /// Records an applied request and caches its response. Evicts responses that the producer has
    /// received.
    pub(super) fn applied(&mut self, stamp: Stamp, answered: CachedResponse) {
        if let Producer::Gateway(gateway) = stamp.producer {
            let newest = self.newest.entry(gateway.node).or_insert(gateway);
            *newest = gateway.max(*newest);
        }
        let stream = self.streams.entry(stamp.producer).or_default();
        stream.last = stamp.sequence;
        if matches!(stamp.producer, Producer::Shard(_)) {
            // Shards need no cached verdict: they only receive a cumulative acknowledgement.
            return;
        }
        stream.answers.push_back(answered);
        let kept_from = stamp.answered.min(stamp.sequence);
        while stream.first_kept() < kept_from {
            stream.answers.pop_front();
        }
    }

    /// Permanently drops the streams of this gateway and of older gateways of the same node.
    pub(super) fn drop_gateway(&mut self, lost: GatewayId) {
        let newest = self.newest.entry(lost.node).or_insert(lost);
        *newest = lost.max(*newest);
        self.streams
            .retain(|producer, _| producer.gateway().is_none_or(|gateway| !gateway.is_covered_by(lost)));
    }

    /// The sequence number of a producer's last applied request, or 0.
    pub(super) fn last_of(&self, producer: Producer) -> u64 {
        self.streams.get(&producer).map_or(0, |stream| stream.last)
    }

    /// The cached response to a request, if any.
    pub(super) fn answer(&self, producer: Producer, sequence: u64) -> Option<&CachedResponse> {
        self.streams.get(&producer)?.answer(sequence)
    }

    /// The gateways with a stream.
    pub(super) fn gateways(&self) -> impl Iterator<Item = GatewayId> {
        self.streams.keys().filter_map(|producer| producer.gateway())
    }

    fn is_newer(&self, gateway: GatewayId) -> bool {
        self.newest.get(&gateway.node).is_none_or(|newest| gateway > *newest)
    }
}

impl Stream {
    /// The sequence number of the oldest cached response.
    fn first_kept(&self) -> u64 {
        self.last + 1 - self.answers.len() as u64
    }

    fn answer(&self, sequence: u64) -> Option<&CachedResponse> {
        let index = sequence.checked_sub(self.first_kept())?;
        self.answers.get(usize::try_from(index).ok()?)
    }
}

#[cfg(test)]
mod tests {
    use super::{CachedResponse, GatewayId, NodeId, Producer, Stamp, Streams, Turn, Verdict};

    fn gateway(life: u64, generation: u32) -> GatewayId {
        GatewayId { node: NodeId(7), life, generation }
    }

    fn stamp(gateway: GatewayId, sequence: u64, answered: u64) -> Stamp {
        Stamp { producer: Producer::Gateway(gateway), sequence, answered }
    }

    fn answered(expected: u64) -> CachedResponse {
        // Any verdict will do, as long as it differs per request.
        CachedResponse { verdict: Verdict::OutOfTurn { expected }, awaits: Vec::new() }
    }

    #[test]
    fn request_is_applied_once_and_in_order() {
        let (mut streams, first) = (Streams::default(), gateway(1, 0));
        assert_eq!(streams.turn(stamp(first, 2, 0)), Turn::Past(Verdict::UnknownProducer));
        assert_eq!(streams.turn(stamp(first, 1, 0)), Turn::First(first));
        streams.applied(stamp(first, 1, 0), answered(101));
        assert_eq!(streams.turn(stamp(first, 3, 0)), Turn::Past(Verdict::OutOfTurn { expected: 2 }));
        assert_eq!(streams.turn(stamp(first, 1, 0)), Turn::Past(answered(101).verdict));
        assert_eq!(streams.turn(stamp(first, 2, 0)), Turn::Next);
        streams.applied(stamp(first, 2, 0), answered(102));
        streams.applied(stamp(first, 3, 2), answered(103));
        assert_eq!(streams.turn(stamp(first, 1, 0)), Turn::Past(Verdict::AnsweredBefore));
        assert_eq!(streams.turn(stamp(first, 2, 0)), Turn::Past(answered(102).verdict));
        assert_eq!(streams.last_of(Producer::Gateway(first)), 3);
    }

    #[test]
    fn confirmation_beyond_current_request_is_clamped() {
        let (mut streams, first) = (Streams::default(), gateway(1, 0));
        streams.applied(stamp(first, 1, u64::MAX), answered(101));
        assert!(streams.answer(Producer::Gateway(first), 1).is_some(), "its answer is only now known");
    }

    #[test]
    fn dropped_or_superseded_gateway_stays_fenced() {
        let mut streams = Streams::default();
        streams.applied(stamp(gateway(2, 0), 1, 0), answered(1));
        assert_eq!(streams.turn(stamp(gateway(1, 9), 1, 0)), Turn::Past(Verdict::UnknownProducer));
        assert_eq!(streams.turn(stamp(gateway(2, 1), 1, 0)), Turn::First(gateway(2, 1)));
        streams.drop_gateway(gateway(2, 1));
        assert_eq!(streams.gateways().count(), 0);
        for gone in [gateway(2, 0), gateway(2, 1)] {
            assert_eq!(streams.turn(stamp(gone, 1, 0)), Turn::Past(Verdict::UnknownProducer));
            assert_eq!(streams.turn(stamp(gone, 2, 0)), Turn::Past(Verdict::UnknownProducer));
        }
        assert_eq!(streams.turn(stamp(gateway(3, 0), 1, 0)), Turn::First(gateway(3, 0)));
    }
}
