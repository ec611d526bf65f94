//! Sessions belong to users. Other users are refused, and the session's client does not notice.

use super::conn::{Conn, ConnState};
use super::gateway::Gateway;
use super::refusal::ConnRefusal;
use crate::base::ids::ConnId;
use crate::codec::ReasonCode;
use crate::codec::packet::Connect;
use crate::replication::{Committed, Owed, Receipt};
use crate::shard::{Attachment, Claim, OldConnection, Owner};
use bytestring::ByteString;

impl Gateway {
    /// From now on sessions belong to the users who made them.
    pub fn own_sessions(&mut self) {
        self.owned = true;
    }

    /// Sets whether clients without a user name may connect. If not, their sessions go to the first
    /// user who asks for them.
    pub fn let_anonymous_in(&mut self, allowed: bool) {
        self.anonymous = allowed;
    }

    /// The client of this connection has proved that it is `user`.
    pub fn prove_user(&mut self, id: ConnId, user: &str) {
        // A connection that was one too many is closed already.
        if let Some(conn) = self.conns.get_mut(&id) {
            conn.proof.user = Some(user.into());
        }
    }

    /// The sessions that are connected here, and their users.
    pub fn users(&self) -> Vec<(Attachment, Owner)> {
        let links = self.conns.values().filter_map(|conn| match &conn.state {
            ConnState::Open(link) | ConnState::Frozen(link) => Some((link.session, Owner::clone(&link.user))),
            _ => None,
        });
        links.collect()
    }

    /// The user as which a client attaches.
    pub(super) fn claim(&self, connect: &Connect) -> Claim {
        Claim { user: Owner::of(connect.user_name.as_ref()), takes_anonymous: !self.anonymous }
    }

    /// Refuses a client because the session belongs to another user. The log names both users, the
    /// client is told neither.
    pub fn refuse_stranger(&mut self, receipt: Receipt, committed: Committed, owner: &Owner) {
        let id = receipt.conn();
        assert_eq!(receipt.spend(committed), Owed::ConnAck, "an attach owes CONNACK");
        self.set_will_in_doubt(id, false);
        let Some(Conn { state: ConnState::Attaching(attaching), .. }) = self.conns.get(&id) else { return };
        let user = Owner::of(attaching.connect.user_name.as_ref());
        let why =
            format!("the session {:?} belongs to {owner}, and not to {user}", &*attaching.connect.client_id);
        self.refuse(id, ConnRefusal::kept_secret(ReasonCode::NotAuthorized, why));
    }

    /// A connection is no longer attaching: it has attached, or is gone.
    pub(super) fn forget_attaching(&mut self, id: ConnId, connect: &Connect) {
        let key = attaching_key(connect);
        if self.attaching.get(&key) == Some(&id) {
            self.attaching.remove(&key);
        }
    }

    /// Whether a connection is attaching that may take a session of `client_id` which belongs to
    /// `user`.
    pub(super) fn is_wanted(&self, client_id: &ByteString, user: &Owner) -> bool {
        self.attaching_of(client_id).any(|(claimant, _)| !self.owned || claimant == *user)
    }

    /// The connections that are attaching with this client identifier, with their users.
    pub(super) fn attaching_of(&self, client_id: &ByteString) -> impl Iterator<Item = (Owner, ConnId)> {
        let all = self.attaching.range((client_id.clone(), Owner::Anonymous)..);
        all.take_while(move |((other, _), _)| other == client_id).map(|((_, user), id)| (user.clone(), *id))
    }

    /// Stops reading the connection that has the session of `client_id`, and proposes its progress,
    /// so that it is known exactly what was sent. The connection is closed when the new attach is
    /// committed. One that was itself still attaching is closed now. Connections of other users are
    /// left alone.
    pub(super) fn freeze(&mut self, client_id: &ByteString, claim: &Claim) -> OldConnection {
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
        // A node keeps sending until the session is taken over.
        if conn.is_node {
            return OldConnection::Silent;
        }
        let ConnState::Open(link) = &mut conn.state else { return OldConnection::Silent };
        let (session, sent) = (link.session, link.sent());
        self.shared.intents.extend(link.take_progress());
        // Packets that have not taken effect are not answered. The client sends them again.
        drop(link.order.take_waiting());
        if let ConnState::Open(link) = std::mem::replace(&mut conn.state, ConnState::Closing) {
            conn.state = ConnState::Frozen(link);
        }
        self.successors.note_changed(old);
        OldConnection::Sent(session, sent)
    }
}

/// The key of a connection that is attaching.
pub(super) fn attaching_key(connect: &Connect) -> (ByteString, Owner) {
    (connect.client_id.clone(), Owner::of(connect.user_name.as_ref()))
}
