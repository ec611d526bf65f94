//! Session ownership. A CONNECT for another user's session is refused without disturbing the
//! owner's connection.

use super::refusal::ConnRefusal;
use crate::base::ids::ConnId;
use crate::codec::ReasonCode;
use crate::codec::packet::Connect;
use crate::gateway::connection::{Conn, ConnState};
use crate::gateway::state::Gateway;
use crate::replication::{Committed, Receipt, ResponseKind};
use crate::shard::{Attachment, Claim, OldConnection, Owner};
use bytestring::ByteString;

impl Gateway {
    /// Enables session ownership: a session belongs to the user who created it.
    pub fn own_sessions(&mut self) {
        self.owned = true;
    }

    /// Sets whether clients without a user name may connect. If not, an existing anonymous session
    /// is claimed by the first user who connects to it.
    pub fn let_anonymous_in(&mut self, allowed: bool) {
        self.anonymous = allowed;
    }

    /// Records that the client has authenticated as `user` before CONNECT, with a certificate.
    pub fn prove_user(&mut self, id: ConnId, user: &str) {
        // A connection beyond the connection limit has already been closed.
        if let Some(conn) = self.conns.get_mut(&id) {
            conn.proof.user = Some(user.into());
        }
    }

    /// Lists the sessions connected to this node, with their users.
    pub fn users(&self) -> Vec<(Attachment, Owner)> {
        let links = self.conns.values().filter_map(|conn| match &conn.state {
            ConnState::Open(link) | ConnState::Frozen(link) => Some((link.session, Owner::clone(&link.user))),
            _ => None,
        });
        links.collect()
    }

    /// Returns the user identity with which a CONNECT claims its session.
    pub(crate) fn claim(&self, connect: &Connect) -> Claim {
        Claim { user: Owner::of(connect.user_name.as_ref()), takes_anonymous: !self.anonymous }
    }

    /// Refuses a client because the session belongs to another user. The log names both users; the
    /// client learns neither name.
    pub fn refuse_stranger(&mut self, receipt: Receipt, committed: Committed, owner: &Owner) {
        let id = receipt.conn();
        assert_eq!(receipt.spend(committed), ResponseKind::ConnAck, "an attach owes CONNACK");
        self.set_will_in_doubt(id, false);
        let Some(Conn { state: ConnState::Attaching(attaching), .. }) = self.conns.get(&id) else { return };
        let user = Owner::of(attaching.connect.user_name.as_ref());
        let why =
            format!("the session {:?} belongs to {owner}, and not to {user}", &*attaching.connect.client_id);
        self.refuse(id, ConnRefusal::with_private_reason(ReasonCode::NotAuthorized, why));
    }

    /// Removes a connection from the `attaching` index once it has attached or closed.
    pub(crate) fn forget_attaching(&mut self, id: ConnId, connect: &Connect) {
        let key = attaching_key(connect);
        if self.attaching.get(&key) == Some(&id) {
            self.attaching.remove(&key);
        }
    }

    /// Whether an attaching connection could take over the session of `client_id` that `user` owns.
    pub(crate) fn is_wanted(&self, client_id: &ByteString, user: &Owner) -> bool {
        self.attaching_of(client_id).any(|(claimant, _)| !self.owned || claimant == *user)
    }

    /// The connections that are attaching with this client identifier, with their users.
    pub(crate) fn attaching_of(&self, client_id: &ByteString) -> impl Iterator<Item = (Owner, ConnId)> {
        let all = self.attaching.range((client_id.clone(), Owner::Anonymous)..);
        all.take_while(move |((other, _), _)| other == client_id).map(|((_, user), id)| (user.clone(), *id))
    }

    /// Prepares a takeover: freezes the current connection of `client_id` and proposes its delivery
    /// progress, so that the log records exactly which messages were sent. The connection is closed
    /// when the new attach commits, or immediately if it was still attaching. Connections of other
    /// users are not affected.
    pub(crate) fn freeze(&mut self, client_id: &ByteString, claim: &Claim) -> OldConnection {
        let concerns = |user: &Owner| !self.owned || claim.covers(user);
        let attaching: Vec<ConnId> =
            self.attaching_of(client_id).filter(|(user, _)| concerns(user)).map(|(_, id)| id).collect();
        if !attaching.is_empty() {
            for id in attaching {
                let why = "another connection uses this client identifier";
                self.close(id, ReasonCode::SessionTakenOver, why);
            }
            return OldConnection::Silent;
        }
        let Some(old) = self.conn_of(client_id) else { return OldConnection::Unknown };
        let is_theirs = |conn: &Conn| match &conn.state {
            ConnState::Open(link) | ConnState::Frozen(link) => concerns(&link.user),
            _ => true,
        };
        if !self.conns.get(&old).is_some_and(is_theirs) {
            return OldConnection::Unknown;
        }
        let Some(conn) = self.conns.get_mut(&old) else { return OldConnection::Unknown };
        // A peer node's connection is not frozen; it stays active until the takeover commits.
        if conn.is_node {
            return OldConnection::Silent;
        }
        let ConnState::Open(link) = &mut conn.state else { return OldConnection::Silent };
        let (session, sent) = (link.session, link.sent());
        self.shared.intents.extend(link.take_progress());
        // Held packets are discarded without a response. The client retransmits them.
        drop(link.order.take_waiting());
        if let ConnState::Open(link) = std::mem::replace(&mut conn.state, ConnState::Closing) {
            conn.state = ConnState::Frozen(link);
        }
        self.successors.note_changed(old);
        OldConnection::Sent(session, sent)
    }
}

/// Returns a connection's key in the `attaching` index.
pub(crate) fn attaching_key(connect: &Connect) -> (ByteString, Owner) {
    (connect.client_id.clone(), Owner::of(connect.user_name.as_ref()))
}
