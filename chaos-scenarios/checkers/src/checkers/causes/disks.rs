//! The simulator's records of the space on small disks.
//!
//! Like a node's [report](crate::model::ConnectionClose), a record never justifies a refusal, but can refute
//! it.

use super::period::Period;
use crate::model::Model;
use broker_core::event::Event;
use broker_core::ids::NodeId;
use broker_core::time::Instant;
use sim::history::EventKind;
use std::collections::{BTreeMap, BTreeSet};

/// For each node, a lower bound on its space for new messages from each time on.
pub(super) struct DiskSpaceBounds(BTreeMap<NodeId, Vec<(Instant, u64)>>);

impl DiskSpaceBounds {
    pub(super) fn new(model: &Model<'_>) -> Self {
        let mut records: BTreeMap<NodeId, Vec<(Instant, u64)>> = BTreeMap::new();
        // A full node refuses messages until it has regained a margin.
        let (mut free, mut full) = (BTreeMap::new(), BTreeSet::new());
        for record in &model.history.records {
            let node = match record.kind {
                EventKind::DiskSpace { node, bytes } => {
                    free.insert(node, bytes);
                    node
                }
                EventKind::Broker { node, event: Event::DiskFull } => {
                    full.insert(node);
                    node
                }
                EventKind::NodeDown { node, .. } => {
                    free.remove(&node);
                    full.remove(&node);
                    node
                }
                EventKind::Broker { node, event: Event::DiskSpaceRecovered } => {
                    full.remove(&node);
                    node
                }
                _ => continue,
            };
            let bytes = if full.contains(&node) { 0 } else { free.get(&node).copied().unwrap_or(u64::MAX) };
            records.entry(node).or_default().push((record.at, bytes));
        }
        DiskSpaceBounds(records)
    }

    /// A lower bound on the space of `node` throughout `period`. `None` if its disk had no limit.
    pub(super) fn least_space(&self, node: NodeId, period: Period) -> Option<u64> {
        let records = self.0.get(&node).map_or(&[][..], Vec::as_slice);
        let first = records.partition_point(|(at, _)| *at < period.from).saturating_sub(1);
        records[first..].iter().take_while(|(at, _)| *at <= period.until).map(|it| it.1).min()
    }
}
