//! The state of one connected client.

use super::cold_state::ColdState;
use super::hub::HubSubscription;
use super::inbound::pending::HeldPackets;
use super::intent::Intent;
use super::outbound::delivery_cursor::{Feeds, PacketIdRanges};
pub use super::outbound::delivery_queues::Delivery;
use super::outbound::delivery_queues::LocalQueue;
use super::outbound::window::Window;
use crate::auth::{Action, Permissions};
use crate::base::ids::{PacketId, Position};
use crate::base::lazy_box::LazyBox;
use crate::base::time::{Duration, Instant};
use crate::codec::packet::Version;
use crate::shard::{Attachment, Owner, SentUpto};
use crate::topic::{TopicFilter, TopicName};
use bytestring::ByteString;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The maximum number of in-flight QoS 2 messages to an MQTT 3.1 or 3.1.1 client, which cannot
/// announce a Receive Maximum. A mosquitto bridge accepts 20 (`max_inflight_messages`); it
/// acknowledges further messages but drops them.
const INFLIGHT_QOS2_MAX_V3: u16 = 20;

/// The limits negotiated with a client for outgoing traffic.
#[derive(Clone, Copy, Debug)]
pub struct ClientLimits {
    /// The maximum number of unacknowledged QoS 1 and 2 messages to the client. \[MQTT-3.3.4-9\]
    pub receive_max: u16,
    /// The maximum number of outgoing topic aliases.
    pub topic_alias_max: u16,
    /// Whether the client accepts reason strings in packets other than CONNACK and DISCONNECT.
    /// \[MQTT-3.1.2-29\]
    pub problem_information: bool,
}

/// A connected client.
#[derive(Debug)]
pub struct ConnectedClient {
    /// Its client identifier.
    pub client_id: ByteString,
    /// The user.
    pub(crate) user: LazyBox<Owner>,
    /// Its session.
    pub session: Attachment,
    /// Whether its session outlives the connection.
    pub durable: bool,
    /// Whether the session existed before this connection.
    pub(crate) is_resumed: bool,
    /// The effective session expiry interval in seconds.
    pub expiry_s: u32,
    /// Whether CONNECT requested a non-zero session expiry, granted or not. Only then may
    /// DISCONNECT set a non-zero one. \[MQTT-3.14.2-2\]
    pub(crate) asked_for_expiry: bool,
    pub(crate) version: Version,
    pub(crate) permissions: Arc<Permissions>,
    /// The topic of its will.
    pub(crate) will: Option<Box<TopicName>>,
    pub(crate) keep_alive_s: u16,
    pub(crate) last_heard: Instant,
    pub(crate) limits: ClientLimits,
    /// The packet identifiers of a clean session's inbound QoS 2 publishes that await PUBREL.
    pub(crate) inbound: LazyBox<BTreeSet<PacketId>>,
    /// The number of inbound QoS 1 and 2 publishes that are not fully acknowledged.
    /// \[MQTT-4.9.0-2\]
    pub(crate) unanswered: u32,
    /// The number of this connection's packets that are waiting for a log entry to commit.
    pub(crate) uncommitted: u32,
    pub(crate) order: LazyBox<HeldPackets>,
    /// Subscriptions of a clean session, except shared ones.
    pub(crate) subscriptions: LazyBox<BTreeMap<TopicFilter, HubSubscription>>,
    /// The in-flight window of a clean session's local queue, allocated on first use.
    pub(crate) local: Option<Box<Window>>,
    pub(crate) local_queue: LazyBox<LocalQueue>,
    /// The total size of the messages queued at this connection, including buffered QoS 0 messages.
    pub(crate) local_queue_bytes: u64,
    pub(crate) rare: LazyBox<ColdState>,
    /// Delivery cursors into shard queues. A clean session has them only for shared subscriptions.
    pub(crate) feeds: Feeds,
}

impl ConnectedClient {
    /// Returns the keep-alive timeout, 1.5 times the keep alive, or `None` if keep alive is
    /// disabled.
    pub(crate) fn silence_max(&self) -> Option<Duration> {
        let keep_alive = Duration::from_secs(u64::from(self.keep_alive_s));
        (self.keep_alive_s > 0).then(|| keep_alive * 3 / 2)
    }

    /// Returns the in-flight window of a clean session's local queue.
    pub(crate) fn local(&mut self, parts: PacketIdRanges) -> &mut Window {
        self.local.get_or_insert_with(|| Box::new(Window::new(parts.local(), Position(0), Position(0))))
    }

    /// Whether the client has a will that it is no longer authorized to publish.
    pub(crate) fn is_will_unauthorized(&self) -> bool {
        self.will.as_ref().is_some_and(|topic| !self.permissions.allows(Action::Publish, topic))
    }

    /// Whether the connection may have queued messages to send once its send buffer drains.
    pub(crate) fn has_queue(&mut self) -> bool {
        !self.feeds.is_empty() || !self.local_queue.0.is_empty() || !self.rare.paced.is_empty()
    }

    /// How many more QoS 1 and 2 messages may be sent now.
    pub(crate) fn quota(&self) -> u16 {
        let local = self.local.as_deref();
        let open_exactly = || local.map_or(0, Window::open_exactly) + self.feeds.open_exactly();
        if self.version == Version::V3 && open_exactly() >= INFLIGHT_QOS2_MAX_V3 {
            return 0;
        }
        self.limits.receive_max.saturating_sub(local.map_or(0, Window::open) + self.feeds.open())
    }

    /// Whether flow control allows sending the next message of a clean session's local queue.
    pub(crate) fn can_send_local(&self) -> bool {
        self.quota() > 0 && self.local.as_deref().is_none_or(Window::has_room)
    }

    /// Takes the accumulated delivery progress, as one intent for each shard.
    pub(crate) fn take_progress(&mut self) -> impl Iterator<Item = Intent> {
        let session = self.session;
        let feeds = self.feeds.iter_mut().filter(|feed| !feed.progress.is_empty());
        feeds.map(move |feed| {
            let (shard, steps) = (feed.shard, std::mem::take(&mut feed.progress));
            Intent::Progress { session, shard, receipt: None, steps }
        })
    }

    /// How far the queue of each shard was sent, for `Detach`.
    pub(crate) fn sent(&self) -> SentUpto {
        self.feeds.iter().map(|feed| (feed.shard, feed.window.next())).collect()
    }

    /// Returns the number of delivery steps that may accumulate before they are proposed.
    pub(crate) fn progress_max(&self) -> usize {
        usize::from(self.limits.receive_max / 2) + 8
    }
}
