//! The routing strategies of a federation, which decide to which peers a node forwards a message.
//!
//! Each peer has a session on this node. The state machine consults the strategy when it queues a message
//! for such a session, and must decide the same when it replays its log under another configuration. The
//! session's client identifier, which the log holds, therefore names the strategy and its inputs:
//!
//! | after [`NODE_ID_PREFIX`] | strategy |
//! |---|---|
//! | `node PEER` | [`Direct`] |
//! | `edge PEER` | [`RelayRouting`] |
//! | `:NAME:NODE:MEMBER,MEMBER,... PEER` | a registered extension |

use crate::base::ids::NodeId;
use bytestring::ByteString;
use std::panic::RefUnwindSafe;

/// The prefix of the client identifiers of peer nodes. Real clients cannot use it, because MQTT
/// strings must not contain U+0000. \[MQTT-1.5.4-2\]
pub(crate) const NODE_ID_PREFIX: char = '\0';

/// Decides which peers get a message. The broker supplies the links, queues, retransmission and flow control.
///
/// A node delivers every message that it gets to its own subscribers, and nothing removes duplicates. A
/// strategy must therefore bring a message to each node at most once. Sessions do not migrate, and topics
/// that start with `$` stay on their node.
pub trait RoutingStrategy: Sync + RefUnwindSafe {
    /// Whether the message is sent to [`Hop::to`].
    ///
    /// This must be a pure function of `hop`, because a restarted node calls it again while it replays its
    /// log. A message that is sent without [`Hop::has_subscriber`] must also be sent with it.
    fn forwards(&self, hop: &Hop<'_>) -> bool;

    /// The links that can carry messages.
    fn overlay(&self) -> Overlay {
        Overlay::Mesh
    }
}

/// The peers for which a [`RoutingStrategy`] is consulted, and what a node knows about them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Overlay {
    /// All peers, whose subscriptions are unknown. `flooding` uses it.
    Mesh,
    /// All peers, which advertise their clients' topic filters. `routes` uses it.
    MeshWithSubscriptions,
    /// The neighbours in a spanning tree of the working links. Nothing is queued for an unreachable peer.
    /// `tree` uses it.
    SpanningTree,
}

/// A message at one node, and a peer to which that node could forward it.
#[derive(Debug)]
pub struct Hop<'a> {
    /// The client identifier of the peer's session.
    pub(crate) subscriber: &'a str,
    pub(crate) publisher: &'a str,
    pub(crate) topic: &'a str,
    pub(crate) is_retained: bool,
    pub(crate) has_subscriber: bool,
}

impl Hop<'_> {
    /// The message's topic.
    pub fn topic(&self) -> &str {
        self.topic
    }

    /// Whether the message is retained. A node answers SUBSCRIBE from its own retained messages, so each node
    /// needs a copy.
    pub fn is_retained(&self) -> bool {
        self.is_retained
    }

    /// The peer from which the message came, or `None` if a client of this node published it.
    pub fn from(&self) -> Option<NodeId> {
        node_of(self.publisher)
    }

    /// The node that decides.
    pub fn node(&self) -> NodeId {
        parse_node(self.field(2))
    }

    /// The peer that would get the message. The peer from which it came is a candidate too.
    pub fn to(&self) -> NodeId {
        node_of(self.subscriber).expect("a peer's session is named after the peer")
    }

    /// Whether [`Hop::to`] has advertised a matching filter. Always true, unless the overlay is
    /// [`Overlay::MeshWithSubscriptions`].
    pub fn has_subscriber(&self) -> bool {
        self.has_subscriber
    }

    /// All configured members, reachable or not, in ascending order.
    pub fn members(&self) -> impl Iterator<Item = NodeId> {
        self.field(3).split(',').map(parse_node)
    }

    /// Consults the strategy of the peer's session.
    pub(crate) fn is_forwarded(&self) -> bool {
        match self.subscriber.strip_prefix(NODE_ID_PREFIX) {
            Some(name) if name.starts_with("node") => FLOODING.forwards(self),
            // Only an offline tool can lack the extension, because a node refuses another architecture's
            // data. Such tools do not export the queues of peers.
            Some(name) if name.starts_with(':') => {
                let strategy = super::find(self.field(1)).and_then(super::Extension::routing_strategy);
                !self.topic.starts_with('$') && strategy.is_some_and(|strategy| strategy.forwards(self))
            }
            _ => TREE.forwards(self),
        }
    }

    /// A field of [`session_name`].
    fn field(&self, index: usize) -> &str {
        self.subscriber.split([':', ' ']).nth(index).expect("the session belongs to an extension")
    }
}

