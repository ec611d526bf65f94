//! Bridged sites agree on their retained messages (checker 89).

use crate::checkers::cases::is_judged;
use crate::checkers::{Checker, Violation, if_durable};
use crate::model::bridges::BridgeHistory;
use crate::model::{Model, RecordIndex, RetainedWrite};
use broker_core::TopicName;
use broker_core::event::{DropReason, Event};
use broker_core::time::Instant;
use sim::history::{DeadLetterAction, MessageId, QoS};
use sim::scenario::{Architecture, FaultKind};

/// Exemptions:
/// - Runs that may lose acknowledged data, or whose bridges do not settle.
/// - Topics that are written at several sites or by a will, or on which a broker has recorded a dropped or
///   refused message. A write after which a bridge's queue has dropped unnamed messages from its disk.
/// - Topics with an expiry interval, except that a replaced message without one must be gone if all writes
///   were queued, with one QoS, by a bridge at their own site.
/// - A last message that was dead-lettered, and topics with a resent dead letter, which may replace a newer
///   value. A deletion on a topic whose filter was removed.
/// - A last message with QoS 0, unless it is outgoing, no node was disturbed from 2 s before it, and no
///   established connection failed later. An older, queued message may replace it if a node lacks a replica.
/// - An older message with a lower QoS, because MQTT orders only within a QoS: a QoS 1 message is processed
///   again if resent, and a QoS 0 message can wait for a congested bridge.
pub(in crate::checkers) const BRIDGE_RETAINED: Checker = Checker {
    number: 89,
    name: "BridgeRetained",
    statement: "in the end, every site to which a topic is bridged retains the topic's latest message, or none after a deletion",
    clause: "ours",
    check: |model| {
        if_durable(model, || {
            let bridges = BridgeHistory::of(model)?;
            model.writes.iter().find_map(|(topic, writes)| check_topic(model, &bridges, topic, writes))
        })
    },
};

const TOPICS: &str = "retained topics at another site";

fn check_topic(
    model: &Model<'_>,
    bridges: &BridgeHistory<'_, '_>,
    topic: &str,
    writes: &[RetainedWrite],
) -> Option<Violation> {
    let (home, end) = (bridges.site(writes[0].client), model.faults.end?);
    let value_at = |site, topic: &str| {
        Some(bridges.retained.get(&site)?.get(topic).and_then(|it| MessageId::parse(it.as_bytes())))
    };
    let describe =
        |value: Option<MessageId>| value.map_or_else(|| "no message".to_owned(), |tag| tag.to_string());
    let (latest, name) = (value_at(home, topic)?, bridges.map(topic, home, home)?);
    let is_unordered =
        |it: &RetainedWrite| bridges.site(it.client) != home || it.will || it.expiry_s.is_some();
    if writes.iter().any(is_unordered) {
        model.cases.exempt(TOPICS, "several sites, a will or an expiry change the topic");
        return check_replaced(model, bridges, topic, writes, end);
    }
    // The writes that can have produced `latest`. Several deletions look alike.
    let is_replaced =
        |it: &RetainedWrite| writes.iter().any(|later| later.surely_done(end) && it.surely_before(later));
    let sources: Vec<&RetainedWrite> =
        writes.iter().filter(|it| it.tag == latest && !is_replaced(it)).collect();
    let Some(source) = sources.iter().min_by_key(|it| it.qos) else {
        let is_stale = latest.is_some() || writes.iter().any(|it| it.surely_done(end));
        let what = format!("'{topic}' retains {} at its own site, despite a later write", describe(latest));
        return (is_stale && !has_drop(model, &[&name], None))
            .then(|| Violation::at(model, end, what).about(latest));
    };
    let qos = source.qos.min(bridges.qos);
    for site in bridges.retained.keys().copied().filter(|site| *site != home) {
        let Some(mapped) = bridges.map(topic, home, site) else { continue };
        let value = value_at(site, mapped.as_str())?;
        let is_older = |wanted: &dyn Fn(QoS) -> bool| {
            value != latest && writes.iter().any(|it| it.tag == value && wanted(it.qos.min(bridges.qos)))
        };
        let mut letters = bridges.letters.iter().filter(|letter| letter.topic == topic);
        let is_judged = is_judged!(model, TOPICS,
            has_drop(model, &[&name, &mapped], Some(latest)) => "a broker recorded a drop",
            letters.any(|it| it.tag == latest || it.fate == DeadLetterAction::Resent) => "a dead letter",
            latest.is_none() && bridges.is_narrowed(&name, home) => "a deletion while the filter was removed",
            qos == QoS::AtMostOnce && !keeps_qos0(model, bridges, home, site, model.at(source.first()))
                => "a QoS 0 message may be lost",
            qos == QoS::AtMostOnce && is_older(&|qos| qos != QoS::AtMostOnce) && may_lack_replica(model, home)
                => "the bridge's node may have no replica",
            is_older(&|older| older < qos) => "MQTT orders only within a QoS",
        );
        if is_judged && value != latest {
            let what = format!(
                "site {} retains {} on '{topic}', but site {} retains {} on '{mapped}'",
                home + 1,
                describe(latest),
                site + 1,
                describe(value)
            );
            return Some(Violation::at(model, end, what).about(latest).after([source.first()]));
        }
    }
    None
}

