//! Finds deliveries that a restored cluster (the target) must not make.

use super::evidence::{BackupHistories, Session};
use crate::checkers::Violation;
use crate::checkers::cases::is_judged;
use crate::checkers::causes::may_have_refused;
use crate::checkers::messages::have_equal_properties;
use crate::model::{Publication, RecordIndex, SubscribedFilter};
use broker_core::TopicName;
use broker_core::event::DropReason;
use broker_core::time::{Duration, Instant};
use sim::history::{ClientIndex, EventKind, MessageId, Packet, Publish, QoS, Version};
use std::collections::BTreeMap;

/// The time within which a cluster without faults commits a subscriber's acknowledgement.
const COMMIT_DELAY: Duration = Duration::from_secs(1);

/// The tolerance for a broker that counts a message's expiry in whole seconds.
const EXPIRY_MARGIN: Duration = Duration::from_secs(2);

pub(super) fn find(evidence: &BackupHistories<'_, '_>) -> Option<Violation> {
    let violation = |client: ClientIndex, (tag, reason): (MessageId, &str)| {
        let client_id = &evidence.target.scenario.clients[client.index()].client_id;
        let message = format!("the restored cluster delivered {tag} to '{client_id}', {reason}");
        evidence.violation(client, message).about(tag)
    };
    let altered = evidence.target.history.records.iter().find_map(|record| {
        let EventKind::Received { client, packet: Packet::Publish(publish), .. } = &record.kind else {
            return None;
        };
        let tag = publish.tag().filter(|tag| tag.publisher != evidence.reader)?;
        Some(violation(*client, (tag, alteration(evidence, *client, publish, record.at)?)))
    });
    let of_session = |session: &Session<'_, '_>| {
        let extra = session.deliveries.iter().find_map(|(tag, publish)| {
            let reason = wrong_options(evidence, session, *tag, publish);
            Some((*tag, reason.or_else(|| extra_delivery(evidence, session, *tag, publish))?))
        });
        Some(violation(session.client, extra.or_else(|| reordering(evidence, session))?))
    };
    altered.or_else(|| evidence.sessions.iter().find_map(of_session)).or_else(|| unexpired_session(evidence))
}

/// How a message that `client` received at the time `at` differs from the published message.
fn alteration(
    evidence: &BackupHistories<'_, '_>,
    client: ClientIndex,
    publish: &Publish,
    at: Instant,
) -> Option<&'static str> {
    let source = evidence.source;
    let tag = publish.tag()?;
    let Some(message) = source.published.get(&tag).filter(|it| it.first().index < evidence.ended) else {
        let is_from_operator = source.faults.admin.messages().any(|(request, message)| {
            request.submitted < evidence.ended && message.tag == Some(tag) && *message.topic == *publish.topic
        });
        return (!is_from_operator).then_some("although it was not published before the backup ended");
    };
    evidence.source.cases.judged("message contents");
    if *publish.topic != *message.topic.as_str() {
        return Some("with another topic");
    }
    let EventKind::Sent { packet: Packet::Publish(original), .. } =
        &source.record(message.first().index).kind
    else {
        return None;
    };
    if publish.payload != original.payload {
        return Some("with another payload");
    }
    if evidence.target.scenario.clients[client.index()].version == Version::V311 {
        return None;
    }
    if !have_equal_properties(original, publish) || publish.expiry_s.is_some() != message.expiry_s.is_some() {
        return Some("with other properties");
    }
    // The broker started the interval before its acknowledgement. A resend starts another one.
    let acknowledged = message.acknowledged.filter(|it| *it < evidence.ended)?;
    let (left_s, interval_s) = publish.expiry_s.zip(message.expiry_s)?;
    let started =
        source.at(acknowledged) + source.faults.clock_slack() * 2 + evidence.wall_error() + EXPIRY_MARGIN;
    // A lifetime pauses while the request that restores the message is in transit or retried.
    let age_s = evidence.source_time(at).saturating_since(started + evidence.restore_duration).as_secs();
    evidence.source.cases.judged("message lifetimes");
    // A message in flight is retransmitted after its expiry. The reader gets only retained messages then.
    let is_wrong = match u64::from(interval_s).checked_sub(age_s) {
        Some(most_s) => u64::from(left_s) > most_s.max(1),
        None => left_s > 1 || (client == evidence.reader && publish.retain),
    };
    is_wrong.then_some("with too long a lifetime")
}

