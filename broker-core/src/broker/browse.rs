//! Read-only access to the clients, sessions and messages of one node, for the admin API.
//!
//! A node reports its own connections and the shards that it leads. The driver filters and sorts
//! the entries, and merges those of all members.

use super::Node;
use crate::api::Broker;
use crate::base::ids::{ConnId, ShardId};
use crate::base::time::{Instant, WallTime};
use crate::codec::packet::{QoS, SubscriptionOptions};
use crate::gateway::Gateway;
use crate::message::Message;
use crate::message::dead_letters::{self, DeadLetter};
use crate::shard::ShardState;
pub use crate::shard::stuck_messages::{QueuedMessageId, StuckMessage};
use crate::topic::TopicFilter;
use crate::topic::name::DEAD_LETTER_LEVEL;
pub use crate::view::entries::{
    ClientEntry, QueueEntry, RECONNECT_TIME_S, ReconnectRisk, RedirectCandidate, SessionEntry,
    SharedGroupEntry,
};
use crate::view::{ClientView, NodeView};

/// A read-only view of a node. Unless noted, the cost of a method grows with the node's state.
pub struct NodeBrowser<'n> {
    gateway: &'n Gateway,
    /// The shards that the node leads, each with the current time on its clock.
    shards: Vec<(&'n ShardState, WallTime)>,
}

impl<'n> NodeBrowser<'n> {
    /// The view of `broker` at `now`, if it is a [`Node`].
    pub fn of(broker: &'n dyn Broker, now: Instant) -> Option<Self> {
        let node = broker.inspect()?.downcast_ref::<Node>()?;
        let backend = node.routing.admin();
        // The node's clocks advance only on inputs, so add the time since the last one.
        let idle = now.saturating_since(node.now);
        let led = node.routing.led_states().into_iter();
        let shards = led.map(|state| (state, backend.shard_time(state.shard(), &node.gateway) + idle));
        Some(NodeBrowser { gateway: &node.gateway, shards: shards.collect() })
    }

    /// The node's counters and latencies, without per-shard statistics, which makes this call cheap.
    pub fn traffic(&self) -> NodeView {
        self.gateway.view()
    }

    /// The shards that the node leads.
    pub fn led_shards(&self) -> impl Iterator<Item = ShardId> {
        self.shards.iter().map(|(state, _)| state.shard())
    }

    /// The connected clients.
    pub fn clients(&self) -> impl Iterator<Item = (ConnId, ClientView)> {
        self.gateway.conns.client_views(self.gateway.now())
    }

    /// The connected clients, except those whose connections are about to close.
    pub fn redirectable(&self) -> impl Iterator<Item = RedirectCandidate<'n>> + use<'n> {
        self.gateway.conns.redirect_entries()
    }

