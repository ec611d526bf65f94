//! Maintains the certificate revocation list (CRL) of the CA.
//!
//! The CRL is stored after the certificate in `ca.crt`. Nodes are already configured with that
//! file, and `quorate prepare` and `quorate invite` distribute it, so no node receives the CA
//! without its revocations.

use super::{CA_NAME, CERTIFICATE_MODE, DAY, DAYS_MAX, SigningCa, read, write};
use crate::transport::tls::crl::{Crl, Revocations, key_serial};
use crate::transport::tls::{issuer, signatures};
use quorate_common::error::Failure;
use rcgen::{
    CertificateRevocationListParams, KeyIdMethod, KeyPair, PublicKeyData as _, RevokedCertParams,
    date_time_ymd,
};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use std::collections::BTreeMap;
use std::fmt::Display;
use std::path::Path;
use std::time::SystemTime;
use x509_parser::certificate::X509Certificate;
use x509_parser::prelude::FromDer as _;
use x509_parser::x509::ReasonCode;

const CRL_BEGIN: &str = "-----BEGIN X509 CRL-----";
const CRL_END: &str = "-----END X509 CRL-----";

/// Adds the certificates of `names` and their keys to the CRL. Writes nothing unless the CA issued
/// all of them.
pub(super) fn revoke(folder: &Path, authority: &SigningCa, names: &[&str]) -> Result<(), Failure> {
    let ca = CaFile::read(folder)?;
    let ca_certificate = parse(&ca.certificate, folder, CA_NAME)?;
    let now = date_time_ymd(1970, 1, 1)
        + SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    let (mut entries, mut number, mut foreign) = (BTreeMap::new(), 0, Vec::new());
    for (list, pem) in ca.lists.iter().zip(crl_sections(&ca.text)) {
        let list = list.parse()?;
        if list.issuer().as_raw() != ca_certificate.subject().as_raw() {
            foreign.push(pem);
            continue;
        }
        number = number.max(list.crl_number().and_then(|number| u64::try_from(number).ok()).unwrap_or(0));
        let revoked = list.iter_revoked_certificates().filter(|entry| {
            entry.reason_code().is_none_or(|(_, reason)| reason != ReasonCode::RemoveFromCRL)
        });
        entries
            .extend(revoked.map(|entry| (entry.serial().to_bytes_be(), entry.revocation_date.to_datetime())));
    }
    for name in names {
        let der = certificate(folder, name)?.ok_or_else(|| {
            Failure::run(format!(
                "cannot revoke {name}: {} has no {name}.crt; correct the name, or copy the certificate there",
                folder.display()
            ))
        })?;
        let parsed = parse(&der, folder, name)?;
        if signatures::verify_certificate(&parsed, ca_certificate.public_key()).is_err() {
            return Err(Failure::run(format!(
                "cannot revoke {name}: {name}.crt was not issued by the CA in {}; revoke it with the CA \
                 that issued it",
                folder.display()
            )));
        }
        for serial in [parsed.serial.to_bytes_be(), key_serial(parsed.public_key().raw)] {
            entries.entry(serial).or_insert(now);
        }
    }
    let entry = |(serial, revocation_time): (Vec<u8>, _)| RevokedCertParams {
        serial_number: serial.into(),
        revocation_time,
        reason_code: None,
        invalidity_date: None,
    };
    let params = CertificateRevocationListParams {
        // Like certificates, the CRL is backdated by a day to tolerate clock skew.
        this_update: now - DAY,
        next_update: now + DAY * u32::try_from(DAYS_MAX).expect("DAYS_MAX fits in u32"),
        crl_number: number.saturating_add(1).into(),
        issuing_distribution_point: None,
        revoked_certs: entries.into_iter().map(entry).collect(),
        // OpenSSL finds the issuer of a CRL by its key identifier.
        key_identifier_method: issuer::key_id(&ca_certificate)
            .map_or(KeyIdMethod::Sha256, |id| KeyIdMethod::PreSpecified(id.to_vec())),
    };
    let list = params.signed_by(&authority.issuer).and_then(|list| list.pem()).map_err(|error| {
        Failure::run(format!("the CA in {} cannot sign a revocation list: {error}", folder.display()))
    })?;
    let foreign: String = foreign.into_iter().flat_map(|pem| [pem, "\n"]).collect();
    write(folder, CA_NAME, "crt", &(without_crls(&ca.text) + &foreign + &list), CERTIFICATE_MODE)
}

