//! Finds deliveries that a restored cluster (the target) must not make.

use super::evidence::{Evidence, Session};
use crate::checkers::Violation;
use crate::checkers::cases::is_judged;
use crate::model::{Published, RecordIndex};
use broker_core::time::Duration;
use sim::history::{Qos, Tag};
use std::collections::BTreeMap;

/// The time within which a cluster without faults commits a subscriber's acknowledgement.
const COMMIT_DELAY: Duration = Duration::from_secs(1);

pub(super) fn find(evidence: &Evidence<'_, '_>) -> Option<Violation> {
    let source = evidence.source;
    let mut sessions = evidence.sessions.iter().filter(|session| source.subs_of(session.life.no).len() <= 1);
    sessions.find_map(|session| {
        let (tag, reason) = extra_delivery(evidence, session).or_else(|| reordering(evidence, session))?;
        let message =
            format!("the restored cluster delivered {tag} to '{}', {reason}", session.life.client_id);
        Some(evidence.violation(session.client, message).about(tag))
    })
}

fn extra_delivery(evidence: &Evidence<'_, '_>, session: &Session<'_, '_>) -> Option<(Tag, &'static str)> {
    let source = evidence.source;
    let keeps_packet_ids =
        evidence.target.clients_keep_state && evidence.target.scenario.shards() == source.scenario.shards();
    let mut deliveries = session.deliveries.iter().filter(|(tag, _)| tag.publisher != evidence.reader);
    deliveries.find_map(|(tag, publish)| {
        let Some(message) = source.published.get(tag).filter(|it| it.first().place < evidence.ended) else {
            return Some((*tag, "although it was not published before the backup ended"));
        };
        let receipt = session.receipt(*tag);
        let is_unique = is_judged!("deliveries",
            !is_published_once(evidence, message) => "the message is a will, or was resent",
        );
        let reason = if *publish.topic != *message.topic.as_str() {
            "with another topic"
        } else if !source.subs_of(session.life.no).iter().any(|sub| sub.matches(&message.topic)) {
            "although no subscription matches"
        } else if !is_unique {
            return None;
        } else if receipt.from_target > 1 {
            "more than once"
        } else if receipt.released.is_some_and(|released| released < evidence.began) {
            "although the original cluster had sent its PUBREL before the backup began"
        } else if receipt.acknowledged.is_some_and(|ack| is_committed(evidence, ack)) {
            "although its acknowledgement was committed before the backup began"
        } else if keeps_packet_ids && publish.qos == Qos::ExactlyOnce && receipt.from_source > 0 {
            "with QoS 2, although the original cluster had already delivered the message"
        } else {
            return None;
        };
        Some((*tag, reason))
    })
}

/// Whether a broker must have queued `message` at most once.
fn is_published_once(evidence: &Evidence<'_, '_>, message: &Published<'_>) -> bool {
    let is_resent = message.sent.iter().filter(|sending| sending.place < evidence.ended).count() > 1
        || evidence.sent_to_target.contains_key(&message.tag);
    message.will_of.is_none()
        && (!is_resent || (message.qos == Qos::ExactlyOnce && evidence.source.sent_in_one_life(message)))
}

/// Whether the original cluster surely committed the acknowledgement at `ack` before the backup began.
fn is_committed(evidence: &Evidence<'_, '_>, ack: RecordIndex) -> bool {
    let source = evidence.source;
    let deadline = source.at(ack) + COMMIT_DELAY;
    let conn = &source.conns[&source.record(ack).what.conn().expect("a packet has a connection")];
    // The backup is scheduled as a fault, so this also checks that it began after the deadline.
    source.ground.windows.iter().all(|window| deadline < window.from)
        && deadline < conn.kept_until
        && source.scenario.clients[conn.client.index()].conduct.answers_in_order
}

/// The messages of one publisher, topic and QoS keep their order. \[MQTT-4.6.0-5\]
fn reordering(evidence: &Evidence<'_, '_>, session: &Session<'_, '_>) -> Option<(Tag, &'static str)> {
    let mut latest = BTreeMap::new();
    session.deliveries.iter().find_map(|(tag, _)| {
        let message = evidence.source.published.get(tag).filter(|it| is_published_once(evidence, it))?;
        let previous = latest.insert((tag.publisher, &message.topic, message.qos), tag.number)?;
        (previous > tag.number).then_some((*tag, "after a later message of the same publisher and topic"))
    })
}
