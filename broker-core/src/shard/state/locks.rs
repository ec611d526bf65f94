//! Locks and unlocks the backlog of a session when its read permissions change. See
//! `docs/internals/locked-queues.md`.
//!
//! ```text
//!   queue ── its gateway may not send the message ──► marked as denied? ── yes ──► dropped
//!     ▲                                                      │ no
//!     └──── the rules change, or the connection ends ─── side queue
//! ```

use super::ShardState;
use super::topics::TopicState;
use crate::auth::Permissions;
use crate::base::feature_level::FeatureLevel;
use crate::base::ids::{Offset, QueuePos, SessionId};
use crate::message::{BRIDGE_ID_PREFIX, is_internal};
use crate::shard::apply_result::SideEffect;
use crate::shard::entry::{DeliveryStep, Op, QueueLimits};
use crate::shard::queue::{DENIED_MARK, QueueSlot};
use crate::shard::session::SessionRecord;
use crate::shard::session::owner::SessionOwner;
use crate::shard::session::read_rules::ReadRules;
use crate::shard::session_state::Recipient;
use crate::shard::session_state::locks::{BacklogLock, side_queue_of};
use std::rc::Rc;
use std::sync::Arc;

/// The positions at the end of a queue in which a change of the rules looks for a denied message in memory.
const NEWEST_SLOTS: u64 = 256;

/// Returns the current permissions of a client identifier and its user, who may be anonymous, or `None` if the user
/// cannot log in.
pub type PermissionLookup<'a> = &'a dyn Fn(&str, Option<&str>) -> Option<Arc<Permissions>>;

impl ShardState {
    /// The clients and shared subscriptions whose queue in this shard is locked, with repeats.
    pub(crate) fn locked_queues(&self) -> impl Iterator<Item = String> {
        let TopicState { session_states, shared, messages, .. } = &self.topics;
        let locked = session_states.locks.iter().map(|(session, _)| *session);
        let locked = locked.filter(|session| session_states.is_locked(*session));
        // An absent client without any access has nothing but denied messages, which no gateway skips.
        let barred = shared.read_rules().iter().filter(|(_, rules)| rules.allow_nothing());
        let barred = barred.filter_map(|(session, _)| session_states.get(*session));
        let barred = barred.filter(|it| it.bound.is_none() && it.queue.backlog().0 > 0);
        let clients = locked.filter_map(|session| session_states.get(session)).chain(barred);
        let groups = shared.locked_groups(session_states, messages).map(ToString::to_string);
        clients.map(|session_state| session_state.client_id.to_string()).chain(groups)
    }

    /// The sessions of this shard from `first` on.
    pub(crate) fn sessions_from(&self, first: SessionId) -> impl Iterator<Item = &SessionRecord> {
        self.sessions.records().iter_from(first).map(|(_, record)| record)
    }

    /// Whether the shard keeps the read rules of a session without a shared subscription.
    pub(crate) fn keeps_read_rules(&self, session: SessionId) -> bool {
        self.session(session).is_some_and(|record| record.needs_read_rules(self.level()))
    }

    /// The stored read rules of a session. `None` allows every topic.
    pub(crate) fn read_rules(&self, session: SessionId) -> Option<&Rc<ReadRules>> {
        self.topics.shared.read_rules().get(&session)
    }

    /// The operation that updates the read rules of a disconnected session, if they are out of date. The epoch
    /// fences it if the client connects first.
    pub(crate) fn read_rules_update(
        &self,
        record: &SessionRecord,
        current: PermissionLookup<'_>,
    ) -> Option<Op> {
        let is_client = !is_internal(&record.client_id) && !record.client_id.starts_with(BRIDGE_ID_PREFIX);
        if record.gateway.is_some() || !record.needs_read_rules(self.level()) || !is_client {
            return None;
        }
        let user = match self.owner(record.session_id)? {
            SessionOwner::User(name) if !name.is_empty() => Some(&**name),
            _ => None,
        };
        let rules = match current(&record.client_id, user) {
            Some(permissions) => ReadRules::of(&permissions),
            None => ReadRules::of(&Permissions::none()),
        };
        let session = record.fencing_token();
        (rules.as_ref() != self.read_rules(record.session_id)).then_some(Op::SetReadRules {
            session,
            rules,
            is_joining: false,
        })
    }
}

impl TopicState {
    /// Marks the delivery of the message at `offset` if the stored rules deny it.
    pub(super) fn mark_if_denied(&self, mut recipient: Recipient, offset: Offset) -> Recipient {
        if self.shared.locks_backlogs
            && let Some(rules) = self.shared.read_rules().get(&recipient.session)
            && !rules.allow(&self.messages.get(offset).topic)
        {
            recipient.subscription_ids.push(DENIED_MARK);
        }
        recipient
    }

