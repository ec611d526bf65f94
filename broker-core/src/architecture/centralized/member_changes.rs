//! Records the changes to members of shared subscriptions, for a federated node that advertises them.

use super::Centralized;
use crate::base::ids::Incarnation;
use crate::shard::{Effect, Op, ShardState};
use crate::topic::TopicFilter;

/// A session whose membership may have changed: in one group, or with `None` in any.
pub(super) type MemberChange = (Incarnation, Option<TopicFilter>);

impl Centralized {
    /// Starts recording. All existing sessions count as changed.
    pub(in crate::architecture) fn record_member_changes(&mut self) {
        self.member_changes = Some(self.state.participants().map(|(session, _)| (session, None)).collect());
    }

    pub(in crate::architecture) fn take_member_changes(&mut self) -> Vec<MemberChange> {
        self.member_changes.as_mut().map(std::mem::take).unwrap_or_default()
    }
}

/// Appends the changes of an operation that has been applied to `state`.
pub(super) fn record(op: &Op, effects: &[Effect], state: &ShardState, changes: &mut Vec<MemberChange>) {
    let change = |session, filter: &TopicFilter| filter.share().map(|_| (session, Some(filter.clone())));
    match op {
        Op::Subscribe { session, filters, .. } => {
            changes.extend(filters.iter().filter_map(|(filter, _)| change(session.incarnation, filter)));
        }
        Op::Unsubscribe { session, filters } => {
            changes.extend(filters.iter().filter_map(|filter| change(session.incarnation, filter)));
        }
        Op::Adopt { client_id, .. } => {
            changes.extend(state.session_of(client_id).map(|session| (session.incarnation, None)));
        }
        _ => {}
    }
    changes.extend(effects.iter().filter_map(|effect| match effect {
        Effect::Bound(session) | Effect::Unbound { session, .. } => Some((session.incarnation, None)),
        Effect::Ended { session, .. } => Some((*session, None)),
        _ => None,
    }));
}
