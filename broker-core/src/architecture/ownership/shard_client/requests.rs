//! The life of a request at the gateway: a client's intent is queued, sent to the shard's leader, resent
//! after a leader change, and answered.

use super::gather::GatherPart;
use super::stream::OnAnswer;
use super::stream::deferred::DeferredSubscription;
use super::{ShardClient, admission};
use crate::admin::AdminError;
use crate::architecture::admin::Response;
use crate::architecture::ownership::peer::frame::{Frame, Frames, OutgoingFrame};
use crate::base::ids::{NodeId, Position, ShardId, Term};
use crate::base::time::{Instant, WallTime};
use crate::codec::ReasonCode;
use crate::event::Event;
use crate::gateway::inbound::Answer;
use crate::gateway::outbound::queue_cache::PushRequest;
use crate::gateway::{Gateway, Intent};
use crate::replication::{Committed, Receipt};
use crate::shard::admin::AdminOp;
use crate::shard::{Attachment, DeliveryStep, GatewayId, Op, Verdict};

/// The maximum number of sessions in one progress entry.
const PROGRESS_BATCH_MAX: usize = 256;

impl ShardClient {
    /// Handles a client's request.
    pub(crate) fn on_intent(&mut self, intent: Intent, gateway: &mut Gateway, out: &mut Frames) {
        let now = gateway.now();
        match intent {
            Intent::Attach { receipt, claim, attach } => {
                self.on_connect(receipt, claim, attach, gateway, out);
            }
            Intent::Publish { conn, session, durable, receipt, inbound, message } => {
                if let Some(report) = self.hot_shards.record(self.placement, &message.topic, now) {
                    gateway.event(report);
                }
                let inbound = inbound.filter(|_| durable);
                self.on_publish(conn, session, receipt, inbound, message, gateway, out);
            }
            Intent::Answer { receipt, reason, unless_taken } => match unless_taken {
                Some((_, id)) => self.refuse_unless_taken(receipt, reason, id, gateway),
                None => self.answer_in_order(receipt, reason, gateway),
            },
            Intent::Release { session, receipt, id } => self.on_release(session, receipt, id, gateway),
            Intent::Subscribe { session, durable, receipt, subscription_id, filters } => {
                self.on_subscribe(session, durable, receipt, subscription_id, filters, gateway);
            }
            Intent::Unsubscribe { session, durable, receipt, filters } => {
                self.on_unsubscribe(session, durable, receipt, filters, gateway);
            }
            Intent::Progress { session, shard, receipt, steps } => {
                self.on_progress(session, shard, receipt, steps, now);
            }
            Intent::Detach { receipt: Some(receipt), detach }
                if self.clients.get(&receipt.conn()).is_some_and(|client| client.is_ephemeral) =>
            {
                self.on_detach(None, detach, gateway);
                gateway.confirm(receipt, self.at_once(), Answer::Reason(ReasonCode::Success));
            }
            Intent::Detach { receipt, detach } => self.on_detach(receipt, detach, gateway),
            Intent::Retained { conn, shard, op } => self.request_retained(conn, shard, op, now),
            Intent::Report { shard, op } => self.request(shard, Op::Connection(op), OnAnswer::Silent, now),
            Intent::ForgetExchanges { session, releases_too } => {
                let op = AdminOp::ForgetExchanges { session: session.incarnation, releases_too };
                self.request(session.incarnation.shard(), Op::Admin(Box::new(op)), OnAnswer::Silent, now);
            }
            Intent::ReadRules { conn, session, permissions, is_joining } => {
                self.on_read_rules(conn, session, &permissions, is_joining, gateway);
            }
        }
    }

    /// Queues a request for `shard`. `ticket` comes back with the answer.
    pub(super) fn request(&mut self, shard: ShardId, op: Op, ticket: OnAnswer, now: Instant) {
        self.yields.on_request(ticket.sessions());
        let bytes = op.publish().map(|publish| admission::bytes_of(&publish.message));
        let sequence = self.stream(shard).request(op, ticket, now);
        if let Some(bytes) = bytes {
            self.admission.on_queued(shard, sequence, bytes);
        }
    }

    /// Whether [`ShardClient::send_all_requests`] may have something to send.
    pub(crate) fn has_requests(&self) -> bool {
        self.is_boot_epoch_durable && !self.requesting.is_empty()
    }

    /// Sends all new requests to shards whose leader is known.
    pub(crate) fn send_all_requests(&mut self, wall: WallTime, out: &mut Frames) {
        if self.is_boot_epoch_durable {
            for shard in std::mem::take(&mut self.requesting).iter() {
                self.send_requests(shard, wall, out);
            }
        }
    }

