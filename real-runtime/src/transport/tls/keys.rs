//! The node's certificate and private key, and the CAs that it trusts for clients and members.

use super::crl::{Crl, FILE_BYTES_MAX, Revocations};
use super::peer_certificates::{PeerCertificate, Registry};
use super::verifier::Verifier;
use super::{PeerKind, certificate, handshake_errors, provider};
use crate::config::Config;
use crate::util::text_file;
use rustls::client::{ClientConfig, ClientConnection, Resumption};
use rustls::crypto::ring;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, UnixTime};
use rustls::server::{ServerConfig, ServerConnection};
use rustls::{CertificateError, Error, HandshakeKind, RootCertStore};
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::fmt;
use std::fs;
use std::io;
use std::net::SocketAddr;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, SystemTime};
use tokio::task::{JoinError, spawn_blocking};
use tokio_rustls::{TlsAcceptor, TlsConnector};
use x509_parser::certificate::X509Certificate;

/// A warning is logged if the certificate expires within this time.
const EXPIRES_SOON: Duration = Duration::from_secs(30 * 24 * 60 * 60);

/// The certificates in use, shared by all listeners and links.
#[derive(Clone)]
pub struct Keys {
    files: Rc<RefCell<KeyFiles>>,
    certified: Rc<RefCell<Registry>>,
}

/// The TLS configurations built from one load of the certificate and key files.
#[derive(Clone, Default)]
pub struct KeyFiles {
    clients: Option<Server>,
    /// The server and client configurations for links between members.
    members: Option<(Server, Arc<ClientConfig>)>,
    /// When the node's own certificate expires.
    valid_until: Option<SystemTime>,
}

/// The TLS configuration of a listener, and the verifier in it.
#[derive(Clone)]
struct Server {
    config: Arc<ServerConfig>,
    verifier: Option<Arc<Verifier>>,
}

impl Keys {
    /// Loads the certificates that `config` names. Empty if there is no `[tls]` section.
    ///
    /// # Errors
    /// As [`KeyFiles::read`].
    pub fn of(config: &Config) -> Result<Self, String> {
        KeyFiles::read(config)
            .map(|files| Keys { files: Rc::new(RefCell::new(files)), certified: Rc::default() })
    }

    /// Uses `files` for new handshakes. Existing connections stay open.
    pub fn replace(&self, files: KeyFiles) {
        *self.files.borrow_mut() = files;
    }

    /// Time until the node's own certificate expires. `None` without a certificate.
    pub(crate) fn time_left(&self) -> Option<Duration> {
        Some(self.valid_until()?.duration_since(SystemTime::now()).unwrap_or_default())
    }

    /// When the node's own certificate expires. `None` without a certificate.
    pub(crate) fn valid_until(&self) -> Option<SystemTime> {
        self.files.borrow().valid_until
    }

    /// Ends the accepted connections whose certificates the current files do not accept.
    ///
    /// # Errors
    /// If the verification, which runs on another thread, has panicked.
    pub(crate) async fn disconnect_rejected(&self) -> Result<(), JoinError> {
        let (files, open) = (self.files.borrow().clone(), self.certified.borrow().open());
        let verify_all = move || {
            let rejection = |peer: Arc<PeerCertificate>| {
                let verified = files.verifier(peer.whose).and_then(|verifier| peer.verify_again(verifier));
                Some((peer.id(), verified.err()?))
            };
            open.into_iter().filter_map(rejection).collect::<Vec<_>>()
        };
        for (id, error) in spawn_blocking(verify_all).await? {
            let entry = self.certified.borrow_mut().remove(id);
            entry.into_iter().for_each(|entry| entry.reject(&error));
        }
        Ok(())
    }

    pub(super) fn acceptor(&self, whose: PeerKind) -> TlsAcceptor {
        let files = self.files.borrow();
        // A reload uses the same options as the original load, so the server configuration exists.
        TlsAcceptor::from(files.server(whose).expect("who listens with TLS has certificates").config.clone())
    }

