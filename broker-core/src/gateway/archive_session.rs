//! The requests of the internal connection that feeds this node's copy of the archive.
//!
//! It has a session like a client's, but no byte stream. The archive calls these methods, and takes the responses and
//! the messages from the [`ArchiveOutbox`].

use super::Gateway;
use super::archive::ArchiveOutbox;
use super::client::ClientHandle;
use super::connect::refusal::ConnRefusal;
use crate::base::ids::{ConnId, PacketId};
use crate::codec::packet::{
    Ack, RetainHandling, Subscribe, SubscribeFilter, SubscribeProperties, SubscriptionOptions, Unsubscribe,
};
use crate::codec::{QoS, ReasonCode};
use crate::message::recording::RECORDING_ID;

impl Gateway {
    pub(crate) fn archive_outbox(&mut self) -> &mut ArchiveOutbox {
        &mut self.shared.archive
    }

    /// Requests recording subscriptions to `added`, and the end of those to `removed`. Returns the number of
    /// responses that will follow, unless the connection ends.
    pub(crate) fn subscribe_for_archive(
        &mut self,
        conn: ConnId,
        added: &[&str],
        removed: &[String],
    ) -> usize {
        let id = PacketId::new(1).expect("1 is not 0");
        let options = SubscriptionOptions {
            qos: QoS::AtLeastOnce,
            retain_handling: RetainHandling::Never,
            ..Default::default()
        };
        self.with_archive_client(conn, |client| {
            if !added.is_empty() {
                let filters =
                    added.iter().map(|it| SubscribeFilter { filter: (*it).into(), options }).collect();
                let properties =
                    SubscribeProperties { subscription_id: Some(RECORDING_ID), ..Default::default() };
                client.on_subscribe(&Subscribe { id, properties, filters })?;
            }
            if !removed.is_empty() {
                let filters = removed.iter().map(|it| it.as_str().into()).collect();
                client.on_unsubscribe(&Unsubscribe { id, user: Vec::new(), filters })?;
            }
            Ok(())
        });
        usize::from(!added.is_empty()) + usize::from(!removed.is_empty())
    }

    /// Acknowledges the stored deliveries `ids`, which have this size.
    pub(crate) fn acknowledge_for_archive(&mut self, conn: ConnId, ids: &[PacketId], bytes: u64) {
        self.with_archive_client(conn, |client| {
            client.shared.archive.unacknowledged_bytes -= bytes;
            ids.iter().for_each(|id| client.on_puback(&Ack::new(*id, ReasonCode::Success)));
            Ok(())
        });
    }

    /// Runs `action`, unless the connection is closing.
    fn with_archive_client(
        &mut self,
        conn: ConnId,
        action: impl FnOnce(&mut ClientHandle<'_>) -> Result<(), ConnRefusal>,
    ) {
        let is_open =
            |client: &ClientHandle<'_>| client.conn.connected().is_some_and(|it| !it.order.is_closing());
        if let Some(Err(refusal)) = self.client(conn).filter(is_open).as_mut().map(action) {
            self.refuse(conn, refusal);
        }
    }
}
