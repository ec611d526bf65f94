//! Runs the [`Router`] of an extension: passes it events and messages, and advertises filters as it decides.

use super::frame::Frame;
use super::local_subscriptions::FilterChanges;
use crate::base::collect::CollectBTree as _;
use crate::base::ids::NodeId;
use crate::base::time::Instant;
use crate::extension::{Extension, RoutedMessage, Router, RouterContext, RouterEvent, RoutingOptions};
use crate::message::{Message, node_of};
use crate::topic::{SubscriptionTrie, TopicFilter};
use bytestring::ByteString;
use std::collections::{BTreeMap, BTreeSet};
use std::mem::take;
use std::rc::Rc;

type FilterSet = BTreeSet<ByteString>;

pub(super) struct RouterDriver {
    router: Box<dyn Router>,
    cx: RouterContext,
    /// The filters of the local clients (`None`), and of each peer that has advertised any since this process
    /// started. A peer's filters outlast its link, so that its messages are queued.
    learned: BTreeMap<Option<NodeId>, FilterSet>,
    /// The filters of the peers.
    index: SubscriptionTrie<NodeId, ()>,
    /// The filters that each connected peer has been sent. A new link has no entry.
    advertised: BTreeMap<NodeId, FilterSet>,
    /// The filters whose sources have changed since the last advertisement.
    touched: FilterSet,
    /// Whether the router may now decide differently on any filter.
    is_stale: bool,
}

impl RouterDriver {
    /// Returns `None` if the extension has no router.
    pub(super) fn start(
        extension: Extension,
        node: NodeId,
        members: &[NodeId],
        mut options: RoutingOptions,
        now: Instant,
    ) -> Option<Self> {
        let factory = extension.router_factory()?;
        for (name, default) in extension.parameters() {
            options.set_parameter(name, options.parameters().get(*name).copied().unwrap_or(*default));
        }
        let (connected, outbox, timer) = Default::default();
        let mut cx =
            RouterContext { node, members: members.to_vec(), options, now, connected, outbox, timer };
        let (learned, advertised, touched) = Default::default();
        let (router, index) = (factory(&mut cx), SubscriptionTrie::new());
        Some(RouterDriver { router, cx, learned, index, advertised, touched, is_stale: false })
    }

    /// Stores the router's decision in a message that a client or a peer has published.
    pub(super) fn route(&mut self, message: &mut Rc<Message>, now: Instant) {
        let (from, members) = (node_of(&message.publisher), &self.cx.members);
        let own = || members.iter().position(|member| *member == self.cx.node);
        // A peer's message without an origin was flooded, and is not forwarded again.
        let origin = if from.is_some() { message.origin_index() } else { own() };
        let Some(origin) = origin.filter(|index| *index < members.len()) else { return };
        if message.topic.as_str().starts_with('$') {
            return;
        }
        let mut subscribers: BTreeSet<NodeId> =
            self.cx.peers().filter(|peer| !self.learned.contains_key(&Some(*peer))).collect_btree();
        self.index.for_each_match(&message.topic, |peer, ()| _ = subscribers.insert(*peer));
        let routed = RoutedMessage {
            topic: message.topic.as_str(),
            is_retained: message.retain,
            user_properties: &message.properties.user,
            origin: members[origin],
            from,
            subscribers: &subscribers,
        };
        self.cx.now = now;
        let hops = self.router.next_hops(&routed, &mut self.cx);
        Rc::make_mut(message).set_next_hops(origin, hops.into_iter());
    }

    /// Handles a completed handshake, which may replace an earlier one.
    pub(super) fn on_peer_up(&mut self, peer: NodeId, now: Instant) {
        self.on_peer_down(peer, now);
        self.cx.connected.insert(peer);
        self.notify(RouterEvent::PeerUp(peer), now);
    }

    pub(super) fn on_peer_down(&mut self, peer: NodeId, now: Instant) {
        if self.cx.connected.remove(&peer) {
            self.advertised.remove(&peer);
            self.cx.outbox.retain(|(to, _)| *to != peer);
            self.notify(RouterEvent::PeerDown(peer), now);
        }
    }

    pub(super) fn on_control(&mut self, from: NodeId, payload: &[u8], now: Instant) {
        if self.cx.is_connected(from) {
            self.notify(RouterEvent::Control { from, payload }, now);
        }
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        self.cx.timer
    }

    pub(super) fn on_timer(&mut self, now: Instant) {
        if self.cx.timer.take_if(|at| *at <= now).is_some() {
            self.notify(RouterEvent::Timer, now);
        }
    }

    /// Applies the valid filters of a peer, or of the local clients. If `is_complete`, `begun` has all of them.
    pub(super) fn on_filters(&mut self, from: Option<NodeId>, is_complete: bool, changes: FilterChanges) {
        let (known, FilterChanges { begun, mut ended }) = (self.learned.entry(from).or_default(), changes);
        if is_complete {
            ended = known.iter().cloned().collect();
        }
        let parsed = |text: &ByteString| from.zip(TopicFilter::parse(text).ok());
        for text in ended {
            if let Some((peer, filter)) = parsed(&text) {
                self.index.remove(&filter, &peer);
            }
            known.remove(&text);
            self.touched.insert(text);
        }
        for text in begun {
            if let Some((peer, filter)) = parsed(&text) {
                self.index.insert(&filter, peer, ());
            }
            known.insert(text.clone());
            self.touched.insert(text);
        }
    }

    /// Takes the control messages and the changes of advertisements that are due.
    pub(super) fn take_frames(&mut self) -> Vec<(NodeId, Frame)> {
        let control = |(peer, payload)| (peer, Frame::Control(payload));
        let mut frames: Vec<_> = self.cx.outbox.drain(..).map(control).collect();
        if take(&mut self.is_stale) {
            self.touched.extend(self.learned.values().flatten().cloned());
        }
        let touched = take(&mut self.touched);
        for &peer in &self.cx.connected {
            let all = !self.advertised.contains_key(&peer);
            let advertised = self.advertised.entry(peer).or_default();
            let FilterChanges { mut begun, mut ended } = FilterChanges::default();
            for filter in &touched {
                let is_wanted = self.learned.iter().any(|(from, filters)| {
                    *from != Some(peer)
                        && filters.contains(filter)
                        && self.router.advertises(filter, *from, peer)
                });
                match is_wanted {
                    true if advertised.insert(filter.clone()) => begun.push(filter.clone()),
                    false if advertised.remove(filter) => ended.push(filter.clone()),
                    _ => {}
                }
            }
            if all || !begun.is_empty() || !ended.is_empty() {
                frames.push((peer, Frame::Filters { all, begun, ended }));
            }
        }
        frames
    }

    fn notify(&mut self, event: RouterEvent<'_>, now: Instant) {
        (self.cx.now, self.is_stale) = (now, true);
        self.router.on_event(event, &mut self.cx);
    }
}
