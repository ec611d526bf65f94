//! Broadcast groups, after Hasenburg, Stanek, Tschorsch and Bermbach (ICFC 2020).
//!
//! Nodes that are close to each other form a group, and flood their messages within it. Each group's leader also
//! sends them to a relay, which passes them on to the groups with a subscriber.
//!
//! ```text
//!   member ◄──► leader ◄──► relay ◄──► leader ◄──► member
//! ```
//!
//! The relay is the first node, and belongs to no group. The other nodes measure their latencies. Each joins a
//! leader within the threshold that is more capable than itself, or else leads. Here, a lower identifier stands for
//! a higher capability. In the end, each member is close to its leader, and no two leaders are close to each other.

use broker_core::extension::{Extension, RoutedMessage, Router, RouterContext, RouterEvent};
use broker_core::ids::NodeId;
use broker_core::time::{Duration, Instant};
use std::collections::BTreeMap;

/// `threshold_ms` is the longest one-way latency between a member and its leader.
pub(crate) const BROADCAST_GROUPS: Extension =
    Extension::router("broadcast-groups", &[("threshold_ms", 10)], |cx| Box::new(BroadcastGroups::new(cx)));

const PROBE_INTERVAL: Duration = Duration::from_secs(5);

/// The first byte of each control message.
const PING: u8 = 0;
const PONG: u8 = 1;
/// The sender's leader follows.
const LEADER: u8 = 2;

struct BroadcastGroups {
    own: NodeId,
    relay: NodeId,
    threshold: Duration,
    leader: NodeId,
    peers: BTreeMap<NodeId, PeerState>,
}

#[derive(Default)]
struct PeerState {
    /// The leader that the peer has last announced. It outlasts the link, so that the peer's messages are queued.
    leader: Option<NodeId>,
    /// The lowest latency since the link came up. Queueing only ever adds to a measurement.
    latency: Option<Duration>,
    pinged_at: Option<Instant>,
}

impl BroadcastGroups {
    fn new(cx: &mut RouterContext) -> Self {
        cx.set_timer(PROBE_INTERVAL);
        BroadcastGroups {
            own: cx.node(),
            relay: cx.members()[0],
            threshold: Duration::from_millis(cx.parameter("threshold_ms").max(0).unsigned_abs()),
            leader: cx.node(),
            peers: cx.peers().map(|peer| (peer, PeerState::default())).collect(),
        }
    }

    /// Measures the latency to `node`, if it could become this node's leader.
    fn probe(&mut self, node: NodeId, cx: &mut RouterContext) {
        let peer = self.peers.entry(node).or_default();
        if node != self.relay && node < self.own && cx.is_connected(node) && peer.pinged_at.is_none() {
            peer.pinged_at = Some(cx.now());
            cx.send(node, &[PING]);
        }
    }

    fn announce(&self, to: NodeId, cx: &mut RouterContext) {
        cx.send(to, &[&[LEADER][..], &self.leader.0.to_le_bytes()].concat());
    }

    fn on_control(&mut self, from: NodeId, payload: &[u8], cx: &mut RouterContext) {
        let peer = self.peers.entry(from).or_default();
        match *payload {
            [PING] => cx.send(from, &[PONG]),
            [PONG] => {
                let measured = peer.pinged_at.take().map(|at| cx.now().saturating_since(at) / 2);
                peer.latency = peer.latency.into_iter().chain(measured).min();
            }
            [LEADER, a, b, c, d] => peer.leader = Some(NodeId(u32::from_le_bytes([a, b, c, d]))),
            _ => {}
        }
    }

    /// Keeps the leader while it qualifies. Otherwise joins the nearest leader that does, or leads.
    fn choose_leader(&mut self, cx: &mut RouterContext) {
        let candidates = self.peers.iter().filter(|(node, peer)| peer.leader == Some(**node));
        let near = candidates
            .filter_map(|(node, peer)| Some((*node, peer.latency.filter(|it| *it <= self.threshold)?)));
        let best = near.min_by_key(|(node, latency)| (*node != self.leader, *latency));
        let leader = best.map_or(self.own, |(node, _)| node);
        if leader != self.leader {
            self.leader = leader;
            self.peers.keys().for_each(|peer| self.announce(*peer, cx));
        }
    }

    /// The other nodes of this node's group.
    fn group(&self) -> impl Iterator<Item = NodeId> {
        self.peers.iter().filter(|(_, peer)| peer.leader == Some(self.leader)).map(|(node, _)| *node)
    }

    /// The leaders, as far as this node knows. A node leads until it has announced another leader.
    fn leaders(&self) -> impl Iterator<Item = NodeId> {
        let leads = |(node, peer): &(&NodeId, &PeerState)| peer.leader.is_none_or(|leader| leader == **node);
        self.peers.iter().filter(leads).map(|(node, _)| *node)
    }
}

impl Router for BroadcastGroups {
    fn next_hops(&mut self, message: &RoutedMessage<'_>, _: &mut RouterContext) -> Vec<NodeId> {
        let (from, origin) = (message.from(), message.origin());
        if self.own == self.relay {
            let wants = |leader: &NodeId| message.has_subscriber(*leader) || message.is_retained();
            return self
                .leaders()
                .filter(|leader| Some(*leader) != from && *leader != origin)
                .filter(wants)
                .collect();
        }
        let relay = (self.leader == self.own).then_some(self.relay);
        match from {
            None => self.group().chain(relay).collect(),
            Some(from) if from == self.relay => self.group().filter(|node| *node != origin).collect(),
            // Only a message that comes straight from its origin goes up, so none can loop while groups change.
            Some(from) => relay.filter(|_| from == origin).into_iter().collect(),
        }
    }

    fn advertises(&self, _: &str, from: Option<NodeId>, to: NodeId) -> bool {
        match self.leader == self.own {
            true => to == self.relay,
            false => to == self.leader && from.is_none(),
        }
    }

    fn on_event(&mut self, event: RouterEvent<'_>, cx: &mut RouterContext) {
        match event {
            RouterEvent::PeerUp(node) => {
                self.announce(node, cx);
                self.probe(node, cx);
            }
            RouterEvent::PeerDown(node) => {
                let peer = self.peers.entry(node).or_default();
                (peer.latency, peer.pinged_at) = (None, None);
            }
            RouterEvent::Control { from, payload } => self.on_control(from, payload, cx),
            RouterEvent::Timer => {
                for node in Vec::from_iter(cx.peers()) {
                    self.probe(node, cx);
                }
                cx.set_timer(PROBE_INTERVAL);
            }
            _ => {}
        }
        self.choose_leader(cx);
    }
}
