//! The deliveries that the broker owes: each acknowledged message, to each session that was surely subscribed
//! and is idle at the end of the run, or whose [`DrainedOrDroppedQueue`] has been dropped by then.

use super::bridges::BridgeHistory;
use super::publishes::Publication;
use super::settled_queues::{self, DrainedOrDroppedQueue};
use super::subscriptions::SubscribedFilter;
use super::{LifetimeId, Model, RecordIndex, SessionLifetime};
use broker_core::TopicName;
use broker_core::auth::Action;
use broker_core::event::{DropReason, Event};
use broker_core::ids::ConnId;
use sim::history::{EventKind, MessageId, Packet, QoS};
use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};

/// A message that a session must receive. For a shared subscription, any member of the group may
/// receive it.
#[derive(Clone, Debug)]
pub struct ExpectedDelivery {
    /// The message.
    pub tag: MessageId,
    /// The session lifetime that must receive the message.
    pub lifetime: LifetimeId,
    /// The matching subscription, as an index into `Model::subs_of(lifetime)`.
    pub sub: usize,
    /// The share group, if the subscription is shared. The message may go to any member.
    pub group: Option<String>,
    /// The index of the history record in which the publisher first sent the message.
    pub sent: RecordIndex,
    /// The index of the history record in which the publisher received PUBACK or PUBREC.
    pub acknowledged: RecordIndex,
    /// Whether the broker may drop the message: it may expire, be forbidden to the publisher or the client,
    /// or exceed the client's Maximum Packet Size.
    pub excusable: bool,
    /// Whether the message is missing.
    pub missing: DeliveryStatus,
}

/// Whether a message that a session must receive is missing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DeliveryStatus {
    /// The message arrived.
    No,
    /// The message did not arrive, and the broker recorded a reason for dropping it.
    Excused(RecordIndex, DropReason),
    /// The message did not arrive, and the broker recorded no reason.
    Silently,
}

pub(super) fn read(model: &Model<'_>) -> Vec<ExpectedDelivery> {
    let mut received: BTreeMap<MessageId, BTreeSet<LifetimeId>> = BTreeMap::new();
    for (lifetime, _, deliveries) in model.sessions() {
        for tag in deliveries.iter().filter_map(|delivery| delivery.tag) {
            received.entry(tag).or_default().insert(lifetime.no);
        }
    }
    let (nobody, queues) = (BTreeSet::new(), settled_queues::read(model));
    let mut subscribers: BTreeMap<&TopicName, Vec<MatchingSubscriber<'_, '_>>> = BTreeMap::new();
    let mut expected = Vec::new();
    for message in model.published.values().filter(|message| is_accepted(message)) {
        let is_allowed = is_allowed(model, message);
        // The simulator records each denied publish, also in a federation or with a bridge.
        let may_be_denied =
            !model.faults.has_exact_timing() || model.drops.contains_key(&(None, message.tag));
        if !is_allowed && may_be_denied && !model.records_all_drops() {
            continue;
        }
        let receivers = received.get(&message.tag).unwrap_or(&nobody);
        let matching =
            subscribers.entry(&message.topic).or_insert_with(|| subscribed(model, &queues, &message.topic));
        let debts = matching.iter().filter_map(|subscriber| debt(model, message, receivers, subscriber));
        expected
            .extend(debts.map(|debt| ExpectedDelivery { excusable: debt.excusable || !is_allowed, ..debt }));
    }
    if let Some(bridges) = BridgeHistory::of(model) {
        expected.retain_mut(|expected| holds_across_sites(model, &bridges, expected));
    }
    expected
}

