//! A small blocking MQTT client for the checks before and after a run. Its traffic is not in the history.

use super::endpoint::Endpoints;
use crate::run::connection::{BrokerConnection, Error};
use broker_core::codec::packet::{ConnAckProperties, Connect, Publish, SubscriptionOptions};
use broker_core::codec::{Packet, QoS, ReasonCode, Version};
use broker_core::ids::{NodeId, PacketId};
use bytes::Bytes;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::runtime::{Builder, Runtime};
use tokio::time;

/// How long a node may take to answer one request.
pub(super) const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);
const PREFIX_ADVICE: &str = "set `topic_prefix` to a topic below which the user may publish and subscribe";

/// A failed request.
#[derive(Debug)]
pub(super) struct ProbeFailure {
    pub(super) kind: ProbeFailureKind,
    pub(super) message: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ProbeFailureKind {
    /// There is no connection, or it was closed.
    Unreachable,
    /// The node did not answer in time.
    Silent,
    /// The node answered that it cannot serve now.
    Busy,
    /// The node refused the request permanently.
    Denied,
}

impl ProbeFailure {
    pub(super) fn new(kind: ProbeFailureKind, message: String) -> Self {
        ProbeFailure { kind, message }
    }

    fn refusal(request: &str, reason: ReasonCode, advice: &str) -> Self {
        let message = format!("{request} was refused: {}", reason.name());
        match reason {
            ReasonCode::ServerUnavailable | ReasonCode::ServerBusy | ReasonCode::UnspecifiedError => {
                ProbeFailure::new(ProbeFailureKind::Busy, message)
            }
            _ => ProbeFailure::new(ProbeFailureKind::Denied, format!("{message}; {advice}")),
        }
    }

    /// Describes an error that occurred while the probe waited for `expected`.
    fn of_connection(error: &Error, expected: &str) -> Self {
        const NO_TLS: &str = "check that `address` is a TLS listener";
        let (kind, advice) = match error {
            Error::Unreachable(_) => (ProbeFailureKind::Unreachable, "check `hosts` and `address`"),
            Error::HandshakeClosed => (ProbeFailureKind::Unreachable, NO_TLS),
            Error::Tls(rustls::Error::InvalidCertificate(_)) => {
                (ProbeFailureKind::Denied, "check `ca`, and that `address` has the certificate's name")
            }
            Error::Tls(rustls::Error::AlertReceived(_)) => {
                (ProbeFailureKind::Denied, "check `certificate` and `key`")
            }
            Error::Tls(_) => (ProbeFailureKind::Denied, NO_TLS),
            Error::Malformed(_) => (
                ProbeFailureKind::Denied,
                "check `address` and `tls`; if the broker lacks MQTT 5.0, add \"mqtt-5\" to `without`",
            ),
            Error::Closed(_) => {
                let advice =
                    if expected == "CONNACK" { "; check `address`, `tls` and `certificate`" } else { "" };
                let message = format!("the connection ended before {expected}{advice}");
                return ProbeFailure::new(ProbeFailureKind::Unreachable, message);
            }
            Error::Disconnected(reason) => {
                return ProbeFailure::refusal(
                    &format!("the connection, before {expected},"),
                    *reason,
                    PREFIX_ADVICE,
                );
            }
        };
        ProbeFailure::new(kind, format!("{error}; {advice}"))
    }
}

/// A connection with a clean session that ends with it.
pub(super) struct ProbeClient {
    connection: BrokerConnection,
    runtime: Runtime,
    /// The limit for each wait.
    timeout: Duration,
    /// The properties of the CONNACK.
    pub(super) server: ConnAckProperties,
    /// The topics of the retained messages that have arrived.
    pub(super) retained: BTreeSet<String>,
    /// The topics of the other messages that have arrived.
    live: BTreeSet<String>,
}

impl ProbeClient {
    /// Connects with a clean start, which discards any session of `client_id`.
    pub(super) fn connect(
        endpoints: &Endpoints,
        node: NodeId,
        version: Version,
        client_id: &str,
        timeout: Duration,
    ) -> Result<Self, ProbeFailure> {
        let unreachable =
            |why: String| ProbeFailure::new(ProbeFailureKind::Unreachable, format!("cannot connect: {why}"));
        let runtime = Builder::new_current_thread().enable_all().build();
        let runtime = runtime.map_err(|error| unreachable(error.to_string()))?;
        let connect = Connect::new(version, client_id);
        let opening = BrokerConnection::open(&endpoints.dialer, endpoints.address(node), connect);
        let connection = runtime
            .block_on(async { time::timeout(timeout, opening).await })
            .map_err(|_| unreachable("timed out".to_owned()))?
            .map_err(|error| ProbeFailure::of_connection(&error, "CONNACK"))?;
        let (server, retained, live) = Default::default();
        let mut probe = ProbeClient { connection, runtime, timeout, server, retained, live };
        let Packet::ConnAck(connack) = probe.answer("CONNACK")? else {
            return Err(unexpected("CONNACK"));
        };
        if connack.reason.is_error() {
            let advice = match connack.reason {
                ReasonCode::UnsupportedProtocolVersion => {
                    "if the broker lacks MQTT 5.0, add \"mqtt-5\" to `without`"
                }
                ReasonCode::ClientIdentifierNotValid => "set `client_prefix` to one that the broker accepts",
                _ => "check `user` and `password_file`",
            };
            return Err(ProbeFailure::refusal("the login", connack.reason, advice));
        }
        probe.server = *connack.properties;
        Ok(probe)
    }

