//! Counts the acknowledged messages that a run loses without violating an invariant, so that a passing
//! verdict does not hide them.

use crate::coverage::{Coverage, LOSSES_KEY};
use crate::model::{Expectation, Missing, Model};
use broker_core::event::DropReason;
use sim::history::{Qos, Tag};
use std::collections::{BTreeMap, BTreeSet};

/// The exemption of each lost message, by message and by client identifier or group.
type Losses<'m> = BTreeMap<(Tag, &'m str), String>;

/// Stores the number of missing deliveries in `coverage`, by their exemption. `limitations` has the known
/// limitations of the architecture that have excused a violation, by the name of the invariant.
pub fn count(model: &Model<'_>, limitations: &BTreeMap<&str, &str>, coverage: &mut Coverage) {
    let excuse = |invariant| {
        let limitation = limitations.get(invariant);
        let limitation =
            limitation.map(|it| format!("a known limitation, which --strict reports; for example, {it}"));
        model.ground.forgetful().map(str::to_owned).or(limitation)
    };
    let mut losses = Losses::new();
    if let Some(excuse) = excuse("Resume") {
        add_lost_sessions(model, &excuse, &mut losses);
    }
    add_reported_drops(model, &mut losses);
    for owed in model.owed.iter().filter(|owed| owed.missing != Missing::No) {
        let exemption = match (owed.missing, excuse("AckOwned")) {
            (Missing::Excused(_, reason), _) => reported(reason),
            (_, Some(excuse)) => excuse,
            _ if owed.excusable => "the message may have expired, or be forbidden or too large".to_owned(),
            _ => continue,
        };
        losses
            .insert((owed.tag, owed.group.as_deref().unwrap_or(model.life(owed.life).client_id)), exemption);
    }
    for exemption in losses.into_values() {
        *coverage.faults.entry(LOSSES_KEY.to_owned()).or_default().entry(exemption).or_default() += 1;
    }
}

/// Lists the losses that `coverage` holds, a line for each exemption. The text is empty without losses.
pub fn describe(coverage: &Coverage) -> String {
    let Some(losses) = coverage.faults.get(LOSSES_KEY) else { return String::new() };
    let lines: String =
        losses.iter().map(|(exemption, count)| format!("{count:>8}  {exemption}\n")).collect();
    format!("exempt losses (acknowledged messages, counted for each subscriber that missed them):\n{lines}")
}

/// Adds the queues of the sessions that their clients could not resume.
fn add_lost_sessions<'m>(model: &'m Model<'_>, excuse: &str, losses: &mut Losses<'m>) {
    for next in &model.lives {
        let (conn, Some(lost)) = (&model.conns[&next.conns[0]], next.previous) else { continue };
        if conn.resumed() || !matches!(model.expectation(conn), Expectation::Held { .. }) {
            continue;
        }
        let received = received_by(model, next.client_id);
        for message in model.published.values().filter(|it| !received.contains(&it.tag)) {
            let Some(acknowledged) = message.acknowledged.filter(|index| *index < conn.opened) else {
                continue;
            };
            let was_queued = model.subs_of(lost).iter().any(|sub| {
                let is_own = sub.options.no_local && message.client_id == Some(next.client_id);
                !(is_own || sub.is_shared())
                    && sub.matches(&message.topic)
                    && model.surely(lost, sub, message.first().place, acknowledged) > Some(Qos::AtMostOnce)
            });
            losses.extend(was_queued.then(|| ((message.tag, next.client_id), excuse.to_owned())));
        }
    }
}

/// Adds the drops that the broker has reported for clients, whether or not their sessions last to the end.
fn add_reported_drops<'m>(model: &'m Model<'_>, losses: &mut Losses<'m>) {
    // A member's drop is already counted for its group.
    let of_groups = model.owed.iter().filter(|it| it.group.is_some()).filter_map(|owed| match owed.missing {
        Missing::Excused(index, _) => Some(index),
        Missing::No | Missing::Silently => None,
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

fn received_by(model: &Model<'_>, client_id: &str) -> BTreeSet<Tag> {
    let sessions = model.sessions().filter(|(session, ..)| session.client_id == client_id);
    sessions.flat_map(|(.., deliveries)| deliveries).filter_map(|delivery| delivery.tag).collect()
}

fn reported(reason: DropReason) -> String {
    format!("the broker reported a drop: {}", reason.name())
}
