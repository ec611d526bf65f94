//! Checks the broker's limits on connections, subscriptions, queues and packet size (checker 39).

use super::flow::beyond;
use super::{Checker, Verdict, Violation};
use crate::model::{Conn, Model, Publication, RecordIndex, SessionLifetime, SubAckResult};
use broker_core::limits::Limits;
use sim::history::{EventKind, Packet};
use sim::scenario::{Architecture, Threshold};
use std::collections::BTreeSet;

/// Exemptions:
/// - All nodes are assumed to have the limits of the first node, except for the connections.
/// - Packet size counts only topic and payload.
/// - Subscriptions that were ever removed, or that an unanswered CONNECT may have discarded.
/// - The queue limit is checked only with messages that were published and acknowledged while the client was
///   surely offline, and is multiplied by the number of shards. Queued bytes are not checked, nor are the
///   messages of shared subscriptions, which have their own queues outside the federated architectures.
/// - The queue limit, if it applies only while the disk is nearly full.
/// - A connection counts towards the connection limit only until its last answered request.
pub(super) const LIMITS_RESPECTED: Checker = Checker {
    number: 39,
    name: "LimitsRespected",
    statement: "no client exceeds the limits on connections, subscriptions, queued messages, in-flight \
                messages and packet size",
    clause: "ours; MQTT-3.1.2-24",
    check: bounded,
};

fn bounded(model: &Model<'_>) -> Verdict {
    let Some(limits) = model.scenario.topology.nodes.first().map(|node| &node.limits) else {
        return Verdict::Unknown("the limits are unknown".to_owned());
    };
    let by_conn = model
        .conns
        .values()
        .find_map(|conn| in_flight(model, conn, limits).or_else(|| packet_size(model, conn)));
    let by_life = || {
        model.lifetimes.iter().find_map(|lifetime| {
            subscriptions(model, lifetime, limits).or_else(|| queue(model, lifetime, limits))
        })
    };
    Verdict::first(by_conn.or_else(by_life).or_else(|| connections(model)))
}

fn in_flight(model: &Model<'_>, conn: &Conn<'_>, limits: &Limits) -> Option<Violation> {
    let (index, _, count) = beyond(model, conn, limits.inflight_max)?;
    let what = format!("{count} messages are in flight, but inflight_max is {}", limits.inflight_max);
    Some(Violation::at(model, index, what))
}

fn packet_size(model: &Model<'_>, conn: &Conn<'_>) -> Option<Violation> {
    let (_, _, connect) = conn.connect?;
    let largest = connect.packet_bytes_max?;
    conn.indexes.iter().find_map(|index| match &model.record(*index).kind {
        // Topic and payload give a lower bound on the packet size.
        EventKind::Received { packet: Packet::Publish(publish), .. } => {
            let topic = if publish.topic_on_wire { publish.topic.len() } else { 0 };
            let least = publish.payload.len() + topic;
            (least as u64 > u64::from(largest)).then(|| {
                let what = format!(
                    "a PUBLISH of more than {least} bytes was delivered, \
                     but the client's Maximum Packet Size is {largest}"
                );
                Violation::at(model, *index, what).about(publish.tag())
            })
        }
        _ => None,
    })
}

fn subscriptions(model: &Model<'_>, lifetime: &SessionLifetime<'_>, limits: &Limits) -> Option<Violation> {
    let subs = model.subs_of(lifetime.no);
    let granted =
        subs.iter().filter(|sub| !sub.carried && matches!(sub.answered, Some((_, SubAckResult::Granted(_)))));
    let kept: Vec<_> = granted.filter(|sub| sub.unsubscribing.is_none()).collect();
    let filters: BTreeSet<&str> = kept.iter().map(|sub| &sub.options.filter[..]).collect();
    let last = kept.last().filter(|_| filters.len() > limits.subscriptions_max as usize)?;
    let what = format!(
        "{} subscriptions were granted, but subscriptions_max is {}",
        filters.len(),
        limits.subscriptions_max
    );
    Some(Violation::at(model, last.requested, what))
}

/// Checks the queue limit with the messages that were accepted while the client was offline and delivered
/// later, because all of them were queued at once. A shared subscription has a queue of its own.
fn queue(model: &Model<'_>, lifetime: &SessionLifetime<'_>, limits: &Limits) -> Option<Violation> {
    // In a cluster a session has a queue in each shard.
    let most = limits.queue_messages_max as usize * model.scenario.shards();
    // With a lowered margin, the scenario's limit stands for the default one, which needs a nearly full disk.
    let is_suspended = model.scenario.threshold(Threshold::BacklogMarginBytes).is_some();
    if is_suspended || model.deliveries_of(lifetime.no).len() <= most {
        return None;
    }
    let has_group_queues = !matches!(model.scenario.architecture, Architecture::Federated(_));
    let may_come_from_group = |message: &Publication<'_>| {
        has_group_queues
            && model.subs_of(lifetime.no).iter().any(|sub| sub.is_shared() && sub.matches(&message.topic))
    };
    lifetime.conns.windows(2).find_map(|pair| {
        let (before, after) = (&model.conns[&pair[0]], &model.conns[&pair[1]]);
        let settled_at = before.settled_at(&model.faults)?;
        let (asked, _, _) = after.connect?;
        let waiting = model.deliveries_of(lifetime.no).iter().filter(|delivery| {
            let message = delivery.tag.and_then(|tag| model.published.get(&tag));
            message.is_some_and(|message| {
                let sent_away = model.at(message.first().index) > settled_at;
                sent_away
                    && !may_come_from_group(message)
                    && message.acknowledged.is_some_and(|index| index < asked)
                    && !delivery.retained
                    && delivery.begins()
            })
        });
        let indexes: Vec<RecordIndex> = waiting.map(|delivery| delivery.index).collect();
        model.cases.judged("queues of absent clients");
        (indexes.len() > most).then(|| {
            let what = format!("{} messages were queued at once, but the limit is {most}", indexes.len(),);
            Violation::at(model, indexes[indexes.len() - 1], what).after([asked])
        })
    })
}

fn connections(model: &Model<'_>) -> Option<Violation> {
    let accepted: Vec<&Conn<'_>> = model.conns.values().filter(|conn| conn.accepted().is_some()).collect();
    accepted.iter().find_map(|conn| {
        let index = conn.accepted()?;
        let limits = &model.scenario.topology.nodes.iter().find(|spec| spec.node == conn.node)?.limits;
        // Count a connection as open only until its client sent the last request that was answered.
        let held = accepted.iter().filter(|other| {
            other.node == conn.node
                && other.accepted().is_some_and(|begun| begun <= index)
                && (other.id == conn.id || other.alive_at >= model.at(index))
        });
        let count = held.count();
        (count > limits.connections_max as usize).then(|| {
            let what =
                format!("{count} connections were open, but connections_max is {}", limits.connections_max);
            Violation::at(model, index, what)
        })
    })
}