    /// Stores the read rules of a session, and records whether they lock or unlock its backlog.
    pub(super) fn change_read_rules(
        &mut self,
        session: SessionId,
        rules: Option<&Rc<ReadRules>>,
        level: FeatureLevel,
    ) {
        let previous = self.shared.read_rules().get(&session).cloned();
        self.shared.set_read_rules(session, rules);
        let Some(session_state) = self.session_states.get(session) else { return };
        if level < FeatureLevel::LOCKED_QUEUES {
            return;
        }
        // The topic of a message on disk is unknown, so the subscriptions stand in for it.
        let withdraws = |earlier: &Option<Rc<ReadRules>>, rules: &ReadRules| {
            session_state.routes.keys().any(|filter| rules.withdraw(earlier.as_deref(), filter))
        };
        let side_queue = self.session_states.get(side_queue_of(session));
        // Whether the message in `slot` is denied. `None` if it is on disk.
        let denies = |rules: &ReadRules, slot| match slot {
            QueueSlot::Waiting(queued) if queued.group.is_none() && !queued.was_denied() => {
                self.messages.resident(queued.offset).map(|it| !rules.allow(&it.topic))
            }
            _ => Some(false),
        };
        let queues = || side_queue.into_iter().chain([session_state]).map(|holder| &holder.queue);
        // The verdict on the first message that is not known to be allowed.
        let first_doubt = |rules: &ReadRules| {
            let slots = queues().flat_map(|queue| queue.scan(queue.base()));
            slots.map(|(_, slot)| denies(rules, slot)).find(|verdict| *verdict != Some(false))
        };
        let is_affected = |earlier: &Option<Rc<ReadRules>>| {
            rules.is_some_and(|rules| withdraws(earlier, rules) && first_doubt(rules).is_some())
        };
        let until = session_state.queue.tail();
        let is_confirmed = || {
            let mut newest = session_state.queue.scan(QueuePos(until.0.saturating_sub(NEWEST_SLOTS)));
            rules.is_some_and(|rules| {
                first_doubt(rules) == Some(Some(true))
                    || newest.any(|(_, slot)| denies(rules, slot) == Some(true))
            })
        };
        let lock = self.session_states.locks.get(&session).filter(|lock| is_affected(&lock.earlier));
        let lock = match lock {
            Some(lock) if !is_affected(&previous) => Some(lock.clone()),
            Some(lock) => {
                Some(BacklogLock { until, is_confirmed: lock.is_confirmed || is_confirmed(), ..lock.clone() })
            }
            None => is_affected(&previous).then(|| BacklogLock {
                earlier: previous.clone(),
                until,
                is_confirmed: is_confirmed(),
            }),
        };
        match lock {
            Some(lock) => drop(self.session_states.locks.insert(session, lock)),
            None => drop(self.session_states.locks.remove(&session)),
        }
    }

    /// Applies the steps of a progress report that lock or unlock messages. They have no effect once the
    /// connection has ended, because that has returned all locked messages to the queue.
    pub(super) fn apply_lock_steps(
        &mut self,
        session: SessionId,
        steps: &[(QueuePos, DeliveryStep)],
        limits: &QueueLimits,
        effects: &mut Vec<SideEffect>,
    ) {
        let mut requeued = None;
        for &(position, step) in steps {
            match step {
                DeliveryStep::Locked if self.is_bound(session) => self.lock(session, position),
                DeliveryStep::Requeue => requeued = Some(position),
                DeliveryStep::Unlock if self.is_bound(session) => {
                    self.unlock(session, requeued.unwrap_or(position), position);
                    self.dispatcher(limits, effects).on_read_rules(session);
                    effects.push(SideEffect::Ready(session));
                }
                _ => {}
            }
        }
    }

    /// Returns the locked messages of a disconnected session to its queue, before those that were never sent.
    pub(super) fn unlock_if_unbound(&mut self, session: SessionId) {
        if self.session_states.get(side_queue_of(session)).is_some() && !self.is_bound(session) {
            let sent = self.session_states.by_session()[&session].queue.sent();
            self.unlock(session, sent, sent);
        }
    }

    /// Forgets the lock of a session whose affected messages have all left.
    pub(super) fn forget_spent_lock(&mut self, session: SessionId) {
        if !self.session_states.locks.is_empty() && !self.session_states.is_locked(session) {
            self.session_states.locks.remove(&session);
        }
    }

    fn is_bound(&self, session: SessionId) -> bool {
        self.session_states.get(session).is_some_and(|session_state| session_state.bound.is_some())
    }

    /// Moves the message at `position` to the session's side queue.
    fn lock(&mut self, session: SessionId, position: QueuePos) {
        let queue = &mut self.session_states.get_mut(session).expect("the session is bound").queue;
        if !matches!(queue.get(position), Some(QueueSlot::Waiting(queued)) if queued.group.is_none()) {
            return;
        }
        let queued = queue.finish(position, false, |queued| self.messages.size_of(queued.offset));
        let queued = queued.expect("the slot holds a message");
        let size = self.messages.size_of(queued.offset);
        self.session_states.side_queue_mut(session).push(queued, size);
        let new = || BacklogLock { earlier: None, until: position, is_confirmed: true };
        self.session_states.locks.get_or_insert_with(&session, new).is_confirmed = true;
    }

    /// Appends the session's side queue to its queue, followed by the messages from the position `from` on. The
    /// gateway skips `from..to`, but may send what it has been pushed beyond `to`, so that part stays in place.
    fn unlock(&mut self, session: SessionId, from: QueuePos, to: QueuePos) {
        let locked = self.session_states.remove(side_queue_of(session)).map(|side| side.queue);
        let session_state = self.session_states.get_mut(session).expect("the caller has found the session");
        let pushed_end = if session_state.bound.is_some() { session_state.send_end().max(to) } else { to };
        let queue = &mut session_state.queue;
        let moved = [from..to, pushed_end..queue.tail()];
        queue.requeue_behind(locked.unwrap_or_default(), to, moved, |it| self.messages.size_of(it.offset));
        let tail = queue.tail();
        self.session_states.locks.get_mut(&session).into_iter().for_each(|lock| lock.until = tail);
    }
}
