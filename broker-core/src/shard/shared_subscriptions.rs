//! Shared subscriptions: each message goes to one member of each group that matches. \[MQTT-4.8.2\]

pub(super) mod dispatch;
mod locks;
pub(super) mod peers;
pub(super) mod queues;
pub(super) mod window;

use super::session::Subscription;
use super::session::read_rules::ReadRules;
use super::session_state::{Recipient, SessionShardStates};
use crate::base::feature_level::FeatureLevel;
use crate::base::ids::SessionId;
use crate::base::shared_map::SharedMap;
use crate::codec::packet::QoS;
use crate::membership::ShardMap;
use crate::message::{Message, is_node};
use crate::topic::trie::SubscriptionTrie;
use crate::topic::{TopicFilter, TopicName};
use queues::GroupQueues;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::rc::Rc;

/// A member of a shared subscription.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct GroupMember {
    pub(super) session: SessionId,
    pub(super) subscription: Subscription,
}

/// Whether a delivery of an ended session may go to another member. A QoS 0 or 2 message that may have been
/// sent must not. \[MQTT-4.8.2-5\]
pub(super) fn may_reassign(qos: QoS, maybe_sent: bool) -> bool {
    !maybe_sent || qos == QoS::AtLeastOnce
}

/// The members with the same share name and filter, and their round-robin cursor.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct SharedGroup {
    /// The sessions of peer nodes, followed by those of clients.
    members: Vec<GroupMember>,
    /// The number of peers in `members`.
    #[serde(skip)]
    peers: usize,
    /// Two round-robin cursors: the low 32 bits select a client, and the high 32 bits a node.
    turn: u64,
}

const NODE_TURN: u64 = 1 << 32;

/// All shared subscription groups of a shard.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct SharedGroups {
    groups: SharedMap<TopicFilter, SharedGroup>,
}

/// The shared subscriptions of a shard, and the read rules that restrict the choice of a member.
///
/// A session's home shard keeps the member's [`ReadRules`], and copies them to every shard from
/// which the session consumes. A copy can be out of date. The gateway then declines the message,
/// and the message goes to another member.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct SharedSubscriptions {
    groups: SharedGroups,
    /// The rules of the members and of the durable subscribers that may not read every topic.
    read_rules: SharedMap<SessionId, Rc<ReadRules>>,
    /// The members whose sessions end with their connections, from feature level 7 on.
    pub(super) clean_members: SharedMap<SessionId, ()>,
    pub(super) queues: GroupQueues,
    /// Whether the shard has reached [`FeatureLevel::QOS0_FOR_ALL_QUEUES`].
    pub(super) queues_for_qos0_groups: bool,
    /// Whether the shard has reached [`FeatureLevel::LOCKED_QUEUES`].
    pub(super) locks_backlogs: bool,
    /// An index of the groups' filters.
    routes: SubscriptionTrie<TopicFilter, ()>,
    /// The shards that divide a member's [`window`]. `None` below feature level 5.
    placement: Option<ShardMap>,
}

impl SharedSubscriptions {
    pub(super) fn new(groups: SharedGroups, read_rules: SharedMap<SessionId, Rc<ReadRules>>) -> Self {
        let mut routes = SubscriptionTrie::new();
        for filter in groups.filters() {
            routes.insert(filter, filter.clone(), ());
        }
        SharedSubscriptions {
            groups,
            read_rules,
            clean_members: SharedMap::new(),
            queues: GroupQueues::default(),
            queues_for_qos0_groups: false,
            locks_backlogs: false,
            routes,
            placement: None,
        }
    }

    pub(super) fn with_queues(self, queues: GroupQueues, level: FeatureLevel) -> Self {
        SharedSubscriptions {
            queues,
            queues_for_qos0_groups: level >= FeatureLevel::QOS0_FOR_ALL_QUEUES,
            locks_backlogs: level >= FeatureLevel::LOCKED_QUEUES,
            ..self
        }
    }

    /// Restores the number of peers in each group, which a snapshot omits.
    pub(super) fn with_peers(mut self, session_states: &SessionShardStates) -> Self {
        let peers = session_states.by_session().values().filter(|session| is_node(&session.client_id));
        for filter in peers.flat_map(|peer| peer.routes.keys()) {
            if let Some(group) = self.groups.groups.get_mut(filter) {
                group.peers = group.members.len().min(group.peers + 1);
            }
        }
        self
    }

