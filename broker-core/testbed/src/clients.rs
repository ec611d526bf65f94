//! MQTT exchanges from a client's side. These methods run the nodes until they are idle (`settle`), and wait
//! for the broker's response.

use super::packets::{QOS0, QOS1, QOS2, ack, acknowledgement, durable, payloads, subscribe, with_qos};
use super::{TICK, Testbed};
use broker_core::codec::packet::{ConnAck, Connect, Publish, QoS};
use broker_core::codec::{Packet, ReasonCode};
use broker_core::ids::ConnId;

impl Testbed {
    /// Connects to a durable session, which must exist if and only if `is_present`.
    pub fn connect(&mut self, client_id: &str, is_present: bool) -> ConnId {
        let (conn, ack) = self.try_connect_at(self.next_node(), durable(client_id));
        assert_eq!((ack.reason, ack.session_present), (ReasonCode::Success, is_present), "{client_id}");
        conn
    }

    /// Connects to the running nodes in turn. The broker must accept the client.
    pub fn connect_with(&mut self, connect: Connect) -> ConnId {
        self.connect_at(self.next_node(), connect)
    }

    /// Connects to `node`. The broker must accept the client.
    pub fn connect_at(&mut self, node: u32, connect: Connect) -> ConnId {
        let (conn, ack) = self.try_connect_at(node, connect);
        assert_eq!(ack.reason, ReasonCode::Success);
        conn
    }

    /// Like [`Testbed::connect_with`], but returns the CONNACK, which may be a refusal.
    pub fn try_connect(&mut self, connect: Connect) -> ConnAck {
        self.try_connect_at(self.next_node(), connect).1
    }

    /// Like [`Testbed::connect_at`], but also returns the CONNACK, which may be a refusal.
    pub fn try_connect_at(&mut self, node: u32, connect: Connect) -> (ConnId, ConnAck) {
        let conn = self.send_connect(node, connect);
        match self.next(conn) {
            Some(Packet::ConnAck(ack)) => (conn, ack),
            other => panic!("expected CONNACK, got {other:?}"),
        }
    }

    /// Opens a connection and sends CONNECT, without waiting for the response.
    pub fn send_connect(&mut self, node: u32, connect: Connect) -> ConnId {
        let conn = self.open(node, connect.version);
        self.send(conn, Packet::Connect(Box::new(connect)));
        conn
    }

    /// Sends a packet, without waiting for a response.
    pub fn send(&mut self, conn: ConnId, packet: Packet) {
        self.send_together([(conn, packet)]);
    }

    /// Sends all packets before any frame travels between the nodes.
    pub fn send_together(&mut self, packets: impl IntoIterator<Item = (ConnId, Packet)>) {
        packets.into_iter().for_each(|(conn, packet)| self.write(conn, &[packet]));
        self.settle();
    }

    /// The next packet that the client receives within a second.
    pub fn next(&mut self, conn: ConnId) -> Option<Packet> {
        for _ in 0..10 {
            if let Some(packet) = self.connections.get(conn).inbox.pop_front() {
                return Some(packet);
            }
            self.advance(TICK);
        }
        None
    }

    /// The next packet, which must be a PUBLISH. It is not acknowledged.
    #[track_caller]
    pub fn next_publish(&mut self, conn: ConnId) -> Publish {
        match self.next(conn) {
            Some(Packet::Publish(publish)) => publish,
            other => panic!("expected PUBLISH, got {other:?}"),
        }
    }

    /// Closes a connection without DISCONNECT.
    pub fn drop_connection(&mut self, conn: ConnId) {
        self.close(conn);
        self.settle();
    }

    /// Subscribes with QoS 2, and waits for the SUBACK.
    pub fn subscribe(&mut self, conn: ConnId, filter: &str) {
        self.send(conn, subscribe(filter, QOS2));
        assert!(matches!(self.next(conn), Some(Packet::SubAck(_))), "SUBACK for {filter}");
    }

