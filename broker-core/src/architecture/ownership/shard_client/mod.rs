//! The gateway's client of the shards. It turns client intents into shard requests (`publish`,
//! `subscribe`, `attach`), exchanges them with the leaders (`requests`), and turns the answers into MQTT
//! packets.

mod ack_order;
mod admission;
mod attach;
mod audit;
mod clean_subscriptions;
mod client;
mod hot_shards;
mod inspect;
mod leases;
mod multi_shard_ack;
mod publish;
mod qos0;
mod recorded_topics;
mod requests;
mod restored;
mod retained;
mod stream;
mod subscribe;
mod takeover;
mod unlogged_publish;

use super::peer::frame::{Frames, Qos0Recipient};
use crate::architecture::admin::AdminStepResults;
use crate::base::feature_level::FeatureLevel;
use crate::base::ids::{ConnId, NodeId, SessionId, ShardId};
use crate::base::time::{Instant, WallTime};
use crate::gateway::Gateway;
use crate::gateway::clean_subscriptions::DeliveryPath;
use crate::membership::ShardMap;
use crate::message::Message;
use crate::replication::{CommitProof, Receipt};
use crate::shard::deadlines::TOMBSTONE_TTL;
use crate::shard::late_wills::WillOp;
use crate::shard::{DetachOp, FencingToken, GatewayId, Op, PublisherFencing, ShardSet};
use crate::topic::TopicFilter;
pub(super) use admission::DiskSpaceAdmission;
use bytestring::ByteString;
use client::{ClientState, PendingAttach};
use multi_shard_ack::MultiShardAcks;
use qos0::HeldQos0;
use recorded_topics::RecordedTopics;
use restored::RestoredQos2Flows;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use stream::{RequestContext, RequestStream};
use takeover::BlockedTakeovers;

/// The state of a gateway as a client of all shards.
#[derive(Debug)]
pub(super) struct ShardClient {
    pub(super) placement: ShardMap,
    /// The feature level that all members support.
    pub(super) level: FeatureLevel,
    /// The size of a message that this node's links are known to deliver promptly.
    pub(super) prompt_bytes: u64,
    hot_shards: hot_shards::HotShards,
    /// One stream of requests for each shard.
    streams: Vec<RequestStream>,
    /// The shards that may have unsent requests.
    requesting: ShardSet,
    /// The shards that may have unsent unlogged publishes.
    unlogged_pending: ShardSet,
    clients: BTreeMap<ConnId, ClientState>,
    conns: BTreeMap<SessionId, ConnId>,
    multi_acks: MultiShardAcks,
    next_tag: u64,
    /// For each shard, the latest connection of each publisher whose QoS 0 messages have arrived here.
    qos0_publishers: BTreeMap<ShardId, PublisherFencing>,
    /// The shards whose leadership is being transferred.
    held_qos0: BTreeMap<ShardId, HeldQos0>,
    pub(super) recorded: RecordedTopics,
    /// New connections that wait for the shard to report their session's latest fencing token,
    /// which is the precondition of their attach request.
    arriving: BTreeMap<(ByteString, ConnId), PendingAttach>,
    /// The clients among `arriving` that may have a later connection at another node.
    superseded: BTreeSet<ByteString>,
    /// The shards that may have deferred the sync of a QoS 0 publish from this gateway.
    deferring_qos0: ShardSet,
    /// Whether a packet or a connection has begun to wait, possibly for `superseded` or `deferring_qos0`.
    pub(super) has_new_waiter: bool,
    /// Session takeovers in progress: the connections that a leader has asked this gateway to
    /// close. An entry stays until the gateway confirms the close with a `Yielded` frame.
    yields: BlockedTakeovers,
    /// The open QoS 2 exchanges of restored sessions whose attach is about to be answered.
    pub(super) exchanges: RestoredQos2Flows,
    /// Whether this process's boot epoch (its restart counter) has been written to disk. The
    /// gateway sends no requests before that.
    pub(super) is_boot_epoch_durable: bool,
    /// Admission control that refuses publishes when disk space is low.
    pub(super) admission: DiskSpaceAdmission,
    /// The answers to an administrator's operations that the node has not collected yet.
    pub(super) admin_responses: AdminStepResults,
}