/// Finds a site that still retains a replaced message without an expiry interval.
fn check_replaced(
    model: &Model<'_>,
    bridges: &BridgeHistory<'_, '_>,
    topic: &str,
    writes: &[RetainedWrite],
    end: RecordIndex,
) -> Option<Violation> {
    let home = bridges.site(writes[0].client);
    let is_queued = |it: &RetainedWrite| {
        !it.will
            && (bridges.site(it.client), it.qos, it.sent.len()) == (home, writes[0].qos, 1)
            && it.qos != QoS::AtMostOnce
            && it.tag.and_then(|tag| model.published.get(&tag)).is_some_and(|it| bridges.must_queue(it))
    };
    if !writes.iter().all(is_queued) || bridges.letters.iter().any(|letter| letter.topic == topic) {
        return None;
    }
    let mut sites =
        bridges.retained.iter().filter(|(site, _)| **site != home && (home == 0 || bridges.both_dial));
    sites.find_map(|(site, retained)| {
        let mapped = bridges.map(topic, home, *site)?;
        model.cases.judged("expiring retained topics at another site");
        let is_dropped = model.history.events().any(|(.., event)| {
            matches!(event, Event::Dropped { topic: name, reason, .. }
                if *reason != DropReason::Expired && [topic, mapped.as_str()].contains(&&**name))
        });
        let value = MessageId::parse(retained.get(mapped.as_str())?.as_bytes())?;
        let old = writes.iter().find(|it| it.tag == Some(value) && it.expiry_s.is_none() && !is_dropped)?;
        let newer = writes.iter().find(|it| it.surely_done(end) && old.surely_before(it))?;
        let what = format!("site {} retains {value} on '{mapped}', despite a later write", site + 1);
        Some(Violation::at(model, end, what).about(value).after([old.first(), newer.first()]))
    })
}

/// Whether a node has recorded that it dropped a message on one of `topics`, for all sessions or for a
/// bridge. `value` selects the message by its tag.
fn has_drop(model: &Model<'_>, topics: &[&TopicName], value: Option<Option<MessageId>>) -> bool {
    model.history.events().any(|(.., event)| match event {
        Event::Dropped { client_id, topic, payload, .. } => {
            topics.iter().any(|name| name.text() == topic)
                && value.is_none_or(|value| value == MessageId::parse(payload))
                && client_id.as_ref().is_none_or(|id| !model.by_client_id.contains_key(&**id))
        }
        _ => false,
    })
}

/// Whether a bridge must forward a retained QoS 0 message that was published at `sent_at`.
fn keeps_qos0(
    model: &Model<'_>,
    bridges: &BridgeHistory<'_, '_>,
    from: usize,
    to: usize,
    sent_at: Instant,
) -> bool {
    let windows = &model.faults.windows;
    let faults_end_at = windows.iter().map(|window| window.until).max().unwrap_or_default();
    // A connection can also lose messages before it counts as established.
    let fails_unprovoked = model
        .history
        .events()
        .any(|(at, _, event)| at > faults_end_at.max(sent_at) && matches!(event, Event::BridgeFailed { .. }));
    (from == 0 || (to == 0 && bridges.both_dial))
        && bridges.undisturbed_from().is_some_and(|at| at <= sent_at)
        && windows.iter().all(|window| window.from < sent_at)
        && bridges.connections.iter().all(|it| it.failed.is_none_or(|failed| model.at(failed) < sent_at))
        && !fails_unprovoked
}

/// Whether some node of `site` may have no replica of a shard.
fn may_lack_replica(model: &Model<'_>, site: usize) -> bool {
    let scenario = model.scenario;
    let Architecture::Ownership { replicas, .. } = scenario.architecture else { return false };
    let changes = scenario.faults.iter().filter_map(|fault| match fault.kind {
        FaultKind::SetReplicas { replicas } => Some(replicas),
        _ => None,
    });
    let nodes = scenario.topology.nodes.iter().filter(|spec| scenario.site_of(spec.node) == site);
    nodes.count() > changes.fold(replicas, u8::min).into()
}
