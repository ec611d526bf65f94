//! The deliveries that the broker owes: each acknowledged message, to each session that was surely subscribed
//! and is idle at the end of the run.

use super::bridges::Bridges;
use super::publishes::Published;
use super::subscriptions::Sub;
use super::{LifetimeId, Model, RecordIndex, SessionLifetime};
use broker_core::auth::Action;
use broker_core::event::{DropReason, Event};
use broker_core::ids::ConnId;
use broker_core::internal::message::is_node;
use broker_core::{FeatureLevel, TopicName};
use sim::history::{Qos, Tag, What};
use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};

/// A message that a session must receive. For a shared subscription, any member of the group may
/// receive it.
#[derive(Clone, Debug)]
pub struct Owed {
    /// The message.
    pub tag: Tag,
    /// The session lifetime that must receive the message.
    pub life: LifetimeId,
    /// The matching subscription, as an index into `Model::subs_of(life)`.
    pub sub: usize,
    /// The share group, if the subscription is shared. The message may go to any member.
    pub group: Option<String>,
    /// The index of the history record in which the publisher first sent the message.
    pub sent: RecordIndex,
    /// The index of the history record in which the publisher received PUBACK or PUBREC.
    pub acknowledged: RecordIndex,
    /// Whether the broker may drop the message: it may expire, be forbidden to the client, or exceed the
    /// client's Maximum Packet Size.
    pub excusable: bool,
    /// Whether the message is missing.
    pub missing: Missing,
}

/// Whether a message that a session must receive is missing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Missing {
    /// The message arrived.
    No,
    /// The message did not arrive, and the broker recorded a reason for dropping it.
    Excused(RecordIndex, DropReason),
    /// The message did not arrive, and the broker recorded no reason.
    Silently,
}

pub(super) fn read(model: &Model<'_>) -> Vec<Owed> {
    let mut received: BTreeMap<Tag, BTreeSet<LifetimeId>> = BTreeMap::new();
    for (life, _, deliveries) in model.sessions() {
        for tag in deliveries.iter().filter_map(|delivery| delivery.tag) {
            received.entry(tag).or_default().insert(life.no);
        }
    }
    let nobody = BTreeSet::new();
    let mut subscribers: BTreeMap<&TopicName, Vec<Subscriber<'_, '_>>> = BTreeMap::new();
    let mut owed = Vec::new();
    for message in model.published.values().filter(|message| is_binding(model, message)) {
        let receivers = received.get(&message.tag).unwrap_or(&nobody);
        let matching = subscribers.entry(&message.topic).or_insert_with(|| subscribed(model, &message.topic));
        owed.extend(matching.iter().filter_map(|subscriber| debt(model, message, receivers, subscriber)));
    }
    if let Some(bridges) = Bridges::of(model) {
        owed.retain_mut(|owed| holds_across_sites(model, &bridges, owed));
    }
    excuse_counted_drops(model, &mut owed);
    owed
}

impl Model<'_> {
    /// Calls `visit` for each acknowledged message that matches an active QoS 1 or 2 subscription, but that
    /// the checkers do not require to be delivered. `visit` gets the subscriber's session and the reason.
    pub(crate) fn for_each_unowed(&self, mut visit: impl FnMut(LifetimeId, &'static str)) {
        let mut subscribers = BTreeMap::new();
        let mut owed = self.owed.iter().map(|owed| (owed.tag, owed.life, owed.sub)).peekable();
        for message in self.published.values().filter(|message| message.qos != Qos::AtMostOnce) {
            let (Some(acknowledged), None) = (message.acknowledged, message.refused) else { continue };
            let matching = subscribers.entry(&message.topic).or_insert_with(|| {
                let subs = self
                    .sessions()
                    .flat_map(|(life, subs, _)| subs.iter().enumerate().map(move |it| (life, it)));
                subs.filter(|(_, (_, sub))| !sub.carried && sub.matches(&message.topic)).collect::<Vec<_>>()
            });
            for &(life, (index, sub)) in &*matching {
                // `owed` is sorted in the order of these loops, so only its next element can match.
                let is_owed = owed.next_if_eq(&(message.tag, life.no, index)).is_some();
                let is_in_force = || {
                    let ends = [life.may_end, sub.unsubscribing];
                    sub.granted()
                        .is_some_and(|(at, qos)| at < message.first().place && qos != Qos::AtMostOnce)
                        && ends.into_iter().flatten().all(|end| acknowledged < end)
                        && !(sub.options.no_local && message.client_id == Some(life.client_id))
                };
                if is_owed || !is_in_force() {
                    continue;
                }
                let reason = match () {
                    () if life.may_end.is_some() => "the session may have ended later",
                    () if sub.unsubscribing.is_some() => "the client unsubscribed later",
                    () if !life.at_rest => "the session is not connected and idle at the end",
                    () if !is_binding(self, message) => "the publish may be forbidden",
                    () if sub.is_shared() => "another member of the group has QoS 0 or is absent",
                    () => "the subscription was replaced, or no bridge had to forward the message",
                };
                visit(life.no, reason);
            }
        }
    }
}

