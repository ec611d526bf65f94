//! The session lifecycle: creation, takeover, disconnect and removal.

use super::deadlines::ALIVE_INTERVAL;
use super::{PeerOp, SessionRecord, ShardState};
use crate::base::ids::{Epoch, Incarnation};
use crate::base::lazy_box::LazyBox;
use crate::base::time::{Duration, WallTime};
use crate::event::SessionEnd;
use crate::shard::entry::{Attach, Attachment, Detach, Expected, OldConnection};
use crate::shard::peer::Sent;
use crate::shard::request_id::GatewayId;
use crate::shard::session::owner::{Claim, Owner};
use crate::shard::shard_set::ShardSet;
use crate::shard::verdict::{Effect, Verdict};
use bytestring::ByteString;

impl ShardState {
    /// Closes all connections of the previous process after a standalone node has restarted.
    pub(super) fn boot(&mut self, last_entry_at: WallTime, effects: &mut Vec<Effect>) {
        self.close_all(last_entry_at, |_| true, effects);
    }

    /// Drops a gateway and all older gateways of its node: disconnects their sessions and removes
    /// their hub queues and streams. Participants are unbound by their sessions' home shards.
    pub(super) fn lose_gateway(
        &mut self,
        lost: GatewayId,
        last_entry_at: WallTime,
        effects: &mut Vec<Effect>,
    ) {
        self.close_all(last_entry_at, |gateway| gateway.is_covered_by(lost), effects);
        self.remove_hubs(lost);
        self.streams.drop_gateway(lost);
    }

    /// Drops the older gateways of a node when a newer one appears.
    pub(super) fn drop_older_gateways(
        &mut self,
        newer: GatewayId,
        last_entry_at: WallTime,
        effects: &mut Vec<Effect>,
    ) {
        let sessions = self.sessions.values().filter_map(|record| record.gateway);
        let older = sessions.chain(self.hubs.keys().copied()).chain(self.streams.gateways());
        let newest = older.filter(|gateway| gateway.is_covered_by(newer)).max();
        if let Some(newest) = newest {
            self.lose_gateway(newest, last_entry_at, effects);
        }
    }

    /// Disconnects the sessions of the `lost` gateways, as of the latest time at which they could
    /// still have been connected.
    fn close_all(
        &mut self,
        last_entry_at: WallTime,
        lost: impl Fn(GatewayId) -> bool,
        effects: &mut Vec<Effect>,
    ) {
        let closed_at = self.time.min(last_entry_at + ALIVE_INTERVAL);
        let attached: Vec<Incarnation> = self
            .sessions
            .values()
            .filter(|record| record.gateway.is_some_and(&lost))
            .map(|record| record.incarnation)
            .collect();
        for session in attached {
            self.close(session, closed_at, &OldConnection::Unknown, effects);
        }
    }

    pub(super) fn attach(
        &mut self,
        attach: &Attach,
        claim: Option<&Claim>,
        gateway: GatewayId,
        effects: &mut Vec<Effect>,
    ) -> Verdict {
        let held = self.incarnation_of(&attach.client_id);
        let last = self.last_attachment(&attach.client_id);
        match claim {
            Some(claim) => {
                if let Some(owner) = self.owner_against(&attach.client_id, claim) {
                    return Verdict::NotOwner { owner: owner.clone() };
                }
            }
            // The gateway is still below the feature level for session owners. It will retry with
            // the user.
            None if held.is_some_and(|session| self.owner(session).is_some()) => {
                return Verdict::AttachedSince { last };
            }
            None => {}
        }
        if matches!(attach.expected, Expected::Last(expected) if expected != last) {
            return Verdict::AttachedSince { last };
        }
        if held.is_none() && self.sessions.len() >= self.limits.sessions_max as usize {
            return Verdict::SessionsFull;
        }
        let resumed = held.filter(|session| self.take_over(*session, attach, effects));
        let session = match resumed {
            Some(session) => session,
            None => self.create_session(&attach.client_id, attach.expiry_s),
        };
        if let Some(claim) = claim {
            self.added.owners.insert(session, LazyBox::of(claim.user.clone()));
        }
        self.cancel_deadlines(session);
        let record = self.sessions.get_mut(&session).expect("resumed or created");
        record.epoch = record.epoch.next();
        record.gateway = Some(gateway);
        record.expiry_s = attach.expiry_s;
        record.window = attach.window;
        record.will = attach.will.clone().map(Box::new);
        let verdict = Verdict::Attached {
            session: record.attachment(),
            present: resumed.is_some(),
            durable: record.durable,
            consuming: record.consuming,
            touched: record.touched,
        };
        let (reached, bind) = (record.reached(), record.bind());
        self.index_timed(session);
        for shard in reached.iter() {
            self.tell(shard, bind.clone(), effects);
        }
        verdict
    }

    /// Assigns a session that has no owner to its connected user.
    pub(super) fn own(&mut self, session: Attachment, user: &Owner) -> Verdict {
        if self.current(session).is_none() {
            return Verdict::Fenced;
        }
        self.added.owners.get_or_insert_with(&session.incarnation, || LazyBox::of(user.clone()));
        Verdict::Applied
    }

