//! Attaches new connections to their sessions.
//!
//! An attach is a compare-and-set. The gateway asks for the session's latest fencing token (its
//! session ID and connection epoch), and the shard applies the attach only if that is unchanged.
//! So a CONNECT that was delayed by a partition cannot take the session from a client that has
//! since connected elsewhere. If the delayed client is still waiting, the gateway retries.
//!
//! A CONNECT with a will first probes the shard. A leader that has lost its quorum still appends
//! entries for a while, and they may commit long after the client was refused. The will would then
//! be published. So the will is sent only to a shard that has committed an entry since the CONNECT
//! arrived.

use super::ShardClient;
use super::client::{ClientState, PendingAttach};
use super::stream::RequestContext;
use crate::architecture::ownership::peer::frame::{Frame, Frames, OutgoingFrame};
use crate::base::ids::{ConnId, SessionEpoch, SessionId, ShardId, Term};
use crate::base::time::{Duration, Instant};
use crate::codec::ReasonCode;
use crate::gateway::Gateway;
use crate::gateway::connect::session_takeover::{AttachResult, REPLACED};
use crate::gateway::inbound::ResponseCodes;
use crate::replication::{CommitProof, Receipt};
use crate::shard::{
    ApplyResult, AttachOp, AttachPrecondition, FencingToken, Op, OwnerClaim, SessionOwner, ShardSet,
    TakeoverDeliveryState,
};
use bytestring::ByteString;

/// An attach precondition that is never met, because connection epochs start at 1. An attach with
/// this precondition changes nothing, and only tests whether the shard can commit entries.
const NEVER: AttachPrecondition =
    AttachPrecondition::Last(Some(FencingToken { session_id: SessionId(0), epoch: SessionEpoch(0) }));

/// The age of its socket up to which a CONNECT whose client has hung up waits for the end of a later connection.
const SUPERSEDED_WAIT: Duration = Duration::from_secs(2);

impl ShardClient {
    /// Handles CONNECT.
    pub(super) fn on_connect(
        &mut self,
        receipt: Receipt,
        claim: OwnerClaim,
        attach: Box<AttachOp>,
        gateway: &Gateway,
        out: &mut Frames,
    ) {
        if attach.will.is_none() {
            return self.begin_attach(receipt, claim, attach, gateway, out);
        }
        // The probe is an attach whose precondition always fails, so it changes nothing. That
        // failure triggers the usual retry, which sends the real attach.
        let probe = AttachOp {
            client_id: attach.client_id.clone(),
            will: None,
            old: TakeoverDeliveryState::Unknown,
            expected: NEVER,
            ..*attach
        };
        marker!(WillProbeSent);
        self.request_attach(Box::new(probe), PendingAttach { receipt, claim, attach }, gateway.now());
    }

    /// Starts an attach by asking the shard for the session's latest fencing token.
    pub(super) fn begin_attach(
        &mut self,
        receipt: Receipt,
        claim: OwnerClaim,
        attach: Box<AttachOp>,
        gateway: &Gateway,
        out: &mut Frames,
    ) {
        self.query_session(&attach.client_id, &claim, gateway.socket_age_max(receipt.conn()), out);
        self.arriving
            .insert((attach.client_id.clone(), receipt.conn()), PendingAttach { receipt, claim, attach });
    }

    /// With the `age` of the socket, the query spares a connection that may be the client's later one.
    fn query_session(
        &mut self,
        client_id: &ByteString,
        claim: &OwnerClaim,
        age: Option<Duration>,
        out: &mut Frames,
    ) {
        let shard = self.placement.session_shard(client_id);
        if let (Some(to), term) = self.stream(shard).requests.leadership() {
            let client_id = client_id.clone();
            let frame = if let Some(age) = age {
                let age_ms = u32::try_from(age.as_millis()).unwrap_or(u32::MAX);
                Frame::SessionQueryWithAge {
                    shard,
                    term: Term(term),
                    client_id,
                    claim: claim.clone(),
                    age_ms,
                }
            } else {
                Frame::SessionQueryInTerm { term: Term(term), client_id, claim: claim.clone() }
            };
            out.push(OutgoingFrame { to, frame });
        }
    }

