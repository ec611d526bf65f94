//! Adds the faults that commands injected to the clients' history, with the times that they really had.

use broker_core::ids::NodeId;
use broker_core::time::Instant;
use sim::history::{ClosedBy, EventKind, FaultId, History, Record};
use std::collections::BTreeMap;

/// The faults of nodes and links in one run.
#[derive(Debug, Default)]
pub(super) struct FaultLog {
    /// A fault starts before its first command, and ends after its last. A node is down from the moment at
    /// which its connections ended, until it listens again.
    pub(super) records: Vec<Record>,
    /// For each kill: the node, the start of the command, and when the node listened again.
    pub(super) outages: Vec<(NodeId, Instant, Instant)>,
}

impl FaultLog {
    /// Whether the fault was injected.
    pub(super) fn contains(&self, id: FaultId) -> bool {
        self.records
            .iter()
            .any(|record| matches!(record.kind, EventKind::FaultStarted { fault } if fault == id))
    }

    /// Merges the log into a history whose run ended after the last fault.
    pub(super) fn merge_into(self, history: &mut History) {
        let mut connections = BTreeMap::new();
        let last_at = self.records.iter().map(|record| record.at).max().unwrap_or(Instant::ZERO);
        for record in &mut history.records {
            match &mut record.kind {
                EventKind::Opened { conn, node, .. } => _ = connections.insert(*conn, (*node, record.at)),
                // The operating system closes the connections of a killed process gracefully. That is
                // not the broker's decision.
                EventKind::Closed { conn, by: by @ ClosedBy::Broker, .. } => {
                    let (node, opened_at) = connections[conn];
                    let mut outages = self.outages.iter();
                    if outages
                        .any(|(down, from, until)| *down == node && *from <= record.at && opened_at <= *until)
                    {
                        *by = ClosedBy::Network;
                    }
                }
                EventKind::Healed => record.at = record.at.max(last_at),
                _ => {}
            }
        }
        // The sort is stable, so `Healed` follows the last end of a fault.
        history.records.splice(..0, self.records);
        history.records.sort_by_key(|record| record.at);
    }
}

#[cfg(test)]
mod tests {
    use super::{ClosedBy, EventKind, FaultId, FaultLog, History, Instant, NodeId, Record};
    use broker_core::ids::ConnId;
    use sim::history::ClientIndex;

    #[test]
    fn a_slow_command_delays_the_heal_and_its_kill_is_not_a_close_by_the_broker() {
        let (at, client, fault) = (Instant::from_millis, ClientIndex(0), FaultId(0));
        let mut history = History::default();
        for (number, node, opened, closed) in [(1, 1, 0, 5), (2, 1, 6, 15), (3, 2, 16, 17), (4, 1, 41, 42)] {
            history.push(at(opened), EventKind::Opened { client, conn: ConnId(number), node: NodeId(node) });
            history
                .push(at(closed), EventKind::Closed { client, conn: ConnId(number), by: ClosedBy::Broker });
            if number == 3 {
                history.push(at(30), EventKind::Healed);
            }
        }
        let records = [(10, EventKind::FaultStarted { fault }), (40, EventKind::FaultEnded { fault })];
        let records = records.map(|(ms, kind)| Record { at: at(ms), kind }).to_vec();
        FaultLog { records, outages: vec![(NodeId(1), at(10), at(40))] }.merge_into(&mut history);
        let events = history.records.iter().filter_map(|record| match &record.kind {
            EventKind::Closed { by, .. } => Some(format!("{by:?}")),
            EventKind::Opened { .. } => None,
            EventKind::Healed => Some(format!("healed@{}", record.at.as_millis())),
            _ => Some("fault".to_owned()),
        });
        assert_eq!(
            events.collect::<Vec<_>>().join(" "),
            "Broker fault Network Broker fault healed@40 Broker"
        );
    }
}
