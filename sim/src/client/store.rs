//! A client's session state: the in-flight exchanges, and the packet identifiers in use.
//!
//! ```text
//! outgoing QoS 1:   Published ──PUBACK──► (gone)
//! outgoing QoS 2:   Published ──PUBREC──► Released ──PUBCOMP──► (gone)
//! incoming QoS 2:   (unknown) ──PUBLISH──► remembered ──PUBREL──► (unknown)
//! ```
//! Clients with the same MQTT client identifier share one store, like two processes of one
//! application. Only the client whose connection owns the store uses it.

use crate::history::Publish;
use crate::scenario::StepId;
use broker_core::ids::ConnId;
use broker_core::time::{Duration, Instant};
use std::collections::{BTreeSet, VecDeque};

/// A session store.
#[derive(Clone, Debug, Default)]
pub(crate) struct SessionStore {
    /// The only connection that may use this session state: the one that sent the latest CONNECT.
    pub(crate) owner: Option<ConnId>,
    /// Whether the next CONNECT must ask for a clean start, because the client has discarded its session
    /// state and no CONNACK has confirmed that the broker did too.
    pub(crate) must_start_clean: bool,
    /// How long the session outlives its connection, as requested by the last CONNECT.
    requested: SessionExpiry,
    /// The session lifetime of the last CONNECT that got a CONNACK.
    agreed: SessionExpiry,
    /// The shortest session expiry that the broker may be applying: the minimum over the last CONNECT that
    /// got a CONNACK and all unanswered CONNECTs since.
    shortest: SessionExpiry,
    /// Whether the last CONNECT got its CONNACK.
    confirmed: bool,
    /// When the client lost the last connection that had received a CONNACK.
    lost_at: Option<Instant>,
    /// A CONNECT asked to resume a session that may have expired. Until the CONNACK arrives, the
    /// client cannot know whether the broker still has this session or has created a new one.
    in_doubt: bool,
    /// Whether the client has discarded a session with expiry 0 because its connection ended.
    has_ended: bool,
    outgoing: VecDeque<OutgoingPublish>,
    /// The unacknowledged publishes of ended sessions, if the client sends them again.
    pub(crate) abandoned: Option<Vec<OutgoingPublish>>,
    incoming: BTreeSet<u16>,
    requests: BTreeSet<u16>,
    last_id: u16,
    releases: u64,
}

/// How long a session outlives its connection. The maximum value means that the session never expires.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct SessionExpiry(Duration);

impl SessionExpiry {
    const NONE: SessionExpiry = SessionExpiry(Duration::ZERO);

    /// The lifetime for a Session Expiry Interval of MQTT 5.0.
    fn of(session_expiry_s: u32) -> Self {
        match session_expiry_s {
            u32::MAX => SessionExpiry::default(),
            seconds => SessionExpiry(Duration::from_secs(seconds.into())),
        }
    }
}

impl Default for SessionExpiry {
    fn default() -> Self {
        SessionExpiry(Duration::MAX)
    }
}

/// A QoS 1 or 2 publish that is not yet acknowledged.
#[derive(Clone, Debug)]
pub(crate) struct OutgoingPublish {
    /// The publish as it was first sent.
    pub(crate) publish: Publish,
    /// The scripted step of the scenario that made this publish, if any.
    pub(crate) step: Option<StepId>,
    progress: PublishProgress,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum PublishProgress {
    Published,
    Released { order: u64 },
}

/// A packet to retransmit after the session is resumed.
#[derive(Debug)]
pub(crate) enum ResendPacket {
    /// A PUBLISH, with DUP set.
    Publish(Box<Publish>),
    /// A PUBREL.
    PubRel(u16),
}

impl SessionStore {
    /// The lowest free packet identifier, or with `rising`, the next free one after the last identifier used.
    pub(crate) fn free_id(&mut self, rising: bool) -> u16 {
        let start = if rising { self.last_id } else { 0 };
        let mut id = start;
        loop {
            id = id.checked_add(1).unwrap_or(1);
            if !self.requests.contains(&id) && !self.outgoing.iter().any(|out| out.publish.id == id) {
                self.last_id = id;
                return id;
            }
        }
    }

