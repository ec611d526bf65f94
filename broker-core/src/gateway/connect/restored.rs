//! Completes the QoS 2 exchanges that a session had open when its backup was taken.
//!
//! The packet identifiers of these exchanges belong to the source's shards, so no queue or shard of
//! this cluster represents them. The client may also have completed them after the backup, and may
//! reuse their identifiers. Therefore only a PUBLISH with DUP set, on the session's first
//! connection, counts as a retransmission.

use crate::base::ids::{ConnId, PacketId};
use crate::codec::ReasonCode;
use crate::codec::packet::{Ack, Packet, Publish, QoS};
use crate::gateway::Gateway;
use crate::gateway::client::ClientHandle;
use crate::gateway::intent::ClientIntent;
use crate::shard::FencingToken;
use crate::shard::admin::record::Qos2Exchanges;

impl Gateway {
    /// Stores the QoS 2 exchanges, restored from a backup, of the session that gets the next CONNACK.
    /// Call this directly before confirming its attach, because any other CONNACK discards them.
    pub(crate) fn expect_exchanges(&mut self, session: FencingToken, exchanges: Qos2Exchanges) {
        self.restored = Some(Box::new((session, exchanges)));
    }

    /// Hands the restored QoS 2 exchanges to a connection that was just sent CONNACK, and resends their
    /// PUBRELs. These precede every PUBLISH, so the client frees each identifier before the broker reuses it.
    pub(super) fn resume_exchanges(&mut self, id: ConnId, session: FencingToken) {
        let Some((_, exchanges)) = self.restored.take().map(|boxed| *boxed).filter(|(of, _)| *of == session)
        else {
            return;
        };
        let Some(mut client) = self.client(id) else { return };
        if !exchanges.inbound.is_empty() {
            client.shared.intents.push(ClientIntent::ForgetExchanges { session, releases_too: false });
        }
        client.connected().cold.restored = Some(Box::new(exchanges));
        // A local bridge is not connected to the remote broker yet, so its PUBRELs are resent later.
        if !client.conn.is_local_bridge() {
            self.resend_restored_releases(id);
        }
    }

    pub(super) fn resend_restored_releases(&mut self, id: ConnId) {
        let Some(mut client) = self.client(id) else { return };
        let Some(releases) = client.restored_exchanges().map(|exchanges| exchanges.releases.clone()) else {
            return;
        };
        let sent = releases
            .into_iter()
            .try_for_each(|packet| client.send(Packet::PubRel(Ack::new(packet, ReasonCode::Success))));
        if let Err(refusal) = sent {
            self.close(id, refusal.reason, &refusal.why);
        }
    }
}

impl ClientHandle<'_> {
    /// Whether `publish` retransmits a QoS 2 message that was accepted before the backup was taken.
    pub(in crate::gateway) fn repeats_restored_publish(&mut self, publish: &Publish) -> bool {
        let Some((packet, exchanges)) = publish.id.zip(self.restored_exchanges()) else { return false };
        let is_repeat = publish.dup && publish.qos == QoS::ExactlyOnce && exchanges.inbound.contains(&packet);
        if !is_repeat {
            exchanges.inbound.remove(&packet);
        }
        is_repeat
    }

    /// Handles PUBREL. Returns whether it completes a restored exchange.
    pub(in crate::gateway) fn release_restored_publish(&mut self, packet: PacketId) -> bool {
        self.restored_exchanges().is_some_and(|exchanges| exchanges.inbound.remove(&packet))
    }

    /// Handles PUBCOMP. Returns whether it answers a restored PUBREL.
    pub(in crate::gateway) fn complete_restored_release(&mut self, packet: PacketId) -> bool {
        let Some(exchanges) = self.restored_exchanges() else { return false };
        let is_answer = exchanges.releases.remove(&packet);
        if is_answer && exchanges.releases.is_empty() {
            let session = self.connected().session;
            self.shared.intents.push(ClientIntent::ForgetExchanges { session, releases_too: true });
        }
        is_answer
    }

    fn restored_exchanges(&mut self) -> Option<&mut Qos2Exchanges> {
        // Check through a shared borrow first: a mutable borrow allocates the cold state.
        let connected = self.conn.connected_mut().filter(|connected| connected.cold.restored.is_some())?;
        connected.cold.restored.as_deref_mut()
    }
}
