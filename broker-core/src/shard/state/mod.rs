//! The state of a shard, and the function that applies entries to it.
//!
//! A shard has two roles. As the home shard of sessions, it holds [`SessionRecord`]s and manages
//! their lifecycle and subscriptions (`attach`, `subscribe`, `due`). As the shard of topics, it
//! holds messages, a [`Participant`] for each session that uses those topics (`peer`, `publish`),
//! and a [`HubQueue`] for each gateway. The first role drives the second through [`PeerOp`]s.
//! Operations for other shards go into the outbox, and those for this shard are applied within the
//! same entry.

mod adopt;
mod attach;
pub(crate) mod deadlines;
mod hub;
mod invariants;
mod lazy_commit;
mod outbox;
mod peer;
mod persistence;
mod publish;
pub mod read;
mod retained;
mod shared_subscriptions;
mod subscribe;
mod unlogged_publish;
mod view;

use super::by_session::BySession;
use super::deduplication::{Streams, Turn};
use super::entry::{Attachment, DeliveryStep, Entry, Op, Publish, QueueLimits};
use super::hub::HubQueue;
use super::message_store::MessageLog;
use super::outbox::Outboxes;
use super::participant::Participant;
use super::peer::PeerOp;
use super::publisher_fencing::PublisherFencing;
use super::request_id::{GatewayId, Producer, Stamp};
use super::session::{SessionRecord, Subscription};
use super::shard_set::ShardSet;
use super::shared_groups::Groups;
use super::snapshot::Added;
use super::verdict::{CachedResponse, Effect, Verdict};
use crate::base::ids::{Incarnation, Offset, Position, ShardId};
use crate::base::limits::Limits;
use crate::base::name_index::NameIndex;
use crate::base::shared_map::SharedMap;
use crate::base::time::WallTime;
use crate::membership::Placement;
use crate::topic::RetainedTopics;
use crate::topic::TopicFilter;
use crate::topic::trie::SubscriptionTrie;
use deadlines::Due;
use std::collections::{BTreeMap, BTreeSet};

/// The deterministic state machine of one shard.
#[derive(Debug)]
pub struct ShardState {
    shard: ShardId,
    placement: Placement,
    limits: QueueLimits,
    /// The feature level, and the state introduced after level 1.
    added: Added,
    /// The time of the last entry applied.
    time: WallTime,
    streams: Streams,
    outboxes: Outboxes,
    // State as the home shard of sessions.
    next_incarnation: Incarnation,
    sessions: BySession<SessionRecord>,
    // State as the shard of topics.
    log: MessageLog,
    participants: BySession<Participant>,
    /// Tombstones for ended sessions of other shards, kept until no late request for them can
    /// arrive.
    retired: SharedMap<Incarnation, WallTime>,
    authors: PublisherFencing,
    groups: Groups,
    hubs: BTreeMap<GatewayId, HubQueue>,
    retained: RetainedTopics<Offset>,
    // Indexes and caches derived from the fields above.
    clients: NameIndex,
    routes: SubscriptionTrie<Incarnation, Subscription>,
    group_routes: SubscriptionTrie<TopicFilter, ()>,
    hub_routes: SubscriptionTrie<GatewayId, ()>,
    due: BTreeSet<(WallTime, Due)>,
    /// Connected sessions whose disconnect will start an expiry or will delay timer.
    timed: BTreeSet<Incarnation>,
    retained_bytes: u64,
    /// Shards whose outbox the current entry has appended to.
    told: ShardSet,
}

impl ShardState {
    /// Creates the empty state of one shard of `placement`. Default limits apply until the first
    /// [`Op::Boot`] or [`Op::Lead`].
    pub fn new(shard: ShardId, placement: Placement) -> Self {
        ShardState {
            shard,
            placement,
            limits: QueueLimits::from(&Limits::default()),
            added: Added::default(),
            time: WallTime::default(),
            streams: Streams::default(),
            outboxes: Outboxes::default(),
            next_incarnation: Incarnation::first_of(shard),
            sessions: BySession::default(),
            log: MessageLog::default(),
            participants: BySession::default(),
            retired: SharedMap::new(),
            authors: PublisherFencing::default(),
            groups: Groups::default(),
            hubs: BTreeMap::new(),
            retained: RetainedTopics::new(),
            clients: NameIndex::default(),
            routes: SubscriptionTrie::new(),
            group_routes: SubscriptionTrie::new(),
            hub_routes: SubscriptionTrie::new(),
            due: BTreeSet::new(),
            timed: BTreeSet::new(),
            retained_bytes: 0,
            told: ShardSet::default(),
        }
    }

