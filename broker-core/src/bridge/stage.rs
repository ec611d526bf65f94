//! The stages of one connection to the remote broker.

use super::config::{BridgeConfig, BridgeProtocol};
use super::context::BridgeContext;
use super::incoming::IncomingRelay;
use super::local::LocalConnection;
use super::outgoing::OutgoingRelay;
use super::relay::{RelayEndpoints, SiteIdentities, acknowledgement};
use super::remote::{ReceivedPacket, RemoteConnection, quote};
use super::retained_buffer::RetainedBuffer;
use super::retained_repair::{RetainedRepair, is_replaced};
use super::subscriptions::{PendingSubscriptions, RemoteSession};
use crate::admin::AdminError;
use crate::architecture::admin::{AdminStep, AdminStepResult};
use crate::base::time::{Duration, Instant};
use crate::codec::packet::{ConnAck, Publish};
use crate::codec::{Packet, QoS, Version};
use crate::ids::{PacketId, QueuePos, ShardId};
use crate::message::dead_letters::unwrap_resent;
use crate::message::{bridged_expiry, origin_time, sites};
use crate::shard::admin::{AdminOp, AdminOpResult};
use crate::shard::{ApplyResult, Op};
use bytes::Bytes;
use bytestring::ByteString;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

/// The remote broker may leave a packet unanswered for one keep alive, but at least for this long.
const ANSWER_TIMEOUT_MIN: Duration = Duration::from_secs(10);

#[derive(Debug)]
pub(super) enum BridgeStage {
    Dialling {
        until: Instant,
    },
    AwaitingConnAck {
        until: Instant,
    },
    /// The bridge checks that no other node has taken it over. Packets after CONNACK stay buffered meanwhile.
    Verifying {
        until: Instant,
        verification: OwnershipVerification,
    },
    Relaying(Box<RelayState>),
}

/// A failure of the bridge's local or remote connection, with the reason.
pub(super) enum Failure {
    Local(String),
    Remote(String),
    /// The remote end has closed the connection, possibly because of a message.
    Closed(String),
    /// The remote broker withholds an acknowledgement.
    Stalled(String),
}

impl From<&AdminError> for Failure {
    fn from(error: &AdminError) -> Self {
        Failure::Local(format!("the local session is unavailable: {error}"))
    }
}

/// The check, by the session's epoch, that no other node has taken over the bridge.
#[derive(Debug)]
pub(super) struct OwnershipVerification {
    connack: ConnAck,
    request: u64,
    unanswered: usize,
    /// The identifiers of incoming QoS 2 messages that the shards hold.
    unreleased: BTreeSet<PacketId>,
}

impl OwnershipVerification {
    /// Sends the epoch check to the session's home shard and, if an incoming rule has QoS 2, to all shards.
    pub(super) fn start(
        config: &BridgeConfig,
        connack: ConnAck,
        local: &LocalConnection,
        cx: &mut BridgeContext<'_>,
    ) -> Result<Self, AdminError> {
        // A new remote session sends no PUBREL for the old one's QoS 2 identifiers, so release them now.
        // MQTT 3.1 has no Session Present flag to detect that.
        let release_inbound =
            config.clean_start || (!connack.session_present && config.protocol != BridgeProtocol::V31);
        let asks_all = config.incoming.iter().any(|rule| rule.qos == QoS::ExactlyOnce);
        let (request, mut unanswered) = (cx.shared.next_id(), 0);
        let session = cx.dirty_gateway().conns.fencing_token(local.conn).ok_or(AdminError::Unavailable)?;
        let backend = cx.routing.admin_mut();
        for shard in
            backend.placement().all().filter(|shard| asks_all || *shard == session.session_id.shard())
        {
            let op = Op::Admin(Box::new(AdminOp::VerifyEpoch { session, release_inbound }));
            backend.submit(request, AdminStep::Shard(shard, op), cx.gateway)?;
            unanswered += 1;
        }
        marker!(BridgeVerifying);
        Ok(OwnershipVerification { connack, request, unanswered, unreleased: BTreeSet::new() })
    }

    /// Handles a shard's response, unless it belongs to another request.
    pub(super) fn on_response(
        &mut self,
        request: u64,
        response: &Result<AdminStepResult, AdminError>,
    ) -> Result<(), Failure> {
        if request != self.request {
            return Ok(());
        }
        let AdminStepResult::Shard(ApplyResult::Admin(AdminOpResult::Verified(held))) = response.as_ref()?
        else {
            return Err(Failure::Local("another node has taken over the bridge".to_owned()));
        };
        self.unreleased.extend(held);
        self.unanswered -= 1;
        Ok(())
    }

    pub(super) fn is_complete(&self) -> bool {
        self.unanswered == 0
    }
}