    /// The connection of `client`, found by an index.
    pub fn client(&self, client: &str) -> Option<ClientEntry<'n>> {
        self.gateway.conns.client_entry(client, self.gateway.now())
    }

    /// The sessions whose home shards the node leads.
    pub fn sessions(&self) -> impl Iterator<Item = SessionEntry<'n>> {
        self.shards.iter().flat_map(|&(state, time)| state.session_entries("", time))
    }

    /// The number of [`Self::sessions`], without a scan.
    pub fn session_count(&self) -> u64 {
        self.shards.iter().map(|(state, _)| state.client_session_count()).sum()
    }

    /// For each shard, its [`Self::sessions`] by client identifier, from `first` on. Skips the others by an index.
    pub fn sessions_from(&self, first: &str) -> impl Iterator<Item = impl Iterator<Item = SessionEntry<'n>>> {
        self.shards.iter().map(move |&(state, time)| state.session_entries(first, time))
    }

    /// The session of `client` and its stored subscriptions, found by an index.
    pub fn session(
        &self,
        client: &str,
    ) -> Option<(SessionEntry<'n>, Vec<(&'n TopicFilter, SubscriptionOptions)>)> {
        self.shards.iter().find_map(|&(state, time)| state.find_session_entry(client, time))
    }

    /// The queues that are not empty. A session has up to one in each shard.
    pub fn queues(&self) -> impl Iterator<Item = QueueEntry<'n>> {
        self.shards.iter().flat_map(|&(state, _)| state.queue_entries())
    }

    /// The shared subscriptions. Each is listed by the leader of only one shard.
    pub fn groups(&self) -> impl Iterator<Item = SharedGroupEntry<'n>> {
        self.shards.iter().flat_map(|&(state, _)| state.group_entries())
    }

    /// The disconnected clients that have a recording subscription, with repeats.
    pub fn absent_recorders(&self) -> impl Iterator<Item = &'n str> {
        self.shards.iter().flat_map(|&(state, _)| state.absent_recorders())
    }

    /// The clients and shared subscriptions whose queue a withdrawal of access has locked, with repeats.
    pub fn locked_queues(&self) -> impl Iterator<Item = String> {
        self.shards.iter().flat_map(|&(state, _)| state.locked_queues())
    }

    /// The queued messages at which connections have ended. A session has up to one in each shard.
    pub fn stuck_messages(&self) -> impl Iterator<Item = StuckMessage<'n>> {
        self.shards.iter().flat_map(|&(state, _)| state.stuck_messages())
    }

    /// The first `per_shard_max` messages that each shard has queued for `client`, with the QoS of their
    /// delivery. A shard's list ends before a message that is only on disk, which is loaded for a later call.
    pub fn queued(&self, client: &str, per_shard_max: usize) -> impl Iterator<Item = (&'n Message, QoS)> {
        self.shards.iter().flat_map(move |&(state, _)| state.queued_for(client).take(per_shard_max))
    }

    /// The retained messages that match `filter`, or all of them. Expired messages are omitted.
    pub fn retained(&self, filter: Option<&TopicFilter>) -> impl Iterator<Item = &'n Message> {
        self.shards.iter().flat_map(move |&(state, time)| {
            state.retained_matching(filter).filter(move |message| is_listed(message, time))
        })
    }

    /// The number of [`Self::retained`] messages outside `$SYS`, without a scan of them. It includes an expired
    /// message until its shard has removed it.
    pub fn retained_count(&self) -> u64 {
        let filter = TopicFilter::parse(&format!("{DEAD_LETTER_LEVEL}/#").into()).expect("a valid filter");
        let count = |state: &ShardState| {
            state.client_retained_count() - state.retained_matching(Some(&filter)).count()
        };
        self.shards.iter().map(|(state, _)| count(state) as u64).sum()
    }

    /// For each shard, its [`Self::retained`] messages whose topics begin with `prefix` and follow `after`. They are
    /// sorted by topic, with those that begin with `$` last. Skips the others by an index.
    pub fn retained_after<'b>(
        &'b self,
        prefix: &'b str,
        after: Option<&'b str>,
    ) -> impl Iterator<Item = impl Iterator<Item = &'b Message>> {
        self.shards.iter().map(move |&(state, time)| {
            state.retained_after(prefix, after).filter(move |message| is_listed(message, time))
        })
    }

    /// The messages that `bridge` has dead-lettered, in no particular order. Expired messages are omitted.
    pub fn dead_letters(&self, bridge: &str) -> impl Iterator<Item = DeadLetter> {
        let filter = dead_letters::filter(bridge);
        self.shards.iter().flat_map(move |&(state, time)| {
            let stored = filter.as_ref().map(|filter| state.retained_matching(Some(filter)));
            stored
                .into_iter()
                .flatten()
                .filter(move |stored| !stored.is_expired(time))
                .filter_map(DeadLetter::of)
        })
    }

    /// The topic filter of every subscription in the led shards and of the node's clean sessions.
    pub fn filters(&self) -> impl Iterator<Item = &'n TopicFilter> {
        self.shards.iter().flat_map(|&(state, _)| state.filters()).chain(self.gateway.clean_filters())
    }
}

fn is_listed(retained: &Message, time: WallTime) -> bool {
    !retained.is_expired(time) && !retained.topic.is_dead_letter()
}