/// Detects revoked keys, which must not be given a new certificate.
pub(super) struct RevokedKeys {
    revocations: Revocations,
    issuer: Vec<u8>,
}

impl RevokedKeys {
    /// Reads the CRLs of the CA in `folder` from the same files that a node reads.
    pub(super) fn read(folder: &Path) -> Result<Self, Failure> {
        let CaFile { certificate, mut lists, .. } = CaFile::read(folder)?;
        lists.extend(Crl::all_beside(&folder.join(format!("{CA_NAME}.crt")))?);
        let issuer = parse(&certificate, folder, CA_NAME)?.subject().as_raw().to_vec();
        Ok(RevokedKeys { revocations: Revocations::of(&lists, &[certificate])?, issuer })
    }

    /// Whether `key` is revoked, either directly or through the serial number of its certificate in
    /// `pem`.
    pub(super) fn contains(&self, key: &KeyPair, pem: Option<&str>) -> bool {
        let public_key = key.subject_public_key_info();
        let der = pem.and_then(|pem| CertificateDer::from_pem_slice(pem.as_bytes()).ok());
        let parsed = der.as_ref().and_then(|der| X509Certificate::from_der(der).ok());
        self.revocations.has_key(&self.issuer, &public_key)
            || parsed.is_some_and(|(_, parsed)| {
                parsed.public_key().raw == public_key && self.revocations.has(&parsed)
            })
    }
}

/// `text` without its CRLs, ending in a line break.
pub(super) fn without_crls(text: &str) -> String {
    let rest = crl_sections(text).fold(text.to_owned(), |rest, section| rest.replacen(section, "", 1));
    format!("{}\n", rest.trim())
}

/// The content of `ca.crt`.
struct CaFile {
    text: String,
    certificate: CertificateDer<'static>,
    lists: Vec<Crl>,
}

impl CaFile {
    fn read(folder: &Path) -> Result<Self, Failure> {
        let text = read(folder, CA_NAME, "crt")?.unwrap_or_default();
        let certificate = CertificateDer::from_pem_slice(text.as_bytes())
            .map_err(|error| parse_failure(folder, CA_NAME, &error))?;
        let lists = Crl::all_in(&text, &folder.join(format!("{CA_NAME}.crt")))?;
        Ok(CaFile { text, certificate, lists })
    }
}

/// The PEM text of each CRL in `text`.
fn crl_sections(text: &str) -> impl Iterator<Item = &str> {
    text.match_indices(CRL_BEGIN).filter_map(|(start, _)| {
        let rest = &text[start..];
        Some(&rest[..rest.find(CRL_END)? + CRL_END.len()])
    })
}

fn certificate(folder: &Path, name: &str) -> Result<Option<CertificateDer<'static>>, Failure> {
    let decode = |text: String| CertificateDer::from_pem_slice(text.as_bytes());
    read(folder, name, "crt")?.map(decode).transpose().map_err(|error| parse_failure(folder, name, &error))
}

fn parse<'a>(der: &'a [u8], folder: &Path, name: &str) -> Result<X509Certificate<'a>, Failure> {
    X509Certificate::from_der(der)
        .map(|(_, parsed)| parsed)
        .map_err(|error| parse_failure(folder, name, &error))
}

fn parse_failure(folder: &Path, name: &str, why: &dyn Display) -> Failure {
    Failure::run(format!(
        "cannot read the certificate {}.crt: {why}; restore the file",
        folder.join(name).display()
    ))
}
