//! The effects of the network that an engine adds in a measured run, because one host lacks them: distance,
//! and the silence of a machine without power.

use broker_core::ids::NodeId;
use broker_core::time::Duration;
use sim::scenario_driver::LinkFaults;
use std::collections::{BTreeMap, BTreeSet};

/// The default adds nothing.
#[derive(Debug, Default, PartialEq)]
pub(super) struct EmulationSettings {
    /// The one-way delay between clients and nodes.
    pub(super) client_delay: Duration,
    /// The one-way delay between nodes.
    pub(super) peer_delay: Duration,
    pub(super) peer_bytes_per_ms: Option<u64>,
    /// The additional delay and the bandwidth from one node to a node at another site.
    pub(super) site_links: BTreeMap<(NodeId, NodeId), (Duration, Option<u64>)>,
    /// The nodes without power. The kernel closes the sockets of a killed process, which nobody may notice.
    pub(super) silent: BTreeSet<NodeId>,
}

impl EmulationSettings {
    /// Emulates the mean latencies of `topology` in whole milliseconds, the resolution of the timers. The
    /// host's own network thus stands for a LAN.
    #[cfg(not(madsim))]
    pub(super) fn of(topology: &sim::scenario::Topology) -> Self {
        use sim::scenario::{LinkConfig, RandomRange};
        let delay = |us: RandomRange| Duration::from_millis(us.min.midpoint(us.max) / 1_000);
        let bandwidth = topology.peers.bytes_per_ms;
        EmulationSettings {
            client_delay: delay(topology.latency_us),
            peer_delay: delay(topology.peers.latency_us),
            peer_bytes_per_ms: (bandwidth < LinkConfig::default().bytes_per_ms).then_some(bandwidth),
            ..EmulationSettings::default()
        }
    }

    /// Like [`EmulationSettings::of`], and also emulates the links between sites.
    #[cfg(not(madsim))]
    pub(super) fn with_sites(topology: &sim::scenario::Topology, wan: &sim::measure::Wan) -> Self {
        let id = |index: usize| topology.nodes[index].node;
        let links =
            wan.node_links().map(|(from, to, link)| ((id(from), id(to)), (link.delay, link.bytes_per_ms)));
        EmulationSettings { site_links: links.collect(), ..EmulationSettings::of(topology) }
    }

    /// Adds the emulated effects to the `faults` of a link.
    pub(super) fn link(&self, from: NodeId, to: NodeId, mut faults: LinkFaults) -> LinkFaults {
        let (delay, bytes_per_ms) = self.site_links.get(&(from, to)).copied().unwrap_or_default();
        faults.extra += self.peer_delay + delay;
        faults.blocked |= self.silent.contains(&from) || self.silent.contains(&to);
        faults.bytes_per_ms =
            faults.bytes_per_ms.into_iter().chain(self.peer_bytes_per_ms).chain(bytes_per_ms).min();
        faults
    }
}