    /// Registers the certificate of a peer whose handshake with the configuration `used` is complete.
    ///
    /// A resumed handshake restores the certificate from a ticket without verifying it, and a reload
    /// may have overtaken a slow handshake. In both cases the certificate is verified here.
    pub(super) fn admit(
        &self,
        whose: PeerKind,
        address: SocketAddr,
        connection: &ServerConnection,
        used: &Arc<ServerConfig>,
    ) -> Result<Option<Arc<PeerCertificate>>, Error> {
        let Some(chain) = connection.peer_certificates().filter(|chain| !chain.is_empty()) else {
            return Ok(None);
        };
        let files = self.files.borrow();
        let verifier = files.verifier(whose)?;
        let is_current = files.server(whose).is_some_and(|server| Arc::ptr_eq(&server.config, used));
        if !is_current || connection.handshake_kind() == Some(HandshakeKind::Resumed) {
            verifier.verify(chain, UnixTime::now())?;
        }
        Ok(Some(self.certified.borrow_mut().add(whose, address, chain, verifier)))
    }

    /// Registers `disconnect` to be called if a reload rejects `certificate`.
    pub(crate) fn on_rejection(&self, certificate: &PeerCertificate, disconnect: Box<dyn FnOnce()>) {
        self.certified.borrow_mut().on_rejection(certificate, disconnect);
    }

    /// Fails if the member that this node has dialled has a revoked certificate.
    pub(super) fn check_dialled(&self, connection: &ClientConnection) -> io::Result<()> {
        let (files, chain) = (self.files.borrow(), connection.peer_certificates().unwrap_or_default());
        let checked = files.verifier(PeerKind::Members).and_then(|verifier| verifier.check_revocation(chain));
        checked.map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))
    }

    /// The connector for dialling other members. `None` if the cluster does not use TLS.
    pub(crate) fn to_members(&self) -> Option<TlsConnector> {
        self.files.borrow().members.as_ref().map(|(_, dial)| TlsConnector::from(dial.clone()))
    }
}

impl KeyFiles {
    /// Reads the files that `config` names. Warns of a certificate that expires soon.
    ///
    /// # Errors
    /// A message that names the unusable file and the remedy.
    pub fn read(config: &Config) -> Result<Self, String> {
        let Some(tls) = &config.tls else { return Ok(KeyFiles::default()) };
        let pair = Pair::read(&tls.certificate, &tls.key)?;
        let of_clients = tls.client_ca.as_deref();
        let of_members = config.cluster.as_ref().and_then(|cluster| cluster.ca.as_deref());
        let revocations = Arc::new(revocations(&pair, &of_clients.into_iter().chain(of_members).collect())?);
        if revocations.has_any(&pair.chain) {
            tracing::warn!(
                name: "certificate_revoked", target: "tls",
                file = %tls.certificate.display(),
                "this node's certificate is revoked, so other members refuse it; make a new one, and send SIGHUP"
            );
        }
        let verifier = |path, is_required| {
            Verifier::new(authority(path, &revocations)?, revocations.clone(), is_required)
        };
        let of_clients = of_clients.map(|path| verifier(path, config.needs_certificates())).transpose()?;
        let clients = Some(pair.accept(of_clients)?);
        let members = match of_members.map(|path| verifier(path, true)).transpose()? {
            Some(verifier) => {
                Some((pair.accept(Some(verifier.clone()))?, pair.dial(verifier.roots.clone())?))
            }
            None => None,
        };
        let now = SystemTime::now();
        let left = certificate::time_left(&pair.chain[0], now)?;
        Ok(KeyFiles { clients, members, valid_until: Some(now + left.unwrap_or_default()) })
    }

    fn server(&self, whose: PeerKind) -> Option<&Server> {
        match whose {
            PeerKind::Clients => self.clients.as_ref(),
            PeerKind::Members => self.members.as_ref().map(|(server, _)| server),
        }
    }

    /// Fails if no authority is configured, because every certificate then has an unknown issuer.
    fn verifier(&self, whose: PeerKind) -> Result<&Verifier, Error> {
        let verifier = self.server(whose).and_then(|server| server.verifier.as_deref());
        verifier.ok_or(CertificateError::UnknownIssuer.into())
    }
}

