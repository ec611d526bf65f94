//! Session takeover: a new connection of a client replaces its earlier one. \[MQTT-3.1.4-3\]
//!
//! ```text
//!   earlier connection:  Open ──new attach proposed──► Frozen ──new attach committed──► evicted
//!                                                        └──────new attach aborted────► closed
//! ```
//!
//! If sessions have owners, a CONNECT for another user's session is refused without disturbing the
//! owner's connection.

use super::admission::RESTORING;
use super::refusal::ConnRefusal;
use crate::api::Output;
use crate::base::ids::{ConnId, QueuePos, SessionId, ShardId};
use crate::codec::ReasonCode;
use crate::event::Event;
use crate::gateway::Gateway;
use crate::gateway::client::ClientHandle;
use crate::gateway::connection::{Conn, ConnState};
use crate::replication::{CommitProof, Receipt, ResponseKind};
use crate::shard::{FencingToken, OwnerClaim, SessionOwner, TakeoverDeliveryState};
use bytestring::ByteString;

/// Why a takeover closes a connection. Most takeovers are reconnects of one device, so this text does not
/// suggest a duplicate identifier. Only the device's history can show one.
pub(crate) const REPLACED: &str = "a newer connection replaced this one";

/// The position at which delivery from a shard's queue resumes.
#[derive(Clone, Copy, Debug)]
pub struct ResumePosition {
    /// The shard.
    pub shard: ShardId,
    /// The delivery of all messages below this queue position is complete.
    pub base: QueuePos,
    /// Messages below this position may have been sent on an earlier connection.
    pub sent: QueuePos,
}

/// The result of attaching a connection to its session.
#[derive(Clone, Copy, Debug)]
pub struct AttachResult<'a> {
    /// The session and its new epoch.
    pub session: FencingToken,
    /// Whether the session existed.
    pub present: bool,
    /// Whether the session outlives its connection.
    pub durable: bool,
    /// The resume position of each of the session's queues.
    pub from: &'a [ResumePosition],
}

impl Gateway {
    /// Prepares a session takeover: freezes the current connection of `client_id`, so that it
    /// neither receives nor sends messages, and proposes its delivery progress. The log then
    /// records exactly which messages were sent.
    ///
    /// The frozen connection is closed when the takeover commits. An earlier connection that is
    /// still waiting to be attached to the session is closed immediately. Connections of other
    /// users are not affected.
    pub(super) fn freeze(&mut self, client_id: &ByteString, claim: &OwnerClaim) -> TakeoverDeliveryState {
        let may_take_over = |user: &SessionOwner| claim.covers(user);
        let attaching: Vec<ConnId> = self
            .conns
            .attaching_of(client_id)
            .filter(|(user, _)| may_take_over(user))
            .map(|(_, id)| id)
            .collect();
        if !attaching.is_empty() {
            for id in attaching {
                self.close(id, ReasonCode::SessionTakenOver, REPLACED);
            }
            return TakeoverDeliveryState::Silent;
        }
        let Some(old) = self.conns.of_client_id(client_id) else { return TakeoverDeliveryState::Unknown };
        let is_replaceable =
            |conn: &Conn| conn.established().is_none_or(|connected| may_take_over(&connected.user));
        if !self.conns.get(old).is_some_and(is_replaceable) {
            return TakeoverDeliveryState::Unknown;
        }
        self.client(old).iter_mut().for_each(ClientHandle::abandon_response_barrier);
        let Some(conn) = self.conns.get_mut(old) else { return TakeoverDeliveryState::Unknown };
        // A peer node's connection is not suspended during a session takeover; it stays active
        // until the takeover commits.
        if conn.is_peer {
            return TakeoverDeliveryState::Silent;
        }
        let ConnState::Open(connected) = &mut conn.state else { return TakeoverDeliveryState::Silent };
        let (session, sent) = (connected.session, connected.sent());
        marker!(ConnectionFrozen);
        self.shared.intents.extend(connected.take_progress());
        // Discard the packets that were waiting for earlier ones to be applied. They get no
        // response, so the client retransmits them.
        connected.order.discard();
        if let ConnState::Open(connected) = std::mem::replace(&mut conn.state, ConnState::Closing) {
            conn.state = ConnState::Frozen(connected);
        }
        self.successors.on_changed(old);
        TakeoverDeliveryState::Sent(session, sent)
    }

    /// Returns the queue positions up to which messages were sent on `last`, the session's previous
    /// connection, or `Unknown` if that connection is not on this node.
    pub(crate) fn old_connection(&self, last: Option<FencingToken>) -> TakeoverDeliveryState {
        let conn =
            last.and_then(|last| self.conns.of_session(last.session_id)).and_then(|id| self.conns.get(id));
        match conn.and_then(Conn::established) {
            Some(connected) if Some(connected.session) == last => {
                TakeoverDeliveryState::Sent(connected.session, connected.sent())
            }
            _ => TakeoverDeliveryState::Unknown,
        }
    }

