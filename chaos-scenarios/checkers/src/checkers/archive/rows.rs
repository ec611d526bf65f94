//! Checks that the rows of an export are sorted, were published, and are not duplicated.

use super::conditions::may_lose_log;
use super::owed::Reading;
use crate::checkers::Violation;
use crate::checkers::cases::is_judged;
use crate::model::archive::key_of;
use crate::model::{Model, Publication};
use sim::history::{ArchivedReading, MessageId, QoS};
use sim::scenario::FaultKind;
use std::collections::{BTreeMap, BTreeSet};

/// The arrival times of one message in all exports, and its keys. An imported row has lost its offset.
#[derive(Default)]
struct SeenRows {
    arrivals: BTreeSet<i64>,
    keys: BTreeSet<(i64, i64)>,
}

pub(super) fn first_violation(model: &Model<'_>) -> Option<Violation> {
    let is_durable = !may_lose_log(model);
    let has_other_publishers = model.scenario.faults.iter().any(|fault| {
        matches!(
            fault.kind,
            FaultKind::Admin { .. } | FaultKind::BridgedSites { .. } | FaultKind::BridgeRules { .. }
        )
    });
    let mut seen: BTreeMap<MessageId, SeenRows> = BTreeMap::new();
    for export in model.archive.exports() {
        let violation = |row: &ArchivedReading, problem: &str| {
            let what =
                format!("{} is in the output of {}, {problem}", Reading::of(key_of(row)), export.command);
            Some(
                Violation::at(model, export.answered, what)
                    .about(row.message)
                    .after([export.command.submitted]),
            )
        };
        let rows = &export.output.readings;
        if let Some(pair) = rows.windows(2).find(|pair| sort_key(&pair[0]) >= sort_key(&pair[1])) {
            return violation(
                &pair[1],
                &format!("but does not sort after {}", Reading::of(key_of(&pair[0]))),
            );
        }
        let mut counts: BTreeMap<MessageId, usize> = BTreeMap::new();
        for row in rows {
            let Some(tag) = row.message else { continue };
            let message = model.published.get(&tag);
            let is_remote =
                |it: &Publication<'_>| model.scenario.site_of(model.conns[&it.first().conn].node) != 0;
            if !is_judged!(model, "tagged rows",
                message.map_or(has_other_publishers, is_remote) => "the message is from a bridge or the operator",
            ) {
                continue;
            }
            let Some(message) = message.filter(|it| it.topic.as_str() == row.topic) else {
                return violation(row, "but was never published on that topic");
            };
            let (count, known) = (counts.entry(tag).or_default(), seen.entry(tag).or_default());
            *count += 1;
            known.arrivals.insert(row.arrived_ms);
            known.keys.extend((row.id >= 0).then_some((row.arrived_ms, row.id)));
            let most = rows_max(model, message, is_durable);
            if *count > most {
                return violation(row, &format!("as row {count} of a message that may have only {most}"));
            }
            if known.arrivals.len().max(known.keys.len()) > most {
                return violation(
                    row,
                    &format!("but an earlier export has another row of it: {:?}", known.keys),
                );
            }
        }
    }
    None
}

fn sort_key(row: &ArchivedReading) -> (i64, i64, &str) {
    (row.arrived_ms, row.id, &row.topic)
}

/// How often the broker may have accepted `message`.
fn rows_max(model: &Model<'_>, message: &Publication<'_>, is_durable: bool) -> usize {
    if message.will_of.is_some() {
        return usize::MAX;
    }
    // An unanswered CONNECT may have replaced the session, which recognises a retransmission.
    let is_deduplicated = message.sent.len() > 1
        && message.qos == QoS::ExactlyOnce
        && is_durable
        && model.sent_in_one_session(message)
        && model.conns.values().all(|it| it.client_id() != message.client_id || it.connack.is_some());
    if is_deduplicated { 1 } else { message.sent.len() }
}
