//! Finds state that a restore has lost.

use super::evidence::{Evidence, Session};
use crate::checkers::Violation;
use crate::checkers::cases;
use crate::model::{Published, Sub, Write};
use broker_core::TopicName;
use sim::history::{Packet, Qos, Tag};
use std::collections::BTreeMap;

pub(super) fn find(evidence: &Evidence<'_, '_>) -> Option<Violation> {
    let ignored = evidence.source.lives.len() - evidence.sessions.len();
    cases::count("sessions", None, evidence.sessions.len());
    cases::count(
        "sessions",
        Some("the session may end, or has a shared or Retain As Published subscription"),
        ignored,
    );
    let of_session =
        |session| lost_session(evidence, session).or_else(|| lost_subscription(evidence, session));
    let found = evidence.sessions.iter().find_map(of_session);
    found.or_else(|| lost_message(evidence)).or_else(|| wrong_retained_message(evidence))
}

/// The messages, including will messages, that the restored cluster must deliver to each session.
pub(super) fn owed<'e, 'm, 'a>(
    evidence: &'e Evidence<'m, 'a>,
) -> impl Iterator<Item = (&'e Session<'m, 'a>, Tag)> {
    let source = evidence.source;
    evidence.sessions.iter().flat_map(move |session| {
        let messages = source.owed.iter().filter(move |owed| {
            let stays_subscribed = source.subs_of(owed.life)[owed.sub].unsubscribing.is_none();
            let is_binding = owed.acknowledged < evidence.began
                || (stays_subscribed && evidence.sent_to_target.contains_key(&owed.tag));
            owed.life == session.life.no && !owed.excusable && is_binding
        });
        let wills = source.published.values().filter(move |will| is_owed_will(evidence, session, will));
        let is_outstanding = move |tag: &Tag| {
            session.receipt(*tag).acknowledged.is_none()
                && source.published[tag].expiry_s.is_none()
                && source.reasons(session.life.client_id, *tag).next().is_none()
        };
        let tags = messages.map(|owed| owed.tag).chain(wills.map(|will| will.tag));
        tags.filter(is_outstanding).map(move |tag| (session, tag))
    })
}

/// Whether `message` is the will message of a durable session's last connection before the backup ended. The
/// original or the restored cluster must publish it, because the client does not reconnect in time.
fn is_owed_will(evidence: &Evidence<'_, '_>, session: &Session<'_, '_>, message: &Published<'_>) -> bool {
    let source = evidence.source;
    let Some(conn) = message.will_of.map(|conn| &source.conns[&conn]) else { return false };
    let mut others = source.conns.values().filter(|other| other.client == conn.client);
    let is_subscribed = |sub: &&Sub<'_>| {
        sub.granted().is_some_and(|(index, qos)| source.at(index) < conn.alive_at && qos != Qos::AtMostOnce)
    };
    message.qos != Qos::AtMostOnce
        && conn.client != session.client
        && conn
            .connect
            .is_some_and(|(.., connect)| connect.will.as_ref().is_some_and(|will| will.delay_s == 0))
        && conn.accepted().is_some_and(|accepted| accepted < evidence.began)
        && conn.left.is_none()
        && !others.any(|other| (conn.opened + 1..evidence.ended).contains(&other.opened))
        && evidence.sessions.iter().any(|owner| owner.client == conn.client)
        && lasting_subscriptions(evidence, session, &message.topic).any(|sub| is_subscribed(&sub))
}

/// The subscriptions to `topic` that were granted before the backup began, and never changed.
fn lasting_subscriptions<'m, 'a>(
    evidence: &Evidence<'m, 'a>,
    session: &Session<'_, '_>,
    topic: &TopicName,
) -> impl Iterator<Item = &'m Sub<'a>> {
    let (source, life) = (evidence.source, session.life.no);
    let is_lasting = move |sub: &Sub<'a>| {
        source.surely(life, sub, evidence.began, evidence.ended).is_some_and(|qos| qos != Qos::AtMostOnce)
    };
    source.subs_of(life).iter().filter(move |sub| sub.matches(topic) && is_lasting(sub))
}

fn lost_session(evidence: &Evidence<'_, '_>, session: &Session<'_, '_>) -> Option<Violation> {
    let is_present = evidence.received(session.client).find_map(|packet| match packet {
        Packet::ConnAck(connack) if connack.reason == 0 => Some(connack.session_present),
        _ => None,
    });
    (is_present != Some(true)).then(|| {
        evidence.violation(
            session.client,
            format!("the restored cluster lacks the session '{}'", session.life.client_id),
        )
    })
}

fn lost_subscription(evidence: &Evidence<'_, '_>, session: &Session<'_, '_>) -> Option<Violation> {
    let mut probes = evidence.sent_to_target.iter().filter(|(tag, _)| tag.publisher == evidence.reader);
    probes.find_map(|(tag, probe)| {
        let topic = TopicName::parse(probe.topic.clone()).ok()?;
        let sub = lasting_subscriptions(evidence, session, &topic).next()?;
        (session.receipt(*tag).from_target == 0).then(|| {
            let (client_id, filter) = (session.life.client_id, &sub.filter);
            let message = format!(
                "the subscription '{filter}' of '{client_id}' did not receive a new message on '{topic}' after the restore"
            );
            evidence.violation(session.client, message)
        })
    })
}

fn lost_message(evidence: &Evidence<'_, '_>) -> Option<Violation> {
    let (session, tag) = owed(evidence).find(|(session, tag)| {
        cases::judged("owed deliveries");
        let receipt = session.receipt(*tag);
        receipt.from_target == 0 && !receipt.is_retransmitted
    })?;
    let message = format!("the restored cluster never delivered {tag} to '{}'", session.life.client_id);
    Some(evidence.violation(session.client, message).about(tag))
}

/// Finds a retained message that the restored cluster lacks or should not have. Each topic must hold the
/// result of a retained publish that had not surely been replaced when the backup began.
fn wrong_retained_message(evidence: &Evidence<'_, '_>) -> Option<Violation> {
    let retained = evidence.received(evidence.reader).filter_map(|packet| match packet {
        Packet::Publish(publish) if publish.retain => Some((&*publish.topic, publish.tag()?)),
        _ => None,
    });
    let retained: BTreeMap<&str, Tag> = retained.collect();
    let writes = &evidence.source.writes;
    let mut topics = writes.keys().chain(retained.keys()).filter(|topic| !topic.starts_with('$'));
    topics.find_map(|topic| {
        let (found, writes) =
            (retained.get(topic).copied(), writes.get(topic).map_or(&[][..], Vec::as_slice));
        let done: Vec<&Write> = writes.iter().filter(|write| write.surely_done(evidence.began)).collect();
        let explains = |write: &Write| {
            (write.tag == found || (found.is_none() && write.expiry_s.is_some()))
                && write.first() < evidence.ended
                && !done.iter().any(|later| write.surely_before(later))
        };
        let is_explained = (found.is_none() && done.is_empty()) || writes.iter().any(explains);
        (!is_explained).then(|| {
            let message = match found {
                Some(tag) => {
                    format!(
                        "the restored cluster retains {tag} on '{topic}', but the backup should not have it"
                    )
                }
                None => format!("the restored cluster lacks the retained message on '{topic}'"),
            };
            evidence.violation(evidence.reader, message).about(found)
        })
    })
}