    /// Reserves `id` for a SUBSCRIBE or UNSUBSCRIBE.
    pub(crate) fn request(&mut self, id: u16) {
        self.requests.insert(id);
    }

    /// Frees `id` after its SUBACK or UNSUBACK.
    pub(crate) fn answered(&mut self, id: u16) {
        self.requests.remove(&id);
    }

    /// The number of publishes that are not acknowledged.
    pub(crate) fn in_flight(&self) -> usize {
        self.outgoing.len()
    }

    /// Records the first transmission of a publish.
    pub(crate) fn published(&mut self, publish: Publish, step: Option<StepId>) {
        self.outgoing.push_back(OutgoingPublish { publish, step, progress: PublishProgress::Published });
    }

    /// Removes an outgoing publish after its PUBACK, or after a PUBREC with an error reason.
    pub(crate) fn ended(&mut self, id: u16) -> Option<OutgoingPublish> {
        let index = self.position(id, |progress| progress == PublishProgress::Published)?;
        self.outgoing.remove(index)
    }

    /// Handles a PUBREC: the PUBLISH is no longer retransmitted. Returns `None` if the identifier
    /// is unknown.
    pub(crate) fn received(&mut self, id: u16) -> Option<&OutgoingPublish> {
        let index = self.position(id, |_| true)?;
        let outgoing = &mut self.outgoing[index];
        if outgoing.progress == PublishProgress::Published {
            self.releases += 1;
            outgoing.progress = PublishProgress::Released { order: self.releases };
        }
        Some(outgoing)
    }

    /// Handles a PUBCOMP, which ends the exchange only if its PUBREC has arrived.
    pub(crate) fn completed(&mut self, id: u16) -> Option<OutgoingPublish> {
        let index = self.position(id, |progress| progress != PublishProgress::Published)?;
        self.outgoing.remove(index)
    }

    /// Records an incoming QoS 2 PUBLISH. Returns false for a duplicate.
    pub(crate) fn arrived(&mut self, id: u16) -> bool {
        self.incoming.insert(id)
    }

    /// Forgets an incoming QoS 2 identifier after PUBREL, or after the client refused the message.
    /// Returns whether the identifier was known.
    pub(crate) fn released(&mut self, id: u16) -> bool {
        self.incoming.remove(&id)
    }

    /// The packets to retransmit after a CONNACK with Session Present: first the PUBRELs in the
    /// order of their PUBRECs, then the PUBLISHes in their original order. \[MQTT-4.4.0-1, 4.6.0-1,
    /// 4.6.0-4\]
    pub(crate) fn resend(&self) -> Vec<ResendPacket> {
        let mut releases: Vec<(u64, u16)> = Vec::new();
        let mut publishes = Vec::new();
        for out in &self.outgoing {
            match out.progress {
                PublishProgress::Released { order } => releases.push((order, out.publish.id)),
                PublishProgress::Published => publishes.push(Publish { dup: true, ..out.publish.clone() }),
            }
        }
        releases.sort_unstable();
        let releases = releases.into_iter().map(|(_, id)| ResendPacket::PubRel(id));
        releases.chain(publishes.into_iter().map(Box::new).map(ResendPacket::Publish)).collect()
    }

    /// Abandons all in-flight exchanges, because the broker has no session or must discard it.
    pub(crate) fn discard(&mut self) {
        self.incoming.clear();
        if let Some(abandoned) = &mut self.abandoned {
            abandoned.extend(
                self.outgoing.iter().filter(|out| out.progress == PublishProgress::Published).cloned(),
            );
        }
        self.outgoing.clear();
    }

    /// Takes the publishes to repeat in a new session, oldest first.
    pub(crate) fn take_abandoned(&mut self) -> Vec<OutgoingPublish> {
        self.abandoned.as_mut().map(std::mem::take).unwrap_or_default()
    }

