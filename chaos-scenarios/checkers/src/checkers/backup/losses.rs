//! Finds state that a restore has lost.

use super::evidence::{BackupHistories, Session};
use crate::checkers::Violation;
use crate::checkers::cases::is_judged;
use crate::model::{DeliveryStatus, Model, Publication, RetainedWrite, SubscribedFilter};
use broker_core::TopicName;
use broker_core::event::DropReason;
use broker_core::limits::Limits;
use sim::history::{BackupEvent, History, MessageId, Packet, Publish, QoS};
use sim::scenario::BrokerOption;
use std::collections::{BTreeMap, BTreeSet};

pub(super) fn find(evidence: &BackupHistories<'_, '_>) -> Option<Violation> {
    evidence.count_sessions();
    // A lost record held at most one session or subscription.
    let mut lost = evidence.sessions.iter().filter_map(|session| {
        lost_session(evidence, session).or_else(|| lost_subscription(evidence, session))
    });
    lost.nth(evidence.guarantee.records)
        .or_else(|| lost_message(evidence))
        .or_else(|| wrong_retained_message(evidence))
        .or_else(|| lost_setting(evidence))
}

/// The messages, including will messages, that the restored cluster must deliver. Each comes with the
/// sessions of which one must receive it.
pub(super) fn expected<'e, 'm, 'a>(
    evidence: &'e BackupHistories<'m, 'a>,
) -> impl Iterator<Item = (Vec<&'e Session<'m, 'a>>, MessageId)> {
    let source = evidence.source;
    // A salvage applies entries that no node has applied, so a drop from a full queue has no report.
    let is_salvage = super::salvage_report(source.history).is_some();
    let may_hide_drops = is_salvage && has_low_queue_limits(evidence);
    let all = evidence.sessions.iter().flat_map(move |session| {
        let messages = source.expected.iter().filter(move |expected| {
            let stays_subscribed = source.subs_of(expected.lifetime)[expected.sub].unsubscribing.is_none();
            let is_binding = expected.acknowledged < evidence.began
                || (stays_subscribed
                    && !may_hide_drops
                    && evidence.sent_to_target.contains_key(&expected.tag));
            expected.lifetime == session.lifetime.no
                && !expected.excusable
                && expected.missing == DeliveryStatus::No
                && is_binding
        });
        let messages = messages.filter_map(move |expected| {
            let (sub, qos) =
                (&source.subs_of(expected.lifetime)[expected.sub], source.published[&expected.tag].qos);
            // A member can receive a message through another subscription although its group dropped it.
            if sub.is_shared() && source.reasons(&sub.options.filter, expected.tag).next().is_some() {
                return None;
            }
            let queue = if sub.is_shared() { &sub.options.filter } else { session.lifetime.client_id };
            if is_salvage && has_dropped_oldest(source, queue) {
                return None;
            }
            Some((receivers(evidence, session, sub, qos)?, expected.tag))
        });
        let wills = source.published.values().filter(move |will| is_expected_will(evidence, session, will));
        messages.chain(wills.map(move |will| (vec![session], will.tag)))
    });
    all.filter(move |(receivers, tag)| {
        let message = &source.published[tag];
        let is_outstanding = |session: &&Session<'_, '_>| {
            session.receipt(*tag).acknowledged.is_none()
                && source.reasons(session.lifetime.client_id, *tag).next().is_none()
        };
        receivers.iter().all(is_outstanding)
            && !may_have_expired(evidence, message)
            && evidence.guarantee.covers_topic(&message.topic)
    })
}

/// The sessions of which one must receive a message with this `qos` for the subscription `sub` of `session`.
/// `None` if a member of a shared subscription may keep or drop the message.
fn receivers<'e, 'm, 'a>(
    evidence: &'e BackupHistories<'m, 'a>,
    session: &'e Session<'m, 'a>,
    sub: &SubscribedFilter<'_>,
    qos: QoS,
) -> Option<Vec<&'e Session<'m, 'a>>> {
    if !sub.is_shared() {
        return Some(vec![session]);
    }
    let passes_on = |member: &&Session<'_, '_>| {
        let spec = &evidence.target.scenario.clients[member.client.index()];
        let mut subs = evidence.subs(member.lifetime).filter(|theirs| theirs.filter == sub.filter);
        let is_restored = evidence.sessions.iter().any(|restored| restored.lifetime.no == member.lifetime.no);
        (spec.connect_at.is_some() || !spec.keeps_session())
            && spec.packet_bytes_max.is_none()
            && subs.all(|theirs| match theirs.options.qos.min(qos) {
                QoS::AtMostOnce => false,
                QoS::AtLeastOnce => true,
                QoS::ExactlyOnce => is_restored,
            })
    };
    let members = evidence.members_of(sub);
    (members.iter().all(passes_on) && evidence.source.scenario.acl.is_empty()).then_some(members)
}