/// Checks the QoS, the RETAIN flag and the Subscription Identifier of a delivery.
fn wrong_options(
    evidence: &BackupHistories<'_, '_>,
    session: &Session<'_, '_>,
    tag: MessageId,
    publish: &Publish,
) -> Option<&'static str> {
    let sub = evidence.only_sub(session, &TopicName::parse(publish.topic.clone()).ok()?)?;
    let (_, granted) = sub.granted()?;
    let published = evidence.source.published.get(&tag).map(|message| (message.qos, message.retain));
    let (qos, retain) =
        published.or_else(|| evidence.sent_to_target.get(&tag).map(|it| (it.qos, it.retain)))?;
    let mut drops = evidence.source.drops.get(&(None, tag)).into_iter().flatten();
    let keeps_retain =
        sub.options.retain_as_published && !drops.any(|(_, reason)| *reason == DropReason::RetainedFull);
    evidence.source.cases.judged("subscription options");
    if publish.qos != qos.min(granted) {
        Some("with another QoS than its subscription has")
    } else if publish.subscription_ids != sub.id.as_slice() {
        Some("with another Subscription Identifier")
    } else if (publish.retain && !retain) || (!publish.retain && retain && keeps_retain) {
        Some("with another RETAIN flag")
    } else {
        None
    }
}

fn extra_delivery(
    evidence: &BackupHistories<'_, '_>,
    session: &Session<'_, '_>,
    tag: MessageId,
    publish: &Publish,
) -> Option<&'static str> {
    let (source, target) = (evidence.source, &evidence.target.scenario);
    let topic = TopicName::parse(publish.topic.clone()).ok()?;
    let message = source.published.get(&tag);
    let is_own =
        !publish.retain && message.is_some_and(|it| it.client_id == Some(session.lifetime.client_id));
    let matches = |sub: &SubscribedFilter<'_>| sub.matches(&topic) && !(is_own && sub.options.no_local);
    if !evidence.subs(session.lifetime).any(matches) {
        // The lost records may have created sessions, so a later SUBSCRIBE can be replayed for another session.
        let is_guessed = evidence.guarantee.records > 0;
        let is_wrong = is_judged!(source, "deliveries", is_guessed => "a salvage reported lost records");
        return is_wrong.then_some("although no subscription matches");
    }
    let message = message?;
    if !is_judged!(evidence.source, "deliveries",
        !is_published_once(evidence, message) => "the message is a will, or was resent",
        !is_queued_once(evidence, session, message) => "several filters match, or a loss was reported",
    ) {
        return None;
    }
    let receipt = session.receipt(tag);
    let keeps_packet_ids = evidence.target.clients_keep_state
        && (target.placement() == source.scenario.placement()
            || (target.shards(), source.scenario.shards()) == (1, 1));
    if receipt.from_target > 1 {
        Some("more than once")
    } else if receipt.released.is_some_and(|released| released < evidence.began) {
        Some("although the original cluster had sent its PUBREL before the backup began")
    } else if receipt.acknowledged.is_some_and(|ack| is_committed(evidence, ack)) {
        Some("although its acknowledgement was committed before the backup began")
    } else if keeps_packet_ids
        && publish.qos == QoS::ExactlyOnce
        && receipt.from_source > 0
        && !receipt.is_refused
    {
        Some("with QoS 2, although the original cluster had already delivered the message")
    } else {
        None
    }
}

/// Whether one publish of `message` leaves at most one copy in the restored queue of `session`. A SUBSCRIBE
/// can add a copy of a retained message, and a replay past lost records ignores acknowledgements.
fn is_queued_once(
    evidence: &BackupHistories<'_, '_>,
    session: &Session<'_, '_>,
    message: &Publication<'_>,
) -> bool {
    let mut matching = evidence.subs(session.lifetime).filter(|sub| sub.matches(&message.topic));
    matching.next().is_some_and(|first| matching.all(|other| other.filter == first.filter))
        && !(message.retain && session.keeps_retain_flag)
        && evidence.guarantee.records == 0
        && evidence.guarantee.covers_topic(&message.topic)
}

