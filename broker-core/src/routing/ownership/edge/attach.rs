//! Connections that are asking for their session.
//!
//! An attach is a compare-and-set. The gateway asks which attachment the session had last, and the
//! shard applies the attach only if that is still so. So a CONNECT that was held up behind a
//! partition, and whose client has meanwhile connected elsewhere, takes nothing over. If the client
//! still waits, the gateway tries again.
//!
//! A CONNECT with a will first probes the shard. A leader that has lost its quorum still appends
//! entries for a while, and they may commit long after the client was refused. The will would then
//! be published. So it is sent only to a shard that has committed an entry since the CONNECT came.

use super::super::frame::{Addressed, Frame};
use super::Edge;
use super::client::{Arriving, ClientState};
use super::stream::OnAnswer;
use crate::base::ids::{ConnId, Epoch, Incarnation, ShardId};
use crate::base::level::Level;
use crate::base::time::Instant;
use crate::codec::ReasonCode;
use crate::replication::{Committed, Receipt};
use crate::session::Gateway;
use crate::session::attach::Attached;
use crate::session::confirm::Answer;
use crate::shard::{Attach, Attachment, Claim, Expected, OldConnection, Op, Owner, ShardSet, Verdict};
use bytestring::ByteString;

/// The condition of a probe. It is never met, because the epochs of connections begin at 1.
const NEVER: Expected = Expected::Last(Some(Attachment { incarnation: Incarnation(0), epoch: Epoch(0) }));

impl Edge {
    /// Handles CONNECT.
    pub(super) fn on_connect(
        &mut self,
        receipt: Receipt,
        claim: Claim,
        attach: Box<Attach>,
        now: Instant,
        out: &mut Vec<Addressed>,
    ) {
        if attach.will.is_none() {
            return self.begin_attach(receipt, claim, attach, out);
        }
        // The probe is an attach that changes nothing. Its verdict has the real attach begin, as
        // after any attach whose condition was not met.
        let probe = Attach {
            client_id: attach.client_id.clone(),
            will: None,
            old: OldConnection::Unknown,
            expected: NEVER,
            ..*attach
        };
        self.request_attach(Box::new(probe), Arriving { receipt, claim, attach }, now);
    }

    /// Asks which attachment the session had last.
    pub(super) fn begin_attach(
        &mut self,
        receipt: Receipt,
        claim: Claim,
        attach: Box<Attach>,
        out: &mut Vec<Addressed>,
    ) {
        self.ask_session(&attach.client_id, &claim, out);
        self.arriving.insert((attach.client_id.clone(), receipt.conn()), Arriving { receipt, claim, attach });
    }

    fn ask_session(&mut self, client_id: &ByteString, claim: &Claim, out: &mut Vec<Addressed>) {
        let shard = self.placement.session_shard(client_id);
        if let Some(to) = self.stream(shard).requests.leader() {
            let client_id = client_id.clone();
            let frame = if self.level < Level::OWNED_SESSIONS {
                Frame::AskSession { shard, client_id }
            } else {
                Frame::AskSessionAs { shard, client_id, claim: claim.clone() }
            };
            out.push(Addressed { to, frame });
        }
    }

    /// `shard` has a new leader: asks again.
    pub(super) fn ask_again(&mut self, shard: ShardId, out: &mut Vec<Addressed>) {
        self.repeat_questions(Some(shard), out);
    }

    /// Repeats the unanswered questions to one shard, or to all.
    fn repeat_questions(&mut self, only: Option<ShardId>, out: &mut Vec<Addressed>) {
        let all = self.arriving.values().map(|arriving| (&arriving.attach.client_id, &arriving.claim));
        let wanted = all.filter(|(client_id, _)| {
            only.is_none_or(|shard| self.placement.session_shard(client_id) == shard)
        });
        let asked: Vec<(ByteString, Claim)> =
            wanted.map(|(client_id, claim)| (client_id.clone(), claim.clone())).collect();
        for (client_id, claim) in asked {
            self.ask_session(&client_id, &claim, out);
        }
    }

