//! The life of a request at the gateway: a client's intent is queued, sent to the shard's leader, resent
//! after a leader change, and answered.

use super::stream::RequestContext;
use super::{ShardClient, admission};
use crate::admin::AdminError;
use crate::architecture::admin::AdminStepResult;
use crate::architecture::ownership::peer::frame::{Frame, Frames, OutgoingFrame};
use crate::base::ids::{NodeId, QueuePos, ShardId, Term};
use crate::base::time::{Instant, WallTime};
use crate::codec::ReasonCode;
use crate::event::Event;
use crate::gateway::inbound::ResponseCodes;
use crate::gateway::outbound::queue_cache::PushRequest;
use crate::gateway::{ClientIntent, Gateway};
use crate::replication::{CommitProof, Receipt};
use crate::shard::admin::AdminOp;
use crate::shard::{ApplyResult, DeliveryStep, FencingToken, GatewayId, Op};

/// The maximum number of sessions in one progress entry.
const PROGRESS_BATCH_MAX: usize = 256;

impl ShardClient {
    /// Handles a client's request.
    pub(crate) fn on_intent(&mut self, intent: ClientIntent, gateway: &mut Gateway, out: &mut Frames) {
        let now = gateway.now();
        match intent {
            ClientIntent::Attach { receipt, claim, attach } => {
                self.on_connect(receipt, claim, attach, gateway, out);
            }
            ClientIntent::Publish { conn, session, durable, receipt, inbound, message } => {
                if let Some(report) = self.hot_shards.record(self.placement, &message.topic, now) {
                    gateway.event(report);
                }
                let inbound = inbound.filter(|_| durable);
                self.on_publish(conn, session, receipt, inbound, message, gateway, out);
            }
            ClientIntent::Answer { receipt, reason, unless_taken } => match unless_taken {
                Some((_, id)) => self.refuse_unless_taken(receipt, reason, id, gateway),
                None => self.answer_in_order(receipt, reason, gateway),
            },
            ClientIntent::Release { session, receipt, id } => self.on_release(session, receipt, id, gateway),
            ClientIntent::Subscribe { session, durable, receipt, subscription_id, filters } => {
                self.on_subscribe(session, durable, receipt, subscription_id, filters, gateway);
            }
            ClientIntent::Unsubscribe { session, durable, receipt, filters } => {
                self.on_unsubscribe(session, durable, receipt, filters, gateway);
            }
            ClientIntent::Progress { session, shard, receipt, steps } => {
                self.on_progress(session, shard, receipt, steps, now);
            }
            ClientIntent::Detach { receipt: Some(receipt), detach }
                if self.clients.get(&receipt.conn()).is_some_and(|client| client.is_ephemeral) =>
            {
                self.on_detach(None, detach, gateway);
                gateway.confirm(receipt, self.at_once(), ResponseCodes::Reason(ReasonCode::Success));
            }
            ClientIntent::Detach { receipt, detach } => self.on_detach(receipt, detach, gateway),
            ClientIntent::Retained { conn, shard, op } => self.request_retained(conn, shard, op, now),
            ClientIntent::Report { shard, op } => {
                self.request(shard, Op::Connection(op), RequestContext::Silent, now);
            }
            ClientIntent::ForgetExchanges { session, releases_too } => {
                let op = AdminOp::ForgetExchanges { session: session.session_id, releases_too };
                self.request(
                    session.session_id.shard(),
                    Op::Admin(Box::new(op)),
                    RequestContext::Silent,
                    now,
                );
            }
            ClientIntent::ReadRules { conn, session, permissions, is_joining } => {
                self.on_read_rules(conn, session, &permissions, is_joining, gateway);
            }
        }
    }

    /// Queues a request for `shard`. `on_commit` comes back with the answer.
    pub(super) fn request(&mut self, shard: ShardId, op: Op, on_commit: RequestContext, now: Instant) {
        self.yields.on_request(on_commit.sessions());
        let bytes = op.publish().map(|publish| admission::bytes_of(&publish.message));
        let sequence = self.stream(shard).request(op, on_commit, now);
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
        verdict: ApplyResult,
        gateway: &mut Gateway,
        out: &mut Frames,
    ) {
        let stream = self.stream(shard);
        // Sequence numbers restart with each gateway ID, so an old ID's answer would match another request.
        if stream.gateway != from {
            return;
        }
        match verdict {
            ApplyResult::OutOfTurn { expected } => return stream.requests.resend_from(expected),
            ApplyResult::UnknownProducer => return self.on_lease_lost(shard, gateway),
            ApplyResult::AnsweredBefore => return,
            _ => {}
        }
        let Some((on_commit, committed)) = stream.requests.on_answer(sequence) else { return };
        self.admission.on_dequeued(shard, sequence);
        self.yields.on_answer(on_commit.sessions());

        let is_clean_request = on_commit.is_clean_request();
        self.on_verdict(on_commit, committed, verdict, shard, gateway, out);
        if is_clean_request {
            self.stream(shard).on_clean_subscription_answered(shard, out);
        }
    }

