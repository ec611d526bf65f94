//! The state of one connected client.

use super::clean_subscriptions::CleanSubscription;
use super::flow_control::rate_limiter::RateLimiter;
use super::inbound::order::InboundOrder;
use super::inbound::refusal_order::UnconfirmedRefusals;
use super::intent::ClientIntent;
use super::keep_alive::KeepAlive;
use super::outbound::barrier_state::{ResponseBarrier, SubackBarrier};
use super::outbound::delivery_cursor::{DeliveryCursors, PacketIdRanges};
pub use super::outbound::delivery_queues::Delivery;
use super::outbound::qos0_backlog::Qos0Backlog;
use super::outbound::retained_barrier::RetainedBarrier;
use super::outbound::window::InFlightWindow;
use super::topic_alias;
use crate::auth::Permissions;
use crate::base::ids::{PacketId, QueuePos, ShardId};
use crate::base::lazy_box::{LazyBox, StaticEmpty};
use crate::base::limits::Limits;
use crate::codec::packet::Version;
use crate::gateway::inbound::bridge_state::InboundBridgeState;
use crate::message::Message;
use crate::shard::admin::record::Qos2Exchanges;
use crate::shard::{FencingToken, SendPositions, SessionOwner};
use crate::topic::{TopicFilter, TopicName};
use bytestring::ByteString;
use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::rc::Rc;
use std::sync::Arc;

/// The maximum number of in-flight QoS 2 messages to an MQTT 3.1 or 3.1.1 client, which cannot
/// announce a Receive Maximum. A mosquitto bridge accepts 20 (`max_inflight_messages`); it
/// acknowledges further messages but drops them.
const INFLIGHT_QOS2_MAX_V3: u16 = 20;

/// The limits negotiated with a client for outgoing traffic.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ClientLimits {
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
pub(crate) struct ConnectedClient {
    /// Its client identifier.
    pub client_id: ByteString,
    /// The user that the client has authenticated as.
    pub(crate) user: LazyBox<SessionOwner>,
    /// Its session.
    pub session: FencingToken,
    /// Whether its session outlives the connection.
    pub durable: bool,
    /// Whether the session existed before this connection.
    pub(crate) is_resumed: bool,
    /// The effective session expiry interval in seconds.
    pub expiry_s: u32,
    /// Whether CONNECT requested a non-zero session expiry, granted or not. Only then may
    /// DISCONNECT set a non-zero one. \[MQTT-3.14.2-2\]
    pub(crate) requested_expiry: bool,
    pub(crate) version: Version,
    pub(crate) permissions: Arc<Permissions>,
    /// The topic of its will.
    pub(crate) will: Option<Box<TopicName>>,
    pub(crate) keep_alive: KeepAlive,
    pub(crate) limits: ClientLimits,
    /// The packet identifiers of a clean session's inbound QoS 2 publishes that await PUBREL.
    pub(crate) awaiting_pubrel: LazyBox<BTreeSet<PacketId>>,
    /// The number of inbound QoS 1 and 2 publishes that are not fully acknowledged.
    /// \[MQTT-4.9.0-2\]
    pub(crate) unacknowledged: u32,
    /// The number of this connection's packets that are waiting for a log entry to commit.
    pub(crate) uncommitted: u32,
    pub(crate) order: InboundOrder,
    /// Subscriptions of a clean session, except shared ones.
    pub(crate) subscriptions: LazyBox<BTreeMap<TopicFilter, Rc<Cell<CleanSubscription>>>>,
    /// The in-flight window of a clean session's local queue, allocated on first use.
    pub(crate) local: Option<Box<InFlightWindow>>,
    /// A clean session's QoS 1 and 2 messages that are not sent yet.
    pub(crate) local_queue: LazyBox<VecDeque<Delivery>>,
    /// The total size of the messages queued at this connection, including buffered QoS 0 messages.
    pub(crate) local_queue_bytes: u64,
    pub(crate) cold: LazyBox<ColdClientState>,
    /// Delivery cursors into shard queues. A clean session has them only for shared subscriptions.
    pub(crate) cursors: DeliveryCursors,
}

impl ConnectedClient {
    /// Returns the in-flight window of a clean session's local queue.
    pub(crate) fn local(&mut self, id_ranges: PacketIdRanges) -> &mut InFlightWindow {
        self.local
            .get_or_insert_with(|| Box::new(InFlightWindow::new(id_ranges.local(), QueuePos(0), QueuePos(0))))
    }

    /// Whether the client has a will that it is no longer authorized to publish.
    pub(crate) fn is_will_unauthorized(&self) -> bool {
        self.will.as_ref().is_some_and(|topic| !self.permissions.allows_publish_by(&self.client_id, topic))
    }

