//! Forwards publishes along the [spanning tree](super::tree). Each node relays a message on all its
//! tree edges except the one on which it arrived.

use super::frame::Frame;
use super::tree::{Tree, View};
use super::{EVERYTHING, Federated, REQUEST_ID, say, subscribe};
use crate::api::Output;
use crate::base::ids::{ConnId, NodeId};
use crate::base::time::{Duration, Instant};
use crate::codec::packet::{Packet, RetainHandling, Unsubscribe, UserProperties};
use crate::gateway::Gateway;
use bytestring::ByteString;
use std::collections::{BTreeMap, BTreeSet};

/// How long link-state changes are batched before they are advertised. Without batching, every node
/// would relay each single change when many nodes start.
const ADVERTISE_DELAY: Duration = Duration::from_millis(50);

/// A node's state for spanning-tree forwarding.
#[derive(Debug)]
pub(super) struct TreeForwarding {
    tree: Tree,
    /// The connected peers.
    conns: BTreeMap<NodeId, ConnId>,
    /// Newly connected peers, which still need the full link state.
    begun: BTreeSet<NodeId>,
    /// The nodes whose link state must be advertised when `due` is reached.
    news: BTreeSet<NodeId>,
    due: Option<Instant>,
    /// This node's tree edges as of the last advertisement; `picture` is the matching topology
    /// hash.
    edges: BTreeSet<NodeId>,
    picture: u64,
    /// The topology hash that each peer has advertised.
    pictures: BTreeMap<NodeId, u64>,
    /// The peers to which publishes are currently forwarded, with their connections.
    carrying: BTreeMap<NodeId, ConnId>,
    /// Whether `carrying` must be recomputed.
    is_stale: bool,
}

impl TreeForwarding {
    pub(super) fn new(own: NodeId, life: u64) -> Self {
        TreeForwarding {
            // The boot epoch in the high bits keeps sequence numbers above those of earlier runs.
            tree: Tree::new(own, life << 32),
            conns: BTreeMap::new(),
            begun: BTreeSet::new(),
            news: BTreeSet::new(),
            due: None,
            edges: BTreeSet::new(),
            picture: 0,
            pictures: BTreeMap::new(),
            carrying: BTreeMap::new(),
            is_stale: false,
        }
    }

    /// Merges a link-state advertisement from a peer, and schedules new entries for relaying.
    pub(super) fn on_views(&mut self, views: Vec<(NodeId, View)>, now: Instant) {
        for (node, view) in views {
            if self.tree.learn(node, view) {
                self.news.insert(node);
                self.due.get_or_insert(now + ADVERTISE_DELAY);
            }
        }
    }

    /// Records the topology hash that a peer has advertised.
    pub(super) fn on_topology_hash(&mut self, peer: NodeId, picture: u64) {
        self.pictures.insert(peer, picture);
        self.is_stale = true;
    }

    /// Updates the set of connected peers, and schedules an advertisement if it has changed.
    fn on_conns(&mut self, conns: BTreeMap<NodeId, ConnId>, now: Instant) {
        if conns == self.conns {
            return;
        }
        let is_new = |(peer, conn): &(&NodeId, &ConnId)| self.conns.get(peer) != Some(conn);
        self.begun.extend(conns.iter().filter(is_new).map(|(peer, _)| *peer));
        self.begun.retain(|peer| conns.contains_key(peer));
        self.pictures.retain(|peer, _| conns.contains_key(peer));
        self.conns = conns;
        self.due.get_or_insert(now + ADVERTISE_DELAY);
        self.is_stale = true;
    }

    /// Advertises the batched link-state changes and the new topology hash, if they are due.
    fn advertise_changes(&mut self, own: NodeId, now: Instant, mut tell: impl FnMut(NodeId, &Frame)) {
        if self.due.is_none_or(|due| due > now) {
            return;
        }
        self.due = None;
        if self.tree.set_links(self.conns.keys().copied().collect()) {
            self.news.insert(own);
        }
        let (edges, picture) = self.tree.edges();
        let news = std::mem::take(&mut self.news);
        let begun = std::mem::take(&mut self.begun);
        let told = |is_told: &dyn Fn(&NodeId) -> bool| {
            let views = self.tree.views().iter().filter(|(node, _)| is_told(node));
            Frame::Links(views.map(|(node, view)| (*node, view.clone())).collect())
        };
        let (all, some) = (told(&|_| true), told(&|node| news.contains(node)));
        for peer in self.conns.keys() {
            if begun.contains(peer) {
                tell(*peer, &all);
            } else if !news.is_empty() {
                tell(*peer, &some);
            }
            if begun.contains(peer) || picture != self.picture {
                tell(*peer, &Frame::Picture(picture));
            }
        }
        (self.edges, self.picture, self.is_stale) = (edges, picture, true);
    }

    /// Returns the peers whose topology hash equals this node's, and which therefore compute the
    /// same tree.
    fn agreeing(&self) -> BTreeMap<NodeId, ConnId> {
        let agrees = |peer: &NodeId| self.pictures.get(peer) == Some(&self.picture);
        self.conns.iter().filter(|(peer, _)| agrees(peer)).map(|(peer, conn)| (*peer, *conn)).collect()
    }
}

impl Federated {
    /// Updates the link state and the topology hash, and from them the edges that carry messages.
    pub(super) fn update_tree(&mut self, gateway: &mut Gateway) {
        let Some(branches) = &mut self.branches else { return };
        let now = gateway.now();
        let conns = self.roads.iter().filter_map(|(peer, road)| Some((*peer, road.conn()?)));
        branches.on_conns(conns.collect(), now);
        branches.advertise_changes(self.own, now, |peer, frame| {
            gateway.output(Output::SendPeer { peer, frame: frame.encode(&[]) });
        });
        let due = branches.due;
        if std::mem::take(&mut branches.is_stale) {
            self.update_forwarding_edges(gateway);
        }
        due.into_iter().for_each(|at| self.look_at(at, gateway));
    }

    /// Subscribes the peers on agreed tree edges to all topics, and unsubscribes former neighbours.
    fn update_forwarding_edges(&mut self, gateway: &mut Gateway) {
        let Some(branches) = &mut self.branches else { return };
        let agreeing = branches.agreeing();
        let edges = agreeing.iter().filter(|(peer, _)| branches.edges.contains(peer));
        let carrying: BTreeMap<NodeId, ConnId> = edges.map(|(peer, conn)| (*peer, *conn)).collect();
        let before = std::mem::replace(&mut branches.carrying, carrying.clone());
        let ended = before.iter().filter(|(peer, conn)| branches.conns.get(peer) == Some(conn));
        let ended: Vec<ConnId> =
            ended.filter(|(peer, _)| !carrying.contains_key(peer)).map(|(_, conn)| *conn).collect();
        let everything = || vec![ByteString::from_static(EVERYTHING)];
        for (peer, conn) in agreeing {
            // A new node without an edge to this one gets the retained messages from its own
            // neighbour.
            let is_new = std::mem::take(&mut self.road(peer).is_new);
            if carrying.contains_key(&peer) && before.get(&peer) != Some(&conn) {
                let retained = if is_new { RetainHandling::Always } else { RetainHandling::Never };
                subscribe(conn, everything(), true, retained, gateway);
            }
        }
        for conn in ended {
            let user = UserProperties::default();
            let packet = Packet::Unsubscribe(Unsubscribe { id: REQUEST_ID, user, filters: everything() });
            say(conn, &packet, gateway);
        }
    }
}