impl ShardClient {
    /// Creates the state for `boot_epoch` of `node`.
    pub(super) fn new(node: NodeId, boot_epoch: u64, placement: ShardMap) -> Self {
        let gateway = GatewayId { node, boot_epoch, generation: 0 };
        let streams = placement.all().map(|_| RequestStream::new(gateway)).collect();
        ShardClient {
            placement,
            level: FeatureLevel::FIRST,
            prompt_bytes: 0,
            streams,
            hot_shards: hot_shards::HotShards::default(),
            requesting: ShardSet::default(),
            unlogged_pending: ShardSet::default(),
            clients: BTreeMap::new(),
            conns: BTreeMap::new(),
            multi_acks: MultiShardAcks::default(),
            next_tag: 0,
            qos0_publishers: BTreeMap::new(),
            held_qos0: BTreeMap::new(),
            recorded: RecordedTopics::default(),
            arriving: BTreeMap::new(),
            superseded: BTreeSet::new(),
            deferring_qos0: ShardSet::default(),
            has_new_waiter: false,
            yields: BlockedTakeovers::default(),
            exchanges: RestoredQos2Flows::default(),
            is_boot_epoch_durable: false,
            admission: DiskSpaceAdmission::default(),
            admin_responses: Vec::new(),
        }
    }

    fn stream(&mut self, shard: ShardId) -> &mut RequestStream {
        self.requesting.insert(shard);
        self.unlogged_pending.insert(shard);
        &mut self.streams[usize::from(shard.0)]
    }

    /// Records the arrival of a QoS 0 message from the connection `publisher`. Returns false if a
    /// message from a later connection of that client has arrived from the shard. \[MQTT-4.6.0-6\]
    pub(super) fn admit_qos0(
        &mut self,
        shard: ShardId,
        client_id: &ByteString,
        publisher: FencingToken,
        now: WallTime,
    ) -> bool {
        self.qos0_publishers.entry(shard).or_default().admit(client_id, publisher, now, TOMBSTONE_TTL)
    }

    /// Forgets the latest connection of idle QoS 0 publishers, also for shards that send no more messages.
    pub(super) fn evict_idle_publishers(&mut self, now: WallTime) {
        self.qos0_publishers.retain(|_, fencing| {
            fencing.evict_expired(now, TOMBSTONE_TTL);
            !fencing.is_empty()
        });
    }

    /// Whether there is nothing to send.
    pub(super) fn is_idle(&self) -> bool {
        self.requesting.is_empty()
            && self.unlogged_pending.is_empty()
            && !self.yields.has_changed()
            && !self.has_new_waiter
    }

    /// Ends the delays that a new waiter could notice. Call this after the pending requests have been sent.
    pub(super) fn expedite_for_waiters(&mut self, gateway: &mut Gateway, out: &mut Frames) {
        if std::mem::take(&mut self.has_new_waiter) {
            std::mem::take(&mut self.deferring_qos0).iter().for_each(|shard| self.expedite(shard, out));
            self.retry_superseded(gateway, out);
        }
    }

    /// Returns a `CommitProof` token for an acknowledgement that can be sent immediately, because it
    /// does not depend on a log entry.
    fn at_once(&self) -> CommitProof {
        self.streams[0].requests.at_once()
    }

    fn on_detach(&mut self, receipt: Option<Receipt>, detach: DetachOp, gateway: &Gateway) {
        let (session, now) = (detach.session, gateway.now());
        let leaves_will = !detach.discard_will
            && self
                .holder(session)
                .is_some_and(|client| client.session == session && client.has_retained_will);
        // Log the close time, which dates the will message. Skip that in a takeover (nonzero `grace_ms`),
        // where the new connection's CONNACK waits for the will message anyway.
        if leaves_will && detach.grace_ms == 0 {
            let op = WillOp::Closed {
                session,
                at: gateway.wall(),
                is_gateway_lost: gateway.admission.is_leaving(),
            };
            self.request(session.session_id.shard(), Op::Will(op), RequestContext::Silent, now);
        }
        self.forget_client(session, now);
        self.request(
            session.session_id.shard(),
            Op::Detach(detach),
            RequestContext::Detach { session, receipt },
            now,
        );
    }

