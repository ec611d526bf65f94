//! Handles a connected client's packets other than PUBLISH: acknowledgements, subscriptions and AUTH.

use super::publish::TOPIC_LIMITS;
use crate::auth::AuthRequest;
use crate::base::ids::{PacketId, QueuePos};
use crate::codec::ReasonCode;
use crate::codec::packet::{
    Ack, Auth, AuthProperties, Disconnect, Packet, QoS, Subscribe, Unsubscribe, Version,
};
use crate::gateway::client::ClientHandle;
use crate::gateway::connect::refusal::ConnRefusal;
use crate::gateway::flow_control::memory_pressure::MEMORY_LIMIT;
use crate::gateway::intent::ClientIntent;
use crate::gateway::outbound::window::{InFlightWindow, PubRecOutcome};
use crate::gateway::stats::sys_topics::matches_sys_broker;
use crate::message::recording::RECORDING_ID;
use crate::replication::{Receipt, ResponseKind};
use crate::shard::DeliveryStep;
use crate::topic::TopicFilter;
use crate::topic::name::DEAD_LETTER_LEVEL;
use bytes::Bytes;
use bytestring::ByteString;

impl ClientHandle<'_> {
    /// Rejects an acknowledgement whose type does not match the QoS of its message. \[MQTT-4.3\]
    pub(super) fn check_ack_qos(&mut self, id: PacketId, acked_qos: QoS) -> Result<(), ConnRefusal> {
        let id_ranges = self.shared.id_ranges;
        let connected = self.connected();
        let window = match connected.cursors.of_id(id) {
            Some(cursor) => &mut cursor.window,
            None => connected.local(id_ranges),
        };
        if window.is_qos_mismatch(id, acked_qos) {
            return Err(violation("the acknowledgement does not match the QoS of the message"));
        }
        Ok(())
    }

    pub(in crate::gateway) fn on_puback(&mut self, ack: &Ack) {
        self.complete(ack.id, |window| window.on_puback(ack.id));
    }

    pub(super) fn on_pubrec(&mut self, ack: &Ack) -> Result<(), ConnRefusal> {
        if ack.reason.is_error() {
            // The client has refused a QoS 2 message, which ends the exchange. [MQTT-4.4.0-2]
            self.complete(ack.id, |window| window.on_pubrec_error(ack.id));
            return Ok(());
        }
        let (id, id_ranges) = (self.id, self.shared.id_ranges);
        let connected = self.connected();
        let session = connected.session;
        if let Some(cursor) = connected.cursors.of_id(ack.id) {
            match cursor.window.on_pubrec(ack.id) {
                PubRecOutcome::Received(position) => {
                    let (shard, mut steps) = (cursor.shard, std::mem::take(&mut cursor.progress));
                    steps.push((position, DeliveryStep::Received));
                    // PUBREL waits until PUBREC is committed. After PUBREL the client frees the identifier,
                    // and would take a PUBLISH that is resent after a crash for a new message.
                    let receipt = Some(Receipt::new(id, ResponseKind::PubRel(shard, position)));
                    self.shared.intents.push(ClientIntent::Progress { session, shard, receipt, steps });
                    return Ok(());
                }
                PubRecOutcome::Repeated => return Ok(()),
                PubRecOutcome::Unknown => {}
            }
        }
        // The identifier belongs to a shard whose leader has not yet reported where the session's
        // queue resumes, so this PUBREC is for a message from an earlier connection. Ignore it: the
        // exchange continues once the leader has reported the position.
        if connected.cursors.awaits_id(id_ranges, ack.id) {
            return Ok(());
        }
        let local = connected.local(id_ranges);
        match local.on_pubrec(ack.id) {
            PubRecOutcome::Received(position) => {
                // A clean session's in-flight state ends with the connection, so nothing needs to
                // be persisted.
                local.on_received_committed(position);
                self.send(Packet::PubRel(Ack::new(ack.id, ReasonCode::Success)))
            }
            PubRecOutcome::Repeated => Ok(()),
            PubRecOutcome::Unknown => {
                self.send(Packet::PubRel(Ack::new(ack.id, ReasonCode::PacketIdentifierNotFound)))
            }
        }
    }

    pub(super) fn on_pubrel(&mut self, packet: PacketId) {
        let receipt = Receipt::new(self.id, ResponseKind::PubComp(packet));
        if self.release_restored_publish(packet) {
            let reason = ReasonCode::Success;
            return self.shared.intents.push(ClientIntent::Answer { receipt, reason, unless_taken: None });
        }
        let connected = self.connected();
        let intent = if connected.durable {
            ClientIntent::Release { session: connected.session, receipt, id: packet }
        } else {
            let known = connected.awaiting_pubrel.remove(&packet);
            let reason = if known { ReasonCode::Success } else { ReasonCode::PacketIdentifierNotFound };
            ClientIntent::Answer { receipt, reason, unless_taken: None }
        };
        self.shared.intents.push(intent);
    }

    pub(super) fn on_pubcomp(&mut self, packet: PacketId) {
        self.complete(packet, |window| window.on_pubcomp(packet));
    }

    pub(in crate::gateway) fn on_subscribe(&mut self, subscribe: &Subscribe) -> Result<(), ConnRefusal> {
        let mut filters = Vec::with_capacity(subscribe.filters.len());
        for requested in &subscribe.filters {
            let filter = self.validate_filter(&parse_filter(&requested.filter)?, &requested.filter);
            let filter = filter.and_then(|filter| self.count_shared(filter));
            let mut options = requested.options;
            if self.conn.dialect.is_bridge && self.connected().version == Version::V3 {
                // Enable No Local and Retain As Published for an MQTT 3 bridge, which cannot
                // request them. An MQTT 5.0 bridge sets these options itself.
                (options.no_local, options.retain_as_published) = (true, true);
            }
            if let Ok(filter) = &filter
                && matches_sys_broker(filter)
            {
                self.subscribe_to_sys(filter);
            }
            if let Ok(filter) = &filter {
                self.prepare_subscription(filter.share().is_some());
            }
            if let Ok(filter) = &filter
                && subscribe.properties.subscription_id == Some(RECORDING_ID)
                && self.connected().cold.recorded_filters.len() < self.limits.subscriptions_max as usize
            {
                self.connected().cold.recorded_filters.insert(filter.clone());
            }
            filters.push(filter.map(|filter| (filter, options)));
        }
        self.expect_copies(&mut filters.iter().flatten().map(|(filter, _)| filter));
        let connected = self.connected();
        let intent = ClientIntent::Subscribe {
            session: connected.session,
            durable: connected.durable,
            receipt: Receipt::new(self.id, ResponseKind::SubAck(subscribe.id)),
            subscription_id: subscribe.properties.subscription_id,
            filters,
        };
        self.shared.intents.push(intent);
        Ok(())
    }

    /// Counts a clean session's shared subscription against `subscriptions_max`.
    fn count_shared(&mut self, filter: TopicFilter) -> Result<TopicFilter, ReasonCode> {
        let subscriptions_max = self.limits.subscriptions_max as usize;
        let is_counted = filter.share().is_some() && !self.conn.is_peer;
        let connected = self.connected();
        if is_counted && !connected.durable && !connected.cold.shared_filters.contains(&filter) {
            if connected.clean_subscriptions() >= subscriptions_max {
                self.limit_reached("subscriptions_max");
                return Err(ReasonCode::QuotaExceeded);
            }
            connected.cold.shared_filters.insert(filter.clone());
        }
        Ok(filter)
    }

    fn subscribe_to_sys(&mut self, filter: &TopicFilter) {
        let connected = self.connected();
        connected.cold.sys_filters.retain(|other| other != filter);
        connected.cold.sys_filters.push(filter.clone());
        connected.cold.new_sys_filters.push(filter.clone());
    }

    fn validate_filter(
        &mut self,
        filter: &TopicFilter,
        text: &ByteString,
    ) -> Result<TopicFilter, ReasonCode> {
        // Only this node's bridges may subscribe to dead-letter topics. A client could otherwise bypass the
        // access rules of a message's original topic.
        if filter.levels().next() == Some(DEAD_LETTER_LEVEL) {
            if self.conn.is_local_bridge() {
                return Ok(filter.clone());
            }
            self.log_denied(&format!("not authorized to subscribe to {:?}", &**text));
            return Err(ReasonCode::NotAuthorized);
        }
        // Check the full filter text, including any `$share/NAME/` prefix, because the prefix is
        // stored too. A peer has checked its groups already, and spells `$queue/` with a longer prefix.
        let is_peer_group = self.conn.is_peer && filter.share().is_some();
        if !is_peer_group && !self.conn.is_archive && !self.limits.allow_topic(text) {
            self.limit_reached(TOPIC_LIMITS);
            let why = format!("SUBSCRIBE is refused: {}", self.limits.describe_topic_excess(text));
            self.log_refused_request(ReasonCode::TopicFilterInvalid, &why);
            return Err(ReasonCode::TopicFilterInvalid);
        }
        // If `wide_subscriptions` is set, a filter may match topics that the client may not read,
        // because such messages are dropped at delivery. A shared subscription always needs a rule
        // that covers its whole filter, as `docs/reference/mosquitto-import.md` promises.
        let may_be_wide = self.shared.wide_subscriptions && filter.share().is_none();
        if !may_be_wide && !self.connected().permissions.allows_filter(filter) {
            let cause = self.connected().permissions.explain_denied_filter(filter);
            self.log_denied(&format!("not authorized to subscribe to {:?}: {cause}", &**text));
            return Err(ReasonCode::NotAuthorized);
        }
        // New subscriptions are refused under memory pressure. Resumed sessions are exempt, because
        // their clients often repeat subscriptions that already exist.
        if self.shared.load_shedder.is_under_pressure() && !self.connected().is_resumed {
            self.limit_reached(MEMORY_LIMIT);
            return Err(ReasonCode::QuotaExceeded);
        }
        Ok(filter.owned())
    }

    pub(in crate::gateway) fn on_unsubscribe(
        &mut self,
        unsubscribe: &Unsubscribe,
    ) -> Result<(), ConnRefusal> {
        let filters = unsubscribe.filters.iter().map(|text| parse_filter(text).map(Ok));
        let filters = filters.collect::<Result<Vec<_>, ConnRefusal>>()?;
        self.expect_copies(&mut std::iter::empty());
        let connected = self.connected();
        if !connected.cold.sys_filters.is_empty() {
            connected.cold.sys_filters.retain(|other| !filters.contains(&Ok(other.clone())));
        }
        if !connected.cold.recorded_filters.is_empty() {
            filters.iter().flatten().for_each(|filter| _ = connected.cold.recorded_filters.remove(filter));
        }
        if !connected.cold.shared_filters.is_empty() {
            for filter in filters.iter().flatten() {
                connected.cold.shared_filters.remove(filter);
            }
        }
        let intent = ClientIntent::Unsubscribe {
            session: connected.session,
            durable: connected.durable,
            receipt: Receipt::new(self.id, ResponseKind::UnsubAck(unsubscribe.id)),
            filters,
        };
        self.shared.intents.push(intent);
        Ok(())
    }

    /// Handles AUTH.
    pub(crate) fn on_auth(&mut self, auth: Auth) -> Result<(), ConnRefusal> {
        let AuthProperties { method, data, .. } = auth.properties;
        let method = self.conn.auth.check_step(auth.reason, method)?;
        self.request_auth_step(method, data.unwrap_or_default(), auth.reason == ReasonCode::ReAuthenticate);
        Ok(())
    }

    /// Asks the driver to verify a step of enhanced authentication.
    pub(crate) fn request_auth_step(&mut self, method: ByteString, data: Bytes, is_first: bool) {
        self.conn.auth.on_step_requested(&method);
        self.shared.auth_requests.push(AuthRequest { conn: self.id, method, data, is_first });
    }

    pub(crate) fn send_auth(&mut self, reason: ReasonCode, method: ByteString, data: Bytes) {
        let properties =
            AuthProperties { method: Some(method), data: Some(data), ..AuthProperties::default() };
        self.mark_dirty();
        self.shared.tracer.on_lifecycle(self.conn, "AUTH", reason, reason.name());
        self.conn.write(Version::V5, Packet::Auth(Auth { reason, properties }));
    }

    pub(super) fn check_disconnect(&mut self, disconnect: &Disconnect) -> Result<(), ConnRefusal> {
        let expiry_s = disconnect.properties.session_expiry_s;
        if expiry_s.is_some_and(|seconds| seconds > 0) && !self.connected().requested_expiry {
            // DISCONNECT may set a non-zero session expiry only if CONNECT did. [MQTT-3.14.2-2]
            return Err(violation(
                "DISCONNECT sets a Session Expiry Interval, but the interval in CONNECT was 0",
            ));
        }
        Ok(())
    }

    /// Handles an acknowledgement that may complete a delivery. For a message from a shard's queue,
    /// the progress is recorded and proposed in a batch.
    fn complete(
        &mut self,
        packet: PacketId,
        mut acknowledge: impl FnMut(&mut InFlightWindow) -> Option<QueuePos>,
    ) {
        let id_ranges = self.shared.id_ranges;
        let connected = self.connected();
        let progress_max = connected.progress_max();
        let cursor = match connected.cursors.of_id(packet) {
            Some(cursor) => cursor,
            None => {
                if acknowledge(connected.local(id_ranges)).is_some() {
                    self.schedule_delivery();
                }
                return;
            }
        };
        let Some(position) = acknowledge(&mut cursor.window) else { return };
        cursor.progress.push((position, DeliveryStep::Done));
        match cursor.progress.len() {
            1 => self.schedule_progress(),
            count if count > progress_max => self.propose_progress(),
            _ => {}
        }
        self.shared.progress_schedule.on_ack(self.shared.turn.now);
        self.schedule_delivery();
    }
}

/// Parses a topic filter. An invalid one ends the connection. \[MQTT-4.7.1, 4.8.2\]
///
/// `$queue/FILTER` is the convention for shared subscriptions from before MQTT 5.0: all its
/// subscribers form one group.
fn parse_filter(text: &ByteString) -> Result<TopicFilter, ConnRefusal> {
    let shared =
        text.strip_prefix("$queue/").map(|filter| ByteString::from(format!("$share/$queue/{filter}")));
    TopicFilter::parse(shared.as_ref().unwrap_or(text)).map_err(|error| {
        ConnRefusal::new(ReasonCode::ProtocolError, &format!("invalid topic filter: {error}"))
    })
}

pub(super) fn violation(why: &str) -> ConnRefusal {
    ConnRefusal::new(ReasonCode::ProtocolError, why)
}
