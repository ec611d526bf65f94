//! The node's certificate and private key, and the CAs that it trusts for clients and members.
//!
//! A node checks these files every 15 s, and reloads them when two checks in a row find the same change. Such a reload
//! trusts an added CA, but drops no revocation, and fails if a CRL is missing or older than before. After a failure, the
//! previous files apply until the next change.

use super::anchors::TrustAnchors;
use super::crl::{Crl, Revocations};
use super::error::{InvalidCertificate, TlsConfigError};
use super::expiry::{CertificateExpiries, ListenerExpiries};
use super::peer_certificates::{CertificateRegistry, PeerCertificate};
use super::pem::{certificates, certified_key, pem, private_key};
use super::revocation_record::RevocationRecord;
use super::server_verifier::ServerVerifier;
use super::verifier::ClientVerifier;
use super::{PeerKind, certificate, provider};
use crate::util::tasks::spawn_blocking;
use broker_core::internal::base::collect::CollectBTree as _;
use quorate_common::config::{Config, ListenerSource, Listeners, TlsFiles};
use rustls::client::{ClientConfig, ClientConnection, Resumption};
use rustls::crypto::ring;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, UnixTime};
use rustls::server::{ServerConfig, ServerConnection};
use rustls::{CertificateError, Error, HandshakeKind, NamedGroup};
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, SystemTime};
use tokio::task::{JoinError, spawn_local};
use tokio_rustls::TlsConnector;

/// A warning is logged if the certificate expires within this time.
const EXPIRES_SOON: Duration = Duration::from_secs(30 * 24 * 60 * 60);

/// The certificates in use, shared by all listeners and links.
#[derive(Clone)]
pub struct TlsKeys {
    files: Rc<RefCell<LoadedTlsConfigs>>,
    peer_certificates: Rc<RefCell<CertificateRegistry>>,
    /// The fingerprints of the keys that the replicated settings revoke.
    revoked_keys: Rc<RefCell<BTreeSet<String>>>,
}

/// The TLS configurations built from one load of the certificate and key files.
#[derive(Clone, Default)]
pub struct LoadedTlsConfigs {
    clients: BTreeMap<ListenerSource, ServerTlsConfig>,
    /// The server and client configurations for links between members.
    members: Option<(ServerTlsConfig, Arc<ClientConfig>)>,
    expiries: CertificateExpiries,
    revocations: Arc<Revocations>,
    /// The fingerprint of the node's own key.
    fingerprint: Option<String>,
}

/// The preferred key exchange groups. rustls would choose P-384 whenever a client lists it, which makes the
/// handshake several times as expensive.
const FAST_GROUPS: [NamedGroup; 2] = [NamedGroup::X25519, NamedGroup::secp256r1];

/// The TLS configuration of a listener, and its client certificate verifier, if any.
#[derive(Clone)]
pub(super) struct ServerTlsConfig {
    config: Arc<ServerConfig>,
    /// The same, with only the [`FAST_GROUPS`].
    fast_config: Arc<ServerConfig>,
    verifier: Option<Arc<ClientVerifier>>,
    /// Whether the common name in a peer's certificate is its user name.
    uses_common_name: bool,
}

impl ServerTlsConfig {
    /// The configuration for a peer that offers the key exchange `groups`.
    pub(super) fn config_for(&self, groups: &[NamedGroup]) -> Arc<ServerConfig> {
        let has_fast_group = groups.iter().any(|group| FAST_GROUPS.contains(group));
        Arc::clone(if has_fast_group { &self.fast_config } else { &self.config })
    }

    /// The certificate chain of a completed handshake, which is empty if the peer presented none.
    ///
    /// A resumed handshake restores the chain from a ticket without verifying it, so it is verified here.
    pub(super) fn verified_chain(
        &self,
        connection: &ServerConnection,
    ) -> Result<Vec<CertificateDer<'static>>, Error> {
        let chain = connection.peer_certificates().unwrap_or_default();
        if !chain.is_empty() && connection.handshake_kind() == Some(HandshakeKind::Resumed) {
            let verifier = self.verifier.as_deref().ok_or(CertificateError::UnknownIssuer)?;
            verifier.verify(chain, UnixTime::now())?;
        }
        Ok(chain.to_vec())
    }
}