/// Excuses missing QoS 2 messages of shared subscriptions. The broker drops such a message when the session
/// of its chosen member ends. \[MQTT-4.8.2-5\] For messages on disk, it reports only how many it dropped, so
/// up to that many earlier missing messages of the member's shared subscriptions are excused.
fn excuse_counted_drops(model: &Model<'_>, owed: &mut [Owed]) {
    let mut missing: Vec<&mut Owed> =
        owed.iter_mut().filter(|owed| owed.group.is_some() && owed.missing == Missing::Silently).collect();
    missing.retain(|owed| model.published[&owed.tag].qos == Qos::ExactlyOnce);
    missing.sort_by_key(|owed| owed.sent);
    let reason = DropReason::SessionEnded;
    for (place, record) in model.history.records.iter().enumerate() {
        let What::Broker { event: Event::BacklogDropped { client_id, count, reason: why }, .. } =
            &record.what
        else {
            continue;
        };
        let lives = model.lives.iter().filter(|life| *why == reason && life.client_id == &client_id[..]);
        let subs =
            lives.flat_map(|life| model.subs_of(life.no)).filter(|sub| sub.options.qos == Qos::ExactlyOnce);
        let groups: BTreeSet<String> = subs.map(|sub| sub.filter.to_string()).collect();
        // `missing` lists a message once for each member of its shared subscription. This set makes each
        // message count only once against the reported number of drops.
        let mut excused = BTreeSet::new();
        for owed in missing.iter_mut().filter(|owed| owed.missing == Missing::Silently && owed.sent < place) {
            let Some(group) = owed.group.as_ref().and_then(|group| groups.get(group)) else { continue };
            if excused.contains(&(owed.tag, group)) || (excused.len() as u64) < *count {
                excused.insert((owed.tag, group));
                owed.missing = Missing::Excused(place, reason);
            }
        }
    }
}

/// Whether `owed` holds although the sites are separate. Also corrects its excuse: a message can be dropped
/// from the queue of a bridge, and the remote broker's refusal must lead to a dead letter.
fn holds_across_sites(model: &Model<'_>, bridges: &Bridges<'_, '_>, owed: &mut Owed) -> bool {
    let (message, client) = (&model.published[&owed.tag], model.client_of(model.life(owed.life)));
    if matches!(owed.missing, Missing::Excused(_, DropReason::NotAuthorized))
        && bridges.is_v5
        && bridges.may_be_forbidden(message)
    {
        owed.missing = Missing::Silently;
    }
    if !bridges.crosses(message, client) {
        return true;
    }
    if owed.missing == Missing::Silently {
        let mut drops = model.drops.iter().filter(|((holder, tag), _)| {
            *tag == owed.tag && holder.is_some_and(|holder| bridges.is_session(holder))
        });
        let excuse = drops.next().map(|(_, list)| list[0]);
        let excuse = excuse.or_else(|| counted_expiry(model, message, |holder| bridges.is_session(holder)));
        owed.missing = excuse.map_or(Missing::Silently, |(place, reason)| Missing::Excused(place, reason));
    }
    let topic = bridges.topic_at(message, client);
    topic.is_some_and(|topic| model.subs_of(owed.life)[owed.sub].matches(&topic))
        && bridges.must_queue(message)
        && (owed.missing == Missing::No || !bridges.is_given_up(message))
}

