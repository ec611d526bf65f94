//! Chooses the member of a shared subscription that gets a message, among those that may read it.
//!
//! The session's shard keeps a member's [`ReadRules`], and copies them to every shard from which the
//! session consumes. The copies can be out of date. The gateway then declines the message, and it
//! goes to another member.

use super::publish::Target;
use super::{PeerOp, ShardState};
use crate::base::ids::{Incarnation, Offset, ShardId};
use crate::codec::packet::QoS;
use crate::shard::ReadRules;
use crate::shard::entry::Attachment;
use crate::shard::shared_groups::GroupMember;
use crate::shard::verdict::{Effect, Verdict};
use crate::topic::{TopicFilter, TopicName};
use std::rc::Rc;

impl ShardState {
    /// Whether a session of this shard has a shared subscription.
    pub(crate) fn is_group_member(&self, session: Incarnation) -> bool {
        let record = self.sessions.get(&session);
        record.is_some_and(|record| record.subscriptions.keys().any(|filter| filter.share().is_some()))
    }

    /// Records a session's read rules on its home shard, and forwards any change to the shards of
    /// its topics.
    pub(super) fn set_read_rules(
        &mut self,
        session: Attachment,
        rules: Option<&Rc<ReadRules>>,
        is_joining: bool,
        effects: &mut Vec<Effect>,
    ) -> Verdict {
        let Some(consuming) = self.current(session).map(|record| record.consuming) else {
            return Verdict::Fenced;
        };
        let incarnation = session.incarnation;
        let rules = rules.filter(|_| is_joining || self.is_group_member(incarnation));
        if rules != self.added.read_rules.get(&incarnation) {
            self.store_read_rules(incarnation, rules);
            for shard in consuming.iter() {
                self.tell(shard, PeerOp::ReadRules { incarnation, rules: rules.cloned() }, effects);
            }
        }
        Verdict::Applied
    }

    /// Copies the rules of a session, if it has any, to a shard from which it begins to consume.
    pub(super) fn copy_read_rules(
        &mut self,
        incarnation: Incarnation,
        to: ShardId,
        effects: &mut Vec<Effect>,
    ) {
        if let Some(rules) = self.added.read_rules.get(&incarnation).cloned() {
            self.tell(to, PeerOp::ReadRules { incarnation, rules: Some(rules) }, effects);
        }
    }

    /// Replaces or removes this shard's copy of a session's rules.
    pub(super) fn store_read_rules(&mut self, session: Incarnation, rules: Option<&Rc<ReadRules>>) {
        match rules {
            Some(rules) => drop(self.added.read_rules.insert(session, rules.clone())),
            None => drop(self.added.read_rules.remove(&session)),
        }
    }

    /// Chooses the member that gets a logged message. If no member may read it, any member is
    /// chosen: its permissions may have changed, and otherwise its gateway records the drop.
    pub(super) fn pick_member(&mut self, group: &TopicFilter, topic: &TopicName) -> Option<GroupMember> {
        self.pick_reader(group, topic, None).or_else(|| {
            let connected =
                |session| self.participants.get(&session).is_some_and(|held| held.bound.is_some());
            self.groups.pick(group, |_| true, connected)
        })
    }

    /// Chooses a member that may read `topic`, other than `except`.
    pub(super) fn pick_reader(
        &mut self,
        group: &TopicFilter,
        topic: &TopicName,
        except: Option<Incarnation>,
    ) -> Option<GroupMember> {
        let rules = &self.added.read_rules;
        let eligible =
            |session| Some(session) != except && rules.get(&session).is_none_or(|rules| rules.allow(topic));
        let connected = |session| self.participants.get(&session).is_some_and(|held| held.bound.is_some());
        self.groups.pick(group, eligible, connected)
    }

    /// Like [`ShardState::pick_member`], for a message that is not logged.
    pub(super) fn pick_volatile(
        &self,
        group: &TopicFilter,
        topic: &TopicName,
        rotation: u64,
    ) -> Option<GroupMember> {
        let may_read = |session| self.added.read_rules.get(&session).is_none_or(|rules| rules.allow(topic));
        let connected = |session| self.participants.get(&session).is_some_and(|held| held.bound.is_some());
        let reader =
            self.groups.pick_volatile(group, rotation, |session| connected(session) && may_read(session));
        reader.or_else(|| self.groups.pick_volatile(group, rotation, connected))
    }

    /// Reassigns a message of a shared subscription to another member. Returns false if no member
    /// takes it. `declined_by` is the member that was not authorized to read it.
    pub(super) fn pass_on(
        &mut self,
        group: &TopicFilter,
        offset: Offset,
        declined_by: Option<Incarnation>,
        effects: &mut Vec<Effect>,
    ) -> bool {
        let message = self.log.get(offset).clone();
        let member = match declined_by {
            // Skip members known to lack permission, which would keep declining the message
            // forever.
            Some(_) => self.pick_reader(group, &message.topic, declined_by),
            None => self.pick_member(group, &message.topic),
        };
        let Some(member) = member else { return false };
        let target = Target::of_member(&message, group, &member);
        if target.qos == QoS::AtMostOnce {
            effects.push(target.volatile(&message));
            return true;
        }
        self.enqueue(target, offset, effects)
    }
}