    /// Whether the connection may have queued messages to send once its send buffer drains.
    pub(crate) fn has_queue(&mut self) -> bool {
        !self.cursors.is_empty()
            || !self.local_queue.is_empty()
            || !self.cold.qos0_backlog.is_empty()
            || self.cold.retained_barrier.has_cursors()
    }

    /// Whether the queue limits allow another `message` to be queued at this connection.
    pub(crate) fn can_queue(&self, message: &Message, limits: &Limits) -> bool {
        let credit = self.cold.retained_credit;
        let bytes = (self.local_queue_bytes + message.size()).saturating_sub(credit.bytes);
        let messages = self.queued_messages().saturating_sub(credit.messages);
        messages < limits.queue_messages_max as usize && bytes <= limits.queue_bytes_max
    }

    /// The number of messages that `local_queue_bytes` counts.
    fn queued_messages(&self) -> usize {
        self.local_queue.len() + self.cold.retained_barrier.len() + self.cold.qos0_backlog.len()
    }

    /// Raises the connection's queue limits by one retained message that is about to be delivered.
    pub(super) fn grant_retained_credit(&mut self, message: &Message, limits: &Limits) {
        // With an empty queue the message is usually sent at once, so skip the credit, which would allocate
        // `cold`.
        if self.local_queue_bytes > 0 || self.cold.suback_barrier.is_some() {
            let credit = &mut self.cold.retained_credit;
            credit.messages = (credit.messages + 1).min(limits.retained_messages_max as usize);
            credit.bytes = (credit.bytes + message.size()).min(limits.retained_bytes_max);
        }
    }

    /// Shrinks the extra queue capacity granted for retained messages to the size of the remaining backlog.
    pub(super) fn trim_retained_credit(&mut self) {
        let credit = self.cold.retained_credit;
        // Keep the credit while messages are held for a SUBACK: they are not counted in the queues yet.
        if credit != RetainedQueueAllowance::NONE && self.cold.suback_barrier.is_none() {
            self.cold.retained_credit = RetainedQueueAllowance {
                messages: credit.messages.min(self.queued_messages()),
                bytes: credit.bytes.min(self.local_queue_bytes),
            };
        }
    }

    /// Returns the user name, or `None` for an anonymous client.
    pub(crate) fn user_name(&self) -> Option<&ByteString> {
        match &*self.user {
            SessionOwner::User(name) => Some(name),
            SessionOwner::Anonymous => None,
        }
    }

    /// How many more QoS 1 and 2 messages may be sent now.
    pub(crate) fn quota(&self) -> u16 {
        let local = self.local.as_deref();
        let in_flight_qos2 =
            || local.map_or(0, InFlightWindow::in_flight_qos2) + self.cursors.in_flight_qos2();
        if self.version == Version::V3 && in_flight_qos2() >= INFLIGHT_QOS2_MAX_V3 {
            return 0;
        }
        self.limits.receive_max.saturating_sub(self.in_flight())
    }

    /// The number of QoS 1 and 2 messages that the client has not acknowledged.
    pub(crate) fn in_flight(&self) -> u16 {
        self.local.as_deref().map_or(0, InFlightWindow::in_flight) + self.cursors.in_flight()
    }

    /// Whether the queue in `shard` must wait for the retransmissions of another shard.
    pub(crate) fn awaits_retransmissions(&self, shard: ShardId) -> bool {
        self.cold.retransmits_first && self.cursors.awaits_retransmissions(shard)
    }

    /// Whether flow control allows sending the next message of a clean session's local queue.
    pub(crate) fn can_send_local(&self) -> bool {
        self.quota() > 0 && self.local.as_deref().is_none_or(InFlightWindow::has_capacity)
    }

    /// Takes the accumulated delivery progress, as one intent for each shard.
    pub(crate) fn take_progress(&mut self) -> impl Iterator<Item = ClientIntent> {
        let session = self.session;
        let cursors = self.cursors.iter_mut().filter(|cursor| !cursor.progress.is_empty());
        cursors.map(move |cursor| {
            let (shard, steps) = (cursor.shard, std::mem::take(&mut cursor.progress));
            ClientIntent::Progress { session, shard, receipt: None, steps }
        })
    }

    /// Returns the first unsent position of the session's queue in each shard, for `Detach`.
    pub(crate) fn sent(&self) -> SendPositions {
        self.cursors.iter().map(|cursor| (cursor.shard, cursor.window.next())).collect()
    }

    /// The first retransmitted message that the client has not acknowledged. A client handles packets in
    /// order, so if a retransmission has made it close the connection, it is this one.
    pub(crate) fn first_unacknowledged_resend(&self) -> Option<(ShardId, QueuePos)> {
        self.cold.resent.iter().copied().find(|(shard, position)| {
            self.cursors
                .iter()
                .any(|cursor| cursor.shard == *shard && cursor.window.awaits_receipt(*position))
        })
    }

