//! An upper bound on the messages that the broker holds for each client, over time.
//!
//! A message counts from its sending until the broker has surely released it: the client has
//! acknowledged it, its drop is on record, it has expired while the client was away, or the client has
//! started a new session. A message does not count at all if the rest of the run shows that it was never queued.

use super::exchanges::QUOTA_EXCEEDED;
use super::period::Period;
use crate::model::availability::{LEASE, NEVER};
use crate::model::bridges::BridgeHistory;
use crate::model::{Conn, Model, RecordIndex, SessionStart, held_until};
use broker_core::ids::{NodeId, ShardId};
use broker_core::time::{Duration, Instant};
use broker_core::{TopicFilter, TopicName};
use sim::history::{EventKind, MessageId, Packet, Publish, QoS};
use sim::scenario::{Architecture, Threshold};
use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};

/// The time until a subscriber's acknowledgement is durable, beside the deferred fsync: the gateway's batching
/// delay and a margin.
const PROGRESS_DELAY: Duration = Duration::from_millis(250);

/// The time within which a shard drops an expired message, or learns that a client has left.
const EXPIRY_DELAY: Duration = Duration::from_secs(2);

/// In a long queue, the broker keeps one in this many messages past its expiry, until that message reaches
/// the front. So the checker assumes that expiry frees nothing in a queue that may be this long.
const EXPIRY_GAP: usize = 4_096;

/// The bytes that a queue counts for a user property beyond its text.
const USER_PROPERTY_BYTES: usize = 64;

/// An upper bound on the overhead of a log entry, in addition to the size of its message.
const ENTRY_BYTES: u64 = 256;

/// An upper bound on the send-buffer overhead of one delivery, including the responses queued with it.
const DELIVERY_BYTES: u64 = 48;

/// The Retain Handling that asks for no retained messages.
const NEVER_SEND_RETAINED: u8 = 2;

/// A number of messages and their total size.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct QueueSize {
    pub(super) messages: u64,
    pub(super) bytes: u64,
}

impl QueueSize {
    /// An upper bound on the bytes that these messages take in a send buffer.
    pub(super) fn wire_bytes(self) -> u64 {
        self.bytes + self.messages * DELIVERY_BYTES
    }
}

/// A PUBLISH or a will message, as a client sent it.
struct SentMessage {
    at: Instant,
    /// The earliest time at which the message can enter a queue, if it can.
    queued_from: Option<Instant>,
    gateway: NodeId,
    tag: Option<MessageId>,
    topic: TopicName,
    bytes: u64,
    retain: bool,
    /// When the broker had surely routed the message, if that is known.
    routed_at: Option<Instant>,
    expiry_s: Option<u32>,
    /// When the request had surely left its gateway, if that is known.
    answered_at: Option<Instant>,
    /// When the message's only transmission was refused for a quota, which leaves it in no queue.
    refused_at: Option<Instant>,
}

/// One copy of a message that the broker may hold in a queue.
#[derive(Clone)]
struct QueuedCopy {
    added: Instant,
    bytes: u64,
    routed_at: Option<Instant>,
    released: Option<Instant>,
}

impl QueuedCopy {
    fn release(&mut self, at: Instant) {
        self.released = Some(self.released.map_or(at, |earlier| earlier.min(at)));
    }
}

/// The running totals of the message copies that were added to a queue and released from it.
#[derive(Default)]
struct QueueTotals {
    added: Vec<(Instant, u64)>,
    released: Vec<(Instant, u64)>,
}

impl QueueTotals {
    fn new(copies: &[QueuedCopy]) -> Self {
        let totals = |mut changes: Vec<(Instant, u64)>| {
            changes.sort_unstable();
            (1..changes.len()).for_each(|index| changes[index].1 += changes[index - 1].1);
            changes
        };
        let released = copies.iter().filter_map(|copy| Some((copy.released?.max(copy.added), copy.bytes)));
        QueueTotals {
            added: totals(copies.iter().map(|copy| (copy.added, copy.bytes)).collect()),
            released: totals(released.collect()),
        }
    }

