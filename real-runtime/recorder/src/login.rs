//! The addresses and credentials with which the recorder connects.

use crate::session::RESPONSE_TIMEOUT;
use broker_core::auth::Password;
use broker_core::codec::packet::{Connect, RetainHandling, SubscriptionOptions};
use broker_core::codec::{Packet, ReasonCode, Version};
use http::Uri;
use quorate_common::address::{Address, Host};
use quorate_common::error::Failure;
use quorate_node::mqtt_client::{MqttClient, subscribe_packet};
use quorate_node::transport::tls::{client_handshake, trust};
use quorate_node::transport::{Net as _, Stream, TokioNet, connect_to_any};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::str::FromStr;
use std::{fmt, io};
use tokio::time::timeout;
use tokio_rustls::TlsConnector;

/// An `mqtt://` or `mqtts://` URL. The scheme defaults to `mqtt`, and the port to that of the scheme.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct BrokerUrl {
    /// The host and port.
    pub address: Address,
    /// Whether the scheme is `mqtts`.
    pub uses_tls: bool,
}

impl FromStr for BrokerUrl {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        const EXPECTED: &str = "expected mqtt://HOST:PORT or mqtts://HOST:PORT";
        let url: Uri = text.trim_end_matches('/').parse().map_err(|_| EXPECTED)?;
        let (uses_tls, port) = match url.scheme_str() {
            None | Some("mqtt") => (false, 1883),
            Some("mqtts") => (true, 8883),
            Some(_) => return Err(EXPECTED),
        };
        let has_only_authority = matches!(url.path(), "" | "/") && url.query().is_none();
        let authority = url.authority().filter(|_| has_only_authority).ok_or(EXPECTED)?.as_str();
        let host = || authority.trim_matches(['[', ']']).parse::<Host>();
        let address = authority.parse().or_else(|_| host().map(|host| host.at(port)));
        Ok(BrokerUrl { address: address.map_err(|_| EXPECTED)?, uses_tls })
    }
}

impl TryFrom<String> for BrokerUrl {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        text.parse()
    }
}

impl From<BrokerUrl> for String {
    fn from(url: BrokerUrl) -> Self {
        url.to_string()
    }
}

impl fmt::Display for BrokerUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}://{}", if self.uses_tls { "mqtts" } else { "mqtt" }, self.address)
    }
}

/// What a login achieves at one listener, from worst to best.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum LoginOutcome {
    /// There was no answer in MQTT, for example because the listener requires a certificate.
    Unreachable,
    /// The credentials were refused.
    Refused,
    /// The connection was refused for another reason.
    Unknown,
    /// The login was accepted, but a filter was refused.
    LoginOnly,
    /// The login and all filters were accepted.
    Full,
}

/// The contents of a login file.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Login {
    /// The nodes of one broker.
    pub brokers: Vec<BrokerUrl>,
    /// The MQTT user name.
    pub user: Option<String>,
    /// The MQTT password.
    pub password: Option<String>,
    /// The trusted CAs in PEM format. By default, those of the system.
    pub ca: Option<String>,
    /// A client certificate in PEM format.
    pub certificate: Option<String>,
    /// The key of the client certificate in PEM format.
    pub key: Option<String>,
}

impl Login {
    /// Validates the login without connecting.
    ///
    /// # Errors
    /// If it has no broker, or unusable credentials.
    pub fn check(&self) -> Result<(), Failure> {
        if self.brokers.is_empty() {
            return Err(Failure::usage("no MQTT address is known; pass --broker URL for each node"));
        }
        if self.user.iter().chain(&self.password).any(|text| text.len() > usize::from(u16::MAX)) {
            return Err(Failure::usage("a user name or password has at most 65535 bytes"));
        }
        if self.brokers.iter().any(|url| url.uses_tls) {
            self.connector()?;
        }
        Ok(())
    }

    /// Tries to subscribe to `filters` at `url`.
    pub async fn access(&self, url: &BrokerUrl, filters: &BTreeSet<String>) -> LoginOutcome {
        // The recorder reports an unreachable node when it connects.
        match timeout(RESPONSE_TIMEOUT, self.probe(url, filters)).await {
            Ok(Ok(access)) => access,
            Ok(Err(_)) | Err(_) => LoginOutcome::Unreachable,
        }
    }

