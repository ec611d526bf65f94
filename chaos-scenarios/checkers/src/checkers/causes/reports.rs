//! The nodes' own reports of refused and closed connections.
//!
//! A report never justifies a close. It only narrows the search for a cause: a full disk cannot excuse a close
//! that the node has reported as a takeover, although an MQTT 3.1.1 client sees no difference.

use crate::model::Model;
use broker_core::event::Event;
use broker_core::ids::{ConnId, NodeId};
use broker_core::time::Instant;
use std::collections::BTreeMap;

pub(super) type Reports = BTreeMap<(NodeId, ConnId), Close>;

/// The moment at which a node refused or removed a connection, and its MQTT 5 reason code.
#[derive(Clone, Copy)]
pub(super) struct Close {
    pub(super) at: Instant,
    pub(super) code: u8,
}

/// The first report for each connection. There are none outside the simulator, where they can be late.
pub(super) fn read(model: &Model<'_>) -> Reports {
    let mut reports = Reports::new();
    for (at, node, event) in model.history.events().filter(|_| model.ground.has_exact_timing()) {
        if let Event::Refused { conn, code, .. } | Event::Disconnected { conn, code, .. } = *event {
            reports.entry((node, conn)).or_insert(Close { at, code });
        }
    }
    reports
}
