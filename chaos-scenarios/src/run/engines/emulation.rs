//! The effects of the network that an engine adds in a measured run, because one host lacks them: distance,
//! and the silence of a machine without power.

use broker_core::ids::NodeId;
use broker_core::time::Duration;
use sim::measure::Wan;
use sim::scenario_driver::LinkFaults;
use std::collections::BTreeSet;

/// The default adds nothing.
#[derive(Debug, Default, PartialEq)]
pub(super) struct EmulationSettings {
    /// The one-way delay between clients and nodes.
    pub(super) client_delay: Duration,
    /// The one-way delay between nodes.
    pub(super) peer_delay: Duration,
    pub(super) peer_bytes_per_ms: Option<u64>,
    /// The links whose outages stall the clients, for an engine that has no relays between sites.
    pub(super) unrelayed: Wan,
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

    /// Emulates only the outages of the links between sites.
    #[cfg(not(madsim))]
    pub(super) fn outages_of(wan: &Wan) -> Self {
        EmulationSettings { unrelayed: wan.clone(), ..EmulationSettings::default() }
    }

    /// Adds the emulated effects to the `faults` of a link.
    pub(super) fn link(&self, from: NodeId, to: NodeId, mut faults: LinkFaults) -> LinkFaults {
        faults.extra += self.peer_delay;
        faults.blocked |= self.silent.contains(&from) || self.silent.contains(&to);
        faults.bytes_per_ms = faults.bytes_per_ms.into_iter().chain(self.peer_bytes_per_ms).min();
        faults
    }
}
