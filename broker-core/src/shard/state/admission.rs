//! Decides whether full queues refuse a publish.
//!
//! By default, a publish is not acknowledged if all who want it must drop it. Its publisher then still has the
//! message, and can send it again. If any queue or connected subscriber takes the message, only the full queues
//! miss it, so that one forgotten session does not stop the others. A [locked](super::locks) queue refuses nothing,
//! because its client cannot drain it.

use super::ShardState;
use super::context::ShardContext;
use super::topics::TopicState;
use crate::base::backlog_policy::Overflow;
use crate::base::feature_level::FeatureLevel;
use crate::base::ids::is_archive;
use crate::codec::QoS;
use crate::message::{Message, is_node};
use crate::shard::apply_result::{ApplyResult, SideEffect};
use crate::shard::deadlines::TOMBSTONE_TTL;
use crate::shard::entry::{FencingToken, QueueLimits};
use crate::shard::session_state::Recipient;
use crate::shard::shared_subscriptions::peers::TargetGroup;
use bytestring::ByteString;

/// The outcome of a publish for one session or shared subscription that matches it.
#[derive(Debug, PartialEq, Eq)]
enum EnqueueOutcome {
    Takes,
    /// It does not count as a recipient, and is no reason for a refusal.
    Misses,
    /// The queue with this name is full.
    Full(ByteString),
}

/// The condition under which full queues refuse a publish.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RefusalRule {
    /// Any queue is full, except the archive's.
    AnyFull,
    /// A durable queue is full, and nobody takes the message.
    AllFull,
}

impl ShardState {
    /// Whether the refusal of a publish can depend on the clean sessions that subscribe to it.
    pub(crate) fn may_refuse_untaken(&self) -> bool {
        self.level() >= FeatureLevel::LOSSLESS_QUEUES && self.topics.may_have_full_queue()
    }
}

impl TopicState {
    /// Refuses the publish of a connection, if full queues require that.
    ///
    /// Publishes are pipelined, so the next one can arrive when the queue has space again, before the client has
    /// learned of the refusal. It would overtake the refused message, which the client resends after it has
    /// reconnected. So a refusal also fences the topic for the rest of the connection. \[MQTT-4.6.0-5\]
    pub(super) fn refuse_publish(
        &mut self,
        session: FencingToken,
        message: &Message,
        context: &ShardContext,
        effects: &mut Vec<SideEffect>,
    ) -> Option<ApplyResult> {
        if !self.refused.is_empty() {
            self.refused.evict_expired(context.time, TOMBSTONE_TTL);
        }
        let is_fenceable = || {
            context.level >= FeatureLevel::LOSSLESS_QUEUES
                && is_refusable(message, context)
                && !message.is_never_resent()
        };
        // Neither part can contain U+0000.
        let key = || ByteString::from(format!("{}\0{}", message.publisher, message.topic.as_str()));
        if let Some(queue) = self.refusing_queue(message, context) {
            if is_fenceable() {
                self.refused.admit(&key(), session, context.time, TOMBSTONE_TTL);
            }
            effects.push(SideEffect::Refused { queue });
            return Some(ApplyResult::QueueFull);
        }
        let is_fenced =
            !self.refused.is_empty() && is_fenceable() && self.refused.latest(&key()) == Some(session);
        is_fenced.then_some(ApplyResult::BehindRefusal)
    }

    /// The name of a full queue, if `message` must be refused because of it.
    pub(super) fn refusing_queue(&self, message: &Message, context: &ShardContext) -> Option<ByteString> {
        if !self.may_have_full_queue() || !is_refusable(message, context) {
            return None;
        }
        let under = |rule| self.full_queue(rule, message, &context.limits);
        let if_all_full = || {
            (context.level >= FeatureLevel::LOSSLESS_QUEUES).then(|| under(RefusalRule::AllFull)).flatten()
        };
        // A new shard has no policy until its leader has logged one.
        match self.messages.segments.policy.map(|policy| policy.overflow).unwrap_or_default() {
            Overflow::DropNewest | Overflow::DropOldest => None,
            Overflow::Refuse => under(RefusalRule::AnyFull).or_else(if_all_full),
            Overflow::RefuseIfAllFull => if_all_full(),
        }
    }

    /// Whether any queue has a limit. Without group queues, the messages of shared subscriptions always have one.
    fn may_have_full_queue(&self) -> bool {
        self.messages.segments.policy.is_none_or(|policy| !policy.is_unlimited)
            || !self.session_states.full_sessions.is_empty()
            || !(self.shared.has_queues() || self.shared.is_empty())
    }