    /// The greatest load at a single instant of `period`.
    fn peak(&self, period: Period) -> QueueSize {
        let times =
            self.added.iter().map(|(at, _)| *at).filter(|at| (period.from..=period.until).contains(at));
        let loads = times.chain([period.from]).map(|at| self.load(Period::new(at, at)));
        loads.fold(QueueSize::default(), |peak, load| QueueSize {
            messages: peak.messages.max(load.messages),
            bytes: peak.bytes.max(load.bytes),
        })
    }

    /// An upper bound on the number and size of the messages in the queue at any time in `period`.
    fn load(&self, period: Period) -> QueueSize {
        let added = self.added.partition_point(|(at, _)| *at <= period.until);
        let released = self.released.partition_point(|(at, _)| *at < period.from);
        let bytes = |totals: &[(Instant, u64)]| totals.last().map_or(0, |(_, bytes)| *bytes);
        QueueSize {
            messages: (added - released) as u64,
            bytes: bytes(&self.added[..added]) - bytes(&self.released[..released]),
        }
    }
}

/// The backlog of every client identifier.
pub(super) struct ClientBacklogs<'a> {
    by_client_id: BTreeMap<&'a str, QueueTotals>,
    /// The part of each backlog in each shard. Empty if the placement is unknown.
    by_shard: BTreeMap<(&'a str, ShardId), QueueTotals>,
    /// The publishes that each gateway may count against the free disk space.
    unanswered: BTreeMap<NodeId, QueueTotals>,
    /// The queue of each shared subscription, by its filter.
    by_group: BTreeMap<String, QueueTotals>,
    /// Every PUBLISH and will message that clients sent. Each counts from its transmission until the broker
    /// has routed it.
    sent: QueueTotals,
    /// The size of the largest retained message of each topic.
    retained_bytes: BTreeMap<TopicName, u64>,
}

impl<'a> ClientBacklogs<'a> {
    pub(super) fn new(model: &Model<'a>, transit: Duration) -> Self {
        let sendings = sendings(model, transit);
        let mut retained_bytes: BTreeMap<TopicName, u64> = BTreeMap::new();
        for sending in sendings.iter().filter(|sending| sending.retain) {
            let largest = retained_bytes.entry(sending.topic.clone()).or_default();
            *largest = sending.bytes.max(*largest);
        }
        let mut by_shard = BTreeMap::new();
        let by_client_id = model.by_client_id.keys().map(|client_id| {
            let mut queue = ModelledQueue::fill(model, client_id, &sendings, &retained_bytes);
            queue.forget_unqueued(model, client_id);
            queue.release(model, client_id, transit);
            queue.release_expired(model, client_id, transit);
            by_shard.extend(
                queue
                    .parts(model)
                    .into_iter()
                    .map(|(shard, part)| ((*client_id, shard), QueueTotals::new(&part))),
            );
            (*client_id, QueueTotals::new(&queue.copies))
        });
        let by_client_id = by_client_id.collect();
        let groups = model.subs.iter().flatten().filter(|sub| sub.is_shared()).map(|sub| &sub.filter);
        let groups = groups.collect::<BTreeSet<_>>().into_iter();
        let by_group =
            groups.map(|group| (group.to_string(), group_ledger(model, group, &sendings, transit)));
        let by_group = by_group.collect();
        let ledger = |gateway: Option<NodeId>, released: fn(&SentMessage) -> Option<Instant>| {
            let copies =
                sendings.iter().filter(|it| gateway.is_none_or(|node| node == it.gateway)).map(|it| {
                    QueuedCopy { added: it.at, bytes: it.bytes, routed_at: None, released: released(it) }
                });
            QueueTotals::new(&copies.collect::<Vec<_>>())
        };
        let sent = ledger(None, |it| it.routed_at.or(Some(it.at)));
        // A bridge or a federation brings the publishes of other nodes to a gateway too.
        let nodes = model.scenario.topology.nodes.iter().map(|spec| spec.node);
        let unanswered = nodes
            .map(|node| (node, ledger(model.availability().and(Some(node)), |it| it.answered_at)))
            .collect();
        ClientBacklogs { by_client_id, by_shard, unanswered, by_group, sent, retained_bytes }
    }