    pub(super) fn detach(&mut self, detach: &Detach, effects: &mut Vec<Effect>) -> Verdict {
        let Some(record) = self.current(detach.session) else { return Verdict::Fenced };
        if record.gateway.is_none() {
            return Verdict::Fenced;
        }
        if let Some(expiry_s) = detach.expiry_s {
            record.expiry_s = expiry_s;
        }
        if detach.discard_will {
            record.will = None;
        }
        let how = OldConnection::Sent(detach.session, detach.sent.clone());
        let counts_from = self.time + Duration::from_millis(detach.grace_ms.into());
        self.close(detach.session.incarnation, counts_from, &how, effects);
        Verdict::Applied
    }

    /// Closes the session's current connection, if any, and returns whether the session is resumed.
    /// The old connection's will is published, unless the session is resumed and the will has a
    /// delay. \[MQTT-3.1.4-3, 3.1.3-9\]
    fn take_over(&mut self, session: Incarnation, attach: &Attach, effects: &mut Vec<Effect>) -> bool {
        let record = self.sessions.get_mut(&session).expect("clients index only what is held");
        let goes_on =
            !attach.clean_start && record.durable && !(record.gateway.is_some() && record.expiry_s == 0);
        if let Some(gateway) = record.gateway.take() {
            let attachment = record.attachment();
            let delayed = record.will.as_ref().is_some_and(|will| will.delay_s > 0);
            self.unbind_all(attachment, &attach.old, effects);
            effects.push(Effect::Evicted { session: attachment, gateway });
            if !(goes_on && delayed) {
                self.send_will(session, effects);
            }
        }
        if !goes_on {
            let why = if attach.clean_start { SessionEnd::CleanStart } else { SessionEnd::ConnectionClosed };
            self.end_session(session, why, effects);
        }
        goes_on
    }

    pub(super) fn create_session(&mut self, client_id: &ByteString, expiry_s: u32) -> Incarnation {
        let incarnation = self.next_incarnation;
        self.next_incarnation = incarnation.next();
        self.clients.insert(client_id, incarnation.0);
        let record = SessionRecord {
            client_id: client_id.clone(),
            incarnation,
            epoch: Epoch(0),
            durable: expiry_s > 0,
            gateway: None,
            expiry_s,
            expires_at: None,
            will: None,
            will_due: None,
            window: 0,
            subscriptions: LazyBox::default(),
            consuming: ShardSet::default(),
            touched: ShardSet::default(),
        };
        self.sessions.insert(incarnation, record);
        incarnation
    }

    /// Handles the end of a session's connection; `how` is its delivery state. The session expiry
    /// and the will delay start at `closed_at`.
    fn close(
        &mut self,
        session: Incarnation,
        closed_at: WallTime,
        how: &OldConnection,
        effects: &mut Vec<Effect>,
    ) {
        let record = self.sessions.get_mut(&session).expect("the caller found it attached");
        let attachment = record.attachment();
        record.detach(closed_at);
        self.timed.remove(&session);
        self.unbind_all(attachment, how, effects);
        let record = &self.sessions[&session];
        if record.will.as_ref().is_some_and(|will| will.delay_s == 0) {
            self.send_will(session, effects);
        }
        let record = self.sessions.get(&session).expect("sending a will ends no session");
        if record.expiry_s == 0 {
            self.end_session(session, SessionEnd::ConnectionClosed, effects);
            return;
        }
        let (will_due, expires_at) = (record.will_due, record.expires_at);
        let due = [
            will_due.map(|at| (at, super::Due::Will(session))),
            expires_at.map(|at| (at, super::Due::Session(session))),
        ];
        self.due.extend(due.into_iter().flatten());
    }

    /// Sends `Unbind` for a closed connection to every shard that holds state for the session, with
    /// how much of that shard's queue was sent.
    fn unbind_all(&mut self, attachment: Attachment, how: &OldConnection, effects: &mut Vec<Effect>) {
        for shard in self.sessions[&attachment.incarnation].reached().iter() {
            let sent = match how {
                OldConnection::Silent => Sent::Nothing,
                OldConnection::Sent(by, upto) if *by == attachment => {
                    let upto = upto.iter().find(|(of, _)| *of == shard);
                    upto.map_or(Sent::Nothing, |(_, position)| Sent::Below(*position))
                }
                OldConnection::Sent(..) | OldConnection::Unknown => Sent::Unknown,
            };
            self.tell(shard, PeerOp::Unbind { attachment, sent }, effects);
        }
    }

    /// Removes a session from this shard and from all shards that may hold state for it. Publishes
    /// its will if that is still pending. \[MQTT-3.1.3.2\]
    pub(super) fn end_session(&mut self, session: Incarnation, why: SessionEnd, effects: &mut Vec<Effect>) {
        self.cancel_deadlines(session);
        self.send_will(session, effects);
        let Some(record) = self.sessions.remove(&session) else { return };
        self.store_read_rules(session, None);
        self.clients.remove(&record.client_id, session.0);
        self.added.owners.remove(&session);
        self.timed.remove(&session);
        for shard in record.reached().iter() {
            self.tell(shard, PeerOp::Retire { incarnation: session }, effects);
        }
        effects.push(Effect::Ended { session, client_id: record.client_id, why });
    }
}
