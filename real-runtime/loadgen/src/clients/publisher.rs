//! The publisher task: sends messages as its credit allows, and handles the acknowledgements.

use crate::client::BenchClient;
use crate::plan::Workload;
use crate::run::{BenchRun, RunPhase};
use crate::stamp::PayloadHeader;
use broker_core::TopicName;
use broker_core::codec::packet::{Ack, Publish, Will, WillProperties};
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
    run: &'a BenchRun,
    topic: ByteString,
    client: BenchClient,
    last_id: u16,
    /// The scheduled send time of each unacknowledged message.
    unacknowledged: HashMap<PacketId, u64>,
}

/// Connects publisher `index`. The topics of its will and its subscription match no subscriber's filter.
pub(crate) async fn connect(run: &BenchRun, index: u32) -> io::Result<BenchClient> {
    let (endpoint, id) = (run.publisher_endpoint(index, 0), run.publisher_id(index));
    if run.plan.workload != Workload::WakeDurable {
        return BenchClient::connect(endpoint, id, true).await;
    }
    let topic = run.topic(index);
    let mut packet = endpoint.connect_packet(id, false);
    packet.will = Some(Will {
        qos: run.plan.qos,
        retain: false,
        topic: TopicName::parse(ByteString::from(format!("{topic}/status"))).map_err(io::Error::other)?,
        payload: "offline".into(),
        properties: WillProperties::default(),
    });
    let mut client = BenchClient::connect_with(endpoint, packet).await?;
    client.subscribe(&format!("{topic}/command"), run.plan.qos).await?;
    Ok(client)
}

/// Publishes until the run ends and everything is acknowledged.
pub(crate) async fn publish(run: &BenchRun, index: u32, client: BenchClient) -> io::Result<()> {
    let mut publisher = Publisher::new(run, index, client);
    let credit = &run.credits[index as usize];
    let mut packets = Vec::new();
    loop {
        if credit.take_probe_request() && publisher.can_queue() {
            publisher.queue(PayloadHeader::probe(index));
        }
        let is_draining = run.stage() >= RunPhase::Draining;
        while !is_draining
            && publisher.can_queue()
            && let Some(sequence) = credit.next()
        {
            let due = run.due(index, sequence);
            publisher.queue(PayloadHeader { publisher: index, sequence, due });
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

/// Sends the probes through `client`, and then each message on a new connection, until the run ends.
pub(crate) async fn publish_in_wake_cycles(
    run: &BenchRun,
    index: u32,
    client: BenchClient,
) -> io::Result<()> {
    let mut publisher = Publisher::new(run, index, client);
    let credit = &run.credits[index as usize];
    while run.stage() == RunPhase::Probing {
        if credit.take_probe_request() {
            publisher.publish_one(PayloadHeader::probe(index)).await?;
        } else {
            credit.changed().await;
        }
    }
    publisher.client.disconnect().await?;
    while let Some(sequence) = run.next_sequence(index).await {
        // Taken before connecting, so that the latency includes the login.
        let due = run.due(index, sequence);
        let mut publisher = Publisher::new(run, index, connect(run, index).await?);
        publisher.publish_one(PayloadHeader { publisher: index, sequence, due }).await?;
        publisher.client.disconnect().await?;
    }
    Ok(())
}

impl<'a> Publisher<'a> {
    fn new(run: &'a BenchRun, index: u32, client: BenchClient) -> Self {
        let topic = ByteString::from(run.topic(index));
        Publisher { run, topic, client, last_id: 0, unacknowledged: HashMap::new() }
    }

    /// Sends one message, and waits until it is acknowledged.
    async fn publish_one(&mut self, stamp: PayloadHeader) -> io::Result<()> {
        self.queue(stamp);
        let mut packets = Vec::new();
        loop {
            if self.client.queued_bytes() > 0 {
                self.client.send().await?;
            }
            if self.unacknowledged.is_empty() {
                return Ok(());
            }
            self.client.receive(&mut packets).await?;
            self.handle_acks(&mut packets);
        }
    }

    fn can_queue(&self) -> bool {
        self.unacknowledged.len() < UNACKNOWLEDGED_MAX && self.client.queued_bytes() < WRITE_BATCH_BYTES
    }

    fn queue(&mut self, stamp: PayloadHeader) {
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
