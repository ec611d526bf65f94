//! The operations that a federated node needs of its local broker: it migrates sessions whose clients are
//! not connected, and advertises the members of shared subscriptions.

use super::{CentralizedNode, CommitAction};
use crate::architecture::disk_quota::ENTRY_BYTES;
use crate::base::ids::{Lsn, Offset, PacketId, QueuePos, SessionId};
use crate::codec::packet::{RetainHandling, SubscriptionOptions};
use crate::gateway::Gateway;
use crate::message::Message;
use crate::shard::queue::{QueueSlot, QueuedMessage};
use crate::shard::retained_op::RetainedOp;
use crate::shard::session::Subscription;
use crate::shard::{
    DeliveryStep, FencingToken, MigrationChunk, Op, SessionOwner, SessionRecord, ShardState, SideEffect,
};
use crate::topic::TopicFilter;
use bytestring::ByteString;

/// The maximum number of queue positions in one migration chunk.
const CHUNK_MESSAGES: usize = 512;

impl CentralizedNode {
    /// Imports a chunk of a migrating session, and creates the session if it does not exist.
    pub(in crate::architecture) fn adopt(
        &mut self,
        client_id: ByteString,
        user: SessionOwner,
        expiry_s: u32,
        chunk: MigrationChunk,
        gateway: &Gateway,
    ) {
        let op = Op::Adopt { client_id, user, expiry_s, moved: Box::new(chunk) };
        self.propose(gateway, op, CommitAction::Silent, true);
    }

    /// Whether the messages of a chunk fit on the disk without using the WAL's reserve.
    pub(in crate::architecture) fn has_space_for_chunk(&self, chunk: &MigrationChunk) -> bool {
        let bytes = chunk.messages.iter().map(|message| message.size() + ENTRY_BYTES).sum();
        self.disk_quota.space().less(self.group.unwritten_bytes()).unreserved() >= bytes
    }

    /// Builds the next migration chunk of a session, and returns it with whether it is the last.
    /// Omits messages for which `has` returns true, because the destination node already has them.
    /// `is_initial` is true during the initial transfer and false during catch-up. In the initial
    /// transfer, every chunk carries the unreleased inbound QoS 2 packet identifiers, and the last
    /// chunk also carries the subscriptions.
    ///
    /// Returns `None` while the first message is being read from disk.
    pub(in crate::architecture) fn next_migration_chunk(
        &self,
        session: &SessionRecord,
        is_initial: bool,
        bytes_max: u64,
        has: impl Fn(QueuePos, &Message) -> bool,
    ) -> Option<(MigrationChunk, bool)> {
        let mut chunk = MigrationChunk::default();
        let mut is_last = !self.state.has_retained_cursor(session.session_id);
        if let Some(session_state) = self.state.session_state(session.session_id) {
            (chunk.base, chunk.sent) = (session_state.queue.base(), session_state.queue.sent());
            if is_initial {
                chunk.inbound = session_state.inbound.iter().copied().collect();
            }
            let mut bytes = 0;
            for (position, slot) in session_state.queue.iter() {
                let is_full = chunk.slots.len() == CHUNK_MESSAGES || bytes >= bytes_max;
                if is_full || (!chunk.slots.is_empty() && buggify!(SmallMigrationChunks)) {
                    is_last = false;
                    break;
                }
                if self.state.request_if_uncached(session.session_id, position) {
                    return (!chunk.slots.is_empty()).then_some((chunk, false));
                }
                let message_of = |queued: &QueuedMessage| {
                    let message = self.state.message_in_memory(queued.offset)?;
                    self.state.corrected_message(queued.offset, &message).or(Some(message))
                };
                chunk.slots.push(match slot {
                    // A message of a shared subscription is sent to only one node.
                    QueueSlot::Waiting(queued)
                        if queued.group.is_none() && has(position, &*message_of(queued)?) =>
                    {
                        QueueSlot::Done
                    }
                    QueueSlot::Waiting(queued) => {
                        let message = message_of(queued)?;
                        bytes += message.size();
                        chunk.messages.push(message);
                        QueueSlot::Waiting(QueuedMessage {
                            offset: Offset(chunk.messages.len() as u64 - 1),
                            ..queued.clone()
                        })
                    }
                    other => other.clone(),
                });
            }
        }
        if is_last && is_initial {
            // The client already received the retained messages when it subscribed.
            let without_retained = |subscription: &Subscription| Subscription {
                options: SubscriptionOptions {
                    retain_handling: RetainHandling::Never,
                    ..subscription.options
                },
                ..*subscription
            };
            chunk.subscriptions = session
                .subscriptions
                .iter()
                .map(|(filter, subscription)| (filter.clone(), without_retained(subscription)))
                .collect();
        }
        Some((chunk, is_last))
    }

