//! Certification path validation, for all peers.
//!
//! webpki finds a path from the peer's certificate to a CA in the file, and verifies its signatures. It knows
//! only that CA's name and key, and ignores key usages. So each path that it finds is extended through the
//! file, and must then pass the [`checks`] too. The goal is to admit no chain that OpenSSL refuses, which
//! a differential test checks.
//!
//! A CA in the file takes precedence over a peer's copy, and a version 1 certificate there is a CA only if it is
//! self-signed. An intermediate CA must be in the file if it has critical policies, or constraints on subjects, e-mail
//! addresses or URIs. A resumed TLS session is verified like a new one.

mod checks;
mod name_constraints;

pub(super) use checks::CertificatePurpose;

use super::anchors::TrustAnchors;
use super::crl::Revocations;
use super::error::{CertDefect, PathError};
use super::issuer::{self, CanonicalName};
use super::{certificate, version_1};
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::{CertificateError, Error, OtherError};
use std::cell::OnceCell;
use std::path::PathBuf;
use std::sync::Arc;
use webpki::{EndEntityCert, KeyUsage, VerifiedPath};
use x509_parser::certificate::X509Certificate;

/// Accepts certificates that have a valid path to one of the `anchors` and are not revoked.
#[derive(Clone, Debug)]
pub(super) struct PathValidator {
    pub(super) anchors: Arc<TrustAnchors>,
    pub(super) revocations: Arc<Revocations>,
    /// Whether the peer's own certificate can be X.509 version 1.
    pub(super) accepts_version_1: bool,
    /// If set, the issuer of the peer's own certificate needs a current CRL in or beside this CA file.
    pub(super) required_crls: Option<PathBuf>,
}

impl PathValidator {
    pub(super) fn new(anchors: TrustAnchors, revocations: Arc<Revocations>) -> Self {
        PathValidator {
            anchors: Arc::new(anchors),
            revocations,
            accepts_version_1: false,
            required_crls: None,
        }
    }

    /// Verifies a peer's `own` certificate for the time `at`. `sent` are its other certificates.
    pub(super) fn verify(
        &self,
        own: &CertificateDer<'_>,
        sent: &[CertificateDer<'_>],
        purpose: CertificatePurpose,
        at: UnixTime,
    ) -> Result<(), Error> {
        let relabelled = self.accepts_version_1.then(|| version_1::as_version_3(own)).flatten();
        let provider = if relabelled.is_some() { version_1::provider() } else { super::provider() };
        let end_entity = EndEntityCert::try_from(relabelled.as_ref().unwrap_or(own)).map_err(from_webpki)?;
        let usage = match purpose {
            CertificatePurpose::Client => KeyUsage::client_auth(),
            CertificatePurpose::Server => KeyUsage::server_auth(),
        };
        let first_refusal = OnceCell::new();
        let check = |found: &VerifiedPath<'_>| {
            self.check_found(own, sent, found, purpose, at).map_err(|error| {
                first_refusal.get_or_init(|| error);
                // This error makes webpki look for another certification path.
                webpki::Error::UnknownIssuer
            })
        };
        let (algorithms, anchors) = (provider.signature_verification_algorithms.all, &self.anchors.anchors);
        let found = end_entity.verify_for_usage(algorithms, anchors, sent, at, usage, None, Some(&check));
        found.map(drop).map_err(|error| first_refusal.into_inner().unwrap_or_else(|| from_webpki(error)))
    }

    /// Verifies a peer's `own` certificate if the file contains that very certificate.
    pub(super) fn verify_pinned(
        &self,
        own: &CertificateDer<'_>,
        purpose: CertificatePurpose,
        at: UnixTime,
    ) -> Option<Result<(), Error>> {
        let index = self.anchors.cas.iter().position(|ca| *ca.der == **own)?;
        Some(self.check_through_file(&[], index, purpose, at))
    }