    fn full_queue(&self, rule: RefusalRule, message: &Message, limits: &QueueLimits) -> Option<ByteString> {
        let (recipients, targets) = (self.session_states.recipients(message), self.shared.targets(message));
        let sessions = recipients.iter().map(|it| self.intake_of_session(rule, it, message, limits));
        let groups = targets.iter().map(|it| self.intake_of_group(rule, it, message, limits));
        let mut full = Vec::new();
        for intake in sessions.chain(groups) {
            match intake {
                EnqueueOutcome::Takes if rule == RefusalRule::AllFull => return None,
                EnqueueOutcome::Takes | EnqueueOutcome::Misses => {}
                EnqueueOutcome::Full(queue) => full.push(queue),
            }
        }
        // The archive has its own alert.
        let queue = full.into_iter().min_by_key(|queue| is_archive(queue))?;
        (rule == RefusalRule::AnyFull || !self.has_clean_subscriber(message)).then_some(queue)
    }

    fn intake_of_session(
        &self,
        rule: RefusalRule,
        recipient: &Recipient,
        message: &Message,
        limits: &QueueLimits,
    ) -> EnqueueOutcome {
        let client_id = &self.session_states.by_session()[&recipient.session].client_id;
        let is_ignored = match rule {
            RefusalRule::AnyFull => self.session_states.is_archive(recipient),
            // A federated peer's queue does not tell whether a subscriber at that peer wants the message.
            RefusalRule::AllFull => is_node(client_id),
        };
        let is_qos0 = recipient.qos == QoS::AtMostOnce;
        let is_denied =
            self.shared.locks_backlogs && !self.shared.may_read(recipient.session, &message.topic);
        if is_ignored || is_denied {
            EnqueueOutcome::Misses
        } else if is_qos0 && !message.queues_qos0() {
            if self.session_states.is_connected(recipient.session) {
                EnqueueOutcome::Takes
            } else {
                EnqueueOutcome::Misses
            }
        } else if !self.session_states.is_full(recipient, message.size(), &self.messages, limits) {
            EnqueueOutcome::Takes
        } else if is_qos0
            || self.shared.clean_members.contains_key(&recipient.session)
            || self.session_states.is_surely_locked(recipient.session)
        {
            EnqueueOutcome::Misses
        } else {
            EnqueueOutcome::Full(client_id.clone())
        }
    }

    fn intake_of_group(
        &self,
        rule: RefusalRule,
        target: &TargetGroup,
        message: &Message,
        limits: &QueueLimits,
    ) -> EnqueueOutcome {
        let (shared, group) = (&self.shared, &target.group);
        if !shared.has_queues() {
            let member = shared.next_local_recipient(target, message, &self.session_states);
            let member = member.filter(|_| rule == RefusalRule::AllFull);
            return member
                .map_or(EnqueueOutcome::Misses, |it| self.intake_of_session(rule, &it, message, limits));
        }
        let may_refuse = || match rule {
            RefusalRule::AnyFull => !shared.is_qos0_group(group),
            RefusalRule::AllFull => shared.is_durable(group),
        };
        let is_locked = || shared.is_locked(group, &self.session_states, &self.messages);
        match shared.overflows(group, message, &self.session_states, &self.messages, limits) {
            _ if shared.denies(group, &message.topic) => EnqueueOutcome::Misses,
            Some(false) => EnqueueOutcome::Takes,
            Some(true) if may_refuse() && !is_locked() => EnqueueOutcome::Full(group.to_string().into()),
            Some(true) | None => EnqueueOutcome::Misses,
        }
    }

    /// Whether a connected clean session subscribes to `message`. The gateway of a suspected node may be gone.
    fn has_clean_subscriber(&self, message: &Message) -> bool {
        let is_alive = |gateway| !self.session_states.suspensions.suspects(gateway);
        message.has_clean_subscriber()
            || self.clean_queues.subscribers(&message.topic).into_iter().any(is_alive)
    }
}

/// Whether the publisher would keep `message` after a refusal. Nobody resends QoS 0, even if it was upgraded, and
/// a federated peer has already acknowledged its messages.
fn is_refusable(message: &Message, context: &ShardContext) -> bool {
    message.qos > QoS::AtMostOnce
        && !is_node(&message.publisher)
        && !(message.is_upgraded() && context.level >= FeatureLevel::MESSAGE_MARKS)
}
