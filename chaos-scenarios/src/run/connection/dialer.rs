//! TLS and the login for connections to a broker.

use super::Error;
use broker_core::auth::Password;
use broker_core::codec::packet::Connect;
use broker_core::codec::{Frame, Packet, PacketType, decode_connect, encode};
use bytes::{Bytes, BytesMut};
use bytestring::ByteString;
use quorate_common::address::Address;
use quorate_common::text_file;
use quorate_node::transport::tls::{provider, trust};
use quorate_node::transport::{Net as _, Stream, TokioNet, connect_to_any};
use rustls::ClientConfig;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use std::io;
use std::path::Path;
use std::sync::Arc;
use tokio_rustls::TlsConnector;

/// The longest password in MQTT.
const PASSWORD_BYTES_MAX: u64 = 65_535;
/// The largest file with a client certificate or its key.
const PEM_BYTES_MAX: u64 = 1 << 20;

/// The settings for connections to a broker. The default is an anonymous connection without TLS.
#[derive(Debug, Default)]
pub(crate) struct Dialer {
    /// The result of [`tls_config`].
    pub tls: Option<Arc<ClientConfig>>,
    /// The user name.
    pub user: Option<ByteString>,
    /// The password, which needs a user name.
    pub password: Option<Password>,
}

impl Dialer {
    /// Connects, and completes the TLS handshake. The host name is resolved each time, because a restarted
    /// container can get another address.
    pub(in crate::run) async fn dial(&self, address: &Address) -> Result<Box<dyn Stream>, Error> {
        let resolved = TokioNet.look_up(address).await.map_err(Error::Unreachable)?;
        let stream = connect_to_any(&TokioNet, address, &resolved).await.map_err(Error::Unreachable)?;
        let Some(config) = &self.tls else { return Ok(Box::new(stream)) };
        let name = ServerName::try_from(address.host().to_string().trim_end_matches('.').to_owned());
        let name = name.map_err(|error| Error::Unreachable(io::Error::other(error)))?;
        match TlsConnector::from(config.clone()).connect(name, stream).await {
            Ok(stream) => Ok(Box::new(stream)),
            Err(error) => Err(error.downcast().map_or(Error::HandshakeClosed, Error::Tls)),
        }
    }

    /// Replaces the credentials in a CONNECT.
    pub(in crate::run) fn with_login(&self, connect: Connect) -> Packet {
        let (user_name, password) = (self.user.clone(), self.password.clone());
        Packet::Connect(Box::new(Connect { user_name, password, ..connect }))
    }

    /// Replaces the credentials in an encoded packet of a simulated client, if it is a CONNECT. This happens
    /// after the packet is recorded, so the password never enters a history.
    pub(in crate::run) fn replace_login(&self, packet: Bytes) -> Bytes {
        let frame = Frame::whole(&packet).ok().filter(|frame| frame.packet_type() == PacketType::Connect);
        let Some(connect) = frame.and_then(|frame| decode_connect(frame).ok()) else { return packet };
        let mut bytes = BytesMut::new();
        encode(connect.version, &self.with_login(connect), &mut bytes);
        bytes.freeze()
    }
}

/// Reads the first line of a password file.
///
/// # Errors
/// If the file cannot be read, or the line is empty.
pub(crate) fn read_password(path: &Path) -> Result<Password, String> {
    let unusable =
        |why: &dyn std::fmt::Display| format!("cannot use the password file {}: {why}", path.display());
    let text = text_file::read(path, PASSWORD_BYTES_MAX).map_err(|error| unusable(&error))?;
    let line = text.split(['\r', '\n']).next().filter(|line| !line.is_empty());
    line.map(|line| Password::new(line.to_owned()))
        .ok_or_else(|| unusable(&"put the password on its first line"))
}

/// The TLS configuration that trusts `ca`, or else the system's roots. `identity` is a client
/// certificate with its key.
///
/// # Errors
/// If a file is unusable.
pub(crate) fn tls_config(
    ca: Option<&Path>,
    identity: Option<(&Path, &Path)>,
) -> Result<Arc<ClientConfig>, String> {
    let connector = ca.map_or_else(trust::with_system_roots, trust::with_ca_file);
    let mut config = ClientConfig::clone(connector.map_err(|error| error.to_string())?.config());
    if let Some((certificate, key)) = identity {
        let read = |path: &Path| {
            text_file::read_bytes(path, PEM_BYTES_MAX)
                .map_err(|error| format!("cannot read {}: {error}", path.display()))
        };
        let chain: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&read(certificate)?).collect();
        let chain = chain.ok().filter(|chain| !chain.is_empty());
        let chain = chain.ok_or_else(|| format!("{} holds no PEM certificate", certificate.display()))?;
        let private = PrivateKeyDer::from_pem_slice(&read(key)?)
            .map_err(|_| format!("{} holds no unencrypted PEM key", key.display()))?;
        let pair = CertifiedKey::from_der(chain, private, &provider()).map_err(|error| {
            format!("cannot use {} with {}: {error}", certificate.display(), key.display())
        })?;
        config.client_auth_cert_resolver = Arc::new(SingleCertAndKey::from(pair));
    }
    Ok(Arc::new(config))
}