    /// Subscribes, and checks that the broker grants `qos`.
    pub(super) fn subscribe(&mut self, filter: &str, qos: QoS) -> Result<(), ProbeFailure> {
        let options = SubscriptionOptions { qos, ..SubscriptionOptions::default() };
        self.connection.queue_subscribe(&[filter], options);
        let Packet::SubAck(suback) = self.answer("SUBACK")? else {
            return Err(unexpected("SUBACK"));
        };
        match suback.reasons[..] {
            [reason] if reason.is_error() => {
                Err(ProbeFailure::refusal(&format!("the subscription to {filter}"), reason, PREFIX_ADVICE))
            }
            [granted] if granted.code() >= qos as u8 => Ok(()),
            _ => Err(ProbeFailure::new(
                ProbeFailureKind::Denied,
                format!(
                    "the broker does not grant QoS {}; if it lacks QoS 2, add \"qos-2\" to `without`",
                    qos as u8
                ),
            )),
        }
    }

    /// Publishes with QoS 1.
    pub(super) fn publish(&mut self, topic: &str) -> Result<(), ProbeFailure> {
        self.send_message(Publish::new(topic, "probe"))
    }

    /// Deletes the retained message of a topic.
    pub(super) fn delete_retained(&mut self, topic: &str) -> Result<(), ProbeFailure> {
        self.send_message(Publish { retain: true, ..Publish::new(topic, Bytes::new()) })
    }

    fn send_message(&mut self, publish: Publish) -> Result<(), ProbeFailure> {
        let request = format!("publishing to {}", publish.topic);
        // A probe has one request in flight.
        let (qos, id) = (QoS::AtLeastOnce, PacketId::new(1));
        self.connection.queue(&Packet::Publish(Publish { qos, id, ..publish }));
        match self.answer(&format!("the PUBACK for {request}"))? {
            Packet::PubAck(ack) if ack.reason.is_error() => {
                Err(ProbeFailure::refusal(&request, ack.reason, PREFIX_ADVICE))
            }
            Packet::PubAck(_) => Ok(()),
            _ => Err(unexpected("PUBACK")),
        }
    }

    /// Waits until a message on `topic` has arrived.
    pub(super) fn await_message(&mut self, topic: &str) -> Result<(), ProbeFailure> {
        let expected = format!("a message on {topic}, which access rules may drop silently");
        while !self.live.remove(topic) {
            if self.receive(&expected)?.is_some() {
                return Err(unexpected("PUBLISH"));
            }
        }
        Ok(())
    }

    /// Sends DISCONNECT, and waits for the broker to close the connection.
    pub(super) fn disconnect(self) {
        // The session ends with the connection, even if the broker does not close it.
        let _ = self.runtime.block_on(async { time::timeout(self.timeout, self.connection.close()).await });
    }

    /// Returns the next packet that is not a PUBLISH.
    fn answer(&mut self, expected: &str) -> Result<Packet, ProbeFailure> {
        loop {
            if let Some(answer) = self.receive(expected)? {
                return Ok(answer);
            }
        }
    }

    /// Receives one packet. A PUBLISH is noted, and gives `None`.
    fn receive(&mut self, expected: &str) -> Result<Option<Packet>, ProbeFailure> {
        let packet = self
            .runtime
            .block_on(async { time::timeout(self.timeout, self.connection.receive()).await })
            .map_err(|_| {
                ProbeFailure::new(ProbeFailureKind::Silent, format!("timed out waiting for {expected}"))
            })?
            .map_err(|error| ProbeFailure::of_connection(&error, expected))?;
        let Packet::Publish(publish) = packet else { return Ok(Some(packet)) };
        let topics = if publish.retain { &mut self.retained } else { &mut self.live };
        topics.insert(publish.topic.to_string());
        Ok(None)
    }
}

fn unexpected(expected: &str) -> ProbeFailure {
    ProbeFailure::new(ProbeFailureKind::Busy, format!("expected {expected}, but received another packet"))
}
