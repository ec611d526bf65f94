//! The causes of the refusals that `backlog.when_full` adds.

use super::budget;
use super::conditions::FaultIndex;
use super::period::Period;
use crate::model::bridges::BridgeHistory;
use crate::model::{Conn, Model, RecordIndex, SessionLifetime, SubscribedFilter};
use broker_core::time::Instant;
use broker_core::{TopicFilter, TopicName};
use sim::history::{EventKind, Packet, Publish, QoS};
use sim::scenario::{BrokerOption, FaultKind};

const QUOTA_EXCEEDED: u8 = 0x97;

/// Whether the nodes refuse publishes for a full queue, and `publish` may have met one in `period`.
pub(super) fn may_refuse(cx: &FaultIndex<'_, '_>, publish: &Publish, period: Period) -> bool {
    publish.qos != QoS::AtMostOnce && may_refuse_topic(cx, &publish.topic, period)
}

fn may_refuse_topic(cx: &FaultIndex<'_, '_>, topic: &str, period: Period) -> bool {
    let model = cx.model;
    let Ok(topic) = TopicName::parse(topic.into()) else { return false };
    if !model.scenario.refuses_when_full() {
        return false;
    }
    model.sessions().any(|(lifetime, subs, _)| {
        let reliable = subs.iter().filter(|sub| sub.options.qos != QoS::AtMostOnce);
        reliable.filter(|sub| sub.matches(&topic) && model.at(sub.requested) <= period.until).any(|sub| {
            match sub.is_shared() {
                true => may_be_full(cx, Some(&sub.options.filter), period),
                false => {
                    lifetime.conns.iter().any(|it| model.conns[it].expiry_s().1 > 0)
                        && may_be_full(cx, Some(lifetime.client_id), period)
                        && !fits_in_shard(cx, lifetime.client_id, &topic, period)
                }
            }
        })
    }) || (is_bridged(model, &topic) && may_be_full(cx, None, period))
        || (model.archive.may_record(topic.as_str())
            && (model.archive.may_have_stopped(period.until) || may_be_full(cx, None, period)))
}

/// Whether a full queue may have refused the operator's message on `topic` between these times.
pub(in crate::checkers) fn may_refuse_operator(
    model: &Model<'_>,
    topic: &str,
    (from, until): (Instant, Instant),
) -> bool {
    may_refuse_topic(&FaultIndex::new(model), topic, Period::new(from, until))
}

/// Whether a subscriber surely took the messages on `topic` in `period`, so that the default policy forbids their
/// refusal. `sub` was in force throughout.
pub(super) fn is_surely_taken(
    cx: &FaultIndex<'_, '_>,
    lifetime: &SessionLifetime<'_>,
    sub: &SubscribedFilter<'_>,
    topic: &TopicName,
    period: Period,
) -> bool {
    let model = cx.model;
    let mut conns = lifetime.conns.iter().map(|it| &model.conns[it]);
    let mut requests = model.subs_of(lifetime.no).iter().filter(|other| other.filter == sub.filter);
    let is_kept = conns.clone().all(|conn| conn.expiry_s().0 > 0)
        || (conns.all(|conn| conn.expiry_s().1 == 0) && !cx.is_disrupted(period));
    is_kept
        && requests.all(|it| it.options.qos != QoS::AtMostOnce)
        && !may_be_full(cx, Some(lifetime.client_id), period)
        && !sub.is_shared()
        && !model.scenario.has_option(BrokerOption::RefuseWhenFull)
        && model.may_always_read(lifetime.client_id, topic)
}

/// Whether `publish` could have overtaken an earlier one on its connection that a full queue has refused.
pub(super) fn follows_refusal(
    cx: &FaultIndex<'_, '_>,
    conn: &Conn<'_>,
    publish: &Publish,
    sent: RecordIndex,
) -> bool {
    let model = cx.model;
    model.published.values().filter(|it| *it.topic.as_str() == *publish.topic).any(|earlier| {
        let Some((answered, QUOTA_EXCEEDED)) = earlier.refused else { return false };
        // A clean session's later publishes are exempt once its gateway knows of the refusal.
        (sent < answered || conn.expiry_s().1 > 0)
            && earlier.sent.iter().any(|sending| {
                let period = Period::new(model.at(sending.index), model.at(answered));
                sending.conn == conn.id && sending.index < sent && may_refuse(cx, publish, period)
            })
    })
}

/// Whether the queue of a bridge of the first site takes `topic`. That site is also judged on its own, with the
/// bridge's rules but without the other sites.
pub(in crate::checkers) fn is_bridged(model: &Model<'_>, topic: &TopicName) -> bool {
    if let Some(bridges) = BridgeHistory::of(model) {
        return bridges.map(topic.as_str(), 0, 1).is_some();
    }
    let selects =
        |filter: &String| TopicFilter::parse(&filter.as_str().into()).is_ok_and(|it| it.matches(topic));
    model.scenario.faults.iter().any(|fault| {
        matches!(&fault.kind, FaultKind::BridgeRules { outgoing, .. } if outgoing.iter().any(selects))
    })
}

/// Whether a full queue may have refused the PUBLISH of the record `sent` before the record `until`.
pub(in crate::checkers) fn may_have_refused(
    model: &Model<'_>,
    sent: RecordIndex,
    until: RecordIndex,
) -> bool {
    let EventKind::Sent { packet: Packet::Publish(publish), .. } = &model.record(sent).kind else {
        return false;
    };
    model.scenario.refuses_when_full()
        && may_refuse(&FaultIndex::new(model), publish, Period::new(model.at(sent), model.at(until)))
}

/// Whether the queue of a client or group may have reached its limits or the disk budget. For the queue of a
/// bridge or of the archive, everything sent so far counts.
fn may_be_full(cx: &FaultIndex<'_, '_>, name: Option<&str>, period: Period) -> bool {
    let (backlogs, bytes_max) = (cx.backlogs(), cx.limit(|limits| limits.queue_bytes_max));
    let load =
        name.and_then(|name| backlogs.of(name, period)).unwrap_or_else(|| backlogs.sent_by(period.until));
    load.messages > cx.limit(|limits| limits.queue_messages_max)
        || load.bytes > bytes_max
        || budget::may_stop(cx, name, period)
}

/// Whether the queue of `client_id` in the shard of `topic` was within the limits, and no budget adds the
/// other shards' queues to it.
fn fits_in_shard<'a>(cx: &FaultIndex<'_, 'a>, client_id: &'a str, topic: &TopicName, period: Period) -> bool {
    let scenario = cx.model.scenario;
    let load =
        cx.topic_shard(topic.as_str()).and_then(|shard| cx.backlogs().in_shard(client_id, shard, period));
    let Some(load) = load else { return false };
    load.messages <= cx.limit(|limits| limits.queue_messages_max)
        && load.bytes <= cx.limit(|limits| limits.queue_bytes_max)
        && scenario.topology.nodes.iter().all(|spec| !scenario.backlog_options(spec).policy.is_unlimited)
        && !budget::reads_broker_topics(cx.model, client_id)
}
