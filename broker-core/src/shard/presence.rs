//! The presence events `$SYS/brokers/NODE/clients/ID/connected` and `disconnected`.
//!
//! A session's home shard publishes both, because it outlives the client's node and orders the client's
//! connections. So each `connected` is followed by one `disconnected` with the same `connected_at`, and a
//! later connection of the client has a greater `connected_at`.

use crate::base::ids::SessionId;
use crate::base::shared_map::SharedMap;
use crate::codec::packet::QoS;
use crate::message::Message;
use crate::topic::TopicName;
use bytestring::ByteString;
use serde::{Deserialize, Serialize};

/// The `reason` of a connection that another one has replaced.
pub(crate) const TAKEN_OVER: &str = "takenover";
/// The `reason` of a connection that an administrator has closed.
pub(crate) const KICKED: &str = "kicked";
/// The `reason` of a connection that has ended without DISCONNECT.
pub(crate) const SOCKET_CLOSED: &str = "tcp_closed";
/// The `reason` of a connection whose node has crashed or lost its lease.
pub(super) const NODE_DOWN: &str = "node_down";

/// The parts that both events of a connection have in common.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ConnectionInfo {
    /// The topic, without its last level.
    pub(crate) topic: ByteString,
    /// Members of a JSON object.
    pub(crate) fields: ByteString,
}

impl ConnectionInfo {
    /// The event `connected`, with the further JSON members `details`. `None` if its topic is too long.
    pub(crate) fn connected(&self, details: &str, connected_at: u64, now_ms: u64) -> Option<Message> {
        self.event("connected", details, connected_at, now_ms)
    }

    /// The event `disconnected`. `None` if its topic is too long.
    pub(crate) fn disconnected(&self, reason: &str, connected_at: u64, now_ms: u64) -> Option<Message> {
        let details = format!(r#""reason":"{reason}","disconnected_at":{now_ms}"#);
        self.event("disconnected", &details, connected_at, now_ms)
    }

    fn event(&self, name: &str, details: &str, connected_at: u64, now_ms: u64) -> Option<Message> {
        let topic = TopicName::parse(format!("{}/{name}", self.topic).into()).ok()?;
        let payload = format!(r#"{{{},{details},"connected_at":{connected_at},"ts":{now_ms}}}"#, self.fields);
        Some(Message::new(topic, payload.into(), QoS::AtLeastOnce))
    }
}

/// The connections whose `disconnected` event is still to be published.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct PendingPresenceEvents {
    /// Each connection with its `connected_at`.
    pub(super) open: SharedMap<SessionId, (ConnectionInfo, u64)>,
    /// Exceeds the `connected_at` of every connection that has ended. It orders a client's connections within
    /// one millisecond and across a step of the clock, without any state for clients that have left.
    pub(super) connected_at_min: u64,
}

impl PendingPresenceEvents {
    /// Records the connection of `session`, and returns its event.
    pub(super) fn on_connected(
        &mut self,
        session: SessionId,
        info: &ConnectionInfo,
        details: &str,
        now_ms: u64,
    ) -> Option<Message> {
        let connected_at = now_ms.max(self.connected_at_min);
        self.open.insert(session, (info.clone(), connected_at));
        info.connected(details, connected_at, now_ms)
    }

    /// Returns the event for the end of the connection of `session`, if its start was announced.
    pub(super) fn on_closed(&mut self, session: SessionId, reason: &str, now_ms: u64) -> Option<Message> {
        let (info, connected_at) = self.open.remove(&session)?;
        self.connected_at_min = self.connected_at_min.max(connected_at.saturating_add(1));
        info.disconnected(reason, connected_at, now_ms)
    }
}
