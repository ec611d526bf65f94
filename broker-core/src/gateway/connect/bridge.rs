//! The gateway's support for bridges: their internal connections, and the loop detection between sites.
//!
//! A *site* is a cluster or a standalone node.

use crate::auth::{Decision, Permissions};
use crate::codec::packet::{Connect, UserProperties};
use crate::codec::{Framer, Version};
use crate::gateway::Gateway;
use crate::gateway::connection::{BridgeRole, ConnState};
use crate::ids::ConnId;
use crate::limits::Limits;
use crate::message::SITE_PROPERTY;
use crate::shard::Attachment;
use crate::shard::session::NEVER_S;
use bytestring::ByteString;
use std::sync::Arc;

impl Gateway {
    pub(crate) fn limits(&self) -> &Limits {
        &self.limits
    }

    pub(crate) fn set_site(&mut self, id: u64) {
        self.admission.site = Some(id);
    }

    /// The identifier of this site, as text. Its 48 bits leave room for a name in an MQTT 3.1 client identifier.
    pub(crate) fn site(&self) -> ByteString {
        format!("{:012x}", self.admission.site.unwrap_or_default() & 0xFFFF_FFFF_FFFF).into()
    }

    /// Whether this node may run a bridge now.
    pub(crate) fn accepts_bridges(&self) -> bool {
        self.admission.site.is_some()
            && !self.is_stopping
            && !self.is_draining()
            && !self.admission.awaits_restore
    }

    /// Opens an internal connection to the durable `session`. It receives no queued messages before
    /// [`Gateway::open_bridge_window`].
    pub(crate) fn open_for_bridge(&mut self, id: ConnId, session: ByteString) {
        let mut connect = Connect { clean_start: false, ..Connect::new(Version::V5, session) };
        connect.properties.session_expiry_s = Some(NEVER_S);
        self.add(id, "bridge".to_owned(), false);
        let conn = self.conns.get_mut(id).expect("the connection was just added");
        conn.bridge = Some(BridgeRole::Local);
        conn.framer = Framer::new(self.limits.peer_packet_bytes_max());
        conn.version = Some(Version::V5);
        conn.state = ConnState::Authenticating(Box::new(connect));
        self.authenticated(id, Decision::Allowed(Arc::new(Permissions::all())));
    }

    /// Starts the delivery to a bridge, with at most `window` messages in flight.
    pub(crate) fn open_bridge_window(&mut self, id: ConnId, window: u16, retransmits_first: bool) {
        let Some(mut client) = self.client(id) else { return };
        let Some(connected) = client.conn.connected_mut() else { return };
        connected.limits.receive_max = window.min(client.limits.inflight_max);
        connected.cold.retransmits_first = retransmits_first;
        client.schedule_delivery();
        self.resend_restored_releases(id);
    }

    /// Lets a bridge receive as many messages as any client, so that it can send later ones first.
    pub(crate) fn widen_bridge_window(&mut self, id: ConnId) {
        let Some(mut client) = self.client(id) else { return };
        let Some(connected) = client.conn.connected_mut() else { return };
        connected.limits.receive_max = client.limits.inflight_max;
        client.schedule_delivery();
    }

    /// Refuses another site's bridge while this site's identity is unknown, because that bridge could not detect loops.
    pub(crate) fn refuse_bridge_without_site(&mut self, id: ConnId) {
        if self.admission.site.is_none() && self.conns.get(id).is_some_and(|conn| conn.bridge.is_some()) {
            self.close_unavailable(id, "the cluster is still forming");
        }
    }

    /// The sessions of the bridges that are attached to this node, or are attaching.
    pub(crate) fn bridge_sessions(&self) -> impl Iterator<Item = &ByteString> {
        self.conns.iter().filter(|(_, conn)| conn.is_local_bridge()).filter_map(|(_, conn)| conn.client_id())
    }

    /// The session and epoch of an open connection.
    pub(crate) fn attachment(&self, id: ConnId) -> Option<Attachment> {
        self.conns.connected(id).map(|connected| connected.session)
    }

    /// The user properties of CONNACK, which identify this site to another site's bridge.
    pub(super) fn connack_properties(&self, id: ConnId) -> UserProperties {
        let is_bridge = self.conns.get(id).is_some_and(|conn| conn.bridge == Some(BridgeRole::Remote));
        (is_bridge && self.admission.site.is_some())
            .then(|| (SITE_PROPERTY.into(), self.site()))
            .into_iter()
            .collect()
    }
}