    /// An upper bound on the messages queued in `period` for `name`, a client identifier or a shared
    /// subscription. `None` for an identifier that no client has seen, such as an assigned one whose CONNACK
    /// was lost.
    pub(super) fn of(&self, name: &str, period: Period) -> Option<QueueSize> {
        self.by_client_id.get(name).or_else(|| self.by_group.get(name)).map(|ledger| ledger.load(period))
    }

    /// Like [`Self::of`], for the messages of a client identifier in one shard.
    pub(super) fn in_shard(&self, client_id: &'a str, shard: ShardId, period: Period) -> Option<QueueSize> {
        self.by_shard.get(&(client_id, shard)).map(|ledger| ledger.load(period))
    }

    /// The sum of the longest queues that each shard had for `client_id` in `period`, if the placement is known.
    pub(super) fn sum_of_peaks(&self, client_id: &str, period: Period) -> Option<QueueSize> {
        let parts = self.by_shard.iter().filter(|((owner, _), _)| *owner == client_id);
        parts.map(|(_, ledger)| ledger.peak(period)).reduce(|sum, part| QueueSize {
            messages: sum.messages + part.messages,
            bytes: sum.bytes + part.bytes,
        })
    }

    /// An upper bound on the disk space for the publishes that await their answers in `period`.
    pub(super) fn unanswered_bytes(&self, gateway: NodeId, period: Period) -> u64 {
        let load = self.unanswered[&gateway].load(period);
        load.bytes + (load.messages + 1) * 2 * ENTRY_BYTES
    }

    /// All messages that were sent by `at`.
    pub(super) fn sent_by(&self, at: Instant) -> QueueSize {
        self.sent.load(Period::new(Instant::ZERO, at))
    }

    /// The size of the largest retained message that any client sent to `topic`.
    pub(super) fn retained_bytes(&self, topic: &str) -> u64 {
        let topic = TopicName::parse(topic.into()).ok();
        topic.and_then(|topic| self.retained_bytes.get(&topic).copied()).unwrap_or(0)
    }

    /// The bytes of a queue that keeps every message sent by `at`.
    pub(super) fn undrained_bytes(&self, at: Instant) -> u64 {
        let load = self.sent_by(at);
        load.bytes + load.messages * ENTRY_BYTES
    }

    /// The bytes of all messages that may be queued, retained or newly logged in `period`.
    pub(super) fn stored_bytes(&self, period: Period) -> u64 {
        let retained: u64 = self.retained_bytes.values().map(|bytes| bytes + ENTRY_BYTES).sum();
        let loads = self.by_client_id.values().chain([&self.sent]).map(|ledger| ledger.load(period));
        loads.map(|load| load.bytes + load.messages * ENTRY_BYTES).sum::<u64>() + retained
    }
}

/// The message copies that the broker may hold for one client identifier.
#[derive(Default)]
struct ModelledQueue<'s> {
    copies: Vec<QueuedCopy>,
    /// The topic of each copy in a client's queue.
    topics: Vec<&'s TopicName>,
    /// For each message, the indexes in `copies` that came from its publish (not from the retained store) and
    /// are still queued, oldest first.
    live: BTreeMap<MessageId, Vec<usize>>,
    /// For each topic, the indexes in `copies` of its retained messages that are still queued, oldest first.
    retained: BTreeMap<&'s str, Vec<usize>>,
    /// The indexes in `copies` of the non-retained deliveries that can expire, each with its latest possible
    /// expiry time.
    expiring: Vec<(usize, Instant)>,
    /// Whether a live delivery can have RETAIN set, because of Retain As Published.
    keeps_retain: bool,
}

