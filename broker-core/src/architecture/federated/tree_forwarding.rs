//! Forwards publishes along the [spanning tree](super::tree). Each node relays a message on all its
//! tree edges except the one on which it arrived.

use super::frame::Frame;
use super::routes::retain_handling_for;
use super::tree::{LinkCosts, LinkStateAdvertisement, LinkStateDatabase, SEQUENCE_BITS};
use super::{ALL_TOPICS, FederatedNode, REQUEST_ID, inject_packet, subscribe};
use crate::api::Output;
use crate::base::collect::CollectBTree as _;
use crate::base::ids::{ConnId, NodeId};
use crate::base::time::{Duration, Instant};
use crate::codec::packet::{Packet, Unsubscribe, UserProperties};
use crate::gateway::Gateway;
use bytestring::ByteString;
use std::collections::{BTreeMap, BTreeSet};

/// How long link-state changes are batched before they are advertised. Without batching, every node
/// would relay each single change when many nodes start.
const ADVERTISE_DELAY: Duration = Duration::from_millis(50);

/// A node's state for spanning-tree forwarding.
#[derive(Debug)]
pub(super) struct TreeForwarding {
    own: NodeId,
    boot_epoch: u64,
    tree: LinkStateDatabase,
    /// The connected peers.
    conns: BTreeMap<NodeId, ConnId>,
    /// Newly connected peers, which still need the full link state.
    begun: BTreeSet<NodeId>,
    /// The nodes whose link-state advertisements must be sent to the peers at the time `due`.
    changed: BTreeSet<NodeId>,
    due: Option<Instant>,
    /// This node's neighbours in the spanning tree, and the hash of the topology that the tree was
    /// computed from. Both are updated when link-state changes are advertised.
    edges: BTreeSet<NodeId>,
    topology_hash: u64,
    /// The topology hash that each peer has advertised.
    topology_hashes: BTreeMap<NodeId, u64>,
    /// The peers to which publishes are currently forwarded, with their connections.
    forwarding: BTreeMap<NodeId, ConnId>,
    /// Whether `forwarding` must be recomputed.
    is_stale: bool,
}

impl TreeForwarding {
    pub(super) fn new(own: NodeId, boot_epoch: u64) -> Self {
        TreeForwarding {
            own,
            boot_epoch,
            tree: LinkStateDatabase::new(own, boot_epoch << SEQUENCE_BITS),
            conns: BTreeMap::new(),
            begun: BTreeSet::new(),
            changed: BTreeSet::new(),
            due: None,
            edges: BTreeSet::new(),
            topology_hash: 0,
            topology_hashes: BTreeMap::new(),
            forwarding: BTreeMap::new(),
            is_stale: false,
        }
    }

    /// Merges a link-state advertisement from a peer, and schedules new entries for relaying.
    pub(super) fn on_views(&mut self, views: Vec<(NodeId, LinkStateAdvertisement)>, now: Instant) {
        for (node, view) in views {
            if self.tree.learn(node, view) {
                self.changed.insert(node);
                self.due.get_or_insert(now + ADVERTISE_DELAY);
            }
        }
    }

    /// Sets the costs of this node's links, if any are configured.
    pub(super) fn set_costs(&mut self, costs: BTreeMap<NodeId, u32>) {
        if !costs.is_empty() {
            self.tree.learn_costs(self.own, LinkCosts { boot_epoch: self.boot_epoch, costs });
        }
    }

    pub(super) fn has_costs(&self) -> bool {
        self.tree.costs().contains_key(&self.own)
    }

    /// Like [`TreeForwarding::on_views`], for link costs.
    pub(super) fn on_costs(&mut self, costs: Vec<(NodeId, LinkCosts)>, now: Instant) {
        for (node, costs) in costs {
            if node != self.own && self.tree.learn_costs(node, costs) {
                self.changed.insert(node);
                self.due.get_or_insert(now + ADVERTISE_DELAY);
            }
        }
    }

    /// Records the topology hash that a peer has advertised.
    pub(super) fn on_topology_hash(&mut self, peer: NodeId, topology_hash: u64) {
        self.topology_hashes.insert(peer, topology_hash);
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
        self.topology_hashes.retain(|peer, _| conns.contains_key(peer));
        self.conns = conns;
        self.due.get_or_insert(now + ADVERTISE_DELAY);
        self.is_stale = true;
    }