/// The publisher's node sends a message to each peer that needs it, and no peer forwards it again.
pub(crate) struct Direct(Overlay);

/// Each node passes a message on to its neighbours, except the one from which it came.
pub(crate) struct RelayRouting(Overlay);

pub(crate) const FLOODING: Direct = Direct(Overlay::Mesh);
pub(crate) const ROUTES: Direct = Direct(Overlay::MeshWithSubscriptions);
pub(crate) const TREE: RelayRouting = RelayRouting(Overlay::SpanningTree);
pub(crate) const BRIDGES: RelayRouting = RelayRouting(Overlay::Mesh);

impl RoutingStrategy for Direct {
    fn forwards(&self, hop: &Hop<'_>) -> bool {
        hop.from().is_none() && (hop.has_subscriber() || hop.is_retained())
    }

    fn overlay(&self) -> Overlay {
        self.0
    }
}

impl RoutingStrategy for RelayRouting {
    fn forwards(&self, hop: &Hop<'_>) -> bool {
        hop.from().is_none_or(|from| from != hop.to())
    }

    fn overlay(&self) -> Overlay {
        self.0
    }
}

/// The client identifier of the session of `peer` on `node`, under the extension `name`.
pub(crate) fn session_name(name: &str, node: NodeId, members: &[NodeId], peer: NodeId) -> ByteString {
    let members: Vec<String> = members.iter().map(NodeId::to_string).collect();
    ByteString::from(format!("{NODE_ID_PREFIX}:{name}:{node}:{} {peer}", members.join(",")))
}

/// Returns the peer node that the client identifier `publisher` denotes, or `None` for a real
/// client.
pub fn node_of(publisher: &str) -> Option<NodeId> {
    let (_, node) = publisher.strip_prefix(NODE_ID_PREFIX)?.split_once(' ')?;
    node.parse().ok().map(NodeId)
}

fn parse_node(text: &str) -> NodeId {
    NodeId(text.parse().expect("`session_name` wrote a node identifier"))
}

#[cfg(test)]
mod tests {
    use super::{Hop, NodeId, session_name};

    fn hop<'a>(publisher: &'a str, subscriber: &'a str) -> Hop<'a> {
        Hop { subscriber, publisher, topic: "t", is_retained: false, has_subscriber: true }
    }

    #[test]
    fn mesh_message_is_not_forwarded_twice() {
        let forwarded = ["node 2", "\0node 1", "\0node 2"].map(|from| hop(from, "\0node 1").is_forwarded());
        assert_eq!(forwarded, [true, false, false]);
    }

    #[test]
    fn tree_message_is_relayed_but_not_back_to_its_sender() {
        let forwarded = ["a", "\0edge 1", "\0edge 2"].map(|from| hop(from, "\0edge 1").is_forwarded());
        assert_eq!(forwarded, [true, false, true]);
    }

    #[test]
    fn session_name_holds_the_inputs_of_an_extension() {
        let members = [1, 7, 12].map(NodeId);
        let [from, to] = [1, 12].map(|peer| session_name("star", NodeId(7), &members, NodeId(peer)));
        let hop = hop(&from, &to);
        assert_eq!((hop.from(), hop.node(), hop.to()), (Some(NodeId(1)), NodeId(7), NodeId(12)));
        assert!(hop.members().eq(members));
    }
}
