//! A bridge's internal MQTT connection to its own gateway.

use super::config::{BridgeConfig, Rule};
use super::context::BridgeContext;
use super::election::home_shard;
use crate::base::collect::CollectBTree as _;
use crate::codec::packet::{Publish, RetainHandling, Subscribe, SubscribeProperties, Unsubscribe};
use crate::codec::{self, Framer, PACKET_BYTES_MAX, Packet, QoS, ReasonCode, Version};
use crate::ids::{ConnId, PacketId, QueuePos, ShardId};
use crate::message::dead_letters::resend_topic;
use crate::shard::{SessionRecord, ShardState};
use crate::topic::TopicFilter;
use crate::topic::TopicName;
use bytes::{Bytes, BytesMut};
use bytestring::ByteString;
use std::collections::BTreeMap;
use std::ops::Range;

/// The packet identifier of the SUBSCRIBE to the topic on which dead letters are resent. The bridge runs even
/// if that subscription is refused.
const RESEND_REQUEST: u16 = u16::MAX;

#[derive(Debug)]
pub(super) struct LocalConnection {
    pub(super) conn: ConnId,
    /// The requests that bring the session's subscriptions up to date, in reverse order.
    setup: Vec<Packet>,
    /// Whether `setup` was completed after the session was attached.
    is_setup_current: bool,
    /// Whether the session is attached and subscribed.
    pub(super) is_ready: bool,
    /// Why a subscription was refused, or a message cannot be dead-lettered. The bridge runs anyway, since
    /// draining its queue may free the disk space or memory that was lacking.
    pub(super) refusal: Option<String>,
    /// Whether the gateway accepts more packets.
    pub(super) is_writable: bool,
    /// The value that this connection has last published on the local status topic.
    published_status: Option<bool>,
    framer: Framer,
    /// Bytes received from the gateway and not yet reported as sent, so they still occupy its send buffer.
    uncredited_bytes: usize,
    outgoing: BytesMut,
}

impl LocalConnection {
    /// Attaches to `session`. The gateway delivers no queued message until the bridge opens the send window.
    pub(super) fn open(session: &ByteString, config: &BridgeConfig, cx: &mut BridgeContext<'_>) -> Self {
        let setup =
            setup_requests(home_shard(cx.routing, session).and_then(|home| home.session_of(session)), config);
        let conn = ConnId(cx.shared.next_id());
        cx.dirty_gateway().open_for_bridge(conn, session.clone());
        LocalConnection {
            conn,
            setup,
            is_setup_current: false,
            is_ready: false,
            refusal: None,
            is_writable: true,
            published_status: None,
            framer: Framer::new(PACKET_BYTES_MAX),
            uncredited_bytes: 0,
            outgoing: BytesMut::new(),
        }
    }

    /// Completes the setup once the session is attached. Until then, a request of the previous connection may
    /// still change the subscriptions.
    pub(super) fn update_setup(
        &mut self,
        session: &ByteString,
        config: &BridgeConfig,
        cx: &BridgeContext<'_>,
    ) {
        let Some(attached) = cx.gateway.conns.fencing_token(self.conn).filter(|_| !self.is_setup_current)
        else {
            return;
        };
        self.is_setup_current = true;
        let record = home_shard(cx.routing, session).and_then(|home| home.session_of(session));
        let record = record.filter(|it| (it.session_id, it.epoch) == (attached.session_id, attached.epoch));
        // Without an up-to-date replica, this subscribes to every filter. A planned SUBSCRIBE stays even if
        // the session now has its filter, because only its SUBACK shows that all shards have the route.
        for request in setup_requests(record, config) {
            if !self.setup.contains(&request) {
                let is_removal = matches!(request, Packet::Unsubscribe(_));
                self.setup.insert(if is_removal { 0 } else { self.setup.len() }, request);
            }
        }
    }

    /// Ends the setup by unsubscribing from those `former` filters that `rules` lack.
    pub(super) fn remove_obsolete(&mut self, former: &[TopicFilter], rules: &[Rule]) {
        let id = PacketId::new(1).expect("1 is not 0");
        for filter in former.iter().filter(|filter| !rules.iter().any(|rule| rule.filter() == *filter)) {
            let filters = vec![filter.to_string().into()];
            self.setup.insert(0, Packet::Unsubscribe(Unsubscribe { id, user: Vec::new(), filters }));
        }
    }

    pub(super) fn on_bytes(&mut self, bytes: Bytes) {
        self.uncredited_bytes += bytes.len();
        self.framer.push(bytes);
    }