/// Whether `expected` holds although the sites are separate. Also corrects its excuse: a message can be
/// dropped from the queue of a bridge, and the remote broker's refusal must lead to a dead letter.
fn holds_across_sites(
    model: &Model<'_>,
    bridges: &BridgeHistory<'_, '_>,
    expected: &mut ExpectedDelivery,
) -> bool {
    let (message, lifetime) = (&model.published[&expected.tag], model.lifetime(expected.lifetime));
    let client = model.client_of(lifetime);
    // A drop that names the subscriber is no refusal of the bridge.
    let own_drops = model.drops.get(&(Some(lifetime.client_id), expected.tag));
    if let DeliveryStatus::Excused(index, reason @ DropReason::NotAuthorized) = expected.missing
        && own_drops.is_none_or(|drops| !drops.contains(&(index, reason)))
        && bridges.is_v5
        && bridges.may_be_forbidden(message)
    {
        expected.missing = DeliveryStatus::Silently;
    }
    if !bridges.crosses(message, client) {
        return true;
    }
    if expected.missing == DeliveryStatus::Silently {
        let mut drops = model.drops.iter().filter(|((holder, tag), _)| {
            *tag == expected.tag && holder.is_some_and(|holder| bridges.is_session(holder))
        });
        let excuse = drops.next().map(|(_, list)| list[0]);
        expected.missing =
            excuse.map_or(DeliveryStatus::Silently, |(index, reason)| DeliveryStatus::Excused(index, reason));
    }
    let topic = bridges.topic_at(message, client);
    topic.is_some_and(|topic| model.subs_of(expected.lifetime)[expected.sub].matches(&topic))
        && bridges.must_queue(message)
        && (expected.missing == DeliveryStatus::No || !bridges.is_given_up(message))
}

/// A subscription that matches one topic, with its session's No Local option and access rights for that
/// topic.
struct MatchingSubscriber<'m, 'a> {
    lifetime: &'m SessionLifetime<'a>,
    /// The index of `sub` among the subscriptions of `lifetime`.
    index: usize,
    sub: &'m SubscribedFilter<'a>,
    /// The queue of a durable session. `None` for a member that stays in its group until the end.
    queue: Option<&'m DrainedOrDroppedQueue>,
    /// Whether the subscription may have had No Local at any time since its SUBACK.
    no_local: bool,
    /// Whether a connection of the session may have lacked read access to the topic, or set a Maximum Packet
    /// Size.
    is_restricted: bool,
    /// For a shared subscription: whether the session had the right to the topic during the whole
    /// run.
    may_always_read: bool,
}

/// The subscriptions that match `topic`, and whose messages cannot be queued at the end of the run.
fn subscribed<'m, 'a>(
    model: &'m Model<'a>,
    queues: &'m [Option<DrainedOrDroppedQueue>],
    topic: &TopicName,
) -> Vec<MatchingSubscriber<'m, 'a>> {
    let restricts = |conn: &ConnId| {
        let conn = &model.conns[conn];
        model.may(conn, Action::Subscribe, topic) != Some(true)
            || conn.connect.is_some_and(|(_, _, connect)| connect.packet_bytes_max.is_some())
    };
    let mut found = Vec::new();
    for (lifetime, queue) in model.lifetimes.iter().zip(queues) {
        let subs = model.subs_of(lifetime.no);
        let restricted = LazyCell::new(|| lifetime.conns.iter().any(restricts));
        for (index, sub) in subs.iter().enumerate().filter(|(_, sub)| sub.matches(topic)) {
            let has_settled_group = || {
                let mut members = members(model, sub);
                !stays(lifetime, sub) && members.all(|member| queues[member.no.0].is_some())
            };
            let queue = queue
                .as_ref()
                .filter(|_| model.is_durable(lifetime) && (!sub.is_shared() || has_settled_group()));
            if queue.is_none() && !stays(lifetime, sub) {
                continue;
            }
            let no_local = subs.iter().any(|other| {
                let is_replaced = other.granted().is_some_and(|(granted, _)| granted < sub.requested);
                other.options.no_local && other.filter == sub.filter && !is_replaced
            });
            let may_always_read = sub.is_shared() && model.may_always_read(lifetime.client_id, topic);
            found.push(MatchingSubscriber {
                lifetime,
                index,
                sub,
                queue,
                no_local,
                is_restricted: *restricted,
                may_always_read,
            });
        }
    }
    found
}

/// Whether `lifetime` is idle at the end of the run, and still has the subscription `sub`.
fn stays(lifetime: &SessionLifetime<'_>, sub: &SubscribedFilter<'_>) -> bool {
    lifetime.at_rest && sub.unsubscribing.is_none()
}

/// The sessions that ever asked to join the shared subscription `sub`.
fn members<'m, 'a>(
    model: &'m Model<'a>,
    sub: &'m SubscribedFilter<'a>,
) -> impl Iterator<Item = &'m SessionLifetime<'a>> {
    model
        .lifetimes
        .iter()
        .filter(|lifetime| model.subs_of(lifetime.no).iter().any(|theirs| theirs.filter == sub.filter))
}