impl TlsKeys {
    /// Loads the certificates that `config` names. Empty if there is no `[tls]` section.
    ///
    /// # Errors
    /// As [`LoadedTlsConfigs::load`].
    pub fn load(config: &Config) -> Result<Self, TlsConfigError> {
        let listeners = Listeners::without_tables(config);
        LoadedTlsConfigs::load(config, &listeners, RevocationRecord::default()).map(TlsKeys::new)
    }

    /// Starts with `files`.
    pub fn new(files: LoadedTlsConfigs) -> Self {
        TlsKeys {
            files: Rc::new(RefCell::new(files)),
            peer_certificates: Rc::default(),
            revoked_keys: Rc::default(),
        }
    }

    /// The files in use, for another thread.
    pub fn files(&self) -> LoadedTlsConfigs {
        self.files.borrow().clone()
    }

    /// Uses `files` for new handshakes. Existing connections stay open.
    pub fn replace(&self, files: LoadedTlsConfigs) {
        *self.files.borrow_mut() = files;
    }

    /// The file of a CRL in use whose revocations `files` have lost.
    pub fn crl_lost_in(&self, files: &LoadedTlsConfigs) -> Option<PathBuf> {
        self.files.borrow().revocations.lost_in(&files.revocations).map(Path::to_owned)
    }

    /// Replaces the keys that the replicated settings revoke, and ends their open connections.
    pub fn set_revoked_keys(&self, fingerprints: BTreeSet<String>) {
        let has_new = !fingerprints.is_subset(&self.revoked_keys.borrow());
        self.revoked_keys.replace(fingerprints);
        if !has_new {
            return;
        }
        // Disconnecting a client borrows the node, which the caller may have borrowed.
        let keys = self.clone();
        spawn_local(async move {
            let open = keys.peer_certificates.borrow().open();
            for peer in open {
                if let Err(error) = keys.check_key(peer.fingerprint.as_deref()) {
                    let entry = keys.peer_certificates.borrow_mut().remove(peer.id());
                    entry.into_iter().for_each(|entry| entry.reject(&error));
                }
            }
        });
    }

    /// The fingerprint of the key of the node's own certificate.
    pub fn own_fingerprint(&self) -> Option<String> {
        self.files.borrow().fingerprint.clone()
    }

    /// A digest of the CAs and CRLs for `peer_kind`. Empty if there is no CA.
    pub fn trust_digest(&self, peer_kind: PeerKind) -> Vec<u8> {
        self.files.borrow().verifier(peer_kind).map(ClientVerifier::digest).unwrap_or_default()
    }

    /// Whether the common name in a certificate of `peer_kind` is its user name.
    pub(super) fn uses_common_name(&self, peer_kind: PeerKind) -> bool {
        self.files.borrow().server(peer_kind).is_some_and(|server| server.uses_common_name)
    }

    fn check_key(&self, fingerprint: Option<&str>) -> Result<(), Error> {
        let revoked = self.revoked_keys.borrow();
        // As with CRLs, an unparsable certificate counts as revoked unless no key is revoked at all.
        match fingerprint.map_or(!revoked.is_empty(), |fingerprint| revoked.contains(fingerprint)) {
            true => Err(CertificateError::Revoked.into()),
            false => Ok(()),
        }
    }

    /// The times at which the loaded certificates and CRLs expire.
    pub fn expiries(&self) -> CertificateExpiries {
        self.files.borrow().expiries.clone()
    }

    /// Ends the accepted connections whose certificates the current files do not accept.
    ///
    /// # Errors
    /// If the verification, which runs on another thread, has panicked.
    pub async fn disconnect_rejected(&self) -> Result<(), JoinError> {
        let (files, open) = (self.files.borrow().clone(), self.peer_certificates.borrow().open());
        let verify_all = move || {
            let rejection = |peer: Arc<PeerCertificate>| {
                let verified =
                    files.verifier(peer.peer_kind).and_then(|verifier| peer.verify_again(verifier));
                Some((peer.id(), verified.err()?))
            };
            open.into_iter().filter_map(rejection).collect::<Vec<_>>()
        };
        for (id, error) in spawn_blocking(verify_all).await? {
            let entry = self.peer_certificates.borrow_mut().remove(id);
            entry.into_iter().for_each(|entry| entry.reject(&error));
        }
        Ok(())
    }

    /// The current configuration of the listeners for `peer_kind`.
    pub(super) fn server(&self, peer_kind: PeerKind) -> ServerTlsConfig {
        let files = self.files.borrow();
        // The `expect` holds after a certificate reload too, because a reload uses the same options
        // as the initial load.
        files.server(peer_kind).expect("a TLS listener has a server configuration").clone()
    }

