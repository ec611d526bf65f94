//! The load generator's requests on an [`MqttClient`]: connecting, subscribing, publishing and receiving.

use super::endpoint::Endpoint;
use broker_core::codec::packet::{Connect, Publish, SubscriptionOptions};
use broker_core::codec::{Packet, QoS, ReasonCode, Version, encode};
use bytes::BytesMut;
use bytestring::ByteString;
use quorate_node::mqtt_client::{self, MqttClient, Publisher, acknowledgement};
use quorate_node::transport::SecureStream;
use std::io;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::time::timeout;

/// Timeout for connecting and receiving CONNACK.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(30);
/// How long to wait for the broker to close the connection after DISCONNECT.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

/// A connected client. It uses MQTT 3.1.1, unless the caller supplies another CONNECT packet.
#[derive(Debug)]
pub struct BenchClient {
    connection: MqttClient<SecureStream<TcpStream>>,
    session_present: bool,
    /// Packets that were read together with a CONNACK or SUBACK, such as the messages of a resumed
    /// session.
    read_ahead: Vec<Packet>,
}

/// A request that the broker refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BrokerRefusal {
    /// CONNECT was refused with this reason code.
    #[error("CONNECT was refused: {0}")]
    Connect(ReasonCode),
    #[error("SUBSCRIBE was refused")]
    Subscribe,
    /// The broker granted a lower QoS than requested. Holds the requested QoS.
    #[error("the subscription was granted a QoS below {}", *.0 as u8)]
    Qos(QoS),
}

impl BenchClient {
    /// Connects and waits for CONNACK. If `clean`, the session ends with the connection.
    ///
    /// # Errors
    /// If the broker is unreachable or refuses the connection.
    pub async fn connect(endpoint: &Endpoint, id: String, clean: bool) -> io::Result<Self> {
        BenchClient::connect_with(endpoint, endpoint.connect_packet(id, clean)).await
    }

    /// Like [`BenchClient::connect`], with the caller's CONNECT packet.
    pub async fn connect_with(endpoint: &Endpoint, connect: Connect) -> io::Result<Self> {
        timeout(CONNECT_TIMEOUT, async { BenchClient::handshake(endpoint.open().await?, connect).await })
            .await?
    }

    /// Sends `connect` on an open `stream`, and waits for CONNACK without a timeout.
    pub async fn handshake(stream: SecureStream<TcpStream>, connect: Connect) -> io::Result<Self> {
        let mut client = BenchClient {
            connection: MqttClient::new(stream, connect.version),
            session_present: false,
            read_ahead: Vec::new(),
        };
        client.queue(&Packet::Connect(Box::new(connect)));
        client.send().await?;
        match client.next_packet().await? {
            Packet::ConnAck(reply) if reply.reason.is_error() => {
                Err(io::Error::other(BrokerRefusal::Connect(reply.reason)))
            }
            Packet::ConnAck(reply) => Ok(BenchClient { session_present: reply.session_present, ..client }),
            other => Err(unexpected("CONNACK", &other)),
        }
    }

    /// The Session Present flag of the CONNACK.
    pub fn session_present(&self) -> bool {
        self.session_present
    }

    /// Subscribes and waits for SUBACK.
    ///
    /// # Errors
    /// If the broker refuses the subscription or grants a lower QoS, or the connection is lost.
    pub async fn subscribe(&mut self, filter: &str, qos: QoS) -> io::Result<()> {
        self.queue(&subscribe_packet([filter], qos));
        self.send().await?;
        let reply = match self.next_packet().await? {
            Packet::SubAck(reply) => reply.reasons.first().copied(),
            other => return Err(unexpected("SUBACK", &other)),
        };
        match reply {
            Some(reason) if reason.is_error() => Err(io::Error::other(BrokerRefusal::Subscribe)),
            Some(granted) if (granted as u8) < qos as u8 => Err(io::Error::other(BrokerRefusal::Qos(qos))),
            Some(_) => Ok(()),
            None => Err(io::Error::other("the SUBACK has no return code")),
        }
    }

    /// Publishes `message` with QoS 1, and waits for PUBACK without a timeout.
    pub async fn publish(&mut self, message: Publish) -> io::Result<()> {
        self.publish_all([Publish { qos: QoS::AtLeastOnce, ..message }], 1, Duration::MAX, drop).await
    }

