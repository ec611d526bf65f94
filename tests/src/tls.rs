//! TLS clients, with the certificates of `quorate certs`.

use crate::client::ClientStream;
use crate::{Endpoint, dial};
use rustls::crypto::ring;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned, SupportedProtocolVersion};
use std::io;
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::sync::Arc;

/// A TLS connection. Its first read or write runs the handshake.
pub type TlsStream = StreamOwned<ClientConnection, TcpStream>;

impl Endpoint for TlsStream {
    fn open(self) -> io::Result<Box<dyn ClientStream>> {
        Ok(Box::new(self))
    }
}

/// Opens a TLS client connection that trusts the CA in `folder/certs`, and presents the certificate of
/// `user` if given.
pub fn encrypt(folder: &Path, address: SocketAddr, user: Option<&str>) -> TlsStream {
    encrypt_with(&client_config(folder, user, rustls::DEFAULT_VERSIONS), address)
}

/// The configuration for [`encrypt`]. Connections that share it can resume each other's TLS
/// sessions.
pub fn client_config(
    folder: &Path,
    user: Option<&str>,
    versions: &[&'static SupportedProtocolVersion],
) -> Arc<ClientConfig> {
    let file = |name: &str| folder.join("certs").join(name);
    let certificate = |name: &str| CertificateDer::from_pem_file(file(name)).expect("a certificate");
    let mut roots = RootCertStore::empty();
    roots.add(certificate("ca.crt")).expect("the certificate is a CA");
    #[expect(deprecated, reason = "the broker uses the same provider")]
    let provider = Arc::new(ring::default_provider());
    let builder = ClientConfig::builder_with_provider(provider)
        .with_protocol_versions(versions)
        .expect("supported versions")
        .with_root_certificates(roots);
    let config = match user {
        None => builder.with_no_client_auth(),
        Some(user) => {
            let key = PrivateKeyDer::from_pem_file(file(&format!("{user}.key"))).expect("a key");
            let chain = vec![certificate(&format!("{user}.crt"))];
            builder.with_client_auth_cert(chain, key).expect("the key matches the certificate")
        }
    };
    Arc::new(config)
}

/// Opens a TLS client connection with this configuration.
pub fn encrypt_with(config: &Arc<ClientConfig>, address: SocketAddr) -> TlsStream {
    let name = ServerName::from(address.ip());
    let client = ClientConnection::new(config.clone(), name).expect("the configuration is valid");
    StreamOwned::new(client, dial(address))
}