    fn send_requests(&mut self, shard: ShardId, wall: WallTime, out: &mut Frames) {
        if self.holds_qos0(shard) {
            return;
        }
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

    /// Handles a shard's answer to a request.
    pub(crate) fn on_answer(
        &mut self,
        shard: ShardId,
        from: GatewayId,
        sequence: u64,
        verdict: Verdict,
        gateway: &mut Gateway,
        out: &mut Frames,
    ) {
        let stream = self.stream(shard);
        // Sequence numbers restart with each gateway ID, so an old ID's answer would match another request.
        if stream.gateway != from {
            return;
        }
        match verdict {
            Verdict::OutOfTurn { expected } => return stream.requests.resend_from(expected),
            Verdict::UnknownProducer => return self.on_lease_lost(shard, gateway),
            Verdict::AnsweredBefore => return,
            _ => {}
        }
        let Some((ticket, committed)) = stream.requests.on_answer(sequence) else { return };
        self.admission.on_dequeued(shard, sequence);
        self.yields.on_answer(ticket.sessions());

        self.on_verdict(ticket, committed, verdict, shard, gateway, out);
    }

    fn on_verdict(
        &mut self,
        ticket: OnAnswer,
        committed: Committed,
        verdict: Verdict,
        shard: ShardId,
        gateway: &mut Gateway,
        out: &mut Frames,
    ) {
        match ticket {
            OnAnswer::Silent | OnAnswer::Report | OnAnswer::Detach { receipt: None, .. } => {}
            OnAnswer::Admin { number } => self.admin_responses.push((number, Ok(Response::Shard(verdict)))),
            OnAnswer::Attach { receipt, claim, attach } => match verdict {
                // The attach's precondition failed: another connection attached first, or this
                // request was the probe that precedes an attach with a will (see `attach`). Retry
                // with the session's current attachment as the precondition.
                Verdict::AttachedSince { .. } if gateway.is_attaching(receipt.conn()) => {
                    gateway.conns.set_will_in_doubt(receipt.conn(), false);
                    self.begin_attach(receipt, claim, attach, gateway, out);
                }
                Verdict::NotOwner { owner } => {
                    gateway.refuse_non_owner(receipt, committed, &owner);
                    // This CONNECT may have paused another connection in preparation for a takeover. The
                    // takeover has failed, so close that connection instead of leaving it paused.
                    gateway.abandon_attach(&attach.client_id);
                }
                Verdict::Admin(_) => gateway.refuse_during_restore(receipt, committed),
                Verdict::AttachedSince { .. } => gateway.abandon_attach(&attach.client_id),
                verdict => self.on_attached(receipt, committed, &attach, &verdict, gateway, out),
            },
            OnAnswer::Detach { receipt: Some(receipt), .. } => {
                gateway.confirm(receipt, committed, Answer::Reason(ReasonCode::Success));
            }
            OnAnswer::Publish(ticket) => self.on_published(&ticket, committed, &verdict, shard, gateway),
            OnAnswer::Refusal { conn, session, ack_slot } => match verdict {
                Verdict::Released { known } => self.on_refused(conn, ack_slot, known, committed, gateway),
                _ => self.evict(session, gateway),
            },
            OnAnswer::Touch { conn, session, shard } => match verdict {
                Verdict::Touched => {
                    if let Some(client) = self.clients.get_mut(&conn) {
                        client.touched.insert(shard);
                    }
                    self.send_held_publishes(conn, gateway.now());
                }
                _ => self.evict(session, gateway),
            },
            OnAnswer::Part { gather, part } => {
                let is_hub_request = part.is_hub_request();
                match (part, verdict) {
                    (GatherPart::HubSubscribe { filter, tag }, Verdict::HubBusy { tail, retained }) => {
                        let subscription = DeferredSubscription { gather, filter, tag, retained };
                        self.defer_hub_subscription(shard, subscription, tail, gateway.now());
                    }
                    (GatherPart::HubSubscribe { filter, tag }, Verdict::CursorOpened { from }) => {
                        self.on_cursor_opened(shard, tag, filter.clone(), from, gateway);
                        let part = GatherPart::HubSubscribe { filter, tag };
                        self.on_part(gather, part, committed, Verdict::Hearing { from }, shard, gateway, out);
                    }
                    (part, verdict) => self.on_part(gather, part, committed, verdict, shard, gateway, out),
                }
                if is_hub_request {
                    self.stream(shard).on_hub_subscription_answered(shard, out);
                }
            }
            OnAnswer::Retained { conn, op } => self.on_retained_answer(conn, shard, op, &verdict, gateway),
            OnAnswer::ProgressBatch(_) => {
                if let Verdict::PartlyFenced(fenced) = verdict {
                    fenced.into_iter().for_each(|session| self.evict(session, gateway));
                }
            }
            OnAnswer::Progress { session, receipt } => match verdict {
                Verdict::Fenced => self.evict(session, gateway),
                _ => gateway.confirm(receipt, committed, Answer::Reason(ReasonCode::Success)),
            },
        }
    }

    /// Handles the announcement that `node` leads `shard`. Resends the unanswered requests, then
    /// asks the new leader to resume streaming the session queues and the hub queue.
    pub(crate) fn on_leader_announced(
        &mut self,
        node: NodeId,
        shard: ShardId,
        term: Term,
        gateway: &mut Gateway,
        out: &mut Frames,
    ) {
        if usize::from(shard.0) >= self.streams.len() {
            return;
        }
        let is_new = self.stream(shard).requests.on_leader(node, term.0);
        // After a failed transfer, the same leader announces itself again.
        self.release_qos0(shard, gateway, out);
        if !is_new {
            return;
        }
        gateway.event(Event::LeaderKnown { shard, leader: node, term: term.0 });
        self.renew_if_overdue(shard, gateway.now(), out);
        self.retry_unlogged_through_log(shard, None, gateway.now());
        let paths = self.clients.values_mut().flat_map(|client| &mut client.paths);
        paths.filter(|(to, _)| *to == shard).for_each(|(_, path)| path.on_leader());
        // List the open connections even if the leader is unchanged: an `Evicted` frame, which closes a stale
        // connection, may have been lost with the link.
        let sessions = self.attachments_at(shard);
        out.push(OutgoingFrame { to: node, frame: Frame::OpenConnections { shard, sessions } });
        self.send_requests(shard, gateway.wall(), out);
        self.resend_session_queries(Some(shard), gateway, out);
        for PushRequest { session, next } in gateway.conns.push_requests(shard) {
            out.push(OutgoingFrame { to: node, frame: Frame::Feed { shard, session, next } });
            if gateway.client_of(session).is_some_and(|mut client| client.awaits_feed_flush(shard)) {
                out.push(OutgoingFrame { to: node, frame: Frame::FlushFeed { shard, session } });
            }
        }
        self.expedite(shard, out);
        let stream = self.stream(shard);
        stream.unanswered_subscriptions =
            stream.requests.tickets().filter(|ticket| ticket.is_hub_request()).count();
        if stream.unanswered_subscriptions == 0 {
            stream.request_hub_feed(shard, out);
        }
    }

    /// Handles the loss of the link to `node`.
    pub(crate) fn on_peer_down(&mut self, node: NodeId) {
        for stream in &mut self.streams {
            stream.requests.on_link_down(node);
        }
    }

    /// Reports delivery progress. Consecutive reports that no client waits for share an entry.
    fn on_progress(
        &mut self,
        session: Attachment,
        shard: ShardId,
        receipt: Option<Receipt>,
        steps: Vec<(Position, DeliveryStep)>,
        now: Instant,
    ) {
        if let Some(receipt) = receipt {
            let op = Op::Progress { session, steps };
            return self.request(shard, op, OnAnswer::Progress { session, receipt }, now);
        }
        if let Some((Op::ProgressBatch(batch), OnAnswer::ProgressBatch(sessions))) =
            self.stream(shard).requests.last_never_sent()
            && batch.len() < threshold!(ProgressBatchSessions, PROGRESS_BATCH_MAX)
        {
            batch.push((session, steps));
            sessions.push(session);
            return self.yields.on_request(&[session]);
        }
        // A batch tells the leader that this gateway does not wait for the answer.
        let op = Op::ProgressBatch(vec![(session, steps)]);
        self.request(shard, op, OnAnswer::ProgressBatch(vec![session]), now);
    }

    /// Queues `op` for `shard`. The answer is added to `admin_responses` under `number`.
    pub(crate) fn submit_admin(
        &mut self,
        number: u64,
        shard: ShardId,
        op: Op,
        now: Instant,
    ) -> Result<(), AdminError> {
        let is_refused = match &op {
            Op::Report(message) => self.is_refused(shard, message, now),
            Op::Admin(op) if op.loads_data() => {
                self.admission.limits.get(&shard).is_some_and(|(is_full, _)| *is_full)
            }
            _ => false,
        };
        if is_refused {
            return Err(AdminError::DiskFull);
        }
        self.request(shard, op, OnAnswer::Admin { number }, now);
        Ok(())
    }
}
