//! Reports connects and disconnects for the [presence events](crate::shard::presence), with EMQX's topics and
//! field names.

use crate::base::ids::{ConnId, NodeId};
use crate::codec::ReasonCode;
use crate::event::{DropReason, Event};
use crate::gateway::connected_client::ConnectedClient;
use crate::gateway::connection::Conn;
use crate::gateway::turn::LoopTurn;
use crate::message::Message;
use crate::shard::connection_op::ConnectionOp;
use crate::shard::presence::{ConnectionInfo, KICKED, SOCKET_CLOSED, TAKEN_OVER};
use crate::topic::characters::encode_level;
use std::collections::BTreeMap;

/// The maximum size of the messages that wait for the routing layer, as without a quorum.
const PENDING_BYTES_MAX: u64 = 8 << 20;

/// Tracks the announced connections, and buffers the events that the gateway publishes itself.
#[derive(Debug, Default)]
pub(crate) struct PresenceTracker {
    /// Set while the messages are enabled.
    pub(crate) node: Option<NodeId>,
    connections: BTreeMap<ConnId, PresenceStage>,
    pending: Vec<Message>,
    pending_bytes: u64,
    /// The `$SYS` statistics that wait for the next batch. Steady reconnects would otherwise starve them.
    pub(crate) statistics: Vec<Message>,
}

/// How far a connection has been announced.
#[derive(Debug)]
enum PresenceStage {
    /// The client has dialled this port, and has no CONNACK yet.
    Accepted(u16),
    AnnouncedByShard,
}

impl PresenceTracker {
    pub(crate) fn has_pending(&self) -> bool {
        !self.pending.is_empty() || !self.statistics.is_empty()
    }

    pub(crate) fn take(&mut self) -> Vec<Message> {
        self.pending_bytes = 0;
        self.pending.append(&mut self.statistics);
        std::mem::take(&mut self.pending)
    }

    pub(super) fn on_accepted(&mut self, id: ConnId, port: u16) {
        if self.node.is_some() {
            self.connections.insert(id, PresenceStage::Accepted(port));
        }
    }

    /// Announces an open connection. Returns the report for its session's home shard, if there is one.
    pub(super) fn on_connected(
        &mut self,
        id: ConnId,
        conn: &Conn,
        clean_start: bool,
    ) -> Option<ConnectionOp> {
        let (node, connected) = self.node.zip(conn.established())?;
        let port =
            if let Some(PresenceStage::Accepted(port)) = self.connections.get(&id) { *port } else { 0 };
        let info = describe(node, conn, connected, port);
        let (keep_alive_s, expiry_s) = (connected.keep_alive.interval_s(), connected.expiry_s);
        let session = format!(r#""clean_start":{clean_start},"expiry_interval":{expiry_s}"#);
        let details = format!(r#""connack":0,"keepalive":{keep_alive_s},{session}"#);
        self.connections.insert(id, PresenceStage::AnnouncedByShard);
        let (session, details) = (connected.session, details.into());
        Some(ConnectionOp::Connected { session, info, details, announced_at: None })
    }

    /// Like [`PresenceTracker::on_connected`], for the end of any connection. The end of an announced
    /// connection is announced even if the events have been turned off since, or the client would seem to
    /// stay online.
    pub(super) fn on_closed(
        &mut self,
        id: ConnId,
        conn: &Conn,
        reason: ReasonCode,
        turn: &mut LoopTurn,
    ) -> Option<ConnectionOp> {
        let stage = self.connections.remove(&id);
        let connected = conn.established().filter(|_| conn.is_client())?;
        if matches!(stage, Some(PresenceStage::AnnouncedByShard)) {
            let (session, reason) = (connected.session, reason_name(reason).into());
            return Some(ConnectionOp::Closed { session, reason });
        }
        // The client has connected before the events were turned on.
        let info = describe(self.node?, conn, connected, 0);
        let age = turn.now().saturating_since(conn.counters.since);
        let connected_at = turn.annotator.system_time(turn.wall()).saturating_sub(age).as_millis();
        self.push(info.disconnected(&reason_name(reason), connected_at, unix_ms(turn)), turn);
        None
    }

    fn push(&mut self, event: Option<Message>, turn: &mut LoopTurn) {
        let Some(message) = event else { return };
        if self.pending_bytes >= PENDING_BYTES_MAX {
            let (topic, payload) = (message.topic.into_text(), message.payload);
            return turn.event(Event::Dropped {
                client_id: None,
                topic,
                payload,
                reason: DropReason::DiskFull,
            });
        }
        self.pending_bytes += message.size();
        self.pending.push(message);
    }
}

fn describe(node: NodeId, conn: &Conn, connected: &ConnectedClient, port: u16) -> ConnectionInfo {
    let host = conn.peer.rsplit_once(':').map_or(&*conn.peer, |(host, _)| host).trim_matches(['[', ']']);
    let user = connected.user_name().map_or("undefined", |user| &**user);
    let [client, user, host] = [&*connected.client_id, user, host].map(json_string);
    let version = conn.dialect.level;
    let name = if version == 3 { "MQIsdp" } else { "MQTT" };
    let identity = format!(r#""clientid":{client},"username":{user},"ipaddress":{host},"sockport":{port}"#);
    let fields = format!(r#"{identity},"protocol":"mqtt","proto_name":"{name}","proto_ver":{version}"#);
    let topic = format!("$SYS/brokers/{node}/clients/{}", encode_level(&connected.client_id));
    ConnectionInfo { topic: topic.into(), fields: fields.into() }
}

fn reason_name(reason: ReasonCode) -> String {
    match reason {
        ReasonCode::NORMAL_DISCONNECTION => "normal".to_owned(),
        ReasonCode::UnspecifiedError => SOCKET_CLOSED.to_owned(),
        ReasonCode::KeepAliveTimeout => "keepalive_timeout".to_owned(),
        ReasonCode::SessionTakenOver => TAKEN_OVER.to_owned(),
        ReasonCode::AdministrativeAction => KICKED.to_owned(),
        other => other.name().to_ascii_lowercase().replace(' ', "_"),
    }
}

fn unix_ms(turn: &LoopTurn) -> u64 {
    turn.annotator.system_time(turn.wall()).as_millis()
}

fn json_string(text: &str) -> String {
    let mut json = String::from('"');
    for character in text.chars() {
        match character {
            '"' | '\\' | ..' ' => json += &format!("\\u{:04x}", u32::from(character)),
            _ => json.push(character),
        }
    }
    json + "\""
}