    /// Resends the unanswered session queries to the shard `only`, or to all shards if it is
    /// `None`. Skips closed connections: a query closes the session's current connection, which may
    /// be the client's next one.
    pub(super) fn resend_session_queries(
        &mut self,
        only: Option<ShardId>,
        gateway: &Gateway,
        out: &mut Frames,
    ) {
        let open = self.arriving.values().filter(|arriving| gateway.is_attaching(arriving.receipt.conn()));
        let wanted = open.filter(|arriving| {
            only.is_none_or(|shard| self.placement.session_shard(&arriving.attach.client_id) == shard)
        });
        let asked: Vec<(ByteString, OwnerClaim, ConnId)> =
            wanted.map(|it| (it.attach.client_id.clone(), it.claim.clone(), it.receipt.conn())).collect();
        for (client_id, claim, conn) in asked {
            self.query_session(&client_id, &claim, gateway.socket_age_max(conn), out);
        }
    }

    /// Drops the pending attaches of closed connections, and resends the remaining session queries.
    pub(super) fn retry_pending_attaches(&mut self, gateway: &mut Gateway, out: &mut Frames) {
        let gone = self.arriving.extract_if(.., |(_, conn), _| !gateway.is_attaching(*conn));
        let left: Vec<ByteString> = gone.map(|(_, arriving)| arriving.attach.client_id).collect();
        for client_id in left {
            gateway.abandon_attach(&client_id);
        }
        self.resend_session_queries(None, gateway, out);
    }

    /// Handles the answer to a session query: requests the attach for each waiting connection of
    /// `user` to `client_id`.
    pub(crate) fn on_session_response(
        &mut self,
        client_id: &ByteString,
        user: &SessionOwner,
        last: Option<FencingToken>,
        gateway: &mut Gateway,
    ) {
        let of_client = (client_id.clone(), ConnId(0))..=(client_id.clone(), ConnId(u64::MAX));
        let theirs = self.arriving.extract_if(of_client, |_, arriving| arriving.claim.user == *user);
        for arriving in theirs.map(|(_, arriving)| arriving).collect::<Vec<_>>() {
            self.attach(arriving, last, gateway);
        }
    }

    /// Handles the answer that `client_id` may have a later connection at another node.
    pub(crate) fn on_superseded(&mut self, client_id: ByteString, gateway: &Gateway) {
        // Repeat the query at the end of this turn, which may still read the end of the client's stream.
        self.has_new_waiter |= gateway.latest_hung_up(&client_id).is_none();
        self.superseded.insert(client_id);
    }

    /// Repeats the queries that were answered with `Superseded`. A client that is still here takes the other
    /// connection over. Otherwise the CONNECT waits for the end of that connection, and then counts as taken
    /// over itself. Called each tick.
    pub(crate) fn retry_superseded(&mut self, gateway: &mut Gateway, out: &mut Frames) {
        for client_id in std::mem::take(&mut self.superseded) {
            let of_client = (client_id.clone(), ConnId(0))..=(client_id.clone(), ConnId(u64::MAX));
            let waiting = self.arriving.range(of_client).filter(|((_, conn), _)| gateway.is_attaching(*conn));
            let waiting: Vec<_> = waiting.map(|((_, conn), it)| (*conn, it.claim.clone())).collect();
            for (conn, claim) in waiting {
                let latest = gateway.latest_hung_up(&client_id).filter(|_| gateway.has_hung_up(conn));
                let accepted_at = latest.and_then(|latest| gateway.accepted_at(latest));
                if accepted_at.is_some_and(|at| gateway.now() >= at + SUPERSEDED_WAIT) {
                    gateway.close(conn, ReasonCode::SessionTakenOver, REPLACED);
                } else {
                    let age = latest.and_then(|latest| gateway.socket_age_max(latest));
                    self.query_session(&client_id, &claim, age, out);
                }
            }
        }
    }

