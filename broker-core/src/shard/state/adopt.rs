//! Imports a session that is migrating from another node.

use super::{Due, ShardState};
use crate::base::ids::{Incarnation, Position};
use crate::base::lazy_box::LazyBox;
use crate::base::time::Duration;
use crate::shard::queue::Slot;
use crate::shard::session::migration::MigrationChunk;
use crate::shard::session::owner::Owner;
use crate::shard::verdict::{Effect, Verdict};
use bytestring::ByteString;

/// The grace period before the expiry timer starts, for a session whose client is still connecting.
const CONNECT_GRACE: Duration = Duration::from_secs(10);

impl ShardState {
    /// Creates a disconnected session for a client that is about to connect. The session limit is
    /// not checked here, only when clients attach.
    pub(super) fn create_disconnected_session(
        &mut self,
        client_id: &ByteString,
        user: &Owner,
        expiry_s: u32,
    ) -> Incarnation {
        let session = self.create_session(client_id, expiry_s);
        self.added.owners.insert(session, LazyBox::of(user.clone()));
        let closed_at = self.time + CONNECT_GRACE;
        let record = self.sessions.get_mut(&session).expect("it was just created");
        record.detach(closed_at);
        self.due.extend(record.expires_at.map(|at| (at, Due::Session(session))));
        session
    }

    /// Imports one part of a migrating session, preserving its queue positions. If messages were
    /// queued here in the meantime, the imported ones are appended after them and delivered as new.
    pub(super) fn adopt(
        &mut self,
        session: Incarnation,
        moved: &MigrationChunk,
        effects: &mut Vec<Effect>,
    ) -> Verdict {
        let Some(record) = self.sessions.get_mut(&session) else { return Verdict::Fenced };
        if record.consuming.insert(self.shard) {
            let bind = record.bind();
            self.tell(self.shard, bind, effects);
        }
        let Some(held) = self.participants.get_mut(&session) else { return Verdict::Fenced };
        held.inbound.extend(&moved.inbound);
        let goes_on = held.queue.try_continue_at(moved.base);
        for slot in &moved.slots {
            match slot {
                Slot::Waiting(queued) => {
                    let place = usize::try_from(queued.offset.0).unwrap_or(usize::MAX);
                    let Some(message) = moved.messages.get(place) else { continue };
                    let offset = self.log.append(message.clone());
                    let queued = crate::shard::queue::Queued { offset, ..queued.clone() };
                    held.queue.push(queued, message.size());
                }
                Slot::Received | Slot::Done if goes_on => {
                    held.queue.push_without_message(*slot == Slot::Received);
                }
                Slot::Received | Slot::Done => {}
            }
        }
        if goes_on {
            held.queue.mark_sent(moved.sent.min(Position(moved.base.0 + moved.slots.len() as u64)));
        }
        for (filter, subscription) in &moved.subscriptions {
            let known = self.sessions.get(&session).is_some_and(|one| one.subscriptions.contains_key(filter));
            if !known {
                // Ignore the error: a subscription limit exceeded here was also exceeded on the
                // source node.
                let _ = self.subscribe_one(session, filter, *subscription, effects);
            }
        }
        effects.push(Effect::Ready(session));
        Verdict::Applied
    }
}