    fn on_verdict(
        &mut self,
        on_commit: RequestContext,
        committed: CommitProof,
        verdict: ApplyResult,
        shard: ShardId,
        gateway: &mut Gateway,
        out: &mut Frames,
    ) {
        match on_commit {
            RequestContext::Silent
            | RequestContext::Report
            | RequestContext::Detach { receipt: None, .. } => {}
            RequestContext::Admin { number } => {
                self.admin_responses.push((number, Ok(AdminStepResult::Shard(verdict))));
            }
            RequestContext::Attach { receipt, claim, attach } => match verdict {
                // The attach's precondition failed: another connection attached first, or this
                // request was the probe that precedes an attach with a will (see `attach`). Retry
                // with the session's current fencing token as the precondition.
                ApplyResult::AttachedSince { .. } if gateway.is_attaching(receipt.conn()) => {
                    gateway.conns.set_will_in_doubt(receipt.conn(), false);
                    self.begin_attach(receipt, claim, attach, gateway, out);
                }
                ApplyResult::NotOwner { owner } => {
                    gateway.refuse_non_owner(receipt, committed, &owner);
                    // This CONNECT may have paused another connection in preparation for a takeover. The
                    // takeover has failed, so close that connection instead of leaving it paused.
                    gateway.abandon_attach(&attach.client_id);
                }
                ApplyResult::Admin(_) => gateway.refuse_during_restore(receipt, committed),
                ApplyResult::AttachedSince { .. } => gateway.abandon_attach(&attach.client_id),
                verdict => self.on_attached(receipt, committed, &attach, &verdict, gateway, out),
            },
            RequestContext::Detach { receipt: Some(receipt), .. } => {
                gateway.confirm(receipt, committed, ResponseCodes::Reason(ReasonCode::Success));
            }
            RequestContext::Publish(on_commit) => {
                self.on_published(&on_commit, committed, &verdict, shard, gateway);
            }
            RequestContext::Refusal { conn, session, ack_slot } => match verdict {
                ApplyResult::Released { known } => self.on_refused(conn, ack_slot, known, committed, gateway),
                _ => self.evict(session, gateway),
            },
            RequestContext::Touch { conn, session, shard } => match verdict {
                ApplyResult::Touched => {
                    if let Some(client) = self.clients.get_mut(&conn) {
                        client.touched.insert(shard);
                    }
                    self.send_held_publishes(conn, gateway.now());
                }
                _ => self.evict(session, gateway),
            },
            RequestContext::Part { multi_ack, part } => {
                self.on_part(multi_ack, part, committed, verdict, shard, gateway, out);
            }
            RequestContext::CleanBatch(parts) => {
                let mut results = match verdict {
                    ApplyResult::CleanBatch(results) => results.into_iter(),
                    _ => Vec::new().into_iter(),
                };
                for (multi_ack, part) in parts {
                    let verdict = results.next().map_or(ApplyResult::Fenced, ApplyResult::from);
                    self.on_part(multi_ack, part, committed.duplicate(), verdict, shard, gateway, out);
                }
            }
            RequestContext::Retained { conn, op } => {
                self.on_retained_answer(conn, shard, op, &verdict, gateway);
            }
            RequestContext::ProgressBatch(_) => {
                if let ApplyResult::PartlyFenced(fenced) = verdict {
                    fenced.into_iter().for_each(|session| self.evict(session, gateway));
                }
            }
            RequestContext::Progress { session, receipt } => match verdict {
                ApplyResult::Fenced => self.evict(session, gateway),
                _ => gateway.confirm(receipt, committed, ResponseCodes::Reason(ReasonCode::Success)),
            },
        }
    }

    /// Handles the announcement that `node` leads `shard`. Resends the unanswered requests, then
    /// asks the new leader to resume streaming the session queues and the clean-session queue.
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
        // The former leader may have reported a first request that it had only proposed, and that is now lost.
        if self.stream(shard).requests.answered() == 1 {
            self.stream(shard).applied = 0;
        }
        self.renew_if_overdue(shard, gateway.now(), out);
        self.retry_unlogged_through_log(shard, None, gateway.now());
        let paths = self.clients.values_mut().flat_map(|client| &mut client.paths);
        paths.filter(|(to, _)| *to == shard).for_each(|(_, path)| path.on_leader());
        // List the open connections even if the leader is unchanged: an `Evicted` frame, which closes a stale
        // connection, may have been lost with the link.
        let sessions = self.fencing_tokens_at(shard);
        out.push(OutgoingFrame { to: node, frame: Frame::OpenConnections { shard, sessions } });
        self.send_requests(shard, gateway.wall(), out);
        self.resend_session_queries(Some(shard), gateway, out);
        for PushRequest { session, next } in gateway.conns.push_requests(shard) {
            out.push(OutgoingFrame { to: node, frame: Frame::StreamQueue { shard, session, next } });
            if gateway.client_of(session).is_some_and(|mut client| client.awaits_stream_flush(shard)) {
                out.push(OutgoingFrame { to: node, frame: Frame::FlushStream { shard, session } });
            }
        }
        self.expedite(shard, out);
        let stream = self.stream(shard);
        stream.unanswered_subscriptions =
            stream.requests.on_commits().filter(|on_commit| on_commit.is_clean_request()).count();
        if stream.unanswered_subscriptions == 0 {
            stream.request_clean_stream(shard, out);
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
        session: FencingToken,
        shard: ShardId,
        receipt: Option<Receipt>,
        steps: Vec<(QueuePos, DeliveryStep)>,
        now: Instant,
    ) {
        if let Some(receipt) = receipt {
            let op = Op::Progress { session, steps };
            return self.request(shard, op, RequestContext::Progress { session, receipt }, now);
        }
        if let Some((Op::ProgressBatch(batch), RequestContext::ProgressBatch(sessions))) =
            self.stream(shard).requests.last_never_sent()
            && batch.len() < threshold!(ProgressBatchSessions, PROGRESS_BATCH_MAX)
        {
            batch.push((session, steps));
            sessions.push(session);
            return self.yields.on_request(&[session]);
        }
        // A batch tells the leader that this gateway does not wait for the answer.
        let op = Op::ProgressBatch(vec![(session, steps)]);
        self.request(shard, op, RequestContext::ProgressBatch(vec![session]), now);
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
        self.request(shard, op, RequestContext::Admin { number }, now);
        Ok(())
    }
}