/// A certificate chain and its private key.
struct Pair<'a> {
    chain: Vec<CertificateDer<'static>>,
    key: PrivateKeyDer<'static>,
    /// The paths of the certificate file and the key file.
    from: (&'a Path, &'a Path),
}

impl<'a> Pair<'a> {
    fn read(certificate: &'a Path, key: &'a Path) -> Result<Self, String> {
        let chain = certificates(certificate)?;
        check(&chain[0], certificate)?;
        Ok(Pair { chain, key: private_key(key)?, from: (certificate, key) })
    }

    /// Builds the server configuration. With a verifier, peers can authenticate with a client
    /// certificate.
    fn accept(&self, verifier: Option<Arc<Verifier>>) -> Result<Server, String> {
        let builder = ServerConfig::builder_with_provider(provider())
            .with_safe_default_protocol_versions()
            .map_err(|error| error.to_string())?;
        let builder = match &verifier {
            None => builder.with_no_client_auth(),
            Some(verifier) => builder.with_client_cert_verifier(verifier.clone()),
        };
        let config = builder.with_single_cert(self.chain.clone(), self.key.clone_key());
        let mut config = config.map_err(|error| self.unusable(&error))?;
        // Session tickets let a reconnecting client skip the full handshake. Without them, only the
        // last 256 sessions could be resumed.
        config.ticketer = ring::Ticketer::new().map_err(|error| error.to_string())?;
        Ok(Server { config: Arc::new(config), verifier })
    }

    /// Builds the client configuration for dialling members whose certificates chain to
    /// `authority`.
    fn dial(&self, authority: Arc<RootCertStore>) -> Result<Arc<ClientConfig>, String> {
        let config = ClientConfig::builder_with_provider(provider())
            .with_safe_default_protocol_versions()
            .map_err(|error| error.to_string())?
            .with_root_certificates(authority)
            .with_client_auth_cert(self.chain.clone(), self.key.clone_key());
        let mut config = config.map_err(|error| self.unusable(&error))?;
        // A resumed session would skip the verification of the member's certificate.
        config.resumption = Resumption::disabled();
        Ok(Arc::new(config))
    }

    fn unusable(&self, error: &Error) -> String {
        let (certificate, key) = (self.from.0.display(), self.from.1.display());
        match error {
            Error::InconsistentKeys(_) if self.chain.len() > 1 => format!(
                "the key in {key} does not belong to the first certificate in {certificate}; that has to be the node's own, \
                 and those of authorities come after it"
            ),
            Error::InconsistentKeys(_) => format!(
                "the key in {key} does not belong to the certificate in {certificate}; give the two files that were made \
                 together"
            ),
            other => format!(
                "cannot use {certificate} with {key}: {other}; keys can be of RSA with 2048 bits or more, ECDSA with P-256 or \
                 P-384, or Ed25519"
            ),
        }
    }
}

/// Loads the CAs in the file at `path`, except those that are revoked or were issued under a
/// revoked CA.
pub(super) fn authority(path: &Path, revocations: &Revocations) -> Result<Arc<RootCertStore>, String> {
    let unusable = |why: &dyn fmt::Display| {
        format!(
            "{} has a certificate that is not of an authority{why}; give that of the authority",
            path.display()
        )
    };
    let certificates = certificates(path)?;
    let mut trusted = Vec::new();
    for der in &certificates {
        let unreadable = |why| unusable(&format_args!(": {why}"));
        if !certificate::may_be_ca(der).map_err(unreadable)? {
            return Err(unusable(&""));
        }
        trusted.push((der, certificate::parse(der).map_err(unreadable)?));
    }
    // rustls trusts each root without looking at its issuer.
    let mut revoked: Vec<_> = trusted.extract_if(.., |(_, ca)| revocations.has(ca)).collect();
    while let Some((_, above)) = revoked.pop() {
        let is_below = |ca: &X509Certificate<'_>| {
            ca.issuer().as_raw() == above.subject().as_raw()
                && ca.verify_signature(Some(above.public_key())).is_ok()
        };
        revoked.extend(trusted.extract_if(.., |(_, ca)| is_below(ca)));
    }
    if trusted.is_empty() {
        return Err(format!("every authority in {} is revoked; give a valid authority", path.display()));
    }
    let mut roots = RootCertStore::empty();
    for (der, _) in trusted {
        roots.add(der.clone()).map_err(|error| unusable(&format_args!(": {error}")))?;
    }
    Ok(Arc::new(roots))
}

