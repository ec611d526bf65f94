//! The client side of a TLS handshake with another member.

use super::handshake_errors;
use super::keys::TlsKeys;
use crate::transport::Stream;
use quorate_common::address::{Address, Host};
use rustls::pki_types::ServerName;
use std::io;
use tokio_rustls::{TlsConnector, client};

/// Performs the handshake with the member at `address`, and checks that its certificate is not
/// revoked.
pub(crate) async fn connect<S: Stream>(
    connector: &TlsConnector,
    keys: &TlsKeys,
    address: &Address,
    stream: S,
) -> io::Result<client::TlsStream<S>> {
    let encrypted = connector.connect(server_name(address)?, stream).await;
    encrypted
        .and_then(|stream| keys.check_dialled(stream.get_ref().1).map(|()| stream))
        .map_err(|error| io::Error::new(error.kind(), handshake_errors::describe_outbound(&error)))
}

/// The server name against which the certificate of `address` is verified.
pub(super) fn server_name(address: &Address) -> io::Result<ServerName<'static>> {
    match address.host() {
        Host::Number(number) => Ok(ServerName::from(number)),
        Host::Name(name) => {
            let name = name.as_str().trim_end_matches('.').to_owned();
            ServerName::try_from(name).map_err(|error| io::Error::new(io::ErrorKind::InvalidInput, error))
        }
    }
}