    /// Closes a connection whose session was taken over, without detaching the session.
    /// \[MQTT-3.1.4-3\]
    pub(crate) fn evict(&mut self, session: FencingToken) {
        let Some(id) = self.conns.of_session(session.session_id) else { return };
        // A delayed eviction must not close a later connection of the session.
        if self.conns.get(id).and_then(Conn::established).is_none_or(|connected| connected.session != session)
        {
            return;
        }
        self.client(id)
            .iter_mut()
            .for_each(|client| client.disconnect(ReasonCode::SessionTakenOver, REPLACED, REPLACED));
        self.report_closed(id, ReasonCode::SessionTakenOver, REPLACED);
        let Some(Conn { state: ConnState::Open(connected) | ConnState::Frozen(connected), .. }) =
            self.take_connection(id)
        else {
            return;
        };
        self.unindex(id, &connected);
        self.shared.turn.output(Output::CloseClient { conn: id });
        self.event(Event::Disconnected {
            conn: id,
            client_id: Some(connected.client_id),
            code: ReasonCode::SessionTakenOver.code(),
            why: "the session was taken over by another connection".to_owned(),
        });
    }

    /// Aborts the takeover of the session of `client_id` because the new connection has closed. The
    /// old connection, which was suspended for the takeover, is closed too, because a client that
    /// reconnects has abandoned it. The exception is if a third connection is about to take the
    /// session over.
    pub(crate) fn abandon_attach(&mut self, client_id: &ByteString) {
        let Some(id) = self.conns.of_client_id(client_id) else { return };
        if let Some(Conn { state: ConnState::Frozen(connected), .. }) = self.conns.get(id)
            && !self.is_claimed(client_id, &connected.user)
        {
            self.close_for_takeover(id);
        }
    }

    /// Closes a session's connection because its client is about to attach again, on this or
    /// another node. A connection that the client has already ended is skipped: it closes once its
    /// pending packets are applied. \[MQTT-3.1.4-3\]
    pub(crate) fn close_for_reconnect(&mut self, session: SessionId) {
        if let Some(id) = self.conns.of_session(session)
            && !self.conns.is_closing(id)
        {
            self.close_for_takeover(id);
        }
    }

    fn close_for_takeover(&mut self, id: ConnId) {
        let Some(conn) = self.conns.get_mut(id) else { return };
        // Set a frozen connection back to `Open`, so that `close` proposes its delivery progress
        // and detaches its session as for any other connection.
        match std::mem::replace(&mut conn.state, ConnState::Closing) {
            ConnState::Frozen(connected) => conn.state = ConnState::Open(connected),
            other => conn.state = other,
        }
        self.close(id, ReasonCode::SessionTakenOver, REPLACED);
    }

    /// Refuses a client because the session belongs to another user. The log names both users; the
    /// client learns neither name.
    pub(crate) fn refuse_non_owner(
        &mut self,
        receipt: Receipt,
        committed: CommitProof,
        owner: &SessionOwner,
    ) {
        let id = spend_connack(receipt, committed);
        self.conns.set_will_in_doubt(id, false);
        let Some(Conn { state: ConnState::Attaching(attaching), .. }) = self.conns.get(id) else { return };
        if attaching.connect.clean_start {
            self.admission.note_blocking_session(&attaching.connect.client_id, owner);
        }
        let user = SessionOwner::of(attaching.connect.user_name.as_ref());
        let why =
            format!("the session {:?} belongs to {owner}, and not to {user}", &*attaching.connect.client_id);
        self.refuse(id, ConnRefusal::with_private_reason(ReasonCode::NotAuthorized, why));
    }

    /// Whether a connection that is waiting to be attached could take over the session of
    /// `client_id`, which `user` owns.
    fn is_claimed(&self, client_id: &ByteString, user: &SessionOwner) -> bool {
        self.conns.attaching_of(client_id).any(|(claimant, _)| claimant == *user)
    }

    /// Refuses a CONNECT because a backup is being loaded.
    pub(crate) fn refuse_during_restore(&mut self, receipt: Receipt, committed: CommitProof) {
        let id = spend_connack(receipt, committed);
        self.conns.set_will_in_doubt(id, false);
        self.close_unavailable(id, RESTORING);
    }
}

/// Consumes the receipt (the token for a pending response) of a CONNACK, and returns its connection.
pub(super) fn spend_connack(receipt: Receipt, committed: CommitProof) -> ConnId {
    let id = receipt.conn();
    assert_eq!(receipt.spend(committed), ResponseKind::ConnAck, "the response to an attach must be CONNACK");
    id
}
