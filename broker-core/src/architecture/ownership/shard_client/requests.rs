//! Sends requests to the leaders of their shards, and resends them after a leader change.

use super::ShardClient;
use crate::architecture::ownership::peer::frame::{Frame, OutgoingFrame};
use crate::base::ids::{NodeId, ShardId};
use crate::base::time::WallTime;
use crate::event::Event;
use crate::gateway::Gateway;
use crate::gateway::outbound::queue_cache::PushRequest;
use crate::shard::Attachment;

impl ShardClient {
    /// Handles the announcement that `node` leads `shard`. Resends the unanswered requests, then
    /// asks the new leader to resume streaming the session queues and the hub queue.
    pub(crate) fn on_leader_announced(
        &mut self,
        node: NodeId,
        shard: ShardId,
        term: u64,
        gateway: &mut Gateway,
        out: &mut Vec<OutgoingFrame>,
    ) {
        if usize::from(shard.0) >= self.streams.len() || !self.stream(shard).requests.on_leader(node, term) {
            return;
        }
        gateway.event(Event::LeaderKnown { shard, leader: node, term });
        self.renew_if_overdue(shard, gateway.now(), out);
        self.retry_unlogged_through_log(shard, None, gateway.now());
        let paths = self.clients.values_mut().flat_map(|client| &mut client.paths);
        paths.filter(|(to, _)| *to == shard).for_each(|(_, path)| path.on_leader());
        let own = self.clients.values().map(|client| client.session);
        let sessions: Vec<Attachment> = own.filter(|session| session.incarnation.shard() == shard).collect();
        out.push(OutgoingFrame { to: node, frame: Frame::OpenConnections { shard, sessions } });
        self.send_requests(shard, gateway.wall(), out);
        self.resend_queries_to(shard, gateway, out);
        for PushRequest { session, next } in gateway.push_requests(shard) {
            out.push(OutgoingFrame { to: node, frame: Frame::Feed { shard, session, next } });
            if gateway.awaits_feed_flush(session, shard) {
                out.push(OutgoingFrame { to: node, frame: Frame::FlushFeed { shard, session } });
            }
        }
        let stream = self.stream(shard);
        stream.unanswered_subscriptions =
            stream.requests.tickets().filter(|ticket| ticket.is_hub_request()).count();
        if stream.unanswered_subscriptions == 0 {
            self.request_hub_feed(shard, out);
        }
    }

    /// Handles the loss of the link to `node`.
    pub(crate) fn on_peer_down(&mut self, node: NodeId) {
        for stream in &mut self.streams {
            stream.requests.on_link_down(node);
        }
    }

    /// Whether [`ShardClient::send_all_requests`] may have something to send.
    pub(crate) fn has_requests(&self) -> bool {
        self.is_boot_epoch_durable && !self.requesting.is_empty()
    }

    /// Sends all new requests to shards whose leader is known.
    pub(crate) fn send_all_requests(&mut self, wall: WallTime, out: &mut Vec<OutgoingFrame>) {
        if self.is_boot_epoch_durable {
            for shard in std::mem::take(&mut self.requesting).iter() {
                self.send_requests(shard, wall, out);
            }
        }
    }

    fn send_requests(&mut self, shard: ShardId, wall: WallTime, out: &mut Vec<OutgoingFrame>) {
        let stream = &mut self.streams[usize::from(shard.0)];
        if !self.is_boot_epoch_durable || !stream.requests.has_unsent() {
            return;
        }
        if buggify!(ResendRequests) {
            stream.requests.resend_from(0);
        }
        let gateway = stream.gateway;
        let Some(to) = stream.requests.leader() else { return };
        for request in stream.requests.unsent() {
            let (sequence, answered, op) = (request.sequence, request.answered, request.op.clone());
            let frame = Frame::Request { shard, gateway, sequence, answered, wall, op };
            out.push(OutgoingFrame { to, frame });
        }
    }
}
