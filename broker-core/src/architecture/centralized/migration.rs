//! Operations on a session whose client is not connected, used to migrate it between federated
//! nodes.

use super::{Centralized, Ticket};
use crate::base::ids::{Lsn, Offset, PacketId, Position};
use crate::codec::packet::{RetainHandling, SubscriptionOptions};
use crate::gateway::Gateway;
use crate::message::Message;
use crate::shard::queue::{Queued, Slot};
use crate::shard::session::Subscription;
use crate::shard::{Attachment, DeliveryStep, MigrationChunk, Op, Owner, SessionRecord};
use crate::topic::TopicFilter;
use bytestring::ByteString;

/// The maximum number of queue positions in one migration chunk.
const PIECE_MESSAGES: usize = 512;
const PIECE_BYTES: u64 = 1 << 20;

impl Centralized {
    /// Imports a chunk of a migrating session, and creates the session if it does not exist.
    pub(in crate::architecture) fn adopt(
        &mut self,
        client_id: ByteString,
        user: Owner,
        expiry_s: u32,
        moved: MigrationChunk,
        gateway: &Gateway,
    ) {
        let op = Op::Adopt { client_id, user, expiry_s, moved: Box::new(moved) };
        self.propose(gateway, op, Ticket::Silent, true);
    }

    /// Builds the next migration chunk of a session, and returns whether it is the last. Messages
    /// for which `has` returns true are omitted. If `asked` is set, the chunk includes the
    /// unreleased QoS 2 identifiers, and the last chunk also the subscriptions.
    pub(in crate::architecture) fn next_migration_chunk(
        &self,
        session: &SessionRecord,
        asked: bool,
        has: impl Fn(Position, &Message) -> bool,
    ) -> (MigrationChunk, bool) {
        let mut moved = MigrationChunk::default();
        let mut is_last = true;
        if let Some(held) = self.machine.participant(session.incarnation) {
            (moved.base, moved.sent) = (held.queue.base(), held.queue.sent());
            if asked {
                moved.inbound = held.inbound.iter().copied().collect();
            }
            let mut bytes = 0;
            for (position, slot) in held.queue.iter() {
                if moved.slots.len() == PIECE_MESSAGES || bytes >= PIECE_BYTES {
                    is_last = false;
                    break;
                }
                moved.slots.push(match slot {
                    Slot::Waiting(queued) if has(position, self.machine.message(queued.offset)) => Slot::Done,
                    Slot::Waiting(queued) => {
                        let message = self.machine.message(queued.offset).clone();
                        bytes += message.size();
                        moved.messages.push(message);
                        Slot::Waiting(Queued {
                            offset: Offset(moved.messages.len() as u64 - 1),
                            ..queued.clone()
                        })
                    }
                    other => other.clone(),
                });
            }
        }
        if is_last && asked {
            // The client already received the retained messages when it subscribed.
            let again = |held: &Subscription| Subscription {
                options: SubscriptionOptions { retain_handling: RetainHandling::Never, ..held.options },
                ..*held
            };
            moved.subscriptions =
                session.subscriptions.iter().map(|(filter, held)| (filter.clone(), again(held))).collect();
        }
        (moved, is_last)
    }

    /// Deletes a session's queue below `upto` and its unreleased QoS 2 identifiers, after another
    /// node has stored them.
    pub(in crate::architecture) fn delete_migrated_chunk(
        &mut self,
        client_id: &str,
        upto: Position,
        gateway: &Gateway,
    ) {
        let Some(session) = self.machine.session_of(client_id).map(SessionRecord::attachment) else { return };
        let held = self.machine.participant(session.incarnation);
        let base = held.map_or(upto, |held| held.queue.base());
        let inbound: Vec<PacketId> = held.into_iter().flat_map(|held| held.inbound.iter().copied()).collect();
        for id in inbound {
            self.propose(gateway, Op::Release { session, id }, Ticket::Silent, true);
        }
        let steps = (base.0..upto.0).map(|position| (Position(position), DeliveryStep::Done)).collect();
        self.propose(gateway, Op::Progress { session, steps }, Ticket::Silent, true);
    }

    /// Returns the current tail position of a session's queue.
    pub(in crate::architecture) fn queue_end(&self, client_id: &str) -> Position {
        let session = self.machine.session_of(client_id);
        let held = session.and_then(|session| self.machine.participant(session.incarnation));
        held.map(|held| held.queue.tail()).unwrap_or_default()
    }

    /// Returns the sequence number of the last proposed WAL record.
    pub(in crate::architecture) fn proposed(&self) -> Lsn {
        self.group.proposed()
    }

    /// Whether a WAL record is committed and applied.
    pub(in crate::architecture) fn has_applied(&self, lsn: Lsn) -> bool {
        self.group.applied() >= lsn
    }

    /// Removes all subscriptions of a session.
    pub(in crate::architecture) fn unsubscribe_for(&mut self, session: Attachment, gateway: &Gateway) {
        let held = self.machine.session(session.incarnation);
        let filters: Vec<TopicFilter> =
            held.into_iter().flat_map(|held| held.subscriptions.keys().cloned()).collect();
        if !filters.is_empty() {
            self.propose(gateway, Op::Unsubscribe { session, filters }, Ticket::Silent, true);
        }
    }
}
