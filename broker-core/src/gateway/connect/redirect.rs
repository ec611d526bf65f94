//! Sends individual clients to another node, and tracks which clients a reconnect would harm.

use crate::api::Output;
use crate::base::ids::ConnId;
use crate::codec::ReasonCode;
use crate::codec::packet::{Connect, Disconnect, Packet, Version};
use crate::gateway::Gateway;
use crate::gateway::inbound::order::CloseCause;
use crate::view::entries::{RECONNECT_TIME_S, ReconnectRisk, RedirectEntry};
use bytestring::ByteString;

const WHY: &str = "the cluster is balancing its clients";

/// The risk that follows from a CONNECT and the granted session expiry interval.
pub(super) fn reconnect_risk(
    connect: &Connect,
    is_id_assigned: bool,
    expiry_s: u32,
) -> Option<ReconnectRisk> {
    // A client usually repeats its CONNECT, so Clean Start would discard even a durable session.
    if connect.clean_start || is_id_assigned || expiry_s < RECONNECT_TIME_S {
        return Some(ReconnectRisk::Session);
    }
    let delay_s = connect.will.as_ref()?.properties.delay_s.unwrap_or(0);
    (delay_s < RECONNECT_TIME_S).then_some(ReconnectRisk::Will)
}

impl Gateway {
    /// The connected clients that are not scheduled to close.
    pub(crate) fn redirect_entries(&self) -> impl Iterator<Item = RedirectEntry<'_>> {
        self.conns.iter().filter(|(_, conn)| conn.is_client()).filter_map(|(id, conn)| {
            let connected = conn.connected().filter(|connected| !connected.order.is_closing())?;
            let (client, risk) = (&*connected.client_id, conn.reconnect_risk);
            Some(RedirectEntry { conn: id, client, address: &conn.peer, risk })
        })
    }

    /// Closes a connection with Use Another Server, after answering the packets received so far.
    pub(crate) fn redirect(&mut self, id: ConnId, server_reference: Option<ByteString>) {
        self.close_after_pending(id, CloseCause::Redirect(server_reference.map(Box::new)));
    }

    /// Completes [`Gateway::redirect`]. \[MQTT-4.11\]
    pub(crate) fn close_redirected(&mut self, id: ConnId, server_reference: Option<ByteString>) {
        let reason = ReasonCode::UseAnotherServer;
        if let Some(conn) = self.conns.get_mut(id).filter(|conn| conn.version == Some(Version::V5)) {
            let mut disconnect = Disconnect::new(reason);
            disconnect.properties.reason_string = Some(ByteString::from_static(WHY));
            disconnect.properties.server_reference = server_reference;
            // The reference may exceed the client's Maximum Packet Size.
            if !conn.write(Version::V5, Packet::Disconnect(disconnect)) {
                conn.write_disconnect(reason, WHY);
            }
        }
        self.flush_send_buffer(id);
        self.remove_connection(id, reason, WHY);
        self.shared.turn.out.push(Output::CloseClient { conn: id });
    }
}
