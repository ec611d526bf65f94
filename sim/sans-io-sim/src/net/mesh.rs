//! The links between all nodes.

use super::channel::LinkFaults;
use super::link::{LinkConfig, LinkEvent, PeerEvent, SimLink};
use super::pair::{LinkSide, NodePair};
use super::pipe::SizedPayload;
use super::shared_link::SharedLink;
use crate::event_queue::EventQueue;
use crate::host::{BootEpoch, Node};
use std::collections::BTreeMap;
use std::rc::Rc;

/// The state of a node's process, as far as it affects links.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ProcessState {
    /// The boot epoch (start counter) of the node's process. `None` while the node is down.
    pub(crate) epoch: Option<BootEpoch>,
    /// Whether the process is suspended.
    pub(crate) paused: bool,
}

/// The events of one link for the node at one end.
#[derive(Debug)]
pub(crate) struct LinkDelivery<T> {
    /// The node.
    pub(crate) node: Node,
    /// The node at the other end.
    pub(crate) peer: Node,
    /// The events, in order. After an `Up` or a `Down`, [`MeshNetwork::update_silence`] must be called.
    pub(crate) events: Vec<PeerEvent<T>>,
}

/// A network in which every node has a link to every other one.
#[derive(Debug)]
pub(crate) struct MeshNetwork<T> {
    links: BTreeMap<NodePair, SimLink<T>>,
}

impl<T: SizedPayload> MeshNetwork<T> {
    /// The network between `nodes` nodes, without links so far.
    pub(crate) fn new(seed: u64, nodes: usize, config: LinkConfig) -> Self {
        let all = (0..nodes).flat_map(|one| (0..one).map(move |other| (Node(one), Node(other))));
        let pairs = all.filter_map(|(one, other)| NodePair::of(one, other));
        MeshNetwork { links: pairs.map(|pair| (pair, SimLink::new(seed, pair, config))).collect() }
    }

    /// Sends the frames from one node to another over `shared`, if the nodes have a link.
    pub(crate) fn set_shared_link(&mut self, from: Node, to: Node, shared: Rc<dyn SharedLink>) {
        if let Some(pair) = NodePair::of(from, to)
            && let Some((link, side)) = self.links.get_mut(&pair).zip(pair.side(to))
        {
            link.set_shared_link(side, shared);
        }
    }

    /// Starts connecting the new process of `node` to its peers.
    pub(crate) fn process_up<E: From<LinkEvent>>(&mut self, queue: &mut EventQueue<E>, node: Node) {
        for (pair, link) in &mut self.links {
            if let Some(side) = pair.side(node) {
                link.process_up(queue, side);
            }
        }
    }

    /// Handles the end of the process of `node`. If `silent`, its host has lost power and sends no
    /// resets.
    pub(crate) fn process_down<E: From<LinkEvent>>(
        &mut self,
        queue: &mut EventQueue<E>,
        node: Node,
        silent: bool,
    ) {
        for (pair, link) in &mut self.links {
            if let Some(side) = pair.side(node) {
                link.process_down(queue, side, silent);
            }
        }
    }

    /// Sends a frame from one node to another.
    ///
    /// # Panics
    /// If both are the same node, or either node does not exist.
    pub(crate) fn send<E: From<LinkEvent>>(
        &mut self,
        queue: &mut EventQueue<E>,
        from: Node,
        to: Node,
        frame: T,
    ) {
        let pair = NodePair::of(from, to).expect("a node sends no frame to itself");
        let side = pair.side(from).expect("the pair contains the sender");
        self.links.get_mut(&pair).expect("all nodes have links to each other").send(queue, side, frame);
    }

    /// Handles an event of a link. `state_of` returns the state of a node's process. Returns the
    /// events for one of the two nodes.
    pub(crate) fn handle<E: From<LinkEvent>>(
        &mut self,
        queue: &mut EventQueue<E>,
        event: LinkEvent,
        state_of: impl Fn(Node) -> ProcessState,
    ) -> Option<LinkDelivery<T>> {
        let (LinkEvent::Dial(pair)
        | LinkEvent::Join(pair, _)
        | LinkEvent::Arrive(pair, _)
        | LinkEvent::Silence(pair, _)) = event;
        let link = self.links.get_mut(&pair)?;
        let [low, high] = LinkSide::BOTH.map(|side| state_of(pair.node(side)));
        let unpaused = !low.paused && !high.paused;
        let (side, events) = match event {
            LinkEvent::Dial(_) => {
                // A process that is down is dialed again when it starts.
                link.dial(queue, low.epoch.is_some() && high.epoch.is_some(), unpaused);
                return None;
            }
            // The attempt succeeds if both processes are still up, and neither is paused.
            LinkEvent::Join(_, attempt) => {
                let epochs = [low.epoch?, high.epoch?];
                if !unpaused {
                    return None;
                }
                link.join(queue, attempt, epochs)?
            }
            LinkEvent::Arrive(_, side) => (side, link.arrive(queue, side, state_of(pair.node(side)).epoch)),
            LinkEvent::Silence(_, side) => {
                // A paused process does not detect the timeout.
                if state_of(pair.node(side)).paused || !link.is_timed_out(queue.now, side) {
                    return None;
                }
                (side, link.time_out(queue, side).into_iter().collect())
            }
        };
        Some(LinkDelivery { node: pair.node(side), peer: pair.node(side.other()), events })
    }

    /// Updates, at both ends of every link, the timeout that closes a link without incoming traffic.
    pub(crate) fn update_silence<E: From<LinkEvent>>(
        &mut self,
        queue: &mut EventQueue<E>,
        state_of: impl Fn(Node) -> ProcessState,
    ) {
        for (pair, link) in &mut self.links {
            for side in LinkSide::BOTH {
                link.update_silence(queue, side, state_of(pair.node(side.other())).paused);
            }
        }
    }

    /// Applies new link faults. `faults` returns the faults from one node to another. Afterwards,
    /// [`MeshNetwork::update_silence`] must be called.
    pub(crate) fn set_faults<E: From<LinkEvent>>(
        &mut self,
        queue: &mut EventQueue<E>,
        faults: impl Fn(Node, Node) -> LinkFaults,
    ) {
        for (pair, link) in &mut self.links {
            for to in LinkSide::BOTH {
                link.set_faults(queue, to, faults(pair.node(to.other()), pair.node(to)));
            }
        }
    }

    /// Resets the link between two nodes.
    pub(crate) fn reset<E: From<LinkEvent>>(&mut self, queue: &mut EventQueue<E>, a: Node, b: Node) {
        if let Some(link) = NodePair::of(a, b).and_then(|pair| self.links.get_mut(&pair)) {
            link.reset(queue);
        }
    }

    /// Resets the black-holed links.
    pub(crate) fn heal<E: From<LinkEvent>>(&mut self, queue: &mut EventQueue<E>) {
        for link in self.links.values_mut().filter(|link| link.is_black_holed()) {
            link.reset(queue);
        }
    }

    /// How many random numbers each link has drawn, for the trace.
    pub(crate) fn draws(&self) -> impl Iterator<Item = u64> {
        self.links.values().map(SimLink::draws)
    }

    /// See [`RngStream::reseed`](crate::rng::RngStream::reseed).
    pub(crate) fn reseed(&mut self, seed: u64) {
        self.links.values_mut().for_each(|link| link.reseed(seed));
    }
}
