//! Counts the acknowledged messages that a run loses without violating an invariant, so that a passing
//! verdict does not hide them.

use crate::coverage::Coverage;
use crate::model::{DeliveryStatus, ExpectedSessionPresent, Model, RecordIndex, SessionLifetime};
use broker_core::event::DropReason;
use sim::history::{MessageId, QoS};
use std::collections::{BTreeMap, BTreeSet};

/// The exemption of each lost message, by message and by client identifier or group.
type LossExemptions<'m> = BTreeMap<(MessageId, &'m str), String>;

/// Stores the number of missing deliveries in `coverage`, by their exemption. `limitations` has the known
/// limitations of the architecture that have excused a violation, by the name of the invariant.
pub fn count(model: &Model<'_>, limitations: &BTreeMap<&str, &str>, coverage: &mut Coverage) {
    let excuse = |invariant| {
        let limitation = limitations.get(invariant);
        let limitation =
            limitation.map(|it| format!("a known limitation, which --strict reports; for example, {it}"));
        model.faults.forgetful().map(str::to_owned).or(limitation)
    };
    let mut losses = LossExemptions::new();
    if let Some(excuse) = excuse("SessionResumed") {
        let lost = of_lost_sessions(model).into_iter();
        losses.extend(lost.map(|(tag, next)| ((tag, next.client_id), excuse.clone())));
    }
    add_reported_drops(model, &mut losses);
    for expected in model.expected.iter().filter(|expected| expected.missing != DeliveryStatus::No) {
        let exemption = match (expected.missing, excuse("NoAcknowledgedLoss")) {
            (DeliveryStatus::Excused(_, reason), _) => reported(reason),
            (_, Some(excuse)) => excuse,
            _ if expected.excusable => {
                "the message may have expired, or be forbidden or too large".to_owned()
            }
            _ => continue,
        };
        losses.insert(
            (expected.tag, expected.group.as_deref().unwrap_or(model.lifetime(expected.lifetime).client_id)),
            exemption,
        );
    }
    for exemption in losses.into_values() {
        *coverage.losses.entry(exemption).or_default() += 1;
    }
}

/// Lists the losses that `coverage` holds, a line for each exemption. The text is empty without losses.
pub fn describe(coverage: &Coverage) -> String {
    if coverage.losses.is_empty() {
        return String::new();
    }
    let lines: String =
        coverage.losses.iter().map(|(exemption, count)| format!("{count:>8}  {exemption}\n")).collect();
    format!("exempt losses (acknowledged messages, counted for each subscriber that missed them):\n{lines}")
}

/// The messages in the queues of the sessions that their clients could not resume, each with the session that
/// replaced the lost one.
pub(crate) fn of_lost_sessions<'m, 'a>(model: &'m Model<'a>) -> Vec<(MessageId, &'m SessionLifetime<'a>)> {
    let mut losses = Vec::new();
    for next in &model.lifetimes {
        let (conn, Some(lost)) = (&model.conns[&next.conns[0]], next.previous) else { continue };
        if !conn.resumed() && matches!(model.expectation(conn), ExpectedSessionPresent::Held { .. }) {
            losses.extend(undelivered(model, model.lifetime(lost), conn.opened).map(|tag| (tag, next)));
        }
    }
    losses
}

/// The messages that were queued for `session` before the record `until`, and that its client never received.
fn undelivered<'m>(
    model: &'m Model<'_>,
    session: &'m SessionLifetime<'_>,
    until: RecordIndex,
) -> impl Iterator<Item = MessageId> {
    let received = received_by(model, session.client_id);
    model.published.values().filter(move |it| !received.contains(&it.tag)).filter_map(move |message| {
        let acknowledged = message.acknowledged.filter(|index| *index < until)?;
        let was_queued = model.subs_of(session.no).iter().any(|sub| {
            let is_own = sub.options.no_local && message.client_id == Some(session.client_id);
            !(is_own || sub.is_shared())
                && sub.matches(&message.topic)
                && model.surely(session.no, sub, message.first().index, acknowledged) > Some(QoS::AtMostOnce)
        });
        was_queued.then_some(message.tag)
    })
}

/// Adds the drops that the broker has reported for clients, whether or not their sessions last to the end.
fn add_reported_drops<'m>(model: &'m Model<'_>, losses: &mut LossExemptions<'m>) {
    // A member's drop is already counted for its group.
    let of_groups =
        model.expected.iter().filter(|it| it.group.is_some()).filter_map(|expected| match expected.missing {
            DeliveryStatus::Excused(index, _) => Some(index),
            DeliveryStatus::No | DeliveryStatus::Silently => None,
        });
    let (of_groups, mut received) = (BTreeSet::from_iter(of_groups), BTreeMap::new());
    for (&(client_id, tag), drops) in &model.drops {
        let Some(client_id) = client_id.filter(|it| model.by_client_id.contains_key(it)) else { continue };
        if model.published.get(&tag).is_some_and(|message| message.acknowledged.is_some())
            && !drops.iter().any(|(index, _)| of_groups.contains(index))
            && !received.entry(client_id).or_insert_with(|| received_by(model, client_id)).contains(&tag)
        {
            losses.insert((tag, client_id), reported(drops[0].1));
        }
    }
}

fn received_by(model: &Model<'_>, client_id: &str) -> BTreeSet<MessageId> {
    let sessions = model.sessions().filter(|(session, ..)| session.client_id == client_id);
    sessions.flat_map(|(.., deliveries)| deliveries).filter_map(|delivery| delivery.tag).collect()
}

fn reported(reason: DropReason) -> String {
    format!("the broker reported a drop: {}", reason.name())
}