impl<'s> ModelledQueue<'s> {
    /// Builds the queue of `client_id`. Each published message adds one copy for all non-shared
    /// subscriptions, and one for each shared one. Each SUBSCRIBE adds a copy of each matching retained
    /// message.
    fn fill(
        model: &Model<'_>,
        client_id: &str,
        sendings: &'s [SentMessage],
        retained_bytes: &'s BTreeMap<TopicName, u64>,
    ) -> Self {
        let mut queue = ModelledQueue::default();
        let mut filters: BTreeMap<&str, (TopicFilter, Instant)> = BTreeMap::new();
        let conns = model.conns_of(client_id);
        for &index in conns.flat_map(|conn| &conn.indexes) {
            let record = model.record(index);
            let EventKind::Sent { packet: Packet::Subscribe(subscribe), .. } = &record.kind else { continue };
            let answered = || model.subs.iter().flatten().find(|sub| sub.requested == index)?.answered;
            let answered = LazyCell::new(|| Some(answered()?.0).filter(|_| model.availability().is_some()));
            for options in &subscribe.filters {
                let Some(filter) = super::exchanges::parse_filter(&options.filter) else { continue };
                queue.keeps_retain |= options.retain_as_published;
                let asks = options.retain_handling != NEVER_SEND_RETAINED && filter.share().is_none();
                // A cursor reads its messages later, but then takes the place of a live copy.
                let is_written = |topic: &TopicName| {
                    let writes = model.writes.get(topic.as_str());
                    answered
                        .zip(writes)
                        .is_none_or(|(answered, writes)| writes.iter().any(|it| it.first() < answered))
                };
                let topics = retained_bytes.iter().filter(|(topic, _)| asks && filter.matches(topic));
                for (topic, bytes) in topics.filter(|(topic, _)| is_written(topic)) {
                    queue.retained.entry(topic.as_str()).or_default().push(queue.copies.len());
                    queue.topics.push(topic);
                    queue.copies.push(QueuedCopy {
                        added: record.at,
                        bytes: *bytes,
                        routed_at: Some(record.at),
                        released: None,
                    });
                }
                let (_, first_at) = filters.entry(&options.filter).or_insert((filter, record.at));
                *first_at = record.at.min(*first_at);
            }
        }
        // Within one site, a message is routed before its acknowledgement. A bridge may deliver it again later.
        let bridges = BridgeHistory::of(model).filter(|_| model.faults.has_single_session_store());
        let site = model.scenario.site_of(model.conns[&model.by_client_id[client_id][0]].node);
        let is_local =
            |sending: &SentMessage| bridges.is_some() && model.scenario.site_of(sending.gateway) == site;
        let mut by_topic: BTreeMap<&TopicName, (usize, Option<Instant>)> = BTreeMap::new();
        for sending in sendings {
            let Some(at) = sending.queued_from else { continue };
            let home = model.scenario.site_of(sending.gateway);
            if bridges
                .as_ref()
                .is_some_and(|it| home != site && it.map(sending.topic.as_str(), home, site).is_none())
            {
                continue;
            }
            let (shared, subscribed_at) = *by_topic.entry(&sending.topic).or_insert_with(|| {
                let matching = filters.values().filter(|(filter, _)| filter.matches(&sending.topic));
                let shared = matching.clone().filter(|(filter, _)| filter.share().is_some()).count();
                (shared, matching.filter(|(filter, _)| filter.share().is_none()).map(|(_, at)| *at).min())
            });
            let routed_at = sending.routed_at.filter(|_| model.availability().is_some() || is_local(sending));
            let plain = usize::from(subscribed_at.is_some_and(|from| routed_at.is_none_or(|at| from <= at)));
            for nth in 0..shared + plain {
                if let Some(tag) = sending.tag {
                    queue.live.entry(tag).or_default().push(queue.copies.len());
                }
                let SentMessage { bytes, routed_at, expiry_s, .. } = *sending;
                // Leave `routed_at` unset for shared subscriptions, so that the message still counts as
                // queued after the session ends. The shared queue outlives the session, and can deliver to
                // the client's next one.
                let routed_at = routed_at.filter(|_| nth >= shared);
                if let Some((routed_at, expiry_s)) = routed_at.zip(expiry_s) {
                    queue
                        .expiring
                        .push((queue.copies.len(), routed_at + Duration::from_secs(expiry_s.into())));
                }
                queue.topics.push(&sending.topic);
                queue.copies.push(QueuedCopy { added: at, bytes, routed_at, released: sending.refused_at });
            }
        }
        queue
    }

