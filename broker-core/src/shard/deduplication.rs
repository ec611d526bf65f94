//! Request deduplication: the last applied sequence number of each producer, and cached responses
//! for retries.
//!
//! A *producer* is a gateway or another shard. It numbers its requests to this shard consecutively,
//! and these requests form its *stream*.

use super::apply_result::{ApplyResult, CachedResponse};
use super::request_id::{GatewayId, RequestSender, SequenceStamp};
use crate::base::ids::NodeId;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, VecDeque};

/// The request streams of all producers of a shard.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct DedupTable {
    streams: BTreeMap<RequestSender, DedupState>,
    /// For each node, the newest gateway ID that has sent a request or was dropped. A node takes a
    /// higher ID after a restart or lost lease. Only a higher ID may start a new request stream, so
    /// a dropped gateway stays fenced.
    newest: BTreeMap<NodeId, GatewayId>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
struct DedupState {
    /// The sequence number of the last applied request.
    last: u64,
    /// Cached responses to the latest requests, including responses that cannot be sent yet.
    answers: VecDeque<CachedResponse>,
}

/// How to handle a request, given its sequence number.
#[derive(Debug, PartialEq)]
pub(super) enum SequenceCheck {
    /// Apply the request: it is the next in its stream.
    Next,
    /// The first request under a new gateway ID, which a node takes after a restart or lost lease.
    /// Drop the state of the node's earlier IDs, then apply the request.
    First(GatewayId),
    /// Do not apply the request, and respond with this verdict.
    Skip(ApplyResult),
}

impl DedupTable {
    /// Checks a request's sequence number and decides how to handle it.
    pub(super) fn check_sequence(&self, stamp: SequenceStamp) -> SequenceCheck {
        let Some(stream) = self.streams.get(&stamp.producer) else {
            return match stamp.producer {
                // Unlike a gateway, a shard is never replaced or dropped, so its first request
                // always starts a stream.
                RequestSender::Shard(_) if stamp.sequence == 1 => SequenceCheck::Next,
                RequestSender::Shard(_) => SequenceCheck::Skip(ApplyResult::OutOfTurn { expected: 1 }),
                RequestSender::Gateway(gateway) if stamp.sequence == 1 && self.is_newer(gateway) => {
                    SequenceCheck::First(gateway)
                }
                // The first request was lost, for example because it arrived between two terms of
                // this leader. The gateway still has that request, and no lease has expired.
                RequestSender::Gateway(gateway) if stamp.answered <= 1 && self.is_newer(gateway) => {
                    SequenceCheck::Skip(ApplyResult::OutOfTurn { expected: 1 })
                }
                RequestSender::Gateway(_) => SequenceCheck::Skip(ApplyResult::UnknownProducer),
            };
        };
        let next = stream.last + 1;
        if stamp.sequence > next {
            SequenceCheck::Skip(ApplyResult::OutOfTurn { expected: next })
        } else if stamp.sequence == next {
            SequenceCheck::Next
        } else {
            let response = stream.response(stamp.sequence);
            SequenceCheck::Skip(response.map_or(ApplyResult::AnsweredBefore, |cached| cached.verdict.clone()))
        }
    }

    /// Records an applied request and caches its response. Evicts responses that the producer has
    /// received.
    pub(super) fn applied(&mut self, stamp: SequenceStamp, cached: CachedResponse) {
        // A stream starts at sequence number 1.
        if let (RequestSender::Gateway(gateway), 1) = (stamp.producer, stamp.sequence) {
            let newest = self.newest.entry(gateway.node).or_insert(gateway);
            *newest = gateway.max(*newest);
        }
        let stream = self.streams.entry(stamp.producer).or_default();
        stream.last = stamp.sequence;
        if matches!(stamp.producer, RequestSender::Shard(_)) {
            // Cache no response if the sender is another shard, because it is only told the last
            // applied sequence number.
            return;
        }
        stream.answers.push_back(cached);
        let cached_from = stamp.answered.min(stamp.sequence);
        while stream.first_cached() < cached_from {
            stream.answers.pop_front();
        }
    }

    /// Permanently drops the request streams of the gateway ID `lost` and of the IDs that its node
    /// used before a restart or lost lease.
    pub(super) fn drop_gateway(&mut self, lost: GatewayId) {
        let newest = self.newest.entry(lost.node).or_insert(lost);
        *newest = lost.max(*newest);
        self.streams
            .retain(|producer, _| producer.gateway().is_none_or(|gateway| !gateway.is_covered_by(lost)));
    }

    /// The sequence number of the last applied request from `producer` (a gateway or another
    /// shard), or 0 if there is none.
    pub(super) fn last_sequence(&self, producer: RequestSender) -> u64 {
        self.streams.get(&producer).map_or(0, |stream| stream.last)
    }

    /// The cached response to a request, if any.
    pub(super) fn response(&self, producer: RequestSender, sequence: u64) -> Option<&CachedResponse> {
        self.streams.get(&producer)?.response(sequence)
    }