    /// Publishes `messages`, with at most `window` in flight, and passes the index of each acknowledged one to
    /// `on_acknowledged`.
    ///
    /// # Errors
    /// If the broker sends anything but acknowledgements in order, or is silent for `stall_timeout`.
    pub async fn publish_all(
        &mut self,
        messages: impl IntoIterator<Item = Publish>,
        window: u16,
        stall_timeout: Duration,
        mut on_acknowledged: impl FnMut(usize),
    ) -> io::Result<()> {
        let mut messages = messages.into_iter().fuse();
        let mut publisher = Publisher::default();
        let mut packets = Vec::new();
        loop {
            while publisher.has_room(window)
                && let Some(message) = messages.next()
            {
                self.queue(&publisher.publish(message));
            }
            within(stall_timeout, self.send()).await?;
            if publisher.is_idle() {
                return Ok(());
            }
            within(stall_timeout, self.receive(&mut packets)).await?;
            for packet in packets.drain(..) {
                match publisher.acknowledge(&packet)? {
                    (_, Some(release)) => self.queue(&release),
                    (index, None) => on_acknowledged(index as usize),
                }
            }
        }
    }

    /// Reads once, passes each message to `on_message`, and acknowledges it.
    ///
    /// # Errors
    /// If the connection is lost, `on_message` fails, or a packet is not a QoS 1 message.
    pub async fn receive_messages(
        &mut self,
        mut on_message: impl FnMut(&Publish) -> io::Result<()>,
    ) -> io::Result<()> {
        let mut packets = Vec::new();
        self.receive(&mut packets).await?;
        for packet in &packets {
            match packet {
                Packet::Publish(message) if message.qos == QoS::AtLeastOnce => on_message(message)?,
                _ => {
                    return Err(io::Error::other(format!(
                        "expected a QoS 1 message, but received {packet:?}"
                    )));
                }
            }
            self.acknowledge(packet);
        }
        self.send().await
    }

    /// Queues a subscriber's answer to `packet`, if it needs one.
    pub fn acknowledge(&mut self, packet: &Packet) {
        acknowledgement(packet).iter().for_each(|answer| self.queue(answer));
    }

    /// Encodes a packet into the buffer that [`BenchClient::send`] writes.
    pub fn queue(&mut self, packet: &Packet) {
        self.connection.queue(packet);
    }

    /// How many bytes are queued.
    pub(crate) fn queued_bytes(&self) -> usize {
        self.connection.queued_bytes()
    }

    /// Writes the queued packets, in a single write if the socket accepts them all.
    ///
    /// # Errors
    /// If the connection is lost.
    pub async fn send(&mut self) -> io::Result<()> {
        self.connection.flush().await
    }

    /// Reads once, and appends every complete packet to `into`. This method is cancel safe.
    ///
    /// # Errors
    /// If the connection is lost, or the broker sends malformed MQTT.
    pub async fn receive(&mut self, into: &mut Vec<Packet>) -> io::Result<()> {
        if !self.read_ahead.is_empty() {
            into.append(&mut self.read_ahead);
            return Ok(());
        }
        self.connection.read().await?;
        while let Some(packet) = self.connection.next_buffered().map_err(io::Error::other)? {
            into.push(packet);
        }
        Ok(())
    }

    /// Sends DISCONNECT and waits briefly for the broker to close the connection.
    ///
    /// # Errors
    /// If the connection is already lost.
    pub async fn disconnect(mut self) -> io::Result<()> {
        self.connection.send_disconnect().await?;
        // Let the broker close first. The side that closes first holds the port in TIME_WAIT for a
        // minute, and only the client would run out of ports.
        let closed = self.connection.wait_until_closed();
        // Ignore a timeout: DISCONNECT was sent even if the broker keeps the connection open.
        let _ = timeout(CLOSE_TIMEOUT, closed).await;
        Ok(())
    }

    /// Waits for one packet.
    pub async fn next_packet(&mut self) -> io::Result<Packet> {
        let mut packets = Vec::new();
        while packets.is_empty() {
            self.receive(&mut packets).await?;
        }
        self.read_ahead = packets.split_off(1);
        Ok(packets.remove(0))
    }
}

/// Fails if `step` takes longer than `limit`.
pub async fn within<T>(limit: Duration, step: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    timeout(limit, step)
        .await
        .map_err(|_| io::Error::other(format!("no progress for {} s", limit.as_secs())))?
}

/// A SUBSCRIBE for `filters` with packet identifier 1.
pub fn subscribe_packet(filters: impl IntoIterator<Item: Into<ByteString>>, qos: QoS) -> Packet {
    mqtt_client::subscribe_packet(filters, SubscriptionOptions { qos, ..SubscriptionOptions::default() })
}

/// Encodes `packet` as MQTT 3.1.1, for clients that write to a socket directly.
pub fn encoded(packet: &Packet) -> Vec<u8> {
    let mut bytes = BytesMut::new();
    encode(Version::V3, packet, &mut bytes);
    bytes.into()
}

fn unexpected(expected: &str, found: &Packet) -> io::Error {
    io::Error::other(format!("expected {expected}, but received {:?}", found.packet_type()))
}
