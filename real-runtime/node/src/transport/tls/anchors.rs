//! The CAs that a file makes trusted.
//!
//! rustls trusts each root without checking its validity or its issuer, but a CA file may also hold
//! intermediate CAs and device certificates. This module applies those checks.

use super::certificate;
use super::crl::Revocations;
use super::error::{InvalidCertificate, TlsConfigError};
use super::pem::certificates;
use rustls::RootCertStore;
use rustls::pki_types::{CertificateDer, UnixTime};
use std::ops::RangeInclusive;
use std::path::Path;
use std::sync::Arc;
use x509_parser::certificate::X509Certificate;
use x509_parser::x509::X509Version;

#[derive(Debug)]
pub(super) struct TrustAnchors {
    pub(super) roots: Arc<RootCertStore>,
    /// One for each of the `roots`.
    cas: Vec<Ca>,
}

#[derive(Debug)]
struct Ca {
    /// In seconds since the Unix epoch.
    validity: RangeInclusive<i64>,
    /// The indexes of the CAs that have issued this one. Empty for a root, and if the file lacks the issuer.
    issuers: Vec<usize>,
}

impl TrustAnchors {
    /// Loads the CA certificates in the file at `path`, except those that are revoked or are no CA, and those
    /// that such a certificate has issued, directly or indirectly.
    pub(super) fn load(path: &Path, revocations: &Revocations) -> Result<Self, TlsConfigError> {
        Self::new(&certificates(path)?, path, revocations)
    }

    /// Like [`Self::load`], for the `certificates` of the file at `path`.
    pub(super) fn new(
        certificates: &[CertificateDer<'_>],
        path: &Path,
        revocations: &Revocations,
    ) -> Result<Self, TlsConfigError> {
        let mut trusted = Vec::new();
        for der in certificates {
            let unreadable =
                |error: InvalidCertificate| TlsConfigError::UnusableCa(path.to_owned(), error.into());
            if !certificate::may_be_ca(der).map_err(unreadable)? {
                return Err(TlsConfigError::NotCa(path.to_owned()));
            }
            trusted.push((der, certificate::parse(der).map_err(unreadable)?));
        }
        // Version 1 has no CA flag. As in OpenSSL, only a self-signed one is a CA.
        let is_device = |ca: &X509Certificate<'_>| ca.version() == X509Version::V1 && !is_self_signed(ca);
        let mut excluded: Vec<_> = trusted.extract_if(.., |(_, ca)| is_device(ca)).collect();
        if trusted.is_empty() {
            return Err(TlsConfigError::NotCa(path.to_owned()));
        }
        for (_, device) in &excluded {
            tracing::warn!(
                name: "ca_ignored", target: "tls",
                file = %path.display(), subject = %device.subject().to_string().escape_debug(),
                "ignoring a version 1 certificate that is not self-signed, and so is no CA"
            );
        }
        excluded.extend(trusted.extract_if(.., |(_, ca)| revocations.has(ca)));
        while let Some((_, issuer)) = excluded.pop() {
            excluded.extend(trusted.extract_if(.., |(_, ca)| has_issued(&issuer, ca)));
        }
        if trusted.is_empty() {
            return Err(TlsConfigError::AllCasRevoked(path.to_owned()));
        }
        let (mut roots, mut cas) = (RootCertStore::empty(), Vec::new());
        for (der, ca) in &trusted {
            roots
                .add((*der).clone())
                .map_err(|error| TlsConfigError::UnusableCa(path.to_owned(), error.into()))?;
            let is_root = is_self_signed(ca);
            cas.push(Ca {
                validity: ca.validity().not_before.timestamp()..=ca.validity().not_after.timestamp(),
                issuers: (0..trusted.len())
                    .filter(|index| !is_root && has_issued(&trusted[*index].1, ca))
                    .collect(),
            });
        }
        Ok(TrustAnchors { roots: Arc::new(roots), cas })
    }

    /// The CAs that are valid at `time`, as is a chain of their issuers in the file. `None` if all are.
    pub(super) fn subset_at(&self, time: UnixTime) -> Option<RootCertStore> {
        let time = i64::try_from(time.as_secs()).unwrap_or(i64::MAX);
        if self.cas.iter().all(|ca| ca.validity.contains(&time)) {
            return None;
        }
        let mut is_valid = vec![false; self.cas.len()];
        while let Some(index) = self.cas.iter().enumerate().position(|(index, ca)| {
            let has_valid_issuer = ca.issuers.is_empty() || ca.issuers.iter().any(|issuer| is_valid[*issuer]);
            !is_valid[index] && has_valid_issuer && ca.validity.contains(&time)
        }) {
            is_valid[index] = true;
        }
        let roots = self.roots.roots.iter().zip(is_valid);
        Some(roots.filter(|(_, is_valid)| *is_valid).map(|(root, _)| root.clone()).collect())
    }
}

fn has_issued(issuer: &X509Certificate<'_>, subject: &X509Certificate<'_>) -> bool {
    subject.issuer().as_raw() == issuer.subject().as_raw()
        && subject.verify_signature(Some(issuer.public_key())).is_ok()
}

/// Whether `certificate` names itself as its issuer, and no other key has evidently signed it. The signature
/// of an old root may use an algorithm that cannot be checked.
fn is_self_signed(certificate: &X509Certificate<'_>) -> bool {
    certificate.issuer().as_raw() == certificate.subject().as_raw()
        && certificate.verify_signature(None)
            != Err(x509_parser::error::X509Error::SignatureVerificationError)
}
