//! Collects the certificate revocation lists (CRLs) that a new member receives along with each CA
//! certificate.

use super::error::BundleError;
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use quorate_common::config::TlsFiles;
use quorate_common::text_file;
use rustls::pki_types::CertificateRevocationListDer;
use rustls::pki_types::pem::PemObject as _;
use std::io::ErrorKind;
use std::path::Path;

/// The first line of a PEM-encoded CRL.
const BEGIN: &str = "-----BEGIN X509 CRL-----";
const FILE_BYTES_MAX: u64 = 16 << 20;

/// Returns, in PEM, the CRLs that apply to the CA in `ca` but are stored outside that file: in the
/// sibling file with the extension `.crl`, and in this node's certificate and key files.
///
/// # Errors
/// If a file cannot be read.
pub(crate) fn external_crls(ca: &Path, tls: &TlsFiles) -> Result<String, BundleError> {
    let crl_file = ca.with_extension("crl");
    let mut pem = String::new();
    for path in [&crl_file, &tls.certificate, &tls.key] {
        let bytes = match text_file::read_bytes(path, FILE_BYTES_MAX) {
            Err(error) if error.kind() == ErrorKind::NotFound && *path == crl_file => continue,
            read => read.map_err(|error| BundleError::read(path, error))?,
        };
        let text = bytes.strip_prefix("\u{feff}".as_bytes()).unwrap_or(&bytes);
        let lists: Result<Vec<_>, _> = CertificateRevocationListDer::pem_slice_iter(text).collect();
        let mut lists = lists.map_err(|error| BundleError::read(path, error))?;
        if lists.is_empty() && *path == crl_file {
            lists.push(bytes.into());
        }
        for list in lists {
            // 48 bytes encode to one PEM line of 64 characters.
            let lines: Vec<String> = list.chunks(48).map(|line| BASE64_STANDARD.encode(line)).collect();
            pem += &format!("\n{BEGIN}\n{}\n-----END X509 CRL-----\n", lines.join("\n"));
        }
    }
    Ok(pem)
}

#[cfg(test)]
mod tests {
    use super::{TlsFiles, external_crls};
    use std::fs;

    #[test]
    fn crl_next_to_the_ca_is_returned_as_pem() {
        let folder = tempfile::tempdir().expect("a temporary directory");
        let path = |name: &str| folder.path().join(name);
        let own = path("node.pem");
        fs::write(&own, "no list").expect("writable");
        let tls = TlsFiles { certificate: own.clone(), key: own, client_ca: None };
        assert_eq!(external_crls(&path("ca.crt"), &tls).expect("readable"), "");
        let pem = "\n-----BEGIN X509 CRL-----\nMAEC\n-----END X509 CRL-----\n";
        for content in [&[0x30, 1, 2], pem.as_bytes()] {
            fs::write(path("ca.crl"), content).expect("writable");
            assert_eq!(external_crls(&path("ca.crt"), &tls).expect("readable"), pem);
        }
    }
}