    pub(super) fn groups(&self) -> &SharedMap<TopicFilter, SharedGroup> {
        &self.groups.groups
    }

    pub(super) fn read_rules(&self) -> &SharedMap<SessionId, Rc<ReadRules>> {
        &self.read_rules
    }

    pub(super) fn is_empty(&self) -> bool {
        self.routes.is_empty()
    }

    /// Whether the groups have queues. Otherwise each message is assigned at once, and stays in memory.
    pub(super) fn has_queues(&self) -> bool {
        self.queues.is_enabled
    }

    /// Whether the [`GroupDispatcher`](dispatch::GroupDispatcher) chooses the members for `message`.
    pub(super) fn queues_for(&self, message: &Message) -> bool {
        self.has_queues() && message.is_queueable() && !self.is_empty()
    }

    /// Whether the queue of `group` serves members with QoS 0, because it has no others. Beside a member that
    /// acknowledges its messages, they get only new ones, so that they cannot lose its backlog.
    pub(super) fn is_qos0_group(&self, group: &TopicFilter) -> bool {
        let has_only_qos0 = |group: &SharedGroup| !group.clients().iter().any(GroupMember::queues);
        self.queues_for_qos0_groups && self.groups.groups.get(group).is_some_and(has_only_qos0)
    }

    /// Whether `message`, which is `None` if it is sealed, is queued for the members of `group` with QoS 0.
    fn queues_qos0(&self, group: &TopicFilter, message: Option<&Message>) -> bool {
        message.is_none_or(Message::queues_qos0) && self.is_qos0_group(group)
    }

    /// Whether a member of `group` has a durable session, and subscribes with QoS 1 or 2.
    pub(super) fn is_durable(&self, group: &TopicFilter) -> bool {
        let is_durable = |it: &GroupMember| it.queues() && !self.clean_members.contains_key(&it.session);
        self.groups.groups.get(group).is_some_and(|group| group.clients().iter().any(is_durable))
    }

    /// Whether any group matches `topic`.
    pub(super) fn matches(&self, topic: &TopicName) -> bool {
        let mut found = false;
        if !self.is_empty() {
            self.routes.for_each_match(topic, |_, ()| found = true);
        }
        found
    }

    /// Adds a member to a group, or changes the options of an existing member.
    pub(super) fn subscribe(
        &mut self,
        filter: &TopicFilter,
        member: GroupMember,
        is_member: bool,
        is_peer: bool,
    ) {
        if is_member {
            return self.groups.update(filter, member);
        }
        if self.groups.join(filter, member) {
            self.routes.insert(filter, filter.clone(), ());
        }
        if is_peer && let Some(group) = self.groups.groups.get_mut(filter) {
            group.members[group.peers..].rotate_right(1);
            group.peers += 1;
        }
    }

    pub(super) fn unsubscribe(&mut self, filter: &TopicFilter, session: SessionId) {
        if self.groups.leave(filter, session) {
            self.routes.remove(filter, filter);
        }
    }

    /// Replaces or removes this shard's copy of a session's rules.
    pub(super) fn set_read_rules(&mut self, session: SessionId, rules: Option<&Rc<ReadRules>>) {
        match rules {
            Some(rules) => drop(self.read_rules.insert(session, rules.clone())),
            None => drop(self.read_rules.remove(&session)),
        }
    }

    pub(super) fn may_read(&self, session: SessionId, topic: &TopicName) -> bool {
        self.read_rules.get(&session).is_none_or(|rules| rules.allow(topic))
    }

    /// Chooses the member that gets a logged message which cannot wait in a group's queue. If the stored
    /// rules allow no member to read it, any member is chosen: either the rules are out of date and the
    /// member receives the message, or the member's gateway drops the message and records the drop.
    pub(super) fn pick_member(
        &mut self,
        group: &TopicFilter,
        topic: &TopicName,
        session_states: &SessionShardStates,
    ) -> Option<GroupMember> {
        self.pick_reader(group, topic, None, session_states)
            .or_else(|| self.groups.pick(group, |_| true, |session| session_states.is_connected(session)))
    }

    /// Chooses a member of the shared subscription `group` that is authorized to read `topic`.
    /// Never chooses the session `except`.
    pub(super) fn pick_reader(
        &mut self,
        group: &TopicFilter,
        topic: &TopicName,
        except: Option<SessionId>,
        session_states: &SessionShardStates,
    ) -> Option<GroupMember> {
        let rules = &self.read_rules;
        let eligible =
            |session| Some(session) != except && rules.get(&session).is_none_or(|rules| rules.allow(topic));
        self.groups.pick(group, eligible, |session| session_states.is_connected(session))
    }