/// Whether a broker must have queued `message` at most once.
fn is_published_once(evidence: &BackupHistories<'_, '_>, message: &Publication<'_>) -> bool {
    let is_resent = message.sent.iter().filter(|sending| sending.index < evidence.ended).count() > 1
        || evidence.sent_to_target.contains_key(&message.tag);
    message.will_of.is_none()
        && (!is_resent || (message.qos == QoS::ExactlyOnce && evidence.source.sent_in_one_session(message)))
}

/// Whether the original cluster surely committed the acknowledgement at `ack` before the backup began.
fn is_committed(evidence: &BackupHistories<'_, '_>, ack: RecordIndex) -> bool {
    let source = evidence.source;
    let deadline = source.at(ack) + COMMIT_DELAY;
    let conn = &source.conns[&source.record(ack).kind.conn().expect("a packet has a connection")];
    deadline < source.at(evidence.began)
        && source.faults.windows.iter().all(|window| deadline < window.from)
        && !source.scenario.is_throttled()
        && deadline < conn.kept_until
        && source.scenario.clients[conn.client.index()].conduct.answers_in_order
}

/// The messages of one publisher, topic and QoS keep their order. \[MQTT-4.6.0-5\]
fn reordering(
    evidence: &BackupHistories<'_, '_>,
    session: &Session<'_, '_>,
) -> Option<(MessageId, &'static str)> {
    let mut latest: BTreeMap<_, &Publication<'_>> = BTreeMap::new();
    session.deliveries.iter().find_map(|(tag, _)| {
        let message = evidence.source.published.get(tag).filter(|it| {
            // An abandoned publish can arrive late, and a shared message can come from another member.
            let is_shared =
                evidence.subs(session.lifetime).any(|sub| sub.is_shared() && sub.matches(&it.topic));
            is_published_once(evidence, it)
                && is_queued_once(evidence, session, it)
                && it.acknowledged.is_some()
                && !is_shared
        })?;
        let previous = latest.entry((tag.publisher, &message.topic, message.qos)).or_insert(message);
        if previous.tag.number <= tag.number {
            *previous = message;
            return None;
        }
        let is_wrong = !may_be_resent_after_refusal(evidence, message, previous.first().index)
            && !evidence.source.was_withheld(session.lifetime, *tag, 0..evidence.ended);
        is_wrong.then_some((*tag, "after a later message of the same publisher and topic"))
    })
}

/// Whether a full queue of the original cluster may have refused `message`, and its publisher resent it after
/// the record `later`. A restored cluster does not know of that refusal.
fn may_be_resent_after_refusal(
    evidence: &BackupHistories<'_, '_>,
    message: &Publication<'_>,
    later: RecordIndex,
) -> bool {
    let first = message.first().index;
    let is_resent =
        message.sent.iter().skip(1).any(|sending| (later..evidence.ended).contains(&sending.index))
            || evidence.sent_to_target.contains_key(&message.tag);
    is_resent
        && first < later
        && later < evidence.ended
        && may_have_refused(evidence.source, first, evidence.ended)
}

/// Finds a session that outlived its expiry interval in the restored cluster.
fn unexpired_session(evidence: &BackupHistories<'_, '_>) -> Option<Violation> {
    let source = evidence.source;
    source.by_client_id.iter().find_map(|(client_id, conns)| {
        let conns = conns.iter().map(|conn| &source.conns[conn]);
        let conns: Vec<_> = conns.filter(|conn| conn.opened < evidence.ended).collect();
        let (client, longest_s) = (conns.first()?.client, conns.iter().map(|conn| conn.expiry_s().1).max()?);
        let connack = evidence.connack(client).filter(|_| evidence.has_elapsed(longest_s))?;
        // A session that is rebuilt from its queues has no expiry.
        let has_losses = !evidence.guarantee.is_complete;
        let is_wrong = is_judged!(evidence.source, "expired sessions", has_losses => "a loss was reported")
            && connack.session_present;
        let message = format!("the restored cluster kept the session '{client_id}' beyond its {longest_s} s");
        is_wrong.then(|| evidence.violation(client, message))
    })
}