    /// Advertises the batched link-state changes and the new topology hash, if they are due.
    fn advertise_changes(&mut self, now: Instant, mut send_frame: impl FnMut(NodeId, &Frame)) {
        if self.due.is_none_or(|due| due > now) {
            return;
        }
        self.due = None;
        if self.tree.set_links(self.conns.keys().copied().collect_btree()) {
            self.changed.insert(self.own);
        }
        let (edges, topology_hash) = self.tree.edges();
        let changed = std::mem::take(&mut self.changed);
        let begun = std::mem::take(&mut self.begun);
        let links_of = |includes: &dyn Fn(&NodeId) -> bool| {
            let views = self.tree.views().iter().filter(|(node, _)| includes(node));
            let costs = self.tree.costs().iter().filter(|(node, _)| includes(node));
            [
                Frame::LinkStates(views.map(|(node, view)| (*node, view.clone())).collect()),
                Frame::LinkCosts(costs.map(|(node, costs)| (*node, costs.clone())).collect()),
            ]
        };
        let (all, some) = (links_of(&|_| true), links_of(&|node| changed.contains(node)));
        for peer in self.conns.keys() {
            if begun.contains(peer) {
                all.iter().for_each(|frame| send_frame(*peer, frame));
            } else if !changed.is_empty() {
                some.iter().for_each(|frame| send_frame(*peer, frame));
            }
            if begun.contains(peer) || topology_hash != self.topology_hash {
                send_frame(*peer, &Frame::TopologyHash(topology_hash));
            }
        }
        (self.edges, self.topology_hash, self.is_stale) = (edges, topology_hash, true);
    }

    /// Returns the peers whose topology hash equals this node's, and which therefore compute the
    /// same tree.
    fn agreeing(&self) -> BTreeMap<NodeId, ConnId> {
        let agrees = |peer: &NodeId| self.topology_hashes.get(peer) == Some(&self.topology_hash);
        self.conns.iter().filter(|(peer, _)| agrees(peer)).map(|(peer, conn)| (*peer, *conn)).collect_btree()
    }
}

impl FederatedNode {
    /// Updates the link state and the topology hash, and from them the edges that carry messages.
    pub(super) fn update_tree(&mut self, gateway: &mut Gateway) {
        let Some(spanning_tree) = &mut self.spanning_tree else { return };
        let now = gateway.now();
        let conns = self.links.iter().filter_map(|(peer, link)| Some((*peer, link.conn()?)));
        spanning_tree.on_conns(conns.collect_btree(), now);
        spanning_tree.advertise_changes(now, |peer, frame| {
            if self.links[&peer].supports_link_costs || !matches!(frame, Frame::LinkCosts(_)) {
                gateway.output(Output::SendPeer { peer, frame: frame.encode(&[]) });
            }
        });
        let due = spanning_tree.due;
        if std::mem::take(&mut spanning_tree.is_stale) {
            self.update_forwarding_edges(gateway);
        }
        due.into_iter().for_each(|at| self.schedule_maintenance(at, gateway));
    }

    /// Forwards all topics to each spanning-tree neighbour that has the same topology hash as this
    /// node, and stops forwarding to all other peers.
    fn update_forwarding_edges(&mut self, gateway: &mut Gateway) {
        let Some(spanning_tree) = &mut self.spanning_tree else { return };
        let agreeing = spanning_tree.agreeing();
        let edges = agreeing.iter().filter(|(peer, _)| spanning_tree.edges.contains(peer));
        let forwarding: BTreeMap<NodeId, ConnId> = edges.map(|(peer, conn)| (*peer, *conn)).collect_btree();
        let before = std::mem::replace(&mut spanning_tree.forwarding, forwarding.clone());
        let ended = before.iter().filter(|(peer, conn)| spanning_tree.conns.get(peer) == Some(conn));
        let ended: Vec<ConnId> =
            ended.filter(|(peer, _)| !forwarding.contains_key(peer)).map(|(_, conn)| *conn).collect();
        let everything = || vec![ByteString::from_static(ALL_TOPICS)];
        for (peer, conn) in agreeing {
            // Clear `is_new` (the peer still needs the retained messages) even if the peer is not
            // this node's tree neighbour: its own neighbours send it those messages.
            let is_new = std::mem::take(&mut self.link(peer).is_new);
            if forwarding.contains_key(&peer) && before.get(&peer) != Some(&conn) {
                subscribe(conn, everything(), true, retain_handling_for(is_new), gateway);
            }
        }
        for conn in ended {
            let user = UserProperties::default();
            let packet = Packet::Unsubscribe(Unsubscribe { id: REQUEST_ID, user, filters: everything() });
            inject_packet(conn, &packet, gateway);
        }
    }
}
