//! The QoS 0 backlog of a slow subscriber. A client that keeps reading receives all messages,
//! subject to the queue limits.

use super::deliver::{DeliveryOptions, Live, has_room};
use super::delivery_queues::Delivery;
use crate::base::time::Duration;
use crate::codec::packet::QoS;
use crate::event::DropReason;
use crate::gateway::client::Client;
use crate::gateway::connection::ConnState;

/// A client whose socket accepts no bytes for this long is considered stalled, and its backlog is
/// dropped.
const PATIENCE: Duration = Duration::from_secs(10);

impl Client<'_> {
    /// Sends a QoS 0 message, or queues it until the send buffer has space.
    pub(crate) fn deliver_qos0(&mut self, live: &mut Live<'_>, wish: DeliveryOptions<'_>) {
        let ConnState::Open(link) = &self.conn.state else { return };
        let waiting = self.conn.outbox.bytes();
        let fits = waiting + live.message().payload.len() <= self.limits.outbox_bytes_max as usize;
        if link.rare.paced.is_empty() && (fits || waiting == 0) {
            if let Err(reason) = self.write(live.message(), wish, None, false) {
                self.record_drop(live.message(), reason);
            }
            return;
        }
        let (now, limits) = (self.shared.now, self.limits);
        let has_room = has_room(link, live.message(), limits);
        let paced = &mut self.link().rare.paced;
        if paced.is_empty() {
            paced.since = now;
        }
        if now.saturating_since(paced.since) > PATIENCE {
            self.drop_qos0_backlog();
            self.record_drop(live.message(), DropReason::SlowConsumer);
            return;
        }
        if has_room {
            let link = self.link();
            link.local_queue_bytes += live.message().size();
            link.rare.paced.queue.push_back(live.delivery(wish));
        } else {
            self.record_drop(live.message(), DropReason::SlowConsumer);
        }
    }

    /// Moves QoS 0 messages from the backlog to the send buffer, leaving space for QoS 1 and 2.
    pub(crate) fn pump_qos0_backlog(&mut self) {
        while self.conn.outbox.bytes() <= self.outbox_high_watermark() / 2 {
            let Some(Delivery { message, retain, subscription_ids, .. }) = self.pop_qos0_backlog() else {
                return;
            };
            let wish = DeliveryOptions { qos: QoS::AtMostOnce, retain, ids: &subscription_ids };
            if let Err(reason) = self.write(&message, wish, None, false) {
                self.record_drop(&message, reason);
            }
        }
    }

    /// Drops the QoS 0 backlog of a stalled client.
    fn drop_qos0_backlog(&mut self) {
        while let Some(delivery) = self.pop_qos0_backlog() {
            self.record_drop(&delivery.message, DropReason::SlowConsumer);
        }
    }

    fn pop_qos0_backlog(&mut self) -> Option<Delivery> {
        let link = self.conn.link_mut().filter(|link| !link.rare.paced.is_empty())?;
        let delivery = link.rare.paced.queue.pop_front()?;
        link.local_queue_bytes -= delivery.message.size();
        Some(delivery)
    }
}