/// Whether the `queue` of a client or a shared subscription has overflowed under `drop_oldest`.
fn has_dropped_oldest(source: &Model<'_>, queue: &str) -> bool {
    let own = source.drops.iter().filter(|((whose, _), _)| *whose == Some(queue));
    source.scenario.has_option(BrokerOption::DropOldest)
        && own.flat_map(|(_, drops)| drops).any(|(_, reason)| *reason == DropReason::QueueFull)
}

fn has_low_queue_limits(evidence: &BackupHistories<'_, '_>) -> bool {
    let (limits, default) = (&evidence.source.scenario.topology.nodes[0].limits, Limits::default());
    limits.queue_messages_max < default.queue_messages_max || limits.queue_bytes_max < default.queue_bytes_max
}

fn may_have_expired(evidence: &BackupHistories<'_, '_>, message: &Publication<'_>) -> bool {
    let end = evidence.target.history.records.last().expect("the restore has completed").at;
    evidence.source.may_have_expired(message, evidence.source_time(end) + evidence.wall_error())
}

/// Whether `message` is the will message of a client's last connection before the backup ended. The original
/// or the restored cluster must publish it, because the client does not reconnect in time.
fn is_expected_will(
    evidence: &BackupHistories<'_, '_>,
    session: &Session<'_, '_>,
    message: &Publication<'_>,
) -> bool {
    let source = evidence.source;
    let Some(conn) = message.will_of.map(|conn| &source.conns[&conn]) else { return false };
    let Some(will) = conn.connect.and_then(|(.., connect)| connect.will.as_ref()) else { return false };
    let mut others =
        source.conns.values().filter(|it| it.id != conn.id && it.client_id() == conn.client_id());
    let is_subscribed = |sub: &&SubscribedFilter<'_>| {
        !sub.is_shared()
            && sub
                .granted()
                .is_some_and(|(index, qos)| source.at(index) < conn.alive_at && qos != QoS::AtMostOnce)
    };
    // A retained will is withheld if another client has written its topic.
    let may_be_withheld =
        will.retain && source.writes[&*will.topic].iter().any(|it| it.client != conn.client);
    let may_be_dropped = !source.scenario.acl.is_empty()
        || source.scenario.topology.nodes[0].limits.queue_messages_max
            != Limits::default().queue_messages_max;
    message.qos != QoS::AtMostOnce
        && conn.client != session.client
        && !source.faults.admin.is_banned(conn.id)
        && (will.delay_s == 0 || evidence.has_elapsed(will.delay_s))
        && conn.accepted().is_some_and(|accepted| accepted < evidence.began)
        && conn.left.is_none_or(|(left, _)| evidence.ended < left)
        && !others.any(|other| {
            other.opened < evidence.ended
                && (conn.opened < other.opened || (will.delay_s > 0 && other.unanswered()))
        })
        && evidence.guarantee.is_complete
        && !may_be_withheld
        && !may_be_dropped
        && lasting_subscriptions(evidence, session, &message.topic).any(|sub| is_subscribed(&sub))
}

/// The subscriptions to `topic` that were granted before the backup began, and never changed.
fn lasting_subscriptions<'m, 'a>(
    evidence: &BackupHistories<'m, 'a>,
    session: &Session<'_, '_>,
    topic: &TopicName,
) -> impl Iterator<Item = &'m SubscribedFilter<'a>> {
    let (source, lifetime) = (evidence.source, session.lifetime.no);
    let is_lasting = move |sub: &SubscribedFilter<'a>| {
        source.surely(lifetime, sub, evidence.began, evidence.ended).is_some_and(|qos| qos != QoS::AtMostOnce)
    };
    source.subs_of(lifetime).iter().filter(move |sub| sub.matches(topic) && is_lasting(sub))
}

fn lost_session(evidence: &BackupHistories<'_, '_>, session: &Session<'_, '_>) -> Option<Violation> {
    evidence.connack(session.client).is_none_or(|connack| !connack.session_present).then(|| {
        evidence.violation(
            session.client,
            format!("the restored cluster did not resume the session '{}'", session.lifetime.client_id),
        )
    })
}

fn lost_subscription(evidence: &BackupHistories<'_, '_>, session: &Session<'_, '_>) -> Option<Violation> {
    let mut probes = evidence.sent_to_target.iter().filter(|(tag, _)| tag.publisher == evidence.reader);
    probes.find_map(|(tag, probe)| {
        let topic = TopicName::parse(probe.topic.clone()).ok()?;
        let sub = lasting_subscriptions(evidence, session, &topic).next()?;
        // All sessions that the restore omits or ends are gone before the test messages.
        let receivers = receivers(evidence, session, sub, QoS::AtLeastOnce)?;
        evidence.source.cases.judged("subscriptions");
        (!receivers.iter().any(|receiver| receiver.has_received(*tag))).then(|| {
            let (client_id, filter) = (session.lifetime.client_id, &sub.filter);
            let message = format!(
                "the subscription '{filter}' of '{client_id}' did not receive a new message on '{topic}' after the restore"
            );
            evidence.violation(session.client, message)
        })
    })
}

