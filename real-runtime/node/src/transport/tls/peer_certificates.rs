//! Tracks accepted connections whose peer presented a certificate, so that a reload can end those
//! whose certificate is revoked or whose CA is no longer trusted.
//!
//! An MQTT client is disconnected by the core, which sends the reason and discards the will. On any
//! other connection all further reads and writes fail. A link between members needs a connection in
//! each direction, so ending the accepted connection ends the link.

use super::anchors::TrustAnchors;
use super::verifier::ClientVerifier;
use super::{PeerKind, certificate, handshake_errors};
use futures_util::task::AtomicWaker;
use rustls::Error;
use rustls::pki_types::{CertificateDer, UnixTime};
use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::task::Waker;

/// Minimum registry size at which entries of closed connections are pruned.
const PRUNE_AT_MIN: usize = 64;

/// The verified certificate chain of one connection. It moves between threads with its stream.
pub(crate) struct PeerCertificate {
    id: u64,
    pub(super) peer_kind: PeerKind,
    address: SocketAddr,
    chain: Vec<CertificateDer<'static>>,
    /// The fingerprint of the peer's key.
    pub(super) fingerprint: Option<String>,
    /// The CAs against which the chain was verified, at the time `verified_at`.
    anchors: Arc<TrustAnchors>,
    verified_at: UnixTime,
    is_rejected: AtomicBool,
    reader: AtomicWaker,
}

/// The open connections with a peer certificate.
#[derive(Default)]
pub(super) struct CertificateRegistry {
    entries: BTreeMap<u64, RegistryEntry>,
    last_id: u64,
    prune_at: usize,
}

/// One connection of the [`CertificateRegistry`].
pub(super) struct RegistryEntry {
    certificate: Weak<PeerCertificate>,
    disconnect: Option<Box<dyn FnOnce()>>,
}

impl PeerCertificate {
    /// The key of this connection in the [`CertificateRegistry`].
    pub(super) fn id(&self) -> u64 {
        self.id
    }

    /// Verifies the chain against reloaded CAs and CRLs. Validity is checked as of the handshake,
    /// because expiry alone does not close an open connection.
    pub(super) fn verify_again(&self, verifier: &ClientVerifier) -> Result<(), Error> {
        match verifier.paths.anchors == self.anchors {
            true => verifier.paths.check_revocation(&self.chain),
            false => verifier.verify(&self.chain, self.verified_at),
        }
    }

    /// Wakes `reader` when the certificate is rejected.
    pub(crate) fn wake_on_rejection(&self, reader: &Waker) {
        self.reader.register(reader);
    }

    /// Returns an error if a reload of the CAs or CRLs has invalidated this certificate.
    pub(crate) fn check(&self) -> io::Result<()> {
        match self.is_rejected.load(Ordering::Acquire) {
            true => Err(io::Error::new(
                io::ErrorKind::PermissionDenied,
                "the peer's certificate is no longer accepted",
            )),
            false => Ok(()),
        }
    }
}

impl CertificateRegistry {
    /// Registers a connection whose `chain` has just passed `verifier`. It stays registered as long
    /// as the returned value lives.
    pub(super) fn add(
        &mut self,
        peer_kind: PeerKind,
        address: SocketAddr,
        chain: &[CertificateDer<'static>],
        fingerprint: Option<String>,
        verifier: &ClientVerifier,
    ) -> Arc<PeerCertificate> {
        if self.entries.len() >= self.prune_at.max(PRUNE_AT_MIN) {
            self.entries.retain(|_, entry| entry.certificate.strong_count() > 0);
            self.prune_at = 2 * self.entries.len();
        }
        self.last_id += 1;
        let certificate = Arc::new(PeerCertificate {
            id: self.last_id,
            peer_kind,
            address,
            chain: chain.to_vec(),
            fingerprint,
            anchors: verifier.paths.anchors.clone(),
            verified_at: UnixTime::now(),
            is_rejected: AtomicBool::new(false),
            reader: AtomicWaker::new(),
        });
        self.entries.insert(
            self.last_id,
            RegistryEntry { certificate: Arc::downgrade(&certificate), disconnect: None },
        );
        certificate
    }

    /// Registers `disconnect` to be called, instead of failing the stream, if `certificate` is
    /// rejected.
    pub(super) fn on_rejection(&mut self, certificate: &PeerCertificate, disconnect: Box<dyn FnOnce()>) {
        // A missing entry means that the certificate has already been rejected. No callback is
        // needed then, because the connection's first read fails.
        if let Some(entry) = self.entries.get_mut(&certificate.id) {
            entry.disconnect = Some(disconnect);
        }
    }

    /// The certificates of all open connections.
    pub(super) fn open(&self) -> Vec<Arc<PeerCertificate>> {
        self.entries.values().filter_map(|entry| entry.certificate.upgrade()).collect()
    }

    /// Removes a connection, in order to [reject](RegistryEntry::reject) it.
    pub(super) fn remove(&mut self, id: u64) -> Option<RegistryEntry> {
        self.entries.remove(&id)
    }
}

impl RegistryEntry {
    /// Ends the connection, if it is still open.
    pub(super) fn reject(self, error: &Error) {
        let Some(peer) = self.certificate.upgrade() else { return };
        let subject =
            peer.chain.first().and_then(|own| Some(certificate::parse(own).ok()?.subject().to_string()));
        tracing::warn!(
            name: "certificate_rejected", target: "tls",
            peer = %peer.address, subject, why = handshake_errors::describe_tls_error(peer.peer_kind, error),
            "closing a connection whose certificate is no longer accepted"
        );
        match self.disconnect {
            Some(disconnect) => disconnect(),
            None => {
                peer.is_rejected.store(true, Ordering::Release);
                peer.reader.wake();
            }
        }
    }
}
