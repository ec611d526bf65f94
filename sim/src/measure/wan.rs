//! The sites of nodes and clients, and the links between sites.

use crate::history::ClientIndex;
use broker_core::time::{Duration, Instant};
use std::collections::BTreeMap;

/// The network between sites, which are numbered from 0.
#[derive(Clone, Debug, Default)]
pub struct Wan {
    /// The site of each node, in the order of the topology.
    pub node_sites: Vec<usize>,
    /// The site at which each client starts.
    pub client_sites: Vec<usize>,
    /// The times at which a client moves, in order, each with the new site.
    pub moves: BTreeMap<ClientIndex, Vec<(Instant, usize)>>,
    /// One idle placeholder client for each site but the first. Network faults of that client model the WAN
    /// link between its site and all lower-numbered sites. If the list is empty, all connections are local.
    pub uplinks: Vec<ClientIndex>,
    /// The pairs of sites that have a link of their own, with the lower number first.
    pub links: BTreeMap<(usize, usize), SiteLink>,
}

/// The link between two sites.
#[derive(Clone, Copy, Debug)]
pub struct SiteLink {
    /// The one-way delay that the link adds between two nodes.
    pub delay: Duration,
    /// The bandwidth between each pair of nodes, in each direction.
    pub bytes_per_ms: Option<u64>,
    /// The placeholder client whose network faults apply to the connections of clients and bridges.
    pub path: ClientIndex,
}

impl Wan {
    /// The site of `client` at the time `at`.
    pub fn site_at(&self, client: ClientIndex, at: Instant) -> usize {
        let moves = self.moves.get(&client).map_or(&[][..], Vec::as_slice);
        let past = &moves[..moves.partition_point(|(moved_at, _)| *moved_at <= at)];
        past.last().map_or(self.client_sites[client.index()], |(_, site)| *site)
    }

    /// All placeholder clients. A client may be repeated.
    pub fn placeholders(&self) -> impl Iterator<Item = ClientIndex> {
        self.uplinks.iter().copied().chain(self.links.values().map(|link| link.path))
    }

    /// Each ordered pair of nodes, by their indices, whose sites have a link of their own.
    pub fn node_links(&self) -> impl Iterator<Item = (usize, usize, SiteLink)> {
        let nodes = || self.node_sites.iter().enumerate();
        nodes().flat_map(move |(from, from_site)| {
            nodes().filter_map(move |(to, to_site)| Some((from, to, self.link(*from_site, *to_site)?)))
        })
    }

    /// The client whose network faults apply to a connection that `client` opens at the time `at` to the node
    /// at index `node`: `client` itself within a site, or else the placeholder client that models the WAN link.
    pub(crate) fn path(&self, client: ClientIndex, node: usize, at: Instant) -> ClientIndex {
        if self.uplinks.is_empty() {
            return client;
        }
        match (self.site_at(client, at), self.node_sites[node]) {
            (from, to) if from == to => client,
            (from, to) => self.link(from, to).map_or(self.uplinks[from.max(to) - 1], |link| link.path),
        }
    }

    fn link(&self, one: usize, other: usize) -> Option<SiteLink> {
        self.links.get(&(one.min(other), one.max(other))).copied()
    }
}
