//! Checks that the broker's options have their documented effects (checker 97). The checkers of causes reject
//! a refusal without its option.

use super::acknowledged_drops::may_be_denied;
use super::cases::is_judged;
use super::{Checker, NOT_AT_REST, Violation, if_durable};
use crate::model::{Conn, Model, POLICY_DELAY, Publication};
use broker_core::FeatureLevel;
use broker_core::event::DropReason;
use broker_core::time::Instant;
use sim::history::{EventKind, Packet, QoS};
use sim::scenario::BrokerOption;

/// Exemptions:
/// - Runs that may lose acknowledged data, and runs outside the simulator.
/// - A subscription whose filter was allowed at some time between its CONNECT and its SUBACK.
/// - An upgraded message that nobody received, may have expired or has a recorded drop reason, and a session
///   that is not connected and idle at the end.
/// - `backlog.when_full` is judged only for acknowledged messages that were sent once, without RETAIN,
///   and for durable sessions without a shared or QoS 0 subscription.
/// - `refuse` lets a queue drop if its session may not read one of its topics, because a locked queue refuses nothing.
/// - `drop_oldest` may drop the newest message if the client may be connected or has a QoS 2 subscription, or
///   if the older messages of its publisher and topic are smaller.
pub(super) const OPTIONS_APPLIED: Checker = Checker {
    number: 97,
    name: "OptionsApplied",
    statement: "the broker refuses the identifiers, characters and filters that its options forbid, queues upgraded QoS 0, and handles a full queue as configured",
    clause: "ours",
    check: |model| {
        if_durable(model, || {
            if !model.faults.has_exact_timing() {
                model.cases.exempt_run("another engine than the simulator");
                return None;
            }
            [accepted_connect, accepted_character, granted_filter, lost_upgraded_message, wrong_overflow]
                .iter()
                .find_map(|check| check(model))
        })
    },
};

fn accepted_connect(model: &Model<'_>) -> Option<Violation> {
    model.conns.values().find_map(|conn| {
        let will = conn.connect?.2.will.as_ref();
        if !model.refuses_client_id(conn) && !will.is_some_and(|it| model.refuses_characters(conn, &it.topic))
        {
            return None;
        }
        model.cases.judged("forbidden CONNECT packets");
        let what = format!("connection {} was accepted with a forbidden identifier or will topic", conn.id);
        Some(Violation::at(model, conn.accepted()?, what))
    })
}

fn accepted_character(model: &Model<'_>) -> Option<Violation> {
    let is_forbidden =
        |it: &&Publication<'_>| model.refuses_characters(&model.conns[&it.first().conn], it.topic.as_str());
    model.published.values().filter(is_forbidden).find_map(|message| {
        model.cases.judged("topics with a forbidden character");
        let index = message.acknowledged.or_else(|| model.first_delivery(message.tag))?;
        let what = format!("{} was accepted, although its topic has a forbidden character", message.tag);
        Some(Violation::at(model, index, what).about(message.tag))
    })
}

fn granted_filter(model: &Model<'_>) -> Option<Violation> {
    model.subs.iter().flatten().filter(|sub| model.is_wide(sub)).find_map(|sub| {
        model.cases.judged("wide subscriptions");
        let (index, _) = sub.granted()?;
        (sub.is_shared() || !model.scenario.has_option(BrokerOption::WideSubscriptions)).then(|| {
            let what = format!(
                "the subscription to '{}' was granted, although the access rules deny it",
                sub.options.filter
            );
            Violation::at(model, index, what).after([sub.requested])
        })
    })
}

/// An upgraded message has no acknowledgement, but a delivery to any client proves that it was stored.
fn lost_upgraded_message(model: &Model<'_>) -> Option<Violation> {
    model.published.values().filter(|it| it.is_upgraded()).find_map(|message| {
        let (tag, sent, stored) = (message.tag, message.first().index, model.first_delivery(message.tag)?);
        model.sessions().find_map(|(lifetime, subs, deliveries)| {
            let mut plain = subs
                .iter()
                .filter(|it| !it.is_shared() && !it.options.no_local && it.matches(&message.topic));
            let is_due = plain.any(|sub| model.surely(lifetime.no, sub, sent, stored) > Some(QoS::AtMostOnce))
                && is_judged!(model, "upgraded messages",
                    !lifetime.at_rest => NOT_AT_REST,
                    model.may_have_expired(message, model.faults.last_at)
                        || model.was_dropped_while_alive(lifetime, tag) => "the message may have been dropped",
                );
            (is_due && deliveries.iter().all(|it| it.tag != Some(tag))).then(|| {
                let what = format!("{tag} was upgraded to QoS 1, but did not reach '{}'", lifetime.client_id);
                Violation::at(model, stored, what).about(tag).after([sent])
            })
        })
    })
}

