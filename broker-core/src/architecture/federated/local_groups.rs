//! Tracks the shared subscriptions of local clients, which are advertised to peers.

use crate::base::collect::CollectBTree as _;
use crate::base::ids::SessionId;
use crate::codec::packet::QoS;
use crate::message::is_node;
use crate::shard::{MemberAvailability, SessionShardState, ShardState};
use crate::topic::TopicFilter;
use std::collections::{BTreeMap, BTreeSet};

/// The committed memberships of all local sessions.
#[derive(Debug, Default)]
pub(super) struct LocalGroups {
    sessions: BTreeMap<SessionId, BTreeMap<TopicFilter, MemberAvailability>>,
    members: BTreeSet<(TopicFilter, MemberAvailability, SessionId)>,
    advertised: BTreeMap<TopicFilter, MemberAvailability>,
    /// The groups whose members have changed since the last advertisement.
    touched: BTreeSet<TopicFilter>,
}

impl LocalGroups {
    /// Reads all memberships of a session from `state`.
    pub(super) fn update_session(&mut self, session: SessionId, state: &ShardState) {
        let known = self.sessions.get(&session).into_iter().flat_map(BTreeMap::keys);
        // Shared filters sort last.
        let current = state.session_state(session).into_iter().flat_map(|it| it.routes.keys().rev());
        let current = current.take_while(|filter| filter.share().is_some());
        for group in known.chain(current).cloned().collect_btree::<BTreeSet<_>>() {
            self.update(session, group, state);
        }
    }

    /// Reads one membership from `state`.
    pub(super) fn update(&mut self, session: SessionId, group: TopicFilter, state: &ShardState) {
        let groups = self.sessions.entry(session).or_default();
        if let Some(old) = groups.remove(&group) {
            self.members.remove(&(group.clone(), old, session));
        }
        if let Some(new) = state.session_state(session).and_then(|member| presence(member, &group)) {
            groups.insert(group.clone(), new);
            self.members.insert((group.clone(), new, session));
        } else if groups.is_empty() {
            self.sessions.remove(&session);
        }
        self.touched.insert(group);
    }

    /// Returns the changes since the last call, and marks them as advertised. `None` withdraws a group.
    pub(super) fn changes(&mut self) -> Vec<(TopicFilter, Option<MemberAvailability>)> {
        let mut changes = Vec::new();
        for group in std::mem::take(&mut self.touched) {
            let best =
                self.members.range((group.clone(), MemberAvailability::Connected, SessionId(0))..).next();
            let new = best.filter(|(of, ..)| *of == group).map(|(_, presence, _)| *presence);
            let old = match new {
                Some(new) => self.advertised.insert(group.clone(), new),
                None => self.advertised.remove(&group),
            };
            if old != new {
                changes.push((group, new));
            }
        }
        changes
    }

    pub(super) fn advertised(&self) -> &BTreeMap<TopicFilter, MemberAvailability> {
        &self.advertised
    }
}

fn presence(member: &SessionShardState, group: &TopicFilter) -> Option<MemberAvailability> {
    let subscription = member.routes.get(group).filter(|_| !is_node(&member.client_id))?;
    Some(match (member.bound, subscription.options.qos) {
        (Some(_), _) => MemberAvailability::Connected,
        (None, QoS::AtMostOnce) => MemberAvailability::Absent,
        (None, QoS::AtLeastOnce | QoS::ExactlyOnce) => MemberAvailability::Queueing,
    })
}
