//! Verifies this node's certificate as other members will: it is a server certificate when they
//! dial this node, and a client certificate when this node dials them.

use broker_core::ids::NodeId;
use quorate_common::address::Host;
use quorate_common::config::Config;
use quorate_common::text_file;
use quorate_node::transport::tls::trust;
use rustls::client::verify_server_name;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, Error};
use std::path::{Path, PathBuf};

const FILE_BYTES_MAX: u64 = 1 << 20;

/// The error returned when this node's certificate cannot be used between members.
#[derive(Debug, thiserror::Error)]
pub(super) enum MemberCertificateError {
    /// A certificate file cannot be read or parsed.
    #[error("cannot read {path}: {source}")]
    Read { path: PathBuf, source: Box<dyn std::error::Error> },
    /// Other members would reject `certificate` when they verify it against `ca`.
    #[error("other members will refuse the certificate in {certificate}: {}", explain(.source, .ca))]
    Rejected { certificate: PathBuf, ca: PathBuf, source: Error },
}

/// Verifies this node's certificate for use between members. Succeeds if the cluster does not use
/// TLS.
///
/// # Errors
/// If a file cannot be read, or other members would refuse the certificate.
pub(super) fn verify(config: &Config) -> Result<(), MemberCertificateError> {
    let Some((tls, cluster)) = config.tls.as_ref().zip(config.cluster.as_ref()) else { return Ok(()) };
    let Some(ca) = &cluster.ca else { return Ok(()) };
    let chain = certificates(&tls.certificate)?;
    let verdict = trust::member_verdict(&chain, ca)
        .map_err(|error| MemberCertificateError::Read { path: ca.clone(), source: error.into() })?;
    // A joining node's configuration does not list its own address. `host` is then `None`, and the
    // certificate's host name is not checked.
    let host = cluster.member_addresses().get(&NodeId(cluster.node)).map(|address| address.host());
    verdict.and_then(|()| host.map_or(Ok(()), |host| verify_host(&chain, &host))).map_err(|source| {
        MemberCertificateError::Rejected { certificate: tls.certificate.clone(), ca: ca.clone(), source }
    })
}

fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, MemberCertificateError> {
    let cannot_read =
        |source: Box<dyn std::error::Error>| MemberCertificateError::Read { path: path.to_owned(), source };
    let text = text_file::read(path, FILE_BYTES_MAX).map_err(|error| cannot_read(error.into()))?;
    CertificateDer::pem_slice_iter(text.as_bytes())
        .collect::<Result<_, _>>()
        .map_err(|error| cannot_read(error.into()))
}

fn verify_host(chain: &[CertificateDer<'_>], host: &Host) -> Result<(), Error> {
    let parsed = ParsedCertificate::try_from(chain.first().ok_or(Error::NoCertificatesPresented)?)?;
    let name = ServerName::try_from(host.to_string().trim_end_matches('.').to_owned());
    verify_server_name(&parsed, &name.map_err(|error| Error::General(error.to_string()))?)
}

fn explain(error: &Error, ca: &Path) -> String {
    let Error::InvalidCertificate(error) = error else {
        return format!("{error}; issue a certificate with `quorate certs`");
    };
    match error {
        CertificateError::InvalidPurpose | CertificateError::InvalidPurposeContext { .. } => {
            "members are both servers and clients, so it needs the extended key usages serverAuth and clientAuth; issue a certificate \
             with `quorate certs`"
                .to_owned()
        }
        CertificateError::UnknownIssuer | CertificateError::BadSignature => format!(
            "it is not signed by a CA in {}; correct `cluster.ca`, or append the intermediate certificates to it",
            ca.display()
        ),
        CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. } => {
            format!("{error}; issue a certificate for this node's address in `cluster.members` with `quorate certs`")
        }
        CertificateError::Other(_) => trust::describe(error),
        _ => format!("{error}; check this host's clock, or issue a new certificate with `quorate certs`"),
    }
}