    /// Creates the empty state of a standalone node's only shard.
    pub fn sole() -> Self {
        ShardState::new(ShardId(0), sole_placement())
    }

    /// Applies one committed entry, after processing the deadlines that have expired by the entry's
    /// time.
    ///
    /// A stamped entry is applied only if it is the next in its stream. A duplicate returns the
    /// cached verdict and only advances time.
    pub fn apply(&mut self, entry: &Entry, effects: &mut Vec<Effect>) -> Verdict {
        let before = self.time;
        self.time = before.max(entry.at);
        // The proposer has ensured that all replicas support the entry's feature level.
        self.added.level = self.added.level.max(entry.op.level());
        let verdict = match entry.stamp {
            None => self.apply_unstamped(&entry.op, before, effects),
            Some(stamp) => self.apply_stamped(stamp, &entry.op, before, effects),
        };
        if !self.told.is_empty() {
            let told = std::mem::take(&mut self.told);
            effects.extend(told.iter().map(|to| Effect::Forward { to }));
        }
        verdict
    }

    fn apply_unstamped(&mut self, op: &Op, before: WallTime, effects: &mut Vec<Effect>) -> Verdict {
        // Close lost connections first, because the timers that this starts may already have
        // expired.
        match op {
            Op::Boot(limits) => {
                self.limits = *limits;
                self.boot(before, effects);
            }
            Op::Lead(limits) => self.limits = *limits,
            Op::GatewayLost(gateway) => self.lose_gateway(*gateway, before, effects),
            _ => {}
        }
        self.process_deadlines(effects);
        self.carry_out(None, op, effects)
    }

    fn apply_stamped(
        &mut self,
        stamp: Stamp,
        op: &Op,
        before: WallTime,
        effects: &mut Vec<Effect>,
    ) -> Verdict {
        let turn = self.streams.turn(stamp);
        if let Turn::First(gateway) = turn {
            self.drop_older_gateways(gateway, before, effects);
        }
        self.process_deadlines(effects);
        if let Turn::Past(verdict) = turn {
            return verdict;
        }
        let verdict = self.carry_out(Some(stamp.producer), op, effects);
        let awaits = self.awaited(op);
        self.streams.applied(stamp, CachedResponse { verdict: verdict.clone(), awaits });
        verdict
    }

    /// Executes an operation requested by `producer`; `None` is the proposer itself.
    fn carry_out(&mut self, producer: Option<Producer>, op: &Op, effects: &mut Vec<Effect>) -> Verdict {
        if !may_request(producer, op) {
            return Verdict::UnknownProducer;
        }
        let gateway = producer.and_then(Producer::gateway).unwrap_or_default();
        match op {
            Op::Boot(_) | Op::Tick | Op::Lead(_) | Op::GatewayLost(_) | Op::Level(_) => Verdict::Applied,
            Op::Attach(attach) => self.attach(attach, None, gateway, effects),
            Op::AttachAs { claim, attach } => self.attach(attach, Some(claim), gateway, effects),
            Op::Own { session, user } => self.own(*session, user),
            Op::Detach(detach) => self.detach(detach, effects),
            Op::Publish(publish) => self.publish(publish, None, effects),
            Op::PublishAgain { publish, passage } => self.publish(publish, Some(*passage), effects),
            Op::Release { session, id } if self.admit(*session) => {
                let held = self.participants.get_mut(&session.incarnation);
                Verdict::Released { known: held.is_some_and(|held| held.inbound.remove(id)) }
            }
            Op::AskTaken { session, id } if self.admit(*session) => {
                let held = self.participants.get(&session.incarnation);
                Verdict::Released { known: held.is_some_and(|held| held.inbound.contains(id)) }
            }
            Op::Release { .. } | Op::AskTaken { .. } => Verdict::Fenced,
            Op::Subscribe { session, subscription_id, filters } => {
                self.subscribe(*session, *subscription_id, filters, effects)
            }
            Op::Unsubscribe { session, filters } => self.unsubscribe(*session, filters, effects),
            Op::Progress { session, steps } => self.progress(*session, steps, effects),
            Op::Touch { shard, .. } if shard.0 >= self.placement.shards() => Verdict::Fenced,
            Op::Touch { session, shard } => match self.current(*session) {
                Some(record) => {
                    record.touched.insert(*shard);
                    Verdict::Touched
                }
                None => Verdict::Fenced,
            },
            Op::Hear { filter, retained, tag } => {
                let retained = retained.then_some(*tag);
                self.hear(gateway, filter, retained, effects)
            }
            Op::Unhear { filter } => self.unhear(gateway, filter),
            Op::Heard { upto } => self.heard(gateway, *upto),
            Op::StreamConfirmed { shard, upto } => {
                self.outboxes.confirm(*shard, *upto);
                Verdict::Applied
            }
            Op::Peer(op) => {
                self.on_peer(op, effects);
                Verdict::Applied
            }
            Op::Report(message) => self.report(message, effects),
            Op::Adopt { client_id, user, expiry_s, moved } => {
                let held = self.incarnation_of(client_id);
                let session =
                    held.unwrap_or_else(|| self.create_disconnected_session(client_id, user, *expiry_s));
                self.adopt(session, moved, effects)
            }
            Op::SetReadRules { session, rules, is_joining } => {
                self.set_read_rules(*session, rules.as_ref(), *is_joining, effects)
            }
            Op::Clock(offset) => {
                self.added.clock = *offset;
                Verdict::Applied
            }
        }
    }