#[derive(Debug)]
pub(super) struct RelayState {
    pub(super) outgoing: OutgoingRelay,
    incoming: IncomingRelay,
    /// Whether the local session may send more messages than the remote broker's window holds.
    pub(super) is_window_widened: bool,
    pub(super) subscriptions: PendingSubscriptions,
    pub(super) since: Instant,
    /// For each shard, the queue positions that were waiting when the connection began, until they are
    /// drained.
    pub(super) backlog: BTreeMap<ShardId, Range<QueuePos>>,
    /// The last time at which `backlog` was not empty.
    backlog_seen_at: Instant,
    /// Whether all subscriptions have been granted.
    pub(super) is_established: bool,
    /// When to reconnect because of a temporary refusal.
    pub(super) restart_at: Option<Instant>,
    /// The topics and payloads of queued messages that have become deletions, until their drop is recorded.
    pub(super) expired: Vec<(ByteString, Bytes)>,
}

impl RelayState {
    pub(super) fn start(
        config: &BridgeConfig,
        verification: &OwnershipVerification,
        is_subscribed: bool,
        local: &LocalConnection,
        remote: &mut RemoteConnection,
        cx: &mut BridgeContext<'_>,
    ) -> Result<Self, Failure> {
        let remote_site = sites(&verification.connack.properties.user).next();
        let sites = SiteIdentities {
            local: cx.gateway.admission.site(),
            remote: remote_site.map(|site| ByteString::from(&**site)),
            has_local_times: cx.gateway.annotates_messages(),
            has_remote_times: origin_time::is_supported(&verification.connack),
        };
        if sites.remote.as_ref() == Some(&sites.local) {
            let reason = "the address leads to this site, or to a copy of its data directory; correct the bridge's `address`";
            return Err(Failure::Remote(reason.to_owned()));
        }
        let session = match (verification.connack.session_present, is_subscribed) {
            (false, _) => RemoteSession::New,
            (true, false) => RemoteSession::Present,
            (true, true) => RemoteSession::Subscribed,
        };
        let subscriptions =
            PendingSubscriptions::start(config, session, sites.remote.is_some(), remote, cx.now);
        if let Some(topic) = &config.status_topic {
            remote
                .send(&Packet::Publish(Publish { retain: true, ..Publish::new(topic.text().clone(), "1") }));
        }
        let shards = cx.routing.admin().placement().shards();
        let outgoing = OutgoingRelay::new(config, &verification.connack, sites.clone(), shards);
        cx.dirty_gateway().open_bridge_window(local.conn, outgoing.window, outgoing.retransmits_first);
        Ok(RelayState {
            outgoing,
            incoming: IncomingRelay::new(sites, verification.unreleased.clone()),
            is_window_widened: false,
            subscriptions,
            since: cx.now,
            backlog_seen_at: cx.now,
            backlog: local.queued(cx),
            is_established: false,
            restart_at: None,
            expired: Vec::new(),
        })
    }

    /// The temporary refusal that requires a new connection.
    pub(super) fn refusal(&self) -> Option<&String> {
        self.outgoing.refusal.as_ref().or(self.incoming.refusal.as_ref())
    }

    /// Adds the likely causes to the reason why the remote broker has closed the connection.
    pub(super) fn explain_close(&self, reason: String, version: Version) -> String {
        match self.outgoing.in_flight.publishes().next() {
            _ if version != Version::V3 => reason,
            Some((publish, _)) => format!(
                "{reason}; a message on {} is unacknowledged. If this repeats, check the remote broker's \
                 limits and access rules, and the bridge's `qos`, `retain` and `packet_bytes_max`",
                quote(&publish.topic)
            ),
            None if self.subscriptions.awaits_suback() => format!(
                "{reason}; a subscription is unanswered. If this repeats, check that the remote broker allows \
                 the filters of `in`"
            ),
            None => reason,
        }
    }