    /// Records that a CONNECT is sent. `session_expiry_s` is as in MQTT 5.0.
    pub(crate) fn connects(&mut self, now: Instant, conn: ConnId, clean_start: bool, session_expiry_s: u32) {
        self.requests.clear();
        self.owner = Some(conn);
        if clean_start {
            // Once a CONNECT with Clean Start is sent, the broker may or may not have discarded the session.
            // The client therefore drops its state, and asks for a clean start until a CONNACK arrives.
            self.discard();
            self.must_start_clean = true;
        } else if self.confirmed && self.agreed == SessionExpiry::NONE {
            // The session has expiry 0, so it ends when the new connection replaces the previous one.
            self.discard();
            self.has_ended = true;
        } else if let Some(lost_at) = self.lost_at {
            // The session may have expired once half of its lifetime has passed since the connection was
            // lost. The other half is a margin for a broker clock that runs fast.
            self.in_doubt |= now >= lost_at + self.shortest.0 / 2;
        }
        self.confirmed = false;
        self.requested = SessionExpiry::of(session_expiry_s);
        self.shortest = self.shortest.min(self.requested);
    }

    /// Handles a successful CONNACK: the broker and the client agree on the session.
    pub(crate) fn connected(&mut self) {
        self.must_start_clean = false;
        self.in_doubt = false;
        self.has_ended = false;
        self.lost_at = None;
        self.confirmed = true;
        self.agreed = self.requested;
        self.shortest = self.requested;
    }

    /// Applies the Session Expiry Interval of a DISCONNECT, in the MQTT 5.0 encoding.
    pub(crate) fn set_session_expiry(&mut self, session_expiry_s: u32) {
        self.requested = SessionExpiry::of(session_expiry_s);
        self.agreed = self.requested;
        self.shortest = self.requested;
    }

    /// Whether the next CONNECT must ask for a clean start.
    pub(crate) fn must_start_clean(&self) -> bool {
        self.must_start_clean || self.in_doubt
    }

    /// Handles the loss of the session's connection. Unacknowledged SUBSCRIBE and UNSUBSCRIBE requests will
    /// be retried. A session with expiry 0 ends.
    pub(crate) fn disconnected(&mut self, now: Instant) {
        self.requests.clear();
        self.lost_at.get_or_insert(now);
        if self.confirmed && self.agreed == SessionExpiry::NONE {
            self.discard();
            self.has_ended = true;
            self.lost_at = None;
        }
    }

    /// Whether the client has no session state. It then must not resume a session that the broker
    /// has. \[MQTT-3.2.2-4\]
    pub(crate) fn has_ended(&self) -> bool {
        self.has_ended
    }

    /// Whether no exchange is in flight in either direction.
    pub(crate) fn is_idle(&self) -> bool {
        self.outgoing.is_empty() && self.incoming.is_empty() && self.requests.is_empty()
    }

    fn position(&self, id: u16, wanted: impl Fn(PublishProgress) -> bool) -> Option<usize> {
        self.outgoing.iter().position(|out| out.publish.id == id && wanted(out.progress))
    }
}

#[cfg(test)]
mod tests {
    use super::{Publish, ResendPacket, SessionStore};

    fn publish(id: u16) -> Publish {
        Publish { id, ..Publish::default() }
    }

    #[test]
    fn resends_pubrels_then_publishes_in_order() {
        let mut store = SessionStore::default();
        for id in 1..=4 {
            store.published(publish(id), None);
        }
        assert!(store.received(3).is_some());
        assert!(store.received(1).is_some());
        assert!(store.completed(2).is_none(), "a PUBCOMP before PUBREC must be ignored");
        assert!(store.ended(2).is_some());
        let resent: Vec<(bool, u16)> = store
            .resend()
            .into_iter()
            .map(|one| match one {
                ResendPacket::PubRel(id) => (true, id),
                ResendPacket::Publish(publish) => (false, publish.id),
            })
            .collect();
        assert_eq!(resent, [(true, 3), (true, 1), (false, 4)]);
    }

    #[test]
    fn an_identifier_is_free_again_when_its_exchange_ended() {
        let mut store = SessionStore::default();
        store.published(publish(1), None);
        store.request(2);
        assert_eq!(store.free_id(false), 3);
        store.answered(2);
        assert_eq!(store.free_id(false), 2);
        assert_eq!(store.free_id(true), 3);
    }
}