    /// Removes the copies that were never in the queue. In the simulator, a durable session that has drained its
    /// queue by the end of the run has received each reliable copy, or the broker has recorded its drop.
    fn forget_unqueued(&mut self, model: &Model<'_>, client_id: &str) {
        let sessions = || model.sessions().filter(|(lifetime, ..)| lifetime.client_id == client_id);
        let mut conns = model.conns_of(client_id);
        let is_complete = model.faults.has_single_session_store()
            && sessions().last().is_some_and(|(lifetime, ..)| lifetime.at_rest)
            && (conns.clone().count() == 1 || conns.all(|conn| conn.expiry_s().0 > 0));
        if !is_complete {
            return;
        }
        // A group takes its messages back, and QoS 0 is lost with a connection.
        let lossy = sessions().flat_map(|(_, subs, _)| subs);
        let lossy: Vec<_> =
            lossy.filter(|sub| sub.is_shared() || sub.options.qos == QoS::AtMostOnce).collect();
        let mut by_tag = BTreeMap::<MessageId, usize>::new();
        for delivery in sessions().flat_map(|(.., deliveries)| deliveries).filter(|it| it.begins()) {
            delivery.tag.into_iter().for_each(|tag| *by_tag.entry(tag).or_default() += 1);
        }
        let mut unqueued = Vec::new();
        for (tag, copies) in &mut self.live {
            let Some(message) = model.published.get(tag) else { continue };
            let is_dropped = model.drops.contains_key(&(Some(client_id), *tag));
            if !is_dropped
                && message.qos != QoS::AtMostOnce
                && !lossy.iter().any(|sub| sub.matches(&message.topic))
            {
                let may_refuse = (message.acknowledged.is_none() || message.sent.len() > 1)
                    && model.scenario.refuses_when_full();
                let delivered = by_tag.get(tag).map_or(0, |count| copies.len().min(*count));
                unqueued.extend(copies.drain(delivered..).map(|index| (index, may_refuse)));
            }
        }
        // A refused message counts until it is answered, because the queue was too full to take it.
        for (index, may_refuse) in unqueued {
            let copy = &mut self.copies[index];
            match may_refuse {
                true => copy.routed_at.into_iter().for_each(|at| copy.release(at)),
                false => copy.added = NEVER,
            }
        }
    }

    /// The copies in each shard, if the placement is known.
    fn parts(&self, model: &Model<'_>) -> BTreeMap<ShardId, Vec<QueuedCopy>> {
        let mut parts: BTreeMap<ShardId, Vec<QueuedCopy>> = BTreeMap::new();
        let Some(availability) = model.availability() else { return parts };
        for (copy, topic) in self.copies.iter().zip(&self.topics) {
            parts.entry(availability.placement.topic_shard(topic)).or_default().push(copy.clone());
        }
        parts
    }

