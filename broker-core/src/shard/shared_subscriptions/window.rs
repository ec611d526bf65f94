//! Decides whether a member of a group can take another message.
//!
//! A member holds at most twice its in-flight window: one window in flight, and one whose acknowledgements
//! are being committed. The shards assign independently, so each that the member's filters can match gets an
//! equal share of that. A member that hangs thus holds no more in a cluster than on a single node.

use super::SharedSubscriptions;
use crate::base::ids::SessionId;
use crate::membership::{FilterShards, ShardMap};
use crate::shard::entry::QueueLimits;
use crate::shard::session_state::{SPAN_SLACK, SessionShardState, SessionShardStates};

/// The most shared messages that a member with this [span](SessionShardState::span) holds in each of `shards`
/// shards. It is at least 1, or the member could take nothing.
pub(crate) fn window_share(span: u64, shards: u16) -> u64 {
    (span.saturating_sub(SPAN_SLACK) / u64::from(shards)).max(1)
}

impl SharedSubscriptions {
    /// Limits the members to their shares of the shards of `placement`, from now on.
    pub(in crate::shard) fn divide_windows(&mut self, placement: ShardMap) {
        self.placement = Some(placement);
    }

    /// Whether a member can be assigned another message: it is connected, and its queue fits in its send
    /// window. The new message may be the first beyond the window, which makes the gateway commit its
    /// progress. Half of the queue limits stay free for other subscriptions.
    pub(super) fn can_take(
        &self,
        session: SessionId,
        session_states: &SessionShardStates,
        limits: &QueueLimits,
    ) -> bool {
        session_states.get(session).is_some_and(|member| {
            let (count, bytes) = member.queue.backlog();
            let has_room = count < limits.queue_messages_max / 2 && bytes < limits.queue_bytes_max / 2;
            session_states.is_connected(session)
                && member.queue.tail() <= member.send_end()
                && (count == 0 || (has_room && self.is_below_share(member)))
        })
    }

    fn is_below_share(&self, member: &SessionShardState) -> bool {
        let Some(placement) = self.placement else { return true };
        // Shared filters sort last.
        let mut shared = member.routes.keys().rev().take_while(|filter| filter.share().is_some());
        let is_spread = shared.any(|filter| placement.filter_shards(filter) == FilterShards::All);
        let share = window_share(member.span, if is_spread { placement.shards() } else { 1 });
        // The messages of other subscriptions do not count, or a busy one could keep the group's away.
        let has_others = || member.routes.keys().next().is_some_and(|filter| filter.share().is_none());
        u64::from(member.queue.backlog().0) < share
            || (has_others() && member.queue.slots().shared().nth(share as usize - 1).is_none())
    }
}