    /// The next PUBLISH or acknowledgement. Other packets are handled here.
    pub(super) fn next_packet(&mut self) -> Result<Option<Packet>, String> {
        let invalid = |error| format!("this node sent an invalid packet to its bridge: {error}");
        while let Some(frame) = self.framer.next_frame().map_err(invalid)? {
            let (reasons, text) = match codec::decode(Version::V5, frame).map_err(invalid)? {
                Packet::ConnAck(ack) => (vec![ack.reason], ack.properties.reason_string),
                Packet::SubAck(ack) => {
                    if let Some(reason) = ack.reasons.iter().find(|reason| reason.is_error())
                        && ack.id.get() != RESEND_REQUEST
                    {
                        self.refusal = Some(format!("this site refuses an `out` filter: {}", reason.name()));
                        self.setup.clear();
                    }
                    (Vec::new(), None)
                }
                Packet::UnsubAck(ack) => (ack.reasons, ack.properties.reason_string),
                Packet::Disconnect(end) if end.reason == ReasonCode::SessionTakenOver => {
                    return Err("the local session was taken over or deleted".to_owned());
                }
                Packet::Disconnect(end) => (vec![end.reason], end.properties.reason_string),
                packet => return Ok(Some(packet)),
            };
            if let Some(reason) = reasons.into_iter().find(|reason| reason.is_error()) {
                return Err(format!(
                    "the local session is unavailable: {}",
                    text.as_deref().unwrap_or(reason.name())
                ));
            }
            match self.setup.pop() {
                Some(request) => self.send(&request),
                None => self.is_ready = true,
            }
        }
        Ok(None)
    }

    /// Makes the session queue the retained messages of `rules` again.
    pub(super) fn requeue_retained(&mut self, rules: &[Rule]) {
        for (id, rule) in (1..).filter_map(PacketId::new).zip(rules) {
            let mut filter = rule.subscription();
            filter.options.retain_handling = RetainHandling::Always;
            self.send(&Packet::Subscribe(Subscribe {
                id,
                properties: SubscribeProperties::default(),
                filters: vec![filter],
            }));
        }
    }

    /// The range of queue positions of the session's unacknowledged messages, in each of this node's
    /// replicas.
    pub(super) fn queued(&self, cx: &BridgeContext<'_>) -> BTreeMap<ShardId, Range<QueuePos>> {
        let session = cx.gateway.conns.fencing_token(self.conn);
        let positions = |state: &ShardState| {
            let queue = &state.session_state(session?.session_id)?.queue;
            Some((state.shard(), queue.base()..queue.tail()))
        };
        cx.routing.machines().into_iter().filter_map(positions).collect_btree()
    }

    /// Publishes the bridge's state as a retained message on `topic`, if the state has changed.
    pub(super) fn publish_status(&mut self, topic: Option<&TopicName>, is_forwarding: bool) {
        if let Some(topic) = topic
            && self.is_ready
            && self.published_status.replace(is_forwarding) != Some(is_forwarding)
        {
            // Use QoS 0, which has no packet identifier that could collide with those of incoming messages.
            let status = Publish::new(topic.text().clone(), if is_forwarding { "1" } else { "0" });
            self.send(&Packet::Publish(Publish { retain: true, ..status }));
        }
    }

    pub(super) fn send(&mut self, packet: &Packet) {
        codec::encode(Version::V5, packet, &mut self.outgoing);
    }

    /// Passes the buffered packets to the gateway. Unless `is_congested`, also frees its send buffer.
    pub(super) fn flush(&mut self, is_congested: bool, cx: &mut BridgeContext<'_>) {
        if !self.outgoing.is_empty() {
            cx.dirty_gateway().on_bytes(self.conn, std::mem::take(&mut self.outgoing).freeze());
        }
        if self.uncredited_bytes > 0 && !is_congested {
            cx.dirty_gateway().on_sent(self.conn, std::mem::take(&mut self.uncredited_bytes));
        }
    }

    pub(super) fn close(mut self, cx: &mut BridgeContext<'_>) {
        // Flush the pending acknowledgements, so that their messages are not retransmitted.
        self.flush(true, cx);
        cx.dirty_gateway().on_connection_lost(self.conn);
    }
}

/// The requests that make the subscriptions of `session` match `config`, in reverse order. New filters are
/// added before old ones are removed, so that a topic that matches both has no gap.
pub(super) fn setup_requests(session: Option<&SessionRecord>, config: &BridgeConfig) -> Vec<Packet> {
    let id = PacketId::new(1).expect("1 is not 0");
    let resend = Rule::new(resend_topic(&config.name).as_str(), QoS::ExactlyOnce, "", "").ok();
    let resend = resend.filter(|_| !config.outgoing.is_empty()).zip(PacketId::new(RESEND_REQUEST));
    let rules =
        || config.outgoing.iter().map(|rule| (rule, id)).chain(resend.as_ref().map(|(rule, id)| (rule, *id)));
    let stored = session.iter().flat_map(|session| session.subscriptions.keys());
    let obsolete = stored.filter(|filter| !rules().any(|(rule, _)| rule.filter() == *filter));
    let unsubscribes = obsolete.map(|filter| {
        Packet::Unsubscribe(Unsubscribe { id, user: Vec::new(), filters: vec![filter.to_string().into()] })
    });
    let subscribes = rules().rev().filter_map(|(rule, id)| {
        let (wanted, stored) =
            (rule.subscription(), session.and_then(|session| session.subscriptions.get(rule.filter())));
        let properties = SubscribeProperties::default();
        let differs = stored.is_none_or(|stored| stored.options != wanted.options);
        differs.then(|| Packet::Subscribe(Subscribe { id, properties, filters: vec![wanted] }))
    });
    unsubscribes.chain(subscribes).collect()
}
