//! The sites of nodes and clients, and the links between sites.

use crate::history::ClientIndex;
use crate::scenario::Scenario;
use broker_core::codec::QoS;
use broker_core::ids::NodeId;
use broker_core::internal::bridge::{BridgeConfig, Rule};
use broker_core::time::{Duration, Instant};
use std::collections::BTreeMap;
use std::ops::Range;

/// The network between sites, which are numbered from 0.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Wan {
    /// The site of each node, in the order of the topology.
    pub node_sites: Vec<usize>,
    /// The site at which each client starts.
    pub client_sites: Vec<usize>,
    /// The times at which a client moves, in order, each with the new site.
    pub moves: BTreeMap<ClientIndex, Vec<(Instant, usize)>>,
    /// Whether each client reaches every node without crossing a link.
    pub are_clients_local: bool,
    /// The links, with the lower site first. Two sites without one are as close as two nodes of one site.
    pub links: BTreeMap<(usize, usize), SiteLink>,
    /// For each cluster but the first, the filters of the messages that its bridge sends to the first, and of those
    /// that it fetches. If the list is empty, the bridges are those of the scenario, which the first cluster runs.
    pub bridge_filters: Vec<[Vec<String>; 2]>,
}

/// The link between two sites. The values apply to each direction.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct SiteLink {
    /// The one-way delay.
    pub delay: Duration,
    /// The bandwidth, which all nodes, bridges and clients share.
    pub kbit_per_s: Option<u64>,
    /// The share of the packets that is lost during the measurement.
    pub loss_percent: f64,
    /// The periods in which all packets are lost.
    pub outages: Vec<Range<Instant>>,
}

impl SiteLink {
    /// Whether the link has an outage at the time `at`.
    pub fn is_down(&self, at: Instant) -> bool {
        self.outages.iter().any(|outage| outage.contains(&at))
    }
}

impl Wan {
    /// The site of `client` at the time `at`.
    pub fn site_at(&self, client: ClientIndex, at: Instant) -> usize {
        let moves = self.moves.get(&client).map_or(&[][..], Vec::as_slice);
        let past = &moves[..moves.partition_point(|(moved_at, _)| *moved_at <= at)];
        past.last().map_or(self.client_sites[client.index()], |(_, site)| *site)
    }

    /// The sites of `client` and of the node at index `node`, if a connection at the time `at` leaves the client's.
    pub fn crossing(&self, client: ClientIndex, node: usize, at: Instant) -> Option<(usize, usize)> {
        let to = *self.node_sites.get(node).filter(|_| !self.are_clients_local)?;
        Some((self.site_at(client, at), to)).filter(|(from, to)| from != to)
    }

    /// The link between two sites, in either order.
    pub fn link(&self, (one, other): (usize, usize)) -> Option<&SiteLink> {
        self.links.get(&(one.min(other), one.max(other)))
    }

    /// The bridge of [`Wan::bridge_filters`] that `node` runs, if any.
    ///
    /// Its addresses are the nodes at the site of node 1, and others only to make up a majority of their cluster. While
    /// the nodes start, a bridge may settle at any of its addresses, and so on the link to any of their sites.
    pub fn bridge(&self, scenario: &Scenario, node: NodeId) -> Option<BridgeConfig> {
        let mut sites = scenario.sites()?;
        sites.reverse_bridges();
        let rule =
            |filter: &String| Rule::new(filter, QoS::ExactlyOnce, "", "").expect("the filter is valid");
        let filters = self.bridge_filters.get(sites.of(node).checked_sub(1)?)?;
        let [outgoing, incoming] = filters.each_ref().map(|filters| filters.iter().map(rule).collect());
        let mut bridge = BridgeConfig { outgoing, incoming, ..scenario.bridges(&sites, node, &[]).pop()? };
        let at_hub = self.node_sites.iter().take_while(|site| **site == self.node_sites[0]).count();
        bridge.addresses.truncate(at_hub.max(sites.nodes[0].len() / 2 + 1));
        Some(bridge)
    }
}