/// Reads the CRLs in all configured PEM files and in the `.crl` files next to the CA files.
fn revocations(pair: &Pair<'_>, ca_files: &BTreeSet<&Path>) -> Result<Revocations, String> {
    let (mut lists, mut cas) = (Vec::new(), pair.chain[1..].to_vec());
    for path in ca_files.union(&BTreeSet::from([pair.from.0, pair.from.1])) {
        lists.extend(Crl::all_in(&pem(path)?, path)?);
    }
    for path in ca_files {
        lists.extend(Crl::all_beside(path)?);
        cas.extend(certificates(path)?);
    }
    Revocations::of(&lists, &cas)
}

fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, String> {
    let text = pem(path)?;
    let found: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(text.as_bytes()).collect();
    match found {
        Ok(found) if !found.is_empty() => Ok(found),
        Ok(_) => Err(format!(
            "{} has no certificate; give a file in PEM, with the line -----BEGIN CERTIFICATE-----",
            path.display()
        )),
        Err(_) => Err(format!("the certificate in {} is damaged; copy the file again", path.display())),
    }
}

fn private_key(path: &Path) -> Result<PrivateKeyDer<'static>, String> {
    let text = pem(path)?;
    if fs::metadata(path).is_ok_and(|file| file.mode() & 0o004 != 0) {
        let file = path.display();
        tracing::warn!(
            name: "key_readable_by_all", target: "tls",
            %file, "everybody on this machine can read the key; take that right away with chmod"
        );
    }
    PrivateKeyDer::from_pem_slice(text.as_bytes()).map_err(|_| {
        let path = path.display();
        if text.contains("ENCRYPTED") {
            format!(
                "the key in {path} is protected by a passphrase, which nobody can type at a start; write it without: \
                 openssl pkey -in {path} -out NEW"
            )
        } else {
            format!("{path} has no private key; give a file in PEM, with a line like -----BEGIN PRIVATE KEY-----")
        }
    })
}

fn pem(path: &Path) -> Result<String, String> {
    text_file::read(path, FILE_BYTES_MAX).map_err(|error| {
        let path = path.display();
        match error.kind() {
            io::ErrorKind::InvalidData => format!(
                "{path} is not in PEM; write it anew: openssl x509 -inform der -in {path} -out NEW for a certificate in DER, \
                 openssl pkcs12 -nodes -in {path} -out NEW for PKCS#12"
            ),
            _ => format!("cannot read {path}: {error}; the user of this process has to be able to"),
        }
    })
}

/// Rejects an X.509 version 1 certificate, and warns if the certificate is not valid now or expires
/// soon.
fn check(certificate: &CertificateDer<'_>, path: &Path) -> Result<(), String> {
    let file = path.display();
    let unusable = |why: String| format!("cannot use the certificate in {file}: {why}");
    if certificate::is_old(certificate).map_err(unusable)? {
        return Err(unusable(handshake_errors::OLD_VERSION.to_owned()));
    }
    match certificate::time_left(certificate, SystemTime::now()).map_err(unusable)? {
        None => {
            tracing::warn!(
                name: "certificate_not_valid", target: "tls",
                %file, "the certificate is not valid now, so clients will refuse it; make a new one"
            );
        }
        Some(left) if left < EXPIRES_SOON => {
            let days = left.as_secs() / (24 * 60 * 60);
            tracing::warn!(
                name: "certificate_expires_soon", target: "tls",
                %file, days, "the certificate expires soon; make a new one, and send SIGHUP"
            );
        }
        Some(_) => {}
    }
    Ok(())
}

impl fmt::Debug for Keys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Keys")
    }
}
