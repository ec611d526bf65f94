//! The outage and the losses that each fault of a run has caused, as far as its clients can tell.
//!
//! Clients cannot see causes, so effects are attributed by time. A wait counts for every fault that it
//! overlaps. A loss counts once, for the nearest fault. A client's fault affects only that client.

use crate::checkers::outcomes::ledger;
use crate::losses::of_lost_sessions;
use crate::model::{FaultWindow, Model};
use broker_core::time::{Duration, Instant};
use sim::history::{ClientIndex, ClosedBy, EventKind, Packet};
use sim::scenario::FaultKind;
use std::collections::BTreeMap;

/// The effect of one fault.
#[derive(Clone, Copy, Debug)]
pub struct FaultImpact<'a> {
    /// The fault.
    pub fault: &'a FaultKind,
    /// The longest time that a client has waited for a connection, or for the acknowledgement of a publish.
    pub outage: Duration,
    /// The acknowledged messages that never arrived, counted for each subscriber that missed them.
    pub lost: u64,
}

/// The period in which a client has waited, or in which its message was lost.
struct ImpactPeriod {
    clients: [ClientIndex; 2],
    from: Instant,
    until: Instant,
}

impl ImpactPeriod {
    /// The time between this period and a fault. `None` if the fault is that of another client.
    fn distance(&self, fault: &FaultWindow<'_>) -> Option<Duration> {
        let distance = fault.from.saturating_since(self.until).max(self.from.saturating_since(fault.until));
        fault.kind.client().is_none_or(|client| self.clients.contains(&client)).then_some(distance)
    }
}

/// The impact of each fault, in the order of injection, and the number of losses that no fault explains.
pub fn of_faults<'a>(model: &Model<'a>) -> (Vec<FaultImpact<'a>>, u64) {
    let (faults, waits) = (&model.faults.windows, waits(model));
    let impact = |fault: &FaultWindow<'a>| {
        let overlapping = waits.iter().filter(|wait| wait.distance(fault) == Some(Duration::ZERO));
        let outage = overlapping.map(|wait| wait.until.saturating_since(wait.from.max(fault.from))).max();
        FaultImpact { fault: fault.kind, outage: outage.unwrap_or_default(), lost: 0 }
    };
    let (mut impacts, mut unexplained) = (faults.iter().map(impact).collect::<Vec<_>>(), 0);
    for loss in losses(model) {
        // A fault of a node is the likelier cause than a nearer one of a client.
        let candidates = faults
            .iter()
            .enumerate()
            .filter_map(|(index, fault)| Some((fault.kind.client().is_some(), loss.distance(fault)?, index)));
        match candidates.min() {
            Some((.., index)) => impacts[index].lost += 1,
            None => unexplained += 1,
        }
    }
    (impacts, unexplained)
}

fn waits(model: &Model<'_>) -> Vec<ImpactPeriod> {
    let wait = |client: ClientIndex, from, until| ImpactPeriod { clients: [client; 2], from, until };
    let acknowledgements = model.published.values().filter_map(|message| {
        Some(wait(message.tag.publisher, model.at(message.first().index), model.at(message.acknowledged?)))
    });
    let mut waits: Vec<ImpactPeriod> = acknowledgements.collect();
    // Only a client that opens another connection has waited since the end of its last one.
    let (mut dropped_at, mut connecting_since) = (BTreeMap::new(), BTreeMap::new());
    let mut newest = BTreeMap::new();
    for record in &model.history.records {
        match &record.kind {
            EventKind::Closed { client, conn, by: ClosedBy::Network } if newest.get(client) == Some(conn) => {
                dropped_at.insert(*client, record.at);
            }
            EventKind::Opened { client, conn, .. } => {
                newest.insert(*client, *conn);
                let since = dropped_at.remove(client).unwrap_or(record.at);
                connecting_since.entry(*client).or_insert(since);
            }
            EventKind::Received { client, packet: Packet::ConnAck(connack), .. } if connack.reason == 0 => {
                waits.extend(connecting_since.remove(client).map(|since| wait(*client, since, record.at)));
            }
            EventKind::End { restless } => {
                let unserved = restless.iter().filter_map(|client| connecting_since.get_key_value(client));
                waits.extend(unserved.map(|(client, since)| wait(*client, *since, record.at)));
            }
            _ => {}
        }
    }
    waits
}

/// The ledger's losses, and the queues of lost sessions, to which the ledger owes nothing.
fn losses(model: &Model<'_>) -> Vec<ImpactPeriod> {
    let messages: Vec<_> = model.published.values().collect();
    let missing = ledger(model, None).balance().losses.into_iter().map(|loss| {
        let message = messages[loss.reading];
        (message, &model.lifetimes[loss.consumer], message.acknowledged.unwrap_or(message.first().index))
    });
    let forgotten = of_lost_sessions(model)
        .into_iter()
        .map(|(tag, next)| (&model.published[&tag], next, model.conns[&next.conns[0]].opened));
    let periods = missing.chain(forgotten).map(|(message, session, until)| ImpactPeriod {
        clients: [message.tag.publisher, model.client_of(session)],
        from: model.at(message.first().index),
        until: model.at(until),
    });
    periods.collect()
}

#[cfg(test)]
mod tests {
    use super::{FaultKind, Model, of_faults};
    use crate::checkers::history_builder::{HistoryBuilder, QOS1};
    use broker_core::ids::NodeId;
    use sim::history::DownReason;

    #[test]
    fn each_fault_has_its_own_outage_and_losses() {
        let (mut builder, node) = (HistoryBuilder::new(), NodeId(1));
        let [sensor, logger] = ["sensor", "logger"].map(|name| builder.durable(name));
        builder.subscribes(logger, "a", QOS1);
        // The kill loses the logger's session with two messages.
        builder.says(sensor, "a", QOS1);
        builder.says(sensor, "a", QOS1);
        builder.goes_down(DownReason::Killed, &[sensor, logger]);
        builder.fault(FaultKind::Kill { node }, 2_000);
        builder.starts();
        builder.join(sensor);
        builder.wait_ms(1_000);
        builder.join_as(logger, builder.connect_of(logger), false);
        builder.subscribes(logger, "a", QOS1);
        builder.wait_ms(10_000);
        // The pause delays an acknowledgement, and that message never arrives.
        let tag = builder.publishes(sensor, "a", QOS1, 9);
        builder.fault(FaultKind::Pause { node }, 5_000);
        builder.acknowledged(sensor, tag);
        builder.wait_ms(10_000);
        builder.fault(FaultKind::Pause { node }, 1_000);
        builder.ends();
        let (impacts, unexplained) = of_faults(&Model::new(&builder.scenario, &builder.history));
        let impacts: Vec<_> = impacts.iter().map(|it| (it.outage.as_secs(), it.lost)).collect();
        assert_eq!((impacts, unexplained), (vec![(3, 2), (5, 1), (0, 0)], 0));
    }
}