    pub(super) fn forward(
        &mut self,
        ends: &mut RelayEndpoints<'_>,
        retained: &mut RetainedBuffer,
        repair: &mut RetainedRepair,
        cx: &BridgeContext<'_>,
    ) -> Result<(), Failure> {
        self.outgoing.retry_postponed(ends);
        while let Some(publish) = repair.next_correction(ends.local.conn, cx) {
            if self.outgoing.retain {
                retained.insert(publish, cx.gateway.wall());
            }
        }
        while !ends.remote.is_congested()
            && !ends.isolation.is_in_trial()
            && let Some(publish) = retained.pop(cx.gateway.wall(), self.outgoing.retain)
        {
            self.outgoing.on_publish(publish, ends);
        }
        while let Some(mut packet) = ends.local.next_packet().map_err(Failure::Local)? {
            if let Packet::Publish(publish) = &mut packet
                && let Some(payload) = bridged_expiry::restore(publish)
            {
                self.expired.push((publish.topic.clone(), payload));
                if !self.outgoing.retain
                    && let Some(id) = publish.id
                {
                    // There is nothing to delete. After an earlier attempt, the remote broker may hold `id`.
                    ends.local.send(&acknowledgement(id, publish.qos, publish.dup));
                    continue;
                }
            }
            if let Packet::Publish(publish @ Publish { retain: true, .. }) = &packet {
                retained.remove(&publish.topic);
                // A message from the remote site is not returned, so it needs no correction there.
                if self.outgoing.sites.has_visited_remote(&publish.properties.user) {
                    repair.cancel(&publish.topic);
                } else {
                    repair.record(publish, ends.local.conn, cx);
                }
            }
            match packet {
                // While a suspected message is tested, QoS 0 messages are dropped, or buffered if retained.
                Packet::Publish(publish) if publish.id.is_none() && ends.isolation.is_in_trial() => {
                    if publish.retain {
                        retained.insert(publish, cx.gateway.wall());
                    }
                }
                Packet::Publish(mut publish) => {
                    if unwrap_resent(&mut publish) {
                        marker!(BridgeDeadLetterResent);
                        ends.isolation.forget_rejections(&publish.topic);
                        // An old message must not replace the remote broker's newer retained one.
                        publish.retain = publish.retain && !is_replaced(&publish, cx);
                    }
                    self.outgoing.on_publish(publish, ends);
                }
                Packet::PubRel(ack) => self.outgoing.on_pubrel(ack.id, ends),
                packet => {
                    self.subscriptions.copies.on_answer(cx.now);
                    self.incoming.on_acknowledgement(&packet, ends);
                }
            }
        }
        while let Some(packet) = ends.remote.next_packet().map_err(Failure::Remote)? {
            match packet {
                ReceivedPacket::Packet(packet) => self.on_remote_packet(packet, ends)?,
                ReceivedPacket::MalformedPublish(publish) => ends.drop_malformed(publish),
                ReceivedPacket::Disconnect { reason, may_blame_message: true } => {
                    return Err(Failure::Closed(reason));
                }
                ReceivedPacket::Disconnect { reason, .. } => return Err(Failure::Remote(reason)),
            }
        }
        for (topic, payload) in self.incoming.echoes.drain(..) {
            repair.on_echo(&topic, &payload, cx);
        }
        self.outgoing.send_waiting(ends);
        if !self.backlog.is_empty() {
            self.backlog_seen_at = cx.now;
            let queued = ends.local.queued(cx);
            self.backlog
                .retain(|shard, backlog| queued.get(shard).is_some_and(|queued| queued.start < backlog.end));
        }
        let is_backlog_sent =
            self.backlog.is_empty() && retained.is_empty() && !repair.has_check_from(self.backlog_seen_at);
        // After a refusal, or behind a suspected or postponed message, the queue cannot drain, so subscribe
        // without waiting.
        let is_blocked = (ends.isolation.suspected_topic().is_some() && !ends.isolation.is_in_trial())
            || self.outgoing.postponed.reason().is_some();
        if is_backlog_sent || is_blocked || self.refusal().is_some() {
            self.subscriptions.request_deferred(&ends.config.incoming, ends.remote, cx.now);
        }
        Ok(())
    }

    fn on_remote_packet(&mut self, packet: Packet, ends: &mut RelayEndpoints<'_>) -> Result<(), Failure> {
        match packet {
            Packet::Publish(publish) if publish.properties.topic_alias.is_some() => {
                let reason = "the remote broker used a topic alias, although the bridge allows none";
                return Err(Failure::Remote(reason.to_owned()));
            }
            Packet::Publish(publish) => self.incoming.on_publish(publish, &mut self.subscriptions, ends),
            Packet::PubRel(ack) => self.incoming.on_pubrel(ack.id, ends),
            Packet::PubAck(ack) => self.outgoing.on_acknowledgement(ack, false, ends),
            Packet::PubRec(ack) => self.outgoing.on_acknowledgement(ack, true, ends),
            Packet::PubComp(ack) => self.outgoing.on_pubcomp(ack.id, ends),
            Packet::SubAck(ack) => self.subscriptions.on_suback(ack, ends),
            Packet::PingResp => {
                ends.remote.pongs_received += 1;
                let timeout = ends.remote.keep_alive.max(ANSWER_TIMEOUT_MIN);
                self.subscriptions.on_pong(&ends.config.incoming, timeout, ends.now);
                if let Some(problem) = self.outgoing.on_pong(timeout, ends) {
                    return Err(Failure::Stalled(problem));
                }
            }
            other => {
                let kind = other.packet_type().name();
                return Err(Failure::Remote(format!("the remote broker sent an unexpected {kind}")));
            }
        }
        Ok(())
    }
}
