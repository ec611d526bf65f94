//! How a client connects, disconnects and reconnects.

use super::connection::{AuthState, OpenConnection};
use super::{ClientCommand, ClientContext, SessionStore, SimClient};
use crate::history::{ClosedBy, Connect, Disconnect, EventKind, Packet, Version, Will};
use crate::scenario::{CleanStart, FailoverPolicy, StepId, StepProgress};
use broker_core::ids::NodeId;
use broker_core::time::Duration;

/// The CONNACK timeout, once all faults have ended, of a client that sends without waiting for CONNACK.
const HEALED_PIPELINING_TIMEOUT: Duration = Duration::from_secs(30);

impl SimClient {
    /// Opens a connection, which supersedes the current connection if there is one.
    pub(super) fn connect(
        &mut self,
        cx: &mut ClientContext<'_>,
        clean_start: Option<bool>,
        node: Option<NodeId>,
        step: Option<StepId>,
    ) {
        if let Some(mut old) = self.connection.take() {
            self.requeue_requests(&mut old);
            self.superseded.insert(old.conn, old);
        }
        self.reconnect_at = None;
        self.choose_node(node);
        let clean_start = self.decide_clean_start(cx.store, clean_start);
        self.connects += 1;
        let packet = self.connect_packet(clean_start);
        let conn = cx.new_conn();
        self.last_conn = Some(conn);
        cx.store.connects(cx.now(), conn, clean_start, packet.session_expiry_s);
        let response_deadline = cx.now() + Duration::from_millis(self.spec.conduct.patience_ms);
        let mut connection = OpenConnection::new(conn, self.spec.version, step, response_deadline);
        // A client may send nothing but AUTH before CONNACK. [MQTT-3.1.2-30]
        let sends_auth =
            self.faults.sends_auth && self.spec.version == Version::V5 && !self.pipelines_connect();
        connection.auth = sends_auth.then_some(AuthState::InProgress);
        self.connection = Some(connection);
        cx.record(EventKind::Opened { client: self.number, conn, node: self.node });
        cx.commands.push(ClientCommand::Open(conn, self.node));
        self.send(cx, Packet::Connect(packet));
        cx.reached(step, StepProgress::Sent);
        if self.pipelines_connect() {
            cx.store.connected();
            if let Some(connection) = &mut self.connection {
                connection.open = true;
                connection.response_deadline = self.healed.then(|| cx.now() + HEALED_PIPELINING_TIMEOUT);
            }
            self.flush(cx);
        }
    }

    /// Whether the client sends its packets right after CONNECT, without waiting for CONNACK.
    pub(super) fn pipelines_connect(&self) -> bool {
        self.spec.conduct.patience_ms == 0
    }

    fn choose_node(&mut self, requested: Option<NodeId>) {
        let rejected = std::mem::take(&mut self.rejected);
        if let Some(node) = requested {
            self.node = node;
            return;
        }
        let nodes = &self.spec.nodes;
        if self.connects == 0 || nodes.len() == 1 {
            return;
        }
        let next = nodes.iter().position(|node| *node == self.node).map_or(0, |index| index + 1);
        self.node = match self.spec.failover {
            FailoverPolicy::Stay if !rejected => self.node,
            FailoverPolicy::Stay | FailoverPolicy::Next => nodes[next % nodes.len()],
            FailoverPolicy::Random => nodes[self.rng.index(nodes.len())],
        };
    }

    fn decide_clean_start(&mut self, store: &SessionStore, requested: Option<bool>) -> bool {
        if store.must_start_clean() || self.spec.client_id.is_empty() || self.pipelines_connect() {
            return true;
        }
        requested.unwrap_or_else(|| match self.spec.clean_start {
            CleanStart::Always => true,
            CleanStart::First => self.connects == 0,
            CleanStart::Never => false,
            CleanStart::Sometimes { percent } => self.rng.percent(percent),
        })
    }

    pub(super) fn connect_packet(&mut self, clean_start: bool) -> Connect {
        let v5 = self.spec.version == Version::V5;
        let will = self.spec.will.clone().map(|will| Will {
            topic: will.topic.into(),
            payload: self.next_tag().payload(0),
            qos: will.qos,
            retain: will.retain,
            delay_s: if v5 { will.delay_s } else { 0 },
            expiry_s: will.expiry_s.filter(|_| v5),
        });
        let session_expiry_s = match self.spec.version {
            Version::V5 => self.spec.session_expiry_s,
            Version::V311 if clean_start => 0,
            Version::V311 => u32::MAX,
        };
        Connect {
            version: self.spec.version,
            client_id: self.spec.client_id.as_str().into(),
            clean_start,
            session_expiry_s,
            keep_alive_s: self.spec.keep_alive_s,
            receive_max: self.spec.receive_max.filter(|_| v5).unwrap_or(u16::MAX),
            packet_bytes_max: self.spec.packet_bytes_max.filter(|_| v5),
            topic_alias_max: if v5 { self.spec.topic_alias_max } else { 0 },
            will,
        }
    }

    /// Disconnects deliberately, and does not reconnect.
    pub(super) fn disconnect(&mut self, cx: &mut ClientContext<'_>, disconnect: Option<Disconnect>) {
        self.wants_connection = false;
        self.reconnect_at = None;
        if self.connection.is_none() {
            return;
        }
        if let Some(disconnect) = disconnect {
            if let Some(seconds) = disconnect.session_expiry_s.filter(|_| self.owns(cx.store)) {
                cx.store.set_session_expiry(seconds);
            }
            self.send(cx, Packet::Disconnect(disconnect));
        }
        self.close(cx, disconnect.is_some(), ClosedBy::Client);
        self.rejected = false;
    }

    /// Closes the current connection, and schedules a reconnect if the client should be connected.
    pub(super) fn close(&mut self, cx: &mut ClientContext<'_>, in_order: bool, by: ClosedBy) {
        let Some(mut connection) = self.connection.take() else {
            return;
        };
        cx.commands.push(ClientCommand::Close(connection.conn, in_order));
        cx.record(EventKind::Closed { client: self.number, conn: connection.conn, by });
        // Fail over if no CONNACK arrived. A client that sends without waiting for CONNACK does so only once
        // all faults have ended, when its node may be gone for good. Until then it keeps its node, because
        // the order of its unanswered connections to different nodes would be undefined.
        self.rejected |= !connection.is_accepted && (self.healed || !self.pipelines_connect());
        self.rejected |= self.library.is_some();
        self.requeue_requests(&mut connection);
        if cx.store.owner == Some(connection.conn) {
            cx.store.disconnected(cx.now());
        } else {
            // Another client took the session over. An immediate reconnect would only evict that
            // client in turn.
            self.wants_connection = false;
        }
        if self.wants_connection && self.up {
            self.reconnect_at = Some(cx.now() + self.backoff());
        }
    }

    /// Requeues the unacknowledged requests of `connection`.
    fn requeue_requests(&mut self, connection: &mut OpenConnection) {
        for (_, request) in std::mem::take(&mut connection.requests).into_iter().rev() {
            self.requests.push_front(request);
        }
    }

    pub(super) fn backoff(&mut self) -> Duration {
        let backoff = self.spec.conduct.backoff;
        let delay_ms = backoff.first_ms.saturating_mul(1 << self.attempts.min(16)).min(backoff.max_ms).max(1);
        self.attempts += 1;
        if self.library.is_some() {
            return Duration::from_millis(delay_ms);
        }
        Duration::from_millis(delay_ms / 2 + self.rng.below(delay_ms / 2 + 1))
    }
}