    /// Deletes a session's queue below `upto` and its unreleased QoS 2 identifiers, after another
    /// node has stored them. Once the queued retained messages have migrated, queues their next batch.
    pub(in crate::architecture) fn delete_migrated_chunk(
        &mut self,
        client_id: &str,
        upto: QueuePos,
        gateway: &Gateway,
    ) {
        let Some(session) = self.state.session_of(client_id).map(SessionRecord::fencing_token) else {
            return;
        };
        let session_state = self.state.session_state(session.session_id);
        let base = session_state.map_or(upto, |session_state| session_state.queue.base());
        let inbound: Vec<PacketId> = session_state
            .into_iter()
            .flat_map(|session_state| session_state.inbound.iter().copied())
            .collect();
        for id in inbound {
            self.propose(gateway, Op::Release { session, id }, CommitAction::Silent, true);
        }
        let steps = (base.0..upto.0).map(|position| (QueuePos(position), DeliveryStep::Done)).collect();
        self.propose(gateway, Op::Progress { session, steps }, CommitAction::Silent, true);
        if self.state.retained_end(session.session_id).is_some_and(|end| end <= upto) {
            let op = Op::Retained(RetainedOp::Fetch { session, sent: upto });
            self.propose(gateway, op, CommitAction::Silent, true);
        }
    }

    /// Deletes `positions` of a session's queue, and returns the WAL record of the deletion.
    pub(in crate::architecture) fn delete_positions(
        &mut self,
        session: FencingToken,
        positions: Vec<QueuePos>,
        gateway: &Gateway,
    ) -> Lsn {
        let steps = positions.into_iter().map(|position| (position, DeliveryStep::Done)).collect();
        self.propose(gateway, Op::Progress { session, steps }, CommitAction::Silent, true);
        self.proposed()
    }

    /// Returns the current tail position of a session's queue.
    pub(in crate::architecture) fn queue_end(&self, client_id: &str) -> QueuePos {
        let session = self.state.session_of(client_id);
        let session_state = session.and_then(|session| self.state.session_state(session.session_id));
        session_state.map(|session_state| session_state.queue.tail()).unwrap_or_default()
    }

    /// Returns the sequence number of the last proposed WAL record.
    pub(in crate::architecture) fn proposed(&self) -> Lsn {
        self.group.proposed()
    }

    /// The last WAL record that is committed and applied.
    pub(in crate::architecture) fn applied(&self) -> Lsn {
        self.group.applied()
    }

    /// Whether a WAL record is committed and applied.
    pub(in crate::architecture) fn has_applied(&self, lsn: Lsn) -> bool {
        self.group.applied() >= lsn
    }

    /// Removes the shared subscriptions of a session.
    pub(in crate::architecture) fn leave_groups(&mut self, client_id: &str, gateway: &Gateway) {
        let Some(record) = self.state.session_of(client_id) else { return };
        let groups = record.subscriptions.keys().filter(|filter| filter.share().is_some());
        let (session, filters) = (record.fencing_token(), groups.cloned().collect::<Vec<_>>());
        if !filters.is_empty() {
            self.propose(gateway, Op::Unsubscribe { session, filters }, CommitAction::Silent, true);
        }
    }

    /// Removes all subscriptions of a session.
    pub(in crate::architecture) fn unsubscribe_for(&mut self, session: FencingToken, gateway: &Gateway) {
        let record = self.state.session(session.session_id);
        let filters: Vec<TopicFilter> =
            record.into_iter().flat_map(|record| record.subscriptions.keys().cloned()).collect();
        if !filters.is_empty() {
            self.propose(gateway, Op::Unsubscribe { session, filters }, CommitAction::Silent, true);
        }
    }

    /// Starts to record the changed members of shared subscriptions, beginning with all existing sessions.
    pub(in crate::architecture) fn record_member_changes(&mut self) {
        self.member_changes = Some(self.state.session_states().map(|(session, _)| (session, None)).collect());
    }

    pub(in crate::architecture) fn take_member_changes(&mut self) -> Vec<GroupMemberChange> {
        self.member_changes.as_mut().map(std::mem::take).unwrap_or_default()
    }

    /// Returns the last WAL record that was on disk at startup.
    pub(in crate::architecture) fn opened_at(&self) -> Lsn {
        self.opened_at
    }

    /// Whether the node started without any stored data.
    pub(in crate::architecture) fn began_empty(&self) -> bool {
        self.opened_at == Lsn(0)
    }
}

/// A session whose shared subscriptions may have changed: the given one, or any of them if `None`.
pub(super) type GroupMemberChange = (SessionId, Option<TopicFilter>);

/// Records which memberships in shared subscriptions an operation applied to `state` may have changed.
pub(super) fn record_member_changes(
    op: &Op,
    effects: &[SideEffect],
    state: &ShardState,
    changes: &mut Vec<GroupMemberChange>,
) {
    let change = |session, filter: &TopicFilter| filter.share().map(|_| (session, Some(filter.clone())));
    match op {
        Op::Subscribe { session, filters, .. } => {
            changes.extend(filters.iter().filter_map(|(filter, _)| change(session.session_id, filter)));
        }
        Op::Unsubscribe { session, filters } => {
            changes.extend(filters.iter().filter_map(|filter| change(session.session_id, filter)));
        }
        Op::Adopt { client_id, .. } => {
            changes.extend(state.session_of(client_id).map(|session| (session.session_id, None)));
        }
        _ => {}
    }
    changes.extend(effects.iter().filter_map(|effect| match effect {
        SideEffect::Bound(session) | SideEffect::Unbound { session, .. } => Some((session.session_id, None)),
        SideEffect::Ended { session, .. } => Some((*session, None)),
        _ => None,
    }));
}