/// The first drop from a full queue that `backlog.when_full` rules out.
fn wrong_overflow(model: &Model<'_>) -> Option<Violation> {
    let [refuses, drops_oldest] =
        [BrokerOption::RefuseWhenFull, BrokerOption::DropOldest].map(|it| model.scenario.has_option(it));
    let level = FeatureLevel::OLDEST_SERVED;
    let proposed_at = model.level_reached_at(level).or_else(|| model.supported_from(level))? + POLICY_DELAY;
    model.drops.iter().find_map(|(&(client_id, tag), drops)| {
        let &(index, DropReason::QueueFull) = drops.first()? else { return None };
        let (client_id, message) = (client_id?, model.published.get(&tag)?);
        let (first, acknowledged) = (message.first(), message.acknowledged?);
        let conns = model.by_client_id.get(client_id)?.iter().map(|id| &model.conns[id]);
        let sessions = || model.sessions().filter(|(lifetime, ..)| lifetime.client_id == client_id);
        let subs = || sessions().flat_map(|(_, subs, _)| subs);
        let sent_at = model.at(first.index);
        let is_plain = is_judged!(model, "drops from full queues",
            message.retain || message.sent.len() > 1 => "the message is retained or was resent",
            conns.clone().any(|conn| conn.expiry_s().0 == 0) => "the session may be clean",
            subs().any(|sub| sub.is_shared() || sub.options.qos == QoS::AtMostOnce)
                => "a subscription is shared or has QoS 0",
            model.announced_at(model.conns[&first.conn].node, proposed_at).is_none_or(|at| sent_at < at)
                => "the policy may not have been in force",
        );
        let why = if !is_plain {
            return None;
        } else if refuses {
            let may_be_locked = sessions().any(|(lifetime, ..)| may_be_denied(model, lifetime));
            if !is_judged!(model, "drops under refuse", may_be_locked => "the queue may be locked") {
                return None;
            }
            "its publish had to be refused".to_owned()
        } else if !drops_oldest {
            // A replica reports the drop of a new message when it applies the publish.
            let applied_at = model.announced_at(model.conns[&first.conn].node, model.at(acknowledged))?;
            (applied_at < model.at(index)).then(|| "only `drop_oldest` removes queued messages".to_owned())?
        } else {
            let mut earlier = conns.filter(|conn| conn.opened < index);
            let may_keep = subs().any(|sub| sub.options.qos == QoS::ExactlyOnce)
                || earlier.any(|conn| left_at(model, conn).is_none_or(|at| sent_at < at));
            if !is_judged!(model, "drops under drop_oldest", may_keep => "the oldest message may be in flight") {
                return None;
            }
            let later = sessions().flat_map(|(.., deliveries)| deliveries).filter(|it| it.index > index);
            let mut kept = later.filter_map(|it| model.published.get(&it.tag?));
            format!("`drop_oldest` kept the older {}", kept.find(|it| makes_room(model, it, message))?.tag)
        };
        let what = format!("{tag} was dropped from the full queue of '{client_id}', but {why}");
        Some(Violation::at(model, index, what).about(tag).after([first.index]))
    })
}

/// The time by which all shards knew that `conn` had ended.
fn left_at(model: &Model<'_>, conn: &Conn<'_>) -> Option<Instant> {
    let removed_at = conn.removed_at(&model.faults)?.max(conn.closed?.1);
    let known_at = model.announced_at(conn.node, removed_at)?;
    model.faults.is_up_throughout(conn.node, conn.opened_at, known_at).then_some(known_at)
}

/// Whether `older` precedes `message` in every queue, and is at least as large.
fn makes_room(model: &Model<'_>, older: &Publication<'_>, message: &Publication<'_>) -> bool {
    let bytes = |it: &Publication<'_>| match &model.record(it.first().index).kind {
        EventKind::Sent { packet: Packet::Publish(publish), .. } => publish.payload.len(),
        _ => 0,
    };
    (older.tag.publisher, &older.topic) == (message.tag.publisher, &message.topic)
        && !older.retain
        && older.sent.len() == 1
        && older.acknowledged.is_some_and(|index| index < message.first().index)
        && bytes(older) >= bytes(message)
}
