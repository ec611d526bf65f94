//! The publisher task: sends messages as its credit allows, and handles the acknowledgements.

use crate::client::BenchClient;
use crate::run::{Run, Stage};
use crate::stamp::Stamp;
use broker_core::codec::packet::{Ack, Publish};
use broker_core::codec::{Packet, QoS, ReasonCode};
use broker_core::ids::PacketId;
use bytestring::ByteString;
use futures_util::future::{Either, select};
use std::collections::HashMap;
use std::io;
use std::pin::pin;

/// Maximum number of unacknowledged messages per publisher.
const UNACKNOWLEDGED_MAX: usize = 1_000;
/// The batch size of one write, in bytes. The last message of a batch may exceed it.
const WRITE_BATCH_BYTES: usize = 64 << 10;

struct Publisher<'a> {
    run: &'a Run,
    topic: ByteString,
    client: BenchClient,
    last_id: u16,
    /// The scheduled send time of each unacknowledged message.
    unacknowledged: HashMap<PacketId, u64>,
}

/// Publishes until the run ends and everything is acknowledged.
pub(crate) async fn publish(run: &Run, index: u32, client: BenchClient) -> io::Result<()> {
    let topic = ByteString::from(run.topic(index));
    let mut publisher = Publisher { run, topic, client, last_id: 0, unacknowledged: HashMap::new() };
    let credit = &run.credits[index as usize];
    let mut packets = Vec::new();
    loop {
        if credit.take_probe_request() && publisher.can_queue() {
            publisher.queue(Stamp::probe(index));
        }
        let is_draining = run.stage() >= Stage::Draining;
        while !is_draining
            && publisher.can_queue()
            && let Some(sequence) = credit.next()
        {
            let due = run.due(index, sequence);
            publisher.queue(Stamp { publisher: index, sequence, due });
        }
        if publisher.client.queued_bytes() > 0 {
            publisher.client.send().await?;
            continue;
        }
        if is_draining && publisher.unacknowledged.is_empty() {
            return publisher.client.disconnect().await;
        }
        match select(pin!(publisher.client.receive(&mut packets)), pin!(credit.changed())).await {
            Either::Left((received, _)) => received?,
            Either::Right(_) => {}
        }
        publisher.handle_acks(&mut packets);
    }
}

impl Publisher<'_> {
    fn can_queue(&self) -> bool {
        self.unacknowledged.len() < UNACKNOWLEDGED_MAX && self.client.queued_bytes() < WRITE_BATCH_BYTES
    }

    fn queue(&mut self, stamp: Stamp) {
        let plan = &self.run.plan;
        let mut publish = Publish::new(self.topic.clone(), stamp.payload(plan.size));
        publish.qos = plan.qos;
        if plan.qos != QoS::AtMostOnce {
            let id = self.unused_packet_id();
            // Probe messages are due at time 0, outside the measurement window.
            self.unacknowledged.insert(id, stamp.due);
            publish.id = Some(id);
        }
        self.client.queue(&Packet::Publish(publish));
    }

    /// Returns a packet identifier that is not in use.
    fn unused_packet_id(&mut self) -> PacketId {
        loop {
            self.last_id = self.last_id.wrapping_add(1);
            if let Some(id) = PacketId::new(self.last_id)
                && !self.unacknowledged.contains_key(&id)
            {
                return id;
            }
        }
    }

    fn handle_acks(&mut self, packets: &mut Vec<Packet>) {
        let now = self.run.now();
        for packet in packets.drain(..) {
            match packet {
                Packet::PubAck(ack) | Packet::PubComp(ack) => {
                    if let Some(due) = self.unacknowledged.remove(&ack.id) {
                        self.run.stats.borrow_mut().acknowledge(due, now);
                    }
                }
                Packet::PubRec(ack) => {
                    self.client.queue(&Packet::PubRel(Ack::new(ack.id, ReasonCode::Success)));
                }
                _ => {}
            }
        }
    }
}
