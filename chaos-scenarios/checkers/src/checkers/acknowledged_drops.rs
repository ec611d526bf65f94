//! Checks that a publish is not acknowledged if all who want it must drop it (checker 99).

use super::cases::is_judged;
use super::causes::is_bridged;
use super::{Checker, Violation, if_durable};
use crate::model::{Model, Publication, RecordIndex, SessionLifetime, SubscribedFilter};
use broker_core::event::DropReason;
use broker_core::time::Duration;
use sim::history::QoS;

/// Exemptions:
/// - Runs that may lose acknowledged data, runs outside the simulator, and runs in which `backlog.when_full`
///   allows drops.
/// - A message that may predate feature level 7, was sent more than once, or is on a topic of the archive.
/// - The queue of a session that may be clean or subscribes with QoS 0, and of a group with such a member.
/// - The queue of a session that may not read one of its topics, because a locked queue refuses nothing.
/// - In a federated architecture, a queue at another node than the publisher's.
pub(super) const QUEUED_OR_REFUSED: Checker = Checker {
    number: 99,
    name: "QueuedOrRefused",
    statement: "a full durable queue drops an acknowledged message only if another queue or a connected subscriber takes it",
    clause: "ours",
    check: |model| {
        if_durable(model, || {
            if !model.faults.has_exact_timing() {
                model.cases.exempt_run("another engine than the simulator");
                return None;
            }
            if !model.scenario.refuses_when_full() {
                model.cases.exempt_run("`backlog.when_full` allows drops");
                return None;
            }
            untaken_message(model)
        })
    },
};

/// How long a shard may count a subscriber as connected after its gateway has noticed the end of the connection.
const UNSUBSCRIBE_DELAY: Duration = Duration::from_secs(1);

fn untaken_message(model: &Model<'_>) -> Option<Violation> {
    model.drops.iter().find_map(|(&(queue, tag), drops)| {
        let (index, _) = drops.iter().find(|(_, reason)| *reason == DropReason::QueueFull)?;
        let (queue, message) = (queue?, model.published.get(&tag)?);
        let (sent, acknowledged) = (message.first().index, message.acknowledged?);
        let subs = model.sessions().flat_map(|(lifetime, subs, _)| subs.iter().map(move |sub| (lifetime, sub)));
        let subs: Vec<_> = subs.filter(|(_, sub)| sub.matches(&message.topic)).collect();
        let owners = || subs.iter().filter(|(lifetime, sub)| lifetime.client_id == queue || queue_of(lifetime, sub) == queue);
        let is_remote = |lifetime: &SessionLifetime<'_>| {
            lifetime.conns.iter().any(|it| model.conns[it].node != model.conns[&message.first().conn].node)
        };
        let is_judged = is_judged!(model, "drops from full queues",
            !model.has_lossless_queues(sent) => "the message may predate feature level 7",
            message.sent.len() > 1 => "the message was resent",
            model.archive.may_record(message.topic.as_str()) => "the archive may have taken the message",
            owners().next().is_none() || owners().any(|(lifetime, sub)| !has_durable_queue(model, lifetime, sub))
                => "a session may be clean, or subscribes with QoS 0",
            message.retain && owners().any(|(_, sub)| sub.granted().is_none_or(|(granted, _)| granted > sent))
                => "the queue may have dropped a retained message of a later subscription",
            owners().any(|(lifetime, _)| may_be_denied(model, lifetime))
                => "a session may not read the topic, or its queue may be locked",
            !model.faults.has_single_session_store() && owners().any(|(lifetime, _)| is_remote(lifetime))
                => "the queue may be at another node",
        );
        let is_taken = || {
            is_taken_by_bridge(model, message)
                || subs.iter().any(|(lifetime, sub)| may_take(model, lifetime, sub, message, acknowledged))
        };
        (is_judged && !is_taken()).then(|| {
            let what = format!(
                "{tag} was acknowledged, although the full queue of '{queue}' dropped it and nobody else took it"
            );
            Violation::at(model, acknowledged, what).about(tag).after([sent, *index])
        })
    })
}

fn is_taken_by_bridge(model: &Model<'_>, message: &Publication<'_>) -> bool {
    let mut drops = model.drops.iter().filter(|((queue, tag), _)| {
        *tag == message.tag && queue.is_some_and(|queue| queue.starts_with("$bridge/"))
    });
    is_bridged(model, &message.topic)
        && !drops.any(|(_, drops)| drops.iter().any(|(_, reason)| *reason == DropReason::QueueFull))
}

/// Whether `lifetime` ever lacked the permission to read a message that one of its subscriptions matches.
pub(super) fn may_be_denied(model: &Model<'_>, lifetime: &SessionLifetime<'_>) -> bool {
    let is_denied = |message: &Publication<'_>| {
        model.subs_of(lifetime.no).iter().any(|sub| sub.matches(&message.topic))
            && !model.may_always_read(lifetime.client_id, &message.topic)
    };
    !model.scenario.acl.is_empty() && model.published.values().any(is_denied)
}

/// The name of the queue in which the messages of `sub` wait.
fn queue_of<'a>(lifetime: &SessionLifetime<'a>, sub: &SubscribedFilter<'a>) -> &'a str {
    if sub.is_shared() { &sub.options.filter } else { lifetime.client_id }
}

fn has_durable_queue(model: &Model<'_>, lifetime: &SessionLifetime<'_>, sub: &SubscribedFilter<'_>) -> bool {
    sub.options.qos > QoS::AtMostOnce && lifetime.conns.iter().all(|it| model.conns[it].expiry_s().0 > 0)
}

/// Whether `sub` may have put `message` into a queue, or its client may have been connected, before the record
/// `acknowledged`.
fn may_take<'a>(
    model: &Model<'a>,
    lifetime: &SessionLifetime<'a>,
    sub: &SubscribedFilter<'a>,
    message: &Publication<'_>,
    acknowledged: RecordIndex,
) -> bool {
    let sent_at = model.at(message.first().index);
    let is_full = |queue| {
        let mut drops = model.drops.get(&(Some(queue), message.tag)).into_iter().flatten();
        drops.any(|(_, reason)| *reason == DropReason::QueueFull)
    };
    let mut conns = lifetime.conns.iter().map(|it| &model.conns[it]);
    let is_queued = sub.options.qos > QoS::AtMostOnce
        || model.queues_qos0(message)
        || !model.faults.has_single_session_store();
    let may_exist = conns.any(|conn| {
        (is_queued && conn.expiry_s().1 > 0)
            || conn.settled_at(&model.faults).is_none_or(|at| sent_at < at + UNSUBSCRIBE_DELAY)
    });
    // A federated node assigns the messages of a group directly to the queue of a member.
    let is_dropped = is_full(queue_of(lifetime, sub))
        || (!model.faults.has_single_session_store() && is_full(lifetime.client_id));
    // The drop may concern the retained copy for a later SUBSCRIBE.
    let is_received =
        || model.deliveries_of(lifetime.no).iter().any(|it| it.tag == Some(message.tag) && !it.retained);
    may_exist
        && sub.perhaps(message.first().index, acknowledged)
        && (!(is_dropped && has_durable_queue(model, lifetime, sub)) || is_received())
}
