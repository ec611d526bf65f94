//! Checks that a withdrawal of access destroys no backlog (checker 100).

use super::cases::is_judged;
use super::{Checker, Violation, if_durable};
use crate::model::expected_deliveries::is_allowed;
use crate::model::{DeliveryStatus, ExpectedDelivery, Model, Publication, RecordIndex, SessionLifetime};
use broker_core::FeatureLevel;
use broker_core::auth::Action;
use broker_core::event::DropReason;
use broker_core::time::{Duration, Instant};
use sim::history::{EventKind, QoS};

/// The feature level from which a withdrawal of access locks queued messages.
const LOCKED_QUEUES: FeatureLevel = FeatureLevel::new(7);

/// The time within which the broker notices that a client has closed its connection, if no fault intervenes.
const CLOSE_DELAY: Duration = Duration::from_secs(1);

/// Exemptions:
/// - The messages that a session need not receive (see `NoAcknowledgedLoss`), and clean sessions.
/// - Runs outside the simulator, in a federation or with a bridge, whose drops are not all recorded.
/// - A session that lacked the permission at any time before the acknowledgement, or lacks it at the end.
/// - A message that may have expired, whose publisher may have lacked the permission, or that may have been dropped
///   for another reason.
/// - A message that a node withheld below feature level 7.
/// - A QoS 2 message that may have been sent on an earlier connection, or that a shared subscription matches.
pub(super) const BACKLOG_SURVIVES_REVOCATION: Checker = Checker {
    number: 100,
    name: "BacklogSurvivesRevocation",
    statement: "a message that was queued before its subscriber lost the permission to read it is delivered once \
                the permission is restored",
    clause: "ours",
    check: |model| if_durable(model, || destroyed(model)),
};

fn destroyed(model: &Model<'_>) -> Option<Violation> {
    if model.scenario.acl.is_empty() || !model.records_all_drops() {
        return None;
    }
    let lost = model
        .expected
        .iter()
        .find(|expected| must_survive(model, expected) && expected.missing != DeliveryStatus::No)?;
    let (message, lifetime) = (&model.published[&lost.tag], model.lifetime(lost.lifetime));
    let what = format!(
        "{} on '{}' was queued for '{}' before that client lost the permission to read it, and was not delivered \
         after the permission was restored",
        message.tag, message.topic, lifetime.client_id
    );
    let dropped = model.reasons(lifetime.client_id, message.tag).map(|(index, _)| index);
    Some(Violation::at(model, lost.acknowledged, what).about(message.tag).after(dropped))
}

/// Whether `expected` met a withdrawal of access that was undone, and had no other reason to be lost.
fn must_survive(model: &Model<'_>, expected: &ExpectedDelivery) -> bool {
    let (message, lifetime) = (&model.published[&expected.tag], model.lifetime(expected.lifetime));
    let (queued_at, end) = (model.at(expected.acknowledged), model.faults.last_at);
    let allowed = |client, period| {
        model.allowed_between(client, Action::Subscribe, message.topic.as_str(), period) == Some(true)
    };
    let client = model.client_of(lifetime);
    if allowed(client, (queued_at, end)) || !model.is_durable(lifetime) {
        return false;
    }
    let mut clients = model.by_client_id[lifetime.client_id].iter().map(|conn| model.conns[conn].client);
    let drops = || {
        let of_message = model.drops.iter().filter(|((holder, tag), _)| {
            *tag == expected.tag
                && (expected.group.is_some() || holder.is_none_or(|it| it == lifetime.client_id))
        });
        of_message.flat_map(|(_, drops)| drops)
    };
    is_judged!(model, "queued messages whose read permission was withdrawn",
        !clients.all(|client| allowed(client, (Instant::ZERO, queued_at))) => "the denial may be older",
        !lifetime.at_rest || !allowed(client, (end, end)) => "the client does not get the permission back",
        !is_allowed(model, message) || model.may_have_expired(message, end) => "the message may be forbidden, or expire",
        drops().any(|(_, reason)| *reason != DropReason::NotAuthorized)
            => "the message may have been dropped for another reason",
        drops().any(|(index, _)| level_at(model, *index) < LOCKED_QUEUES) => "a node was below feature level 7",
        message.qos == QoS::ExactlyOnce && (expected.group.is_some() || may_be_resent(model, lifetime, message))
            => "a QoS 2 message may have been sent before",
    )
}

/// Whether the broker may count `message` as sent on one connection of `lifetime`, and withhold it on a later
/// one.
fn may_be_resent(model: &Model<'_>, lifetime: &SessionLifetime<'_>, message: &Publication<'_>) -> bool {
    let sent_at = model.at(message.first().index);
    let conns = model.conns_of(lifetime.client_id);
    let may_be_open = conns.filter(|conn| {
        !model.scenario.faults.is_empty() || conn.closed.is_none_or(|(_, at, _)| sent_at <= at + CLOSE_DELAY)
    });
    may_be_open.count() > 1
}

/// The feature level of the node that recorded the event at `index`. A member uses the level that it last
/// reported. Any other node uses its build's level.
fn level_at(model: &Model<'_>, index: RecordIndex) -> FeatureLevel {
    let EventKind::Broker { node, .. } = model.record(index).kind else { return FeatureLevel::NEWEST };
    model.reported_level(node, index).unwrap_or_else(|| model.faults.program(node, model.at(index)))
}