    /// Logs in without a client identifier, which leaves the recorder's session untouched.
    async fn probe(&self, url: &BrokerUrl, filters: &BTreeSet<String>) -> io::Result<LoginOutcome> {
        let mut client = MqttClient::new(self.dial(url).await?, Version::V5);
        client.queue(&self.with_credentials(Connect::new(Version::V5, "")));
        let access = loop {
            let Some(packet) = client.next_buffered().map_err(io::Error::other)? else {
                client.flush().await?;
                client.read().await?;
                continue;
            };
            match packet {
                Packet::ConnAck(ack) => match ack.reason {
                    ReasonCode::BadUserNameOrPassword | ReasonCode::NotAuthorized => {
                        return Ok(LoginOutcome::Refused);
                    }
                    reason if reason.is_error() => return Ok(LoginOutcome::Unknown),
                    _ if filters.is_empty() => break LoginOutcome::Full,
                    _ => {
                        let options = SubscriptionOptions {
                            retain_handling: RetainHandling::Never,
                            ..Default::default()
                        };
                        client.queue(&subscribe_packet(filters.iter().map(String::as_str), options));
                    }
                },
                Packet::SubAck(ack) if ack.reasons.iter().any(|it| it.is_error()) => {
                    break LoginOutcome::LoginOnly;
                }
                Packet::SubAck(_) => break LoginOutcome::Full,
                _ => {}
            }
        };
        client.send_disconnect().await?;
        Ok(access)
    }

    pub(crate) fn with_credentials(&self, mut connect: Connect) -> Packet {
        connect.user_name = self.user.as_deref().map(Into::into);
        connect.password = self.password.clone().map(Password::new);
        Packet::Connect(Box::new(connect))
    }

    /// Resolves `url` anew, and opens a connection.
    pub(crate) async fn dial(&self, url: &BrokerUrl) -> io::Result<Box<dyn Stream>> {
        let resolved = TokioNet.look_up(&url.address).await?;
        let stream = connect_to_any(&TokioNet, &url.address, &resolved).await?;
        if !url.uses_tls {
            return Ok(Box::new(stream));
        }
        let connector = self.connector().map_err(io::Error::other)?;
        let stream = client_handshake(&connector, &url.address, stream).await.map_err(|error| match error
            .get_ref()
            .and_then(|inner| inner.downcast_ref())
        {
            Some(rustls::Error::InvalidCertificate(rustls::CertificateError::UnknownIssuer))
                if self.ca.is_none() =>
            {
                io::Error::other("this system does not trust the broker's CA; pass that CA with --cafile")
            }
            Some(rustls::Error::InvalidCertificate(why)) => io::Error::other(format!(
                "the broker's certificate was rejected: {}; check --cafile and the host name",
                trust::describe(why)
            )),
            _ => error,
        })?;
        Ok(Box::new(stream))
    }

    fn connector(&self) -> Result<TlsConnector, Failure> {
        trust::with_pem(self.ca.as_deref(), self.certificate.as_deref().zip(self.key.as_deref()))
            .map_err(|error| Failure::usage(format!("cannot use the TLS settings of the login: {error}")))
    }
}

#[cfg(test)]
mod tests {
    use super::BrokerUrl;

    #[test]
    fn a_url_has_a_default_scheme_and_port_and_no_other_parts() {
        let parse = |text: &str| text.parse::<BrokerUrl>().map(String::from).ok();
        for (text, url) in [
            ("Broker.lab", "mqtt://broker.lab:1883"),
            ("192.0.2.1:1884/", "mqtt://192.0.2.1:1884"),
            ("mqtts://broker/", "mqtts://broker:8883"),
            ("mqtt://[::1]", "mqtt://[::1]:1883"),
            ("mqtts://[fe80::1%3]:1", "mqtts://[fe80::1%3]:1"),
        ] {
            assert_eq!(parse(text).as_deref(), Some(url));
        }
        for text in ["", "http://a", "mqtt://a/b", "mqtt://a?b", "mqtt://user:secret@a", "mqtt://a:65536"] {
            assert_eq!(parse(text), None, "{text}");
        }
    }
}