    /// Returns the number of acknowledged deliveries that may accumulate before they are proposed
    /// to the log as delivery progress.
    pub(crate) fn progress_max(&self) -> usize {
        usize::from(self.limits.receive_max / 2) + 8
    }

    /// The number of subscriptions of a clean session.
    pub(crate) fn clean_subscriptions(&self) -> usize {
        self.subscriptions.len() + self.cold.shared_filters.len()
    }
}

/// The rarely used fields of a [`ConnectedClient`]. They are allocated on first use, so they take
/// only one pointer for most clients.
#[derive(Debug, Default)]
pub(crate) struct ColdClientState {
    pub(crate) aliases_in: LazyBox<topic_alias::IncomingAliases>,
    pub(crate) aliases_out: LazyBox<topic_alias::OutgoingAliases>,
    /// The client's subscriptions to `$SYS/broker/` statistics.
    pub(crate) sys_filters: LazyBox<Vec<TopicFilter>>,
    /// The filters in `sys_filters` that have not received their initial values yet.
    pub(crate) new_sys_filters: LazyBox<Vec<TopicFilter>>,
    /// The shared subscriptions of a clean session. Its shard stores them and the gateway stores the
    /// others, so only the gateway can limit their sum.
    pub(crate) shared_filters: LazyBox<BTreeSet<TopicFilter>>,
    /// The filters for which this connection has requested a recording subscription.
    pub(crate) recorded_filters: LazyBox<BTreeSet<TopicFilter>>,
    /// The rate limiter state, allocated only if rate limits are set.
    pub(crate) rate_limiter: LazyBox<RateLimiter>,
    /// QoS 0 messages that wait for space in the send buffer.
    pub(crate) qos0_backlog: LazyBox<Qos0Backlog>,
    pub(crate) retained_barrier: LazyBox<RetainedBarrier>,
    pub(crate) retained_credit: RetainedQueueAllowance,
    pub(crate) suback_barrier: Option<Box<SubackBarrier>>,
    pub(crate) response_barrier: Option<Box<ResponseBarrier>>,
    pub(crate) refusals: LazyBox<UnconfirmedRefusals>,
    /// Whether the shards must store the read rules, even if the subscription that needs them is not applied yet.
    pub(crate) shares_read_rules: bool,
    /// Whether [`Event::OriginTimeIgnored`](crate::event::Event::OriginTimeIgnored) has been reported.
    pub(crate) has_ignored_origin_time: bool,
    /// Whether a full queue has refused a publish of this clean MQTT 5.0 session.
    pub(crate) has_met_full_queue: bool,
    /// Whether the retransmissions of all shards must precede any new message.
    pub(crate) retransmits_first: bool,
    /// The open QoS 2 exchanges of a session that was restored from a backup.
    pub(crate) restored: Option<Box<Qos2Exchanges>>,
    /// Set if the client is another broker's bridge, which sends its retained messages again.
    pub(crate) bridge_copies: Option<Box<InboundBridgeState>>,
    /// The queue positions of the retransmitted messages, in the order in which they were sent.
    pub(crate) resent: LazyBox<Vec<(ShardId, QueuePos)>>,
    /// The negotiated `receive_max`, while the client is sent one message at a time.
    pub(crate) full_window: Option<u16>,
}

impl StaticEmpty for ColdClientState {
    const NOTHING: &'static Self = &ColdClientState {
        aliases_in: LazyBox::empty(),
        aliases_out: LazyBox::empty(),
        sys_filters: LazyBox::empty(),
        new_sys_filters: LazyBox::empty(),
        shared_filters: LazyBox::empty(),
        recorded_filters: LazyBox::empty(),
        rate_limiter: LazyBox::empty(),
        qos0_backlog: LazyBox::empty(),
        retained_barrier: LazyBox::empty(),
        retained_credit: RetainedQueueAllowance::NONE,
        suback_barrier: None,
        response_barrier: None,
        refusals: LazyBox::empty(),
        shares_read_rules: false,
        has_ignored_origin_time: false,
        has_met_full_queue: false,
        retransmits_first: false,
        restored: None,
        bridge_copies: None,
        resent: LazyBox::empty(),
        full_window: None,
    };
}

/// The messages and bytes by which a connection may exceed its queue limits.
///
/// A subscription can match more retained messages than a queue holds. So they raise the connection's queue
/// limits until its backlog has shrunk, and neither they nor the live messages behind them are dropped. The
/// retained limits cap that credit, which bounds a client that subscribes repeatedly without reading.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct RetainedQueueAllowance {
    messages: usize,
    bytes: u64,
}

impl RetainedQueueAllowance {
    const NONE: Self = RetainedQueueAllowance { messages: 0, bytes: 0 };
}