    /// Like [`SharedSubscriptions::pick_member`], for a message that is not logged.
    fn pick_qos0(
        &self,
        group: &TopicFilter,
        topic: &TopicName,
        rotation: u64,
        session_states: &SessionShardStates,
    ) -> Option<GroupMember> {
        let may_read = |session| self.may_read(session, topic);
        let connected = |session| session_states.is_connected(session);
        let reader =
            self.groups.pick_qos0(group, rotation, |session| connected(session) && may_read(session));
        reader.or_else(|| self.groups.pick_qos0(group, rotation, connected))
    }

    /// Asserts that the groups and their routes agree with the session states' subscriptions.
    pub(super) fn check(&self, session_states: &SessionShardStates) {
        let mut members = BTreeSet::new();
        for (session, session_state) in session_states.by_session() {
            for filter in session_state.routes.keys().filter(|filter| filter.share().is_some()) {
                members.insert((filter.clone(), *session));
                assert!(self.routes.get(filter, filter).is_some(), "{filter} has no route");
            }
        }
        assert_eq!(self.groups.members(), members, "members of shared subscriptions");
        assert_eq!(self.routes.len(), self.groups.filters().count(), "routes of shared subscriptions");
        let has_sessions =
            self.clean_members.iter().all(|(session, ())| session_states.get(*session).is_some());
        assert!(has_sessions, "the mark of a clean member outlived its session");
    }
}

impl GroupMember {
    /// Whether messages can be queued for this member.
    fn queues(&self) -> bool {
        self.subscription.options.qos > QoS::AtMostOnce
    }

    /// The delivery options for a message that this member receives through `group`.
    pub(super) fn recipient(&self, message: &Message, group: &TopicFilter) -> Recipient {
        let recipient = Recipient::new(message, self.session, &self.subscription);
        Recipient { group: Some(Rc::new(group.clone())), ..recipient }
    }
}

impl SharedGroup {
    /// The sessions of the members that are clients.
    pub(super) fn sessions(&self) -> impl Iterator<Item = SessionId> {
        self.clients().iter().map(|member| member.session)
    }

    fn clients(&self) -> &[GroupMember] {
        &self.members[self.peers..]
    }

    /// The index of the client that [`SharedGroups::pick`] would choose.
    fn next_client(
        &self,
        eligible: impl Fn(SessionId) -> bool,
        connected: impl Fn(SessionId) -> bool,
    ) -> Option<usize> {
        let clients = self.clients();
        let in_rotation = || self.rotation().filter(|&index| eligible(clients[index].session));
        in_rotation()
            .find(|&index| connected(clients[index].session))
            .or_else(|| in_rotation().find(|&index| clients[index].queues()))
    }

    /// The indexes of the clients, starting at the cursor.
    fn rotation(&self) -> impl Iterator<Item = usize> + use<> {
        let (count, turn) = (self.clients().len() as u64, self.turn % NODE_TURN);
        (0..count).map(move |offset| {
            usize::try_from((turn + offset) % count).expect("the index is below the member count")
        })
    }

    /// Returns the client at `index`, and moves the cursor behind it.
    fn take_turn(&mut self, index: usize) -> GroupMember {
        self.turn = self.turn - self.turn % NODE_TURN + ((index + 1) % self.clients().len()) as u64;
        self.clients()[index]
    }

    /// Returns the cursor over the nodes, and advances it.
    fn next_node(&mut self) -> u64 {
        let turn = self.turn / NODE_TURN;
        self.turn = self.turn.wrapping_add(NODE_TURN);
        turn
    }
}

impl SharedGroups {
    /// The filters of all groups.
    fn filters(&self) -> impl Iterator<Item = &TopicFilter> {
        self.groups.iter().map(|(filter, _)| filter)
    }

    /// The members of all groups.
    fn members(&self) -> BTreeSet<(TopicFilter, SessionId)> {
        let groups = self.groups.iter();
        groups
            .flat_map(|(filter, group)| group.members.iter().map(|member| (filter.clone(), member.session)))
            .collect()
    }