    /// Registers the certificate of a peer whose handshake with the configuration `used` is
    /// complete.
    ///
    /// A reload may have replaced `used` during a slow handshake. The certificate is then verified again.
    pub(super) fn admit(
        &self,
        peer_kind: PeerKind,
        address: SocketAddr,
        chain: &[CertificateDer<'static>],
        used: &Arc<ServerConfig>,
    ) -> Result<Option<Arc<PeerCertificate>>, Error> {
        if chain.is_empty() {
            return Ok(None);
        }
        let files = self.files.borrow();
        let verifier = files.verifier(peer_kind)?;
        let is_current = files.server(peer_kind).is_some_and(|server| {
            Arc::ptr_eq(&server.config, used) || Arc::ptr_eq(&server.fast_config, used)
        });
        if !is_current {
            verifier.verify(chain, UnixTime::now())?;
        }
        let fingerprint = certificate::leaf_fingerprint(chain);
        self.check_key(fingerprint.as_deref())?;
        Ok(Some(self.peer_certificates.borrow_mut().add(peer_kind, address, chain, fingerprint, verifier)))
    }

    /// Registers `disconnect` to be called if a reload rejects `certificate`.
    pub(crate) fn on_rejection(&self, certificate: &PeerCertificate, disconnect: Box<dyn FnOnce()>) {
        self.peer_certificates.borrow_mut().on_rejection(certificate, disconnect);
    }

    /// Fails if the member that this node has dialled has a revoked key, or if a reload during the handshake
    /// has revoked its certificate.
    pub(super) fn check_dialled(&self, connection: &ClientConnection) -> io::Result<()> {
        let (files, chain) = (self.files.borrow(), connection.peer_certificates().unwrap_or_default());
        let checked =
            files.verifier(PeerKind::Members).and_then(|verifier| verifier.paths.check_revocation(chain));
        let checked = checked.and_then(|()| self.check_key(certificate::leaf_fingerprint(chain).as_deref()));
        checked.map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))
    }

    /// The connector for dialling other members. `None` if the cluster does not use TLS.
    pub(crate) fn member_connector(&self) -> Option<TlsConnector> {
        self.files.borrow().members.as_ref().map(|(_, dial)| TlsConnector::from(dial.clone()))
    }
}

impl LoadedTlsConfigs {
    /// Reads the files of the cluster and of `listeners`. Every CRL applies to all of them. The `earlier`
    /// revocations apply even if no CRL has them. Warns of a certificate that expires soon.
    ///
    /// # Errors
    /// If a certificate, key or CRL file is unusable.
    pub fn load(
        config: &Config,
        listeners: &Listeners,
        earlier: RevocationRecord,
    ) -> Result<Self, TlsConfigError> {
        let servers: BTreeMap<_, _> =
            listeners.with_tls().map(|(listener, tls)| (listener.source, (listener, tls))).collect_btree();
        let paths: BTreeSet<_> =
            servers.values().map(|(_, tls)| (&tls.certificate, &tls.key)).collect_btree();
        let pairs = paths.into_iter().map(|(certificate, key)| CertifiedKeyFiles::read(certificate, key));
        let pairs = pairs.collect::<Result<Vec<_>, _>>()?;
        let pair_of = |tls: &TlsFiles| {
            pairs.iter().find(|pair| pair.paths == (&tls.certificate, &tls.key)).expect("all pairs are read")
        };
        let own = servers.get(&ListenerSource::Shorthand).map(|(_, tls)| pair_of(tls));
        let member_ca = own.and(config.cluster.as_ref()).and_then(|cluster| cluster.ca.as_deref());
        let client_cas = servers.values().filter_map(|(_, tls)| tls.client_ca.as_deref());
        let mut revocations = revocations(&pairs, &client_cas.chain(member_ca).collect_btree())?;
        revocations.keep(earlier);
        let revocations = Arc::new(revocations);
        let verifier = |path, is_required| {
            TrustAnchors::load(path, &revocations)
                .map(|cas| ClientVerifier::new(cas, revocations.clone(), is_required))
        };
        let fingerprint = own.and_then(|own| certificate::leaf_fingerprint(&own.chain));
        let mut files =
            LoadedTlsConfigs { fingerprint, revocations: revocations.clone(), ..LoadedTlsConfigs::default() };
        for pair in &pairs {
            pair.warn_if_revoked(&revocations);
        }
        for (source, (listener, tls)) in &servers {
            let login = listener.login;
            let required_crls = tls.client_ca.as_deref().filter(|_| listener.requires_crl);
            let verifier = tls.client_ca.as_deref().map(|path| {
                verifier(path, login.requires_certificate).map(ClientVerifier::accepting_version_1)
            });
            let verifier = verifier.transpose()?.map(|verifier| verifier.requiring_crls_in(required_crls));
            let server = pair_of(tls).server_config(verifier)?;
            let uses_common_name = login.authentication.uses_common_name();
            files.clients.insert(*source, ServerTlsConfig { uses_common_name, ..server });
        }
        if let Some((own, path)) = own.zip(member_ca) {
            let verifier = verifier(path, true)?;
            let dialling = verifier.for_dialling();
            files.members = Some((own.server_config(Some(verifier))?, own.client_config(dialling)?));
        }
        files.expiries = expiries(&pairs, listeners, own.zip(member_ca))?;
        Ok(files)
    }