    /// The record of a session on this shard, if `session` is its current attachment.
    fn current(&mut self, session: Attachment) -> Option<&mut SessionRecord> {
        self.sessions.get_mut(&session.incarnation).filter(|record| record.epoch == session.epoch)
    }

    /// Checks that a connection is not fenced, and records its epoch. The session's home shard sees
    /// every attach and session end. Other shards learn of a new epoch from the home shard or from
    /// the connection's own requests, whichever arrives first.
    fn admit(&mut self, session: Attachment) -> bool {
        let admits = self.admits(session);
        if admits && session.incarnation.shard() != self.shard {
            let held = self.participants.get_mut(&session.incarnation);
            held.into_iter().for_each(|held| held.epoch = session.epoch);
        }
        admits
    }

    fn progress(
        &mut self,
        session: Attachment,
        steps: &[(Position, DeliveryStep)],
        effects: &mut Vec<Effect>,
    ) -> Verdict {
        if !self.admit(session) {
            return Verdict::Fenced;
        }
        let Some(held) = self.participants.get_mut(&session.incarnation) else { return Verdict::Applied };
        let mut declined = Vec::new();
        for &(position, step) in steps {
            let log = &self.log;
            let size = |queued: &super::queue::Queued| log.get(queued.offset).size();
            let Some(queued) = held.queue.finish(position, step == DeliveryStep::Received, size) else {
                continue;
            };
            match queued.group.filter(|_| step == DeliveryStep::Declined) {
                Some(group) => declined.push((group, queued.offset)),
                None => self.log.release(queued.offset),
            }
        }
        // If no other member takes a message, it is dropped. The gateway has already recorded that
        // drop.
        for (group, offset) in declined {
            self.pass_on(&group, offset, Some(session.incarnation), effects);
            self.log.release(offset);
        }
        Verdict::Applied
    }
}

/// The placement of a cluster of one node with one shard.
fn sole_placement() -> Placement {
    Placement::new(1)
}

/// Whether `producer` may request `op`. A gateway acts for its clients, a shard for its sessions,
/// and the proposer (`None`) for the shard itself. On a standalone node, the proposer also acts for
/// the clients.
fn may_request(producer: Option<Producer>, op: &Op) -> bool {
    match op {
        Op::Boot(_) | Op::Lead(_) | Op::GatewayLost(_) | Op::StreamConfirmed { .. } => producer.is_none(),
        Op::Tick | Op::Level(_) | Op::Clock(_) | Op::Adopt { .. } => producer.is_none(),
        Op::Hear { .. } | Op::Unhear { .. } | Op::Heard { .. } | Op::PublishAgain { .. } => {
            matches!(producer, Some(Producer::Gateway(_)))
        }
        Op::Peer(_) => matches!(producer, Some(Producer::Shard(_))),
        Op::Attach(_)
        | Op::AttachAs { .. }
        | Op::Own { .. }
        | Op::Report(_)
        | Op::Detach(_)
        | Op::Publish(_)
        | Op::Release { .. }
        | Op::AskTaken { .. }
        | Op::Subscribe { .. }
        | Op::Unsubscribe { .. }
        | Op::Progress { .. }
        | Op::SetReadRules { .. }
        | Op::Touch { .. } => !matches!(producer, Some(Producer::Shard(_))),
    }
}
