//! The broker or cluster under test.

use super::client::{BenchClient, Refusal};
use super::endpoint::{Endpoint, Login};
use crate::error::Failure;
use crate::util::address::Address;
use broker_core::codec::{DecodeError, ReasonCode};
use std::io;
use tokio_rustls::TlsConnector;

/// A broker as specified on the command line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Named {
    pub(crate) name: String,
    pub(crate) addresses: Vec<Address>,
    /// The PIDs of the broker's processes on this host.
    pub(crate) processes: Vec<u32>,
}

/// A broker whose nodes have all accepted a test connection.
#[derive(Debug)]
pub(crate) struct Target {
    pub(crate) name: String,
    pub(crate) doors: Vec<Endpoint>,
    pub(crate) processes: Vec<u32>,
}

impl Target {
    /// Resolves each node's address and checks that the node accepts a client.
    ///
    /// # Errors
    /// Returns a message with a remedy if a node is unreachable or refuses the client.
    pub(crate) async fn find(
        named: &Named,
        tls: Option<&TlsConnector>,
        login: &Login,
    ) -> Result<Self, Failure> {
        let mut target =
            Target { name: named.name.clone(), doors: Vec::new(), processes: named.processes.clone() };
        for address in &named.addresses {
            let doing = format!("cannot connect to {address}");
            let door = Endpoint::find(address, tls.cloned(), login.clone()).await.map_err(|error| {
                Failure::run(format!(
                    "{doing}: {}; see whether the broker runs, and listens there",
                    plain(&error)
                ))
            })?;
            let name = format!("bench{:08x}", getrandom::u32().unwrap_or_default());
            let knock = async { BenchClient::connect(&door, name, true).await?.leave().await };
            knock.await.map_err(|error| {
                let hint = if was_closed(&error) { ", or it expects the opposite of --tls" } else { "" };
                Failure::run(format!("{doing}: {}{hint}", explained(&error)))
            })?;
            target.doors.push(door);
        }
        Ok(target)
    }

    /// Builds a failure message from the broker's name, the context `doing`, the error and a
    /// remedy.
    pub(crate) fn failure(&self, doing: &str, error: &io::Error) -> Failure {
        Failure::run(format!("{}: {doing}: {}", self.name, explained(error)))
    }
}

/// Formats an error together with a suggested remedy.
fn explained(error: &io::Error) -> String {
    let cause = error.get_ref();
    let refusal = cause.and_then(|cause| cause.downcast_ref::<Refusal>());
    let advice = match refusal {
        Some(Refusal::Connect(ReasonCode::BadUserNameOrPassword | ReasonCode::NotAuthorized)) => {
            "give a user that the broker knows with --user, and the password with --password-file or \
                 QUORATE_PASSWORD"
        }
        Some(Refusal::Connect(_)) => "see the log of the broker",
        Some(Refusal::Subscribe) => {
            "give a --prefix below which the user may subscribe, or let the broker allow it"
        }
        Some(Refusal::Quality(_)) => "give a lower --qos",
        None if cause.is_some_and(|cause| cause.is::<rustls::Error>()) => {
            "see whether the broker encrypts there, and give the authority of its certificate with --cafile"
        }
        None if cause.is_some_and(|cause| cause.is::<DecodeError>()) => {
            "if a broker listens there, it encrypts: give --tls or --cafile"
        }
        None if was_closed(error) => "the broker has closed the connection; its log says why",
        None => "see the log of the broker",
    };
    if cause.is_some_and(|cause| cause.is::<DecodeError>()) {
        return format!("the answer is not MQTT; {advice}");
    }
    format!("{}; {advice}", plain(error))
}

fn was_closed(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset)
}

/// The error's message without the "(os error N)" suffix.
fn plain(error: &io::Error) -> String {
    let text = error.to_string();
    text.split(" (os error").next().unwrap_or(&text).to_owned()
}

#[cfg(test)]
mod tests {
    use super::{ReasonCode, Refusal, Target, io};

    #[test]
    fn failure_includes_a_remedy() {
        let target = Target { name: "lab".to_owned(), doors: Vec::new(), processes: Vec::new() };
        let said = |refusal| target.failure("cannot begin", &io::Error::other(refusal)).to_string();
        let refused = said(Refusal::Connect(ReasonCode::NotAuthorized));
        assert!(refused.starts_with("lab: cannot begin: CONNECT was refused"), "{refused}");
        assert!(refused.contains("--user"), "{refused}");
        assert!(said(Refusal::Subscribe).contains("--prefix"));
        let closed = target.failure("cannot begin", &io::ErrorKind::UnexpectedEof.into()).to_string();
        assert!(closed.contains("its log says why"), "{closed}");
    }
}
