//! Gives the links between the sites of an [`Experiment`] their delays, bandwidths and losses.

use super::layout::Experiment;
use super::site_map::{Link, SiteMap};
use broker_core::time::Duration;
use sans_io_sim::Rng;
use sans_io_sim::fault::retransmission_delay;
use sim::history::{ClientIndex, Version};
use sim::measure::SiteLink;
use sim::scenario::{Architecture, ClientSpec, Direction, FaultKind};

/// As between nodes, each direction of a lossy link draws a retransmission at this interval.
const PACKET_INTERVAL_MS: u64 = 50;

impl Experiment {
    /// Moves the nodes to the sites of `map`, and gives each link its properties. No client may exist yet.
    pub(crate) fn set_map(&mut self, map: SiteMap) {
        self.environment.wan.node_sites.clone_from(&map.node_sites);
        for (&(one, other), link) in &map.links {
            let path = self.own_path(one, other);
            self.fault(
                0,
                self.scenario.phases.safety_ms,
                FaultKind::Latency { client: path, extra_ms: link.delay_ms },
            );
            let (delay, bytes_per_ms) =
                (Duration::from_millis(link.delay_ms), link.kbit_per_s.map(|kbit| kbit / 8));
            self.environment.wan.links.insert((one, other), SiteLink { delay, bytes_per_ms, path });
            self.stall_for_losses(path, link.loss_percent);
        }
        let has_costs = matches!(self.scenario.architecture, Architecture::Federated(_));
        for (from, to) in map.nodes().flat_map(|from| map.nodes().map(move |to| (from, to))) {
            let Link { delay_ms, loss_percent: percent, .. } = map.link(map.site_of(from), map.site_of(to));
            if has_costs && from < to {
                self.environment.routing.set_link_cost(from, to, delay_ms as u32);
            }
            if percent > 0 && !self.is_bridged {
                self.fault(self.start_ms, self.end_ms, FaultKind::PacketLoss { from, to, percent });
            }
        }
        self.map = map;
    }

    /// The placeholder client of the link between two sites, which is added if they share one with other sites.
    pub(super) fn separate_path(&mut self, one: usize, other: usize) -> ClientIndex {
        let key = (one.min(other), one.max(other));
        if let Some(link) = self.environment.wan.links.get(&key) {
            return link.path;
        }
        let path = self.own_path(key.0, key.1);
        if key.0 > 0 {
            let kind = FaultKind::Latency { client: path, extra_ms: self.map.site_latency_ms };
            self.fault(0, self.scenario.phases.safety_ms, kind);
        }
        // The nodes already have the uniform delay.
        self.environment.wan.links.insert(key, SiteLink { delay: Duration::ZERO, bytes_per_ms: None, path });
        path
    }

    /// A site's uplink leads to the first site, as its bridge does. Any other pair gets a new placeholder.
    fn own_path(&mut self, lower: usize, higher: usize) -> ClientIndex {
        match lower {
            0 => self.environment.wan.uplinks[higher - 1],
            _ => self
                .client(higher as u32, ClientSpec { connect_at: None, ..ClientSpec::clean("", Version::V5) }),
        }
    }

    /// Emulates packet loss for clients and bridges: their connections stall until a retransmission arrives.
    fn stall_for_losses(&mut self, client: ClientIndex, percent: u8) {
        let mut rng = Rng::from_seed(self.scenario.seed).fork(&format!("loss of {client}"));
        for direction in [Direction::ToBroker, Direction::ToClient].into_iter().filter(|_| percent > 0) {
            let mut at_ms = self.start_ms;
            while at_ms < self.end_ms {
                let stall_ms = retransmission_delay(|| rng.chance(percent.into(), 100)).as_millis() as u64;
                if stall_ms > 0 {
                    self.fault(
                        at_ms,
                        self.end_ms.min(at_ms + stall_ms),
                        FaultKind::Stall { client, direction },
                    );
                }
                at_ms += stall_ms + PACKET_INTERVAL_MS;
            }
        }
    }
}
