//! Tracks the cluster membership. The configured members are used until the core reports its own
//! list.
//!
//! A removed member is no longer dialled or accepted. Its existing link stays open briefly, so that
//! it can still receive the notice of its removal.

use super::{PeerConnections, PeerInfo};
use crate::node::Node;
use crate::peer::address_overrides;
use crate::peer::links::LinkManager;
use crate::transport::Stream;
use broker_core::ids::{NodeId, ShardId};
use broker_core::internal::admin::{self, AdminApi};
use broker_core::internal::base::collect::CollectBTree as _;
use broker_core::membership::ClusterMetadata;
use broker_core::time::Instant;
use quorate_common::address::Address;
use std::collections::{BTreeMap, BTreeSet};

impl<S> PeerConnections<S> {
    /// Creates the initial state from the configured members.
    pub(super) fn configured(
        mut links: LinkManager,
        mut addresses: BTreeMap<NodeId, Address>,
        shards: u16,
    ) -> Self {
        addresses.remove(&links.own());
        addresses.keys().for_each(|peer| links.add_member(*peer));
        PeerConnections {
            links,
            members: addresses
                .iter()
                .map(|(node, address)| (*node, PeerInfo::at(address.clone())))
                .collect_btree(),
            never_linked: if shards == 0 {
                addresses.keys().copied().collect_btree()
            } else {
                BTreeSet::new()
            },
            configured: addresses,
            leaderless: Some((0..shards).map(ShardId).collect_btree()),
            ..PeerConnections::default()
        }
    }

    /// Determines the dial addresses of the members reported by the core. A configured address
    /// takes precedence, unless `metadata` has superseded it.
    fn addresses(
        &self,
        reported: &BTreeMap<NodeId, String>,
        metadata: Option<&ClusterMetadata>,
    ) -> BTreeMap<NodeId, Address> {
        let overrides = metadata.map(|metadata| address_overrides(&self.configured, metadata));
        let overrides = overrides.as_ref().unwrap_or(&self.configured);
        let mut addresses = BTreeMap::new();
        for (node, address) in reported.iter().filter(|(node, _)| **node != self.links.own()) {
            match overrides.get(node).cloned().map_or_else(|| address.parse(), Ok) {
                Ok(address) => addresses.extend([(*node, address)]),
                Err(_) => tracing::error!(
                    name: "member_address_wrong", target: "peers",
                    peer = node.0, address,
                    "cannot parse a member's address; run the same version on all members"
                ),
            }
        }
        addresses
    }
}

impl PeerInfo {
    /// Creates the entry for a member at `address` that has never been connected.
    fn at(address: Address) -> Self {
        PeerInfo { address, lost_at: None }
    }
}

impl<S: Stream> Node<S> {
    /// Adopts the core's member list. Version 0 means that the core does not know the membership
    /// yet, so the configured members remain.
    pub(in crate::node) fn set_members(&mut self, version: u64, reported: &BTreeMap<NodeId, String>) {
        if version == 0 {
            return;
        }
        let has_left = !reported.contains_key(&self.peers.links.own());
        if has_left && !std::mem::replace(&mut self.peers.has_left, true) {
            tracing::info!(
                name: "left_cluster", target: "peers",
                "this node is no member of the cluster any more, and holds no data: it may be switched off"
            );
        }
        let wanted =
            if has_left { BTreeMap::new() } else { self.peers.addresses(reported, self.broker.metadata()) };
        let known: Vec<NodeId> = self.peers.members.keys().copied().collect();
        for peer in known.into_iter().filter(|peer| !wanted.contains_key(peer)) {
            self.peers.members.remove(&peer);
            self.drive_links(|links, now| links.remove_member(now, peer));
        }
        self.set_dial_addresses(wanted);
    }

    /// Whether the core has a member list from the cluster, rather than only the list in this
    /// node's configuration.
    pub fn knows_members(&self) -> bool {
        self.broker.metadata().is_some_and(|metadata| metadata.version() > 0)
    }

    /// The nodes that have ever introduced themselves to this node's data directory.
    pub fn introduced_members(&self) -> Vec<NodeId> {
        admin::of(&*self.broker).map(AdminApi::introduced_members).unwrap_or_default()
    }

    /// Dials the discovered members in `found`, unless the core already knows the membership.
    pub fn dial_discovered(&mut self, mut found: BTreeMap<NodeId, Address>) {
        if !self.knows_members() {
            found.remove(&self.peers.links.own());
            self.set_dial_addresses(found);
        }
    }

    /// Adds these members, or updates their addresses, and wakes the dial task.
    fn set_dial_addresses(&mut self, wanted: BTreeMap<NodeId, Address>) {
        for (peer, address) in wanted {
            self.peers.links.add_member(peer);
            let member = self.peers.members.entry(peer).or_insert_with(|| PeerInfo::at(address.clone()));
            if member.address != address {
                member.address = address;
                self.drive_links(|links, now| links.on_address_changed(now, peer));
            }
        }
        self.peers.dial_waker.wake_by_ref();
    }

    /// The disconnected members, each with the seconds since its link was lost, or `None` if it was
    /// never connected.
    pub fn lost_members(&self) -> BTreeMap<NodeId, Option<u64>> {
        let now = self.clock.now();
        let lost =
            self.peers.members.iter().filter(|(peer, _)| self.peers.links.send_connection(**peer).is_none());
        let since = |at: Instant| now.saturating_since(at).as_secs();
        lost.map(|(node, member)| (*node, member.lost_at.map(since))).collect_btree()
    }
}
