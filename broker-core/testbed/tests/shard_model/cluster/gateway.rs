//! The model of a gateway: one stream of numbered requests per shard, retransmitted until answered.

use broker_core::ids::ShardId;
use broker_core::internal::shard::{ApplyResult, GatewayId, Op, RequestSender, SequenceStamp};
use std::collections::{BTreeMap, VecDeque};

/// The recipient of a response: a client and its connection number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Requester {
    pub(super) client: usize,
    pub(super) conn: u64,
}

struct GatewayRequest {
    sequence: u64,
    op: Op,
    requester: Option<Requester>,
}

#[derive(Default)]
struct RequestStream {
    last: u64,
    unanswered: VecDeque<GatewayRequest>,
    /// Requests in flight to the shard.
    link: VecDeque<(SequenceStamp, Op)>,
}

/// A gateway during one boot epoch.
pub(super) struct ModelGateway {
    pub(super) id: GatewayId,
    pub(super) alive: bool,
    streams: BTreeMap<ShardId, RequestStream>,
}

impl ModelGateway {
    pub(super) fn new(id: GatewayId) -> Self {
        ModelGateway { id, alive: true, streams: BTreeMap::new() }
    }

    pub(super) fn request(&mut self, shard: ShardId, op: Op, requester: Option<Requester>) {
        let stream = self.streams.entry(shard).or_default();
        stream.last += 1;
        stream.unanswered.push_back(GatewayRequest { sequence: stream.last, op: op.clone(), requester });
        let stamp = stream.stamp(self.id, stream.last);
        stream.link.push_back((stamp, op));
    }

    /// The shards that have requests in flight.
    pub(super) fn sending(&self) -> impl Iterator<Item = ShardId> {
        self.streams.iter().filter(|(_, stream)| !stream.link.is_empty()).map(|(shard, _)| *shard)
    }

    pub(super) fn arrives(&mut self, shard: ShardId) -> Option<(SequenceStamp, Op)> {
        self.streams.get_mut(&shard)?.link.pop_front()
    }

    /// Retransmits all unanswered requests. If `link_is_lost`, the requests in flight are dropped
    /// first; otherwise they arrive too, as duplicates.
    pub(super) fn send_again(&mut self, shard: ShardId, link_is_lost: bool) {
        let Some(stream) = self.streams.get_mut(&shard) else { return };
        if link_is_lost {
            stream.link.clear();
        }
        let again: Vec<_> = stream
            .unanswered
            .iter()
            .map(|request| (stream.stamp(self.id, request.sequence), request.op.clone()))
            .collect();
        stream.link.extend(again);
    }

    /// Crashes the gateway. Requests in flight may still arrive, but only up to a CONNECT with
    /// clean start: its client has reconnected elsewhere and could lose state acknowledged since
    /// then.
    pub(super) fn crash(&mut self, in_flight_arrives: bool) {
        self.alive = false;
        for stream in self.streams.values_mut() {
            let keeps = |(_, op): &(SequenceStamp, Op)| {
                in_flight_arrives && !matches!(op, Op::Attach(attach) if attach.clean_start)
            };
            let end = stream.link.iter().position(|sent| !keeps(sent)).unwrap_or(stream.link.len());
            stream.link.truncate(end);
        }
    }

    /// Completes a request, and returns its operation and requester. `None` for a duplicate
    /// response.
    pub(super) fn answered(&mut self, shard: ShardId, sequence: u64) -> Option<(Op, Option<Requester>)> {
        let stream = self.streams.get_mut(&shard)?;
        let at = stream.unanswered.iter().position(|request| request.sequence == sequence)?;
        let request = stream.unanswered.remove(at).expect("the request was just found");
        Some((request.op, request.requester))
    }

    pub(super) fn is_idle(&self) -> bool {
        self.streams.values().all(|stream| stream.unanswered.is_empty() && stream.link.is_empty())
    }
}

impl RequestStream {
    fn stamp(&self, gateway: GatewayId, sequence: u64) -> SequenceStamp {
        let answered = self.unanswered.front().map_or(self.last + 1, |request| request.sequence);
        SequenceStamp { producer: RequestSender::Gateway(gateway), sequence, answered }
    }
}

/// Whether `verdict` is a valid response to a request of a running gateway.
pub(super) fn is_answer(verdict: &ApplyResult) -> bool {
    !matches!(verdict, ApplyResult::OutOfTurn { .. } | ApplyResult::UnknownProducer)
}
