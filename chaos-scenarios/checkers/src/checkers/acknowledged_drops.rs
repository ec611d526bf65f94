//! Checks that a publish is not acknowledged if all who want it must drop it (checker 99).

use super::cases::is_judged;
use super::{Checker, Violation, if_durable};
use crate::model::{Model, Published, RecordIndex, SessionLifetime, Sub};
use broker_core::event::DropReason;
use broker_core::time::Duration;
use sim::history::Qos;

/// Exemptions:
/// - Runs that may lose acknowledged data, runs outside the simulator, and runs in which `backlog.when_full`
///   allows drops.
/// - A message that may predate feature level 7, or was sent more than once.
/// - The queue of a session that may be clean or subscribes with QoS 0, and of a group with such a member.
/// - The queue of a session that may not read one of its topics, because a locked queue refuses nothing.
/// - In a federated architecture, a queue at another node than the publisher's.
pub(super) const TAKEN_OR_REFUSED: Checker = Checker {
    number: 99,
    name: "TakenOrRefused",
    statement: "a full durable queue drops an acknowledged message only if another queue or a connected subscriber takes it",
    clause: "ours",
    check: |model| {
        if_durable(model, || {
            if !model.ground.has_exact_timing() {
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
        let (place, _) = drops.iter().find(|(_, reason)| *reason == DropReason::QueueFull)?;
        let (queue, message) = (queue?, model.published.get(&tag)?);
        let (sent, acknowledged) = (message.first().place, message.acknowledged?);
        let subs = model.sessions().flat_map(|(life, subs, _)| subs.iter().map(move |sub| (life, sub)));
        let subs: Vec<_> = subs.filter(|(_, sub)| sub.matches(&message.topic)).collect();
        let owners = || subs.iter().filter(|(life, sub)| life.client_id == queue || queue_of(life, sub) == queue);
        let is_remote = |life: &SessionLifetime<'_>| {
            life.conns.iter().any(|it| model.conns[it].node != model.conns[&message.first().conn].node)
        };
        let is_judged = is_judged!(model, "drops from full queues",
            !model.has_lossless_queues(sent) => "the message may predate feature level 7",
            message.sent.len() > 1 => "the message was resent",
            owners().next().is_none() || owners().any(|(life, sub)| !has_durable_queue(model, life, sub))
                => "a session may be clean, or subscribes with QoS 0",
            message.retain && owners().any(|(_, sub)| sub.granted().is_none_or(|(granted, _)| granted > sent))
                => "the queue may have dropped a retained message of a later subscription",
            owners().any(|(life, _)| may_be_denied(model, life))
                => "a session may not read the topic, or its queue may be locked",
            !model.ground.has_single_session_store() && owners().any(|(life, _)| is_remote(life))
                => "the queue may be at another node",
        );
        let is_taken = || subs.iter().any(|(life, sub)| may_take(model, life, sub, message, acknowledged));
        (is_judged && !is_taken()).then(|| {
            let what = format!(
                "{tag} was acknowledged, although the full queue of '{queue}' dropped it and nobody else took it"
            );
            Violation::at(model, acknowledged, what).about(tag).after([sent, *place])
        })
    })
}

/// Whether `life` ever lacked the permission to read a message that one of its subscriptions matches.
pub(super) fn may_be_denied(model: &Model<'_>, life: &SessionLifetime<'_>) -> bool {
    let is_denied = |message: &Published<'_>| {
        model.subs_of(life.no).iter().any(|sub| sub.matches(&message.topic))
            && !model.may_always_read(life.client_id, &message.topic)
    };
    !model.scenario.acl.is_empty() && model.published.values().any(is_denied)
}

/// The name of the queue in which the messages of `sub` wait.
fn queue_of<'a>(life: &SessionLifetime<'a>, sub: &Sub<'a>) -> &'a str {
    if sub.is_shared() { &sub.options.filter } else { life.client_id }
}

fn has_durable_queue(model: &Model<'_>, life: &SessionLifetime<'_>, sub: &Sub<'_>) -> bool {
    sub.options.qos > Qos::AtMostOnce && life.conns.iter().all(|it| model.conns[it].expiry_s().0 > 0)
}

/// Whether `sub` may have put `message` into a queue, or its client may have been connected, before the record
/// `acknowledged`.
fn may_take<'a>(
    model: &Model<'a>,
    life: &SessionLifetime<'a>,
    sub: &Sub<'a>,
    message: &Published<'_>,
    acknowledged: RecordIndex,
) -> bool {
    let sent_at = model.at(message.first().place);
    let is_full = |queue| {
        let mut drops = model.drops.get(&(Some(queue), message.tag)).into_iter().flatten();
        drops.any(|(_, reason)| *reason == DropReason::QueueFull)
    };
    let mut conns = life.conns.iter().map(|it| &model.conns[it]);
    let may_exist = conns.any(|conn| {
        conn.expiry_s().1 > 0
            || conn.settled_at(&model.ground).is_none_or(|at| sent_at < at + UNSUBSCRIBE_DELAY)
    });
    // A federated node assigns the messages of a group directly to the queue of a member.
    let is_dropped =
        is_full(queue_of(life, sub)) || (!model.ground.has_single_session_store() && is_full(life.client_id));
    may_exist
        && sub.perhaps(message.first().place, acknowledged)
        && !(is_dropped && has_durable_queue(model, life, sub))
}