    /// Repeats unanswered questions, and forgets connections that are gone.
    pub(super) fn look_after_arriving(&mut self, gateway: &mut Gateway, out: &mut Vec<Addressed>) {
        let gone = self.arriving.extract_if(.., |(_, conn), _| !gateway.is_attaching(*conn));
        let left: Vec<ByteString> = gone.map(|(_, arriving)| arriving.attach.client_id).collect();
        for client_id in left {
            gateway.abandon_attach(&client_id);
        }
        self.repeat_questions(None, out);
    }

    /// The shard has said which attachment the session had last. The connections that wait for it
    /// may attach, or only those of `user` if one is named.
    pub(in crate::routing::ownership) fn on_session_is(
        &mut self,
        client_id: &ByteString,
        user: Option<&Owner>,
        last: Option<Attachment>,
        gateway: &mut Gateway,
    ) {
        let of_client = (client_id.clone(), ConnId(0))..=(client_id.clone(), ConnId(u64::MAX));
        let theirs = self
            .arriving
            .extract_if(of_client, |_, arriving| user.is_none_or(|user| arriving.claim.user == *user));
        for arriving in theirs.map(|(_, arriving)| arriving).collect::<Vec<_>>() {
            self.attach(arriving, last, gateway);
        }
    }

    /// Requests the attach, if the client still waits for it.
    fn attach(&mut self, arriving: Arriving, last: Option<Attachment>, gateway: &mut Gateway) {
        let Arriving { receipt, claim, mut attach } = arriving;
        if !gateway.is_attaching(receipt.conn()) {
            gateway.abandon_attach(&attach.client_id);
            return;
        }
        attach.expected = Expected::Last(last);
        attach.old = gateway.old_connection(last);
        gateway.set_will_in_doubt(receipt.conn(), attach.will.is_some());
        self.request_attach(attach.clone(), Arriving { receipt, claim, attach }, gateway.now());
    }

    /// Sends `sent` to the session's shard, for the connection `arriving`.
    fn request_attach(&mut self, sent: Box<Attach>, arriving: Arriving, now: Instant) {
        let Arriving { receipt, claim, attach } = arriving;
        let shard = self.placement.session_shard(&attach.client_id);
        let named = self.level >= Level::OWNED_SESSIONS;
        let op = if named { Op::AttachAs { claim: claim.clone(), attach: sent } } else { Op::Attach(sent) };
        self.request(shard, op, OnAnswer::Attach { receipt, claim, named, attach }, now);
    }

    /// Gives the session of a connection to its user, if it was attached before sessions had
    /// owners.
    pub(in crate::routing::ownership) fn own(&mut self, session: Attachment, user: Owner, now: Instant) {
        self.request(session.incarnation.shard(), Op::Own { session, user }, OnAnswer::Silent, now);
    }

    pub(super) fn on_attached(
        &mut self,
        receipt: Receipt,
        committed: Committed,
        verdict: &Verdict,
        gateway: &mut Gateway,
        out: &mut Vec<Addressed>,
    ) {
        let conn = receipt.conn();
        let &Verdict::Attached { session, present, durable, consuming, touched } = verdict else {
            gateway.limit_reached("sessions_max", conn);
            gateway.confirm(receipt, committed, Answer::Reason(ReasonCode::QuotaExceeded));
            return;
        };
        // An answer that had to wait for a will can come behind that of a later attach. Then its
        // connection is gone.
        if !self.has_later(session) {
            self.clients.insert(conn, ClientState::new(session, touched));
            if let Some(earlier) = self.conns.insert(session.incarnation, conn) {
                self.forget_conn(earlier, gateway.now());
            }
        }
        gateway.confirm_attach(receipt, committed, &Attached { session, present, durable, from: &[] });
        self.feed(session, consuming, gateway, out);
    }

    /// Asks these shards for the queues that they have for a session.
    pub(super) fn feed(
        &mut self,
        session: Attachment,
        shards: ShardSet,
        gateway: &mut Gateway,
        out: &mut Vec<Addressed>,
    ) {
        for shard in shards.iter() {
            if gateway.await_feed(session, shard)
                && let Some(to) = self.stream(shard).requests.leader()
            {
                out.push(Addressed { to, frame: Frame::Feed { shard, session, next: None } });
            }
        }
    }
}