    /// Adds a session that is not a member yet. True if the group is new.
    fn join(&mut self, filter: &TopicFilter, member: GroupMember) -> bool {
        let new = !self.groups.contains_key(filter);
        self.groups.get_or_insert_with(filter, SharedGroup::default).members.push(member);
        new
    }

    /// Changes the options of a member.
    fn update(&mut self, filter: &TopicFilter, member: GroupMember) {
        let mut members = self.groups.get_mut(filter).into_iter().flat_map(|group| &mut group.members);
        if let Some(old) = members.find(|old| old.session == member.session) {
            *old = member;
        }
    }

    /// Removes a member. True if the group became empty and was removed.
    fn leave(&mut self, filter: &TopicFilter, session: SessionId) -> bool {
        let Some(group) = self.groups.get_mut(filter) else { return false };
        group.peers -= usize::from(group.members[..group.peers].iter().any(|peer| peer.session == session));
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
    fn pick(
        &mut self,
        filter: &TopicFilter,
        eligible: impl Fn(SessionId) -> bool,
        connected: impl Fn(SessionId) -> bool,
    ) -> Option<GroupMember> {
        let group = self.groups.get_mut(filter)?;
        let chosen = group.next_client(eligible, connected)?;
        Some(group.take_turn(chosen))
    }

    /// Chooses the shared subscription member for a message that bypasses the log: the member at index
    /// `rotation`, wrapping around. If that member is disconnected, scans the group and picks among the
    /// connected members in rotation. Does not advance the replicated round-robin cursor.
    fn pick_qos0(
        &self,
        filter: &TopicFilter,
        rotation: u64,
        connected: impl Fn(SessionId) -> bool,
    ) -> Option<GroupMember> {
        let members = self.groups.get(filter)?.clients();
        let (round, index) = (rotation.checked_div(members.len() as u64)?, rotation % members.len() as u64);
        let index = usize::try_from(index).expect("the index is below the member count");
        if connected(members[index].session) {
            return Some(members[index]);
        }
        let absent =
            |members: &[GroupMember]| members.iter().filter(|it| !connected(it.session)).count() as u64;
        let absent_count = absent(members);
        let turn = round * absent_count + absent(&members[..index]);
        let nth = turn.checked_rem(members.len() as u64 - absent_count)?;
        let mut candidates = members.iter().filter(|member| connected(member.session));
        candidates.nth(usize::try_from(nth).expect("the index is below the member count")).copied()
    }
}

#[cfg(test)]
mod tests {
    use super::{GroupMember, SessionId, SharedGroups, Subscription, TopicFilter};
    use crate::codec::packet::{QoS, SubscriptionOptions};
    use bytestring::ByteString;

    fn member(session: u64) -> GroupMember {
        // Session 3 subscribes with QoS 0.
        let qos = if session == 3 { QoS::AtMostOnce } else { QoS::AtLeastOnce };
        let subscription =
            Subscription { options: SubscriptionOptions { qos, ..SubscriptionOptions::default() }, id: None };
        GroupMember { session: SessionId(session), subscription }
    }

    #[test]
    fn unlogged_messages_are_spread_evenly_and_scan_only_for_a_disconnected_member() {
        let filter = TopicFilter::parse(&ByteString::from("$share/g/a")).expect("valid");
        let mut groups = SharedGroups::default();
        (0..5).for_each(|session| assert_eq!(groups.join(&filter, member(session)), session == 0));
        let mut shares = [0; 5];
        for rotation in 0..30 {
            let picked = groups.pick_qos0(&filter, rotation, |session| session.0 >= 2);
            shares[picked.expect("three are connected").session.0 as usize] += 1;
        }
        assert_eq!(shares, [0, 0, 10, 10, 10]);
        let lookups = std::cell::Cell::new(0);
        let connected = |_| lookups.replace(lookups.get() + 1) < 100;
        assert_eq!(groups.pick_qos0(&filter, 8, connected), Some(member(3)));
        assert_eq!(lookups.get(), 1);
        assert_eq!(groups.pick_qos0(&filter, 8, |_| false), None);
    }

    #[test]
    fn round_robin_skips_disconnected_members() {
        let filter = TopicFilter::parse(&ByteString::from("$share/g/a")).expect("valid");
        let mut groups = SharedGroups::default();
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
        assert!(!groups.leave(&filter, SessionId(1)));
        assert!(!groups.leave(&filter, SessionId(2)));
        assert!(groups.leave(&filter, SessionId(3)));
    }
}