    /// Subscribes with `qos`, and checks that no message arrives within a second.
    #[track_caller]
    pub fn subscribe_expecting_nothing(&mut self, conn: ConnId, filter: &str, qos: QoS) {
        self.send(conn, subscribe(filter, qos));
        assert_eq!(self.drain(conn), []);
    }

    /// Connects to `node`, and subscribes with QoS 2.
    pub fn subscriber_at(&mut self, node: u32, connect: Connect, filter: &str) -> ConnId {
        let conn = self.connect_at(node, connect);
        self.subscribe(conn, filter);
        conn
    }

    /// Like [`Testbed::subscriber_at`], at the running nodes in turn.
    pub fn subscriber(&mut self, connect: Connect, filter: &str) -> ConnId {
        self.subscriber_at(self.next_node(), connect, filter)
    }

    /// Creates a disconnected session with a subscription.
    pub fn add_absent_subscriber(&mut self, client_id: &str, filter: &str) {
        let conn = self.connect(client_id, false);
        self.subscribe(conn, filter);
        self.drop_connection(conn);
    }

    /// Publishes with QoS 1, and waits for the acknowledgement.
    pub fn publish(&mut self, conn: ConnId, publish: Publish) {
        assert!(self.try_publish(conn, publish).is_some_and(|reason| !reason.is_error()));
    }

    /// Publishes with QoS 1, and returns the reason code if the next packet is a PUBACK.
    pub fn try_publish(&mut self, conn: ConnId, publish: Publish) -> Option<ReasonCode> {
        self.send(conn, with_qos(publish, QOS1, 1));
        match self.next(conn)? {
            Packet::PubAck(ack) => Some(ack.reason),
            _ => None,
        }
    }

    /// Publishes with QoS 2, and completes the exchange.
    pub fn publish_qos2(&mut self, conn: ConnId, publish: Publish) {
        self.send(conn, with_qos(publish, QOS2, 1));
        assert!(matches!(self.next(conn), Some(Packet::PubRec(ack)) if !ack.reason.is_error()));
        self.send(conn, Packet::PubRel(ack(1)));
        assert!(matches!(self.next(conn), Some(Packet::PubComp(_))));
    }

    /// Publishes with `qos`, and completes the exchange.
    pub fn publish_with(&mut self, conn: ConnId, publish: Publish, qos: QoS) {
        match qos {
            QOS0 => self.send(conn, with_qos(publish, QOS0, 0)),
            QOS1 => self.publish(conn, publish),
            QOS2 => self.publish_qos2(conn, publish),
        }
    }

    /// Acknowledges all deliveries, and returns them.
    pub fn drain(&mut self, conn: ConnId) -> Vec<Publish> {
        let mut delivered = Vec::new();
        while let Some(packet) = self.next(conn) {
            match packet {
                Packet::Publish(publish) => {
                    self.send_together(acknowledgement(&publish).map(|ack| (conn, ack)));
                    delivered.push(publish);
                }
                Packet::PubRel(release) => self.send(conn, Packet::PubComp(ack(release.id.get()))),
                Packet::SubAck(_) => {}
                other => panic!("unexpected {other:?}"),
            }
        }
        delivered
    }

    /// Like [`Testbed::drain`], but returns only the payloads.
    pub fn drain_payloads(&mut self, conn: ConnId) -> Vec<String> {
        payloads(&self.drain(conn))
    }

    /// Connects to a durable session at `node`, and returns the messages that it receives.
    pub fn resume_at(&mut self, node: u32, client_id: &str) -> Vec<Publish> {
        let conn = self.connect_at(node, durable(client_id));
        self.drain(conn)
    }

    /// Resumes a session, and returns the payloads that it receives, in their order.
    pub fn resume(&mut self, client_id: &str) -> Vec<String> {
        let conn = self.connect(client_id, true);
        self.drain_payloads(conn)
    }

    /// Like [`Testbed::resume`], but sorts the payloads.
    pub fn payloads_of(&mut self, client_id: &str) -> Vec<String> {
        let mut payloads = self.resume(client_id);
        payloads.sort();
        payloads
    }

    fn next_node(&self) -> u32 {
        let running = self.running();
        running[(self.connections.all.len() + 1) % running.len()]
    }
}
