//! The limits of a session's queue, and the handling of a message that exceeds them.

use crate::base::backlog_policy::Overflow;
use crate::base::ids::{SessionId, is_archive};
use crate::codec::packet::QoS;
use crate::event::DropReason;
use crate::shard::apply_result::SideEffect;
use crate::shard::backlog::probe::BacklogProbe;
use crate::shard::entry::QueueLimits;
use crate::shard::message_store::MessageStore;
use crate::shard::queue::{QueueSlot, QueuedMessage};
use crate::shard::session_state::{SessionShardState, SessionShardStates};
use bytestring::ByteString;

/// The queue limits for messages that can move to disk: none if the backlog policy has lifted them.
pub(in crate::shard) fn limits(messages: &MessageStore, configured: &QueueLimits) -> QueueLimits {
    if messages.segments.policy.is_some_and(|policy| policy.is_unlimited) {
        QueueLimits { queue_messages_max: u32::MAX, queue_bytes_max: u64::MAX, ..*configured }
    } else {
        *configured
    }
}

/// Like [`limits`], but zero if the queues of `session`, summed over all shards, have reached their limit.
pub(super) fn limits_of(
    session: SessionId,
    session_states: &SessionShardStates,
    messages: &MessageStore,
    configured: &QueueLimits,
) -> QueueLimits {
    if is_full_archive(session, session_states, messages) {
        return QueueLimits { queue_messages_max: 0, queue_bytes_max: 0, ..*configured };
    }
    // `full_sessions` is updated only periodically. Exempt a connected client that has since emptied this
    // queue, so that it loses no message.
    let has_caught_up = |session_state: &SessionShardState| {
        session_state.bound.is_some() && session_state.queue.backlog().0 == 0
    };
    let is_full = session_states.full_sessions.binary_search(&session).is_ok()
        && !session_states.get(session).is_some_and(has_caught_up);
    limits_unless_full(is_full, messages, configured)
}

/// Whether `session` feeds a copy of the archive, and takes no message at all. A stopped copy keeps its queue empty,
/// and its disk need not be the log's, so neither an empty queue nor lifted limits exempt it.
pub(in crate::shard) fn is_full_archive(
    session: SessionId,
    session_states: &SessionShardStates,
    messages: &MessageStore,
) -> bool {
    session_states.full_sessions.binary_search(&session).is_ok()
        && has_policy(messages, Overflow::RefuseIfAllFull)
        && session_states.get(session).is_some_and(|it| is_archive(&it.client_id))
}

/// Like [`limits`], but zero if `is_full`: the queue's total over all shards has reached its limit.
pub(in crate::shard) fn limits_unless_full(
    is_full: bool,
    messages: &MessageStore,
    configured: &QueueLimits,
) -> QueueLimits {
    if is_full {
        return limits(messages, &QueueLimits { queue_messages_max: 0, queue_bytes_max: 0, ..*configured });
    }
    limits(messages, configured)
}

/// Whether a queue with `count` messages of `bytes` in total has no space for a message of `size`.
pub(in crate::shard) fn is_full(
    (count, bytes): (u64, u64),
    size: u64,
    limits: &QueueLimits,
    messages: &MessageStore,
) -> bool {
    // A message above the byte limit would otherwise be refused however often its publisher resends it.
    let takes_any_size = || count == 0 && has_policy(messages, Overflow::RefuseIfAllFull);
    count >= limits.queue_messages_max.into() || (bytes + size > limits.queue_bytes_max && !takes_any_size())
}

/// Drops the oldest messages of a full queue, if the policy says so, until a message of `size` can be
/// added without growth beyond the limits. Returns false if the new message must be dropped.
///
/// Packet identifiers follow from positions, so the front of a queue must not pass a position that the
/// client may still use: any while it is connected, and an open QoS 2 exchange while it is not.
pub(in crate::shard) fn drop_oldest(
    session_state: &mut SessionShardState,
    size: u64,
    messages: &mut MessageStore,
    limits: &QueueLimits,
    effects: &mut Vec<SideEffect>,
) -> bool {
    let SessionShardState { client_id, bound, queue, .. } = session_state;
    // The queue may have outgrown its limit while limits were lifted. Then only keep it from growing.
    let bytes_max = limits.queue_bytes_max.max(queue.backlog().1);
    if !has_policy(messages, Overflow::DropOldest) || bound.is_some() || size > bytes_max {
        return false;
    }
    while let Some(QueueSlot::Waiting(oldest)) = queue.get(queue.base())
        && !(oldest.qos == QoS::ExactlyOnce && queue.base() < queue.sent())
        && let Some(dropped) = queue.finish(queue.base(), false, |queued| messages.size_of(queued.offset))
    {
        record_drop(client_id, &dropped, DropReason::QueueFull, messages, effects);
        messages.release(dropped.offset);
        if queue.backlog().1 + size <= bytes_max {
            return true;
        }
    }
    false
}

/// Reports the drop of a queued message. For a message on disk, only a count is reported.
pub(in crate::shard) fn record_drop(
    client_id: &ByteString,
    queued: &QueuedMessage,
    reason: DropReason,
    messages: &MessageStore,
    effects: &mut Vec<SideEffect>,
) {
    if let Some(message) = messages.resident(queued.offset) {
        effects.push(SideEffect::Dropped {
            client_id: Some(client_id.clone()),
            message: message.clone(),
            reason,
        });
        return;
    }
    probe!(backlog: BacklogProbe::Dropped {
        segment: messages.segments.segment_of(queued.offset).id,
        offset: queued.offset,
        client_id: client_id.clone(),
        reason,
    });
    if let Some(SideEffect::BacklogDropped { client_id: last, count, reason: why }) = effects.last_mut()
        && (&*last, *why) == (client_id, reason)
    {
        *count += 1;
    } else {
        effects.push(SideEffect::BacklogDropped { client_id: client_id.clone(), count: 1, reason });
    }
}

pub(in crate::shard) fn has_policy(messages: &MessageStore, overflow: Overflow) -> bool {
    messages.segments.policy.is_some_and(|policy| policy.overflow == overflow)
}
