//! Routing with state: each node of a federation runs one [`Router`].

use super::RoutingOptions;
use crate::base::ids::NodeId;
use crate::base::time::{Duration, Instant};
use bytes::Bytes;
use bytestring::ByteString;
use std::collections::BTreeSet;

/// The shortest timer, so that time advances between two timer events.
const TIMER_MIN: Duration = Duration::from_millis(1);

/// Decides at one node where messages and subscriptions go. The broker supplies the links, disk queues,
/// retransmission and flow control.
///
/// A node delivers every message that it gets to its own subscribers, and nothing removes duplicates or stops
/// a loop. The routers together must therefore bring a message to each node at most once, and a retained
/// message to every node. Sessions do not migrate. Topics that start with `$` stay on their node, and wills go
/// directly to all nodes.
///
/// A router starts anew with each process, and its decisions are logged with the messages. It may keep any
/// state, but must read no clock, file or random source of its own, or a seed would not replay.
///
/// # Example
///
/// ```
/// use broker_core::extension::{Extension, RoutedMessage, Router, RouterContext};
/// use broker_core::ids::NodeId;
///
/// /// A hub passes each message on to the nodes with a subscriber.
/// struct Star {
///     hub: NodeId,
/// }
///
/// impl Router for Star {
///     fn next_hops(&mut self, message: &RoutedMessage<'_>, cx: &mut RouterContext) -> Vec<NodeId> {
///         if cx.node() != self.hub {
///             return if message.from().is_none() { vec![self.hub] } else { Vec::new() };
///         }
///         let wants = |peer: &NodeId| message.has_subscriber(*peer) || message.is_retained();
///         cx.peers().filter(|peer| *peer != message.origin()).filter(wants).collect()
///     }
///
///     fn advertises(&self, _filter: &str, from: Option<NodeId>, to: NodeId) -> bool {
///         from.is_none() && to == self.hub
///     }
/// }
///
/// const STAR: Extension = Extension::router("star", &[("hub", 1)], |cx| {
///     Box::new(Star { hub: NodeId(cx.parameter("hub") as u32) })
/// });
/// ```
pub trait Router {
    /// The peers to which this node forwards `message`. Messages for an unreachable peer are queued. The decision is
    /// final: while its overlay forms, a router that returns no peer loses the message for all other nodes.
    fn next_hops(&mut self, message: &RoutedMessage<'_>, cx: &mut RouterContext) -> Vec<NodeId>;

    /// Whether this node advertises `filter` to the peer `to`, where [`RoutedMessage::has_subscriber`] then
    /// matches it. The peer `from` has advertised the filter to this node; `None` stands for a local client.
    ///
    /// The broker asks again after each [`Router::on_event`], and sends only the changes. A filter is never
    /// returned to `from`. Advertisements must not form a longer cycle, or they are never withdrawn. By default,
    /// nothing is advertised.
    fn advertises(&self, filter: &str, from: Option<NodeId>, to: NodeId) -> bool {
        let _ = (filter, from, to);
        false
    }

    /// Handles a change of a link, a control message or the timer.
    fn on_event(&mut self, event: RouterEvent<'_>, cx: &mut RouterContext) {
        let _ = (event, cx);
    }
}

/// Creates the router of a node, whenever its process starts. No peer is connected yet.
pub type RouterFactory = fn(&mut RouterContext) -> Box<dyn Router>;

/// An input of a [`Router`], other than a message to route.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum RouterEvent<'a> {
    /// The link to a peer is up. The peer may have restarted, and lost its router's state.
    PeerUp(NodeId),
    /// The link to a peer is down. Control messages in transit may be lost.
    PeerDown(NodeId),
    /// A peer's router has called [`RouterContext::send`].
    Control {
        /// The sender.
        from: NodeId,
        /// The bytes that it sent.
        payload: &'a [u8],
    },
    /// The time of [`RouterContext::set_timer`] has come.
    Timer,
}

