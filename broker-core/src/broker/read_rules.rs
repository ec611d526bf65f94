//! Keeps the read rules of disconnected sessions up to date. A connected client's gateway reports them itself.

use crate::architecture::admin::AdminStep;
use crate::base::ids::SessionId;
use crate::shard::ShardState;
use crate::shard::state::locks::PermissionLookup;

/// The number of sessions that one review visits. It bounds the pause for clients.
const REVIEWED_SESSIONS_MAX: usize = 2_048;

/// Cycles through the sessions of the shards that a node leads.
#[derive(Default)]
pub(super) struct ReadRuleScan {
    /// The session at which the next review starts. `None` starts at the first.
    next: Option<SessionId>,
}

impl ReadRuleScan {
    /// Compares the stored rules of the next sessions with the `current` ones, and returns the requests that update
    /// them.
    pub(super) fn step(
        &mut self,
        mut shards: Vec<&ShardState>,
        current: PermissionLookup<'_>,
    ) -> Vec<AdminStep> {
        shards.retain(|state| !state.is_restoring());
        shards.sort_by_key(|state| state.shard());
        let first = self.next.unwrap_or(SessionId(0));
        let mut sessions = shards
            .into_iter()
            .flat_map(|state| state.sessions_from(first).map(move |record| (state, record)));
        let updates = sessions.by_ref().take(REVIEWED_SESSIONS_MAX).filter_map(|(state, record)| {
            Some(AdminStep::Shard(state.shard(), state.read_rules_update(record, current)?))
        });
        let updates = updates.collect();
        self.next = sessions.next().map(|(_, record)| record.session_id);
        updates
    }
}