/// A subscription that matches one topic, with its session's No Local option and access rights for that
/// topic.
struct Subscriber<'m, 'a> {
    life: &'m SessionLifetime<'a>,
    /// The index of `sub` among the subscriptions of `life`.
    place: usize,
    sub: &'m Sub<'a>,
    /// Whether the session ever subscribed to the filter with No Local.
    no_local: bool,
    /// Whether a connection of the session may have lacked read access to the topic, or set a Maximum Packet
    /// Size.
    is_restricted: bool,
    /// For a shared subscription: whether the session had the right to the topic during the whole
    /// run.
    may_always_read: bool,
}

/// The subscriptions that match `topic`, of the session lifetimes that are idle at the end.
fn subscribed<'m, 'a>(model: &'m Model<'a>, topic: &TopicName) -> Vec<Subscriber<'m, 'a>> {
    let restricts = |conn: &ConnId| {
        let conn = &model.conns[conn];
        model.may(conn, Action::Subscribe, topic) != Some(true)
            || conn.connect.is_some_and(|(_, _, connect)| connect.packet_bytes_max.is_some())
    };
    let mut found = Vec::new();
    for life in model.lives.iter().filter(|life| life.at_rest) {
        let subs = model.subs_of(life.no);
        let restricted = LazyCell::new(|| life.conns.iter().any(restricts));
        for (place, sub) in subs.iter().enumerate().filter(|(_, sub)| sub.matches(topic)) {
            let no_local = subs.iter().any(|other| other.options.no_local && other.filter == sub.filter);
            let may_always_read = sub.is_shared() && model.may_always_read(life.client_id, topic);
            found.push(Subscriber {
                life,
                place,
                sub,
                no_local,
                is_restricted: *restricted,
                may_always_read,
            });
        }
    }
    found
}

/// Whether the broker must deliver `message`: it is an authorized and acknowledged QoS 1 or 2 publish. Will
/// messages are excluded, because the `WillSent` checker covers them.
fn is_binding(model: &Model<'_>, message: &Published<'_>) -> bool {
    // In 3.1.1 a publish that is not allowed is acknowledged like any other.
    // [MQTT-3.3.5-2 of 3.1.1]
    let allowed = message
        .sent
        .iter()
        .all(|sending| model.may(&model.conns[&sending.conn], Action::Publish, &message.topic) == Some(true));
    message.qos != Qos::AtMostOnce
        && message.acknowledged.is_some()
        && message.refused.is_none()
        && message.will_of.is_none()
        && allowed
}

fn debt(
    model: &Model<'_>,
    message: &Published<'_>,
    receivers: &BTreeSet<LifetimeId>,
    &Subscriber { life, place, sub, no_local, is_restricted, may_always_read }: &Subscriber<'_, '_>,
) -> Option<Owed> {
    let no = life.no;
    let acknowledged = message.acknowledged?;
    let sent = message.first().place;
    if no_local && message.client_id == Some(life.client_id) {
        return None;
    }
    if model.surely(no, sub, sent, acknowledged)? == Qos::AtMostOnce {
        return None;
    }
    // A shared subscription's member with QoS 0 may have been given the message and lost it.
    let wants_less = |other: &Sub<'_>| other.filter == sub.filter && other.options.qos == Qos::AtMostOnce;
    if sub.is_shared() && model.subs.iter().flatten().any(wants_less) {
        return None;
    }
    // If this member of the shared subscription may not read the message, the message waits for another
    // member, which may never reconnect.
    let is_absent_member = |other: &SessionLifetime<'_>| {
        !other.at_rest && model.subs_of(other.no).iter().any(|theirs| theirs.filter == sub.filter)
    };
    if sub.is_shared() && !may_always_read && model.lives.iter().any(is_absent_member) {
        return None;
    }
    let excusable = model.may_have_expired(message, model.ground.last_at) || is_restricted;
    let arrived = if sub.is_shared() {
        receivers.iter().any(|other| model.subs_of(*other).iter().any(|theirs| theirs.filter == sub.filter))
    } else {
        receivers.contains(&no)
    };
    let excuse = || {
        let own = model.reasons(life.client_id, message.tag).next();
        // The message may also have expired in the queue of the shared subscription, of another member, or of
        // a link to another node.
        let may_hold = |holder: &str| holder == life.client_id || sub.is_shared() || is_node(holder);
        let own = own.or_else(|| counted_expiry(model, message, may_hold));
        // Another member of the group may have had the message and lost it for a reason of its own.
        own.or_else(|| if sub.is_shared() { any_reason(model, message, sub, may_always_read) } else { None })
    };
    let missing = match arrived {
        true => Missing::No,
        false => excuse().map_or(Missing::Silently, |(place, reason)| Missing::Excused(place, reason)),
    };
    let group = sub.is_shared().then(|| sub.filter.to_string());
    Some(Owed { tag: message.tag, life: no, sub: place, group, sent, acknowledged, excusable, missing })
}