    /// Requests the attach, unless the connection has closed in the meantime.
    fn attach(&mut self, arriving: PendingAttach, last: Option<FencingToken>, gateway: &mut Gateway) {
        let PendingAttach { receipt, claim, mut attach } = arriving;
        if !gateway.is_attaching(receipt.conn()) {
            gateway.abandon_attach(&attach.client_id);
            return;
        }
        if last.is_none() && gateway.shed_unknown_session(receipt.conn(), &attach) {
            return;
        }
        marker!(AttachRequested);
        attach.expected = AttachPrecondition::Last(last);
        attach.old = gateway.old_connection(last);
        // From now on the will message may be committed, so CONNACK must not report a refusal.
        gateway.conns.set_will_in_doubt(receipt.conn(), attach.will.is_some());
        self.request_attach(attach.clone(), PendingAttach { receipt, claim, attach }, gateway.now());
    }

    /// Sends the attach request `sent` to the session's shard, on behalf of the connection
    /// `arriving`. `sent` is either the real attach, or a no-op attach that tests whether the shard
    /// can commit.
    fn request_attach(&mut self, sent: Box<AttachOp>, arriving: PendingAttach, now: Instant) {
        let PendingAttach { receipt, claim, attach } = arriving;
        let shard = self.placement.session_shard(&attach.client_id);
        let op = Op::AttachAs { claim: claim.clone(), attach: sent };
        self.request(shard, op, RequestContext::Attach { receipt, claim, attach }, now);
    }

    pub(super) fn on_attached(
        &mut self,
        receipt: Receipt,
        committed: CommitProof,
        attach: &AttachOp,
        verdict: &ApplyResult,
        gateway: &mut Gateway,
        out: &mut Frames,
    ) {
        let conn = receipt.conn();
        let &ApplyResult::Attached { session, present, durable, consuming, touched } = verdict else {
            gateway.limit_reached("sessions_max", conn);
            gateway.confirm(receipt, committed, ResponseCodes::Reason(ReasonCode::QuotaExceeded));
            return;
        };
        // Answers to attaches can arrive out of order, because the leader may delay one until
        // another shard has confirmed the previous connection's will. If a later connection already
        // holds the session, this connection is closed, and must not overwrite the later
        // connection's state.
        if self.holder(session).is_none_or(|later| later.session.epoch <= session.epoch) {
            let has_retained_will = attach.will.as_ref().is_some_and(|will| will.message.retain);
            let client = ClientState {
                has_retained_will,
                is_ephemeral: !durable && attach.will.is_none(),
                resumed_shards: consuming,
                ..ClientState::new(session, touched)
            };
            self.clients.insert(conn, client);
            if let Some(earlier) = self.conns.insert(session.session_id, conn) {
                self.forget_conn(earlier, gateway.now());
            }
        }
        gateway.confirm_attach(receipt, committed, &AttachResult { session, present, durable, from: &[] });
        self.feed(session, consuming, gateway, out);
        // A takeover's request to close this connection (`Yield`) can arrive just before the answer to its
        // attach, when there was nothing to close yet. So close it now.
        if self.yields.is_awaited(session) && self.has(session) {
            gateway.close_for_reconnect(session.session_id);
        }
    }

    /// Asks the leaders of `shards` to stream their queues for `session`. The client's responses wait
    /// for the messages that are in those queues now.
    pub(super) fn feed(
        &mut self,
        session: FencingToken,
        shards: ShardSet,
        gateway: &mut Gateway,
        out: &mut Frames,
    ) {
        for shard in shards.iter() {
            if gateway.conns.expect_shard_queue(session, shard)
                && let Some(to) = self.stream(shard).requests.leader()
            {
                out.push(OutgoingFrame { to, frame: Frame::StreamQueue { shard, session, next: None } });
            }
            // Client responses wait for the shard's queued messages only if the shard has a known leader.
            if let Some(to) = self.stream(shard).requests.leader()
                && gateway.client_of(session).is_some_and(|mut client| client.await_stream_flush(shard))
            {
                out.push(OutgoingFrame { to, frame: Frame::FlushStream { shard, session } });
            }
        }
    }
}
