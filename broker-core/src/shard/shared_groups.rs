//! Shared subscriptions: each message goes to one member of each group that matches. \[MQTT-4.8.2\]

use super::session::Subscription;
use crate::base::ids::Incarnation;
use crate::base::shared_map::SharedMap;
use crate::codec::packet::QoS;
use crate::topic::TopicFilter;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// A member of a shared subscription.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct GroupMember {
    pub(super) session: Incarnation,
    pub(super) subscription: Subscription,
}

/// The members with the same share name and filter, and their round-robin cursor.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Group {
    members: Vec<GroupMember>,
    turn: u64,
}

/// All shared subscription groups of a shard.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Groups {
    groups: SharedMap<TopicFilter, Group>,
}

impl Groups {
    /// The filters of all groups.
    pub(super) fn filters(&self) -> impl Iterator<Item = &TopicFilter> {
        self.groups.iter().map(|(filter, _)| filter)
    }

    /// The groups, keyed by filter.
    pub(super) fn by_filter(&self) -> &SharedMap<TopicFilter, Group> {
        &self.groups
    }

    /// The members of all groups.
    pub(super) fn members(&self) -> BTreeSet<(TopicFilter, Incarnation)> {
        let groups = self.groups.iter();
        groups
            .flat_map(|(filter, group)| group.members.iter().map(|member| (filter.clone(), member.session)))
            .collect()
    }

    /// Adds a session that is not a member yet. True if the group is new.
    pub(super) fn join(&mut self, filter: &TopicFilter, member: GroupMember) -> bool {
        let new = !self.groups.contains_key(filter);
        self.groups.get_or_insert_with(filter, Group::default).members.push(member);
        new
    }

    /// Changes the options of a member.
    pub(super) fn update(&mut self, filter: &TopicFilter, member: GroupMember) {
        let mut members = self.groups.get_mut(filter).into_iter().flat_map(|group| &mut group.members);
        if let Some(old) = members.find(|old| old.session == member.session) {
            *old = member;
        }
    }

    /// Removes a member. True if the group became empty and was removed.
    pub(super) fn leave(&mut self, filter: &TopicFilter, session: Incarnation) -> bool {
        let Some(group) = self.groups.get_mut(filter) else { return false };
        group.members.retain(|member| member.session != session);
        let empty = group.members.is_empty();
        if empty {
            self.groups.remove(filter);
        }
        empty
    }

    /// Chooses the member for the next QoS 1 or 2 message, round-robin among the `eligible` ones.
    /// Prefers connected members, and otherwise picks one that can queue the message, which
    /// excludes QoS 0 subscribers.
    pub(super) fn pick(
        &mut self,
        filter: &TopicFilter,
        eligible: impl Fn(Incarnation) -> bool,
        connected: impl Fn(Incarnation) -> bool,
    ) -> Option<GroupMember> {
        let group = self.groups.get_mut(filter)?;
        let count = group.members.len() as u64;
        let from_turn = |offset: u64| usize::try_from((group.turn + offset) % count).expect("below a length");
        let in_turn = || (0..count).map(from_turn).filter(|&index| eligible(group.members[index].session));
        let chosen = in_turn().find(|&index| connected(group.members[index].session)).or_else(|| {
            in_turn().find(|&index| group.members[index].subscription.options.qos > QoS::AtMostOnce)
        })?;
        group.turn = (chosen as u64 + 1) % count;
        Some(group.members[chosen])
    }

    /// Chooses the `rotation`-th connected member, wrapping around, for a message that is not
    /// logged. Leaves the replicated state unchanged.
    pub(super) fn pick_volatile(
        &self,
        filter: &TopicFilter,
        rotation: u64,
        connected: impl Fn(Incarnation) -> bool,
    ) -> Option<GroupMember> {
        let members = &self.groups.get(filter)?.members;
        let candidates = members.iter().filter(|member| connected(member.session));
        let count = candidates.clone().count() as u64;
        let nth = usize::try_from(rotation.checked_rem(count)?).expect("below a length");
        candidates.clone().nth(nth).copied()
    }
}

#[cfg(test)]
mod tests {
    use super::{GroupMember, Groups, Incarnation, Subscription, TopicFilter};
    use crate::codec::packet::{QoS, SubscriptionOptions};
    use bytestring::ByteString;

    fn member(session: u64) -> GroupMember {
        // Session 3 subscribes with QoS 0.
        let qos = if session == 3 { QoS::AtMostOnce } else { QoS::AtLeastOnce };
        let subscription =
            Subscription { options: SubscriptionOptions { qos, ..SubscriptionOptions::default() }, id: None };
        GroupMember { session: Incarnation(session), subscription }
    }

    #[test]
    fn round_robin_skips_disconnected_members() {
        let filter = TopicFilter::parse(&ByteString::from("$share/g/a")).expect("valid");
        let mut groups = Groups::default();
        assert!(groups.join(&filter, member(1)));
        assert!(!groups.join(&filter, member(2)));
        groups.join(&filter, member(3));
        let mut picks = |absent: u64| {
            let mut next = || groups.pick(&filter, |_| true, |m| m.0 != absent).expect("a member").session.0;
            [next(), next(), next()]
        };
        assert_eq!(picks(0), [1, 2, 3]);
        assert_eq!(picks(2), [1, 3, 1]);
        let mut waits = || groups.pick(&filter, |_| true, |_| false).map(|m| m.session.0);
        assert_eq!([waits(), waits(), waits()], [Some(2), Some(1), Some(2)]);
        assert!(!groups.leave(&filter, Incarnation(1)));
        assert!(!groups.leave(&filter, Incarnation(2)));
        assert!(groups.leave(&filter, Incarnation(3)));
    }
}
