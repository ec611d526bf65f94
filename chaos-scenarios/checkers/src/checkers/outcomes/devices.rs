//! Finds the devices of a history, their true state, and the state that subscribers and retained messages
//! show.
//!
//! A device is named by its state topic. It connects with a retained will message on that topic, which means
//! offline, and announces itself with a retained publish, which means online.

use super::readings::{may_exceed_retained_limits, queue_limits};
use crate::checkers::Violation;
use crate::checkers::liveness::last_refusals;
use crate::checkers::timing::expected_wills::WILL_DELIVERY;
use crate::model::bridges::BridgeHistory;
use crate::model::{Conn, Model, RecordIndex, RetainedWrite, SessionLifetime, SubscribedFilter};
use broker_core::TopicName;
use broker_core::time::Instant;
use quorate_ledger::{DeviceState, MisreportedDevice, PresenceLedger};
use sim::history::{EventKind, MessageId, QoS};
use sim::scenario::FaultKind;

const VIEWS: &str = "views of a device's state";

/// Reason code 0x87, with which a client is refused however often it tries.
const NOT_AUTHORIZED: u8 = 0x87;

pub(super) fn first_misreport(
    model: &Model<'_>,
    bridges: Option<&BridgeHistory<'_, '_>>,
    end: RecordIndex,
) -> Option<Violation> {
    let mut devices = PresenceLedger::default();
    let is_administered =
        |kind: &FaultKind| matches!(kind, FaultKind::Admin { .. } | FaultKind::AdministerBridges { .. });
    let may_discard = !model.scenario.acl.is_empty()
        || model.scenario.faults.iter().any(|fault| is_administered(&fault.kind))
        || queue_limits(model).is_some()
        || may_exceed_retained_limits(model);
    for (topic, writes) in model.writes.iter().filter(|(_, writes)| writes.iter().any(|write| write.will)) {
        match true_state(model, writes, end).filter(|_| !may_discard) {
            Some((state, announcement)) => {
                devices.set_state(topic, state);
                add_views(model, bridges, topic, announcement, &mut devices);
            }
            None => model.cases.exempt(VIEWS, "the history does not determine the state"),
        }
    }
    model.cases.count(VIEWS, None, devices.judged_views());
    let misreport = devices.misreports().into_iter().next()?;
    let writes = model.writes.get(misreport.device.as_str()).into_iter().flatten();
    Some(Violation::at(model, end, misreport.to_string()).after(writes.map(RetainedWrite::first)))
}

/// Finds a client that still had no connection when the run ended.
pub(super) fn first_trying(model: &Model<'_>, end: RecordIndex) -> Option<Violation> {
    let EventKind::End { restless } = &model.record(end).kind else { return None };
    if model.history.records.iter().any(|record| matches!(record.kind, EventKind::NodeRefused { .. })) {
        return None;
    }
    let mut devices = PresenceLedger::default();
    for client in restless {
        let conns = || model.conns.values().filter(|conn| conn.client == *client);
        let is_connected = conns().any(|conn| conn.accepted().is_some() && conn.closed.is_none());
        let mut refusals = last_refusals(model, *client).filter_map(|conn| conn.connack);
        if !is_connected && refusals.all(|(.., connack)| connack.reason != NOT_AUTHORIZED) {
            devices.set_state(&client.to_string(), DeviceState::Trying);
        }
    }
    Some(Violation::at(model, end, devices.misreports().first()?.to_string()))
}

/// Whether `violation` comes from [`first_trying`].
pub(in crate::checkers) fn is_trying(violation: &Violation) -> bool {
    violation.statement().ends_with(MisreportedDevice::TRYING)
}

/// The state of the device that makes `writes`, and its last announcement. `None` if a single broker could
/// end in either state.
fn true_state<'w>(
    model: &Model<'_>,
    writes: &'w [RetainedWrite],
    end: RecordIndex,
) -> Option<(DeviceState, &'w RetainedWrite)> {
    let announcement = writes.iter().rfind(|write| !write.will)?;
    let &[(sent, conn)] = &announcement.sent[..] else { return None };
    let conn = model.conns.get(&conn)?;
    let is_plain = |write: &RetainedWrite| {
        write.tag.is_some() && write.expiry_s.is_none() && write.qos != QoS::AtMostOnce
    };
    let mut earlier = writes.iter().filter(|write| !write.will && write.first() != sent);
    let wills =
        || writes.iter().filter(|write| write.will).map(|write| (write, &model.conns[&write.sent[0].1]));
    let has_no_delay =
        |conn: &Conn<'_>| conn.connect.and_then(|it| it.2.will.as_ref()).is_some_and(|it| it.delay_s == 0);
    let is_determined = announcement.surely_done(end)
        && is_plain(announcement)
        && earlier.all(|write| write.surely_before(announcement) && write.sent.len() == 1)
        && wills().any(|(_, other)| other.id == conn.id)
        && wills().all(|(will, other)| is_plain(will) && has_no_delay(other));
    if !is_determined {
        return None;
    }
    let lifetime = model.lifetime(*model.lifetime_of.get(&conn.id)?);
    if lifetime.at_rest && lifetime.conns.last() == Some(&conn.id) {
        let mut others = wills().filter(|(_, other)| other.id != conn.id);
        let is_alone = others.all(|(_, other)| has_ended_before(model, other, conn));
        return is_alone.then_some((DeviceState::Connected, announcement));
    }
    let published_at = will_published_at(model, conn).filter(|_| conn.left.is_none())?;
    (published_at + WILL_DELIVERY <= model.faults.last_at).then_some((DeviceState::Dead, announcement))
}