    /// Drops the state of a closed connection, and removes the subscriptions that the gateway made
    /// at the shards on its behalf.
    fn forget_client(&mut self, session: FencingToken, now: Instant) {
        // Keep the state if a later connection has already attached to the session.
        if !self.has(session) {
            return;
        }
        if let Some(conn) = self.conns.remove(&session.session_id) {
            self.forget_conn(conn, now);
        }
    }

    fn forget_conn(&mut self, conn: ConnId, now: Instant) {
        let Some(client) = self.clients.remove(&conn) else { return };
        self.admission.on_closed(conn);
        self.yields.note_changed(client.session);
        for held in client.held {
            self.stream(held.shard).settled(held.unlogged_id);
        }
        for filter in client.clean_filters {
            self.unsubscribe_clean_session(&filter, now);
        }
    }

    fn shards_of(&self, filter: &TopicFilter) -> Vec<ShardId> {
        let which = self.placement.filter_shards(filter);
        self.placement.all().filter(|shard| which.contains(*shard)).collect()
    }

    /// The state of the local connection that holds `session`, with any epoch.
    fn holder(&self, session: FencingToken) -> Option<&ClientState> {
        self.clients.get(self.conns.get(&session.session_id)?)
    }

    /// Whether a connection on this gateway holds the session with exactly this connection epoch.
    fn has(&self, session: FencingToken) -> bool {
        self.holder(session).is_some_and(|client| client.session == session)
    }

    /// Closes the local connection `session`, because another connection has taken over its
    /// session.
    pub(super) fn evict(&mut self, session: FencingToken, gateway: &mut Gateway) {
        if self.has(session) {
            self.forget_client(session, gateway.now());
            gateway.evict(session);
        }
    }

    /// Delivers a QoS 0 message to `targets` and, if `live` is set, to matching clean sessions.
    /// Returns the targets whose connections are closed.
    pub(super) fn on_qos0_publish(
        &mut self,
        shard: ShardId,
        message: &Rc<Message>,
        live: bool,
        targets: Vec<Qos0Recipient>,
        gateway: &mut Gateway,
    ) -> Vec<Qos0Recipient> {
        if live {
            gateway.deliver_from_shard(shard, DeliveryPath::Unlogged, message, true);
        }
        let mut gone = Vec::new();
        for target in targets {
            let Qos0Recipient { session, retain, subscription_ids } = &target;
            if self.has(*session) {
                gateway.deliver_qos0_from(shard, session.session_id, message, *retain, subscription_ids);
            } else {
                gone.push(target);
            }
        }
        gone
    }
}

#[cfg(test)]
mod tests {
    use super::{FencingToken, NodeId, ShardClient, ShardId, ShardMap, TOMBSTONE_TTL, WallTime};
    use crate::base::ids::{SessionEpoch, SessionId};

    #[test]
    fn fences_of_idle_publishers_are_freed_without_further_messages() {
        let mut client = ShardClient::new(NodeId(1), 1, ShardMap::new(2));
        let publisher = FencingToken { session_id: SessionId(7), epoch: SessionEpoch(1) };
        let start = WallTime::default();
        assert!(client.admit_qos0(ShardId(0), &"a".into(), publisher, start));
        assert!(client.admit_qos0(ShardId(1), &"a".into(), publisher, start + TOMBSTONE_TTL / 2));
        client.evict_idle_publishers(start + TOMBSTONE_TTL);
        assert!(client.qos0_publishers.keys().eq([&ShardId(1)]));
        client.evict_idle_publishers(start + TOMBSTONE_TTL * 2);
        assert!(client.qos0_publishers.is_empty());
    }
}
