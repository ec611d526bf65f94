//! TLS towards the client and towards an external broker.

use quorate_common::text_file;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::{ClientConfig, ClientConnection, Connection, Error, RootCertStore, ServerConfig};
use std::io::{self, Read as _, Write as _};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::sync::Arc;

const FILE_BYTES_MAX: u64 = 16 << 20;

/// The certificate that the proxy presents to the client.
pub struct ProxyTls {
    pub(crate) config: Arc<ServerConfig>,
    pub(crate) ca_file: Option<PathBuf>,
}

impl ProxyTls {
    /// Loads a certificate chain and its key from PEM files. The program is told of `ca_file`.
    ///
    /// # Errors
    /// If a file is unusable, or the key does not belong to the certificate.
    pub fn load(certificate: &Path, key: &Path, ca_file: Option<PathBuf>) -> Result<Self, String> {
        let chain = read_pem(certificate, "certificate")?;
        let secret: PrivateKeyDer<'static> = read_pem(key, "private key")?.remove(0);
        let config = ServerConfig::builder_with_provider(provider())
            .with_safe_default_protocol_versions()
            .and_then(|builder| builder.with_no_client_auth().with_single_cert(chain, secret))
            .map_err(|error| {
                format!("cannot use {} with {}: {error}", certificate.display(), key.display())
            })?;
        Ok(ProxyTls { config: config.into(), ca_file })
    }
}

/// How the proxy verifies an external broker.
pub struct BrokerTls {
    config: Arc<ClientConfig>,
    name: ServerName<'static>,
}

impl BrokerTls {
    /// Accepts a certificate for `host` from the authorities in `ca_file`.
    ///
    /// # Errors
    /// If the file or the name is unusable.
    pub fn load(ca_file: &Path, host: &str) -> Result<Self, String> {
        let mut roots = RootCertStore::empty();
        for certificate in read_pem::<CertificateDer<'static>>(ca_file, "certificate")? {
            roots.add(certificate).map_err(|error| format!("{}: {error}", ca_file.display()))?;
        }
        let builder = ClientConfig::builder_with_provider(provider())
            .with_safe_default_protocol_versions()
            .map_err(|error| error.to_string())?;
        let name = ServerName::try_from(host.to_owned()).map_err(|error| format!("--broker: {error}"))?;
        Ok(BrokerTls { config: builder.with_root_certificates(roots).with_no_client_auth().into(), name })
    }

    /// Completes a handshake on a blocking stream.
    pub(crate) fn connect(&self, stream: &mut TcpStream) -> io::Result<Connection> {
        let mut connection =
            ClientConnection::new(self.config.clone(), self.name.clone()).map_err(io::Error::other)?;
        while connection.is_handshaking() {
            connection.complete_io(stream)?;
        }
        Ok(connection.into())
    }
}

#[allow(deprecated, reason = "ring lacks post-quantum algorithms, but is the broker's provider too")]
fn provider() -> Arc<CryptoProvider> {
    rustls::crypto::ring::default_provider().into()
}

/// Reads at least one item. An error does not quote the file, which may hold a key.
fn read_pem<T: PemObject>(path: &Path, noun: &str) -> Result<Vec<T>, String> {
    let bytes = text_file::read_bytes(path, FILE_BYTES_MAX)
        .map_err(|error| format!("cannot read {}: {error}", path.display()))?;
    match T::pem_slice_iter(&bytes).collect::<Result<Vec<T>, _>>() {
        Ok(items) if !items.is_empty() => Ok(items),
        _ => Err(format!("{} holds no valid {noun} in PEM format", path.display())),
    }
}

/// Returns the plaintext in `bytes`, and whether the peer keeps the connection open.
pub(super) fn decrypt(
    connection: &mut Connection,
    mut bytes: &[u8],
    unsent: &mut Vec<u8>,
) -> Result<(Vec<u8>, bool), String> {
    let (mut plain, mut is_open) = (Vec::new(), true);
    while is_open && !bytes.is_empty() {
        connection.read_tls(&mut bytes).map_err(describe)?;
        let state = connection.process_new_packets();
        // Also sends the alert that explains an error.
        encrypt(connection, &[], unsent)?;
        let state = state.map_err(|error| match error {
            Error::AlertReceived(_) | Error::DecryptError if connection.is_handshaking() => format!(
                "the TLS handshake failed: {error}. The client must trust the proxy's CA, and connect to a \
                 name in its certificate"
            ),
            _ => describe(error),
        })?;
        let start = plain.len();
        plain.resize(start + state.plaintext_bytes_to_read(), 0);
        connection.reader().read_exact(&mut plain[start..]).map_err(describe)?;
        is_open = !state.peer_has_closed();
    }
    Ok((plain, is_open))
}

pub(super) fn encrypt(connection: &mut Connection, plain: &[u8], unsent: &mut Vec<u8>) -> Result<(), String> {
    // The socket limits `unsent`.
    connection.set_buffer_limit(None);
    connection.writer().write_all(plain).map_err(describe)?;
    while connection.wants_write() {
        connection.write_tls(unsent).map_err(describe)?;
    }
    Ok(())
}

fn describe(error: impl std::fmt::Display) -> String {
    format!("TLS: {error}")
}
