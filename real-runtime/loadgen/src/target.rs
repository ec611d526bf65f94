//! The broker or cluster under test.

use super::client::{BenchClient, BrokerRefusal};
use super::endpoint::{Endpoint, Login};
use broker_core::codec::{DecodeError, ReasonCode};
use quorate_common::address::Address;
use quorate_common::error::Failure;
use std::io;
use tokio_rustls::TlsConnector;

/// A broker as specified on the command line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BrokerSpec {
    pub name: String,
    pub addresses: Vec<Address>,
    /// The PIDs of the broker's processes on this host.
    pub processes: Vec<u32>,
}

/// A broker whose nodes have all accepted a test connection.
#[derive(Debug)]
pub struct TargetBroker {
    pub name: String,
    pub endpoints: Vec<Endpoint>,
    pub processes: Vec<u32>,
}

impl TargetBroker {
    /// Resolves each node's address and checks that the node accepts a client.
    ///
    /// # Errors
    /// Returns a message with a remedy if a node is unreachable or refuses the client.
    pub(crate) async fn find(
        spec: &BrokerSpec,
        tls: Option<&TlsConnector>,
        login: &Login,
    ) -> Result<Self, Failure> {
        let mut target = TargetBroker {
            name: spec.name.clone(),
            endpoints: Vec::new(),
            processes: spec.processes.clone(),
        };
        for address in &spec.addresses {
            let context = format!("cannot connect to {address}");
            let endpoint = Endpoint::find(address, tls.cloned(), login.clone()).await.map_err(|error| {
                Failure::run(format!(
                    "{context}: {}; check that the broker is running and listens on this address",
                    without_os_code(&error)
                ))
            })?;
            let name = format!("bench{:08x}", getrandom::u32().unwrap_or_default());
            let test_connection =
                async { BenchClient::connect(&endpoint, name, true).await?.disconnect().await };
            test_connection.await.map_err(|error| {
                let hint = if was_closed(&error) {
                    ", and whether this port needs --tls or is plain TCP"
                } else {
                    ""
                };
                Failure::run(format!("{context}: {}{hint}", with_remedy(&error)))
            })?;
            target.endpoints.push(endpoint);
        }
        Ok(target)
    }

    /// Builds a failure message from the broker's name, the context `context`, the error and a
    /// remedy.
    pub(crate) fn failure(&self, context: &str, error: &io::Error) -> Failure {
        Failure::run(format!("{}: {context}: {}", self.name, with_remedy(error)))
    }
}

/// Formats an error together with a suggested remedy.
fn with_remedy(error: &io::Error) -> String {
    let cause = error.get_ref();
    let refusal = cause.and_then(|cause| cause.downcast_ref::<BrokerRefusal>());
    let remedy = match refusal {
        Some(BrokerRefusal::Connect(ReasonCode::BadUserNameOrPassword | ReasonCode::NotAuthorized)) => {
            "give a valid user name with --user, and its password with --password-file or QUORATE_PASSWORD"
        }
        Some(BrokerRefusal::Connect(_)) => "check the broker's log",
        Some(BrokerRefusal::Subscribe) => {
            "give a --prefix that the user may subscribe to, or change the broker's access rules"
        }
        Some(BrokerRefusal::Qos(_)) => "give a lower --qos",
        None if cause.is_some_and(|cause| cause.is::<rustls::Error>()) => {
            "check that this port uses TLS, and give the broker's CA certificate with --cafile"
        }
        None if cause.is_some_and(|cause| cause.is::<DecodeError>()) => {
            "if this port uses TLS, give --tls or --cafile"
        }
        None if was_closed(error) => "the broker closed the connection; check its log",
        None => "check the broker's log",
    };
    if cause.is_some_and(|cause| cause.is::<DecodeError>()) {
        return format!("the response is not MQTT; {remedy}");
    }
    format!("{}; {remedy}", without_os_code(error))
}

fn was_closed(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset)
}

/// The error's message without the "(os error N)" suffix.
fn without_os_code(error: &io::Error) -> String {
    let text = error.to_string();
    text.split(" (os error").next().unwrap_or(&text).to_owned()
}

#[cfg(test)]
mod tests {
    use super::{BrokerRefusal, ReasonCode, TargetBroker, io};

    #[test]
    fn failure_includes_a_remedy() {
        let target = TargetBroker { name: "lab".to_owned(), endpoints: Vec::new(), processes: Vec::new() };
        let message = |refusal| target.failure("cannot connect", &io::Error::other(refusal)).to_string();
        let refused = message(BrokerRefusal::Connect(ReasonCode::NotAuthorized));
        assert!(refused.starts_with("lab: cannot connect: CONNECT was refused"), "{refused}");
        assert!(refused.contains("--user"), "{refused}");
        assert!(message(BrokerRefusal::Subscribe).contains("--prefix"));
        let closed = target.failure("cannot connect", &io::ErrorKind::UnexpectedEof.into()).to_string();
        assert!(closed.contains("check its log"), "{closed}");
    }
}