    /// The gateways with a stream.
    pub(super) fn gateways(&self) -> impl Iterator<Item = GatewayId> {
        self.streams.keys().filter_map(|producer| producer.gateway())
    }

    fn is_newer(&self, gateway: GatewayId) -> bool {
        self.newest.get(&gateway.node).is_none_or(|newest| gateway > *newest)
    }
}

impl DedupState {
    /// The sequence number of the oldest cached response.
    fn first_cached(&self) -> u64 {
        self.last + 1 - self.answers.len() as u64
    }

    fn response(&self, sequence: u64) -> Option<&CachedResponse> {
        let index = sequence.checked_sub(self.first_cached())?;
        self.answers.get(usize::try_from(index).ok()?)
    }
}

#[cfg(test)]
mod tests {
    use super::{
        ApplyResult, CachedResponse, DedupTable, GatewayId, NodeId, RequestSender, SequenceCheck,
        SequenceStamp,
    };

    fn gateway(boot_epoch: u64, generation: u32) -> GatewayId {
        GatewayId { node: NodeId(7), boot_epoch, generation }
    }

    fn stamp(gateway: GatewayId, sequence: u64, answered: u64) -> SequenceStamp {
        SequenceStamp { producer: RequestSender::Gateway(gateway), sequence, answered }
    }

    fn response(expected: u64) -> CachedResponse {
        // The verdict is arbitrary. The tests only need a distinct response for each request.
        CachedResponse { verdict: ApplyResult::OutOfTurn { expected }, awaits: Vec::new() }
    }

    #[track_caller]
    fn assert_skipped(streams: &DedupTable, stamp: SequenceStamp, result: ApplyResult) {
        assert_eq!(streams.check_sequence(stamp), SequenceCheck::Skip(result));
    }

    #[test]
    fn request_is_applied_once_and_in_order() {
        let (mut streams, first) = (DedupTable::default(), gateway(1, 0));
        assert_eq!(streams.check_sequence(stamp(first, 1, 0)), SequenceCheck::First(first));
        streams.applied(stamp(first, 1, 0), response(101));
        assert_skipped(&streams, stamp(first, 3, 0), ApplyResult::OutOfTurn { expected: 2 });
        assert_skipped(&streams, stamp(first, 1, 0), response(101).verdict);
        assert_eq!(streams.check_sequence(stamp(first, 2, 0)), SequenceCheck::Next);
        streams.applied(stamp(first, 2, 0), response(102));
        streams.applied(stamp(first, 3, 2), response(103));
        assert_skipped(&streams, stamp(first, 1, 0), ApplyResult::AnsweredBefore);
        assert_skipped(&streams, stamp(first, 2, 0), response(102).verdict);
        assert_eq!(streams.last_sequence(RequestSender::Gateway(first)), 3);
    }

    #[test]
    fn lost_first_request_is_requested_again() {
        let mut streams = DedupTable::default();
        for new in [gateway(1, 0), gateway(1, 1), gateway(2, 0)] {
            assert_skipped(&streams, stamp(new, 2, 1), ApplyResult::OutOfTurn { expected: 1 });
            assert_eq!(
                streams.check_sequence(stamp(new, 3, 2)),
                SequenceCheck::Skip(ApplyResult::UnknownProducer),
                "a gateway cannot resend an answered request"
            );
            assert_eq!(streams.check_sequence(stamp(new, 1, 1)), SequenceCheck::First(new));
            streams.applied(stamp(new, 1, 1), response(1));
        }
    }

    #[test]
    fn confirmation_beyond_current_request_is_clamped() {
        let (mut streams, first) = (DedupTable::default(), gateway(1, 0));
        streams.applied(stamp(first, 1, u64::MAX), response(101));
        assert!(
            streams.response(RequestSender::Gateway(first), 1).is_some(),
            "the response to the current request stays cached"
        );
    }

    #[test]
    fn dropped_or_superseded_gateway_stays_fenced() {
        let mut streams = DedupTable::default();
        streams.applied(stamp(gateway(2, 0), 1, 0), response(1));
        assert_skipped(&streams, stamp(gateway(1, 9), 1, 0), ApplyResult::UnknownProducer);
        assert_eq!(streams.check_sequence(stamp(gateway(2, 1), 1, 0)), SequenceCheck::First(gateway(2, 1)));
        streams.drop_gateway(gateway(2, 1));
        assert_eq!(streams.gateways().count(), 0);
        for fenced in [gateway(2, 0), gateway(2, 1)] {
            assert_skipped(&streams, stamp(fenced, 1, 0), ApplyResult::UnknownProducer);
            assert_skipped(&streams, stamp(fenced, 2, 0), ApplyResult::UnknownProducer);
        }
        assert_eq!(streams.check_sequence(stamp(gateway(3, 0), 1, 0)), SequenceCheck::First(gateway(3, 0)));
    }
}
