//! Carries messages between nodes, over links or as datagrams.

use super::config::{NetworkConfig, SimConfig};
use super::context::WorldEvent;
use super::engine::World;
use super::history::HistoryEvent;
use super::system::System;
use crate::host::Node;
use crate::net::{LinkConfig, LinkDelivery, LinkEvent, MeshNetwork, PeerEvent, SharedLink, SizedPayload};
use crate::rng::{RandomRange, RngStream};
use std::collections::BTreeMap;
use std::rc::Rc;

const DATAGRAM_LATENCY_US: RandomRange = RandomRange { min: 50, max: 1_000 };
/// The share of datagrams that are lost at random. None are lost once the fault period has ended.
const DATAGRAMS_LOST_PERCENT: u8 = 5;
const DATAGRAMS_DUPLICATED_PERCENT: u8 = 3;

pub(super) struct PeerNetwork<M> {
    /// The TCP-like links between nodes. Empty unless the network is [`NetworkConfig::Links`].
    pub(super) mesh: MeshNetwork<M>,
    /// The datagrams in transit, each with its sender and receiver.
    datagrams: BTreeMap<u64, (Node, Node, M)>,
    next_datagram: u64,
    /// The random stream of each pair of sender and receiver.
    routes: BTreeMap<(Node, Node), RngStream>,
    /// The seed for the random streams in `routes`, which are created on first use.
    seed: u64,
}

impl<M: SizedPayload> PeerNetwork<M> {
    pub(super) fn new(config: &SimConfig) -> Self {
        let mesh = match config.network {
            NetworkConfig::Links(links) => MeshNetwork::new(config.seed, config.nodes.len(), links),
            NetworkConfig::Datagrams | NetworkConfig::None => {
                MeshNetwork::new(config.seed, 0, LinkConfig::default())
            }
        };
        PeerNetwork {
            mesh,
            datagrams: BTreeMap::new(),
            next_datagram: 0,
            routes: BTreeMap::new(),
            seed: config.seed,
        }
    }

    pub(super) fn reseed(&mut self, seed: u64) {
        self.mesh.reseed(seed);
        self.routes.values_mut().for_each(|rng| rng.reseed(seed));
        self.seed ^= seed;
    }
}

impl<S: System> World<S> {
    /// Sends the messages from one node to another over `link`. Call it before the run, for both directions.
    pub fn set_shared_link(&mut self, from: Node, to: Node, link: Rc<dyn SharedLink>) {
        self.peers.mesh.set_shared_link(from, to, link);
    }

    /// Sends a message to another node. Without a link to that node, the message is lost.
    ///
    /// # Panics
    /// If the network has links, and `to` is the sender or does not exist.
    pub fn send(&mut self, from: Node, to: Node, message: S::Message) {
        match self.config.network {
            NetworkConfig::Links(_) => self.peers.mesh.send(&mut self.context.queue, from, to, message),
            NetworkConfig::Datagrams => self.send_datagram(from, to, &message),
            NetworkConfig::None => {}
        }
    }

    pub(super) fn link_event(&mut self, system: &mut S, event: LinkEvent) {
        let nodes = &self.nodes;
        let delivery = self.peers.mesh.handle(&mut self.context.queue, event, |node| nodes[node.0].state());
        let Some(LinkDelivery { node, peer, events }) = delivery else { return };
        let mut link_changed = false;
        for event in events {
            match event {
                PeerEvent::Up => self.context.record_event(HistoryEvent::LinkUp(node, peer)),
                PeerEvent::Down => self.context.record_event(HistoryEvent::LinkDown(node, peer)),
                PeerEvent::Message(_) => {}
            }
            link_changed |= !matches!(event, PeerEvent::Message(_));
            if self.is_running(node) {
                system.on_peer_event(self, node, peer, event);
            }
        }
        if link_changed {
            self.update_silence();
        }
    }

    pub(super) fn deliver_datagram(&mut self, system: &mut S, number: u64) {
        let (from, to, message) = self.peers.datagrams.remove(&number).expect("a datagram arrives once");
        if self.is_running(to) {
            system.on_peer_event(self, to, from, PeerEvent::Message(message));
        }
    }

    /// Updates, at both ends of every link, the timeout that closes a link without incoming traffic.
    pub(super) fn update_silence(&mut self) {
        let nodes = &self.nodes;
        self.peers.mesh.update_silence(&mut self.context.queue, |node| nodes[node.0].state());
    }

    pub(super) fn apply_link_faults(&mut self) {
        let (queue, faults) = self.context.link_faults();
        self.peers.mesh.set_faults(queue, faults);
        self.update_silence();
    }

    fn send_datagram(&mut self, from: Node, to: Node, message: &S::Message) {
        let faults = self.context.faults().link_faults(from, to);
        let loss_percent = self.context.faults().packet_loss(from, to).max(DATAGRAMS_LOST_PERCENT);
        let peers = &mut self.peers;
        // The string below seeds the random stream, so changing it would alter every run.
        let rng = peers
            .routes
            .entry((from, to))
            .or_insert_with(|| RngStream::new(peers.seed, &format!("air {from} {to}")));
        if faults.is_closed() || !self.context.healing && rng.percent(loss_percent) {
            return;
        }
        for _ in 0..=u8::from(rng.percent(DATAGRAMS_DUPLICATED_PERCENT)) {
            peers.next_datagram += 1;
            peers.datagrams.insert(peers.next_datagram, (from, to, message.clone()));
            let delay = rng.micros(DATAGRAM_LATENCY_US) + faults.extra;
            self.context.queue.after(delay, WorldEvent::Datagram(peers.next_datagram));
        }
    }
}