/// The first `BacklogDropped` event that can cover the expiry of `message`, in a queue whose owner satisfies
/// `may_hold`. The event has only a count, because the broker drops messages on disk without reading them.
fn counted_expiry(
    model: &Model<'_>,
    message: &Published<'_>,
    may_hold: impl Fn(&str) -> bool,
) -> Option<(RecordIndex, DropReason)> {
    message.expiry_s?;
    let mut later = model.history.records.iter().enumerate().skip(message.first().place);
    later.find_map(|(place, record)| match &record.what {
        What::Broker {
            event: Event::BacklogDropped { client_id: whose, reason: DropReason::Expired, .. },
            ..
        } => (may_hold(whose) && model.may_have_expired(message, record.at))
            .then_some((place, DropReason::Expired)),
        _ => None,
    })
}

/// A recorded reason for dropping `message` for any member of the shared subscription `sub`. `SessionEnded`
/// counts only for QoS 2, because a QoS 1 message must then go to another member. \[MQTT-4.8.2-5\]
///
/// `NotAuthorized` does not count if the member that holds `sub` may always read the topic, because the
/// broker must then reassign the message. It cannot do so below feature level 3, or for a QoS 2 message that
/// the denied member may have received on an earlier connection.
fn any_reason(
    model: &Model<'_>,
    message: &Published<'_>,
    sub: &Sub<'_>,
    may_always_read: bool,
) -> Option<(RecordIndex, DropReason)> {
    let with_qos2 = |other: &Sub<'_>| other.filter == sub.filter && other.options.qos == Qos::ExactlyOnce;
    let stays = message.qos == Qos::ExactlyOnce && model.subs.iter().flatten().any(with_qos2);
    let has_reconnected = |client_id: Option<&str>| {
        client_id.and_then(|client_id| model.by_client_id.get(client_id)).is_some_and(|conns| conns.len() > 1)
    };
    let counts = |client_id, place, reason| match reason {
        DropReason::SessionEnded => stays,
        DropReason::NotAuthorized => {
            !may_always_read || (stays && has_reconnected(client_id)) || is_below_level_3(model, place)
        }
        _ => true,
    };
    let mut recorded = model.drops.iter().filter(|((_, dropped), _)| *dropped == message.tag);
    recorded.find_map(|((client_id, _), list)| {
        list.iter().copied().find(|(place, reason)| counts(*client_id, *place, *reason))
    })
}

/// Whether the node that recorded the event at `place` was below feature level 3. A member uses the
/// level that it last reported, which is 1 in a new cluster. Any other node uses its build's level.
fn is_below_level_3(model: &Model<'_>, place: RecordIndex) -> bool {
    let What::Broker { node, .. } = model.record(place).what else { return false };
    let reported = model.history.records[..place].iter().rev().find_map(|record| match record.what {
        What::Cluster { node: reporter, level, .. } if reporter == node => Some(level),
        _ => None,
    });
    reported.unwrap_or_else(|| model.ground.program(node, model.at(place))) < FeatureLevel::new(3)
}
