//! Bridged sites agree on their retained messages (checker 89).

use crate::checkers::cases::{self, is_judged};
use crate::checkers::{Checker, Violation, if_durable};
use crate::model::bridges::Bridges;
use crate::model::{Model, Write};
use broker_core::TopicName;
use broker_core::event::Event;
use broker_core::time::Instant;
use sim::history::{DeadLetterFate, Qos, Tag};
use sim::scenario::{Architecture, FaultKind};

/// Exemptions:
/// - Runs that may lose acknowledged data, or whose bridges do not settle.
/// - Topics that are written at several sites, by a will or with an expiry interval, or on which a broker has
///   recorded a dropped or refused message.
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
            let bridges = Bridges::of(model)?;
            model.writes.iter().find_map(|(topic, writes)| check_topic(model, &bridges, topic, writes))
        })
    },
};

const TOPICS: &str = "retained topics at another site";

fn check_topic(
    model: &Model<'_>,
    bridges: &Bridges<'_, '_>,
    topic: &str,
    writes: &[Write],
) -> Option<Violation> {
    let (home, end) = (bridges.site(writes[0].client), model.ground.end?);
    let value_at = |site, topic: &str| {
        Some(bridges.retained.get(&site)?.get(topic).and_then(|it| Tag::parse(it.as_bytes())))
    };
    let describe = |value: Option<Tag>| value.map_or_else(|| "no message".to_owned(), |tag| tag.to_string());
    let (latest, name) = (value_at(home, topic)?, bridges.map(topic, home, home)?);
    let is_unordered = |it: &Write| bridges.site(it.client) != home || it.will || it.expiry_s.is_some();
    if writes.iter().any(is_unordered) {
        cases::exempt(TOPICS, "several sites, a will or an expiry change the topic");
        return None;
    }
    // The writes that can have produced `latest`. Several deletions look alike.
    let is_replaced =
        |it: &Write| writes.iter().any(|later| later.surely_done(end) && it.surely_before(later));
    let sources: Vec<&Write> = writes.iter().filter(|it| it.tag == latest && !is_replaced(it)).collect();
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
        let is_older = |wanted: &dyn Fn(Qos) -> bool| {
            value != latest && writes.iter().any(|it| it.tag == value && wanted(it.qos.min(bridges.qos)))
        };
        let mut letters = bridges.letters.iter().filter(|letter| letter.topic == topic);
        let is_judged = is_judged!(TOPICS,
            has_drop(model, &[&name, &mapped], Some(latest)) => "a broker recorded a drop",
            letters.any(|it| it.tag == latest || it.fate == DeadLetterFate::Resent) => "a dead letter",
            latest.is_none() && bridges.is_narrowed(&name, home) => "a deletion while the filter was removed",
            qos == Qos::AtMostOnce && !keeps_qos0(model, bridges, home, site, model.at(source.first()))
                => "a QoS 0 message may be lost",
            qos == Qos::AtMostOnce && is_older(&|qos| qos != Qos::AtMostOnce) && may_lack_replica(model, home)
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

/// Whether a node has recorded that it dropped a message on one of `topics`, for all sessions or for a
/// bridge. `value` selects the message by its tag.
fn has_drop(model: &Model<'_>, topics: &[&TopicName], value: Option<Option<Tag>>) -> bool {
    model.history.events().any(|(.., event)| match event {
        Event::Dropped { client_id, topic, payload, .. } => {
            topics.iter().any(|name| name.text() == topic)
                && value.is_none_or(|value| value == Tag::parse(payload))
                && client_id.as_ref().is_none_or(|id| !model.by_client_id.contains_key(&**id))
        }
        _ => false,
    })
}

/// Whether a bridge must forward a retained QoS 0 message that was published at `sent_at`.
fn keeps_qos0(
    model: &Model<'_>,
    bridges: &Bridges<'_, '_>,
    from: usize,
    to: usize,
    sent_at: Instant,
) -> bool {
    let windows = &model.ground.windows;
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
