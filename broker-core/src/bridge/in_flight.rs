//! The outgoing QoS 1 and 2 exchanges of one connection to the remote broker.

use super::remote::quote;
use crate::base::time::{Duration, Instant};
use crate::codec::packet::Publish;
use crate::ids::PacketId;
use std::collections::{BTreeMap, BTreeSet};

#[derive(Debug, Default)]
pub(super) struct InFlightPublishes {
    exchanges: BTreeMap<PacketId, InFlightPublish>,
    /// The exchanges whose PUBREC the local session has yet to answer.
    awaiting_pubrel: BTreeSet<PacketId>,
    /// The total size of the unacknowledged payloads.
    bytes: usize,
    packets_sent: u64,
    /// The sequence number of the oldest unacknowledged packet, and the time since which the remote broker is
    /// known to have read that packet.
    oldest_read: Option<(u64, Instant)>,
}

#[derive(Debug)]
struct InFlightPublish {
    /// The message as the local session sent it. `None` once PUBREL is sent.
    publish: Option<Publish>,
    number: u64,
    sent_at: Instant,
    /// The number of PINGREQs that precede the packet on the connection.
    pings_before: u64,
}

impl InFlightPublishes {
    pub(super) fn len(&self) -> usize {
        self.exchanges.len() + self.awaiting_pubrel.len()
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn contains(&self, id: PacketId) -> bool {
        self.exchanges.contains_key(&id)
    }

    /// Records a PUBLISH, or a PUBREL if `publish` is `None`.
    pub(super) fn insert(&mut self, id: PacketId, publish: Option<Publish>, pings_before: u64, now: Instant) {
        self.take_publish(id);
        self.awaiting_pubrel.remove(&id);
        self.bytes += publish.as_ref().map_or(0, |publish| publish.payload.len());
        self.packets_sent += 1;
        self.exchanges
            .insert(id, InFlightPublish { publish, number: self.packets_sent, sent_at: now, pings_before });
    }

    /// Removes a message that awaits PUBACK or PUBREC.
    pub(super) fn take_publish(&mut self, id: PacketId) -> Option<Publish> {
        let publish = self.exchanges.get_mut(&id)?.publish.take()?;
        self.exchanges.remove(&id);
        self.bytes -= publish.payload.len();
        Some(publish)
    }

    /// Keeps a QoS 2 exchange in the send window from the remote broker's PUBREC to the local PUBREL.
    pub(super) fn reserve(&mut self, id: PacketId) {
        self.awaiting_pubrel.insert(id);
    }

    /// Removes an exchange that awaits PUBCOMP.
    pub(super) fn complete(&mut self, id: PacketId) {
        if self.exchanges.get(&id).is_some_and(|exchange| exchange.publish.is_none()) {
            self.exchanges.remove(&id);
        }
    }

    /// The messages that await PUBACK or PUBREC, each with the time at which it was sent.
    pub(super) fn publishes(&self) -> impl Iterator<Item = (&Publish, Instant)> {
        self.exchanges.values().filter_map(|exchange| Some((exchange.publish.as_ref()?, exchange.sent_at)))
    }

    /// Handles the connection's PINGRESP number `pongs`. Returns the exchange that the remote broker has left
    /// unanswered for `timeout`, and its description.
    ///
    /// A PINGRESP proves that all earlier packets were read, so a slow link never counts as a stall.
    pub(super) fn find_stall(
        &mut self,
        pongs: u64,
        timeout: Duration,
        now: Instant,
    ) -> Option<(PacketId, String)> {
        let (id, oldest) = self.exchanges.iter().min_by_key(|(_, exchange)| exchange.number)?;
        if oldest.pings_before >= pongs {
            return None;
        }
        self.oldest_read.take_if(|(number, _)| *number != oldest.number);
        let (_, read_at) = *self.oldest_read.get_or_insert((oldest.number, now));
        if now < read_at + timeout {
            return None;
        }
        let problem = match &oldest.publish {
            Some(publish) => format!(
                "the remote broker does not acknowledge a message with QoS {} on {}; check its load, and that \
                 it supports the bridge's `qos`",
                publish.qos as u8,
                quote(&publish.topic)
            ),
            None => "the remote broker does not answer PUBREL; set the bridge's `qos` to 1".to_owned(),
        };
        Some((*id, problem))
    }
}