/// A message that has arrived at this node.
pub struct RoutedMessage<'a> {
    pub(crate) topic: &'a str,
    pub(crate) is_retained: bool,
    pub(crate) user_properties: &'a [(ByteString, ByteString)],
    pub(crate) origin: NodeId,
    pub(crate) from: Option<NodeId>,
    /// The peers for which [`RoutedMessage::has_subscriber`] holds.
    pub(crate) subscribers: &'a BTreeSet<NodeId>,
}

impl RoutedMessage<'_> {
    /// The message's topic.
    pub fn topic(&self) -> &str {
        self.topic
    }

    /// Whether the message is retained. A node answers SUBSCRIBE from its own retained messages, so each node
    /// needs a copy.
    pub fn is_retained(&self) -> bool {
        self.is_retained
    }

    /// The value of the first MQTT 5.0 user property with this name.
    pub fn user_property(&self, name: &str) -> Option<&str> {
        self.user_properties.iter().find(|(key, _)| key == name).map(|(_, value)| &**value)
    }

    /// The node at which a client published the message.
    pub fn origin(&self) -> NodeId {
        self.origin
    }

    /// The peer from which the message came, or `None` if a client of this node published it.
    pub fn from(&self) -> Option<NodeId> {
        self.from
    }

    /// Whether `peer` has [advertised](Router::advertises) a matching filter. It is also true from this
    /// process's start until the first link to `peer`, because the filters are unknown until then.
    pub fn has_subscriber(&self, peer: NodeId) -> bool {
        self.subscribers.contains(&peer)
    }
}

/// A router's view of its node, and its means to act.
#[derive(Debug)]
pub struct RouterContext {
    pub(crate) node: NodeId,
    pub(crate) members: Vec<NodeId>,
    /// Has a value for each parameter of the extension.
    pub(crate) options: RoutingOptions,
    pub(crate) now: Instant,
    pub(crate) connected: BTreeSet<NodeId>,
    pub(crate) outbox: Vec<(NodeId, Bytes)>,
    pub(crate) timer: Option<Instant>,
}

impl RouterContext {
    /// This node.
    pub fn node(&self) -> NodeId {
        self.node
    }

    /// All configured members, reachable or not, in ascending order.
    pub fn members(&self) -> &[NodeId] {
        &self.members
    }

    /// The members other than this node, in ascending order.
    pub fn peers(&self) -> impl Iterator<Item = NodeId> {
        self.members.iter().copied().filter(|member| *member != self.node)
    }

    /// Whether the link to `peer` is up.
    pub fn is_connected(&self, peer: NodeId) -> bool {
        self.connected.contains(&peer)
    }

    /// The configured cost of the link between any two members. In an experiment, it is the one-way delay in
    /// milliseconds.
    pub fn link_cost(&self, one: NodeId, other: NodeId) -> Option<u32> {
        self.options.link_cost(one, other)
    }

    /// The configured value of a parameter, or else its default.
    ///
    /// # Panics
    /// If [`Extension::router`](super::Extension::router) does not declare the parameter.
    pub fn parameter(&self, name: &str) -> i64 {
        let value = self.options.parameters().get(name);
        *value.unwrap_or_else(|| panic!("the router reads the parameter {name:?}, but does not declare it"))
    }

    /// The node's monotonic clock. The clocks of different nodes are unrelated.
    pub fn now(&self) -> Instant {
        self.now
    }

    /// Sends a control message to the router of `peer`. Control messages arrive in order while the link is up,
    /// and are dropped while it is down.
    pub fn send(&mut self, peer: NodeId, payload: &[u8]) {
        if self.is_connected(peer) {
            self.outbox.push((peer, Bytes::copy_from_slice(payload)));
        }
    }

    /// Requests one [`RouterEvent::Timer`] after `delay`, in place of an earlier request.
    pub fn set_timer(&mut self, delay: Duration) {
        self.timer = Some(self.now + delay.max(TIMER_MIN));
    }
}
