//! A small MQTT client connection, for `chaos record` and the checks of `chaos torture`.
//!
//! A connection acknowledges the messages that it receives. Timeouts and pings are left to the caller.

mod dialer;

pub(crate) use dialer::{Dialer, read_password, tls_config};

use broker_core::codec::packet::{Connect, SubscriptionOptions};
use broker_core::codec::{Packet, ReasonCode, Version};
use quorate_common::address::Address;
use quorate_node::mqtt_client::{MqttClient, acknowledgement, subscribe_packet};
use quorate_node::transport::Stream;
use quorate_node::transport::tls::trust;
use std::{fmt, io};

/// Some brokers reject clients without a keep alive.
const KEEP_ALIVE_S: u16 = 60;

/// The reason why a connection failed.
#[derive(Debug)]
pub(crate) enum Error {
    /// The host name does not resolve, or the TCP connection could not be opened.
    Unreachable(io::Error),
    /// The broker closed the connection during the TLS handshake.
    HandshakeClosed,
    /// One side rejected the other's certificate or TLS records.
    Tls(rustls::Error),
    /// The connection was closed or reset.
    Closed(io::Error),
    /// The broker violated the protocol.
    Malformed(String),
    /// The broker sent DISCONNECT.
    Disconnected(ReasonCode),
}

impl From<io::Error> for Error {
    fn from(error: io::Error) -> Self {
        error.downcast().map_or_else(Error::Closed, Error::Tls)
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Error::Unreachable(error) => write!(f, "cannot connect: {error}"),
            Error::HandshakeClosed => f.write_str("TLS failed: the broker closed the connection"),
            Error::Tls(rustls::Error::InvalidCertificate(error)) => {
                write!(f, "TLS failed: the broker's certificate is invalid: {}", trust::describe(error))
            }
            Error::Tls(error) => write!(f, "TLS failed: {error}"),
            Error::Closed(error) if error.kind() == io::ErrorKind::UnexpectedEof => {
                f.write_str("the broker closed the connection")
            }
            Error::Closed(error) => error.fmt(f),
            Error::Malformed(problem) => write!(f, "the broker sent invalid MQTT: {problem}"),
            Error::Disconnected(reason) => write!(f, "the broker disconnected: {reason}"),
        }
    }
}

impl std::error::Error for Error {}

/// A connection to a broker. Packets are queued, and written when [`BrokerConnection::receive`] has to wait.
#[derive(Debug)]
pub(crate) struct BrokerConnection {
    client: MqttClient<Box<dyn Stream>>,
}

impl BrokerConnection {
    /// Dials, and queues `connect` with the dialer's login and a keep alive of one minute.
    ///
    /// # Errors
    /// If the TCP connection or the TLS handshake fails.
    pub(crate) async fn open(dialer: &Dialer, address: &Address, connect: Connect) -> Result<Self, Error> {
        let mut client = MqttClient::new(dialer.dial(address).await?, connect.version);
        // Set no Maximum Packet Size: the broker would silently skip larger messages.
        client.queue(&dialer.with_login(Connect { keep_alive_s: KEEP_ALIVE_S, ..connect }));
        Ok(BrokerConnection { client })
    }

    /// The protocol version of the CONNECT.
    pub(crate) fn version(&self) -> Version {
        self.client.version()
    }

    /// Adds a packet to the next write.
    pub(crate) fn queue(&mut self, packet: &Packet) {
        self.client.queue(packet);
    }

    /// Queues a SUBSCRIBE with the packet identifier 1.
    pub(crate) fn queue_subscribe(&mut self, filters: &[&str], options: SubscriptionOptions) {
        self.queue(&subscribe_packet(filters.iter().copied(), options));
    }

    /// Returns the next packet, and queues its acknowledgement. This method is cancel safe.
    ///
    /// # Errors
    /// If the connection ends, or the broker violates the protocol.
    pub(crate) async fn receive(&mut self) -> Result<Packet, Error> {
        let malformed = |error| Error::Malformed(format!("{error}"));
        let packet = loop {
            if let Some(packet) = self.client.next_buffered().map_err(malformed)? {
                break packet;
            }
            self.client.flush().await?;
            self.client.read().await?;
        };
        match &packet {
            Packet::Publish(message) if message.topic.is_empty() => {
                return Err(Error::Malformed("a topic alias, which this client did not allow".into()));
            }
            Packet::Disconnect(notice) => return Err(Error::Disconnected(notice.reason)),
            _ => acknowledgement(&packet).iter().for_each(|answer| self.queue(answer)),
        }
        Ok(packet)
    }

    /// Sends DISCONNECT, and waits until the connection ends. Closing first could reset the connection, and
    /// discard the last acknowledgements.
    pub(crate) async fn close(mut self) {
        if self.client.send_disconnect().await.is_ok() {
            self.client.wait_until_closed().await;
        }
    }
}