/// Whether the session `member` outlasts the run without its client, and may have been given a message that was
/// published at the record `sent`. A shard notices a lost connection only after a time without faults.
fn may_keep(model: &Model<'_>, member: &SessionLifetime<'_>, sent: RecordIndex) -> bool {
    let last = &model.conns[member.conns.last().expect("a lifetime has a connection")];
    let Some((_, closed_at, _)) = last.closed else { return false };
    let is_its_end = |(index, _, event): (RecordIndex, _, &Event)| {
        matches!(event, Event::SessionEnded { client_id, .. } if client_id == member.client_id)
            && Some(index) > last.accepted()
    };
    // A refused CONNECT with Clean Start counts as a possible end, so only the broker's records can rule that out.
    let remains = member.may_end.is_none()
        || (model.records_all_drops() && model.is_durable(member) && !model.events().any(is_its_end));
    remains
        && model.lifetimes.iter().all(|later| later.previous != Some(member.no))
        && model.faults.settles_at(closed_at).is_none_or(|noticed_at| noticed_at >= model.at(sent))
}

/// Whether `message` is an acknowledged QoS 1 or 2 publish. Will messages are excluded, because the
/// `WillSent` checker covers them.
pub(super) fn is_accepted(message: &Publication<'_>) -> bool {
    message.qos != QoS::AtMostOnce && message.acknowledged.is_some() && message.refused.is_none()
}

/// Whether the publisher of `message` surely had the permission. In 3.1.1 a publish that is not allowed is
/// acknowledged like any other. \[MQTT-3.3.5-2 of 3.1.1\]
pub(crate) fn is_allowed(model: &Model<'_>, message: &Publication<'_>) -> bool {
    let mut conns = message.sent.iter().map(|sending| &model.conns[&sending.conn]);
    conns.all(|conn| model.may(conn, Action::Publish, &message.topic) == Some(true))
}

fn debt(
    model: &Model<'_>,
    message: &Publication<'_>,
    receivers: &BTreeSet<LifetimeId>,
    &MatchingSubscriber { lifetime, index, sub, queue, no_local, is_restricted, may_always_read }: &MatchingSubscriber<'_, '_>,
) -> Option<ExpectedDelivery> {
    let no = lifetime.no;
    let acknowledged = message.acknowledged?;
    let sent = message.first().index;
    if no_local && message.client_id == Some(lifetime.client_id) {
        return None;
    }
    if queue.is_some_and(|queue| queue.exists_until <= acknowledged)
        || model.granted_between(no, sub, sent, acknowledged)? == QoS::AtMostOnce
        || (sub.is_shared() && has_qos0_member(model, sub, sent))
    {
        return None;
    }
    // A message in flight to a member waits for it until its session ends.
    if sub.is_shared() && members(model, sub).any(|member| may_keep(model, member, sent)) {
        return None;
    }
    // If this member of the shared subscription may not read the message, the message waits for another
    // member, which may never reconnect.
    if sub.is_shared() && !may_always_read && members(model, sub).any(|member| !member.at_rest) {
        return None;
    }
    let excusable = model.may_have_expired(message, model.faults.last_at) || is_restricted;
    let arrived = if sub.is_shared() {
        receivers.iter().any(|other| model.subs_of(*other).iter().any(|theirs| theirs.filter == sub.filter))
    } else {
        receivers.range(no..=queue.map_or(no, |queue| queue.last_lifetime)).next().is_some()
    };
    let excuse = || {
        let own = model.reasons(lifetime.client_id, message.tag).find(|(index, reason)| {
            !is_superseded_denial(model, message, *index) && prevents_delivery(model, message, *reason)
        });
        // Another member of the group may have had the message and lost it for a reason of its own.
        own.or_else(|| match (sub.is_shared(), queue) {
            (false, _) => None,
            (true, None) => any_reason(model, message, sub, may_always_read),
            // The group may have ended with its last member.
            (true, Some(_)) => {
                let mut holders =
                    members(model, sub).map(|member| member.client_id).chain([&*sub.options.filter]);
                holders.find_map(|holder| model.reasons(holder, message.tag).next())
            }
        })
    };
    let missing = match arrived {
        true => DeliveryStatus::No,
        false => excuse()
            .map_or(DeliveryStatus::Silently, |(index, reason)| DeliveryStatus::Excused(index, reason)),
    };
    let group = sub.is_shared().then(|| sub.filter.to_string());
    Some(ExpectedDelivery {
        tag: message.tag,
        lifetime: no,
        sub: index,
        group,
        sent,
        acknowledged,
        excusable,
        missing,
    })
}