    /// Marks queued messages as removed if they expired while the client was certainly offline.
    fn release_expired(&mut self, model: &Model<'_>, client_id: &str, transit: Duration) {
        let faults = &model.faults;
        let is_federated = matches!(model.scenario.architecture, Architecture::Federated(_));
        // A search that visits fewer positions than a queue has may take longer than `EXPIRY_DELAY`.
        let is_searched_slowly = model.scenario.threshold(Threshold::ExpiryWork).is_some();
        let gap = model.scenario.threshold(Threshold::ExpiryGap).map_or(EXPIRY_GAP, |gap| gap as usize);
        if self.expiring.is_empty()
            || self.copies.len() >= gap
            || is_searched_slowly
            || is_federated
            || !faults.has_exact_timing()
        {
            return;
        }
        let conns = || model.conns_of(client_id);
        for &(index, expired_at) in &self.expiring {
            let from = Period::ending(self.copies[index].added, EXPIRY_DELAY + transit).from;
            let until = expired_at + EXPIRY_DELAY + transit;
            let until = until + faults.clock_slack_between(from, until);
            let has_left = |conn: &Conn<'_>| {
                conn.closed.is_some_and(|(_, at, _)| at <= from && faults.calm(conn.alive_at.min(at), until))
            };
            if faults.are_nodes_calm(from, until)
                && conns().all(|conn| conn.opened_at > until || has_left(conn))
            {
                self.copies[index].release(until);
            }
        }
    }

    /// Marks the queued messages that the broker has certainly removed, each with the time of its removal.
    fn release(&mut self, model: &Model<'_>, client_id: &str, transit: Duration) {
        let faults = &model.faults;
        let is_federated = matches!(model.scenario.architecture, Architecture::Federated(_));
        // Treat no message as removed if a lost disk write or an interrupted session migration can bring it
        // back.
        if faults.forgetful().is_some() || (is_federated && !faults.windows.is_empty()) {
            return;
        }
        // Mark at most one queued copy of each message as removed, because a retransmission cannot be told
        // from the delivery of a second copy.
        let mut released: BTreeSet<(MessageId, bool)> = BTreeSet::new();
        for conn in model.conns_of(client_id) {
            for (publish, received_at, at) in settled_deliveries(model, conn, transit) {
                if let Some(tag) = publish.tag().filter(|tag| released.insert((*tag, publish.retain))) {
                    let is_retained = publish.retain && !self.keeps_retain;
                    let copies = if is_retained {
                        self.retained.get_mut(&publish.topic[..])
                    } else {
                        self.live.get_mut(&tag)
                    };
                    release_one(&mut self.copies, copies, received_at, at);
                }
            }
        }
        for ((_, tag), drops) in model.drops.iter().filter(|((whose, _), _)| *whose == Some(client_id)) {
            let dropped_at = model.at(drops[0].0);
            let (is_retained, at) = (
                model.published.get(tag).is_some_and(|message| message.retain),
                dropped_at + progress_delay(model) + transit,
            );
            // A skipped message stays until its client's connection ends.
            let is_skipped = faults.admin.skips.iter().any(|it| it.index == drops[0].0);
            if !is_retained
                && !is_skipped
                && faults.are_nodes_calm(dropped_at, at)
                && released.insert((*tag, false))
            {
                release_one(&mut self.copies, self.live.get_mut(tag), dropped_at, at);
            }
        }
        let lifetimes = model
            .lifetimes
            .iter()
            .filter(|lifetime| lifetime.client_id == client_id && lifetime.began == SessionStart::Anew);
        let starts = lifetimes.filter_map(|lifetime| {
            let first = &model.conns[&lifetime.conns[0]];
            let at = model.at(first.accepted()?);
            let known_at = faults.caught_up_at(at).into_iter().chain(model.announced_at(first.node, at));
            Some((first.opened_at, known_at.min()?))
        });
        let mut starts: Vec<(Instant, Instant)> = starts.collect();
        starts.sort_unstable();
        for copy in &mut self.copies {
            let next = copy.routed_at.map(|at| starts.partition_point(|(opened_at, _)| *opened_at <= at));
            if let Some((_, discarded_at)) = next.and_then(|next| starts.get(next)) {
                copy.release(*discarded_at);
            }
        }
    }
}

/// An upper bound on the queue of the shared subscription `group` over time. A matching message counts as
/// queued until a member acknowledges it. Members with other subscriptions are ignored, because they may have
/// received the message through those.
fn group_ledger(
    model: &Model<'_>,
    group: &TopicFilter,
    sendings: &[SentMessage],
    transit: Duration,
) -> QueueTotals {
    let mut queue = ModelledQueue::default();
    for sending in sendings.iter().filter(|sending| group.matches(&sending.topic)) {
        if let Some(tag) = sending.tag {
            queue.live.entry(tag).or_default().push(queue.copies.len());
        }
        queue.copies.push(QueuedCopy {
            added: sending.at,
            bytes: sending.bytes,
            routed_at: None,
            released: sending.refused_at,
        });
    }
    let mut released = BTreeSet::new();
    let members = model.sessions().filter(|(_, subs, _)| subs.iter().all(|sub| sub.filter == *group));
    let members = members.filter(|(_, subs, _)| !subs.is_empty() && model.faults.forgetful().is_none());
    for conn in members.flat_map(|(lifetime, ..)| &lifetime.conns) {
        for (publish, received_at, at) in settled_deliveries(model, &model.conns[conn], transit) {
            if let Some(tag) = publish.tag().filter(|tag| released.insert(*tag)) {
                release_one(&mut queue.copies, queue.live.get_mut(&tag), received_at, at);
            }
        }
    }
    QueueTotals::new(&queue.copies)
}

