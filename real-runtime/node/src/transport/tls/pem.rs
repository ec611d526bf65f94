//! Reads certificates and keys from PEM files.

use super::crl::FILE_BYTES_MAX;
use super::error::TlsConfigError;
use super::{provider, unsupported, version_1};
use quorate_common::text_file;
use rustls::Error;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::sync::Arc;
use std::{fs, io};

/// Pairs a certificate chain with its key, and checks that they match.
pub(super) fn certified_key(
    chain: &[CertificateDer<'static>],
    key: PrivateKeyDer<'static>,
    paths: (&Path, &Path),
) -> Result<Arc<SingleCertAndKey>, TlsConfigError> {
    // rustls matches keys only for X.509 version 3, so relabel a copy. Peers get the original certificate.
    let leaf = version_1::as_version_3(&chain[0]).unwrap_or_else(|| chain[0].clone());
    let pair = CertifiedKey::from_der(vec![leaf], key, &provider()).map_err(|error| {
        let (certificate, key) = (paths.0.to_owned(), paths.1.to_owned());
        match error {
            Error::InconsistentKeys(_) if chain.len() > 1 => {
                TlsConfigError::ChainMismatch { certificate, key }
            }
            Error::InconsistentKeys(_) => TlsConfigError::KeyMismatch { certificate, key },
            other => {
                let error =
                    format!("{other} (the certificate's key is {})", unsupported::key_type(&chain[0]));
                TlsConfigError::UnsupportedKey { certificate, key, error: error.into() }
            }
        }
    })?;
    Ok(Arc::new(CertifiedKey::new(chain.to_vec(), pair.key).into()))
}

pub(super) fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, TlsConfigError> {
    parse_certificates(&pem(path)?, path)
}

/// Parses the `text` of the file at `path`.
pub(super) fn parse_certificates(
    text: &str,
    path: &Path,
) -> Result<Vec<CertificateDer<'static>>, TlsConfigError> {
    let found: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(text.as_bytes()).collect();
    match found {
        Ok(found) if !found.is_empty() => Ok(found),
        Ok(_) => Err(TlsConfigError::NoCertificate(path.to_owned())),
        Err(_) => Err(TlsConfigError::DamagedCertificate(path.to_owned())),
    }
}

pub(super) fn private_key(path: &Path) -> Result<PrivateKeyDer<'static>, TlsConfigError> {
    let text = pem(path)?;
    if fs::metadata(path).is_ok_and(|file| file.mode() & 0o004 != 0) {
        let file = path.display();
        tracing::warn!(
            name: "key_readable_by_all", target: "tls",
            %file, "the private key file is world-readable; restrict it with `chmod 600`"
        );
    }
    parse_private_key(&text, path)
}

/// Parses the `text` of the file at `path`.
pub(super) fn parse_private_key(text: &str, path: &Path) -> Result<PrivateKeyDer<'static>, TlsConfigError> {
    PrivateKeyDer::from_pem_slice(text.as_bytes()).map_err(|_| {
        if text.contains("ENCRYPTED") {
            TlsConfigError::EncryptedKey(path.to_owned())
        } else {
            TlsConfigError::NoKey(path.to_owned())
        }
    })
}

pub(super) fn pem(path: &Path) -> Result<String, TlsConfigError> {
    text_file::read(path, FILE_BYTES_MAX).map_err(|error| match error.kind() {
        io::ErrorKind::InvalidData => TlsConfigError::NotPem(path.to_owned()),
        _ => TlsConfigError::Unreadable(path.to_owned(), error),
    })
}
