//! Enters a history into the [outcome ledger](quorate_ledger), which judges real nodes too.
//!
//! Unlike the other checkers, this one reads no drop reason: each exception follows from the clients'
//! packets, the configuration and the faults.

mod devices;
mod readings;
#[cfg(test)]
mod tests;

pub(super) use devices::is_trying;
pub(crate) use readings::ledger;

use super::messages::has_ordered_topics;
use super::{Checker, Verdict, if_durable};
use crate::model::Model;
use crate::model::bridges::BridgeHistory;

/// Exemptions:
/// - Runs that may lose acknowledged data, federated architectures, other brokers, and aborted runs.
/// - A message for which no subscribed session is connected and idle at the end.
/// - A QoS 0 delivery, unless QoS 0 is queued for a durable session, and for any bridge on its way.
/// - A message that may have been in flight on a connection that broke, if MQTT forbids another delivery or
///   lets the message wait for an absent member. After a crash, that covers 1.2 s and a healthy delay.
/// - A message that may have expired, be forbidden or too large, or meet a full queue or the retained limits.
/// - A will message that no client has received, unless it was due as in `WillSent` or `WillOnTime`. A
///   subscription that was granted after the will's connection may have ended.
/// - A device whose state topic has other writers, or whose last connections overlap.
pub(super) const END_TO_END_OUTCOMES: Checker = Checker {
    number: 95,
    name: "EndToEndOutcomes",
    statement: "after the heal, each acknowledged message and each due will has reached every session and group that it was owed to, each dead device is shown as offline and each connected one as online, and each client that keeps trying is connected",
    clause: "ours",
    check,
};

fn check(model: &Model<'_>) -> Verdict {
    if_durable(model, || {
        let Some(end) = model.faults.end.filter(|_| has_ordered_topics(model)) else {
            model.cases.exempt_run("another broker, a federated architecture, or an aborted run");
            return None;
        };
        let bridges = BridgeHistory::of(model);
        // A client without a connection is only a liveness failure, so it must not hide the others.
        devices::first_misreport(model, bridges.as_ref(), end)
            .or_else(|| readings::first_loss(model, bridges.as_ref(), end))
            .or_else(|| devices::first_trying(model, end))
    })
}