/// Marks one queued message as removed at `at`. Of the `candidates` (indexes into `copies`), it picks the
/// last one that was queued by `seen_at`.
fn release_one(
    copies: &mut [QueuedCopy],
    candidates: Option<&mut Vec<usize>>,
    seen_at: Instant,
    at: Instant,
) {
    let Some(candidates) = candidates else { return };
    if let Some(position) = candidates.iter().rposition(|index| copies[*index].added <= seen_at) {
        copies[candidates.remove(position)].release(at);
    }
}

/// The deliveries on `conn` whose completion the broker has surely recorded. Each comes with the time at
/// which the client received it, and the time by which the broker had recorded the completion.
fn settled_deliveries<'a>(
    model: &Model<'a>,
    conn: &Conn<'a>,
    transit: Duration,
) -> Vec<(&'a Publish, Instant, Instant)> {
    let mut open: BTreeMap<u16, (&Publish, Instant)> = BTreeMap::new();
    let mut settled = Vec::new();
    let may_queue_qos0 = model.scenario.annotates_messages();
    for record in conn.indexes.iter().map(|index| model.record(*index)) {
        let id = match &record.kind {
            EventKind::Received { packet: Packet::Publish(publish), .. }
                if publish.qos == QoS::AtMostOnce =>
            {
                if !may_queue_qos0 {
                    settled.push((publish, record.at, record.at));
                    continue;
                }
                // A queued message leaves its queue with the next progress report, like an acknowledged one.
                open.insert(publish.id, (publish, record.at));
                publish.id
            }
            EventKind::Received { packet: Packet::Publish(publish), .. } => {
                open.insert(publish.id, (publish, record.at));
                continue;
            }
            EventKind::Sent { packet: Packet::PubAck(ack) | Packet::PubComp(ack), .. } => ack.id,
            EventKind::Sent { packet: Packet::PubRec(ack), .. } if ack.is_error() => ack.id,
            _ => continue,
        };
        let Some((publish, received_at)) = open.remove(&id) else { continue };
        settled.extend(recorded_at(model, conn, record.at, transit).map(|at| (publish, received_at, at)));
    }
    settled
}

fn progress_delay(model: &Model<'_>) -> Duration {
    let sync_delays = model.scenario.topology.nodes.iter().map(|spec| spec.lazy_sync_ms);
    PROGRESS_DELAY + Duration::from_millis(sync_delays.max().unwrap_or(0))
}

/// The time by which the shards have recorded the acknowledgement that the client sent at `sent_at`. `None` if it
/// may have been lost.
fn recorded_at(model: &Model<'_>, conn: &Conn<'_>, sent_at: Instant, transit: Duration) -> Option<Instant> {
    let (faults, delay) = (&model.faults, progress_delay(model) + transit);
    let Some(read_at) = conn.processed_at(faults, sent_at) else {
        // A request that was sent later and answered proves that the broker read the acknowledgement.
        let at = sent_at + delay;
        let was_read = sent_at < conn.alive_at
            || (at <= conn.kept_until && !faults.half_open(conn.client, conn.opened_at, at));
        return (was_read && faults.calm(Period::ending(sent_at, transit).from, at)).then_some(at);
    };
    let at = read_at + delay;
    // After a takeover, the shard ignores the progress of the old connection.
    let holds_session = |until| sent_at < conn.alive_at || until <= conn.kept_until;
    if faults.are_nodes_calm(read_at, at) && holds_session(at) {
        return Some(at);
    }
    let until = model.announced_at(conn.node, at)?;
    (until <= conn.kept_until && conn.removed_at(faults).is_none_or(|removed_at| until <= removed_at))
        .then_some(until)
}

/// The size of a message, as queues and the retained store count it.
fn size(publish: &Publish) -> u64 {
    let user =
        publish.user_properties.iter().map(|(name, value)| name.len() + value.len() + USER_PROPERTY_BYTES);
    let response = publish.response_topic.as_ref().map_or(0, |topic| topic.len());
    let correlation = publish.correlation.as_ref().map_or(0, |data| data.len());
    let content_type = publish.content_type.as_ref().map_or(0, |text| text.len());
    let properties = user.sum::<usize>() + response + correlation + content_type;
    (publish.topic.len() + publish.payload.len() + properties) as u64
}

