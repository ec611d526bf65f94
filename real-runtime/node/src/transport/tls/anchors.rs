//! The CAs that a file, or the operating system, makes trusted.
//!
//! A CA file may hold roots, intermediate CAs and, by mistake, device certificates. This module finds out
//! which of them have issued which, so that the limits of a CA also bind the CAs below it in the file.

use super::crl::Revocations;
use super::error::{InvalidCertificate, TlsConfigError};
use super::issuer::{self, CanonicalName};
use super::{certificate, pem, signatures, unsupported};
use rustls::pki_types::{CertificateDer, TrustAnchor};
use std::path::Path;
use x509_parser::certificate::X509Certificate;
use x509_parser::error::X509Error;
use x509_parser::x509::X509Version;

#[derive(Debug, PartialEq)]
pub(super) struct TrustAnchors {
    /// The names and keys of the trusted CAs. Their constraints are omitted; the `path` module checks them.
    pub(super) anchors: Vec<TrustAnchor<'static>>,
    /// The certificate of each of the `anchors`, in order, followed by the CA file's other certificates.
    pub(super) cas: Vec<TrustedCa>,
}

#[derive(Debug, PartialEq)]
pub(super) struct TrustedCa {
    pub(super) der: CertificateDer<'static>,
    pub(super) subject: CanonicalName,
    /// The indexes of the trusted CAs that have issued this one. `None` if a path ends here: at a root, or
    /// because no certificate in the file has the issuer's name.
    pub(super) issuers: Option<Vec<usize>>,
}

type ParsedCertificate<'a> = (&'a CertificateDer<'static>, X509Certificate<'a>);

impl TrustAnchors {
    /// Loads the CA certificates in the file at `path`. Skips revoked and non-CA certificates, and all that
    /// they have issued, directly or indirectly.
    pub(super) fn load(path: &Path, revocations: &Revocations) -> Result<Self, TlsConfigError> {
        Self::new(&pem::certificates(path)?, path, revocations)
    }

    /// Like [`Self::load`], for the `certificates` of the file at `path`.
    pub(super) fn new(
        certificates: &[CertificateDer<'static>],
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
        let mut excluded: Vec<_> = trusted.extract_if(.., |(_, ca)| !is_ca(ca)).collect();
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
        let mut next = 0;
        while let Some((_, above)) = excluded.get(next) {
            let issued: Vec<_> = trusted.extract_if(.., |(_, ca)| issuer::has_signed(above, ca)).collect();
            excluded.extend(issued);
            next += 1;
        }
        if trusted.is_empty() {
            return Err(TlsConfigError::AllCasRevoked(path.to_owned()));
        }
        let anchors = Self::link(&trusted, &excluded)
            .map_err(|error| TlsConfigError::UnusableCa(path.to_owned(), error.into()))?;
        let in_use: Vec<_> = trusted.iter().map(|(der, _)| (*der).clone()).collect();
        unsupported::warn(&in_use, path);
        for ((_, parsed), ca) in trusted.iter().zip(&anchors.cas) {
            if ca.issuers.as_ref().is_some_and(Vec::is_empty) {
                tracing::warn!(
                    name: "ca_not_verified", target: "tls",
                    file = %path.display(), subject = %parsed.subject().to_string().escape_debug(),
                    "this CA admits nobody, because its issuer in the file does not verify it"
                );
            }
        }
        Ok(anchors)
    }

    /// Trusts the operating system's `certificates`, except those that cannot be parsed.
    pub(super) fn of_system(certificates: &[CertificateDer<'static>]) -> Result<Self, TlsConfigError> {
        let usable = certificates.iter().filter(|der| webpki::anchor_from_trusted_cert(der).is_ok());
        let trusted: Vec<_> = usable.filter_map(|der| Some((der, certificate::parse(der).ok()?))).collect();
        Self::link(&trusted, &[]).map_err(TlsConfigError::setup)
    }

    fn link(
        trusted: &[ParsedCertificate<'_>],
        excluded: &[ParsedCertificate<'_>],
    ) -> Result<Self, webpki::Error> {
        let all = || trusted.iter().chain(excluded);
        let subjects: Vec<_> = all().map(|(_, ca)| CanonicalName::of(ca.subject())).collect();
        let cas = all().zip(&subjects).map(|((der, ca), subject)| {
            let name = CanonicalName::of(ca.issuer());
            let continues = !issuer::is_root(ca)
                && all().zip(&subjects).any(|((other, _), subject)| *subject == name && other != der);
            let has_issued = |index: &usize| {
                let above = &trusted[*index].1;
                subjects[*index] == name && issuer::is_named_by(above, ca) && issuer::has_signed(above, ca)
            };
            let issuers = continues.then(|| (0..trusted.len()).filter(has_issued).collect());
            TrustedCa { der: (*der).clone(), subject: subject.clone(), issuers }
        });
        let anchor = |(der, _): &ParsedCertificate<'_>| {
            Ok(TrustAnchor { name_constraints: None, ..webpki::anchor_from_trusted_cert(der)?.to_owned() })
        };
        Ok(TrustAnchors {
            anchors: trusted.iter().map(anchor).collect::<Result<_, _>>()?,
            cas: cas.collect(),
        })
    }
}

/// Whether `certificate` is a CA. X.509 version 1 has no CA flag, so as in OpenSSL it counts if it is
/// self-signed. A self-signature with an old algorithm that cannot be checked is accepted.
pub(super) fn is_ca(certificate: &X509Certificate<'_>) -> bool {
    if certificate.version() != X509Version::V1 {
        return certificate.is_ca();
    }
    issuer::is_root(certificate)
        && signatures::verify_certificate(certificate, certificate.public_key())
            != Err(X509Error::SignatureVerificationError)
}
