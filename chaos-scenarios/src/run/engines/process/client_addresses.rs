//! The addresses at which clients reach the nodes: directly, or from another site through a relay.

use super::site_links::{Protocol, SiteLinks, SiteRoute};
use super::{relay, setup};
use broker_core::ids::NodeId;
use broker_core::time::Instant;
use quorate_node::transport::{Net as _, TokioNet};
use sim::history::ClientIndex;
use sim::measure::Wan;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::rc::Rc;

pub(super) struct ClientAddresses {
    net: Ipv4Addr,
    wan: Wan,
    /// The relay from each site to each node at another site.
    relays: BTreeMap<(usize, NodeId), SocketAddr>,
}

impl ClientAddresses {
    pub(super) async fn open(net: Ipv4Addr, relayed: Option<(&Wan, &Rc<SiteLinks>)>) -> io::Result<Self> {
        let mut addresses = ClientAddresses { net, wan: Wan::default(), relays: BTreeMap::new() };
        let Some((wan, links)) = relayed.filter(|(wan, _)| !wan.are_clients_local) else {
            return Ok(addresses);
        };
        addresses.wan = wan.clone();
        let destinations = wan.moves.values().flatten().map(|(_, site)| site);
        for &from in BTreeSet::from_iter(wan.client_sites.iter().chain(destinations)) {
            for (node, &to) in (1..).map(NodeId).zip(&wan.node_sites).filter(|(_, to)| **to != from) {
                let target = setup::clients_address(net, node);
                let listener = TokioNet.bind((target.ip(), 0).into()).await?;
                addresses.relays.insert((from, node), listener.local_addr()?);
                let route = SiteRoute { links: links.clone(), sites: (from, to), protocol: Protocol::Client };
                relay::open_for_clients(listener, target, route);
            }
        }
        Ok(addresses)
    }

    pub(super) fn get(&self, client: ClientIndex, node: NodeId, now: Instant) -> SocketAddr {
        let crossing = self.wan.crossing(client, node.0 as usize - 1, now);
        crossing
            .map_or_else(|| setup::clients_address(self.net, node), |(site, _)| self.relays[&(site, node)])
    }
}