fn lost_message(evidence: &BackupHistories<'_, '_>) -> Option<Violation> {
    let guarantee = &evidence.guarantee;
    // A lost record costs one message, unless the record held the session or its subscription.
    let has_kept_subscription = |session: &Session<'_, '_>, tag: &MessageId| {
        let message = &evidence.source.published[tag];
        let (topic, sent) = (&message.topic, message.first().index);
        let is_probe = |(tag, publish): &(MessageId, &Publish)| {
            tag.publisher == evidence.reader && *publish.topic == *topic.as_str()
        };
        evidence
            .only_sub(session, topic)
            .is_some_and(|sub| !sub.is_shared() && sub.granted().is_some_and(|(at, _)| at < sent))
            && session.deliveries.iter().any(is_probe)
    };
    let mut lost = BTreeSet::new();
    let (receivers, tag) = expected(evidence).find(|(receivers, tag)| {
        let kind = match evidence.source.published[tag].will_of {
            Some(_) => "wills",
            None if receivers.len() > 1 => "shared deliveries",
            None => "owed deliveries",
        };
        let is_lost = !receivers.iter().any(|receiver| receiver.has_received(*tag));
        is_judged!(evidence.source, kind,
            is_lost && guarantee.records > 0 && !has_kept_subscription(receivers[0], tag)
                => "the subscription may be in a lost record",
        ) && is_lost
            && lost.insert(*tag)
            && lost.len() > guarantee.records + guarantee.messages
    })?;
    let session = receivers[0];
    let message = format!("the restored cluster never delivered {tag} to '{}'", session.lifetime.client_id);
    Some(evidence.violation(session.client, message).about(tag))
}

/// Finds a retained message that the restored cluster lacks or should not have. Each topic must hold the
/// result of a retained publish that had not surely been replaced when the backup began.
fn wrong_retained_message(evidence: &BackupHistories<'_, '_>) -> Option<Violation> {
    let retained = evidence.received(evidence.reader).filter_map(|packet| match packet {
        Packet::Publish(publish) if publish.retain => Some((&*publish.topic, publish.tag()?)),
        _ => None,
    });
    let retained: BTreeMap<&str, MessageId> = retained.collect();
    let (source, writes) = (evidence.source, &evidence.source.writes);
    let topics: BTreeSet<&str> = writes.keys().chain(retained.keys()).copied().collect();
    let topics = topics.into_iter().filter(|topic| !topic.starts_with('$')).filter(|topic| {
        let is_covered =
            TopicName::parse((*topic).into()).is_ok_and(|it| evidence.guarantee.covers_topic(&it));
        is_judged!(evidence.source, "retained topics", !is_covered => "the salvage reported the topic's shard")
    });
    let is_dropped = |write: &RetainedWrite| {
        write.tag.is_some_and(|tag| {
            source.drops.iter().any(|((_, dropped), reasons)| {
                *dropped == tag
                    && reasons
                        .iter()
                        .any(|(_, why)| matches!(why, DropReason::RetainedFull | DropReason::DiskFull))
            })
        })
    };
    let may_be_gone = |write: &RetainedWrite| {
        write.tag.and_then(|tag| source.published.get(&tag)).is_some_and(|it| may_have_expired(evidence, it))
            || is_dropped(write)
    };
    let mut wrong = topics.filter_map(|topic| {
        let (found, writes) =
            (retained.get(topic).copied(), writes.get(topic).map_or(&[][..], Vec::as_slice));
        let done: Vec<&RetainedWrite> =
            writes.iter().filter(|it| it.surely_done(evidence.began) && !is_dropped(it)).collect();
        let explains = |write: &RetainedWrite| {
            (write.tag == found || (found.is_none() && may_be_gone(write)))
                && write.first() < evidence.ended
                && !done.iter().any(|later| write.surely_before(later))
        };
        let is_explained = (found.is_none() && done.is_empty()) || writes.iter().any(explains);
        (!is_explained).then(|| {
            let message = match found {
                Some(tag) => {
                    format!("the restored cluster wrongly delivered {tag} as retained on '{topic}'")
                }
                None => format!("the restored cluster delivered no retained message on '{topic}'"),
            };
            evidence.violation(evidence.reader, message).about(found)
        })
    });
    wrong.nth(evidence.guarantee.records)
}

fn lost_setting(evidence: &BackupHistories<'_, '_>) -> Option<Violation> {
    fn keys(history: &History) -> &[String] {
        let keys = super::events(history).find_map(|(_, event)| match event {
            BackupEvent::Settings(keys) => Some(&keys[..]),
            _ => None,
        });
        keys.unwrap_or_default()
    }
    let imported = keys(&evidence.target.history);
    let lost = keys(evidence.source.history).iter().find(|key| {
        is_judged!(evidence.source, "settings", !evidence.guarantee.covers_settings => "the salvage reported stale data")
            && !imported.contains(key)
    })?;
    Some(evidence.violation(evidence.reader, format!("the restore lacks the acknowledged setting {lost}")))
}
