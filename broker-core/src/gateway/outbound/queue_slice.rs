//! Read access to a slice of a session's queue, either in the local shard state or cached from a
//! shard leader's pushes.

use crate::base::ids::Position;
use crate::shard::state::read::Pending;
use crate::shard::{Participant, ShardState};

/// The number of positions beyond the send window that a local slice includes. It bounds the search for
/// undeliverable messages, which passes the empty slots that expired messages have left.
const LOOKAHEAD: u64 = 1 << 16;

/// A slice of a session's queue from which messages can be sent.
pub(crate) trait QueueSlice {
    /// Returns the item at `position`, or `None` if it does not exist or has not arrived yet.
    fn pending(&self, position: Position) -> Option<Pending<'_>>;

    /// The exclusive end of the send window. It advances when delivery progress is committed.
    fn send_end(&self) -> Position;

    /// Whether the queue's items are pushed by a shard leader rather than read from the local shard
    /// state. The leader pushes no item beyond `send_end`, so a gateway that reaches `send_end`
    /// must report the client's acknowledgements to get more items.
    fn is_pushed(&self) -> bool {
        false
    }
}

/// A session's queue, read directly from the local shard state.
pub(super) struct LocalSlice<'m> {
    pub(super) state: &'m ShardState,
    pub(super) participant: &'m Participant,
}

impl QueueSlice for LocalSlice<'_> {
    fn pending(&self, position: Position) -> Option<Pending<'_>> {
        if position.0 >= self.send_end().0 + LOOKAHEAD {
            return None;
        }
        self.state.pending(self.participant, position)
    }

    fn send_end(&self) -> Position {
        self.participant.send_end()
    }
}
