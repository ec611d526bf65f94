//! How a client connects, disconnects and reconnects.

use super::connection::OpenConnection;
use super::{Client, ClientContext, Command, Store};
use crate::history::{Closer, Connect, Disconnect, Packet, Version, What, Will};
use crate::scenario::{CleanStart, Milestone, Roams, StepId};
use broker_core::ids::NodeId;
use broker_core::time::Duration;

impl Client {
    /// Opens a connection. If one is open already, it becomes an old one.
    pub(super) fn connect(
        &mut self,
        cx: &mut ClientContext<'_>,
        clean_start: Option<bool>,
        node: Option<NodeId>,
        step: Option<StepId>,
    ) {
        if let Some(mut old) = self.connection.take() {
            self.put_back(&mut old);
            self.old.insert(old.conn, old);
        }
        self.reconnect_at = None;
        self.choose_home(node);
        let clean_start = self.decide_clean_start(cx.store, clean_start);
        self.connects += 1;
        let packet = self.connect_packet(clean_start);
        let conn = cx.new_conn();
        self.last_conn = Some(conn);
        cx.store.connects(cx.now(), conn, clean_start, packet.session_expiry_s);
        let patience = cx.now() + Duration::from_millis(self.spec.conduct.patience_ms);
        self.connection = Some(OpenConnection::new(conn, self.spec.version, step, patience));
        cx.record(What::Opened { client: self.number, conn, node: self.home });
        cx.commands.push(Command::Open(conn));
        self.send(cx, Packet::Connect(packet));
        cx.reached(step, Milestone::Sent);
        if self.is_hasty() {
            cx.store.connected();
            if let Some(connection) = &mut self.connection {
                connection.open = true;
                connection.patience = None;
            }
            self.pump(cx);
        }
    }

    /// Whether the client sends its packets right after CONNECT, without waiting for CONNACK.
    pub(super) fn is_hasty(&self) -> bool {
        self.spec.conduct.patience_ms == 0
    }

    fn choose_home(&mut self, wish: Option<NodeId>) {
        let turned_away = std::mem::take(&mut self.turned_away);
        if let Some(node) = wish {
            self.home = node;
            return;
        }
        let nodes = &self.spec.nodes;
        if self.connects == 0 || nodes.len() == 1 {
            return;
        }
        let next = nodes.iter().position(|node| *node == self.home).map_or(0, |place| place + 1);
        self.home = match self.spec.roams {
            Roams::Stay if !turned_away => self.home,
            Roams::Stay | Roams::Next => nodes[next % nodes.len()],
            Roams::Random => nodes[self.rng.index(nodes.len())],
        };
    }

    fn decide_clean_start(&mut self, store: &Store, wish: Option<bool>) -> bool {
        if store.must_start_clean() || self.spec.client_id.is_empty() || self.is_hasty() {
            return true;
        }
        wish.unwrap_or_else(|| match self.spec.clean_start {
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

    /// Closes the connection on purpose and stays away.
    pub(super) fn leave(&mut self, cx: &mut ClientContext<'_>, disconnect: Option<Disconnect>) {
        self.wanted = false;
        self.reconnect_at = None;
        if self.connection.is_none() {
            return;
        }
        if let Some(disconnect) = disconnect {
            if let Some(seconds) = disconnect.session_expiry_s.filter(|_| self.owns(cx.store)) {
                cx.store.lives_for(seconds);
            }
            self.send(cx, Packet::Disconnect(disconnect));
        }
        self.lose(cx, disconnect.is_some(), Closer::Client);
        self.turned_away = false;
    }

    /// The connection is over. The client comes back if it wants to be connected.
    pub(super) fn lose(&mut self, cx: &mut ClientContext<'_>, in_order: bool, by: Closer) {
        let Some(mut connection) = self.connection.take() else {
            return;
        };
        cx.commands.push(Command::Close(connection.conn, in_order));
        cx.record(What::Closed { client: self.number, conn: connection.conn, by });
        self.turned_away |= !connection.open;
        self.put_back(&mut connection);
        if cx.store.owner == Some(connection.conn) {
            cx.store.disconnected(cx.now());
        } else {
            // Another client took the session over. Reconnecting at once would only throw that
            // client out again.
            self.wanted = false;
        }
        if self.wanted && self.up {
            self.reconnect_at = Some(cx.now() + self.backoff());
        }
    }

    /// Queues the requests without an answer again.
    fn put_back(&mut self, connection: &mut OpenConnection) {
        for (_, request) in std::mem::take(&mut connection.requests).into_iter().rev() {
            self.requests.push_front(request);
        }
    }

    pub(super) fn backoff(&mut self) -> Duration {
        let backoff = self.spec.conduct.backoff;
        let whole = backoff.first_ms.saturating_mul(1 << self.attempts.min(16)).min(backoff.max_ms).max(1);
        self.attempts += 1;
        Duration::from_millis(whole / 2 + self.rng.below(whole / 2 + 1))
    }
}