    /// All revocations in effect.
    pub fn revocation_record(&self) -> RevocationRecord {
        self.revocations.record()
    }

    /// The number of revocations in effect whose CRL is missing.
    pub fn revocations_without_crl(&self) -> usize {
        self.revocations.count_without_list()
    }

    /// The number of revocations in effect that `new` lacks.
    pub fn revocations_dropped_by(&self, new: &LoadedTlsConfigs) -> usize {
        self.revocations.count_dropped_by(&new.revocations)
    }

    fn server(&self, peer_kind: PeerKind) -> Option<&ServerTlsConfig> {
        match peer_kind {
            PeerKind::Clients(source) => self.clients.get(&source),
            PeerKind::Members => self.members.as_ref().map(|(server, _)| server),
        }
    }

    /// The verifier for `peer_kind`. Fails with `UnknownIssuer` if no CA is configured.
    fn verifier(&self, peer_kind: PeerKind) -> Result<&ClientVerifier, Error> {
        let verifier = self.server(peer_kind).and_then(|server| server.verifier.as_deref());
        verifier.ok_or(CertificateError::UnknownIssuer.into())
    }
}

/// A certificate chain and its private key.
struct CertifiedKeyFiles<'a> {
    chain: Vec<CertificateDer<'static>>,
    key: PrivateKeyDer<'static>,
    /// The paths of the certificate file and the key file.
    paths: (&'a Path, &'a Path),
}

impl<'a> CertifiedKeyFiles<'a> {
    fn read(certificate: &'a Path, key: &'a Path) -> Result<Self, TlsConfigError> {
        let chain = certificates(certificate)?;
        check(&chain[0], certificate)?;
        Ok(CertifiedKeyFiles { chain, key: private_key(key)?, paths: (certificate, key) })
    }

    fn warn_if_revoked(&self, revocations: &Revocations) {
        if revocations.has_any(&self.chain) {
            tracing::warn!(
                name: "certificate_revoked", target: "tls",
                file = %self.paths.0.display(),
                "this node's certificate is revoked, so other members refuse it; issue a new certificate, \
                 and send SIGHUP"
            );
        }
    }

    /// Builds the server configuration. With a verifier, peers can authenticate with a client
    /// certificate.
    fn server_config(&self, verifier: Option<ClientVerifier>) -> Result<ServerTlsConfig, TlsConfigError> {
        let verifier = verifier.map(Arc::new);
        let resolver = certified_key(&self.chain, self.key.clone_key(), self.paths)?;
        // Session tickets let a reconnecting client skip the full handshake. Without them, only the
        // last 256 sessions could be resumed.
        let ticketer = ring::Ticketer::new().map_err(TlsConfigError::setup)?;
        let build = |provider| -> Result<_, TlsConfigError> {
            let builder = ServerConfig::builder_with_provider(provider)
                .with_safe_default_protocol_versions()
                .map_err(TlsConfigError::setup)?;
            let builder = match &verifier {
                None => builder.with_no_client_auth(),
                Some(verifier) => builder.with_client_cert_verifier(verifier.clone()),
            };
            let mut config = builder.with_cert_resolver(resolver.clone());
            config.ticketer = ticketer.clone();
            Ok(Arc::new(config))
        };
        let mut fast = provider();
        Arc::make_mut(&mut fast).kx_groups.retain(|group| FAST_GROUPS.contains(&group.name()));
        Ok(ServerTlsConfig {
            config: build(provider())?,
            fast_config: build(fast)?,
            verifier,
            uses_common_name: false,
        })
    }

