//! Opens the recorder's connection: a clean session without a will, which subscribes and never publishes.

use crate::run::connection::{BrokerConnection, Dialer, Error};
use broker_core::TopicFilter;
use broker_core::codec::packet::{Connect, RetainHandling, SubscriptionOptions};
use broker_core::codec::{Packet, QoS, ReasonCode, Version};
use quorate_common::address::Address;

/// The broker, the login and the subscriptions.
pub(crate) struct RecordingTarget {
    /// The broker's address.
    pub address: Address,
    /// The TLS settings and the credentials.
    pub dialer: Dialer,
    /// The recorder's client identifier.
    pub client_id: String,
    /// The subscriptions.
    pub filters: Vec<TopicFilter>,
}

impl RecordingTarget {
    /// Connects with MQTT 5.0 or else 3.1.1, and subscribes. Also returns the lowest granted QoS.
    pub(super) async fn open(&self) -> Result<(BrokerConnection, u8), String> {
        let mut result = self.log_in(Version::V5).await;
        // A 3.1.1 broker closes the connection, or sends a CONNACK that is malformed in 5.0.
        if let Err(Error::Closed(_) | Error::Malformed(_)) | Ok((_, ReasonCode::UnsupportedProtocolVersion)) =
            result
        {
            result = self.log_in(Version::V3).await;
        }
        match result {
            Ok((mut connection, ReasonCode::Success)) => {
                self.subscribe(&mut connection).await.map(|granted_qos| (connection, granted_qos))
            }
            Ok((_, reason @ (ReasonCode::NotAuthorized | ReasonCode::BadUserNameOrPassword))) => {
                Err(format!("CONNECT was refused: {reason}; check --user and --password-file"))
            }
            Ok((_, reason)) => Err(format!("CONNECT was refused: {reason}")),
            Err(error @ Error::Unreachable(_)) => Err(format!("{error}; check that the broker is running")),
            Err(error @ Error::Tls(rustls::Error::AlertReceived(_))) => {
                Err(format!("{error}; check --certificate and --key"))
            }
            Err(error @ Error::HandshakeClosed) => Err(format!("{error}; check that this is a TLS port")),
            Err(error @ Error::Tls(_)) => Err(format!("{error}; check the host name, the port and --cafile")),
            Err(error) => {
                let options = if self.dialer.tls.is_some() { "--certificate" } else { "--tls or --cafile" };
                Err(format!(
                    "no CONNACK: {error}; check that this is an MQTT port, and whether it needs {options}"
                ))
            }
        }
    }

    async fn log_in(&self, version: Version) -> Result<(BrokerConnection, ReasonCode), Error> {
        let connect = Connect::new(version, self.client_id.as_str());
        let mut connection = BrokerConnection::open(&self.dialer, &self.address, connect).await?;
        match connection.receive().await? {
            Packet::ConnAck(reply) => Ok((connection, reply.reason)),
            other => Err(Error::Malformed(format!("{:?} before CONNACK", other.packet_type()))),
        }
    }

    async fn subscribe(&self, connection: &mut BrokerConnection) -> Result<u8, String> {
        // With QoS 2 and Retain As Published, a delivery has the QoS and the RETAIN flag of its publisher.
        let mut options = SubscriptionOptions { qos: QoS::ExactlyOnce, ..SubscriptionOptions::default() };
        if connection.version() == Version::V5 {
            (options.retain_as_published, options.retain_handling) = (true, RetainHandling::Never);
        }
        let filters: Vec<&str> = self.filters.iter().map(TopicFilter::as_str).collect();
        connection.queue_subscribe(&filters, options);
        // Messages may precede the SUBACK. The recording begins after it.
        let reasons = loop {
            let packet =
                connection.receive().await.map_err(|error| format!("no SUBACK: {error}; check --topic"))?;
            if let Packet::SubAck(reply) = packet {
                break reply.reasons;
            }
        };
        if reasons.len() != filters.len() {
            return Err(format!("the SUBACK has {} codes for {} filters", reasons.len(), filters.len()));
        }
        match filters.iter().zip(&reasons).find(|(_, reason)| reason.is_error()) {
            Some((filter, reason)) => Err(format!(
                "the subscription to '{filter}' was refused: {reason}; use --topic with a filter that this \
                 user may read"
            )),
            None => Ok(reasons.iter().map(|reason| reason.code()).fold(2, u8::min)),
        }
    }
}