/// Whether `reason` can keep the acknowledged `message` from a subscriber. The limits of retained messages either
/// refuse a publish or deliver it unretained. But another node or site may refuse its copy, and a lower feature
/// level drops it.
fn prevents_delivery(model: &Model<'_>, message: &Publication<'_>, reason: DropReason) -> bool {
    reason != DropReason::RetainedFull
        || !model.faults.has_single_session_store()
        || model.scenario.bridge_count() > 0
        || !model.has_lossless_queues(message.first().index)
}

/// Whether the record `index` denies one transmission of the acknowledged `message`, although the broker
/// accepted another. MQTT 5.0 reports success only for an accepted message.
fn is_superseded_denial(model: &Model<'_>, message: &Publication<'_>, index: RecordIndex) -> bool {
    let EventKind::Broker { event, .. } = &model.record(index).kind else { return false };
    matches!(event, Event::Dropped { client_id: None, reason: DropReason::NotAuthorized, .. })
        && model.records_all_drops()
        && message.sent.iter().all(|sending| model.conns[&sending.conn].is_v5())
}

/// Whether the shared subscription `sub` may have had a member with QoS 0 after the record `sent`. That
/// member may have been given a message, and lost it.
pub(super) fn has_qos0_member(model: &Model<'_>, sub: &SubscribedFilter<'_>, sent: RecordIndex) -> bool {
    model.sessions().any(|(lifetime, subs, _)| {
        subs.iter().filter(|other| other.options.qos == QoS::AtMostOnce).any(|other| {
            other.filter == sub.filter
                && other.perhaps(sent, RecordIndex::MAX)
                && model.replaced(lifetime.no, other).is_none_or(|replaced| sent < replaced)
        })
    })
}

/// A recorded reason for dropping `message` for any member of the shared subscription `sub`. `SessionEnded`
/// counts only for QoS 2, because a QoS 1 message must then go to another member. \[MQTT-4.8.2-5\]
///
/// `NotAuthorized` does not count if the member that holds `sub` may always read the topic, because the
/// broker must then reassign the message. It cannot do so for a QoS 2 message that the denied member
/// may have received on an earlier connection.
fn any_reason(
    model: &Model<'_>,
    message: &Publication<'_>,
    sub: &SubscribedFilter<'_>,
    may_always_read: bool,
) -> Option<(RecordIndex, DropReason)> {
    let with_qos2 =
        |other: &SubscribedFilter<'_>| other.filter == sub.filter && other.options.qos == QoS::ExactlyOnce;
    let stays = message.qos == QoS::ExactlyOnce && model.subs.iter().flatten().any(with_qos2);
    let has_reconnected = |client_id: Option<&str>| {
        client_id.and_then(|client_id| model.by_client_id.get(client_id)).is_some_and(|conns| conns.len() > 1)
    };
    let counts = |client_id, reason| match reason {
        DropReason::SessionEnded => stays,
        DropReason::NotAuthorized => !may_always_read || (stays && has_reconnected(client_id)),
        _ => prevents_delivery(model, message, reason),
    };
    let mut recorded = model.drops.iter().filter(|((holder, dropped), _)| {
        *dropped == message.tag && holder.is_none_or(|holder| may_queue_for_group(model, holder, sub))
    });
    recorded.find_map(|((client_id, _), list)| {
        list.iter().copied().find(|(_, reason)| counts(*client_id, *reason))
    })
}

/// Whether the queue named `holder` can contain messages of the shared subscription `sub`. Other groups, and
/// clients that never asked to join, have their own copies. Any other name may be a link or a bridge.
fn may_queue_for_group(model: &Model<'_>, holder: &str, sub: &SubscribedFilter<'_>) -> bool {
    let Some(conns) = model.by_client_id.get(holder) else {
        return !holder.starts_with("$share/") || holder == sub.filter.to_string();
    };
    // A SUBSCRIBE on a connection without a CONNACK belongs to no session lifetime, but may take effect.
    conns.iter().flat_map(|conn| &model.conns[conn].indexes).any(|index| {
        matches!(&model.record(*index).kind, EventKind::Sent { packet: Packet::Subscribe(subscribe), .. }
            if subscribe.filters.iter().any(|options| options.filter == sub.options.filter))
    })
}