    /// Builds the client configuration for dialling members.
    fn client_config(&self, verifier: ServerVerifier) -> Result<Arc<ClientConfig>, TlsConfigError> {
        let unusable = |error| TlsConfigError::Certificate(self.paths.0.to_owned(), error);
        if certificate::is_version_1(&self.chain[0]).map_err(unusable)? {
            return Err(unusable(InvalidCertificate::Version1));
        }
        let mut config = verifier.into_config()?.with_client_cert_resolver(certified_key(
            &self.chain,
            self.key.clone_key(),
            self.paths,
        )?);
        // A resumed session would skip the verification of the member's certificate.
        config.resumption = Resumption::disabled();
        Ok(Arc::new(config))
    }
}

/// Collects the expiry times of `pairs`, and of the CAs and CRLs of the listeners. `members` are the
/// certificate and the CA file of the links between members.
fn expiries(
    pairs: &[CertifiedKeyFiles<'_>],
    listeners: &Listeners,
    members: Option<(&CertifiedKeyFiles<'_>, &Path)>,
) -> Result<CertificateExpiries, TlsConfigError> {
    let (mut expiries, mut servers) = (CertificateExpiries::default(), BTreeMap::new());
    for CertifiedKeyFiles { chain, paths: (file, _), .. } in pairs {
        servers.insert(*file, expiries.add_chain(file, chain)?);
    }
    for (listener, tls) in listeners.with_tls().filter(|(listener, _)| !listener.addresses.is_empty()) {
        let (mut cas, mut crls) = (Vec::new(), Vec::new());
        if let Some(file) = &tls.client_ca {
            cas = expiries.add_cas(file)?;
            if listener.requires_crl {
                crls = expiries.add_crls(file)?;
            }
        }
        if !listener.login.requires_certificate {
            (cas, crls) = (Vec::new(), Vec::new());
        }
        expiries.listeners.push(Some(ListenerExpiries {
            server: servers[&*tls.certificate].clone(),
            cas,
            crls,
        }));
    }
    expiries
        .listeners
        .extend(listeners.iter().filter(|listener| !listener.protocol.is_encrypted()).map(|_| None));
    if let Some((own, file)) = members {
        expiries.members = Some(ListenerExpiries {
            server: servers[own.paths.0].clone(),
            cas: expiries.add_cas(file)?,
            crls: Vec::new(),
        });
    }
    Ok(expiries)
}

/// Reads the CRLs in all configured PEM files and in the `.crl` files next to the CA files.
fn revocations(
    pairs: &[CertifiedKeyFiles<'_>],
    ca_files: &BTreeSet<&Path>,
) -> Result<Revocations, TlsConfigError> {
    let mut cas: Vec<_> = pairs.iter().flat_map(|pair| &pair.chain[1..]).cloned().collect();
    let mut lists = Vec::new();
    for path in ca_files.union(&pairs.iter().flat_map(|pair| [pair.paths.0, pair.paths.1]).collect_btree()) {
        lists.extend(Crl::all_in(&pem(path)?, path)?);
    }
    for path in ca_files {
        lists.extend(Crl::all_beside(path)?);
        cas.extend(certificates(path)?);
    }
    Revocations::of(&lists, &cas)
}

/// Warns if the certificate is not valid now or expires soon.
fn check(certificate: &CertificateDer<'_>, path: &Path) -> Result<(), TlsConfigError> {
    let file = path.display();
    let unusable = |error| TlsConfigError::Certificate(path.to_owned(), error);
    match certificate::time_left(certificate, SystemTime::now()).map_err(unusable)? {
        None => {
            tracing::warn!(
                name: "certificate_not_valid", target: "tls",
                %file, "the certificate has expired or is not valid yet, so clients will refuse it; issue a new certificate, or correct the clock"
            );
        }
        Some(left) if left < EXPIRES_SOON => {
            let days = left.as_secs() / (24 * 60 * 60);
            tracing::warn!(
                name: "certificate_expires_soon", target: "tls",
                %file, days, "the certificate expires soon; issue a new certificate"
            );
        }
        Some(_) => {}
    }
    Ok(())
}

impl fmt::Debug for TlsKeys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("TlsKeys")
    }
}
