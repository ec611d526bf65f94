//! The active faults, and their combined effect on nodes, links and client paths.

use super::{ClientFault, Fault, FaultId, RestartPolicy};
use crate::host::{Node, NodeFaults};
use crate::net::{LinkFaults, PathFaults};
use crate::time::Duration;
use std::collections::{BTreeMap, BTreeSet};

/// The faults that have started and not ended.
#[derive(Debug, Default)]
pub struct ActiveFaults {
    /// The faults of nodes and links.
    faults: BTreeMap<FaultId, Fault>,
    /// The client faults and the custom faults. Large runs have thousands, so they are stored apart from the
    /// node and link faults, which are scanned often.
    others: BTreeMap<FaultId, Fault>,
    by_client: BTreeSet<(usize, FaultId)>,
    /// The flapping links that are connected at present.
    restored: BTreeSet<FaultId>,
}

impl ActiveFaults {
    /// Adds a fault.
    pub fn begin(&mut self, id: FaultId, fault: Fault) {
        if let Fault::Client { client, .. } = fault {
            self.by_client.insert((client, id));
        }
        match fault {
            Fault::Client { .. } | Fault::Custom(_) => self.others.insert(id, fault),
            _ => self.faults.insert(id, fault),
        };
    }

    /// Removes a fault. Returns `None` if it was not active.
    pub fn end(&mut self, id: FaultId) -> Option<Fault> {
        self.restored.remove(&id);
        let fault = self.faults.remove(&id).or_else(|| self.others.remove(&id))?;
        if let Fault::Client { client, .. } = fault {
            self.by_client.remove(&(client, id));
        }
        Some(fault)
    }

    /// The ids of the active faults, in ascending order.
    pub fn ids(&self) -> Vec<FaultId> {
        let mut ids: Vec<FaultId> = self.faults.keys().chain(self.others.keys()).copied().collect();
        ids.sort_unstable();
        ids
    }

    /// The fault with this id, if it is active.
    pub fn get(&self, id: FaultId) -> Option<&Fault> {
        self.faults.get(&id).or_else(|| self.others.get(&id))
    }

    /// Toggles a flapping link. Returns whether the link is cut now.
    pub fn flap(&mut self, id: FaultId) -> bool {
        let was_restored = self.restored.remove(&id);
        if !was_restored {
            self.restored.insert(id);
        }
        was_restored
    }

    /// The combined effect of the active faults, except packet loss, on the link from `from` to `to`.
    pub fn link_faults(&self, from: Node, to: Node) -> LinkFaults {
        let mut link = LinkFaults::default();
        for (id, fault) in &self.faults {
            link.blocked |= fault.cuts(from, to) && !self.restored.contains(id);
            match fault {
                Fault::Latency { from: a, to: b, extra_ms } if (*a, *b) == (from, to) => {
                    link.extra += Duration::from_millis(*extra_ms);
                }
                Fault::Bandwidth { from: a, to: b, bytes_per_ms } if (*a, *b) == (from, to) => {
                    lower(&mut link.bytes_per_ms, *bytes_per_ms);
                }
                Fault::Clog(node) => link.clogged |= *node == from || *node == to,
                _ => {}
            }
        }
        link
    }

    /// The highest packet loss from one node to another, in percent.
    pub fn packet_loss(&self, from: Node, to: Node) -> u8 {
        let losses = self.faults.values().filter_map(|fault| match *fault {
            Fault::PacketLoss { from: a, to: b, percent } if (a, b) == (from, to) => Some(percent),
            _ => None,
        });
        losses.max().unwrap_or(0)
    }

    /// The combined effect of the active faults on `node`.
    pub fn node_faults(&self, node: Node) -> NodeFaults {
        let mut combined = NodeFaults::default();
        for fault in self.of_node(node) {
            match fault {
                Fault::Pause(_) => combined.paused = true,
                Fault::SlowSync { extra_ms, .. } => combined.slow_sync += Duration::from_millis(*extra_ms),
                Fault::ClockRate { ppm, .. } => combined.ppm = combined.ppm.saturating_add(*ppm),
                _ => {}
            }
        }
        combined
    }

    /// The combined effect of the active faults on the network path of `client`.
    pub fn path_faults(&self, client: usize) -> PathFaults {
        let mut path = PathFaults::default();
        for (_, id) in self.by_client.range((client, FaultId(0))..=(client, FaultId(u32::MAX))) {
            let Some(Fault::Client { fault, .. }) = self.others.get(id) else { continue };
            match *fault {
                ClientFault::Latency { extra_ms } => path.extra += Duration::from_millis(extra_ms),
                ClientFault::HalfOpen => path.black_hole = true,
                ClientFault::Stall { to_server, to_client } => {
                    path.stalled_to_server |= to_server;
                    path.stalled_to_client |= to_client;
                }
                ClientFault::SlowReader { bytes_per_10ms } => lower(&mut path.read_bytes, bytes_per_10ms),
                ClientFault::Fragment { bytes_max } => lower(&mut path.fragment_bytes, bytes_max),
                ClientFault::Reset => {}
            }
        }
        path
    }

    /// Whether the disk of `node` is full.
    pub fn is_full(&self, node: Node) -> bool {
        self.of_node(node).any(|fault| matches!(fault, Fault::DiskFull(_)))
    }

    /// Whether an active fault has asked `node` to stop gracefully.
    pub(crate) fn keeps_stopped(&self, node: Node) -> bool {
        self.of_node(node)
            .any(|fault| matches!(fault, Fault::Stop(_) | Fault::Upgrade { graceful: true, .. }))
    }

    /// Whether the end of an active fault will start `node`.
    pub(crate) fn will_restart(&self, node: Node) -> bool {
        self.of_node(node).any(|fault| fault.effects().back != RestartPolicy::Never)
    }

    fn of_node(&self, node: Node) -> impl Iterator<Item = &Fault> {
        self.faults.values().filter(move |fault| fault.node() == Some(node))
    }
}

fn lower<T: Ord + Copy>(limit: &mut Option<T>, other: T) {
    *limit = Some(limit.map_or(other, |limit| limit.min(other)));
}