    /// Fails if a certificate of `chain` is revoked.
    pub(super) fn check_revocation(&self, chain: &[CertificateDer<'_>]) -> Result<(), Error> {
        match self.revocations.has_any(chain) {
            true => Err(CertificateError::Revoked.into()),
            false => Ok(()),
        }
    }

    /// Checks a path whose signatures webpki has verified.
    fn check_found(
        &self,
        own: &CertificateDer<'_>,
        sent: &[CertificateDer<'_>],
        found: &VerifiedPath<'_>,
        purpose: CertificatePurpose,
        at: UnixTime,
    ) -> Result<(), Error> {
        self.check_revocation(std::slice::from_ref(own))?;
        self.check_revocation(sent)?;
        let index = self.anchors.anchors.iter().position(|anchor| std::ptr::eq(anchor, found.anchor()));
        let index = index.ok_or(CertificateError::UnknownIssuer)?;
        if *self.anchors.cas[index].der == **own {
            return self.check_through_file(&[], index, purpose, at);
        }
        let intermediates: Vec<_> = found.intermediate_certificates().map(webpki::Cert::der).collect();
        let mut path = vec![parse(own)?];
        for der in &intermediates {
            path.push(parse(der)?);
        }
        self.check_through_file(&path.iter().collect::<Vec<_>>(), index, purpose, at)?;
        self.check_precedence(&path, sent, at)
    }

    /// Extends the partial chain `below` with the CA at `index` and then its issuers in the CA file. Tries
    /// each such chain until one passes the checks.
    fn check_through_file(
        &self,
        below: &[&X509Certificate<'_>],
        index: usize,
        purpose: CertificatePurpose,
        at: UnixTime,
    ) -> Result<(), Error> {
        let ca = &self.anchors.cas[index];
        let parsed = parse(&ca.der)?;
        let path = [below, &[&parsed]].concat();
        let Some(issuers) = &ca.issuers else {
            checks::check(&path, &self.revocations, purpose, at)?;
            return self.check_required_crl(&path);
        };
        let mut first_refusal = None;
        // Skip issuers that are already in the chain, because cross-signed CAs can form a cycle.
        let is_new =
            |index: &&usize| path.iter().all(|used| used.as_raw() != &*self.anchors.cas[**index].der);
        for issuer in issuers.iter().filter(is_new) {
            match self.check_through_file(&path, *issuer, purpose, at) {
                Ok(()) => return Ok(()),
                Err(error) => first_refusal.get_or_insert(error),
            };
        }
        Err(first_refusal
            .unwrap_or_else(|| PathError::new(&parsed, below.len(), CertDefect::Unverified).into()))
    }

    /// Like mosquitto, this needs no CRL for the CAs of `path`, only for its first certificate.
    fn check_required_crl(&self, path: &[&X509Certificate<'_>]) -> Result<(), Error> {
        let Some(ca_file) = &self.required_crls else { return Ok(()) };
        // A path of one certificate is self-signed.
        let depth = usize::from(path.len() > 1);
        let coverage = self.revocations.check_coverage(path[0], path[depth], ca_file);
        coverage.map_err(|defect| PathError::new(path[depth], depth, defect).into())
    }

    /// Checks that each intermediate in `path` is the preferred certificate for its CA: from the CA file, or
    /// else the first in `sent`. Otherwise a peer could evade a CA's constraints by sending another one.
    fn check_precedence(
        &self,
        path: &[X509Certificate<'_>],
        sent: &[CertificateDer<'_>],
        at: UnixTime,
    ) -> Result<(), Error> {
        for (depth, chosen) in path.iter().enumerate().skip(1) {
            let (below, name) = (&path[depth - 1], CanonicalName::of(chosen.subject()));
            let mut in_file = self.anchors.cas.iter().filter(|ca| ca.subject == name);
            let is_candidate = |ca: &X509Certificate<'_>| {
                issuer::is_named_by(ca, below)
                    && checks::is_current(ca, at)
                    && path[..depth].iter().all(|used| used.as_raw() != ca.as_raw())
            };
            let first_sent = sent.iter().filter_map(|der| parse(der).ok()).find(is_candidate);
            if in_file.any(|ca| parse(&ca.der).is_ok_and(|ca| issuer::is_named_by(&ca, below)))
                || first_sent.is_none_or(|first| first.as_raw() != chosen.as_raw())
            {
                return Err(PathError::new(chosen, depth, CertDefect::Superseded).into());
            }
        }
        Ok(())
    }
}

fn parse<'a>(der: &'a CertificateDer<'_>) -> Result<X509Certificate<'a>, Error> {
    certificate::parse(der).map_err(|_| CertificateError::BadEncoding.into())
}

/// Translates an error as rustls does, so that the peer gets the right alert.
fn from_webpki(error: webpki::Error) -> Error {
    use webpki::Error as Webpki;
    Error::InvalidCertificate(match error {
        Webpki::BadDer | Webpki::BadDerTime | Webpki::TrailingData(_) => CertificateError::BadEncoding,
        Webpki::CertNotValidYet { time, not_before } => {
            CertificateError::NotValidYetContext { time, not_before }
        }
        Webpki::CertExpired { time, not_after } => CertificateError::ExpiredContext { time, not_after },
        Webpki::InvalidCertValidity => CertificateError::Expired,
        Webpki::UnknownIssuer => CertificateError::UnknownIssuer,
        Webpki::InvalidSignatureForPublicKey => CertificateError::BadSignature,
        Webpki::RequiredEkuNotFoundContext(_) => CertificateError::InvalidPurpose,
        Webpki::UnsupportedSignatureAlgorithmContext(context) => {
            CertificateError::UnsupportedSignatureAlgorithmContext {
                signature_algorithm_id: context.signature_algorithm_id,
                supported_algorithms: context.supported_algorithms,
            }
        }
        Webpki::UnsupportedSignatureAlgorithmForPublicKeyContext(context) => {
            CertificateError::UnsupportedSignatureAlgorithmForPublicKeyContext {
                signature_algorithm_id: context.signature_algorithm_id,
                public_key_algorithm_id: context.public_key_algorithm_id,
            }
        }
        other => CertificateError::Other(OtherError(Arc::new(other))),
    })
}