/// Whether `earlier` had certainly ended when `later` was opened, so that a single broker would have published
/// its will message by then.
fn has_ended_before(model: &Model<'_>, earlier: &Conn<'_>, later: &Conn<'_>) -> bool {
    let Some(accepted) = earlier.accepted().filter(|accepted| *accepted < later.opened) else {
        return earlier.connack.is_some() && earlier.accepted().is_none() && !earlier.unanswered();
    };
    let mut downs = model.faults.downs.iter().filter(|down| down.node == earlier.node);
    earlier.client_id() == later.client_id()
        || downs.any(|down| (accepted..later.opened).contains(&down.index))
        || earlier.detached_at(&model.faults, Instant::ZERO).is_some_and(|at| at <= later.opened_at)
}

/// The time by which the broker has certainly noticed the end of `conn`, and published its will message.
fn will_published_at(model: &Model<'_>, conn: &Conn<'_>) -> Option<Instant> {
    let faults = &model.faults;
    let accepted = conn.accepted()?;
    let restart = faults.ups.iter().find(|(index, node)| *node == conn.node && *index > accepted);
    let after_restart = restart.and_then(|(index, _)| faults.caught_up_at(model.at(*index)));
    [after_restart, conn.detached_at(faults, Instant::ZERO), conn.settled_at(faults)]
        .into_iter()
        .flatten()
        .min()
}

fn add_views(
    model: &Model<'_>,
    bridges: Option<&BridgeHistory<'_, '_>>,
    topic: &str,
    announcement: &RetainedWrite,
    devices: &mut PresenceLedger,
) {
    let message = &model.published[&announcement.tag.expect("an announcement has a tag")];
    let is_online = |tag: Option<MessageId>| Some(model.published.get(&tag?)?.will_of.is_none());
    let topic_at = |site| match bridges {
        Some(bridges) if site != bridges.site(announcement.client) => bridges
            .map(topic, bridges.site(announcement.client), site)
            .filter(|_| bridges.must_queue(message) && !bridges.retained.is_empty()),
        _ => Some(message.topic.clone()),
    };
    for (site, retained) in bridges.iter().flat_map(|bridges| &bridges.retained) {
        if let Some(mapped) = topic_at(*site) {
            let tag = retained.get(mapped.as_str()).and_then(|payload| MessageId::parse(payload.as_bytes()));
            devices.show(topic, &format!("the retained state of site {}", site + 1), is_online(tag));
        }
    }
    for (lifetime, subs, deliveries) in model.sessions().filter(|(lifetime, ..)| lifetime.at_rest) {
        let site = bridges.map_or(0, |bridges| bridges.site(model.client_of(lifetime)));
        let Some(mapped) = topic_at(site).filter(|it| is_listener(model, lifetime, subs, it)) else {
            continue;
        };
        // A publish without RETAIN on the same topic states nothing about the device.
        let states = deliveries.iter().filter(|it| it.publish.topic == mapped.as_str());
        let last = states
            .rev()
            .find(|it| it.tag.and_then(|tag| model.published.get(&tag)).is_none_or(|it| it.retain));
        devices.show(topic, &format!("'{}'", lifetime.client_id), is_online(last.and_then(|it| it.tag)));
    }
}

/// Whether the session gets the retained message of `topic` and every later one, all with QoS 1 or 2.
fn is_listener(
    model: &Model<'_>,
    lifetime: &SessionLifetime<'_>,
    subs: &[SubscribedFilter<'_>],
    topic: &TopicName,
) -> bool {
    let mut matching = subs.iter().filter(|sub| sub.matches(topic)).peekable();
    let is_complete = |sub: &SubscribedFilter<'_>| {
        sub.granted().is_some_and(|(_, qos)| qos != QoS::AtMostOnce)
            && !(sub.carried || sub.is_shared() || sub.unsubscribing.is_some())
            && !sub.options.no_local
            && sub.options.retain_handling == 0
    };
    let mut connects = lifetime.conns.iter().filter_map(|conn| model.conns[conn].connect);
    matching.peek().is_some()
        && matching.all(is_complete)
        && connects.all(|(.., connect)| connect.packet_bytes_max.is_none())
}
