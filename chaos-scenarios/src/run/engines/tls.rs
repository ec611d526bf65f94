//! Wraps an engine's network in TLS, for both client and peer connections.

use broker_core::internal::base::rng::Rng;
use quorate_common::config::Config;
use quorate_node::certs::{CertsArgs, issue};
use quorate_node::transport::Net;
use quorate_node::transport::tls::TlsKeys;
use quorate_node::transport::{SecureListener, SecureNet};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::time::Duration;

/// How long a handshake may take.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// Whether the runs of this seed are encrypted.
pub(super) fn is_encrypted(seed: u64) -> bool {
    Rng::from_seed(seed).fork("encryption").chance(1, 3)
}

/// One certificate for all nodes of a run, in a folder.
pub(super) struct Certificates<'a> {
    folder: &'a Path,
}

impl<'a> Certificates<'a> {
    /// Issues a certificate for the nodes and relays at these addresses.
    pub(super) fn make(folder: &'a Path, addresses: impl Iterator<Item = IpAddr>) -> io::Result<Self> {
        let names = addresses.fold("node".to_owned(), |names, address| format!("{names},{address}"));
        let args = CertsArgs::new(folder, vec![names]);
        issue(&args, &|_| Ok(())).map_err(|error| io::Error::other(error.to_string()))?;
        Ok(Certificates { folder })
    }

    /// Configures a node to accept only TLS clients and to encrypt its peer links.
    pub(super) fn encrypt(&self, config: &mut Config) -> io::Result<()> {
        let folder = self.folder.display();
        let text = format!("listen = []\ncertificate = \"{folder}/node.crt\"\nkey = \"{folder}/node.key\"");
        let mut tls: quorate_common::config::TlsOptions = toml::from_str(&text).map_err(io::Error::other)?;
        tls.listen = std::mem::take(&mut config.listen);
        config.tls = Some(tls);
        if let Some(cluster) = &mut config.cluster {
            cluster.ca = Some(self.folder.join("ca.crt"));
        }
        Ok(())
    }

    /// Wraps `net` in TLS with this certificate. Listeners on `members_port` accept peers.
    pub(super) fn net<N: Net>(&self, net: N, members_port: u16) -> io::Result<EncryptedNet<N>> {
        let text = "name = \"run\"\nnode = 1\nlisten = \"127.0.0.1:1\"\nmembers = []";
        // Parsing a whole `Config` would link the deserializers of all its sections.
        let cluster = Some(toml::from_str(text).map_err(io::Error::other)?);
        let mut config = Config { cluster, ..Config::default() };
        self.encrypt(&mut config)?;
        let keys = TlsKeys::load(&config).map_err(io::Error::other)?;
        Ok(EncryptedNet { net: SecureNet::new(net, keys), members_port })
    }
}

/// A network whose connections all use TLS.
#[derive(Clone, Debug)]
pub(super) struct EncryptedNet<N> {
    net: SecureNet<N>,
    members_port: u16,
}

impl<N: Net> Net for EncryptedNet<N> {
    type Stream = <SecureNet<N> as Net>::Stream;
    type Listener = SecureListener<N::Listener>;

    async fn bind(&self, address: SocketAddr) -> io::Result<Self::Listener> {
        if address.port() == self.members_port {
            self.net.bind_for_members(address, HANDSHAKE_TIMEOUT).await
        } else {
            self.net.bind_for_clients(address, HANDSHAKE_TIMEOUT).await
        }
    }

    async fn connect(&self, address: SocketAddr) -> io::Result<Self::Stream> {
        self.net.connect(address).await
    }
}