/// When a shard had surely decided the PUBLISH in the record `sent`, or its gateway had lost it. `None` unless
/// the run has exact times.
fn answered_at(model: &Model<'_>, sent: RecordIndex, tag: Option<MessageId>) -> Option<Instant> {
    model.availability()?;
    let EventKind::Sent { conn, packet: Packet::Publish(_), .. } = &model.record(sent).kind else {
        return None;
    };
    let message = tag.and_then(|tag| model.published.get(&tag)).filter(|message| message.sent.len() == 1);
    let answer = message.and_then(|it| it.acknowledged.or(it.refused.map(|(index, _)| index)));
    answer.map(|index| model.at(index)).or_else(|| {
        let conn = &model.conns[conn];
        model.announced_at(conn.node, conn.noticed_at(&model.faults)? + LEASE)
    })
}

fn sendings(model: &Model<'_>, transit: Duration) -> Vec<SentMessage> {
    let sending = |(index, kind): (RecordIndex, &EventKind)| {
        let at = model.at(index);
        let (topic, payload, bytes, retain, routed_at) = match kind {
            EventKind::Sent { packet: Packet::Publish(publish), .. } => {
                let completed = publish.tag().and_then(|tag| model.published.get(&tag)?.completed);
                let routed_at = match completed.filter(|completed| *completed > index) {
                    Some(completed) => model.faults.caught_up_at(model.at(completed)),
                    None => model
                        .faults
                        .calm(at, at + transit)
                        .then_some(at + transit)
                        .filter(|_| publish.qos == QoS::AtMostOnce),
                };
                (&publish.topic, &publish.payload, size(publish), publish.retain, routed_at)
            }
            EventKind::Sent { packet: Packet::Connect(connect), .. } => {
                let will = connect.will.as_ref()?;
                (&will.topic, &will.payload, size(&connect.will_message()?), will.retain, None)
            }
            _ => return None,
        };
        let topic = TopicName::parse(topic.clone()).ok()?;
        let conn = &model.conns[&kind.conn()?];
        let is_will = matches!(kind, EventKind::Sent { packet: Packet::Connect(_), .. });
        // A will message enters no queue while its connection lasts, or after a DISCONNECT or a refusal.
        let is_cancelled = (conn.goodbye_heard && conn.left.is_some_and(|(_, left)| left.reason == 0))
            || (conn.accepted().is_none() && !conn.unanswered());
        let queued_from =
            match is_will && model.availability().is_some() && model.faults.forgetful().is_none() {
                true => (!is_cancelled).then(|| held_until(model, conn)),
                false => Some(at),
            };
        let expiry_s = match kind {
            EventKind::Sent { packet: Packet::Publish(publish), .. } => publish.expiry_s,
            _ => None,
        };
        let tag = MessageId::parse(payload);
        let answered_at = answered_at(model, index, tag);
        let routed_at = routed_at.into_iter().chain(answered_at).min();
        let message = tag.and_then(|tag| model.published.get(&tag)).filter(|it| it.sent.len() == 1);
        let refusal = message.and_then(|it| it.refused).filter(|(_, code)| *code == QUOTA_EXCEEDED);
        Some(SentMessage {
            at,
            queued_from,
            gateway: conn.node,
            tag,
            topic,
            bytes,
            retain,
            routed_at,
            expiry_s,
            answered_at,
            refused_at: refusal.map(|(index, _)| model.at(index)),
        })
    };
    let commands = model.faults.admin.messages().filter_map(|(request, message)| {
        let (topic, bytes) = (TopicName::parse(message.topic.into()).ok()?, message.bytes());
        let (at, routed_at) = (request.submitted_at, model.faults.decided_at(request));
        Some(SentMessage {
            at,
            queued_from: Some(at),
            gateway: request.node,
            tag: message.tag,
            topic,
            bytes,
            retain: message.retain,
            routed_at,
            expiry_s: None,
            answered_at: routed_at,
            refused_at: None,
        })
    });
    let records = model.history.records.iter().map(|record| &record.kind);
    records.enumerate().filter_map(sending).chain(commands).collect()
}
